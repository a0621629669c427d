import { backoffMs } from '../../../base/tools/index.ts'

/**
 * The half-life of a member's penalty, a score that rises by 1 each time the member fails and then
 * decays.
 */
const HALF_LIFE_MS = 60_000
/**
 * A member that recovers with at least this penalty is held, which means that it keeps the status
 * `failed` for a while. It takes four failures within about a minute to reach this value. Three aren't
 * enough, because the penalty decays between them.
 */
const HOLD_PENALTY_MIN = 3
const HOLD = { minMs: 5_000, maxMs: 120_000 }
/** Smaller penalties count as zero. */
const PENALTY_MIN = 0.1

/**
 * Damps flapping members, as routers damp flapping routes (RFC 2439). The more often a member has
 * failed recently, the longer it still counts as failed after it recovers. Without damping, a flapping
 * member would keep the event handlers of all nodes busy (serf#269). Damping doesn't affect traffic:
 * the member gets requests as long as it passes HAProxy's health checks.
 */
export class FlapDamper {
  readonly #penalties = new Map<string, { value: number; atMs: number }>()

  recordFailure(name: string, nowMs: number): void {
    this.#penalties.set(name, { value: this.penalty(name, nowMs) + 1, atMs: nowMs })
  }

  /** Returns the member's current penalty after decay, or 0 if the member hasn't failed recently. */
  penalty(name: string, nowMs: number): number {
    const stored = this.#penalties.get(name)
    if (stored === undefined) return 0
    const value = stored.value * 2 ** ((stored.atMs - nowMs) / HALF_LIFE_MS)
    if (value >= PENALTY_MIN) return value
    this.#penalties.delete(name)
    return 0
  }

  /**
   * Returns how long a member should still count as failed after it recovers, or 0 if it isn't
   * flapping.
   */
  computeHoldMs(name: string, nowMs: number): number {
    const penalty = this.penalty(name, nowMs)
    if (penalty < HOLD_PENALTY_MIN) return 0
    return backoffMs(HOLD, Math.floor(penalty - HOLD_PENALTY_MIN))
  }

  forget(name: string): void {
    this.#penalties.delete(name)
  }
}
