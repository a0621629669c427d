/** A scheduled call. */
export interface Timer {
  /** Prevents the call if it has not happened yet. A second `cancel` has no effect. */
  cancel(): void
}

/**
 * Provides the current time and timers. Code receives the clock as an argument, so that tests and the
 * simulator can replace it. Measure durations with `nowMs`, because the wall clock can jump. Use
 * `wallMs` for timestamps that are displayed or saved.
 */
export interface Clock {
  /** Returns the milliseconds since an arbitrary moment. The value never decreases. */
  nowMs(): number
  /** Returns the milliseconds since the Unix epoch. The value can jump forward or backward. */
  wallMs(): number
  /** Calls `fn` once, after at least `delayMs`. `systemClock` caps the delay at about 24 days. */
  after(delayMs: number, fn: () => void): Timer
}

/** The real clock. Use it instead of `setTimeout`, `Date.now` and `performance.now`. */
export const systemClock: Clock = {
  nowMs: () => performance.now(),
  wallMs: () => Date.now(),
  after(delayMs, fn) {
    const handle = setTimeout(fn, Math.max(0, Math.min(delayMs, TIMEOUT_MS_MAX)))
    return { cancel: () => clearTimeout(handle) }
  },
}

/** The longest delay of `setTimeout`, about 24 days. With a longer delay, Node.js waits only 1 ms. */
const TIMEOUT_MS_MAX = 0x7fff_ffff

/**
 * Waits for `delayMs`.
 * @throws the abort reason if `signal` is aborted
 */
export async function sleep(clock: Clock, delayMs: number, signal?: AbortSignal): Promise<void> {
  signal?.throwIfAborted()
  await new Promise<void>(resolve => {
    const finish = () => {
      timer.cancel()
      signal?.removeEventListener('abort', finish)
      resolve()
    }
    const timer = clock.after(delayMs, finish)
    signal?.addEventListener('abort', finish)
  })
  signal?.throwIfAborted()
}
