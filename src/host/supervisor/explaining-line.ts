import type { ServiceReason } from './reason.ts'

/** Matches `TypeError: …`, `panic: …`, `[emerg] …`, `level=fatal` and so on, but not `0 errors`. */
const ERROR_NAME =
  /(?:[Ee]rror|[Ee]xception|[Ff]atal|panic|emerg|crit)(?: \[\w+\])?(?:[\])]|:(?!:))|(?:Error|Exception)$| panicked at |\b(?:ERROR|FATAL|CRITICAL|SEVERE|ERR|FTL)\b|\b(?:level|lvl)=(?:erro?r?|fatal|crit|panic)/
/**
 * Matches phrases that name the cause of a failure, mostly from the operating system's error messages.
 */
const CAUSE =
  /in use|not found|no such|denied|not permitted|refused|no space left|read-only file|too many open|syntax error|format error|out of memory|timed out|unreachable|does not exist|not known|undefined symbol|bad interpreter|segmentation fault|illegal instruction|^Killed$/i
const FAILURE =
  /fail(?!over)|cannot|can't|could not|couldn't|unable|invalid|missing|unknown|unrecognized|unexpected|not set|is required|must (?:be|have|specify)|parameter null|unbound variable|^usage:|^set [A-Z_]{2,} to /i
/** Matches lines that only say that something has failed. The cause is in an earlier line. */
const CONSEQUENCE =
  /exit(?:ed|ing)?\b|giving up|gave up|abort|terminat|shutting down|\*\*\*|^npm (?:ERR!|error)|(?:failed|unable) to (?:start|boot|run)\W*$|(?:startup|start|run|build|step|command) (?:has )?failed|could not create any/i
/** Matches lines about a problem that the program has worked around, such as "falling back". */
const HARMLESS = /\b(?:using (?:the )?default|falling back|ignor(?:ed|ing)|skipp(?:ed|ing)|continuing)/i
/** Matches info and debug lines. They neither explain a failure nor prove that the program works. */
const INFO_OR_DEBUG =
  /\b(?:INFO|DEBUG|TRACE|INF|DBG)\b|\[(?:info|debug|notice)\]|\b(?:level|lvl)=(?:info|debug)/
/** Matches an HTTP request in a line of an access log. */
const REQUEST = /\b(?:GET|POST|PUT|PATCH|DELETE|HEAD) \//
/**
 * Matches a log level such as `ERROR`, which shows that a line comes from a logger and not from an
 * exception. This decides where to look for the cause: a logger prints the cause before the resulting
 * error, whereas an exception prints the cause after it.
 */
const LOGGED_ERROR =
  /\b(?:ERROR|FATAL|CRITICAL|SEVERE|ERR|FTL)\b|\[(?:error|crit|emerg)\]|\b(?:level|lvl)=/
/** An IP address or a port, such as `localhost:5432`. */
const ADDRESS = /\b\d{1,3}(?:\.\d{1,3}){3}\b|:\d{4,5}\b/
/**
 * Matches the signals that a program receives when it crashes by itself. Any other signal was sent by
 * another process.
 */
const FAULT_SIGNAL = /^SIG(?:ABRT|BUS|FPE|ILL|SEGV|SYS|TRAP)$/
/**
 * The exit statuses that mean SIGHUP, SIGINT, SIGKILL and SIGTERM. Shells and Docker report a signal as
 * 128 plus its number.
 */
const SENT_SIGNAL_STATUSES = [129, 130, 137, 143]
/** Matches what a shell prints when a command was terminated by SIGKILL, SIGTERM or SIGHUP. */
const SENT_SIGNAL = /\b(?:Killed|Terminated|Hangup)\b/

/**
 * The search for an error reads the output backward, and stops after this many logged requests. If a
 * program served that many requests after an error, the error isn't what made it exit.
 */
