import { printable, sleep, systemClock } from '../../base/tools/index.ts'
import { apiRequest } from '../../cluster/api/index.ts'
import { createAskViaSocket, isAgentUnavailable } from '../../replicas/rollout/client.ts'
import { getInvokingUserName } from '../options/user-name.ts'
import { EXIT } from '../output/exit.ts'
import { print, printMessage } from '../output/output.ts'

const POLL_MS = 250
/**
 * How long to keep polling an agent that doesn't respond, because the agent may restart during the run.
 */
const UNRESPONSIVE_MS_MAX = 60_000

/**
 * Starts a run of a scheduled service, and prints its output until it finishes.
 * @returns the run's exit status
 */
export async function runNow(socket: string, service: string): Promise<number> {
  const { node } = await apiRequest(socket, 'GET /internal/run-host', { service })
  const ask = createAskViaSocket(socket, node)
  let { next: after } = await ask('GET /v1/logs', { service, last: 0 })
  const { startMs } = await ask('POST /internal/run', { service, user: getInvokingUserName() })
  printMessage(printable(`${service} is running on ${node}. Ctrl-C does not stop it`))
  for (let lastResponseMs = systemClock.nowMs(); ;) {
    try {
      const { state, exitStatus, result } = await ask('GET /internal/run', { service, startMs })
      const page = await ask('GET /v1/logs', { service, after })
      for (const { line } of page.lines) print(printable(line))
      ;[after, lastResponseMs] = [page.next, systemClock.nowMs()]
      if (page.more) continue
      if (state === 'done') return 0
      if (state === 'failed') {
        printMessage(printable(`${service} failed: ${result}`))
        return exitStatus || EXIT.failed
      }
    } catch (failure) {
      if (!isAgentUnavailable(failure) || systemClock.nowMs() > lastResponseMs + UNRESPONSIVE_MS_MAX)
        throw failure
    }
    await sleep(systemClock, POLL_MS)
  }
}
