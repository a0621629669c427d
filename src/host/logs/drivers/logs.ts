import { existsSync, readdirSync, statSync, truncateSync, utimesSync } from 'node:fs'
import { join } from 'node:path'
import { hasCode } from '../../../base/tools/index.ts'
import { type StoredLine, LogReader } from './log-reader.ts'
import { deleteLog, type KeptLines, timesFilePath } from './log-tail.ts'
import { LogTimes } from './log-times.ts'

/** The name of the log that holds HAProxy's standard output. Services can't use this name. */
export const ACCESS_LOG = 'access'

/** Selects the logs to read, and the line at which the page starts. */
export interface LogQuery {
  readonly isWanted: (service: string) => boolean
  /** The names of the logs, if the caller already knows them. Defaults to all logs in the directory. */
  readonly logs?: readonly string[]
  /** Filters lines by their text. By default, all lines are included. */
  readonly isShown?: ((text: string) => boolean) | undefined
  /**
   * To continue after an earlier page, set this to that page's `next`. A log that isn't in the map is
   * read from its beginning.
   */
  readonly after?: LogPositions | undefined
  /** Selects the lines written at or after this time. Ignored if `after` is set. */
  readonly sinceMs?: number | undefined
  /** Selects this many of the newest lines. Ignored if `after` is set. */
  readonly last?: number | undefined
}

/** For each log, the position after the last line that was read. */
export type LogPositions = ReadonlyMap<string, number>

/** One page of log lines, limited to about 256 KiB. */
export interface ServiceLogPage {
  /** The lines, oldest first. */
  readonly lines: readonly ServiceLine[]
  readonly next: LogPositions
  /** True if more lines are already available after this page. */
  readonly more: boolean
}

interface ServiceLine extends StoredLine {
  readonly service: string
  /** The name of the log, for example `web.b` for the log of a second instance. */
  readonly log: string
}

const PAGE_BYTES_MAX = 256 * 1024
const SUFFIX = '.log'

/**
 * Returns the name of the service or replica that a log name or instance key belongs to. For example,
 * `web.b` and `web.predeploy` belong to `web`, and `web.2.b` belongs to `web.2`.
 */
export function toServiceName(key: string): string {
  return key.replace(/\.[a-z]+$/, '')
}

/** Returns the names of the logs in a directory, such as `web` and `web.2`. */
export function listLogNames(directory: string): string[] {
  const files = readdirSync(directory).filter(name => name.endsWith(SUFFIX))
  return files.map(name => name.slice(0, -SUFFIX.length)).sort()
}

/**
 * Reads one page of lines from the logs of several services, including services that aren't running.
 */
export function readLogs(directory: string, query: LogQuery): ServiceLogPage {
  using logs = new OpenLogs(directory, query)
  const positions = logs.findStartPositions(query)
  const lines: ServiceLine[] = []
  let bytes = 0
  for (const line of logs.linesAfter(positions)) {
    if (bytes > PAGE_BYTES_MAX) return { lines, next: positions, more: true }
    lines.push(line)
    positions.set(line.log, line.end)
    bytes += line.end - line.begin
  }
  return { lines, next: positions, more: false }
}

/** How long the log of a removed service is kept after its last line: one week. */
const KEEP_MS = 7 * 24 * 3_600_000
/**
 * The maximum number of logs to keep for removed services. They can pile up if a deployment gives each
 * version of a service a new name.
 */
const REMOVED_SERVICE_LOGS_MAX = 20

/**
 * Deletes the logs of removed services after a week, or earlier if there are too many of them. A log
 * that is due for deletion is kept while it has lines that a sink hasn't confirmed. The unconfirmed
 * lines of all such logs together may use `log.ship_max_bytes`. Beyond that, the older logs are
 * emptied.
 */
export function deleteOldLogs(
  directory: string,
  isInUse: (service: string) => boolean,
  nowMs: number,
  keptLines?: KeptLines,
): void {
  const gone = listLogNames(directory).filter(log => !isInUse(toServiceName(log)))
  const aged = gone.map(log => {
    const path = join(directory, `${log}${SUFFIX}`)
    return { path, ageMs: nowMs - statSync(path).mtimeMs }
  })
  let keptBytes = 0
  for (const [index, { path, ageMs }] of aged.sort((a, b) => a.ageMs - b.ageMs).entries()) {
    if (ageMs <= KEEP_MS && index < REMOVED_SERVICE_LOGS_MAX) continue
    const unshipped = measureUnshippedBytes(path, keptLines)
    if (unshipped === undefined) deleteLog(path)
    else if ((keptBytes += unshipped.bytes) > unshipped.bytesMax) eraseLogKeepingSize(path)
  }
}

