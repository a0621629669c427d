import {
  closeSync,
  constants,
  fstatSync,
  openSync,
  readSync,
  renameSync,
  rmSync,
  writeFileSync,
  writeSync,
} from 'node:fs'

/** The lines before `offset`, back to the record before, were written at about `atMs`. */
export interface LogTime {
  readonly offset: number
  readonly atMs: number
}

/** All records have the same length, so that the n-th one is found at once. */
const RECORD_BYTES = 32
/** Lines that are written within this time share a record, unless they are long. */
const STEP_MS = 10
const STEP_BYTES = 4096

/**
 * Says when the lines of a log were written. The log itself has no times, because services
 * write into it directly. The first record only says where the log begins.
 */
export class LogTimes implements Disposable {
  readonly #path: string
  #fd: number
  #count = 0
  #last: LogTime | undefined
  #canExtendLast = false

  /** @throws the system's error. With `r`, also if there is no such file */
  constructor(path: string, mode: 'r' | 'r+') {
    this.#path = path
    this.#fd = openSync(path, mode === 'r' ? 'r' : constants.O_RDWR | constants.O_CREAT, 0o600)
    this.#readLast()
  }

  get count(): number {
    return this.#count
  }

  get bytes(): number {
    return fstatSync(this.#fd).size
  }

  get begin(): number {
    return this.get(0).offset
  }

  /** The end of the last line with a time. Negative if there are no records. */
  get end(): number {
    return this.#last?.offset ?? -1
  }

  get(index: number): LogTime {
    const record = Buffer.alloc(RECORD_BYTES)
    readSync(this.#fd, record, 0, RECORD_BYTES, index * RECORD_BYTES)
    const [offset, atMs] = record.toString('latin1').split(' ').map(Number)
    return { offset: offset || 0, atMs: atMs || 0 } // a power failure can damage a record
  }

  /** Returns the first index whose record is not `isBefore`, by binary search. */
  find(isBefore: (record: LogTime) => boolean): number {
    let [low, high] = [0, this.#count]
    while (low < high) {
      const middle = (low + high) >> 1
      if (isBefore(this.get(middle))) low = middle + 1
      else high = middle
    }
    return low
  }

  /** Returns the first recorded offset that is not below `offset`, or else the end. */
  offsetFrom(offset: number): number {
    const index = this.find(record => record.offset < offset)
    return index === this.#count ? Math.max(0, this.end) : this.get(index).offset
  }

  /** Adds the time of all lines before `offset`. If the log was truncated, begins again. */
  append(offset: number, atMs: number): void {
    if (offset < this.end) this.#replace(recordOf({ offset: 0, atMs }))
    const last = this.#canExtendLast ? this.#last : undefined
    const isSameStep =
      last !== undefined && Math.abs(atMs - last.atMs) < STEP_MS && offset - last.offset < STEP_BYTES
    const index = isSameStep ? this.#count - 1 : this.#count
    const record = { offset, atMs: isSameStep ? last.atMs : atMs }
    writeSync(this.#fd, recordOf(record), 0, RECORD_BYTES, index * RECORD_BYTES)
    this.#last = record
    this.#count = index + 1
    this.#canExtendLast = index > 0
  }

  /** Makes the next line begin in a new record, also if the last line has no newline. */
  endLine(): void {
    this.#canExtendLast = false
  }

  /** Deletes the records of lines before `offset`. */
  removeBefore(offset: number): void {
    const first = this.find(record => record.offset < offset)
    const kept = Buffer.alloc((this.#count - first) * RECORD_BYTES)
    readSync(this.#fd, kept, 0, kept.length, first * RECORD_BYTES)
    this.#replace(kept)
  }

  [Symbol.dispose](): void {
    closeSync(this.#fd)
  }

  #replace(records: Buffer): void {
    const temporary = `${this.#path}.new`
    try {
      writeFileSync(temporary, records, { mode: 0o600 })
      renameSync(temporary, this.#path)
    } finally {
      rmSync(temporary, { force: true })
    }
    closeSync(this.#fd)
    this.#fd = openSync(this.#path, 'r+')
    this.#readLast()
  }

  #readLast(): void {
    this.#count = Math.floor(this.bytes / RECORD_BYTES) // a full disk can cut the last record
    this.#last = this.#count === 0 ? undefined : this.get(this.#count - 1)
    this.#canExtendLast = false
  }
}

function recordOf({ offset, atMs }: LogTime): Buffer {
  const time = Math.max(0, Math.round(atMs))
  return Buffer.from(
    `${String(offset).padStart(16, '0')} ${String(time).padStart(14, '0')}\n`,
    'latin1',
  )
}
