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
   * Sends lines, and resolves when the target has received all of them.
   * @param signal aborts on a timeout, with a reason that says so
   * @returns how many lines the target has rejected permanently. These lines are not sent again
   * @throws if any line may not have arrived. All lines are then sent again, so some can arrive twice.
   *   The error message is a sentence fragment that quotes the target's error
   */
  write(lines: readonly Line[], signal: AbortSignal): Promise<Rejected | void>
  /** Closes its connection. No `write` follows. */
  close?(): void
}

export interface Rejected {
  readonly count: number
  /** The target's error message for one of the rejected lines. */
  readonly reason: string
}

/** A log that is read page by page. */
export interface LogSource<Line extends LogLine = LogLine> {
  /**
   * Reads one page.
   * @param after the `next` of an earlier page. An empty string starts at the oldest line
   */
  read(after: string): SourcePage<Line> | Promise<SourcePage<Line>>
}

export interface SourcePage<Line extends LogLine = LogLine> {
  readonly lines: readonly Line[]
  readonly next: string
  /** True if there are more lines now. */
  readonly more: boolean
}
