/** A line on its way from a log to a sink. */
export interface LogLine {
  /** Unix time. */
  readonly atMs: number
  readonly text: string
  /** The severity of syslog (RFC 5424): 3 is an error, 7 is for debugging. Absent: 6, information. */
  readonly severity?: number
}

/**
 * A place that gets copies of log lines. A sink only sends: `copyLog` remembers the position, sets
 * the time limit and tries again. So a new sink is one file in `drivers/sinks/`.
 */
export interface LogSink<Line extends LogLine = LogLine> {
  /** The target, as the settings name it: `syslog`, or a path. */
  readonly name: string
  /**
   * Resolves when the target has all lines.
   * @param signal aborted when the time is up. Its reason says so
   * @returns the lines that the target will never take. They do not come again
   * @throws if the target may lack a line. All lines then come again, so some can arrive twice. The message is a part
   * of a sentence, with the target's own words
   */
  write(lines: readonly Line[], signal: AbortSignal): Promise<Rejected | void>
  /** Closes its connection. No `write` follows. */
  close?(): void
}

export interface Rejected {
  readonly count: number
  /** The target's words about one of them. */
  readonly reason: string
}

/** A log that is read page by page. */
export interface LogSource<Line extends LogLine = LogLine> {
  /** @param after `next` of an earlier page. Empty: the oldest line */
  read(after: string): SourcePage<Line> | Promise<SourcePage<Line>>
}

export interface SourcePage<Line extends LogLine = LogLine> {
  readonly lines: readonly Line[]
  readonly next: string
  /** True if there are more lines now. */
  readonly more: boolean
}
