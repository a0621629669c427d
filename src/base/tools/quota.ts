import type { Clock, Timer } from './clock.ts'

const REPORT_MS = 60_000

/**
 * Limits how many bytes each source may write. Each source has its own token bucket, so that a flood
 * from one source doesn't affect the others. Buckets are never removed, so use this only with a small
 * number of sources.
 */
export class Quota {
  readonly #clock: Clock
  readonly #limit: { readonly bytes: number; readonly perMs: number }
  readonly #onRefused: (source: string, count: number) => void
  readonly #used = new Map<string, { readonly bytes: number; readonly atMs: number }>()
  readonly #refused = new Map<string, number>()
  #timer: Timer | undefined

  /**
   * Creates a quota in which every source starts with a full bucket.
   * @param limit each source may write a burst of `bytes`, and its allowance refills evenly over
   *   `perMs`
   * @param onRefused called with the number of refused writes for each source, a minute after the first
   *   refusal
   */
  constructor(
    clock: Clock,
    limit: { readonly bytes: number; readonly perMs: number },
    onRefused: (source: string, count: number) => void,
  ) {
    this.#clock = clock
    this.#limit = limit
    this.#onRefused = onRefused
  }

  /**
   * Deducts `bytes` from a source's allowance. Returns false, and deducts nothing, if the allowance is
   * too small.
   */
  tryConsume(source: string, bytes: number): boolean {
    const atMs = this.#clock.nowMs()
    const before = this.#used.get(source) ?? { bytes: 0, atMs }
    const refilled = ((atMs - before.atMs) / this.#limit.perMs) * this.#limit.bytes
    const used = Math.max(0, before.bytes - refilled) + bytes
    if (used <= this.#limit.bytes) {
      this.#used.set(source, { bytes: used, atMs })
      return true
    }
    this.#refused.set(source, (this.#refused.get(source) ?? 0) + 1)
    this.#timer ??= this.#clock.after(REPORT_MS, () => this.reportRefusedWrites())
    return false
  }

  /** Reports the refused writes immediately, and cancels the pending report timer. */
  reportRefusedWrites(): void {
    this.#timer?.cancel()
    this.#timer = undefined
    for (const [source, count] of this.#refused) this.#onRefused(source, count)
    this.#refused.clear()
  }
}
