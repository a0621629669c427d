import { VERSION } from '../../base/tools/index.ts'
import type { CommandSpec } from '../options/command-spec.ts'
import { formatOf, print, printJson } from '../output/output.ts'
import type { SerfCommand } from '../serf/console.ts'
import { VERSION_TEXT } from '../serf/texts.ts'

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

/** Prints the same version text as Serf 0.9.4, not Muster's version, because tools compare it. */
export const serfCommand: SerfCommand = async (_args, console) => {
  console.out(VERSION_TEXT)
  return 0
}
