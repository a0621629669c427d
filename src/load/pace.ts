/**
 * After a stall of this process, at most the requests of this time are sent late, to avoid a
 * burst.
 */
const CATCH_UP_MS_MAX = 1000

/**
 * Tells how many requests are due at a fixed rate, whether earlier ones were answered or not
 * (open loop).
 */
export class Pace {
  readonly #perMs: number
  #lastMs: number
  /** Requests that are due and not sent, with a fraction. */
  #due = 0

  /** @param ratePerSecond more than 0 */
  constructor(ratePerSecond: number, nowMs: number) {
    this.#perMs = ratePerSecond / 1000
    this.#lastMs = nowMs
  }

  /**
   * Returns how many requests to send now.
   * @param factor multiplies the rate since the last call
   */
  take(nowMs: number, factor = 1): number {
    this.#due += Math.min(CATCH_UP_MS_MAX, Math.max(0, nowMs - this.#lastMs)) * this.#perMs * factor
    this.#lastMs = nowMs
    const count = Math.floor(this.#due + 1e-9) // the sum of fractions can be slightly below a whole number
    this.#due -= count
    return count
  }
}
