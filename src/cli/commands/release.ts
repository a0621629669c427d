import { apiRequest } from '../../cluster/api/index.ts'
import { systemClock } from '../../base/tools/index.ts'
import { askThrough, runRelease } from '../../replicas/deploy/client.ts'
import { userName } from '../options/user-name.ts'
import { releaseLines } from '../output/deploy-text.ts'
import { EXIT } from '../output/exit.ts'
import { printMessage } from '../output/output.ts'
import { printable } from '../output/table.ts'

/**
 * Runs a service's `release` command, and prints its output. If it fails, sets the exit status.
 * @param interrupt Ctrl-C aborts this signal, and that stops the command
 * @param from the source of the command:
 * - `in-force`: the configuration that the agent uses now.
 * - `files`: the files that `muster apply` would load.
 * @returns true if the service may be replaced
 * @throws the API's error if the command does not start
 */
export async function releaseAndReport(
  { socket, service, node }: { socket: string; service: string; node?: string | undefined },
  interrupt: AbortSignal,
  from: 'in-force' | 'files' = 'in-force',
): Promise<boolean> {
  const user = userName()
  const begin = () =>
    from === 'files'
      ? apiRequest(socket, 'POST /v1/planned-release', { service, user })
      : apiRequest(socket, 'POST /v1/release', { service, user, node })
  const result = await runRelease(
    { ask: askThrough(socket, node), clock: systemClock, service },
    {
      begin,
      interrupt,
      onEvent(event) {
        for (const line of releaseLines(event, service, node)) printMessage(line)
      },
    },
  )
  if (result === 'done' && !interrupt.aborted) return true
  printMessage('nothing was replaced')
  process.exitCode = EXIT.failed
  return false
}

/** Prints that `muster restart` or `muster apply` has skipped the service's `release` command. */
export function printReleaseLeftOut(service: string): void {
  printMessage(`the release of ${printable(service)} was left out. To run it first, add --release`)
}
