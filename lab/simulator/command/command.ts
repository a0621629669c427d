/**
 * `muster sim`: runs clusters of the real cores in virtual time. Each kind of run loads its own
 * modules when it starts.
 */
import { EXIT } from '../../../src/cli/output/exit.ts'
import { print } from '../../../src/cli/output/output.ts'
import { HELP, readCommand } from './options.ts'
import { WORKER_FLAG } from './worker-flag.ts'

/** @returns the exit code */
export async function runSim(args: readonly string[]): Promise<number> {
  if (args[0] === WORKER_FLAG) return (await import('./worker.ts')).runWorker()
  const command = readCommand(args)
  if (command.kind === 'help') {
    print(HELP)
    return EXIT.ok
  }
  if (command.kind === 'swarm') return (await import('./swarm-run.ts')).runSwarm(command)
  if (command.kind === 'scenario')
    return (await import('./scenario-run.ts')).runScenarioCommand(command)
  if (command.study === 'scale') return (await import('./scale-run.ts')).runScaleStudy(command)
  return (await import('./lifeguard-run.ts')).runLifeguardStudy(command)
}
