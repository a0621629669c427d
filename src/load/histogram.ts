/**
 * Each bucket is 4 % wider than the previous one. A quantile is reported as its bucket's upper bound,
 * so it is at most 4 % too high.
 */
const GROWTH = 1.04
/** Covers 0.01 ms to about 20 minutes. Longer latencies are counted in the last bucket. */
const BUCKETS = 480
/** The upper limit of the first bucket. */
const FIRST_MS = 0.01

/** Counts any number of latencies in constant memory, like HdrHistogram (G. Tene). */
export class Histogram {
  readonly #counts = new Uint32Array(BUCKETS)
  #count = 0
  #maxMs = 0

  /** The exact maximum. 0 if nothing was recorded. */
  get maxMs(): number {
    return this.#maxMs
  }

  record(ms: number): void {
    const bucket =
      ms <= FIRST_MS ? 0 : Math.min(BUCKETS - 1, Math.ceil(Math.log(ms / FIRST_MS) / Math.log(GROWTH)))
    this.#counts[bucket] = (this.#counts[bucket] as number) + 1
    this.#count++
    this.#maxMs = Math.max(this.#maxMs, ms)
  }

  add(other: Histogram): void {
    for (let bucket = 0; bucket < BUCKETS; bucket++) {
      this.#counts[bucket] = (this.#counts[bucket] as number) + (other.#counts[bucket] as number)
    }
    this.#count += other.#count
    this.#maxMs = Math.max(this.#maxMs, other.#maxMs)
  }

  /**
   * Returns a percentile, such as the median for 0.5.
   * @returns milliseconds; 0 if nothing was recorded
   */
  quantileMs(quantile: number): number {
    let remaining = Math.ceil(this.#count * quantile)
    for (let bucket = 0; bucket < BUCKETS && remaining > 0; bucket++) {
      remaining -= this.#counts[bucket] as number
      if (remaining <= 0) return Math.min(this.#maxMs, FIRST_MS * GROWTH ** bucket)
    }
    return this.#maxMs
  }
}
