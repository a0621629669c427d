import { formatOf, type OutputOptions, print, printJson } from '../output/output.ts'
import { newKey } from '../serf/keygen.ts'
import type { CommandSpec } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [],
  examples: ['(umask 077; muster keygen >ring.key)'],
  connection: 'none',
  run: runKeygen,
}

/** Prints a new key for `muster agent -encrypt` or `muster keys -install`. */
async function runKeygen(options: OutputOptions): Promise<void> {
  const key = newKey()
  if (formatOf(options) === 'json') printJson({ key })
  else print(key)
}
