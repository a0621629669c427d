import { LINE_BYTES_MAX, type StoredLine } from '../logs/index.ts'

/** The part of a stack trace that the last line belongs to. `none`: it can still be the first line of one. */
type Part = 'none' | 'frames' | 'python' | 'python-error' | 'python-chain' | 'go'

const RECORD_BYTES_MAX = 64 * 1024
/** A line joins a record only if it was written so soon after the line before. Each last line of a log waits so long. */
const PAUSE_MS_MAX = { afterFirstLine: 300, inTrace: 2_000 }

/** Output that looks like an endless stack trace must not wait for 64 KiB. */
const TRACE_MS_MAX = 10_000

/** Java, Node, .NET and Ruby. */
const FRAME = /^\s+at \S|^Caused by: |^\tfrom \S+:\d/
const PYTHON = /^Traceback \(most recent call last\):$/
const PYTHON_CHAIN =
  /^(During handling of the above exception|The above exception was the direct cause)/
const GO = /^(panic: |fatal error: |goroutine \d+ \[)|^.{0,40}http: panic serving /
const GO_LINE =
  /^(goroutine \d+ |created by |\[signal |runtime stack:|[\w./*()[\]%-]{1,300}\([^()]*\)$)/
const INDENTED = /^[ \t]/

/**
 * One line, or the lines of a stack trace. Only the stored texts and times decide which lines belong together.
 * So the next agent makes the same records of them.
 */
export class LineGroup {
  readonly first: StoredLine
  #last: StoredLine
  #text: string
  #bytes: number | undefined
  #part: Part

  constructor(first: StoredLine) {
    this.first = this.#last = first
    this.#text = first.text
    this.#part = PYTHON.test(first.text) ? 'python' : GO.test(first.text) ? 'go' : 'none'
  }

  get text(): string {
    return this.#last === this.first ? this.#text : this.#text.trimEnd()
  }

  get end(): number {
    return this.#last.end
  }

  /** @returns false if the line does not belong to this group */
  add(line: StoredLine): boolean {
    const part = partAfter(this.#part, line.text)
    if (part === undefined || line.begin !== this.end || this.msSinceComplete(line.atMs) > 0)
      return false
    if (line.atMs - this.first.atMs > TRACE_MS_MAX) return false
    // The pieces of a long line must not get a newline between them. A character has up to 4 bytes.
    if (this.#last.end - this.#last.begin > LINE_BYTES_MAX - 4) return false
    const bytes = (this.#bytes ?? Buffer.byteLength(this.#text)) + 1 + Buffer.byteLength(line.text)
    if (bytes > RECORD_BYTES_MAX) return false
    this.#text += `\n${line.text}`
    this.#bytes = bytes
    this.#last = line
    this.#part = part
    return true
  }

  /** Negative while a line that is written at `wallMs` can join. A clock that was set back ends the group. */
  msSinceComplete(wallMs: number): number {
    const pauseMsMax = this.#part === 'none' ? PAUSE_MS_MAX.afterFirstLine : PAUSE_MS_MAX.inTrace
    return Math.abs(wallMs - this.#last.atMs) - pauseMsMax
  }
}

/** Returns undefined if the line begins a new record. */
function partAfter(part: Part, text: string): Part | undefined {
  switch (part) {
    case 'none':
      return FRAME.test(text) ? 'frames' : undefined
    case 'frames': // Node prints the fields of an error in braces
      return INDENTED.test(text) || FRAME.test(text) || text === '}' ? part : undefined
    case 'python':
      return INDENTED.test(text) ? part : 'python-error'
    case 'python-error':
      return text === '' ? part : PYTHON_CHAIN.test(text) ? 'python-chain' : undefined
    case 'python-chain':
      return text === '' ? part : PYTHON.test(text) ? 'python' : undefined
    case 'go':
      return text === '' || INDENTED.test(text) || GO_LINE.test(text) ? part : undefined
  }
}
