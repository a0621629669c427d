/**
 * After this process stalls, it catches up on at most this many milliseconds' worth of requests, to
 * avoid a large burst.
 */
const CATCH_UP_MS_MAX = 1000

/**
 * Computes how many requests are due at a fixed rate, regardless of whether earlier requests got a
 * response (open loop).
 */
export class RequestPacer {
  readonly #perMs: number
  #lastMs: number
  /** The number of requests that are due but haven't been sent. It can be fractional. */
  #due = 0

  /** @param ratePerSecond must be greater than 0 */
  constructor(ratePerSecond: number, nowMs: number) {
    this.#perMs = ratePerSecond / 1000
    this.#lastMs = nowMs
  }

  /**
   * Returns how many requests to send now, and counts them as sent.
   * @param factor a multiplier for the rate, applied to the time since the previous call
   */
  takeDueRequests(nowMs: number, factor = 1): number {
    this.#due += Math.min(CATCH_UP_MS_MAX, Math.max(0, nowMs - this.#lastMs)) * this.#perMs * factor
    this.#lastMs = nowMs
    // The epsilon is needed because rounding errors can leave the sum slightly below a whole number.
    const count = Math.floor(this.#due + 1e-9)
    this.#due -= count
    return count
  }
}
