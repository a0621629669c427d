import type { Supervisor } from '../supervisor/index.ts'

/**
 * How long the node waits for its services to become ready before it joins the cluster. Its tags should
 * list the services from the start, because some scripts on load balancers read a member's tags only
 * when the member joins.
 */
const SERVICES_WAIT_MS = 3_000

/** Waits until no service is starting, but at most `SERVICES_WAIT_MS`. */
export async function waitForServicesToStart(
  supervisor: Supervisor,
  signal: AbortSignal,
): Promise<void> {
  const haveAllStarted = () => supervisor.services().every(({ state }) => state !== 'starting')
  await supervisor.waitUntil(haveAllStarted, SERVICES_WAIT_MS, signal)
}
