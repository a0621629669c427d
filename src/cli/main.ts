import { basename } from 'node:path'
import { CommanderError } from 'commander'
import { checkCommand, withTwoDashes } from './options/arguments.ts'
import { EXIT, fail } from './output/exit.ts'
import { program } from './program.ts'

/** The commands in `lab/`. They parse their own options. */
const LAB_COMMANDS = new Map([
  ['demo', async (args: string[]) => (await import('../../lab/demo/command.ts')).runDemo(args)],
  ['prove', async (args: string[]) => (await import('../../lab/prove/command.ts')).runProve(args)],
  [
    'sim',
    async (args: string[]) => (await import('../../lab/simulator/command/command.ts')).runSim(args),
  ],
])

/** Returns the arguments after `muster serf`, or after a link to this program named `serf`. */
function serfArguments(): string[] | undefined {
  const args = process.argv.slice(2)
  if (basename(process.argv[1] ?? '') === 'serf') return args
  return args[0] === 'serf' ? args.slice(1) : undefined
}

async function main(): Promise<void> {
  const serfArgs = serfArguments()
  if (serfArgs !== undefined) {
    const { runSerf } = await import('./serf/run.ts')
    const { processConsole } = await import('./serf-console.ts')
    const exitCode = await runSerf(serfArgs, processConsole())
    process.exit(exitCode) // open handles could keep the process alive
  }
  const args = withTwoDashes(process.argv.slice(2))
  const runLabCommand = LAB_COMMANDS.get(args[0] ?? '')
  if (runLabCommand !== undefined) {
    process.exitCode = await runLabCommand(args.slice(1))
    return
  }
  const muster = program()
  const names = muster.commands.map(command => command.name())
  checkCommand(args, names)
  await muster.parseAsync(args, { from: 'user' })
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
