import type { AccessRecord, Balancer } from '../haproxy/index.ts'
import { ACCESS_LOG } from '../../host/logs/index.ts'
import type { Supervisor } from '../../host/supervisor/index.ts'
import { GRPC_FAULTS } from './failures.ts'

/**
 * A sample of the requests in the access log. Each sampled request stands for `weight` real requests.
 */
export interface LogSample {
  readonly requests: readonly AccessRecord[]
  readonly weight: number
}

/** The requests that have ended since the last sample. */
export interface LoggedRequests {
  /** All requests that ended before their response was complete, or that ended with a gRPC error. */
  readonly earlyEnds: readonly AccessRecord[]
  /** A sample of the requests that got a complete response with a 5xx status. */
  readonly errors: LogSample
  /** A sample of all requests, which is used to measure response times. */
  readonly all: LogSample
}

/**
 * After HAProxy's counters show failures, every log line is read for this many more seconds. This is
 * needed because a line reaches the log slightly later than HAProxy counts its request.
 */
const LATE_SAMPLES = 2
/**
 * The maximum number of log pages in one read. A page is 256 KiB, so 20 pages hold about 30,000
 * requests.
 */
const PAGES_MAX = 20
/**
 * The maximum number of lines in one `LogSample`, which limits the cost regardless of the traffic. The
 * newest lines are kept.
 */
export const SAMPLE_LINES_MAX = 500
const SAMPLE_BYTES_MAX = 96 * 1024
/**
 * If it is given no position, `readAfter` starts this many bytes before the end of the log, which is
 * about 5,000 requests.
 */
const RECENT_BYTES = 2 ** 20
/**
 * How many bytes `findMarkedRequests` reads from the end of the log. It starts with `min`, and widens
 * its search up to `max`, which covers about 20,000 requests.
 */
const FIND_BYTES = { min: 2 ** 14, max: 2 ** 22 }
const QUERY = { logs: [ACCESS_LOG], isWanted: () => true }
const COMPLETE = ' -- '
const ERROR = /^\d+ \S+ \S+ 5\d\d \S+ -- /
/**
 * Matches the log line of a request for which no server was available. The log may be the only trace of
 * such a request, because HAProxy's counters don't include it if it matched no route.
 */
const NO_SERVER = / SC \S+ <NOSRV> /
const FAILED_CALL = new RegExp(` grpc=(?:${GRPC_FAULTS.join('|')})$`)

/**
 * Reads HAProxy's access log for the information that its counters don't provide: response times,
 * paths, and the reasons why requests ended.
 */
export class AccessLogReader {
  readonly #supervisor: Pick<Supervisor, 'readLogs'>
  readonly #balancer: Pick<Balancer, 'writesAccessLog' | 'parseAccessLine'>
  #position: number
  #samplesLeft = 0

  constructor(
    supervisor: Pick<Supervisor, 'readLogs'>,
    balancer: Pick<Balancer, 'writesAccessLog' | 'parseAccessLine'>,
  ) {
    this.#supervisor = supervisor
    this.#balancer = balancer
    this.#position = this.#endOfLog()
  }

  /**
   * Returns the requests that were logged since the last call. Call it once a second.
   * @param hasFailures True if HAProxy's counters show failed or aborted requests. In that case all new
   *   lines are read, instead of only the newest.
   * @returns undefined if HAProxy doesn't write an access log that Muster can read.
   */
  read(hasFailures: boolean): LoggedRequests | undefined {
    if (!this.#balancer.writesAccessLog()) return undefined
    this.#samplesLeft = hasFailures ? LATE_SAMPLES + 1 : Math.max(0, this.#samplesLeft - 1)
    const needsAll = this.#samplesLeft > 0
    const { lines, weight } = this.#readLines(needsAll)
    // Failed gRPC calls and requests without a server may not appear in any of HAProxy's counters. Once
    // such a failure is seen in the log, make the next calls read every line.
    if (lines.some(text => FAILED_CALL.test(text) || NO_SERVER.test(text)))
      this.#samplesLeft = LATE_SAMPLES + 1
    return this.#parseRequests(lines, weight, needsAll ? weight : 1)
  }

  /**
   * Returns the requests that were logged after a position, and the position from which to continue.
   * This doesn't affect `read`.
   * @param after A byte position in the log. Defaults to `RECENT_BYTES` before the end.
   * @returns undefined if HAProxy doesn't write an access log that Muster can read.
   */
  readAfter(after?: number): { requests: AccessRecord[]; position: number } | undefined {
    if (!this.#balancer.writesAccessLog()) return undefined
    const end = this.#endOfLog()
    const begin = after === undefined ? Math.max(0, end - RECENT_BYTES) : after > end ? 0 : after
    const { lines, position } = this.#readPages(begin, end)
    const requests = lines.flatMap(text => this.#balancer.parseAccessLine(text) ?? [])
    return { requests, position: Math.max(position, end) }
  }

  /**
   * Searches the end of the access log for specific requests.
   * @param marks The strings to look for. Each is either a request ID or the last segment of a path.
   * @param sinceMs Requests before this wall clock time are ignored. The caller takes request IDs from
   *   responses, and a response from a cache has the ID of an older request.
   * @returns The marks that were `seen`. `isComplete` is false if there is no access log, or if it has
   *   too many lines since `sinceMs` to search them all.
   */
  findMarkedRequests(
    marks: readonly string[],
    sinceMs: number,
  ): { seen: string[]; isComplete: boolean } {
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

  #parseRequests(lines: readonly string[], weight: number, errorWeight: number): LoggedRequests {
    const parse = (texts: readonly string[]) =>
      texts.flatMap(text => this.#balancer.parseAccessLine(text) ?? [])
    const toSample = (texts: readonly string[], weight: number): LogSample => ({
      requests: parse(texts.slice(-SAMPLE_LINES_MAX)),
      weight: weight * Math.max(1, texts.length / SAMPLE_LINES_MAX),
    })
    return {
      earlyEnds: parse(lines.filter(text => !text.includes(COMPLETE) || FAILED_CALL.test(text))),
      errors: toSample(
        lines.filter(text => ERROR.test(text)),
        errorWeight,
      ),
      all: toSample(lines, weight),
    }
  }

  /**
   * Reads the new lines of the access log. Unless `needsAll` is true, only the newest lines are read.
   * @returns The lines and their `weight`, which is the ratio of all new bytes to the bytes that were
   *   read. It is above 1 if lines were skipped.
   */
  #readLines(needsAll: boolean): { lines: string[]; weight: number } {
    const end = this.#endOfLog()
    const begin = this.#position > end ? 0 : this.#position // Start over if the log was reset.
    const from = needsAll ? begin : Math.max(begin, end - SAMPLE_BYTES_MAX)
    const { lines, position } = this.#readPages(from, end)
    this.#position = Math.max(position, end)
    if (from > begin) lines.shift() // The first line is incomplete.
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
