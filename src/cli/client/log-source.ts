import {
  ApiResponseError,
  apiRequest,
  type ClientRequestOf,
  type LogLineReport,
} from '../../cluster/api/index.ts'

export interface HostLine extends LogLineReport {
  /** The host that logged the line. Undefined without `--all-hosts`. */
  readonly node: string | undefined
}

/** Selects which of a host's log lines to read. By default, all lines of all services are read. */
interface LogFilter {
  readonly service?: string | undefined
  readonly grep?: string | undefined
}

/** The position in the log at which the first request starts reading. */
export interface LogStart {
  readonly sinceMs?: number | undefined
  /** Reads only the newest `count` lines. */
  readonly count?: number | undefined
  /** Lets a search skip the lines before this many of its newest matches. */
  readonly matches?: number | undefined
}

/**
 * The timeout for a host's response, so that an unreachable host does not delay the lines of other hosts.
 */
const RESPONSE_MS_MAX = 4_000

/** Reads the logs of one host. After an outage, it resumes from the last line that it read. */
export class HostLogSource {
  readonly node: string | undefined
  /** Lines that were read but not printed yet. */
  readonly lines: HostLine[] = []
  /** True if the agent may have more lines now. */
  hasMore = true
  /** The error of the last request. */
  failure: Error | undefined
  readonly #socket: string
  readonly #filter: LogFilter
  #after: string | undefined

  /**
   * Creates a source for one host's logs.
   * @param node the host to read from, or undefined for the local node
   */
  constructor(socket: string, node: string | undefined, choice: LogFilter) {
    this.#socket = socket
    this.node = node
    this.#filter = choice
  }

  /**
   * Reads the next page of lines into `lines`. Never rejects, but stores any error in `failure`.
   * @param waitMs how long the agent may wait for a new line before it responds
   */
  async read(start: LogStart, signal: AbortSignal, waitMs = 0): Promise<void> {
    const timeout = AbortSignal.timeout(waitMs + RESPONSE_MS_MAX)
    const limit = AbortSignal.any([signal, timeout])
    try {
      const query = this.#buildQuery(start, waitMs)
      const page = await apiRequest(this.#socket, 'GET /v1/logs', query, limit)
      for (const line of page.lines) this.lines.push({ ...line, node: this.node })
      this.#after = page.next
      this.hasMore = page.more
      this.failure = undefined
    } catch (failure) {
      this.hasMore = false
      const isCutOff = timeout.aborted && this.node !== undefined
      this.failure = isCutOff
        ? new ApiResponseError(504, `the agent on ${this.node} is not responding`)
        : (failure as Error)
    }
  }

  #buildQuery({ sinceMs, count, matches }: LogStart, waitMs: number): ClientRequestOf<'GET /v1/logs'> {
    const start =
      this.#after === undefined ? { since: sinceMs, last: count, matches } : { after: this.#after }
    return { node: this.node, ...this.#filter, ...start, wait: waitMs }
  }
}

/** Yields all the lines that the hosts currently have, merged in timestamp order. */
export async function* mergeLinesByTime(
  sources: readonly HostLogSource[],
  start: LogStart,
  signal: AbortSignal,
): AsyncGenerator<HostLine> {
  while (!signal.aborted) {
    const empty = sources.filter(({ lines, hasMore }) => lines.length === 0 && hasMore)
    await Promise.all(empty.map(source => source.read(start, signal)))
    if (empty.length > 0) continue // with a search, a page can be empty even though more matches follow
    let oldest: HostLogSource | undefined
    for (const source of sources)
      if (source.lines[0] !== undefined && isBefore(source.lines[0], oldest?.lines[0])) oldest = source
    const line = oldest?.lines.shift()
    if (line === undefined) return
    yield line
  }
}

/**
 * Returns true if `line` is older than `other`, or if there is no `other`. All timestamps have the same
 * format, so they can be compared as strings.
 */
function isBefore(line: HostLine, other: HostLine | undefined): boolean {
  return other === undefined || line.at < other.at
}
