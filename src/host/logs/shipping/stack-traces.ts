import type { StoredLine } from '../drivers/log-reader.ts'
import { LINE_BYTES_MAX } from '../line-splitter.ts'

/**
 * The state of the stack trace parser, which is the part of an error that the last line belongs to.
 * - `none`: an ordinary line, which can still turn out to be the first line of a stack trace
 * - `heading`: a log message that reports an error, and may be followed by the error itself
 * - `source`: the source code excerpt that Node prints before an error
 */
type TracePart =
  | 'none'
  | 'heading'
  | 'source'
  | 'message'
  | 'frames'
  | 'end'
  | 'python'
  | 'python-error'
  | 'python-chain'
  | 'go'

const RECORD_BYTES_MAX = 64 * 1024
/**
 * The maximum pause between two lines of the same record. `afterFirstLine` applies while the record has
 * only one line, and `inTrace` once it is known to be a stack trace. The last line of a log is held
 * back this long before it is shipped, because another line may follow.
 */
const PAUSE_MS_MAX = { afterFirstLine: 300, inTrace: 2_000 }
/**
 * The maximum pause between the lines of a multi-line error message. Such lines can contain any text,
 * so they can only be recognized by being written at nearly the same time.
 */
const MESSAGE_PAUSE_MS_MAX = 50

/**
 * The longest time for which lines are collected into one stack trace. Otherwise output that looks like
 * an endless trace would be held back until it reaches 64 KiB.
 */
const TRACE_MS_MAX = 10_000

const HEADING = /^.{0,200}(error|exception|critical|fatal|severe|warn|fail)/i
/** Matches the first line of an error in Node, Java, .NET and Ruby. */
const ERROR =
  /^(Exception in thread |Unhandled exception\. |[\w.$]{0,200}(Error|Exception)( \[\w+\])?(:|$)|\S{1,300}:\d+:in .*\)$)/
/**
 * Matches an exception name with its package, as Java and .NET print it. An ordinary log line does not
 * begin like that.
 */
