/** Decides when to call an orchestrator. This file does no I/O. */
import { backoffMs } from '../../../base/tools/index.ts'

/** The minimum delay between two calls, so that losing several servers at once only causes one call. */
const PAUSE_MS_MIN = 1_000
/** The initial delay before a call is repeated after it failed, or after a server was lost. */
const RETRY_MS = 2_000
/**
 * The initial delay before a successful call is repeated because servers are still missing. A machine
 * needs at least this long to start.
 */
const START_MS = 30_000
const PAUSE_MS_MAX = 300_000
/** The backoff is reset when no server has been missing for this long. */
const STABLE_MS = 60_000

/**
 * Schedules the orchestrator calls for one pool. A call is due when the desired number of replicas
 * changes. It is repeated if it failed or while servers are missing, and the delay doubles with each
 * repetition.
 */
export class CallSchedule {
  #desired = 0
  #servers = 0
  #last: { readonly desired: number; readonly isDone: boolean; readonly endMs: number } | undefined
  #repeats = 0
  /**
   * When the pool lost a server that it needs. Only the first loss after each call to the orchestrator
   * is recorded.
   */
  #lostAtMs: number | undefined
  #completeSinceMs: number | undefined

  /** Records the desired number of replicas, and the number of servers that the pool currently has. */
  observe(desired: number, servers: number, nowMs: number): void {
    if (this.#completeSinceMs !== undefined && nowMs - this.#completeSinceMs >= STABLE_MS)
      if (this.#last?.isDone === true) this.#repeats = 0
    const isComplete = servers >= desired
    this.#completeSinceMs = isComplete ? (this.#completeSinceMs ?? nowMs) : undefined
    if (isComplete) this.#lostAtMs = undefined
    else if (servers < this.#servers) this.#lostAtMs ??= nowMs
    this.#desired = desired
    this.#servers = servers
  }

  isDue(nowMs: number): boolean {
    if (this.#last === undefined) return true
    const sinceCallMs = nowMs - this.#last.endMs
    const hasPaused = (firstMs: number) =>
      sinceCallMs >= backoffMs({ minMs: firstMs, maxMs: PAUSE_MS_MAX }, this.#repeats)
    if (this.#last.desired !== this.#desired) return sinceCallMs >= PAUSE_MS_MIN
    if (!this.#last.isDone) return hasPaused(RETRY_MS)
    if (this.#servers >= this.#desired) return false
    if (this.#lostAtMs === undefined) return hasPaused(START_MS)
    return nowMs - this.#lostAtMs >= PAUSE_MS_MIN && hasPaused(RETRY_MS)
  }

  recordCallStart(): void {
    this.#lostAtMs = undefined
  }

  /**
   * Records the result of a call that asked for `desired` replicas. `isDone` is true if the call
   * succeeded.
   */
  recordCallEnd(desired: number, isDone: boolean, nowMs: number): void {
    this.#repeats = this.#last?.desired === desired ? this.#repeats + 1 : 0
    this.#last = { desired, isDone, endMs: nowMs }
  }

  /**
   * Forgets the last call if it succeeded, so that a new call becomes due. This is needed because
   * another load balancer may have set a different number since then. The backoff after a failed call
   * is kept.
   */
  forgetSuccess(): void {
    if (this.#last?.isDone === true) this.#last = undefined
  }
}
