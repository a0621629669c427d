/**
 * Drains the last server of a pool. During the drain, new requests wait in the balancer, but only for
 * `hold.time`. So the drain must not wait for a long request, such as a WebSocket or a download. While
 * long requests run, the server is put back into traffic.
 */
import { backoffMs, type Clock, sleep } from '../../base/tools/index.ts'
import { type LastServerUse, QUERY_MS } from './queries.ts'

/**
 * The pause between two queries while the server is back in traffic. Requests that wait in the balancer
 * reach the server in this time.
 */
const PAUSE_MS = 1_000

interface LastServerDeps {
  readonly clock: Clock
  /** Asks the balancers for the server's open requests. Undefined if the pool has another server. */
  readonly ask: () => Promise<LastServerUse | undefined>
  readonly setDraining: (isDraining: boolean) => void
}

/**
 * Waits until the server has no open requests, or until only long requests remain and the time is up.
 * The server is in the draining state when this function starts and when it returns.
 * @param untilMs the clock time at which the wait for open requests ends
 * @returns the last response of the balancers. Undefined if the pool has another server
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
    const waitsInTraffic = use.long > 0 && clock.nowMs() < lastDrainMs
    let lasting = 0
    if (waitsInTraffic) {
      setDraining(false)
      lasting = await waitForLong(use, lastDrainMs, deps, signal)
      setDraining(true)
    }
    const endMs = Math.min(untilMs, clock.nowMs() + use.gracePeriodMs)
    let pauses = 0
    do {
      const pauseMs = backoffMs({ minMs: QUERY_MS, maxMs: PAUSE_MS }, pauses++)
      await pause(clock, Math.min(pauseMs, endMs - clock.nowMs()), signal)
      use = await deps.ask()
    } while (use !== undefined && use.open > lasting && clock.nowMs() < endMs && !signal.aborted)
    if (clock.nowMs() >= lastDrainMs) break
    // HAProxy rounds ages down, but whatever is open now has outlasted the drain.
    use &&= { ...use, long: use.open }
  }
  return use
}

/**
 * Waits until the server has no long requests, or until `untilMs`.
 * @returns how many long requests remain: the lowest count in the recent responses. The drain may end
 * while that many requests are still open
 */
async function waitForLong(
  first: LastServerUse,
  untilMs: number,
  { clock, ask }: LastServerDeps,
  signal: AbortSignal,
): Promise<number> {
  // A short request looks long if its connection was idle before. But it is not in each answer.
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
