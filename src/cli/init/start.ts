import { apiRequest } from '../../cluster/api/index.ts'
import { MusterError, poll } from '../../base/tools/index.ts'
import { isBalancer } from '../../cluster/tags/tags.ts'

/** The agent was started, but has not become ready in time. systemd keeps it running. */
export class StartTimeoutError extends MusterError {
  readonly code = 'INIT_START_TIMEOUT'
}

const WAIT_MS_MAX = 60_000
/**
 * How long to wait until each shared address has an active balancer. Even the first balancer needs some
 * time, because it listens for other active balancers before it takes an address.
 */
const ACTIVE_MS_MAX = 30_000
const POLL_MS = 200

/**
 * Waits until the agent is up.
 * @param hasBalancer if true, also waits until the agent sees an alive balancer
 * @throws StartTimeoutError
 */
export async function waitForStart(socket: string, hasBalancer: boolean): Promise<void> {
  let problem = ''
  const isUp = async () => {
    const answer = await apiRequest(socket, 'GET /v1/members').catch(() => undefined)
    problem =
      answer === undefined
        ? 'the agent does not answer. To see why: journalctl -u muster -n 30'
        : 'the agent is up, but cannot join the ring. It keeps trying. To see why: muster why'
    if (!hasBalancer) return answer !== undefined
    return answer?.members.some(({ status, tags }) => status === 'alive' && isBalancer(tags))
  }
  if (!(await poll(isUp, { pauseMs: POLL_MS, timeoutMs: WAIT_MS_MAX })))
    throw new StartTimeoutError(problem)
}

/**
 * Waits until each shared address has an active balancer.
 * @returns messages about the addresses that no balancer holds. Empty if all addresses are held
 */
export async function waitForActive(socket: string, waitMsMax = ACTIVE_MS_MAX): Promise<string[]> {
  let free: string[] = []
  const areHeld = async () => {
    const { addresses } = await apiRequest(socket, 'GET /v1/addresses')
    free = addresses.filter(({ active }) => active.length === 0).map(({ ip }) => ip)
    return free.length === 0
  }
  if (await poll(areHeld, { pauseMs: POLL_MS, timeoutMs: waitMsMax })) return []
  const { alerts = [] } = await apiRequest(socket, 'GET /v1/status')
  const causes = alerts.filter(({ code }) => code.startsWith('vip-') && code !== 'vip-none-active')
  return [...free.map(ip => `no balancer holds ${ip}`), ...causes.map(({ sentence }) => sentence)]
}
