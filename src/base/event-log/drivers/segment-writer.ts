import { access, type FileHandle, open, rm, truncate } from 'node:fs/promises'
import { makeDirectory, syncDirectory } from '../../tools/index.ts'
import { encodeLine } from '../line.ts'
import type { Pools } from '../pools.ts'
import type { LoadedEventLog } from './loading.ts'
import { type Segment, segmentPath } from './segments.ts'

/**
 * Opens a file for appending.
 * @param isNew if true, the file must not exist yet
 */
export type OpenFile = (path: string, isNew: boolean) => Promise<FileHandle>

export const openFile: OpenFile = (path, isNew) => open(path, isNew ? 'ax' : 'a', 0o600)

/**
 * A full event log normally consists of at least this many segments, so that deleting the oldest
 * segment loses only a small part of the history.
 */
const SEGMENTS_MIN = 16
/** The maximum size of a segment. Reading a segment of this size takes about 20 ms. */
const SEGMENT_BYTES_MAX = 4 * 1024 * 1024

export interface EventLogConfig {
  /**
   * The directory of the segment files. It is created with mode 0700 if it is missing. Each event log
   * needs a separate directory.
   */
  readonly directory: string
  /**
   * The size limit on disk. The oldest records are deleted to stay below it, although very large
   * snapshots can still push the event log over the limit.
   */
  readonly maxBytes: number
}

/**
 * Appends records to the newest segment, and starts new segments. Its methods throw on file system
 * errors. After an error, call `abandonSegment` to remove any incomplete record from the end of the file.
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

  /** The segments, oldest first. */
  get segments(): readonly Segment[] {
    return this.#segments
  }

  /** Resumes writing to the newest segment on disk. `segments` is set even if this method throws. */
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
   * Returns the number of bytes that still fit into the newest segment. The result is infinite while
   * the segment contains only its snapshot, so that the first record always fits.
   */
  bytesLeft(): number {
    const last = this.#segments.at(-1)
    const hasRecords = last !== undefined && last.bytes > this.#snapshotBytes
    return hasRecords
      ? this.#segmentBytesMax(this.#snapshotBytes) - last.bytes
      : Number.POSITIVE_INFINITY
  }

  /**
   * Starts a new segment file, which begins with a snapshot of the pools' servers, and closes the
   * previous file.
   * @param firstIndex index of the next record
   * @param at time of the last record before the snapshot
   */
  async startSegment(firstIndex: number, at: number, pools: Pools): Promise<void> {
    const { directory } = this.#config
    const path = segmentPath(directory, firstIndex)
    const snapshot = this.#encodeSnapshot(firstIndex - 1, at, pools)
    await makeDirectory(directory, 0o700) // the directory may have been deleted
    await this.#removeOldestSegments(this.#segmentBytesMax(snapshot.length))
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
    await syncAndClose(previousFile)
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

  /**
   * Flushes the newest segment to disk. Also throws if the file was deleted or moved by another
   * program.
   */
  async sync(): Promise<void> {
    const last = this.#segments.at(-1)
    if (this.#file === undefined || last === undefined) return
    await this.#file.datasync()
    // If a new segment was started during the sync, the writer itself may have deleted `last` to free
    // space. Only check that the file exists if it is still the newest segment.
    const isStillNewest = last === this.#segments.at(-1)
    if (isStillNewest) await access(last.path)
  }

  /** Stops writing to the newest segment after an error. Never throws. */
  async abandonSegment(): Promise<void> {
    const last = this.#segments.at(-1)
    const file = this.#file
    this.#file = undefined
    // If these calls fail too, the file may end with an incomplete line, which readers skip.
    await file?.close().catch(() => undefined)
    if (last !== undefined) await truncate(last.path, last.bytes).catch(() => undefined)
  }

  async close(): Promise<void> {
    const file = this.#file
    this.#file = undefined
    await syncAndClose(file)
  }

  /**
   * Returns the maximum size of a segment file. Each segment begins with a copy of the pools' state,
   * which takes `snapshotBytes`. The limit is at least twice that size, so that at least half of the
   * segment is left for records.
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

  /** Deletes the oldest segments until another `neededBytes` fit within `maxBytes`. */
  async #removeOldestSegments(neededBytes: number): Promise<void> {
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

async function syncAndClose(file: FileHandle | undefined): Promise<void> {
  try {
    await file?.datasync()
  } finally {
    await file?.close()
  }
}
