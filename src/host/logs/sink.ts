/** A log line that is being copied to a sink. */
export interface LogLine {
  /** When the line was written, in milliseconds since the Unix epoch. */
  readonly atMs: number
  readonly text: string
  /**
   * The syslog severity (RFC 5424), such as 3 for an error or 7 for debugging. Defaults to 6
   * (informational).
   */
  readonly severity?: number
}

/**
 * A destination for log lines. A sink only has to send them, because `copyLog` tracks the position,
 * enforces timeouts and retries. Adding a sink therefore takes just one file in `drivers/sinks/`.
 */
export interface LogSink<Line extends LogLine = LogLine> {
  /** The destination as it appears in the settings, such as `syslog`, a URL or a path. */
  readonly name: string
  /**
   * Sends lines, and resolves when the target has received all of them.
   * @param signal aborts on a timeout, with a reason that says so
   * @returns how many lines the target has rejected permanently. These lines are not sent again
   * @throws if any line may not have arrived. All lines are then sent again, so some can arrive twice.
   *   The error message is a sentence fragment that quotes the target's error
   */
  write(lines: readonly Line[], signal: AbortSignal): Promise<RejectedLines | void>
  /** Closes the sink's connection. `write` is never called afterwards. */
  close?(): void
}

export interface RejectedLines {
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
  /** True if more lines are already available after this page. */
  readonly more: boolean
}
