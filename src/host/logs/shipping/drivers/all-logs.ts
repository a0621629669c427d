import { type Deps, messageOf, sumOf, TimeShare } from '../../../../base/tools/index.ts'
import type { LogReader } from '../../drivers/log-reader.ts'
import { ACCESS_LOG } from '../../drivers/logs.ts'
import type { LogRecord, SinkStatus } from '../../record.ts'
import type { LogSource, SourcePage } from '../../sink.ts'
import type { HostLogs } from '../host-logs.ts'
import { type PagePart, readNextRecords } from '../log-page.ts'
import {
  formatPositions,
  HISTORY,
  resolveResumeOffset,
  parsePositions,
  type Position,
  type Positions,
} from '../positions.ts'
import { RecordFactory } from '../records.ts'
import { type SinkSpec, sinkReceivesLog } from '../sinks.ts'
import type { LogFiles } from './log-files.ts'

const PAGE_BYTES = 256 * 1024
const PART_BYTES_MIN = 8 * 1024
/**
 * The delay before the event log is read again after a read didn't find the expected records. Reads are
 * expensive, because each one loads a whole segment.
 */
const HISTORY_RETRY_MS = 5_000
const CANNOT_READ =
  'cannot read a log, so it is not shipped; trying again. The other logs are still being shipped'

/**
 * Combines all the logs that one sink receives into a single source. The space in each page of records
 * is divided equally among the logs that have unsent lines.
 */
export class AllLogs implements LogSource<LogRecord> {
  /** True once the services have exited, so that no more lines will be written. */
  isComplete = false
  readonly #files: LogFiles
  readonly #host: HostLogs
  readonly #deps: Deps
  readonly #filter: Pick<SinkSpec, 'onlyLog'>
  /** The position in each log after the last page that was read. That page may still be unconfirmed. */
  #readPositions: Positions | undefined
  #reportedLostBytes = 0
  #gapsWithoutSize = 0
  /** The number of logs that had more lines than the last page could hold. It is at least 1. */
  #busyCount = 1
  #turn = 0
  #historyTried = { lastIndex: -1, atMs: 0 }
  /** The part of the event log that was read for the last page. */
  #history: PagePart | undefined
  readonly #unreadable = new Set<string>()
  readonly #shares = new Map<string, TimeShare>()
  /**
   * The ctime that each log had when it was last read to its end. It allows unchanged logs to be
   * skipped, because opening 100 idle logs in every pass used 10% of a CPU core.
   */
  readonly #fullyReadCtimeMs = new Map<string, number>()

  constructor(files: LogFiles, host: HostLogs, deps: Deps, filter: Pick<SinkSpec, 'onlyLog'> = {}) {
    this.#filter = filter
    this.#files = files
    this.#host = host
    this.#deps = deps
  }

