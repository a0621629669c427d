import { apiRequest } from '../../cluster/api/index.ts'
import { MusterError, poll } from '../../base/tools/index.ts'
import { isBalancer } from '../../cluster/tags/tags.ts'

/** The agent was started, but didn't become ready in time. systemd keeps it running. */
export class StartTimeoutError extends MusterError {
  readonly code = 'INIT_START_TIMEOUT'
}

const WAIT_MS_MAX = 60_000
const POLL_MS = 200

/**
 * Waits up to 60 seconds for the agent to respond on its socket.
 * @param hasBalancer if true, also waits until the agent sees a live load balancer
 * @throws StartTimeoutError
 */
export async function waitForAgentStart(socket: string, hasBalancer: boolean): Promise<void> {
  let problem = ''
  const isUp = async () => {
    const response = await apiRequest(socket, 'GET /v1/members').catch(() => undefined)
    problem =
      response === undefined
        ? 'the agent is not responding. To see why: journalctl -u muster -n 30'
        : 'the agent is up, but cannot join the cluster. It will keep trying. To see why: muster why'
    if (!hasBalancer) return response !== undefined
    return response?.members.some(({ status, tags }) => status === 'alive' && isBalancer(tags))
  }
  if (!(await poll(isUp, { pauseMs: POLL_MS, timeoutMs: WAIT_MS_MAX })))
    throw new StartTimeoutError(problem)
}