const REQUESTS_MAX = 20
/**
 * A log line such as "exiting" does not say what went wrong. The search for the real error goes back
 * this many lines from it. Indented lines are not counted.
 */
const CAUSE_DISTANCE_MAX = 12

interface Line {
  readonly index: number
  readonly text: string
}

/**
 * Finds the line of output that best explains why a service failed. The last line is often a poor
 * choice, because it is only the end of a stack trace, a consequence of the error, or advice.
 * @param output the most recent output of the instance that failed
 * @returns an index into `output`, or undefined if no line looks like a cause
 */
export function findExplainingLine(
  output: readonly string[],
  reason: ServiceReason,
): number | undefined {
  if (reason.code === 'killed' && !FAULT_SIGNAL.test(reason.signal)) return undefined
  const lines = listRecentLines(output)
  const status = reason.code === 'exited' ? (reason.status ?? 0) : undefined
  if (SENT_SIGNAL_STATUSES.includes(status ?? 0))
    return lines.find(({ text }) => SENT_SIGNAL.test(text))?.index
  const last = findLastError(lines) ?? (status === 0 ? undefined : findLastFailure(lines))
  if (last === undefined) return undefined
  const { index, text } =
    findWrappedException(last, lines) ?? findEarlierLineWithCause(last, lines) ?? last
  // A line that ends with a colon only introduces the message on the next line, as in Rust's
  // `thread 'main' panicked at src/main.rs:6:61:`.
  const isHeading = text.endsWith(':') && /\S/.test(output[index + 1] ?? '')
  return isHeading ? index + 1 : index
}

/** Returns the part of a line that says what is wrong, with at most `lengthMax` characters. */
export function extractErrorExcerpt(line: string, lengthMax: number): string {
  const record = parseJsonLogLine(line)
  const text = (record?.error || record?.message || line).trim()
  const causeStart = CAUSE.exec(text)?.index ?? 0
  const causeEnd = Math.min(causeStart + lengthMax / 4, text.length)
  if (causeEnd <= lengthMax) return text.slice(0, lengthMax)
  // The cause can come after many other fields or a long SQL statement. Leave out the middle, because
  // the beginning names the error. The result is shorter than `lengthMax`, so that it fits in a quote.
  return `${text.slice(0, lengthMax / 4)}…${text.slice(causeEnd - lengthMax / 2, causeEnd)}`
}

/**
 * Returns the last lines of the output, newest first, going back until `REQUESTS_MAX` logged requests
 * have been seen. The text of routine and harmless lines is replaced with `-`.
 */
function listRecentLines(output: readonly string[]): Line[] {
  const lines: Line[] = []
  let requestCount = 0
  for (let index = output.length - 1; index >= 0 && requestCount < REQUESTS_MAX; index--) {
    const text = toPlainText(output[index] ?? '')
    const isRoutine = (INFO_OR_DEBUG.test(text) || REQUEST.test(text)) && !ERROR_NAME.test(text)
    requestCount += Number(isRoutine && REQUEST.test(text))
    // Keep a placeholder for an ignored line, so that the errors before and after it aren't treated as
    // one group.
    lines.push({ index, text: isRoutine || HARMLESS.test(text) ? '-' : text })
  }
  return lines
}

/**
 * Finds the last group of error lines, and returns the line in it that most likely names the cause.
 * Errors form a group if only indented lines separate them.
 *
 * If the errors come from a logger, the earliest one is chosen. If they are exceptions, the latest one
 * is chosen, unless another exception contains a network address.
 */
function findLastError(lines: readonly Line[]): Line | undefined {
  const errors: Line[] = []
  for (const line of lines) {
    if (ERROR_NAME.test(line.text)) errors.push(line)
    else if (errors.length > 0 && isUnindented(line)) break
  }
  const isLogged = errors.every(({ text }) => LOGGED_ERROR.test(text))
  return (
    (isLogged ? errors.findLast(({ text }) => !isGenericFailureLine(text)) : undefined) ??
    errors.find(({ text }) => ADDRESS.test(text)) ??
    errors.find(({ text }) => !isGenericFailureLine(text)) ??
    errors[0]
  )
}

