import { CommanderError } from 'commander'
import { normalizeLongOptions } from './options/arguments.ts'
import { EXIT, reportCommandFailure } from './output/exit.ts'
import { runMuster } from './program.ts'

try {
  await runMuster(normalizeLongOptions(process.argv.slice(2)))
} catch (error) {
  if (error instanceof CommanderError) {
    const hasNoArguments = process.argv.length <= 2 // in which case Commander has printed the help
    process.exitCode = error.exitCode === 0 || hasNoArguments ? EXIT.ok : EXIT.usage
  } else {
    reportCommandFailure(error)
    if (process.exitCode === EXIT.unreachable)
      await (await import('./client/wait-for-agent.ts')).printStartAdvice(error)
  }
}
