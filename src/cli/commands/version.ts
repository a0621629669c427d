import { VERSION } from '../../base/index.ts'
import type { CommandSpec } from '../options/command-spec.ts'
import { formatOf, print, printJson } from '../output/output.ts'

export const command: CommandSpec = {
  options: [],
  examples: ['muster version'],
  connection: 'none',
  async run(options) {
    if (formatOf(options) === 'json')
      printJson({ version: VERSION, protocol: { min: 2, max: 5, version: 5 } })
    else print(`muster ${VERSION}\nAgent Protocol: 5 (Understands back to: 2)`)
  },
}
