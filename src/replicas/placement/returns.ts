import type { Pass } from './pass.ts'

/** A host is unstable after more than two returns in two minutes. */
const RETURNS_MAX = 2
const WINDOW_MS = 120_000
/** Returns within this time count as one, because one return often shows in several ways: by the clock, by gossip, by an answer. */
const SAME_RETURN_MS = 3_000

/** The last times at which a host has come back: after a boot, a sleep, or being held for failed. */
export class Returns {
  #timesMs: number[] = []

  add(atMs: number): void {
    if (this.#timesMs.some(otherMs => Math.abs(atMs - otherMs) < SAME_RETURN_MS)) return
    this.#timesMs = [...this.#timesMs, atMs].toSorted((a, b) => b - a).slice(0, RETURNS_MAX + 1)
  }

  areTooMany(pass: Pass): boolean {
    const oldestMs = this.#timesMs[RETURNS_MAX]
    return oldestMs !== undefined && !pass.hasReached(oldestMs + WINDOW_MS)
  }

  msAgo(nowMs: number): number[] {
    return this.#timesMs.map(atMs => nowMs - atMs).filter(msAgo => msAgo < WINDOW_MS)
  }
}
