import type { Deps } from '../../../base/tools/index.ts'
import type { CopyAttempt } from '../copy-log.ts'
import type { SinkStatus } from '../record.ts'

/**
 * The minimum intervals between warnings about a sink. Warnings are shipped too, so without this limit,
 * each warning that the sink rejects would cause another one.
 */
const WARNING_PAUSE_MS = { failure: 60_000, rejection: 3_600_000 }
const PROBLEM_CHARACTERS_MAX = 500
const CANNOT_SHIP =
  'cannot ship logs; trying again. The lines are buffered on this host, up to log.ship_max_bytes for each log'
const REJECTED = 'a log sink permanently rejected some records; muster logs still has them'

/** Counts the records that a sink has accepted or rejected, and logs a warning when the sink fails. */
export class SinkHealth {
  readonly #deps: Pick<Deps, 'clock' | 'log'>
  #shippedRecords = 0
  #rejected: { records: number; reason: string; atMs: number } | undefined
  #failure: { problem: string; sinceMs: number; isLogged: boolean } | undefined
  readonly #warnedAtMs = { failure: Number.NEGATIVE_INFINITY, rejection: Number.NEGATIVE_INFINITY }

  constructor(deps: Pick<Deps, 'clock' | 'log'>) {
    this.#deps = deps
  }

  record(attempt: CopyAttempt): void {
    const nowMs = this.#deps.clock.nowMs()
    if ('problem' in attempt) {
      const problem = attempt.problem.slice(0, PROBLEM_CHARACTERS_MAX)
      const { sinceMs = nowMs, isLogged = false } = this.#failure ?? {}
      this.#failure = {
        problem,
        sinceMs,
        isLogged: isLogged || this.#warn('failure', problem, CANNOT_SHIP),
      }
      return
    }
    if (this.#failure?.isLogged === true) this.#deps.log.info({}, 'log shipping resumed')
    this.#failure = undefined
    const { count = 0, reason: fullReason = '' } = attempt.rejected ?? {}
    this.#shippedRecords += Math.max(0, attempt.count - count)
    if (count === 0) return
    const reason = fullReason.slice(0, PROBLEM_CHARACTERS_MAX)
    this.#rejected = { records: (this.#rejected?.records ?? 0) + count, reason, atMs: nowMs }
    this.#warn('rejection', reason, REJECTED)
  }

  status(): Pick<SinkStatus, 'shippedRecords' | 'rejected' | 'failure'> {
    const msSince = (atMs: number) => Math.round(this.#deps.clock.nowMs() - atMs)
    const rejected = this.#rejected
    const failure = this.#failure
    return {
      shippedRecords: this.#shippedRecords,
      rejected: rejected && {
        records: rejected.records,
        reason: rejected.reason,
        agoMs: msSince(rejected.atMs),
      },
      failure: failure && { problem: failure.problem, forMs: msSince(failure.sinceMs) },
    }
  }

  /**
   * Logs a warning, unless the last warning of this kind is too recent.
   * @returns true if it was logged
   */
  #warn(kind: keyof typeof WARNING_PAUSE_MS, reason: string, message: string): boolean {
    const nowMs = this.#deps.clock.nowMs()
    if (nowMs - this.#warnedAtMs[kind] < WARNING_PAUSE_MS[kind]) return false
    this.#warnedAtMs[kind] = nowMs
    this.#deps.log.warn({ reason }, message)
    return true
  }
}
