import type { Stats } from 'node:fs'
import { chmod, type FileHandle, open, readFile, realpath, rename, stat } from 'node:fs/promises'
import { dirname } from 'node:path'
import {
  type Deps,
  hasCode,
  makeDirectory,
  messageOf,
  type Timer,
  writeFileAtomic,
} from '../../../../base/tools/index.ts'
import { textFromBytes, textToBytes } from '../../../../base/codec/index.ts'
import type { LTime } from '../../lamport.ts'
import { Snapshot } from '../snapshot.ts'

/** How long new lines are buffered before they are written. A crash loses the buffered lines. */
const FLUSH_MS = 500
/**
 * How long to stop writing after a write fails. The first change after that rewrites the whole file.
 */
const RETRY_MS = 30_000
/**
 * The maximum length of the buffered lines. Beyond that, new lines are dropped and the whole file is
 * rewritten instead.
 */
const PENDING_CHARS_MAX = 1024 * 1024
/**
 * The largest file that is read as a snapshot. Even with 100,000 members, a snapshot file is much
 * smaller.
 */
const FILE_BYTES_MAX = 64 * 1024 * 1024
const MODE = 0o600
const NEWLINE = 0x0a

/**
 * Writes Serf's snapshot file, so that a restarted agent knows its peers. Errors are only
 * logged. If the file at the path is not a snapshot, it is moved aside.
 */
export class SnapshotFile {
  #path: string
  readonly snapshot: Snapshot
  readonly #deps: Omit<Deps, 'random'>
  #pending = ''
  /**
   * The current time of the Lamport clock for join and leave messages. The file stores the time of the
   * latest message, which is this value minus 1.
   */
  #memberClock: LTime = 0
  #fileBytes = 0
  #file: FileHandle | undefined
  /**
   * The file's size after the last compaction. The file isn't compacted again until it has doubled in
   * size.
   */
  #compactedBytes = 0
  /** True if a write failed or lines were dropped, so that the whole file must be rewritten. */
  #isIncomplete = false
  /** True once any file that already existed at the path has been read or moved aside. */
  #isOldFileHandled = false
  /** True if the path is unusable, in which case nothing is written. */
  #isDisabled = false
  #retryAtMs = 0
  #timer: Timer | undefined
  #lastWrite: Promise<void> = Promise.resolve()
  #isClosed = false

  constructor(path: string, snapshot: Snapshot, deps: Omit<Deps, 'random'>) {
    this.#path = path
    this.snapshot = snapshot
    this.#deps = deps
  }

