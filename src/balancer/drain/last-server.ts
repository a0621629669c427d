/**
 * Drains the last server of a pool. During the drain, the load balancer holds new requests, but only
 * for `hold.time`. The drain therefore can't wait for a long request, such as a WebSocket or a
 * download, so the server is put back in rotation while long requests are running.
 */
import { backoffMs, type Clock, sleep } from '../../base/tools/index.ts'
import { type LastServerUse, QUERY_MS } from './queries.ts'

/**
 * The delay between two queries while the drain is paused and the server is back in rotation. It gives
 * the requests that the load balancer queued during the drain time to reach the server.
 */
const PAUSE_MS = 1_000

interface LastServerDeps {
  readonly clock: Clock
  /**
   * Asks the load balancers how many requests are open on the server. Resolves to undefined if the pool
   * has another server.
   */
  readonly ask: () => Promise<LastServerUse | undefined>
  readonly setDraining: (isDraining: boolean) => void
}

/**
 * Waits until a pool's last server has no open requests, or until only long requests remain and the
 * time is up. The server is draining both when this function starts and when it returns.
 * @param untilMs The clock time at which to stop waiting for open requests.
 * @returns The load balancers' last response, or undefined if the pool has another server.
 */
export async function drainLastServer(
  first: LastServerUse | undefined,
  untilMs: number,
  deps: LastServerDeps,
  signal: AbortSignal,
): Promise<LastServerUse | undefined> {
  const { clock, setDraining } = deps
  let use = first
  while (use !== undefined && use.open > 0 && !signal.aborted) {
    const lastDrainMs = untilMs - use.gracePeriodMs
    const waitsInRotation = use.long > 0 && clock.nowMs() < lastDrainMs
    let remainingLong = 0
    if (waitsInRotation) {
      setDraining(false)
      remainingLong = await waitForLongRequests(use, lastDrainMs, deps, signal)
      setDraining(true)
    }
    const endMs = Math.min(untilMs, clock.nowMs() + use.gracePeriodMs)
    let pauses = 0
    do {
      const pauseMs = backoffMs({ minMs: QUERY_MS, maxMs: PAUSE_MS }, pauses++)
      await pause(clock, Math.min(pauseMs, endMs - clock.nowMs()), signal)
      use = await deps.ask()
    } while (use !== undefined && use.open > remainingLong && clock.nowMs() < endMs && !signal.aborted)
    if (clock.nowMs() >= lastDrainMs) break
    // Count every request that is still open as long-running, because it outlasted the drain. The
    // reported `long` count may miss some of these requests, since HAProxy rounds their ages down.
    use &&= { ...use, long: use.open }
  }
  return use
}

/**
 * Waits until the server has no long requests, such as WebSockets or downloads, or until `untilMs`.
 * @returns The number of long requests that remain. This is the lowest count that the load balancers
 *   recently reported. The drain may finish with that many requests still open.
 */
async function waitForLongRequests(
  first: LastServerUse,
  untilMs: number,
  { clock, ask }: LastServerDeps,
  signal: AbortSignal,
): Promise<number> {
  // Keep all the counts, so that the lowest recent one can be used. A single count can be too high,
  // because a short request is mistaken for a long one if it arrives on a connection that has been idle
  // for a while. Such a request soon finishes, so it isn't included in every count.
  const counts = [first.long]
  let long = first.long
  while (long > 0 && clock.nowMs() < untilMs && !signal.aborted) {
    await pause(clock, PAUSE_MS, signal)
    long = (await ask())?.long ?? 0
    counts.push(long)
  }
  return Math.min(...counts.slice(-1 - Math.ceil(first.gracePeriodMs / PAUSE_MS)))
}

function pause(clock: Clock, ms: number, signal: AbortSignal): Promise<void> {
  return sleep(clock, Math.max(0, ms), signal).catch(() => undefined) // aborted
}
