import { CommanderError } from 'commander'
import { normalizeLongOptions, wantsJson } from './options/arguments.ts'
import { printJsonError } from './output/output.ts'
import { codeOf, EXIT, reportCommandFailure } from './output/exit.ts'
import { runMuster } from './program.ts'

const args = normalizeLongOptions(process.argv.slice(2))
try {
  await runMuster(args)
} catch (error) {
  if (error instanceof CommanderError) {
    const hasNoArguments = process.argv.length <= 2 // in which case Commander has printed the help
    process.exitCode = error.exitCode === 0 || hasNoArguments ? EXIT.ok : EXIT.usage
  } else {
    reportCommandFailure(error)
    if (process.exitCode === EXIT.unreachable && codeOf(error) !== 'NO_APPLICATION')
      await (await import('./client/wait-for-agent.ts')).printStartAdvice(error)
  }
  if (process.exitCode !== EXIT.ok && wantsJson(args)) printJsonError(error)
}