function findLastFailure(lines: readonly Line[]): Line | undefined {
  return (
    lines.slice(0, CAUSE_DISTANCE_MAX).find(({ text }) => CAUSE.test(text)) ??
    lines.find(
      ({ text }) => CAUSE.test(text) || FAILURE.test(text) || /\berrors?\b(?<!0 errors)/i.test(text),
    )
  )
}

/**
 * Finds the exception that caused the error `last`. With Python's `raise … from`, the original
 * exception is printed before the one that wraps it.
 * @returns undefined if `last` doesn't wrap an exception, or if it already explains the failure
 */
function findWrappedException(last: Line, lines: readonly Line[]): Line | undefined {
  if (CAUSE.test(last.text) || !FAILURE.test(last.text)) return undefined
  const before = lines.filter(line => line.index < last.index && isUnindented(line))
  const [, link, cause] = before // The skipped line is `Traceback (most recent call last):`.
  if (cause === undefined || !link?.text.startsWith('The above exception was the direct cause'))
    return undefined
  return last.text.includes(cause.text.replace(/^\S+ /, '')) ? undefined : cause
}

/**
 * If `last` is only a consequence, such as "exiting", returns the earlier line with the cause.
 * @returns undefined if `last` is itself a cause, or if no cause is found
 */
function findEarlierLineWithCause(last: Line, lines: readonly Line[]): Line | undefined {
  if (!isGenericFailureLine(last.text)) return undefined
  const before = lines
    .filter(line => line.index < last.index && isUnindented(line))
    .filter(({ text }) => !isGenericFailureLine(text))
    .slice(0, CAUSE_DISTANCE_MAX)
  return (
    before.find(({ text }) => CAUSE.test(text) || ERROR_NAME.test(text)) ??
    before.slice(0, 2).find(({ text }) => FAILURE.test(text))
  )
}

function isGenericFailureLine(text: string): boolean {
  return (
    CONSEQUENCE.test(text) &&
    !CAUSE.test(text) &&
    !/\b(?:Type|Reference|Syntax|Key|Name|Value|Attribute)Error\b/.test(text)
  )
}

function isUnindented({ text }: Line): boolean {
  return /^\S/.test(text)
}

/**
 * Converts a JSON log line to `LEVEL message error`. Other fields are dropped, because text such as
 * `"error":null` would look like an error.
 */
function toPlainText(line: string): string {
  const record = parseJsonLogLine(line)
  return record === undefined ? line : `${record.level} ${record.message} ${record.error}`.trim()
}

/**
 * Parses a JSON log line in the format of zap, slog, logrus, pino, Bunyan, Logstash or ECS. Missing
 * fields become empty strings.
 * @returns undefined if the line isn't JSON, or has neither a message nor an error
 */
function parseJsonLogLine(line: string): { level: string; message: string; error: string } | undefined {
  if (!line.startsWith('{')) return undefined
  let fields: Record<string, unknown>
  try {
    fields = JSON.parse(line) as typeof fields
  } catch {
    return undefined
  }
  const textOf = (...keys: string[]) =>
    keys
      .map(key => fields[key])
      .map(value => (value as { message?: unknown } | null)?.message ?? value)
      .find(value => typeof value === 'string') ?? ''
  const { level } = fields
  // For pino and Bunyan, 30 is `info` and 50 is `error`.
  const numbered = typeof level !== 'number' ? '' : level >= 50 ? 'ERROR' : level <= 30 ? 'INFO' : ''
  const message = textOf('msg', 'message')
  const error = textOf('error', 'err', 'error.message', 'exception')
  if (message === '' && error === '') return undefined
  return { level: numbered || textOf('level', 'severity', 'log.level').toUpperCase(), message, error }
}
