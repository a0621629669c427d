import type { Clock, Timer } from './clock.ts'

const REPORT_MS = 60_000

/**
 * Limits the bytes that each source may write, with one token bucket for each. So a flood from one source
 * takes nothing from the others. The caller must have only a few sources.
 */
export class Quota {
  readonly #clock: Clock
  readonly #limit: { readonly bytes: number; readonly perMs: number }
  readonly #onRefused: (source: string, count: number) => void
  readonly #used = new Map<string, { readonly bytes: number; readonly atMs: number }>()
  readonly #refused = new Map<string, number>()
  #timer: Timer | undefined

  /**
   * @param limit a source may write `bytes` at once, and gets them back evenly in `perMs`
   * @param onRefused gets the number of a source's refused writes, a minute after the first one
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

  /** @returns false if the source has used up its quota */
  take(source: string, bytes: number): boolean {
    const atMs = this.#clock.nowMs()
    const before = this.#used.get(source) ?? { bytes: 0, atMs }
    const refilled = ((atMs - before.atMs) / this.#limit.perMs) * this.#limit.bytes
    const used = Math.max(0, before.bytes - refilled) + bytes
    if (used <= this.#limit.bytes) {
      this.#used.set(source, { bytes: used, atMs })
      return true
    }
    this.#refused.set(source, (this.#refused.get(source) ?? 0) + 1)
    this.#timer ??= this.#clock.after(REPORT_MS, () => this.report())
    return false
  }

  /** Reports the refused writes now, and ends the timer. */
  report(): void {
    this.#timer?.cancel()
    this.#timer = undefined
    for (const [source, count] of this.#refused) this.#onRefused(source, count)
    this.#refused.clear()
  }
}