/**
 * Returns how many bytes of a log haven't been shipped yet, and the maximum number of bytes to keep for
 * sinks. Returns undefined if nothing is waiting to be shipped.
 */
function measureUnshippedBytes(path: string, keptLines: KeptLines | undefined) {
  if (keptLines === undefined || !existsSync(timesFilePath(path))) return undefined
  using reader = new LogReader(path)
  const kept = keptLines(path, reader.generation)
  if (kept === undefined || kept.from >= reader.end) return undefined
  return { bytes: reader.end - Math.max(kept.from, reader.begin), bytesMax: kept.bytesMax }
}

/**
 * Deletes all lines of a log, but keeps the file's length, so that a sink can be told how many bytes it
 * has missed.
 */
function eraseLogKeepingSize(path: string): void {
  const { size, atime, mtime } = statSync(path)
  truncateSync(path, 0)
  truncateSync(path, size)
  utimesSync(path, atime, mtime)
  using times = new LogTimes(timesFilePath(path), 'r+')
  times.removeBefore(times.end)
}

/**
 * Yields the lines after a position. If some of them are already deleted, first yields a notice with the
 * number of missed bytes.
 */
function* readLinesWithGapNotice(reader: LogReader, position: number): Generator<StoredLine> {
  const { begin } = reader
  if (position < begin) {
    const text = `(muster: ${begin - position} bytes of this log were deleted before they were read)`
    yield { atMs: reader.timeAt(begin), text, begin, end: begin }
  }
  yield* reader.linesAfter(position)
}

class OpenLogs implements Disposable {
  readonly #readers = new Map<string, LogReader>()

  constructor(
    directory: string,
    { isWanted, logs = listLogNames(directory), isShown = () => true }: LogQuery,
  ) {
    for (const log of logs.filter(name => isWanted(toServiceName(name)))) {
      try {
        this.#readers.set(log, new LogReader(join(directory, `${log}${SUFFIX}`), isShown))
      } catch (failure) {
        // ENOENT means the log was just deleted, or has no `.times` file yet.
        if (!hasCode(failure, 'ENOENT')) throw failure
      }
    }
  }

  findStartPositions({ after, sinceMs = 0, last }: LogQuery): Map<string, number> {
    if (after !== undefined)
      return this.#collectPositions((reader, log) => after.get(log) ?? reader.begin)
    if (last === undefined) return this.#collectPositions(reader => reader.findPositionSince(sinceMs))
    const newest = [...this.#readers].flatMap(([log, reader]) =>
      reader.readLastLines(last).map(({ atMs, begin }) => ({ log, atMs, begin })),
    )
    const chosen = newest.sort((a, b) => a.atMs - b.atMs).slice(-last)
    const positions = this.#collectPositions(reader => reader.end)
    for (const { log, atMs, begin } of chosen.reverse()) if (atMs >= sinceMs) positions.set(log, begin)
    return positions
  }

  /** Merges the lines of all logs by time. */
  *linesAfter(positions: LogPositions): Generator<ServiceLine> {
    const sources = [...this.#readers].map(([log, reader]) => {
      const lines = readLinesWithGapNotice(reader, positions.get(log) ?? 0)
      return { log, lines, next: lines.next() }
    })
    for (;;) {
      let oldest: (typeof sources)[number] | undefined
      for (const source of sources) {
        if (source.next.done === true) continue
        if (oldest === undefined || source.next.value.atMs < oldest.next.value?.atMs) oldest = source
      }
      if (oldest === undefined || oldest.next.done === true) return
      yield { service: toServiceName(oldest.log), log: oldest.log, ...oldest.next.value }
      oldest.next = oldest.lines.next()
    }
  }

  [Symbol.dispose](): void {
    for (const reader of this.#readers.values()) reader[Symbol.dispose]()
  }

  #collectPositions(positionOf: (reader: LogReader, log: string) => number): Map<string, number> {
    return new Map([...this.#readers].map(([log, reader]) => [log, positionOf(reader, log)]))
  }
}
