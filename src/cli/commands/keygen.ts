import { generateKey } from '../../base/tools/index.ts'
import type { CommandSpec } from '../options/command-spec.ts'
import { resolveOutputFormat, print, printJson } from '../output/output.ts'

export const command: CommandSpec = {
  options: [],
  examples: ['(umask 077; muster keygen >cluster.key)'],
  connection: 'none',
  async run(options) {
    const key = generateKey()
    if (resolveOutputFormat(options) === 'json') printJson({ key })
    else print(key)
  },
}