const QUALIFIED_ERROR = /^\w+\.[\w.$]{1,200}(Error|Exception)(:|$)/
/** Matches the typical start of a new log message: a timestamp, an IP address, a log level or JSON. */
const LOG_RECORD =
  /^(\W?\d+[-/:.]\d+[-/:.]\d|\{"|\w+=|[A-Z], \[|\W?(\w{3} ){1,2} ?\d+ \d\d:|\W?(trace|debug|info|notice|warn|warning|error|critical|fatal)\b)/i
const NODE_SOURCE = /^(node:|file:|\/)\S{1,300}:\d+$/
const NODE_VERSION = /^Node\.js v\d/
/** Matches a stack frame in Java, Node, .NET, Ruby and PHP. */
const FRAME = /^\s+at \S|^\tfrom \S+:\d|^Stack trace:$/
const JAVA_CAUSE = /^Caused by: /
/**
 * Matches a line that continues a stack trace. Node prints the fields of an error in braces, and PHP
 * numbers its frames.
 */
const AFTER_FRAME = /^([ \t]|\}$|#\d+ )/
const PYTHON = /^Traceback \(most recent call last\):$/
const PYTHON_CHAIN =
  /^(During handling of the above exception|The above exception was the direct cause)/
const GO = /^(panic: |fatal error: |goroutine \d+ \[)|^.{0,40}http: panic serving /
const GO_LINE =
  /^(goroutine \d+ |created by |\[signal |runtime stack:|[\w./*()[\]%-]{1,300}\([^()]*\)$)/
const INDENTED = /^[ \t]/

/**
 * The lines that form one record: either a single line or a whole stack trace. The grouping depends
 * only on the stored text and timestamps, so the same records are built again after a restart of the
 * agent.
 */
export class LineGroup {
  readonly first: StoredLine
  #last: StoredLine
  #text: string
  #bytes: number | undefined
  #part: TracePart

  constructor(first: StoredLine) {
    this.first = this.#last = first
    this.#text = first.text
    this.#part = classifyFirstLine(first.text)
  }

  get text(): string {
    return this.#last === this.first ? this.#text : this.#text.trimEnd()
  }

  get end(): number {
    return this.#last.end
  }

  /**
   * Appends the line if it continues this group.
   * @returns false if the line doesn't belong to the group
   */
  add(line: StoredLine): boolean {
    const part = classifyNextLine(this.#part, line.text, line.atMs - this.#last.atMs)
    if (part === undefined || line.begin !== this.end || this.msSinceComplete(line.atMs) > 0)
      return false
    if (line.atMs - this.first.atMs > TRACE_MS_MAX) return false
    // If the previous line has the maximum length, it is a piece of a longer line that was split. Don't
    // append to it, because that would insert a newline into the original line. A piece can be up to 4
    // bytes shorter than the maximum, because a UTF-8 character is never split.
    if (this.#last.end - this.#last.begin > LINE_BYTES_MAX - 4) return false
    const bytes = (this.#bytes ?? Buffer.byteLength(this.#text)) + 1 + Buffer.byteLength(line.text)
    if (bytes > RECORD_BYTES_MAX) return false
    this.#text += `\n${line.text}`
    this.#bytes = bytes
    this.#last = line
    this.#part = part
    return true
  }

  /**
   * Returns how long the group has been complete at the time `wallMs`. A group is complete once the
   * longest allowed pause after its last line has passed, so the result is negative until then. Setting
   * the clock back by more than that pause also completes the group.
   */
  msSinceComplete(wallMs: number): number {
    const isInTrace = this.#last !== this.first || this.#part === 'python' || this.#part === 'go'
    const pauseMsMax = isInTrace ? PAUSE_MS_MAX.inTrace : PAUSE_MS_MAX.afterFirstLine
    return Math.abs(wallMs - this.#last.atMs) - pauseMsMax
  }
}

function classifyFirstLine(text: string): TracePart {
  if (PYTHON.test(text)) return 'python'
  if (GO.test(text)) return 'go'
  if (NODE_SOURCE.test(text)) return 'source'
  if (ERROR.test(text)) return 'message'
  return HEADING.test(text) ? 'heading' : 'none'
}

/**
 * Returns the `TracePart` that the next line belongs to, or undefined if that line begins a new record.
 * @param pauseMs the time since the previous line
 */
function classifyNextLine(part: TracePart, text: string, pauseMs: number): TracePart | undefined {
  const isTogether = pauseMs <= MESSAGE_PAUSE_MS_MAX
  const isMessage = () =>
    isTogether && !LOG_RECORD.test(text) && ['none', 'heading'].includes(classifyFirstLine(text))
  const trace = classifyTraceLine(text)
  switch (part) {
    case 'none':
      return trace
    case 'heading':
      if (isTogether && PYTHON.test(text)) return 'python'
      return isTogether && QUALIFIED_ERROR.test(text) ? 'message' : trace
    case 'source':
      if (trace !== undefined) return trace
      if (ERROR.test(text)) return 'message'
      return isMessage() ? part : undefined
    case 'message':
      return trace ?? (isMessage() ? part : undefined)
    case 'frames':
      if (trace !== undefined) return trace
      if (AFTER_FRAME.test(text)) return part
      return text === '' ? 'end' : undefined
    case 'end':
      return NODE_VERSION.test(text) ? part : undefined
    case 'python':
      return INDENTED.test(text) ? part : 'python-error'
    case 'python-error':
      if (PYTHON_CHAIN.test(text)) return 'python-chain'
      return text === '' || isMessage() ? part : undefined
    case 'python-chain':
      if (text === '') return part
      return PYTHON.test(text) ? 'python' : undefined
    case 'go':
      return text === '' || INDENTED.test(text) || GO_LINE.test(text) ? part : undefined
  }
}

/** Recognizes a stack frame or a Java cause. Returns undefined for any other line. */
function classifyTraceLine(text: string): TracePart | undefined {
  if (FRAME.test(text)) return 'frames'
  return JAVA_CAUSE.test(text) ? 'message' : undefined
}
