import { spawn } from 'node:child_process'
import {
  closeSync,
  constants,
  type FSWatcher,
  fstatSync,
  ftruncateSync,
  openSync,
  readSync,
  rmSync,
  statfsSync,
  watch,
  writeSync,
} from 'node:fs'
import {
  type Clock,
  JobQueue,
  type Log,
  messageOf,
  TimeShare,
  type Timer,
} from '../../../base/tools/index.ts'
import { LINE_BYTES_MAX, LineSplitter } from '../line-splitter.ts'
import { BLOCK_BYTES, skipHole } from './log-holes.ts'
import { LogTimes } from './log-times.ts'

/** The most bytes that are read before the event loop gets a turn. Reading them takes 0.1 ms. */
const READ_BYTES_MAX = 256 * 1024
/** The most lines that are copied to the agent's log before the event loop gets a turn. */
const READ_LINES_MAX = 2_000
/**
 * When a service has ended, `finish` reports at most this many lines. If there are more, it skips to the
 * last ones.
 */
const FINISH_LINES_MAX = 100_000
/**
 * If more bytes than this are unread, the tail skips to the last lines. Otherwise a service could fill the
 * disk faster than its lines are reported. Skipped lines stay in the log.
 */
const UNREAD_BYTES_MAX = 4 * 2 ** 20
/** The end of the log that is still reported then. It explains a crash. */
const LAST_BYTES = 32 * 1024
/** Skipped lines get at most this many records with times, each for `READ_BYTES_MAX`. */
const SKIPPED_RECORDS_MAX = 64
/**
 * The pauses between polls.
 * - `busy`: a service that writes again within this time is polled, so that not each of its writes wakes the agent.
 * - `max`: the longest pause while something is to be done, or while the file is not watched.
 * - `watched`: a watched file is polled as well, because inotify does not work on all file systems.
 */
const POLL_MS = { busy: 25, max: 250, watched: 5_000 }
/**
 * The largest step in which disk space is reserved. One to two steps are kept reserved after the end of
 * the file.
 */
const RESERVE_STEP_BYTES_MAX = 512 * 1024
/**
 * The file is emptied when it reaches this length, because ext4 limits a file to 16 TiB. The length
 * includes the holes that deleted lines leave.
 */
const FILE_BYTES_MAX = 8 * 2 ** 40
const WARNING_PAUSE_MS = 60_000
/** Each fork stops the agent, so 100 new logs must not fork at once. */
const allocations = new JobQueue(2)
const COMPARED_BYTES = 64
const REWRITTEN_BYTES_MAX = 4 * 2 ** 20
/** All logs are read with this one buffer, one after the other. */
const BUFFER = Buffer.alloc(64 * 1024)
const TOO_FAST =
  'a service is logging too fast for the agent to copy every line; muster logs still shows all lines'
const CANNOT_READ =
  "cannot read a service's log or write to the log directory; trying again. The service can still write its log"

/**
 * Returns which lines of a log must be kept because a sink has not confirmed them. Undefined if the log
 * has no sink.
 * - `from`: the offset that the slowest sink has reached.
 * - `shippedEnd`: the offset that the fastest sink has reached.
 * - `bytesMax`: the most bytes that are kept for sinks.
 */
export type KeptLines = (
  path: string,
  generation: string,
) => { readonly shippedEnd: number; readonly from: number; readonly bytesMax: number } | undefined

interface TailDeps {
  readonly clock: Clock
  readonly log: Log
  readonly keptLines?: KeptLines | undefined
}

/**
 * Reports the lines in the log file of a service, and records their times for `muster logs`. If
 * the file becomes too large, deletes the oldest reported lines. Lines that a sink has not confirmed are
 * kept longer.
 *
 * One log gets only a `TimeShare` of the agent.
 *
 * The next agent continues after the last line with a time. If this agent is killed before it
 * has saved the time, the next one reports some lines again, but loses no line.
 *
 * Lines are deleted by punching a hole, see fallocate(2). The file keeps its length, so all
 * offsets stay valid. If the file system does not support holes, the file is rewritten when all
 * lines are read. A line that the service writes just then can be lost.
 *
 * Some space after the end of the file is reserved, so that the service can write on a full disk.
 * On a full disk, the oldest lines are deleted to make room for new ones (docs/decisions/0019).
 */
