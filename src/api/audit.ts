import type { Clock, Timer } from '../base/index.ts'

/** A `command` record of the journal. */
export interface AuditRecord {
  readonly actor: string
  readonly command: string
  readonly outcome: string
}

const MINUTE_MS = 60_000
const FORBIDDEN_PER_MINUTE_MAX = 10

/** Records refused requests, but so few that they cannot push the real history out of the journal. */
export class Refusals implements Disposable {
  readonly #clock: Clock
  readonly #record: (record: AuditRecord) => void
  #timer: Timer | undefined
  #withoutKey = 0
  #forbidden = 0

  constructor(clock: Clock, record: (record: AuditRecord) => void) {
    this.#clock = clock
    this.#record = record
  }

  /** Counts a request without a valid key. Their number is recorded at the end of the minute. */
  count(): void {
    this.#withoutKey++
    this.#startMinute()
  }

  /** Records an action that its key does not allow. After too many, only counts it. */
  recordForbidden(record: AuditRecord): void {
    if (++this.#forbidden > FORBIDDEN_PER_MINUTE_MAX) return this.count()
    this.#record(record)
    this.#startMinute()
  }

  [Symbol.dispose](): void {
    this.#endMinute()
  }

  #startMinute(): void {
    this.#timer ??= this.#clock.after(MINUTE_MS, () => this.#endMinute())
  }

  #endMinute(): void {
    // The number is in the outcome, so that the page folds these records into one line.
    const record = { actor: 'unknown', command: 'requests without a valid key' }
    if (this.#withoutKey > 0) this.#record({ ...record, outcome: `${this.#withoutKey} refused` })
    this.#timer?.cancel()
    this.#timer = undefined
    this.#withoutKey = 0
    this.#forbidden = 0
  }
}
