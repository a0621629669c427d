import { apiRequest, type ClientRequestOf, type ReleaseReport } from '../../api/index.ts'
import { formatCount, messageOf, sleep, systemClock } from '../../base/index.ts'
import { EXIT } from '../output/exit.ts'
import { printMessage } from '../output/output.ts'
import { isSilence } from '../client/rollout-wait.ts'
import { printable, printableLines } from '../output/table.ts'
import { userName } from '../options/user-name.ts'

interface ReleaseTarget {
  readonly socket: string
  readonly service: string
  /** Another host. Default: this one. */
  readonly node?: string
}

const POLL_MS = 250
/** Maximum time without an answer of the agent. */
const PATIENCE_MS = 60_000

/**
 * Runs a service's command `release`, and prints its output. If it fails, sets the exit status.
 * @param signal aborted by Ctrl-C. That stops the command
 * @param endpoint `planned-release` uses the configuration in the files
 * @returns true if the deploy may go on
 * @throws the API's error if the command does not begin
 */
export async function runRelease(
  target: ReleaseTarget,
  signal: AbortSignal,
  endpoint: 'POST /v1/release' | 'POST /v1/planned-release' = 'POST /v1/release',
): Promise<boolean> {
  const { socket, service, node } = target
  const host = node === undefined ? {} : { node }
  const { id } = await apiRequest(socket, endpoint, { ...host, service, user: userName() })
  const name = printable(`the release of ${service}${node === undefined ? '' : ` on ${node}`}`)
  printMessage(`${name} runs`)
  const { state, sentence = '' } = await follow(socket, { ...host, id }, signal).catch(
    (failure: unknown) => ({
      state: 'unknown',
      sentence: `${messageOf(failure)}. It may still run; to see its output: muster logs ${service}`,
    }),
  )
  if (state === 'done') printMessage(`${name} is done`)
  else
    printMessage(`${name} ${state === 'failed' ? 'failed' : 'is out of sight'}: ${printable(sentence)}`)
  if (state === 'done' && !signal.aborted) return true
  printMessage('nothing was replaced')
  process.exitCode = EXIT.failed
  return false
}

/** Says that a restart or an apply has not run the command `release`. */
export function printReleaseLeftOut(service: string): void {
  printMessage(`the release of ${printable(service)} was left out. To run it first, add --release`)
}

/** Prints the output until the command has ended. */
async function follow(
  socket: string,
  query: ClientRequestOf<'DELETE /v1/release'>,
  signal: AbortSignal,
): Promise<ReleaseReport> {
  let after = 0
  let isStopped = false
  let patientUntilMs = systemClock.nowMs() + PATIENCE_MS
  for (; ; await sleep(systemClock, POLL_MS)) {
    try {
      if (signal.aborted && !isStopped) {
        await apiRequest(socket, 'DELETE /v1/release', query)
        isStopped = true
        printMessage('interrupted; waiting until the command has stopped')
      }
      const report = await apiRequest(socket, 'GET /v1/release', { ...query, after })
      const missing = report.count - after - report.lines.length
      if (missing > 0) printMessage(`  … ${formatCount(missing, 'line')}, which muster logs shows`)
      for (const line of report.lines) printMessage(`  ${printableLines(line)}`)
      if (report.state !== 'running') return report
      after = report.count
      patientUntilMs = systemClock.nowMs() + PATIENCE_MS
    } catch (failure) {
      if (!isSilence(failure) || systemClock.nowMs() > patientUntilMs) throw failure
    }
  }
}
