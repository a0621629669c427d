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

/**
 * The maximum number of bytes to read before yielding to the event loop. Reading this much takes about
 * 0.1 ms.
 */
const READ_BYTES_MAX = 256 * 1024
/** The maximum number of lines to copy to the agent's log before yielding to the event loop. */
const READ_LINES_MAX = 2_000
/**
 * The number of lines that `readRemainingLines` reports after a service has exited. If there are more, it skips
 * ahead to the end of the log.
 */
const FINISH_LINES_MAX = 100_000
/**
 * If more bytes than this are unread, `LogTail` skips ahead to the last lines, because a service could
 * otherwise fill the disk faster than its lines are reported. The skipped lines stay in the log file.
 */
const UNREAD_BYTES_MAX = 4 * 2 ** 20
/**
 * How much of the end of the log is still reported when `LogTail` skips ahead. The last lines are
 * usually the ones that explain a crash.
 */
const LAST_BYTES = 32 * 1024
/**
 * The maximum number of timestamp records to write for skipped lines. Each record covers about
 * `READ_BYTES_MAX` bytes.
 */
const SKIPPED_RECORDS_MAX = 64
/**
 * The intervals between polls of the log file.
 * - `busy`: if a service writes again within this time, the file is polled instead of watched, so that
 *   the agent doesn't wake up for every write.
 * - `max`: the longest interval while there is pending work, or while the file isn't watched.
 * - `watched`: the interval for a watched file, which is still polled because inotify doesn't work on
 *   all file systems.
 */
const POLL_MS = { busy: 25, max: 250, watched: 5_000 }
/**
 * Disk space is reserved beyond the end of the log in steps of at most this many bytes, so that the
 * service can still write when the disk is full. Between one and two steps are kept in reserve.
 */
const RESERVE_STEP_BYTES_MAX = 512 * 1024
/**
 * The file is emptied when it reaches this length, because ext4 limits a file to 16 TiB. The length
 * includes the holes that deleted lines leave.
 */
const FILE_BYTES_MAX = 8 * 2 ** 40
const WARNING_PAUSE_MS = 60_000
/**
 * Limits how many `fallocate` processes run at once. Each fork briefly blocks the agent, so 100 new
 * logs must not all fork at the same time.
 */
const allocations = new JobQueue(2)
const COMPARED_BYTES = 64
const REWRITTEN_BYTES_MAX = 4 * 2 ** 20
/** The read buffer that all logs share. Sharing is safe because reads are synchronous. */
const BUFFER = Buffer.alloc(64 * 1024)
const TOO_FAST =
  'a service is logging too fast for the agent to copy every line; muster logs still shows all lines'
const CANNOT_READ =
  "cannot read a service's log or write to the log directory; trying again. The service can still write its log"

