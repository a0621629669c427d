import { join } from 'node:path'
import { messageOf, StateFile } from '../../base/index.ts'
import { KnownDrains, SavedDrains } from '../../scheduler/index.ts'
import type { NodeContext } from './context.ts'

/**
 * Follows the operators' drains, and keeps them on disk. Otherwise a new agent would announce a drained
 * server until a balancer answers.
 * @param reader names the file
 */
export async function followDrains(
  node: Pick<NodeContext, 'config' | 'clock' | 'log' | 'serf' | 'peers'>,
  reader: 'register' | 'traefik',
  onChange?: () => void,
): Promise<KnownDrains> {
  const file = new StateFile(
    join(node.config.state_dir, `${reader}-drains.json`),
    SavedDrains.readonly(),
  )
  const warn = (failure: unknown) =>
    node.log.warn(
      { reason: messageOf(failure) },
      'cannot keep the drains on disk; the balancers still have them',
    )
  const saved = (await file.read().catch(warn)) ?? []
  const drains: KnownDrains = new KnownDrains(saved, {
    ...node,
    onChange: () => {
      void file.write(drains.drains).catch(warn)
      onChange?.()
    },
  })
  return drains
}
