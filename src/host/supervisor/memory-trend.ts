/** Decides from samples of an instance's memory when the instance must be replaced. */

/**
 * The verdict on an instance's memory use.
 * - `near-limit`: the instance should be replaced.
 * - `too-large`: the instance was near its limit right after it started, and isn't growing. Replacing
 *   it wouldn't help, because the new instance would need just as much memory.
 */
export type MemoryVerdict = 'fits' | 'near-limit' | 'too-large'

const NEAR_SHARE = 0.9
/**
 * An instance that uses more than this fraction of its memory limit is also replaced if it is growing
 * fast. Below this fraction, fast growth may be only the application's warm-up.
 */
const HIGH_SHARE = 0.75
/** An instance counts as new for this time after its first sample. */
const NEW_MS = 5_000
/**
 * How much time to allow for a replacement. The replacement starts this long before the instance is
 * expected to reach its limit, because the kernel kills a container that reaches the limit.
 */
const LEAD_MS = 10_000
/**
 * The period over which growth is measured. Memory must grow in two periods in a row, so that one large
 * request is not taken for a leak.
 */
const PERIOD_MS = 2_000
/**
 * Defines when an instance that started out near its memory limit (`too-large`) counts as having
 * stopped growing. Either condition is enough:
 * - The instance grew by less than 1 % of its limit (`share`) in the last 3 s (`ms`).
 * - The instance's first sample is 60 s old (`msMax`).
 */
const SETTLED = { share: 0.01, ms: 3_000, msMax: 60_000 }
/**
 * An instance that started out near its memory limit (`too-large`) counts as leaking if it grows again
 * after its size has settled. The growth must reach this fraction of the limit or of the settled size,
 * whichever is larger.
 */
const LEAK_SHARE = 0.25

interface Sample {
  readonly atMs: number
  readonly bytes: number
}

/** Tracks the memory use of one ready instance over time. */
export class MemoryTrend {
  #samples: readonly Sample[] = []
  #newUntilMs: number | undefined
  #isTooLarge = false
  /** The size at which a `too-large` instance stopped growing. */
  #settledBytes: number | undefined

  /**
   * @param isAdopted true if a previous agent started the instance. The instance has then been running
   *   for a while, so its first samples aren't treated as its size right after starting.
   */
  constructor(isAdopted: boolean) {
    if (isAdopted) this.#newUntilMs = Number.NEGATIVE_INFINITY
  }

  add(sample: Sample, limitBytes: number): MemoryVerdict {
    const { atMs, bytes } = sample
    this.#samples = [...this.#samples.filter(old => atMs - old.atMs <= 2 * LEAD_MS), sample]
    this.#newUntilMs ??= atMs + NEW_MS
    const isNew = atMs < this.#newUntilMs
    const isNear = bytes >= NEAR_SHARE * limitBytes
    const isHigh = bytes >= HIGH_SHARE * limitBytes
    this.#isTooLarge = isHigh && (this.#isTooLarge || (isNew && isNear))
    if (this.#isTooLarge) {
      if (!isNew && this.#hasSettled(sample, limitBytes, this.#newUntilMs - NEW_MS))
        this.#settledBytes ??= bytes
      const settled = this.#settledBytes ?? bytes
      return bytes - settled >= LEAK_SHARE * Math.max(limitBytes, settled) ? 'near-limit' : 'too-large'
    }
    const isSoonFull = isHigh && bytes + this.#computeGrowthBytesPerMs(sample) * LEAD_MS >= limitBytes
    return !isNew && (isNear || isSoonFull) ? 'near-limit' : 'fits'
  }

  #hasSettled({ atMs, bytes }: Sample, limitBytes: number, firstMs: number): boolean {
    const before = this.#samples.findLast(old => old.atMs <= atMs - SETTLED.ms)
    const isFlat = before !== undefined && bytes - before.bytes < SETTLED.share * limitBytes
    return isFlat || atMs - firstMs >= SETTLED.msMax
  }

  /**
   * Returns the memory's growth rate: the lower of the rates in the last two periods of `PERIOD_MS`.
   */
  #computeGrowthBytesPerMs(last: Sample): number {
    const before = ({ atMs }: Sample) => this.#samples.findLast(old => old.atMs <= atMs - PERIOD_MS)
    const growth = (from: Sample, to: Sample) => (to.bytes - from.bytes) / (to.atMs - from.atMs)
    const middle = before(last)
    const first = middle && before(middle)
    return first && middle ? Math.min(growth(first, middle), growth(middle, last)) : 0
  }
}
