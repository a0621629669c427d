import { closeSync, fstatSync, openSync, readSync } from 'node:fs'
import { decodeLine, LINE_BYTES_MAX, type OutputLine, splitLines } from '../line-splitter.ts'
import { BLOCK_BYTES, skipHole } from './log-holes.ts'
import { LogTimes } from './log-times.ts'
import { timesFilePath } from './log-tail.ts'

/** A line of a log file. */
export interface StoredLine {
  readonly atMs: number
  readonly text: string
  /**
   * The byte offsets of the line in the log. They stay valid until the line is deleted, even after a
   * restart of the agent.
   */
  readonly begin: number
  readonly end: number
}

const CHUNK_BYTES = 64 * 1024

/**
 * Reads the lines of a log file together with their timestamps. It only sees the lines that `LogTail`
 * has already processed.
 */
export class LogReader implements Disposable {
  readonly #fd: number
  readonly #times: LogTimes
  readonly #isShown: (text: string) => boolean
  #buffer = Buffer.alloc(0)
  /** The part of `#buffer` that was read last. */
  #chunk = Buffer.alloc(0)
  #chunkOffset = 0

  /**
   * Opens the log file at `path`.
   * @param isShown a filter that returns true for the text of each line to include
   * @throws a file system error, for example if the log was just deleted
   */
  constructor(path: string, isShown: (text: string) => boolean = () => true) {
    this.#isShown = isShown
    this.#times = new LogTimes(timesFilePath(path), 'r')
    try {
      this.#fd = openSync(path, 'r')
    } catch (failure) {
      this.#times[Symbol.dispose]()
      throw failure
    }
  }

  /**
   * A random ID that changes when the log is emptied or recreated. It is an empty string if no
   * timestamps have been recorded for the log yet.
   */
  get generation(): string {
    return this.#times.generation
  }

  /** The byte offset of the oldest line. */
  get begin(): number {
    return this.#times.begin
  }

  /**
   * The position at which the deleted lines end. Deleted lines read as zeros. The agent deletes only the
   * oldest lines, so any later zeros were written by the service.
   */
  get deletedEnd(): number {
    const { begin, end } = this
    // Discard the cached chunk, because more lines may have been deleted since it was read.
    this.#chunk = Buffer.alloc(0)
    return begin < end && this.#read(begin, 1)[0] === 0 ? this.#skipDeletedLines(begin, end) : begin
  }

  /**
   * The size of the file. It is greater than `end` if some output has no timestamp yet, such as an
   * unfinished line.
   */
  get fileBytes(): number {
    return fstatSync(this.#fd).size
  }

  /**
   * Returns the time of the first line at or after a position. If there is no such line, returns the
   * time of the last line.
   */
  timeAt(position: number): number {
    const index = Math.max(
      1,
      this.#times.find(({ offset }) => offset <= position),
    )
    return (
      this.#times.get(Math.min(index, this.#times.count - 1)).atMs ||
      Math.round(fstatSync(this.#fd).mtimeMs)
    )
  }

  /** The byte offset just after the last line. */
  get end(): number {
    return Math.max(0, this.#times.end)
  }

  /** Returns the position of the first line that was written at or after `atMs`. */
  findPositionSince(atMs: number): number {
    const index = this.#times.find(record => record.atMs < atMs)
    return this.#times.get(Math.max(0, index - 1)).offset
  }

  /**
   * Yields the lines after a position. If the position is beyond the end, the log has been emptied, so
   * all lines are yielded.
   */
  *linesAfter(position: number): Generator<StoredLine> {
    const from = position > this.end ? 0 : position
    const first = this.#times.find(({ offset }) => offset <= from)
    yield* this.#linesFromRecord(first, from)
  }

  /** Returns up to `count` lines from the end of the log. */
  readLastLines(count: number): StoredLine[] {
    const total = this.#times.count
    for (let records = 1; ; records *= 2) {
      const lines = [...this.#linesFromRecord(total - records, 0)]
      if (lines.length >= count || records >= total) return count === 0 ? [] : lines.slice(-count)
    }
  }

  /**
   * Returns the bytes of the log from a position on. It returns at most `bytesMax`, and fewer if it
   * already has some in memory. They are only valid until the next call to this reader.
   */
  readBytes(position: number, bytesMax: number): Buffer {
    const cached = position < this.#chunkOffset ? 0 : this.#chunkOffset + this.#chunk.length - position
    const length = cached > LINE_BYTES_MAX ? Math.min(cached, bytesMax) : bytesMax
    return this.#read(position, Math.min(length, this.end - position))
  }

  [Symbol.dispose](): void {
    closeSync(this.#fd)
    this.#times[Symbol.dispose]()
  }

  *#linesFromRecord(firstRecord: number, from: number): Generator<StoredLine> {
    for (let index = Math.max(1, firstRecord); index < this.#times.count; index++) {
      const { offset: recordEnd, atMs } = this.#times.get(index)
      let begin = Math.max(from, this.#times.get(index - 1).offset)
      while (begin < recordEnd) {
        if (this.#read(begin, 1)[0] === 0) begin = this.#skipDeletedLines(begin, recordEnd)
        if (begin === recordEnd) break
        const lines = this.#linesBetween(begin, recordEnd)
        if (lines.length === 0) return // The file was truncated.
        for (const { text, bytes } of lines) {
          const end = begin + bytes
          if (text.startsWith('\0') && this.#skipDeletedLines(begin, recordEnd) > begin) break
          if (this.#isShown(text)) yield { atMs, text, begin, end }
          begin = end
        }
      }
    }
  }

  /**
   * Skips the deleted lines at `begin`, and returns the position after them. Deleted lines read as
   * zeros, but a real line can also start with zeros. Zeros count as deleted only if they fill a whole
   * block or follow another zero.
   */
  #skipDeletedLines(begin: number, end: number): number {
    const afterHole = skipHole(this.#fd, begin, end)
    if (afterHole > begin || begin === 0 || this.#read(begin - 1, 1)[0] !== 0) return afterHole
    const zeros = this.#read(begin, Math.min(end - begin, BLOCK_BYTES))
    const length = zeros.findIndex(byte => byte !== 0)
    return begin + (length < 0 ? zeros.length : length)
  }

  #linesBetween(begin: number, end: number): readonly OutputLine[] {
    const bytes = this.#read(begin, Math.min(end - begin, LINE_BYTES_MAX + 1))
    const lines = splitLines(bytes)
    if (lines.length > 0 || bytes.length === 0) return lines
    // Each timestamp in the `.times` file covers a byte range of the log, and that range can end in the
    // middle of a line. Return the unfinished text as a line.
    return [{ text: decodeLine(bytes), bytes: bytes.length }]
  }

  #read(offset: number, length: number): Buffer {
    const begin = offset - this.#chunkOffset
    if (begin < 0 || begin + length > this.#chunk.length) {
      const size = Math.max(length, CHUNK_BYTES)
      if (this.#buffer.length < size) this.#buffer = Buffer.allocUnsafe(size)
      this.#chunk = this.#buffer.subarray(0, readSync(this.#fd, this.#buffer, 0, size, offset))
      this.#chunkOffset = offset
      return this.#chunk.subarray(0, length)
    }
    return this.#chunk.subarray(begin, begin + length)
  }
}
