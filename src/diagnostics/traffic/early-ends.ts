import type { AccessRecord, Balancer } from '../../haproxy/index.ts'
import type { Supervisor } from '../../supervisor/index.ts'
import { ACCESS_LOG } from '../../logs/index.ts'

/** A client that leaves sooner has not given up. It has clicked on another link, for example. */
const PATIENCE_MS = 1_000
/** A line is in the log a moment after HAProxy has counted its request. */
const LATE_READINGS = 2
const PAGES_MAX = 20

/** Tells whether the client has given up before any answer came. HAProxy logs 400 or no status for that. */
export function isAbandoned({ ending, status, durationMs }: AccessRecord): boolean {
  return /^C[QCH]$/.test(ending) && (status === 400 || status < 0) && durationMs >= PATIENCE_MS
}

/** Finds the requests in the access log that have ended before their answer was complete. */
export class EarlyEndReader {
  readonly #supervisor: Supervisor
  readonly #balancer: Balancer
  #position: ReadonlyMap<string, number>
  #readingsLeft = 0

  constructor(supervisor: Supervisor, balancer: Balancer) {
    this.#supervisor = supervisor
    this.#balancer = balancer
    this.#position = this.#endOfLog()
  }

  /**
   * Returns the requests since the last call. Call it each second.
   * @param areExpected HAProxy's counters show such requests. Otherwise the log is skipped, which costs nothing
   * @returns undefined if HAProxy writes no access log that Muster can read
   */
  read(areExpected: boolean): AccessRecord[] | undefined {
    if (!this.#balancer.writesAccessLog()) return undefined
    this.#readingsLeft = areExpected ? LATE_READINGS + 1 : Math.max(0, this.#readingsLeft - 1)
    const found: AccessRecord[] = []
    for (let pages = 0; pages < PAGES_MAX && this.#readingsLeft > 0; pages++) {
      const { lines, next, more } = this.#supervisor.readLogs({ isWanted, after: this.#position })
      const early = lines.filter(({ text }) => !text.includes(' -- '))
      found.push(...early.flatMap(({ text }) => this.#balancer.readAccessLine(text) ?? []))
      this.#position = next
      if (!more) return found
    }
    this.#position = this.#endOfLog()
    return found
  }

  #endOfLog(): ReadonlyMap<string, number> {
    return this.#supervisor.readLogs({ isWanted, last: 0 }).next
  }
}

function isWanted(log: string): boolean {
  return log === ACCESS_LOG
}
