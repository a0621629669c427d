import { type Clock, sleep, systemClock } from './clock.ts'

interface PollOptions {
  /** The pause between two attempts. */
  readonly pauseMs: number
  /** The pause before the first attempt. Default: none. */
  readonly firstPauseMs?: number
  /** The time limit. When it is reached, one last attempt is made. Default: no limit. */
  readonly timeoutMs?: number
  /** An abort ends a pause at once, and no attempt follows. */
  readonly signal?: AbortSignal
  /** Default: the real clock. */
  readonly clock?: Clock
}

/**
 * Repeats `attempt` until it returns something other than `undefined` or `false`.
 * @returns that result. Undefined after the timeout or an abort
 * @throws the errors of `attempt`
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