export class LogTail {
  readonly #path: string
  readonly #maxBytes: number
  readonly #clock: Clock
  readonly #log: Log
  readonly #keptLines: KeptLines | undefined
  readonly #onLine: ((line: string) => void) | undefined
  readonly #splitter = new LineSplitter()
  readonly #fd: number
  readonly #times: LogTimes
  #readOffset: number
  /** The offset up to which lines had been reported when the file's disk usage was last checked. */
  #offsetAtLastCheck = 0
  #lineCount = 0
  #canPunch = true
  /** True while `fallocate` runs. */
  #isAllocating = false
  #holeBytes = 0
  #reservedEnd = 0
  /** After a failure, the next reservation waits until the file is longer than this. */
  #reserveAfter = -1
  #isClosed = false
  #hasFailed = false
  readonly #share: TimeShare
  #polledAtMs = 0
  #canWatch: boolean
  #isFinishing = false
  /** A service can write lines while no agent runs. True once this agent has read all these lines. */
  #hasCaughtUp = false
  /** The skipped bytes that are not logged yet, and the time of the last such warning. */
  #skipped = { bytes: 0, loggedAtMs: Number.NEGATIVE_INFINITY }
  /** True while the log exceeds its size limit, because a sink has not confirmed its old lines. */
  #isKept = false
  /** True after the file was found truncated, until `#times` has been restarted. */
  #isTruncated = false
  /**
   * A copy of the bytes just before `#readOffset`. If the file has other bytes there, it was truncated
   * and has grown again.
   */
  #lastBytes = Buffer.alloc(0)
  /**
   * True if the last reported line had no newline. The next line must then begin a new record in
   * `#times`.
   */
  #endsLine = false
  #watcher: FSWatcher | undefined
  #timer: Timer | undefined

