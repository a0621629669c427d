import { VERSION } from '../../base/tools/index.ts'
import type { CommandSpec } from '../options/command-spec.ts'
import { resolveOutputFormat, print, printJson } from '../output/output.ts'

export const command: CommandSpec = {
  options: [],
  examples: ['muster version'],
  connection: 'none',
  async run(options) {
    if (resolveOutputFormat(options) === 'json')
      printJson({ version: VERSION, protocol: { min: 2, max: 5, version: 5 } })
    else print(`muster ${VERSION}\nuses version 5 of Serf's protocol, and understands versions 2 to 5`)
  },
}
