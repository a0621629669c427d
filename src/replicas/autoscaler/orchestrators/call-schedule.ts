/** Decides when an orchestrator is called. Pure. */
import { backoffMs } from '../../../base/tools/index.ts'

/** The shortest pause between two calls. It also makes one call for servers that are lost together. */
const PAUSE_MS_MIN = 1_000
/** The first pause after a call, if it has failed or if a server was lost since. */
const RETRY_MS = 2_000
/** The first pause after a call whose servers have not all come. A machine needs this long, and more. */
const START_MS = 30_000
const PAUSE_MS_MAX = 300_000
/** The pauses are short again when no server has been missing for this long. */
const STABLE_MS = 60_000

/**
 * The calls for one pool. A call is due when the number changes. It is repeated if it has failed, or while
 * servers are missing. Each repetition doubles the pause.
 */
export class CallSchedule {
  #desired = 0
  #servers = 0
  #last: { readonly desired: number; readonly isDone: boolean; readonly endMs: number } | undefined
  #repeats = 0
  /** The first loss of a needed server since the last call began. */
  #lostAtMs: number | undefined
  #completeSinceMs: number | undefined

  /** @param servers the servers that are not missing */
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

  began(): void {
    this.#lostAtMs = undefined
  }

  ended(desired: number, isDone: boolean, nowMs: number): void {
    this.#repeats = this.#last?.desired === desired ? this.#repeats + 1 : 0
    this.#last = { desired, isDone, endMs: nowMs }
  }

  /** Makes a call due, because another balancer may have set any number. The pause after a failure stays. */
  forgetSuccess(): void {
    if (this.#last?.isDone === true) this.#last = undefined
  }
}
