import { backoffMs } from '../../../base/tools/index.ts'

/** Each failure adds 1 to a member's penalty. The penalty halves in this time. */
const HALF_LIFE_MS = 60_000
/**
 * If a member returns with at least this penalty, it is held: it keeps the status `failed` for a while.
 * Four failures within about a minute reach this value. Three failures do not, because the penalty
 * decays between them.
 */
const HOLD_PENALTY_MIN = 3
const HOLD = { minMs: 5_000, maxMs: 120_000 }
/** Smaller penalties count as zero. */
const PENALTY_MIN = 0.1

/**
 * Damps members that flap, as routers damp flapping routes (RFC 2439). The more often a member has
 * failed recently, the longer it counts as failed after its return. Otherwise, a flapping member would
 * keep the event handlers of all nodes busy (serf#269). Damping does not stop the member's traffic: it
 * gets requests as long as HAProxy's checks pass.
 */
export class FlapDamper {
  readonly #penalties = new Map<string, { value: number; atMs: number }>()

  recordFailure(name: string, nowMs: number): void {
    this.#penalties.set(name, { value: this.penalty(name, nowMs) + 1, atMs: nowMs })
  }

  /** @returns 0 for a member that has not failed recently */
  penalty(name: string, nowMs: number): number {
    const stored = this.#penalties.get(name)
    if (stored === undefined) return 0
    const value = stored.value * 2 ** ((stored.atMs - nowMs) / HALF_LIFE_MS)
    if (value >= PENALTY_MIN) return value
    this.#penalties.delete(name)
    return 0
  }

  /** Returns how long the member counts as failed after its return. 0 if it does not flap. */
  holdMs(name: string, nowMs: number): number {
    const penalty = this.penalty(name, nowMs)
    if (penalty < HOLD_PENALTY_MIN) return 0
    return backoffMs(HOLD, Math.floor(penalty - HOLD_PENALTY_MIN))
  }

  forget(name: string): void {
    this.#penalties.delete(name)
  }
}
