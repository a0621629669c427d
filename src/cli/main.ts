import { basename } from 'node:path'
import { CommanderError } from 'commander'
import { withTwoDashes } from './options/arguments.ts'
import { EXIT, fail } from './output/exit.ts'
import { runMuster } from './program.ts'

/**
 * Returns the arguments for Serf's command line if the program was called as `muster serf`, or through
 * a symlink named `serf`. Otherwise returns undefined.
 */
function serfArguments(): string[] | undefined {
  const args = process.argv.slice(2)
  if (basename(process.argv[1] ?? '') === 'serf') return args
  return args[0] === 'serf' ? args.slice(1) : undefined
}

async function main(): Promise<void> {
  const serfArgs = serfArguments()
  if (serfArgs !== undefined) {
    const { processConsole, runSerf } = await import('./commands/serf.ts')
    const exitCode = await runSerf(serfArgs, processConsole())
    process.exit(exitCode) // open handles could keep the process alive
  }
  await runMuster(withTwoDashes(process.argv.slice(2)))
}

try {
  await main()
} catch (error) {
  if (error instanceof CommanderError) {
    const hasNoArguments = process.argv.length <= 2 // then Commander has printed the help
    process.exitCode = error.exitCode === 0 || hasNoArguments ? EXIT.ok : EXIT.usage
  } else {
    fail(error)
    if (process.exitCode === EXIT.unreachable)
      await (await import('./client/wait-for-agent.ts')).printStartAdvice(error)
  }
}