  /**
   * @param maxBytes the most disk space that the log may use
   * @param onLine called for each line. Leave it out for a log with very many lines: the tail then only
   *   records times and limits the size
   */
  constructor(path: string, maxBytes: number, deps: TailDeps, onLine?: (line: string) => void) {
    this.#path = path
    this.#maxBytes = maxBytes
    this.#clock = deps.clock
    this.#log = deps.log
    this.#keptLines = deps.keptLines
    this.#onLine = onLine
    this.#fd = openSync(path, constants.O_RDWR | constants.O_CREAT, 0o600)
    this.#times = new LogTimes(timesPath(path), 'r+')
    this.#readOffset = Math.max(0, this.#times.end)
    // After a power failure, a sink can have lines that the file has lost. New lines must not get their ids.
    const shippedEnd = this.#keptLines?.(path, this.#times.generation)?.shippedEnd ?? 0
    if (shippedEnd > fstatSync(this.#fd).size) this.#readOffset = shippedEnd // looks like a truncation
    this.#share = new TimeShare(deps.clock)
    this.#canWatch = onLine !== undefined
    this.#watch()
    this.#poll()
  }

  /** Reports the remaining lines, also if the last line has no newline. */
  finish(): void {
    if (this.#isClosed) return
    this.#isFinishing = true
    const { size } = fstatSync(this.#fd) // a child of the service may go on writing
    const linesMax = this.#lineCount + FINISH_LINES_MAX
    // All at once, because the tail may be closed next.
    while (this.#readAndFreeSpace() && this.#readOffset < size)
      if (this.#lineCount > linesMax) this.#skipToLastLines(size)
    this.#poll()
  }

  /** Stops reading. */
  close(): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.#logSkipped(0)
    this.#watcher?.close()
    this.#timer?.cancel()
    closeSync(this.#fd)
    this.#times[Symbol.dispose]()
  }

  #skipToLastLines(size: number): void {
    const from = size - LAST_BYTES
    if (from <= this.#readOffset) return
    const offset = this.#lineEndAfter(from) ?? from
    if (this.#onLine !== undefined) this.#skipped.bytes += offset - this.#reportedOffset
    this.#splitter.flush()
    this.#readOffset = offset
    this.#lastBytes = Buffer.alloc(0)
  }

  #logSkipped(pauseMs: number): void {
    const { bytes, loggedAtMs } = this.#skipped
    if (bytes === 0 || this.#clock.nowMs() < loggedAtMs + pauseMs) return
    this.#log.warn({ path: this.#path, bytes }, TOO_FAST)
    this.#skipped = { bytes: 0, loggedAtMs: this.#clock.nowMs() }
  }

  #watch(): void {
    if (!this.#canWatch || this.#watcher !== undefined) return
    try {
      this.#watcher = watch(this.#path, { persistent: false }, () => this.#onWrite())
      this.#watcher.on('error', failure => this.#onWatchError(failure))
    } catch (failure) {
      this.#onWatchError(failure)
    }
  }

  #unwatch(): void {
    this.#watcher?.close()
    this.#watcher = undefined
  }

  #onWatchError(failure: unknown): void {
    this.#log.warn(
      { path: this.#path, error: messageOf(failure) },
      'cannot watch the log file; polling it',
    )
    this.#canWatch = false
    this.#unwatch()
  }

  #onWrite(): void {
    if (this.#clock.nowMs() - this.#polledAtMs >= POLL_MS.busy) return this.#poll()
    this.#unwatch()
    this.#pollAfter(POLL_MS.busy)
  }

  #poll(): void {
    if (this.#isClosed) return
    const offset = this.#readOffset
    const hasMore = this.#share.spend(() => this.#readAndFreeSpace())
    if (this.#isClosed) return
    this.#polledAtMs = this.#clock.nowMs()
    this.#logSkipped(WARNING_PAUSE_MS)
    const { pauseMs } = this.#share
    if (hasMore || pauseMs > 0) {
      this.#unwatch()
      this.#pollAfter(pauseMs)
    } else if (this.#canWatch && this.#watcher === undefined) {
      if (this.#readOffset === offset) this.#watch() // one more poll finds what was written just before
      this.#pollAfter(POLL_MS.busy)
    } else if (this.#canWatch && !this.#isKept && !this.#hasFailed)
      this.#pollAfter(POLL_MS.watched, POLL_MS.watched)
    else this.#pollAfter(POLL_MS.max)
  }

  #pollAfter(pauseMs: number, pauseMsMax = POLL_MS.max): void {
    this.#timer?.cancel()
    this.#timer = this.#clock.after(Math.min(pauseMs, pauseMsMax), () => this.#poll())
  }

  /**
   * Does the work of one poll: reads new lines, saves their time, and frees and reserves disk space. An
   * error is logged, and the next poll tries again.
   * @returns true if there is more to read now
   */
  #readAndFreeSpace(): boolean {
    try {
      const hasMore = this.#read()
      if (!hasMore && this.#isFinishing) this.#flush()
      if (this.#isClosed) return false // `onLine` called `close`
      try {
        if (this.#isTruncated || this.#times.count === 0) this.#times.restart()
        this.#isTruncated = false
        this.#freeSpace()
        this.#saveTime()
      } finally {
        this.#reserveSpace() // on a full disk, the other two fail
      }
      this.#hasFailed = false
      this.#hasCaughtUp ||= !hasMore
      return hasMore
    } catch (failure) {
      if (!this.#hasFailed) this.#log.warn({ path: this.#path, error: messageOf(failure) }, CANNOT_READ)
      this.#hasFailed = true
      return false
    }
  }

  #flush(): void {
    this.#isFinishing = false
    for (const line of this.#splitter.flush()) this.#onLine?.(line)
    this.#endsLine = true
  }

  #read(): boolean {
    const { size } = fstatSync(this.#fd)
    if (size < this.#readOffset || this.#haveLastBytesChanged()) {
      for (const line of this.#splitter.flush()) this.#onLine?.(line)
      this.#readOffset = 0
      this.#isTruncated = true
      this.#lastBytes = Buffer.alloc(0)
      this.#reservedEnd = this.#holeBytes = 0
      this.#reserveAfter = -1
    }
    if (size - this.#readOffset > UNREAD_BYTES_MAX) this.#skipToLastLines(size)
    const limit = this.#readOffset + Math.min(READ_BYTES_MAX, this.#maxBytes / 8)
    const linesMax = this.#lineCount + READ_LINES_MAX
    while (this.#readOffset < limit && this.#lineCount < linesMax) {
      const bytes = readSync(this.#fd, BUFFER, 0, BUFFER.length, this.#readOffset)
      if (bytes === 0) return false
      const dataOffset =
        BUFFER[0] === 0 ? skipHole(this.#fd, this.#readOffset, fstatSync(this.#fd).size) : 0
      if (dataOffset > this.#readOffset) {
        this.#readOffset = dataOffset
        this.#lastBytes = Buffer.alloc(0)
        continue
      }
      this.#readOffset += bytes
      const chunk = BUFFER.subarray(0, bytes)
      this.#lastBytes = Buffer.from(chunk.subarray(-COMPARED_BYTES))
      if (this.#onLine === undefined) this.#splitter.skip(chunk)
      else
        for (const line of this.#splitter.push(chunk)) {
          this.#onLine(line)
          this.#lineCount++
        }
      if (this.#isClosed) return false // `onLine` called `close`
    }
    return true
  }

  #haveLastBytesChanged(): boolean {
    const { length } = this.#lastBytes
    if (length === 0) return false
    readSync(this.#fd, BUFFER, 0, length, this.#readOffset - length)
    return this.#lastBytes.some((byte, index) => BUFFER[index] !== byte && BUFFER[index] !== 0) // 0: deleted
  }

  get #reportedOffset(): number {
    return this.#readOffset - this.#splitter.pendingBytes
  }

  /** Records when the last lines were written. That can be long ago, if no agent was running. */
  #saveTime(): void {
    const offset = this.#reportedOffset
    if (offset > this.#times.end) {
      // The user of a service can set the mtime of its log, but not the ctime. The agent's own start changes the ctime.
      const { mtimeMs, ctimeMs, uid } = fstatSync(this.#fd)
      const mayBeForged = this.#hasCaughtUp && uid !== process.geteuid?.()
      const atMs = mayBeForged ? ctimeMs : Math.min(mtimeMs, ctimeMs)
      for (const end of [...this.#lineEndsBefore(offset), offset]) this.#times.append(end, atMs)
    }
    if (this.#endsLine) this.#times.endLine()
    this.#endsLine = false
  }

  /** Divides skipped lines into several records, because readers and the deletion take whole records. */
  #lineEndsBefore(offset: number): number[] {
    const count = Math.min(
      SKIPPED_RECORDS_MAX,
      Math.floor((offset - this.#times.end) / READ_BYTES_MAX) - 1,
    )
    return Array.from({ length: Math.max(0, count) }).flatMap((_, index) => {
      const from = offset - (count - index) * READ_BYTES_MAX
      return this.#lineEndAfter(from) ?? []
    })
  }

  #lineEndAfter(from: number): number | undefined {
    const index = BUFFER.subarray(0, readSync(this.#fd, BUFFER, 0, LINE_BYTES_MAX, from)).indexOf('\n')
    return index < 0 ? undefined : from + index + 1
  }

  #freeSpace(): void {
    const offset = this.#reportedOffset
    const isNearLastCheck = Math.abs(offset - this.#offsetAtLastCheck) < this.#maxBytes / 4
    if (this.#isAllocating || (isNearLastCheck && !this.#isKept)) return
    this.#isKept = false
    const { blocks, size } = fstatSync(this.#fd)
    this.#offsetAtLastCheck = offset
    const bytesOnDisk = blocks * 512 + this.#times.bytes // stat(2) counts 512-byte blocks
    if (bytesOnDisk <= this.#maxBytes * 0.75) return // the next check is a quarter later
    if (this.#canPunch && size < FILE_BYTES_MAX) return this.#deleteOlderHalf()
    if (size !== offset) return // unread lines would be lost
    this.#isKept = this.#mustWaitWithRewrite(size)
    if (this.#isKept) return
    if (size < FILE_BYTES_MAX) this.#rewriteNewest(size)
    else ftruncateSync(this.#fd, 0)
  }

  /**
   * True if `#rewriteNewest` must wait, because it would drop lines that a sink has not confirmed. The
   * wait ends at the latest when the log is larger than `bytesMax` (see `KeptLines`).
   */
  #mustWaitWithRewrite(size: number): boolean {
    const kept = this.#keptLines?.(this.#path, this.#times.generation)
    if (kept === undefined || size - this.#times.begin > kept.bytesMax) return false
    return Math.max(kept.from, this.#times.begin) < this.#rewriteBegin(size)
  }

  #rewriteBegin(size: number): number {
    return this.#times.offsetFrom(size - Math.min(this.#maxBytes / 2, REWRITTEN_BYTES_MAX))
  }

  /** Empties the file, and writes its newest lines again at their old place. */
  #rewriteNewest(size: number): void {
    const begin = this.#rewriteBegin(size)
    const newest = Buffer.alloc(size - begin)
    readSync(this.#fd, newest, 0, newest.length, begin)
    ftruncateSync(this.#fd, 0)
    ftruncateSync(this.#fd, size)
    this.#reservedEnd = 0
    writeSync(this.#fd, newest, 0, newest.length, begin)
    this.#times.removeBefore(begin)
  }

  #deleteOlderHalf(): void {
    const oldest = Math.max(this.#times.begin, this.#holeBytes)
    const { end } = this.#times
    const middle = this.#times.offsetFrom(Math.max((oldest + end) / 2, end - this.#maxBytes))
    const begin = Math.min(middle, this.#keptFrom())
    // Each deletion copies the times and starts a process, so it must be worth that.
    this.#isKept = begin < middle
    if (this.#isKept && begin - oldest < (end - oldest) / 16) return
    this.#punchHole(begin)
    this.#times.removeBefore(begin) // fails if the disk is full, so the hole comes first
  }

  /**
   * Returns the offset of the oldest line that must be kept for a sink. If the unconfirmed lines exceed
   * `bytesMax`, only the newest 7/8 of that limit are kept.
   */
  #keptFrom(): number {
    const kept = this.#keptLines?.(this.#path, this.#times.generation)
    if (kept === undefined) return Number.POSITIVE_INFINITY
    const { begin, end } = this.#times
    if (end - Math.max(kept.from, begin) <= kept.bytesMax) return this.#times.offsetUpTo(kept.from)
    return this.#times.offsetFrom(end - (kept.bytesMax * 7) / 8)
  }

  #punchHole(end: number, onFreed?: () => void): void {
    const bytes = wholeBlocks(end)
    if (bytes <= this.#holeBytes) return
    this.#holeBytes = bytes
    this.#fallocate('--punch-hole', 0, bytes, hasSucceeded => {
      this.#canPunch = hasSucceeded
      if (hasSucceeded) onFreed?.()
      this.#offsetAtLastCheck = Number.NEGATIVE_INFINITY // so that the next poll checks again
    })
  }

  #reserveSpace(): void {
    const stepBytes = wholeBlocks(Math.min(RESERVE_STEP_BYTES_MAX, this.#maxBytes / 16))
    const end = this.#readOffset
    // HAProxy and the agent have no `onLine`. They work on if they cannot write, but a sink would lack lines.
    const isNeeded = this.#onLine ?? this.#keptLines?.(this.#path, this.#times.generation)
    if (isNeeded === undefined || stepBytes === 0 || this.#isAllocating) return
    if (this.#reserveForTimes(stepBytes)) return
    if (this.#reservedEnd - end > stepBytes || end <= this.#reserveAfter) return
    const begin = Math.max(this.#reservedEnd, wholeBlocks(end))
    const wantedBytes = this.#reservedEnd === 0 ? 2 * stepBytes : stepBytes
    // Other files may have taken some of the blocks that old lines have just given.
    const freeBytes = this.#freeBytes()
    const bytes = freeBytes < stepBytes / 8 ? wantedBytes : Math.min(wantedBytes, freeBytes)
    this.#fallocate('--keep-size', begin, bytes, hasSucceeded => {
      this.#reservedEnd = hasSucceeded ? begin + bytes : Math.max(begin, 1)
      this.#offsetAtLastCheck = Number.NEGATIVE_INFINITY // the reserved blocks count, too
      if (hasSucceeded) return
      const isFull = this.#freeBytes() < 2 * wantedBytes
      if (isFull) this.#makeRoom(stepBytes, this.#reservedEnd - this.#readOffset < stepBytes / 2)
      // If the disk is not full, the file system probably cannot reserve space.
      if (!this.#isAllocating) this.#reserveAfter = isFull ? end : end + this.#maxBytes
    })
  }

  /**
   * Reserves disk space for the `.times` file, if the log has a sink. A line is shipped only after its
   * time is recorded, so that must also work on a full disk.
   * @returns true if a reservation has begun
   */
  #reserveForTimes(stepBytes: number): boolean {
    const times = this.#times
    const bytes = Math.max(BLOCK_BYTES, stepBytes / 8)
    if (times.reservedBytes - times.bytes > bytes / 2) return false
    if (this.#keptLines?.(this.#path, times.generation) === undefined) return false
    const begin = times.bytes
    times.reservedBytes = begin + bytes // also after a failure, so that the log gets its turn
    const onEnd = (hasSucceeded: boolean) => {
      if (!hasSucceeded && this.#freeBytes() < 2 * bytes) this.#makeRoom(stepBytes, false)
    }
    this.#fallocate('--keep-size', begin, bytes, onEnd, timesPath(this.#path))
    return true
  }

  /**
   * Deletes the oldest lines to free space on a full disk.
   * @param isUrgent if true, even lines that a sink has not confirmed may be deleted
   */
  #makeRoom(bytes: number, isUrgent: boolean): void {
    if (!this.#canPunch) return
    const kept = this.#keptLines?.(this.#path, this.#times.generation)
    const oldest = Math.max(this.#holeBytes, wholeBlocks(this.#times.begin))
    const end = Math.min(oldest + bytes, this.#reportedOffset)
    if (kept === undefined) return this.#punchHole(end)
    const hasShippedLines = kept.from - oldest >= bytes / 4
    this.#punchHole(isUrgent && !hasShippedLines ? end : Math.min(end, kept.from), () => {
      try {
        // Else the times would use up the reserve of the log.
        this.#times.removeBefore(this.#times.offsetUpTo(this.#holeBytes))
      } catch {
        // Another file has taken the space. The next hole tries again.
      }
    })
  }

  /** Returns the free space on the log's file system, or infinity if the log file is gone. */
  #freeBytes(): number {
    try {
      const { bavail, bsize } = statfsSync(this.#path)
      return wholeBlocks(bavail * bsize)
    } catch {
      return Number.POSITIVE_INFINITY
    }
  }

  #fallocate(
    mode: string,
    offset: number,
    bytes: number,
    onEnd: (hasSucceeded: boolean) => void,
    path = this.#path,
  ): void {
    this.#isAllocating = true
    const args = [mode, '--offset', String(offset), '--length', String(bytes), path]
    const run = () =>
      new Promise<number | null>(resolve => {
        if (this.#isClosed) return resolve(null)
        spawn('fallocate', args, { stdio: 'ignore' })
          .on('error', () => undefined) // `close` follows
          .once('close', resolve)
      })
    const end = (status: number | null) => {
      this.#isAllocating = false
      if (this.#isClosed) return
      this.#share.spend(() => onEnd(status === 0))
      if (this.#share.pauseMs === 0) this.#poll()
      else this.#pollAfter(this.#share.pauseMs)
    }
    void allocations.run(run).then(end, () => end(null))
  }
}

function wholeBlocks(bytes: number): number {
  return Math.floor(bytes / BLOCK_BYTES) * BLOCK_BYTES
}

/** Deletes a log and its `.times` file. */
export function deleteLog(path: string): void {
  for (const each of [path, timesPath(path)]) rmSync(each, { force: true })
}

/** Returns the path of the file with the times of a log's lines. */
export function timesPath(path: string): string {
  return `${path}.times`
}