  /**
   * Reads the existing file into `snapshot`, and opens the file for appending. Never throws.
   */
  async open(): Promise<void> {
    try {
      await makeDirectory(dirname(this.#path))
      const stats = await statIfExists(this.#path)
      if (stats !== undefined) await this.#read(stats)
      this.#isOldFileHandled = true
      if (this.#isDisabled) return
      this.#file = await open(this.#path, 'a', MODE)
      await this.#file.truncate(this.#fileBytes) // drop a last line that a crash left incomplete
    } catch (failure) {
      this.#handleError(failure)
    }
  }

  /**
   * Queues lines to be appended to the file. The lines come from a method of `snapshot`, such as
   * `recordEvent`.
   */
  append(lines: string): void {
    if (lines === '') return
    if (this.#pending.length + lines.length <= PENDING_CHARS_MAX) this.#pending += lines
    else this.#isIncomplete = true
    this.#writeSoon()
  }

  /**
   * Records the current time of the Lamport clock for join and leave messages. Because this clock
   * changes with most messages, only its latest value is written.
   */
  setClock(time: LTime): void {
    if (time === this.#memberClock) return
    this.#memberClock = time
    this.#writeSoon()
  }

  /**
   * Writes the buffered lines to the file. Never rejects.
   * @param isUrgent true if the process may exit soon. The file is then synced to disk, and the delay
   *   after a failed write is ignored.
   */
  flush(isUrgent: boolean): Promise<void> {
    this.#lastWrite = this.#lastWrite
      .then(() => this.#write(isUrgent))
      .catch(failure => this.#handleError(failure))
    return this.#lastWrite
  }

  async close(): Promise<void> {
    if (this.#isClosed) return this.#lastWrite
    this.#isClosed = true
    this.#timer?.cancel()
    if (this.#isDisabled) return
    await this.flush(true)
    await this.#closeFile()
  }

  #writeSoon(): void {
    if (this.#isClosed || this.#isDisabled) return
    this.#timer ??= this.#deps.clock.after(FLUSH_MS, () => {
      this.#timer = undefined
      void this.flush(false)
    })
  }

  async #read(stats: Stats): Promise<void> {
    if (!stats.isFile()) return this.#disable('it is not a regular file')
    // Resolve symlinks, so that replacing the file leaves the link intact.
    this.#path = await realpath(this.#path)
    if (stats.size > FILE_BYTES_MAX) return this.#moveAside(`it is larger than ${FILE_BYTES_MAX} bytes`)
    try {
      const content = await readFile(this.#path)
      const text = textFromBytes(content)
      if (Snapshot.isUnrelatedFile(text)) return await this.#moveAside('it is not a Serf snapshot file')
      const invalid = this.snapshot.replay(text)
      if (invalid > 0)
        this.#deps.log.warn(
          { path: this.#path, lines: invalid },
          'skipped invalid lines in the snapshot',
        )
      this.#fileBytes = content.lastIndexOf(NEWLINE) + 1 // excludes an incomplete last line
    } catch (failure) {
      this.#disable(messageOf(failure))
    }
  }

  async #moveAside(reason: string): Promise<void> {
    const aside = `${this.#path}.set-aside`
    try {
      await rename(this.#path, aside)
    } catch (failure) {
      return this.#disable(`${reason}, and it cannot be moved aside: ${messageOf(failure)}`)
    }
    const sentence = "cannot use Serf's snapshot file; moved it aside, starting without known peers"
    this.#deps.log.warn({ path: this.#path, reason, aside }, sentence)
  }

  /**
   * Moves aside an existing file that couldn't be read at startup, perhaps because its disk was mounted
   * late.
   */
  async #moveUnreadFileAside(): Promise<void> {
    const stats = await statIfExists(this.#path)
    if (stats?.isFile() === false) this.#disable('it is not a regular file')
    else if (stats !== undefined) await this.#moveAside('it could not be read when the agent started')
    this.#isOldFileHandled = true
  }

  #disable(reason: string): void {
    this.#isDisabled = true
    const sentence =
      'cannot use the snapshot path; after a restart, this node will have no saved peers to rejoin'
    this.#deps.log.error({ path: this.#path, reason }, sentence)
  }

  async #write(isUrgent: boolean): Promise<void> {
    const clockLine = this.snapshot.recordMemberClock(this.#memberClock - 1)
    if (this.#isIncomplete) return this.#rewrite(isUrgent)
    const content = textToBytes(this.#pending + clockLine)
    this.#pending = ''
    if (this.#file === undefined) return // disabled or closed
    if (content.length > 0) await this.#file.appendFile(content)
    this.#fileBytes += content.length
    const mustCompact = this.#fileBytes > Math.max(this.snapshot.fileBytesMax, 2 * this.#compactedBytes)
    if (mustCompact) await this.#compact()
    else if (isUrgent) await this.#file.sync()
  }

  /** Writes the whole file again. This is needed after a write has failed or lines were dropped. */
  async #rewrite(isUrgent: boolean): Promise<void> {
    this.#pending = ''
    if (!isUrgent && this.#deps.clock.nowMs() < this.#retryAtMs) return
    await makeDirectory(dirname(this.#path))
    if (!this.#isOldFileHandled) await this.#moveUnreadFileAside()
    if (this.#isDisabled) return
    await this.#compact()
    this.#isIncomplete = false
    this.#deps.log.info({ path: this.#path }, 'the snapshot file is writable again')
  }

  async #compact(): Promise<void> {
    const content = textToBytes(this.snapshot.formatCompacted())
    const stats = await statIfExists(this.#path)
    await writeFileAtomic(this.#path, content, MODE)
    if (stats !== undefined) await chmod(this.#path, stats.mode & 0o777)
    await this.#closeFile()
    this.#fileBytes = content.length
    this.#compactedBytes = content.length
    this.#file = await open(this.#path, 'a', MODE)
  }

  async #closeFile(): Promise<void> {
    const file = this.#file
    this.#file = undefined
    try {
      await file?.close()
    } catch (failure) {
      this.#handleError(failure)
    }
  }

  #handleError(failure: unknown): void {
    this.#isIncomplete = true
    this.#retryAtMs = this.#deps.clock.nowMs() + RETRY_MS
    const sentence =
      'cannot write the snapshot; after a restart, this node will have no saved peers to rejoin'
    this.#deps.log.warn({ path: this.#path, reason: messageOf(failure) }, sentence)
  }
}

async function statIfExists(path: string): Promise<Stats | undefined> {
  try {
    return await stat(path)
  } catch (failure) {
    if (hasCode(failure, 'ENOENT')) return undefined
    throw failure
  }
}
