import { type Clock, Scope } from '../../base/tools/index.ts'
import { type CopyAttempt, copyLog, MemoryLog, syslogSink } from '../../host/logs/index.ts'
import { formatSyslogMessage } from './log.ts'

/**
 * Maps pino's levels to syslog's severities, as Serf does: DEBUG becomes info, INFO becomes
 * notice.
 */
const SEVERITIES: Readonly<Record<number, number>> = { 10: 7, 20: 6, 30: 5, 40: 4, 50: 3, 60: 3 }
const NOTICE = 5
/** The syslog tag. It is the same as Serf's, so that existing rules on syslog servers still match. */
const TAG = 'serf'

/**
 * Copies the agent's own log to the host's syslog. Lines that haven't been sent yet are buffered in
 * memory, because the agent has no log file to read them from later.
 */
export class Syslog {
  /** Called the first time that a line can't be written to syslog. Later failures aren't reported. */
  onFailure: (reason: string) => void = () => undefined
  readonly #clock: Clock
  readonly #waiting = new MemoryLog()
  readonly #scope = new Scope()
  #closing: Promise<void> | undefined
  #hasFailed = false

  /** @param facility the number of the syslog facility, 0 to 23 */
  constructor(facility: number, { clock }: { readonly clock: Clock }) {
    this.#clock = clock
    const sink = syslogSink({ facility, tag: TAG, pid: process.pid })
    const onAttempt = (attempt: CopyAttempt) =>
      'problem' in attempt && this.#reportFailure(attempt.problem)
    const copy = { source: this.#waiting, sink, after: '', onAttempt }
    this.#scope.run(stop => copyLog(copy, clock, stop))
  }

  /** Queues a log record for syslog. Never throws. */
  write(level: number, record: string): void {
    const severity = SEVERITIES[level] ?? NOTICE
    const line = { atMs: this.#clock.wallMs(), text: formatSyslogMessage(record), severity }
    if (!this.#waiting.add(line))
      this.#reportFailure('the logger command is too slow: its backlog of log lines exceeds 1 MiB')
  }

  /** Flushes the buffered lines, and gives up after one second. */
  close(): Promise<void> {
    this.#closing ??= this.#scope[Symbol.asyncDispose]()
    return this.#closing
  }

  #reportFailure(reason: string): void {
    if (this.#hasFailed) return
    this.#hasFailed = true
    this.onFailure(reason)
  }
}
