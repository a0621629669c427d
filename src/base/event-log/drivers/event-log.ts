import {
  type Clock,
  JobQueue,
  Listeners,
  type Log,
  messageOf,
  Quota,
  sumOf,
  type Timer,
  withoutSecrets,
} from '../../tools/index.ts'
import { fitEntryIntoRecords } from '../fit-entry.ts'
import { encodeLine } from '../line.ts'
import { Pools } from '../pools.ts'
import type { EventLogPage, EventLogQuery } from '../query.ts'
import type {
  LastAgentEvent,
  AnyRecord,
  EventLogEntry,
  EventLogRecord,
  PoolServer,
} from '../records.ts'
import { loadEventLog } from './loading.ts'
import { type PastPools, readPage, readPoolsAt } from './reading.ts'
import { type EventLogConfig, type OpenFile, openFile, SegmentWriter } from './segment-writer.ts'

export interface EventLogDeps {
  readonly clock: Clock
  readonly log: Log
  readonly open?: OpenFile
}

/**
 * The delay between a write and the next fsync. An fsync takes up to 30 ms, so the delay lets one fsync
 * cover many records. A power failure during the delay can lose those records, but killing the agent
 * doesn't, because the kernel still writes them.
 */
const SYNC_MS = 200
const RETRY_MS = 5_000
/**
 * The maximum number of bytes that may be queued for writing. If 5,000 members join at once, their
 * records use a third of this.
 */
const QUEUE_BYTES_MAX = 4 * 1024 * 1024
const BATCH_BYTES_MAX = 256 * 1024
/** If the disk hangs, `read` and `close` wait at most this long for queued records to be written. */
const WAIT_MS_MAX = 1_000
/**
 * The number of indexes to skip after a restart. A power failure can lose the newest records even
 * though clients have already seen their indexes, so new records must not reuse those indexes.
 */
const RESTART_SKIP = 10_000
/**
 * The quota for each kind of record, as a fraction of the event log's size. A kind may use its whole
 * quota at once, and the quota refills over one day. Other members can trigger every kind of record
 * except `agent`, but with this quota, even a flood of all ten kinds needs a day to fill the log.
 */
const KIND_SHARE = 1 / 20
const DAY_MS = 86_400_000

/** A period during which the event log cannot be written. The records from this period are lost. */
interface Gap {
  lostCount: number
  readonly reason: string
}

interface QueuedRecord {
  readonly line: Buffer
  readonly record: AnyRecord
}

/**
 * Opens the event log. Never throws: if the directory cannot be used, the error is logged and the event
 * log retries later.
 */
export async function openEventLog(config: EventLogConfig, deps: EventLogDeps): Promise<EventLog> {
  const eventLog = new EventLog(config, deps)
  await eventLog.start()
  return eventLog
}

/** Appends records to files and reads them. `append` never waits for the disk. */
export class EventLog implements AsyncDisposable {
  readonly #directory: string
  readonly #deps: EventLogDeps
  readonly #writer: SegmentWriter
  readonly #quota: Quota
  /**
   * The current servers of all pools. Each record is applied to this state when it leaves the write
   * queue.
   */
  #pools = new Pools()
  /** Time of the last record that was applied to `#pools`, or 0. */
  #lastAt = 0
  #isLoaded = false
  #nextIndex = 1
  #queue: QueuedRecord[] = []
  #queueBytes = 0
  #gap: Gap | undefined
  #writing: Promise<void> | undefined
  readonly #reads = new JobQueue()
  /** The listeners that are called for each new record, even if the disk is full. */
  readonly listeners: Listeners<EventLogRecord>
  #syncing: Promise<void> = Promise.resolve()
  #syncTimer: Timer | undefined
  #retryPause: Timer | undefined
  #isClosed = false

