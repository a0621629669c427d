import { access, type FileHandle, open, rm, truncate } from 'node:fs/promises'
import { makeDirectory, syncDirectory } from '../../tools/index.ts'
import { encodeLine } from '../line.ts'
import type { Pools } from '../pools.ts'
import type { LoadedEventLog } from './loading.ts'
import { type Segment, segmentPath } from './segments.ts'

/** Opens a file for appending. @param isNew if true, the file must not exist yet */
export type OpenFile = (path: string, isNew: boolean) => Promise<FileHandle>

export const openFile: OpenFile = (path, isNew) => open(path, isNew ? 'ax' : 'a', 0o600)

/**
 * A full event log usually has at least this many segments, so deleting the oldest loses little.
 */
const SEGMENTS_MIN = 16
/** The maximum size of a segment. Reading a segment of this size takes about 20 ms. */
const SEGMENT_BYTES_MAX = 4 * 1024 * 1024

export interface EventLogConfig {
  /** Created with mode 0700 if it is missing. Each event log needs its own directory. */
  readonly directory: string
  /**
   * The size limit on disk. The oldest records are deleted to stay below it. With large snapshots, the
   * event log can still exceed the limit.
   */
  readonly maxBytes: number
}

/**
 * Appends records to the newest segment, and starts new segments. Throws the system's errors.
 * Call `abandon` after an error: it removes incomplete records from the end of the file.
 */
export class SegmentWriter {
  readonly #config: EventLogConfig
  readonly #open: OpenFile
  readonly #segmentBytes: number
  #segments: Segment[] = []
  #file: FileHandle | undefined
  #snapshotBytes = 0

  constructor(config: EventLogConfig, open: OpenFile) {
    this.#config = config
    this.#open = open
    this.#segmentBytes = Math.min(SEGMENT_BYTES_MAX, Math.floor(config.maxBytes / SEGMENTS_MIN))
  }

  /** Sorted from old to new. */
  get segments(): readonly Segment[] {
    return this.#segments
  }

  /** Continues the newest segment on the disk. Sets `segments` even if it throws. */
  async continueFrom(loaded: LoadedEventLog): Promise<void> {
    const { segments, snapshotBytes, incompleteBytes, readError } = loaded
    this.#segments = [...segments]
    this.#snapshotBytes = snapshotBytes
    const last = segments.at(-1)
    if (last === undefined || readError !== undefined) return
    if (incompleteBytes > 0) await truncate(last.path, last.bytes)
    this.#file = await this.#open(last.path, false)
  }

  needsNewSegment(bytes: number): boolean {
    return this.#file === undefined || this.bytesLeft() < bytes
  }

  /**
   * Returns the free space in the newest segment. It is infinite while the segment has only its
   * snapshot, so that the first record always fits.
   */
  bytesLeft(): number {
    const last = this.#segments.at(-1)
    const hasRecords = last !== undefined && last.bytes > this.#snapshotBytes
    return hasRecords
      ? this.#segmentBytesMax(this.#snapshotBytes) - last.bytes
      : Number.POSITIVE_INFINITY
  }

  /**
   * Starts a new segment with a snapshot, and closes the previous one.
   * @param firstIndex index of the next record
   * @param at time of the last record before the snapshot
   */
  async startSegment(firstIndex: number, at: number, pools: Pools): Promise<void> {
    const { directory } = this.#config
    const path = segmentPath(directory, firstIndex)
    const snapshot = this.#encodeSnapshot(firstIndex - 1, at, pools)
    await makeDirectory(directory, 0o700) // the directory may have been deleted
    await this.#removeOldest(this.#segmentBytesMax(snapshot.length))
    const file = await this.#open(path, true)
    try {
      await file.appendFile(snapshot)
      await syncDirectory(directory)
    } catch (failure) {
      await file.close()
      await rm(path, { force: true })
      throw failure
    }
    const previousFile = this.#file
    this.#file = file
    this.#segments.push({ path, firstIndex, bytes: snapshot.length, minAt: at, maxAt: at })
    this.#snapshotBytes = snapshot.length
    await closeSynced(previousFile)
  }

  /** Appends lines to the newest segment. After an error, some of the bytes may be in the file. */
  async append(bytes: Buffer, minAt: number, maxAt: number): Promise<void> {
    const last = this.#segments.at(-1)
    if (this.#file === undefined || last === undefined) throw new Error('there is no segment')
    await this.#file.appendFile(bytes)
    last.bytes += bytes.length
    last.minAt = Math.min(last.minAt, minAt)
    last.maxAt = Math.max(last.maxAt, maxAt)
  }

  /** Writes the data to the disk. Also throws if somebody has deleted or moved the file. */
  async sync(): Promise<void> {
    const last = this.#segments.at(-1)
    if (this.#file === undefined || last === undefined) return
    await this.#file.datasync()
    const isStillNewest = last === this.#segments.at(-1) // if not, `last` may be deleted by now
    if (isStillNewest) await access(last.path)
  }

  /** Stops writing to the newest segment after an error. Never throws. */
  async abandon(): Promise<void> {
    const last = this.#segments.at(-1)
    const file = this.#file
    this.#file = undefined
    // If these calls fail too, the file may end with an incomplete line. Readers skip it.
    await file?.close().catch(() => undefined)
    if (last !== undefined) await truncate(last.path, last.bytes).catch(() => undefined)
  }

  async close(): Promise<void> {
    const file = this.#file
    this.#file = undefined
    await closeSynced(file)
  }

  /**
   * Returns a segment's maximum size. At least half of it is left for records after the
   * snapshot.
   */
  #segmentBytesMax(snapshotBytes: number): number {
    return Math.max(this.#segmentBytes, 2 * snapshotBytes)
  }

  #encodeSnapshot(index: number, at: number, pools: Pools): Buffer {
    const last = this.#segments.at(-1)
    const previous = last === undefined ? {} : { previous: { minAt: last.minAt, maxAt: last.maxAt } }
    const lines = pools
      .snapshot()
      .map(body =>
        encodeLine({ index, at, kind: 'snapshot', ...body, ...(body.part === 1 ? previous : {}) }),
      )
    return Buffer.concat(lines)
  }

  /** Deletes the oldest segments until `maxBytes` leaves room for `neededBytes`. */
  async #removeOldest(neededBytes: number): Promise<void> {
    let total = this.#segments.reduce((sum, segment) => sum + segment.bytes, 0)
    while (total + neededBytes > this.#config.maxBytes) {
      const oldest = this.#segments[0]
      const isInUse = this.#segments.length === 1 && this.#file !== undefined
      if (oldest === undefined || isInUse) return
      await rm(oldest.path, { force: true })
      this.#segments.shift()
      total -= oldest.bytes
    }
  }
}

async function closeSynced(file: FileHandle | undefined): Promise<void> {
  try {
    await file?.datasync()
  } finally {
    await file?.close()
  }
}
