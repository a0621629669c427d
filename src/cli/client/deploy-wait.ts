import { apiRequest, type DeployBegun, type DeployReport } from '../../cluster/api/index.ts'
import { formatCount, messageOf, poll } from '../../base/tools/index.ts'
import { isSilence, STALL_TIMEOUT_MS } from '../../replicas/deploy/client.ts'
import { eventLines, followingText } from '../output/deploy-text.ts'
import { printMessage } from '../output/output.ts'
import { printable } from '../output/table.ts'

interface FollowedDeploy extends DeployBegun {
  readonly socket: string
  readonly service: string
  /** True if this command has started the deploy. Only then does Ctrl-C interrupt it. */
  readonly isOwn: boolean
}

/** How long the agent may hold a request open while the deploy has no new event (long polling). */
const WAIT_MS = 5_000
const RETRY_MS = 500

/**
 * Prints the events of a deploy until it ends. If the agent does not answer, retries for a minute,
 * because a restarted agent still knows the progress of the deploy.
 * @param signal aborted by Ctrl-C
 * @returns the last report. It has no `end` if the agent could not be asked any more, or if the user
 * pressed Ctrl-C while following somebody else's deploy
 */
export async function followDeploy(
  deploy: FollowedDeploy,
  signal: AbortSignal,
): Promise<DeployReport | undefined> {
  const { socket, service, id, node, isOwn } = deploy
  let last: DeployReport | undefined
  while (last?.end === undefined && (isOwn || !signal.aborted)) {
    const isInterrupted = signal.aborted
    try {
      if (isInterrupted) await apiRequest(socket, 'POST /v1/deploy-interrupt', { id })
      const request = { service, id, node, after: last?.count ?? 0, wait: WAIT_MS }
      const next = isInterrupted
        ? await apiRequest(socket, 'GET /v1/deploy', request)
        : await askUntilAnswered(
            () => apiRequest(socket, 'GET /v1/deploy', request, signal),
            node,
            signal,
          )
      if (last === undefined && !isOwn) printMessage(followingText(next, node))
      printEvents(next, request.after)
      last = next
    } catch (failure) {
      if (signal.aborted && !isInterrupted) continue
      printMessage(printable(messageOf(failure)))
      break
    }
  }
  return last
}

/** Repeats a request for a minute while the agent of `node` is silent. @throws the last error */
async function askUntilAnswered(
  ask: () => Promise<DeployReport>,
  node: string,
  signal: AbortSignal,
): Promise<DeployReport> {
  let silence: unknown
  const attempt = () =>
    ask().catch((failure: unknown) => {
      if (signal.aborted || !isSilence(failure)) throw failure
      silence = failure
      return undefined
    })
  const first = await attempt()
  if (first !== undefined) return first
  printMessage(
    `the agent of ${printable(node)} runs the deploy, and does not answer; waiting for a minute`,
  )
  const report = await poll(attempt, {
    firstPauseMs: RETRY_MS,
    pauseMs: RETRY_MS,
    timeoutMs: STALL_TIMEOUT_MS,
    signal,
  })
  if (report === undefined) throw silence
  return report
}

function printEvents(deploy: DeployReport, after: number): void {
  const missing = deploy.count - after - deploy.events.length
  if (missing > 0) printMessage(`… ${formatCount(missing, 'earlier step')}`)
  for (const event of deploy.events) for (const line of eventLines(event, deploy)) printMessage(line)
}