  constructor(config: EventLogConfig, deps: EventLogDeps) {
    this.#directory = config.directory
    this.#deps = deps
    this.listeners = new Listeners('event-log', deps.log)
    this.#writer = new SegmentWriter(config, deps.open ?? openFile)
    const limit = { bytes: config.maxBytes * KIND_SHARE, perMs: DAY_MS }
    this.#quota = new Quota(deps.clock, limit, (kind, missing) => {
      const reason = `too many ${kind} records; they are being dropped so that older records are kept`
      this.append({ kind: 'agent', event: 'gap', missing, reason })
    })
  }

  /** A message that explains why the event log cannot be written, or undefined while writing works. */
  get problem(): string | undefined {
    if (this.#gap === undefined) return undefined
    const { reason, lostCount } = this.#gap
    const problem = `the event log in ${this.#directory} cannot be written: ${reason}`
    return `${problem}; ${lostCount} records are missing so far; everything else works`
  }

  get lastAgentEvent(): LastAgentEvent | undefined {
    return this.#pools.lastAgentEvent
  }

  pools(): PoolServer[] {
    return this.#pools.list()
  }

  /** Time of the oldest record, if known. */
  get beginsAt(): number | undefined {
    const minAt = this.#writer.segments[0]?.minAt
    return Number.isFinite(minAt) ? minAt : undefined // infinite if unknown
  }

  /** The index at which the oldest segment begins. Records with lower indexes have been deleted. */
  get firstIndex(): number {
    return this.#writer.segments[0]?.firstIndex ?? 0
  }

  /** The highest index that was used so far. No record has a higher index. */
  get lastIndex(): number {
    return this.#nextIndex - 1
  }

  /** Returns the total size in bytes of the segments that begin after the given index. */
  bytesAfter(index: number): number {
    return sumOf(
      this.#writer.segments.filter(({ firstIndex }) => firstIndex > index),
      'bytes',
    )
  }

  async start(): Promise<void> {
    try {
      await this.#load()
    } catch (failure) {
      await this.#handleFailure(failure, [])
    }
  }

  /**
   * Queues an entry for writing, and notifies the listeners. A large entry may be split into several
   * records.
   * @returns the index of the entry's last record
   */
  append(entry: EventLogEntry): number {
    const at = this.#wallMs()
    try {
      for (const body of fitEntryIntoRecords(withoutSecrets(entry))) {
        const record = { index: this.#nextIndex++, at, kind: entry.kind, ...body } as EventLogRecord
        this.#enqueue(record)
        this.listeners.notify(record)
      }
    } catch (failure) {
      const fields = { kind: entry.kind, reason: messageOf(failure) }
      this.#deps.log.error(
        fields,
        'an entry cannot be written as JSON and is missing from the event log',
      )
    }
    return this.#nextIndex - 1
  }

  /**
   * Reads one page of records that match the query. Never throws: a segment that cannot be read is
   * logged and skipped.
   */
  read(query: EventLogQuery): Promise<EventLogPage> {
    const onError = (path: string, failure: unknown) =>
      this.#deps.log.warn({ path, reason: messageOf(failure) }, 'part of the event log cannot be read')
    return this.#readAfterFlush(() => readPage(this.#writer.segments, query, onError))
  }

  /**
   * Reconstructs the pools as they were at an earlier time.
   * @param ms wall clock time in milliseconds since 1970
   * @returns undefined if the event log has no records from that time
   * @throws if the event log's files cannot be read
   */
  poolsAt(ms: number): Promise<PastPools | undefined> {
    return this.#readAfterFlush(() => readPoolsAt(this.#writer.segments, ms))
  }

  /** Waits until every appended record has been either written or dropped. */
  async flush(): Promise<void> {
    while (this.#writing !== undefined) await this.#writing
  }

  async close(): Promise<void> {
    if (this.#isClosed) return
    this.#quota.reportRefusedWrites()
    this.#isClosed = true
    await this.#waitBriefly(this.#close())
  }

  async #close(): Promise<void> {
    await this.flush()
    this.#quota.reportRefusedWrites() // called only to cancel the quota's report timer
    this.#retryPause?.cancel()
    this.#syncTimer?.cancel()
    await this.#syncing
    try {
      await this.#writer.close()
    } catch (failure) {
      const reason = messageOf(failure)
      this.#deps.log.warn(
        { reason },
        'the last records of the event log may not have been written to disk',
      )
    }
  }

  async #waitBriefly(awaited: Promise<void>): Promise<void> {
    const timeout = Promise.withResolvers<void>()
    const timer = this.#deps.clock.after(WAIT_MS_MAX, () => timeout.resolve())
    await Promise.race([awaited, timeout.promise])
    timer.cancel()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  /**
   * Waits for the queued records to be written, and then calls `read`. Only one read runs at a time, to
   * limit memory use.
   */
  #readAfterFlush<T>(read: () => Promise<T>): Promise<T> {
    return this.#reads.run(() => this.#waitBriefly(this.flush()).then(read))
  }

  #enqueue(record: AnyRecord): void {
    if (this.#isClosed) return
    const line = encodeLine(record)
    this.#queue.push({ record, line })
    this.#queueBytes += line.length
    if (this.#gap !== undefined) return this.#dropQueue(this.#gap)
    if (this.#queueBytes > QUEUE_BYTES_MAX)
      this.#dropQueue(this.#startGap('records arrived faster than the disk could write them'))
    this.#writing ??= this.#writeQueue()
  }

  /** Writes until the queue is empty or the disk fails. Never rejects. */
  async #writeQueue(): Promise<void> {
    await Promise.resolve() // yield, so that records appended in the same tick are written together
    for (;;) {
      if (this.#gap === undefined && this.#queue.length > 0) await this.#writeBatch()
      else if (this.#gap !== undefined && this.#retryPause === undefined)
        await this.#tryResumeWriting(this.#gap)
      else break
    }
    this.#writing = undefined
  }

  async #writeBatch(): Promise<void> {
    let batch: QueuedRecord[] = []
    try {
      const first = this.#queue[0] as QueuedRecord
      if (this.#writer.needsNewSegment(first.line.length)) await this.#startSegment(first.record.index)
      batch = this.#takeBatch().filter(
        ({ record: { kind }, line }) => kind === 'agent' || this.#quota.tryConsume(kind, line.length),
      )
      // The quota refused every record, or the queue was dropped while a new segment was being started.
      if (batch.length === 0) return
      const times = batch.map(({ record }) => record.at)
      const bytes = Buffer.concat(batch.map(({ line }) => line))
      await this.#writer.append(bytes, Math.min(...times), Math.max(...times))
      this.#syncSoon()
    } catch (failure) {
      await this.#handleFailure(failure, batch)
    }
  }

  /** Removes the records for one write from the queue, and applies them to `#pools`. */
  #takeBatch(): QueuedRecord[] {
    let bytes = 0
    const bytesMax = Math.min(BATCH_BYTES_MAX, this.#writer.bytesLeft())
    let count = 0
    for (const { line } of this.#queue) {
      if (count > 0 && bytes + line.length > bytesMax) break
      bytes += line.length
      count++
    }
    const batch = this.#queue.splice(0, count)
    this.#queueBytes -= bytes
    this.#applyToPools(batch)
    return batch
  }

  #applyToPools(items: readonly QueuedRecord[]): void {
    for (const { record } of items) {
      this.#pools.apply(record)
      this.#lastAt = record.at
    }
  }

  async #startSegment(firstIndex: number): Promise<void> {
    const at = this.#lastAt === 0 ? this.#wallMs() : this.#lastAt
    await this.#writer.startSegment(firstIndex, at, this.#pools)
  }

  async #load(): Promise<void> {
    const { log } = this.#deps
    const directory = this.#directory
    const loaded = await loadEventLog(directory)
    const { incompleteBytes, damagedLines, readError } = loaded
    if (incompleteBytes > 0)
      log.warn(
        { directory, bytes: incompleteBytes },
        'removed an incomplete record from the end of the event log',
      )
    if (damagedLines > 0)
      log.warn(
        { directory, lines: damagedLines },
        'the event log has damaged records, which are skipped',
      )
    if (readError !== undefined)
      log.warn(
        { directory, reason: readError },
        'the newest event log file cannot be read; starting a new file',
      )
    this.#isLoaded = true
    // Keeps the changes that were appended before loading succeeded.
    this.#pools = this.#pools.appliedTo(loaded.pools)
    this.#lastAt = Math.max(this.#lastAt, loaded.lastAt)
    if (loaded.segments.length > 0)
      this.#nextIndex = Math.max(this.#nextIndex, loaded.lastIndex + RESTART_SKIP)
    await this.#writer.continueFrom(loaded)
  }

  /**
   * Tries to resume writing, in a new segment. The snapshot at the start of that segment includes the
   * changes from the lost records.
   */
  async #tryResumeWriting(gap: Gap): Promise<void> {
    try {
      if (!this.#isLoaded) await this.#load()
      await this.#startSegment(this.#nextIndex++) // uses up an index, so that each segment gets a unique name
    } catch (failure) {
      return await this.#handleFailure(failure, [])
    }
    const { lostCount: missing, reason } = gap
    this.#gap = undefined
    this.#deps.log.info({ directory: this.#directory, missing }, 'the event log can be written again')
    if (missing > 0) this.append({ kind: 'agent', event: 'gap', missing, reason })
  }

  /**
   * Handles a disk error: drops the queued records, counts them as lost, and schedules a retry.
   * @param batch the records that were already removed from the queue, but could not be written
   */
  async #handleFailure(failure: unknown, batch: readonly QueuedRecord[]): Promise<void> {
    const gap = this.#startGap(messageOf(failure))
    gap.lostCount += batch.length
    this.#dropQueue(gap)
    this.#retryPause?.cancel()
    this.#retryPause = this.#deps.clock.after(RETRY_MS, () => {
      this.#retryPause = undefined
      if (!this.#isClosed) this.#writing ??= this.#writeQueue()
    })
    await this.#writer.abandonSegment()
  }

  #startGap(reason: string): Gap {
    if (this.#gap !== undefined) return this.#gap
    this.#deps.log.warn(
      { directory: this.#directory, reason },
      'the event log cannot be written, so new records are being lost; everything else works',
    )
    this.#gap = { lostCount: 0, reason }
    return this.#gap
  }

  /**
   * Drops the queued records. They are still applied to `#pools`, because the next segment starts with
   * a copy of `#pools`, which must be correct.
   */
  #dropQueue(gap: Gap): void {
    this.#applyToPools(this.#queue)
    gap.lostCount += this.#queue.length
    this.#queue = []
    this.#queueBytes = 0
  }

  #syncSoon(): void {
    this.#syncTimer ??= this.#deps.clock.after(SYNC_MS, () => {
      this.#syncTimer = undefined
      this.#syncing = this.#writer.sync().catch(failure => this.#handleFailure(failure, []))
    })
  }

  #wallMs(): number {
    return Math.max(0, Math.round(this.#deps.clock.wallMs()))
  }
}