/**
 * Returns which part of a log must be kept because a sink hasn't confirmed it yet, or undefined if the
 * log has no sink.
 * - `from`: the offset that the slowest sink has reached.
 * - `shippedEnd`: the offset that the fastest sink has reached.
 * - `bytesMax`: the maximum number of bytes to keep for sinks.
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
 * Follows a service's log file, reports each line, and records the lines' timestamps for `muster logs`.
 * If the file grows too large, the oldest lines that have been reported are deleted. Lines that a sink
 * hasn't confirmed are kept longer.
 *
 * A `TimeShare` limits how much of the agent's time each log can use.
 *
 * After a restart, the agent continues after the last line that has a timestamp. If the agent is killed
 * before it saves a timestamp, some lines are reported twice, but none are lost.
 *
 * Lines are deleted by punching a hole in the file (see fallocate(2)). The file keeps its length, so
 * all offsets stay valid. If the file system doesn't support holes, the file is instead rewritten once
 * all lines have been read, and a line that the service writes at that moment can be lost.
 *
 * Some space is reserved beyond the end of the file, so that the service can still write when the disk
 * is full. The oldest lines are then deleted to make room for new ones (docs/decisions/0019).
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
  /**
   * After a reservation of disk space has failed, the next attempt waits until the file is longer than
   * this many bytes.
   */
  #reserveAfter = -1
  #isClosed = false
  #hasFailed = false
  readonly #share: TimeShare
  #polledAtMs = 0
  #canWatch: boolean
  #isFinishing = false
  /** True once the agent has read all the lines that the service wrote while no agent was running. */
  #hasCaughtUp = false
  /**
   * The number of skipped bytes that no warning has mentioned yet, and the time of the last warning.
   */
  #skipped = { bytes: 0, loggedAtMs: Number.NEGATIVE_INFINITY }
  /** True while old lines that are due for deletion are kept, because a sink hasn't confirmed them. */
  #isKeptForSink = false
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
   * Opens or creates the log file at `path`, and starts following it.
   * @param maxBytes the maximum disk space that the log may use
   * @param onLine called for each line. Omit it for a very busy log, in which case `LogTail` only
   *   records timestamps and limits the file's size
   */
  constructor(path: string, maxBytes: number, deps: TailDeps, onLine?: (line: string) => void) {
    this.#path = path
    this.#maxBytes = maxBytes
    this.#clock = deps.clock
    this.#log = deps.log
    this.#keptLines = deps.keptLines
    this.#onLine = onLine
    this.#fd = openSync(path, constants.O_RDWR | constants.O_CREAT, 0o600)
    this.#times = new LogTimes(timesFilePath(path), 'r+')
    this.#readOffset = Math.max(0, this.#times.end)
    // After a power failure, a sink may have received lines that the file has since lost. A line's ID
    // contains its offset, so new lines at the same offsets would reuse the IDs of those lost lines.
    const shippedEnd = this.#keptLines?.(path, this.#times.generation)?.shippedEnd ?? 0
    // If the file has lost lines that were already shipped, set the read offset beyond its end. The
    // next read then treats the file as truncated, so new lines don't reuse the lost lines' IDs.
    if (shippedEnd > fstatSync(this.#fd).size) this.#readOffset = shippedEnd
    this.#share = new TimeShare(deps.clock)
    this.#canWatch = onLine !== undefined
    this.#watchFile()
    this.#poll()
  }

  /** Reports the remaining lines, even if the last line doesn't end with a newline. */
  readRemainingLines(): void {
    if (this.#isClosed) return
    this.#isFinishing = true
    const { size } = fstatSync(this.#fd) // Stop at the current size, because a child process may keep writing.
    const linesMax = this.#lineCount + FINISH_LINES_MAX
    // Read everything synchronously, because the caller may call `close` right afterwards.
    while (this.#readAndFreeSpace() && this.#readOffset < size)
      if (this.#lineCount > linesMax) this.#skipToLastLines(size)
    this.#poll()
  }

  /** Stops following the log and closes its files. Calling it again has no effect. */
  close(): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.#logSkippedBytes(0)
    this.#watcher?.close()
    this.#timer?.cancel()
    closeSync(this.#fd)
    this.#times[Symbol.dispose]()
  }

  #skipToLastLines(size: number): void {
    const from = size - LAST_BYTES
    if (from <= this.#readOffset) return
    const offset = this.#findLineEndAfter(from) ?? from
    if (this.#onLine !== undefined) this.#skipped.bytes += offset - this.#reportedOffset
    this.#splitter.flush()
    this.#readOffset = offset
    this.#lastBytes = Buffer.alloc(0)
  }

  #logSkippedBytes(pauseMs: number): void {
    const { bytes, loggedAtMs } = this.#skipped
    if (bytes === 0 || this.#clock.nowMs() < loggedAtMs + pauseMs) return
    this.#log.warn({ path: this.#path, bytes }, TOO_FAST)
    this.#skipped = { bytes: 0, loggedAtMs: this.#clock.nowMs() }
  }

  #watchFile(): void {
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
    const hasMore = this.#share.runAndChargeTime(() => this.#readAndFreeSpace())
    if (this.#isClosed) return
    this.#polledAtMs = this.#clock.nowMs()
    this.#logSkippedBytes(WARNING_PAUSE_MS)
    const { pauseMs } = this.#share
    if (hasMore || pauseMs > 0) {
      this.#unwatch()
      this.#pollAfter(pauseMs)
    } else if (this.#canWatch && this.#watcher === undefined) {
      // Only go back to watching the file if this poll found nothing new. The next poll picks up
      // anything that was written before the watch began.
      if (this.#readOffset === offset) this.#watchFile()
      this.#pollAfter(POLL_MS.busy)
    } else if (this.#canWatch && !this.#isKeptForSink && !this.#hasFailed)
      this.#pollAfter(POLL_MS.watched, POLL_MS.watched)
    else this.#pollAfter(POLL_MS.max)
  }

  #pollAfter(pauseMs: number, pauseMsMax = POLL_MS.max): void {
    this.#timer?.cancel()
    this.#timer = this.#clock.after(Math.min(pauseMs, pauseMsMax), () => this.#poll())
  }

  /**
   * Does the work of one poll: reads new lines, saves their timestamp, and frees and reserves disk
   * space. Errors are only logged, because the next poll tries again.
   * @returns true if there is more to read right away
   */
  #readAndFreeSpace(): boolean {
    try {
      const hasMore = this.#read()
      if (!hasMore && this.#isFinishing) this.#flush()
      if (this.#isClosed) return false // `onLine` called `close`
      try {
        if (this.#isTruncated || this.#times.count === 0) this.#times.startNewGeneration()
        this.#isTruncated = false
        this.#freeSpace()
        this.#saveTimestamp()
      } finally {
        this.#reserveSpace() // Runs even if the steps above failed because the disk is full.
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
    // A byte that has become 0 doesn't count as changed, because the lines that the agent deletes read
    // as zeros.
    return this.#lastBytes.some((byte, index) => BUFFER[index] !== byte && BUFFER[index] !== 0)
  }

  get #reportedOffset(): number {
    return this.#readOffset - this.#splitter.pendingBytes
  }

  /**
   * Records when the lines that were just read were written. That may be long ago if no agent was
   * running.
   */
  #saveTimestamp(): void {
    const offset = this.#reportedOffset
    if (offset > this.#times.end) {
      // Prefer the file's ctime, because a service can forge the mtime of its log. For lines that were
      // written before this agent started, use the mtime anyway, because starting the agent changes the
      // ctime.
      const { mtimeMs, ctimeMs, uid } = fstatSync(this.#fd)
      const mayBeForged = this.#hasCaughtUp && uid !== process.geteuid?.()
      const atMs = mayBeForged ? ctimeMs : Math.min(mtimeMs, ctimeMs)
      for (const end of [...this.#findRecordBoundaries(offset), offset]) this.#times.append(end, atMs)
    }
    if (this.#endsLine) this.#times.endLine()
    this.#endsLine = false
  }

  /**
   * Returns the offsets, each at the end of a line, at which to split a large block of skipped output.
   * Each piece gets its own record in the `.times` file, because the lines that one record covers can
   * only be read or deleted together.
   */
  #findRecordBoundaries(offset: number): number[] {
    const count = Math.min(
      SKIPPED_RECORDS_MAX,
      Math.floor((offset - this.#times.end) / READ_BYTES_MAX) - 1,
    )
    return Array.from({ length: Math.max(0, count) }).flatMap((_, index) => {
      const from = offset - (count - index) * READ_BYTES_MAX
      return this.#findLineEndAfter(from) ?? []
    })
  }

  #findLineEndAfter(from: number): number | undefined {
    const index = BUFFER.subarray(0, readSync(this.#fd, BUFFER, 0, LINE_BYTES_MAX, from)).indexOf('\n')
    return index < 0 ? undefined : from + index + 1
  }

  #freeSpace(): void {
    const offset = this.#reportedOffset
    const isNearLastCheck = Math.abs(offset - this.#offsetAtLastCheck) < this.#maxBytes / 4
    if (this.#isAllocating || (isNearLastCheck && !this.#isKeptForSink)) return
    this.#isKeptForSink = false
    const { blocks, size } = fstatSync(this.#fd)
    this.#offsetAtLastCheck = offset
    const bytesOnDisk = blocks * 512 + this.#times.bytes // stat(2) counts 512-byte blocks
    if (bytesOnDisk <= this.#maxBytes * 0.75) return // The log can grow by another 25% before the next check.
    if (this.#canPunch && size < FILE_BYTES_MAX) return this.#deleteOlderHalf()
    if (size !== offset) return // Rewriting the file now would lose unread lines.
    this.#isKeptForSink = this.#mustPostponeRewrite(size)
    if (this.#isKeptForSink) return
    if (size < FILE_BYTES_MAX) this.#rewriteNewestLines(size)
    else ftruncateSync(this.#fd, 0)
  }

  /**
   * Returns true if `#rewriteNewestLines` must be postponed, because it would drop lines that a sink hasn't
   * confirmed. Once the log is larger than `bytesMax` (see `KeptLines`), the rewrite goes ahead anyway.
   */
  #mustPostponeRewrite(size: number): boolean {
    const kept = this.#keptLines?.(this.#path, this.#times.generation)
    if (kept === undefined || size - this.#times.begin > kept.bytesMax) return false
    return Math.max(kept.from, this.#times.begin) < this.#findRewriteOffset(size)
  }

  #findRewriteOffset(size: number): number {
    return this.#times.roundUpToRecord(size - Math.min(this.#maxBytes / 2, REWRITTEN_BYTES_MAX))
  }

  /** Empties the file, and then writes the newest lines back at their original offsets. */
  #rewriteNewestLines(size: number): void {
    const begin = this.#findRewriteOffset(size)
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
    const middle = this.#times.roundUpToRecord(Math.max((oldest + end) / 2, end - this.#maxBytes))
    const begin = Math.min(middle, this.#findOldestKeptOffset())
    // If a sink still needs some of the older half, only the lines before `begin` can be deleted. Wait
    // until they make up at least 1/16 of the log, because each deletion copies the `.times` file and
    // spawns a process.
    this.#isKeptForSink = begin < middle
    if (this.#isKeptForSink && begin - oldest < (end - oldest) / 16) return
    this.#punchHole(begin)
    this.#times.removeBefore(begin) // This fails on a full disk, so the hole is punched first.
  }

  /**
   * Returns the offset of the oldest line that must be kept because a log sink hasn't confirmed it yet.
   * If the unconfirmed lines exceed `bytesMax`, only the newest are kept, up to 7/8 of that limit.
   */
  #findOldestKeptOffset(): number {
    const kept = this.#keptLines?.(this.#path, this.#times.generation)
    if (kept === undefined) return Number.POSITIVE_INFINITY
    const { begin, end } = this.#times
    if (end - Math.max(kept.from, begin) <= kept.bytesMax)
      return this.#times.roundDownToRecord(kept.from)
    return this.#times.roundUpToRecord(end - (kept.bytesMax * 7) / 8)
  }

  #punchHole(end: number, onFreed?: () => void): void {
    const bytes = roundDownToBlock(end)
    if (bytes <= this.#holeBytes) return
    this.#holeBytes = bytes
    this.#fallocate('--punch-hole', 0, bytes, hasSucceeded => {
      this.#canPunch = hasSucceeded
      if (hasSucceeded) onFreed?.()
      this.#offsetAtLastCheck = Number.NEGATIVE_INFINITY // Makes the next poll check the disk usage again.
    })
  }

  #reserveSpace(): void {
    const stepBytes = roundDownToBlock(Math.min(RESERVE_STEP_BYTES_MAX, this.#maxBytes / 16))
    const end = this.#readOffset
    // Always reserve space for a service's log (a log with an `onLine` callback). HAProxy and the agent
    // keep working if they can't write their logs, so only reserve space for those logs if they are
    // shipped to a sink, which would otherwise miss lines.
    const isNeeded = this.#onLine ?? this.#keptLines?.(this.#path, this.#times.generation)
    if (isNeeded === undefined || stepBytes === 0 || this.#isAllocating) return
    if (this.#reserveTimesFileSpace(stepBytes)) return
    if (this.#reservedEnd - end > stepBytes || end <= this.#reserveAfter) return
    const begin = Math.max(this.#reservedEnd, roundDownToBlock(end))
    const wantedBytes = this.#reservedEnd === 0 ? 2 * stepBytes : stepBytes
    // Ask for no more than is free, because other files may have taken some of the blocks that were
    // just freed by deleting old lines.
    const freeBytes = this.#readFreeBytes()
    const bytes = freeBytes < stepBytes / 8 ? wantedBytes : Math.min(wantedBytes, freeBytes)
    this.#fallocate('--keep-size', begin, bytes, hasSucceeded => {
      this.#reservedEnd = hasSucceeded ? begin + bytes : Math.max(begin, 1)
      // Make the next poll check the disk usage again, because reserved blocks count toward it.
      this.#offsetAtLastCheck = Number.NEGATIVE_INFINITY
      if (hasSucceeded) return
      const isFull = this.#readFreeBytes() < 2 * wantedBytes
      if (isFull) this.#makeRoom(stepBytes, this.#reservedEnd - this.#readOffset < stepBytes / 2)
      // If `fallocate` failed although the disk isn't full, the file system probably doesn't support
      // it. In that case, don't try again until the log has grown by another `#maxBytes`.
      if (!this.#isAllocating) this.#reserveAfter = isFull ? end : end + this.#maxBytes
    })
  }

  /**
   * Reserves disk space for the `.times` file if the log has a sink. A line is only shipped once its
   * timestamp is recorded, so recording it must also work on a full disk.
   * @returns true if a reservation was started
   */
  #reserveTimesFileSpace(stepBytes: number): boolean {
    const times = this.#times
    const bytes = Math.max(BLOCK_BYTES, stepBytes / 8)
    if (times.reservedBytes - times.bytes > bytes / 2) return false
    if (this.#keptLines?.(this.#path, times.generation) === undefined) return false
    const begin = times.bytes
    // Count the space as reserved even if `fallocate` fails. Otherwise every poll would retry this
    // reservation, and never get to reserving space for the log itself.
    times.reservedBytes = begin + bytes
    const onEnd = (hasSucceeded: boolean) => {
      if (!hasSucceeded && this.#readFreeBytes() < 2 * bytes) this.#makeRoom(stepBytes, false)
    }
    this.#fallocate('--keep-size', begin, bytes, onEnd, timesFilePath(this.#path))
    return true
  }

  /**
   * Deletes the oldest lines to free space on a full disk.
   * @param isUrgent if true, even lines that a sink has not confirmed may be deleted
   */
  #makeRoom(bytes: number, isUrgent: boolean): void {
    if (!this.#canPunch) return
    const kept = this.#keptLines?.(this.#path, this.#times.generation)
    const oldest = Math.max(this.#holeBytes, roundDownToBlock(this.#times.begin))
    const end = Math.min(oldest + bytes, this.#reportedOffset)
    if (kept === undefined) return this.#punchHole(end)
    const hasShippedLines = kept.from - oldest >= bytes / 4
    this.#punchHole(isUrgent && !hasShippedLines ? end : Math.min(end, kept.from), () => {
      try {
        // Shrink the `.times` file too, or it would use up the space meant for the log.
        this.#times.removeBefore(this.#times.roundDownToRecord(this.#holeBytes))
      } catch {
        // Another file took the freed space. This is retried after the next hole is punched.
      }
    })
  }

  /** Returns the free space on the log's file system, or infinity if the log file is gone. */
  #readFreeBytes(): number {
    try {
      const { bavail, bsize } = statfsSync(this.#path)
      return roundDownToBlock(bavail * bsize)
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
          .on('error', () => undefined) // The `close` event is emitted after an error too.
          .once('close', resolve)
      })
    const end = (status: number | null) => {
      this.#isAllocating = false
      if (this.#isClosed) return
      this.#share.runAndChargeTime(() => onEnd(status === 0))
      if (this.#share.pauseMs === 0) this.#poll()
      else this.#pollAfter(this.#share.pauseMs)
    }
    void allocations.run(run).then(end, () => end(null))
  }
}

function roundDownToBlock(bytes: number): number {
  return Math.floor(bytes / BLOCK_BYTES) * BLOCK_BYTES
}

/** Deletes a log and its `.times` file. */
export function deleteLog(path: string): void {
  for (const each of [path, timesFilePath(path)]) rmSync(each, { force: true })
}

/** Returns the path of the file that stores the timestamps of a log's lines. */
export function timesFilePath(path: string): string {
  return `${path}.times`
}
