import { type Clock, sleep, systemClock } from './clock.ts'

interface PollOptions {
  /** The pause between two attempts. */
  readonly pauseMs: number
  /** The pause before the first attempt. Default: none. */
  readonly firstPauseMs?: number
  /** The time limit. When it is reached, one last attempt is made. Default: no limit. */
  readonly timeoutMs?: number
  /** Aborting this signal interrupts the current pause, and stops polling. */
  readonly signal?: AbortSignal
  /** Default: the real clock. */
  readonly clock?: Clock
}

/**
 * Calls `attempt` repeatedly until it returns something other than `undefined` or `false`.
 * @returns that result, or undefined after a timeout or an abort
 * @throws any error that `attempt` throws
 */
export async function poll<T>(
  attempt: () => Promise<T | undefined | false>,
  { pauseMs, firstPauseMs = 0, timeoutMs = Infinity, signal, clock = systemClock }: PollOptions,
): Promise<T | undefined> {
  const deadlineMs = clock.nowMs() + timeoutMs
  for (let nextPauseMs = firstPauseMs; ; nextPauseMs = pauseMs) {
    const delayMs = Math.min(nextPauseMs, deadlineMs - clock.nowMs())
    if (delayMs > 0) await sleep(clock, delayMs, signal).catch(() => undefined)
    if (signal?.aborted) return undefined
    const result = await attempt()
    if (result !== undefined && result !== false) return result
    if (clock.nowMs() >= deadlineMs) return undefined
  }
}
