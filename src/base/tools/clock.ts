/** A scheduled call. */
export interface Timer {
  /** Prevents the call if it has not happened yet. A second `cancel` has no effect. */
  cancel(): void
}

/**
 * The time and timers. The clock is an argument, so that tests and the simulator can
 * replace it. Measure durations with `nowMs`, because the wall clock can jump. `wallMs` is for
 * people and files.
 */
export interface Clock {
  /** Milliseconds since an arbitrary moment. Never goes back. */
  nowMs(): number
  /** Milliseconds since 1970. Can jump forwards and backwards. */
  wallMs(): number
  /**
   * Calls `fn` once, after at least `delayMs`. `systemClock` shortens longer delays to about 24 days.
   */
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

/** Waits for `delayMs`. @throws the reason of `signal` if it is aborted */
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
