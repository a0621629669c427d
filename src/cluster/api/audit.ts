import { type Clock, shell, type Timer } from '../../base/tools/index.ts'
import type { ErrorResponse } from './responses/index.ts'
import type { RawResponse } from './endpoints.ts'
import type { Audit } from './route.ts'

/** A `command` record of the event log. */
export interface AuditRecord {
  readonly actor: string
  readonly command: string
  readonly outcome: string
  readonly refusal?: string
}

const MINUTE_MS = 60_000
const FORBIDDEN_PER_MINUTE_MAX = 10
const REFUSAL_CHARACTERS_MAX = 300

/**
 * Builds the event log record for an action that was requested with an API key. The record shows the
 * action as a command, such as `restart web --on web-2`.
 */
export function buildAuditRecord(
  { command: [verb, flag] }: Audit,
  actor: string,
  query: URLSearchParams,
  { status, body }: RawResponse,
): AuditRecord {
  const node = query.get('node')
  const subject = query.get('server') ?? query.get('service') ?? query.get('to')
  const words = [verb, subject && shell`${subject}`, flag, node && shell`--on ${node}`]
  const command = words.filter(Boolean).join(' ')
  if (status === 200) return { actor, command, outcome: 'begun' }
  const refusal = String((body as ErrorResponse | null)?.error).slice(0, REFUSAL_CHARACTERS_MAX)
  return { actor, command, outcome: `refused: ${refusal}`, refusal }
}

/**
 * Returns true if the route's handler has already recorded the action in the event log. Some handlers
 * only record successful actions, while those marked `tried` also record refused ones. A status of 400
 * or 503 means that the handler was never called.
 */
export function isRecordedByHandler({ handlerRecords }: Audit, { status }: RawResponse): boolean {
  return handlerRecords === 'tried' ? status !== 400 && status !== 503 : status === 200
}

/**
 * Writes refused requests to the event log. It limits the rate of these records, so that they can't
 * push other records out of the log.
 */
export class RefusalLog implements Disposable {
  readonly #clock: Clock
  readonly #record: (record: AuditRecord) => void
  #timer: Timer | undefined
  #withoutKey = 0
  #forbidden = 0

  constructor(clock: Clock, record: (record: AuditRecord) => void) {
    this.#clock = clock
    this.#record = record
  }

  /**
   * Counts a request without a valid key. The total is written to the event log at the end of the
   * minute.
   */
  countRefusal(): void {
    this.#withoutKey++
    this.#startCountingWindow()
  }

  /**
   * Records an action that was refused because the caller's key does not allow it. After
   * `FORBIDDEN_PER_MINUTE_MAX` records in one minute, further actions are only counted.
   */
  recordForbidden(record: AuditRecord): void {
    if (++this.#forbidden > FORBIDDEN_PER_MINUTE_MAX) return this.countRefusal()
    this.#record(record)
    this.#startCountingWindow()
  }

  [Symbol.dispose](): void {
    this.#endCountingWindow()
  }

  #startCountingWindow(): void {
    this.#timer ??= this.#clock.after(MINUTE_MS, () => this.#endCountingWindow())
  }

  #endCountingWindow(): void {
    // Put the count in `outcome` and keep the other fields constant, so that the dashboard collapses
    // these records into one line.
    const record = { actor: 'unknown', command: 'requests without a valid key, or without permission' }
    if (this.#withoutKey > 0) this.#record({ ...record, outcome: `${this.#withoutKey} refused` })
    this.#timer?.cancel()
    this.#timer = undefined
    this.#withoutKey = 0
    this.#forbidden = 0
  }
}
