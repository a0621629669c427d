import { readFileSync } from 'node:fs'
import { type Command, Option } from 'commander'
import { toChoice } from '../options/to-choice.ts'
import type { CommandSpec } from '../options/command-spec.ts'
import { print } from '../output/output.ts'
import { completionScript, SHELLS } from './completion-scripts.ts'

/**
 * Creates the spec for the `completion` command. People run it in every new shell, so it prints a script
 * that the build has generated. Generating a script has to load every command.
 * @param wholeProgram loads every command, including its options
 */
export function completionCommand(wholeProgram: () => Promise<Command>): CommandSpec {
  return {
    options: [new Option('--generate', 'for the build').hideHelp()],
    choices: SHELLS,
    examples: ['source <(muster completion bash)'],
    connection: 'none',
    printsJson: false,
    async run({ generate }: { generate?: boolean }, [name = '']) {
      const shell = toChoice('the shell', name, SHELLS)
      const script = generate
        ? completionScript(shell, await wholeProgram())
        : readFileSync(`${import.meta.dirname}/../completion.${shell}`, 'utf8')
      print(script.trimEnd())
    },
  }
}
