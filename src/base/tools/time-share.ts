import type { Clock } from './clock.ts'

/** The fraction of the agent's time that one source of work may use in the long run. */
const SHARE = 0.05
/** How long a source that has been idle may work without a pause. */
const BURST_MS = 1_000
const PAUSE_MS_MAX = 2_000

/**
 * A token bucket that limits the time the agent spends on one source of work, such as a service's
 * output.
 */
export class TimeShare {
  readonly #clock: Clock
  /**
   * The time at which the source's token bucket will be full again, if the source does no more work.
   */
  #paidAtMs = Number.NEGATIVE_INFINITY

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** How long this source of work must pause before it may use more of the agent's time. */
  get pauseMs(): number {
    return Math.max(0, this.#paidAtMs - BURST_MS / SHARE - this.#clock.nowMs())
  }

  /**
   * Runs `work`, and deducts its duration from the source's allowance. The resulting pause is limited
   * to `PAUSE_MS_MAX`, because the measured duration is far too long if the agent was suspended during
   * the work.
   */
  runAndChargeTime<T>(work: () => T): T {
    const startMs = this.#clock.nowMs()
    try {
      return work()
    } finally {
      const paidAtMs = Math.max(this.#paidAtMs, startMs) + (this.#clock.nowMs() - startMs) / SHARE
      this.#paidAtMs = Math.min(paidAtMs, startMs + BURST_MS / SHARE + PAUSE_MS_MAX)
    }
  }
}
