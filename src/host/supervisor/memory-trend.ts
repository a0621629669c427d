/** Decides from samples of an instance's memory when the instance must be replaced. */

/** The state of an instance's memory. `too-large`: the instance was near its limit right after its start and does not grow, so a successor would not help. */
export type MemoryVerdict = 'fits' | 'near-limit' | 'too-large'

const NEAR_SHARE = 0.9
/** From this share of the limit, the growth counts too. Below it, an application may only warm up. */
const HIGH_SHARE = 0.75
/** An instance counts as new for this time after its first sample. */
const NEW_MS = 5_000
/** The time that a replacement may need. The kernel kills a container that reaches its limit meanwhile. */
const LEAD_MS = 10_000
/** Memory must have grown in two such periods in a row. One large request is no leak. */
const PERIOD_MS = 2_000
/** A large instance has settled if it grows by less than this share of the limit in this time, or at `msMax`. */
const SETTLED = { share: 0.01, ms: 3_000, msMax: 60_000 }
/** A large instance leaks if it then grows by this share of the limit, or of its own size if that is more. */
const LEAK_SHARE = 0.25

interface Sample {
  readonly atMs: number
  readonly bytes: number
}

/** Follows the memory of one ready instance. */
export class MemoryTrend {
  #samples: readonly Sample[] = []
  #newUntilMs: number | undefined
  #isTooLarge = false
  /** The size at which an instance that is too large has settled. */
  #settledBytes: number | undefined

  /** @param isAdopted true if an earlier agent has started the instance, which is then not new */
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
    const isSoonFull = isHigh && bytes + this.#bytesPerMs(sample) * LEAD_MS >= limitBytes
    return !isNew && (isNear || isSoonFull) ? 'near-limit' : 'fits'
  }

  #hasSettled({ atMs, bytes }: Sample, limitBytes: number, firstMs: number): boolean {
    const before = this.#samples.findLast(old => old.atMs <= atMs - SETTLED.ms)
    const isFlat = before !== undefined && bytes - before.bytes < SETTLED.share * limitBytes
    return isFlat || atMs - firstMs >= SETTLED.msMax
  }

  /** Returns the smaller growth of the last two periods. */
  #bytesPerMs(last: Sample): number {
    const before = ({ atMs }: Sample) => this.#samples.findLast(old => old.atMs <= atMs - PERIOD_MS)
    const growth = (from: Sample, to: Sample) => (to.bytes - from.bytes) / (to.atMs - from.atMs)
    const middle = before(last)
    const first = middle && before(middle)
    return first && middle ? Math.min(growth(first, middle), growth(middle, last)) : 0
  }
}
