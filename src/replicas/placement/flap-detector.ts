import type { Pass } from './pass.ts'

/** A host is unstable if it has recovered more than twice within two minutes. */
const RECOVERIES_MAX = 2
const WINDOW_MS = 120_000
/**
 * Two recoveries of a host within this time count as one, because the same recovery is often detected
 * several times: by the clock, by gossip and by a response to a probe.
 */
const SAME_RECOVERY_MS = 3_000

/**
 * Detects a flapping host by recording when it recently recovered from a reboot, a suspension or being
 * marked as failed.
 */
export class FlapDetector {
  #timesMs: number[] = []

  add(atMs: number): void {
    if (this.#timesMs.some(otherMs => Math.abs(atMs - otherMs) < SAME_RECOVERY_MS)) return
    this.#timesMs = [...this.#timesMs, atMs].toSorted((a, b) => b - a).slice(0, RECOVERIES_MAX + 1)
  }

  isFlapping(pass: Pass): boolean {
    const oldestMs = this.#timesMs[RECOVERIES_MAX]
    return oldestMs !== undefined && !pass.hasReached(oldestMs + WINDOW_MS)
  }

  listRecentAgesMs(nowMs: number): number[] {
    return this.#timesMs.map(atMs => nowMs - atMs).filter(msAgo => msAgo < WINDOW_MS)
  }
}
