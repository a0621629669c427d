import type { AccessRecord, Balancer } from '../haproxy/index.ts'
import { ACCESS_LOG } from '../../host/logs/index.ts'
import type { Supervisor } from '../../host/supervisor/index.ts'
import { GRPC_FAULTS } from './failures.ts'

/** A sample of the requests in the access log. Each of them represents `weight` real requests. */
export interface LogSample {
  readonly requests: readonly AccessRecord[]
  readonly weight: number
}

/** The requests that have ended since the last sample. */
export interface LoggedRequests {
  /** All requests that ended before their response was complete, or that ended with a gRPC error. */
  readonly earlyEnds: readonly AccessRecord[]
  /** The requests with a complete response and a status 5xx. */
  readonly errors: LogSample
  /** Requests of any kind, to measure the response times. */
  readonly all: LogSample
}

/**
 * After a sample with failures, this many more samples also read all log lines. A line reaches the log a
 * moment after HAProxy has counted its request.
 */
const LATE_SAMPLES = 2
/** The limit of log pages in one read. A page has 256 KiB, so 20 pages hold about 30,000 requests. */
const PAGES_MAX = 20
/**
 * The limit of lines in one `LogSample`. The newest lines are kept. This bounds the cost at any traffic.
 */
export const SAMPLE_LINES_MAX = 500
const SAMPLE_BYTES_MAX = 96 * 1024
/** `readAfter` begins with this much of the log's end: about 5,000 requests. */
const RECENT_BYTES = 2 ** 20
/** `find` reads more and more of the log's end, up to about 20,000 requests. */
const FIND_BYTES = { min: 2 ** 14, max: 2 ** 22 }
const QUERY = { logs: [ACCESS_LOG], isWanted: () => true }
const COMPLETE = ' -- '
const ERROR = /^\d+ \S+ \S+ 5\d\d \S+ -- /
/** A request that found no server. If it has no route, no counter shows it. */
const NO_SERVER = / SC \S+ <NOSRV> /
const FAILED_CALL = new RegExp(` grpc=(?:${GRPC_FAULTS.join('|')})$`)

/**
 * Reads from HAProxy's access log the facts that its counters lack: response times, paths, and why
 * requests have ended.
 */
export class AccessLogReader {
  readonly #supervisor: Pick<Supervisor, 'readLogs'>
  readonly #balancer: Pick<Balancer, 'writesAccessLog' | 'readAccessLine'>
  #position: number
  #samplesLeft = 0

  constructor(
    supervisor: Pick<Supervisor, 'readLogs'>,
    balancer: Pick<Balancer, 'writesAccessLog' | 'readAccessLine'>,
  ) {
    this.#supervisor = supervisor
    this.#balancer = balancer
    this.#position = this.#endOfLog()
  }

  /**
   * Returns the requests since the last call. Call it each second.
   * @param hasFailures true if HAProxy's counters show failed or aborted requests. Then all new lines
   * are read, and otherwise only the newest ones
   * @returns undefined if HAProxy writes no access log that Muster can read
   */
  read(hasFailures: boolean): LoggedRequests | undefined {
    if (!this.#balancer.writesAccessLog()) return undefined
    this.#samplesLeft = hasFailures ? LATE_SAMPLES + 1 : Math.max(0, this.#samplesLeft - 1)
    const needsAll = this.#samplesLeft > 0
    const { lines, weight } = this.#readLines(needsAll)
    // The first failure that no counter shows makes the next samples read all lines.
    if (lines.some(text => FAILED_CALL.test(text) || NO_SERVER.test(text)))
      this.#samplesLeft = LATE_SAMPLES + 1
    return this.#requestsIn(lines, weight, needsAll ? weight : 1)
  }

  /**
   * Returns the requests after a position in the log, and the next position. It does not affect `read`.
   * @param after default: the position of some recent request
   * @returns undefined if HAProxy writes no access log that Muster can read
   */
  readAfter(after?: number): { requests: AccessRecord[]; position: number } | undefined {
    if (!this.#balancer.writesAccessLog()) return undefined
    const end = this.#endOfLog()
    const begin = after === undefined ? Math.max(0, end - RECENT_BYTES) : after > end ? 0 : after
    const { lines, position } = this.#readPages(begin, end)
    const requests = lines.flatMap(text => this.#balancer.readAccessLine(text) ?? [])
    return { requests, position: Math.max(position, end) }
  }

  /**
   * Looks for requests by their IDs, or by the last part of their paths.
   * @param sinceMs the wall clock time before which a request doesn't count, because a cache may have replayed its ID
   * @returns `isComplete` is false if there is no access log, or if it has too many lines since that time
   */
  find(marks: readonly string[], sinceMs: number): { seen: string[]; isComplete: boolean } {
    if (!this.#balancer.writesAccessLog()) return { seen: [], isComplete: false }
    const end = this.#endOfLog()
    const timeOf = (line: string) => Number(/^\d{13}(?= )/.exec(line)?.[0])
    for (let bytes = FIND_BYTES.min; ; bytes *= 16) {
      const { lines } = this.#readPages(Math.max(0, end - bytes), end)
      const isComplete = bytes >= end || lines.some(line => timeOf(line) < sinceMs)
      const recent = lines.filter(line => timeOf(line) >= sinceMs)
      const seen = marks.filter(mark =>
        recent.some(line => line.includes(` id=${mark} `) || line.includes(`/${mark}"`)),
      )
      if (isComplete || bytes >= FIND_BYTES.max) return { seen, isComplete }
    }
  }

  #requestsIn(lines: readonly string[], weight: number, errorWeight: number): LoggedRequests {
    const parse = (texts: readonly string[]) =>
      texts.flatMap(text => this.#balancer.readAccessLine(text) ?? [])
    const sampleOf = (texts: readonly string[], weight: number): LogSample => ({
      requests: parse(texts.slice(-SAMPLE_LINES_MAX)),
      weight: weight * Math.max(1, texts.length / SAMPLE_LINES_MAX),
    })
    return {
      earlyEnds: parse(lines.filter(text => !text.includes(COMPLETE) || FAILED_CALL.test(text))),
      errors: sampleOf(
        lines.filter(text => ERROR.test(text)),
        errorWeight,
      ),
      all: sampleOf(lines, weight),
    }
  }

  /**
   * Reads the new lines of the access log. Unless `needsAll` is true, it reads only the newest ones.
   * @returns `weight` is the ratio of all new bytes to the bytes that were read: above 1 if lines were
   * skipped
   */
  #readLines(needsAll: boolean): { lines: string[]; weight: number } {
    const end = this.#endOfLog()
    const begin = this.#position > end ? 0 : this.#position // the log can begin again
    const from = needsAll ? begin : Math.max(begin, end - SAMPLE_BYTES_MAX)
    const { lines, position } = this.#readPages(from, end)
    this.#position = Math.max(position, end)
    if (from > begin) lines.shift() // it is only the end of a line
    return { lines, weight: position > from ? (this.#position - begin) / (position - from) : 1 }
  }

  #readPages(from: number, end: number): { lines: string[]; position: number } {
    const lines: string[] = []
    let position = from
    for (let pages = 0; pages < PAGES_MAX && position < end; pages++) {
      const page = this.#supervisor.readLogs({ ...QUERY, after: new Map([[ACCESS_LOG, position]]) })
      for (const { text } of page.lines) lines.push(text)
      position = page.next.get(ACCESS_LOG) ?? end
      if (!page.more) break
    }
    return { lines, position }
  }

  #endOfLog(): number {
    return this.#supervisor.readLogs({ ...QUERY, last: 0 }).next.get(ACCESS_LOG) ?? 0
  }
}
