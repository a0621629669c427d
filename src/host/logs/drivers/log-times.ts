import {
  closeSync,
  constants,
  fstatSync,
  ftruncateSync,
  openSync,
  readSync,
  renameSync,
  rmSync,
  writeFileSync,
  writeSync,
} from 'node:fs'
import { systemRandom } from '../../../base/tools/index.ts'

/**
 * One record of a `.times` file. The lines between the previous record's offset and `offset` were
 * written at about `atMs`.
 */
export interface LogTime {
  readonly offset: number
  readonly atMs: number
}

/** The length of a record. It is fixed, so that a record can be read directly by its index. */
const RECORD_BYTES = 32
/** The byte range of the time field in a record. */
const TIME = { begin: 17, end: 31 }
/**
 * New lines are merged into the previous record if they were written within `STEP_MS` of it and are
 * shorter than `STEP_BYTES` in total.
 */
const STEP_MS = 10
const STEP_BYTES = 4096

/**
 * Reads and writes a log's `.times` file, which records when each line was written. The log itself has
 * no timestamps, because services write to it directly. The first record is special: it holds the
 * offset at which the log begins, and the `generation` in place of a timestamp.
 */
export class LogTimes implements Disposable {
  /** The file length up to which `LogTail` has reserved disk space. It is 0 for a new file. */
  reservedBytes = 0
  readonly #path: string
  #fd: number
  #count = 0
  #last: LogTime | undefined
  #canExtendLast = false
  #generation = ''

  /**
   * Opens the `.times` file. In `r+` mode, the file is created if it doesn't exist.
   * @throws a file system error, for example if the file is missing in `r` mode
   */
  constructor(path: string, mode: 'r' | 'r+') {
    this.#path = path
    this.#fd = openSync(path, mode === 'r' ? 'r' : constants.O_RDWR | constants.O_CREAT, 0o600)
    this.#loadStateFromFile()
  }

  get count(): number {
    return this.#count
  }

  /**
   * A random ID that changes whenever the log's offsets restart at 0. It is an empty string if there
   * are no records.
   */
  get generation(): string {
    return this.#generation
  }

  get bytes(): number {
    return fstatSync(this.#fd).size
  }

  get begin(): number {
    return this.get(0).offset
  }

  /** The offset just after the last line that has a timestamp, or -1 if there are no records. */
  get end(): number {
    return this.#last?.offset ?? -1
  }

  get(index: number): LogTime {
    const [offset, atMs] = this.#readRecordText(index).split(' ').map(Number)
    // Fall back to 0, because a power failure can corrupt a record.
    return { offset: offset || 0, atMs: (index > 0 && atMs) || 0 }
  }

  /** Returns the index of the first record for which `isBefore` is false. Uses binary search. */
  find(isBefore: (record: LogTime) => boolean): number {
    let low = 0
    let high = this.#count
    while (low < high) {
      const middle = (low + high) >> 1
      if (isBefore(this.get(middle))) low = middle + 1
      else high = middle
    }
    return low
  }

  /**
   * Rounds a log offset up to the nearest offset that has a record in the `.times` file. Beyond the
   * last record, returns the end of the log.
   */
  roundUpToRecord(offset: number): number {
    const index = this.find(record => record.offset < offset)
    return index === this.#count ? Math.max(0, this.end) : this.get(index).offset
  }

  /**
   * Rounds `offset` down to the offset of a record. Before the first record, returns the start of the
   * log.
   */
  roundDownToRecord(offset: number): number {
    return this.get(Math.max(0, this.find(record => record.offset <= offset) - 1)).offset
  }

  /**
   * Deletes all records and gives the log a new random ID, called its generation. This also works on a
   * full disk, because it allocates no new space.
   */
  startNewGeneration(): void {
    const first = encodeRecord({ offset: 0, atMs: 0 })
    first.write(Buffer.from(systemRandom.bytes(7)).toString('hex'), TIME.begin, 'latin1')
    ftruncateSync(this.#fd, Math.min(this.bytes, RECORD_BYTES))
    writeSync(this.#fd, first, 0, RECORD_BYTES, 0)
    this.#loadStateFromFile()
  }

  /** Records that the new lines, up to `offset`, were written at `atMs`. */
  append(offset: number, atMs: number): void {
    const last = this.#canExtendLast ? this.#last : undefined
    const isSameStep =
      last !== undefined && Math.abs(atMs - last.atMs) < STEP_MS && offset - last.offset < STEP_BYTES
    const index = isSameStep ? this.#count - 1 : this.#count
    const record = { offset, atMs: isSameStep ? last.atMs : atMs }
    writeSync(this.#fd, encodeRecord(record), 0, RECORD_BYTES, index * RECORD_BYTES)
    this.#last = record
    this.#count = index + 1
    this.#canExtendLast = true
  }

  /** Forces the next line to start a new record, even if the last line has no newline. */
  endLine(): void {
    this.#canExtendLast = false
  }

  /** Deletes the records of lines before `offset`. */
  removeBefore(offset: number): void {
    const first = this.find(record => record.offset < offset)
    const kept = Buffer.alloc((this.#count - first) * RECORD_BYTES)
    readSync(this.#fd, kept, 0, kept.length, first * RECORD_BYTES)
    kept.write(this.#generation, TIME.begin, 'latin1')
    this.#replaceFile(kept)
  }

  [Symbol.dispose](): void {
    closeSync(this.#fd)
  }

  #replaceFile(records: Buffer): void {
    const temporary = `${this.#path}.new`
    try {
      writeFileSync(temporary, records, { mode: 0o600 })
      renameSync(temporary, this.#path)
    } finally {
      rmSync(temporary, { force: true })
    }
    closeSync(this.#fd)
    this.#fd = openSync(this.#path, 'r+')
    this.#loadStateFromFile()
  }

  #readRecordText(index: number): string {
    const record = Buffer.alloc(RECORD_BYTES)
    readSync(this.#fd, record, 0, RECORD_BYTES, index * RECORD_BYTES)
    return record.toString('latin1')
  }

  #loadStateFromFile(): void {
    this.reservedBytes = 0
    // Round down, because a full disk can leave a partial last record.
    this.#count = Math.floor(this.bytes / RECORD_BYTES)
    this.#last = this.#count === 0 ? undefined : this.get(this.#count - 1)
    const generation = this.#readRecordText(0).slice(TIME.begin, TIME.end).replace(/\W/g, '0')
    this.#generation = this.#count === 0 ? '' : generation
    this.#canExtendLast = false
  }
}

function encodeRecord({ offset, atMs }: LogTime): Buffer {
  const time = Math.max(0, Math.round(atMs))
  return Buffer.from(
    `${String(offset).padStart(16, '0')} ${String(time).padStart(14, '0')}\n`,
    'latin1',
  )
}