  async read(after: string): Promise<SourcePage<LogRecord>> {
    const before = parsePositions(after)
    const history = sinkReceivesLog(this.#filter, HISTORY)
      ? await this.#readEventLog(before.get(HISTORY))
      : undefined
    const names = this.#listLogs()
    const positions = new Map([...before].filter(([log]) => log === HISTORY || names.includes(log)))
    const parts = new Map(history === undefined ? [] : [[HISTORY, history]])
    const shareBytes = PAGE_BYTES / this.#busyCount
    const wallMs = this.isComplete ? undefined : this.#deps.clock.wallMs()
    // Start with a different log each time, so that the same logs aren't always the ones that get cut
    // short when the page fills up.
    const first = this.#turn++ % Math.max(1, names.length)
    let bytes = 0
    for (const log of [...names.slice(first), ...names.slice(0, first)]) {
      const file = this.#files.stat(log)
      const share = this.#getTimeShare(log)
      if (this.#isFullyRead(log, file, before) || (share.pauseMs > 0 && !this.isComplete)) continue
      // Let each log add at least `PART_BYTES_MIN` even if the page is already full, so that a quiet
      // log doesn't have to wait for a busy one. This only stops once the page has reached twice its
      // normal size.
      const roomBytes = Math.max(PART_BYTES_MIN, Math.min(shareBytes, PAGE_BYTES - bytes))
      const query = { after: before.get(log), bytesMax: bytes < 2 * PAGE_BYTES ? roomBytes : 0, wallMs }
      const read = () =>
        this.#withReader(log, reader =>
          readNextRecords(reader, new RecordFactory(this.#host, log, reader.generation), query),
        )
      // Limit the share of the agent's time that is spent reading each log. The access log is exempt,
      // because it contains the requests of all applications.
      const part = log === ACCESS_LOG ? read() : share.runAndChargeTime(read)
      if (file !== undefined && part?.next.offset === file.size)
        this.#fullyReadCtimeMs.set(log, file.ctimeMs)
      if (part !== undefined) parts.set(log, part)
      bytes += part?.bytes ?? 0
    }
    for (const byLog of [this.#shares, this.#fullyReadCtimeMs])
      for (const log of byLog.keys()) if (!positions.has(log)) byLog.delete(log)
    for (const [log, { next }] of parts) positions.set(log, next)
    const lines = [...parts.values()].flatMap(({ records }) => records)
    const busyCount = [...parts.values()].filter(({ more }) => more).length
    this.#busyCount = Math.max(1, busyCount)
    this.#readPositions = positions
    this.#history = history
    this.#countGaps(lines)
    return { lines, next: formatPositions(positions), more: busyCount > 0 }
  }

  /** The name of a log that cannot be read, if there is one. Its lines are not shipped. */
  get unreadableLog(): string | undefined {
    const names = this.#unreadable.size === 0 ? [] : this.#listLogs()
    return names.find(log => this.#unreadable.has(log))
  }

  /**
   * Measures how far behind the sink is, and how much data was lost before it could be shipped.
   * @param confirmed the positions that the sink has confirmed
   */
  measureBacklog(
    confirmed: Positions,
  ): Pick<SinkStatus, 'behindBytes' | 'behindMs' | 'lostBytes' | 'gapsWithoutSize'> {
    const wallMs = this.#deps.clock.wallMs()
    const unread = this.#listLogs().filter(
      log => !this.#isFullyRead(log, this.#files.stat(log), confirmed),
    )
    const logs = unread.flatMap(
      log =>
        this.#withReader(log, reader => {
          const { generation, begin, end } = reader
          const offset = Math.max(begin, resolveResumeOffset(generation, confirmed.get(log)))
          return {
            bytes: Math.max(0, end - offset),
            ms: offset < end ? wallMs - reader.timeAt(offset) : 0,
            lostBytes: Math.max(
              0,
              begin - resolveResumeOffset(generation, (this.#readPositions ?? confirmed).get(log)),
            ),
          }
        }) ?? [],
    )
    const history = this.#measureHistoryBacklog(confirmed.get(HISTORY), wallMs)
    return {
      behindBytes: history.bytes + sumOf(logs, 'bytes'),
      behindMs: Math.round(Math.max(0, history.ms, ...logs.map(({ ms }) => ms))),
      lostBytes: this.#reportedLostBytes + sumOf(logs, 'lostBytes'),
      ...(this.#gapsWithoutSize > 0 && { gapsWithoutSize: this.#gapsWithoutSize }),
    }
  }

  /** Adds the gaps that these records report to the totals of lost data. */
  #countGaps(lines: readonly LogRecord[]): void {
    for (const { dataset, lostBytes } of lines)
      if (lostBytes !== undefined) this.#reportedLostBytes += lostBytes
      else if (dataset === 'gap') this.#gapsWithoutSize++
  }

  #isFullyRead(log: string, file: ReturnType<LogFiles['stat']>, positions: Positions): boolean {
    if (file === undefined) return false
    return file.size === positions.get(log)?.offset && file.ctimeMs === this.#fullyReadCtimeMs.get(log)
  }

  #getTimeShare(log: string): TimeShare {
    const share = this.#shares.get(log) ?? new TimeShare(this.#deps.clock)
    this.#shares.set(log, share)
    return share
  }

  #listLogs(): string[] {
    return this.#files.names().filter(log => sinkReceivesLog(this.#filter, log))
  }

  /**
   * Measures how much of the event log is waiting to be shipped. The byte count is an estimate, because
   * the event log only knows the sizes of whole segments.
   */
  #measureHistoryBacklog(confirmed: Position | undefined, wallMs: number) {
    if (this.#history === undefined) return { bytes: 0, ms: 0 }
    const { records, next, bytes, more } = this.#history
    const isConfirmed = resolveResumeOffset(next.generation, confirmed) >= next.offset
    if (isConfirmed && !more) return { bytes: 0, ms: 0 }
    const { atMs = wallMs } = records.at(isConfirmed ? -1 : 0) ?? {}
    return { bytes: bytes + this.#host.eventLog.bytesAfter(next.offset), ms: wallMs - atMs }
  }

  #withReader<T>(log: string, use: (reader: LogReader) => T): T | undefined {
    try {
      const result = this.#files.read(log, use)
      this.#unreadable.delete(log)
      return result
    } catch (failure) {
      if (!this.#unreadable.has(log))
        this.#deps.log.warn({ log, reason: messageOf(failure) }, CANNOT_READ)
      this.#unreadable.add(log)
      return undefined
    }
  }

  async #readEventLog(after: Position | undefined): Promise<PagePart | undefined> {
    const { eventLog } = this.#host
    const { lastIndex } = eventLog
    const nowMs = this.#deps.clock.nowMs()
    const tried = this.#historyTried
    const isTried = tried.lastIndex === lastIndex
    if (isTried && (after?.offset === lastIndex || nowMs - tried.atMs < HISTORY_RETRY_MS))
      return undefined
    const generation = this.#files.ensureEventLogGeneration(this.#deps.random)
    if (generation === undefined) return undefined
    const index = resolveResumeOffset(generation, after)
    const page = await eventLog.read({ after: index, limit: 1_000 })
    const factory = new RecordFactory(this.#host, HISTORY, generation)
    const records: LogRecord[] = []
    let bytes = 0
    for (const event of page.records) {
      if (bytes > PAGE_BYTES / 2) break
      const record = factory.createEventRecord(event)
      records.push(record)
      bytes += record.text.length + (record.event?.json.length ?? 0)
    }
    const more = page.more || records.length < page.records.length
    if (!more) this.#historyTried = { lastIndex, atMs: nowMs }
    const first = records[0]
    const last = records.at(-1)
    if (first === undefined || last === undefined) return undefined
    if (after !== undefined && (after.generation !== generation || index + 1 < eventLog.firstIndex))
      records.unshift(factory.createUnknownGapRecord(first.offset, first.atMs))
    return { records, next: { generation, offset: last.offset }, bytes, more }
  }
}
