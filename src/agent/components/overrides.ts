import { join } from 'node:path'
import { Overrides, scaledNamesIn } from '../../scaling/index.ts'
import type { NewNode } from './gossip.ts'

/** Keeps the numbers that operators have set with `muster scale`. */
export function keepOverrides(node: NewNode): Promise<Overrides> {
  const { config, scope } = node
  const path = join(config.state_dir, 'overrides')
  return Overrides.start(scaledNamesIn(config), { ...node, path }, scope)
}
