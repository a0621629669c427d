import { existsSync, readdirSync, statSync, truncateSync, utimesSync } from 'node:fs'
import { join } from 'node:path'
import { hasCode } from '../../../base/tools/index.ts'
import { type StoredLine, LogReader } from './log-reader.ts'
import { findNewestMatches, type LogSearch, searchLog } from './log-search.ts'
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
  /** Returns only the lines that match their service's search. A page can then be empty. */
  readonly searchOf?: ((service: string) => LogSearch) | undefined
  /**
   * Lets a search skip the lines before this many of its newest matches, if it finds them quickly.
   * Ignored if `after` or `last` is set.
   */
  readonly lastMatches?: number | undefined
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
/** A step of a search counts as this many bytes of a page, so that a page without matches ends too. */
const SEARCH_STEP_BYTES = PAGE_BYTES_MAX / 64
/** The logs share these steps in a search for the newest matches. */
const NEWEST_MATCHES_STEPS = { all: 256, perLogMin: 8 }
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
    if (!('isStep' in line)) lines.push(line)
    positions.set(line.log, line.end)
    bytes += 'isStep' in line ? SEARCH_STEP_BYTES : line.end - line.begin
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
function* readLinesWithGapNotice(
  reader: LogReader,
  position: number,
  search: LogSearch | undefined,
): Generator<StoredLine> {
  const { begin } = reader
  if (position < begin) {
    const text = `(muster: ${begin - position} bytes of this log were deleted before they were read)`
    yield { atMs: reader.timeAt(begin), text, begin, end: begin }
  }
  yield* search === undefined ? reader.linesAfter(position) : searchLog(reader, position, search)
}

class OpenLogs implements Disposable {
  readonly #readers = new Map<string, LogReader>()
  readonly #searchOf: (log: string) => LogSearch | undefined

  constructor(
    directory: string,
    { isWanted, logs = listLogNames(directory), isShown = () => true, searchOf }: LogQuery,
  ) {
    this.#searchOf = log => searchOf?.(toServiceName(log))
    for (const log of logs.filter(name => isWanted(toServiceName(name)))) {
      try {
        this.#readers.set(log, new LogReader(join(directory, `${log}${SUFFIX}`), isShown))
      } catch (failure) {
        // ENOENT means the log was just deleted, or has no `.times` file yet.
        if (!hasCode(failure, 'ENOENT')) throw failure
      }
    }
  }

  findStartPositions({ after, sinceMs = 0, last, lastMatches }: LogQuery): Map<string, number> {
    if (after !== undefined)
      return this.#collectPositions((reader, log) => after.get(log) ?? reader.begin)
    if (last === undefined && lastMatches) return this.#findPositionsOfMatches(lastMatches, sinceMs)
    if (last === undefined) return this.#collectPositions(reader => reader.findPositionSince(sinceMs))
    const newest = [...this.#readers].flatMap(([log, reader]) =>
      reader.readLastLines(last).map(({ atMs, begin }) => ({ log, atMs, begin })),
    )
    const chosen = newest.sort((a, b) => a.atMs - b.atMs).slice(-last)
    const positions = this.#collectPositions(reader => reader.end)
    for (const { log, atMs, begin } of chosen.reverse()) if (atMs >= sinceMs) positions.set(log, begin)
    return positions
  }

  /**
   * Merges the lines of all logs by time. A log's position moves past a step of a search right away, so
   * that the next page doesn't repeat the step.
   */
  *linesAfter(positions: Map<string, number>): Generator<ServiceLine> {
    const readNext = (log: string, lines: Generator<StoredLine>) => {
      const next = lines.next()
      if (next.done !== true && 'isStep' in next.value) positions.set(log, next.value.end)
      return next
    }
    const sources = [...this.#readers].map(([log, reader]) => {
      const lines = readLinesWithGapNotice(reader, positions.get(log) ?? 0, this.#searchOf(log))
      return { log, lines, next: readNext(log, lines) }
    })
    for (;;) {
      let oldest: (typeof sources)[number] | undefined
      for (const source of sources) {
        if (source.next.done === true) continue
        if (oldest === undefined || source.next.value.atMs < oldest.next.value?.atMs) oldest = source
      }
      if (oldest === undefined || oldest.next.done === true) return
      yield { service: toServiceName(oldest.log), log: oldest.log, ...oldest.next.value }
      oldest.next = readNext(oldest.log, oldest.lines)
    }
  }

  [Symbol.dispose](): void {
    for (const reader of this.#readers.values()) reader[Symbol.dispose]()
  }

  /** A log that couldn't be searched quickly starts at the time of the oldest wanted match. */
  #findPositionsOfMatches(count: number, sinceMs: number): Map<string, number> {
    const { all, perLogMin } = NEWEST_MATCHES_STEPS
    const stepsMax = Math.max(perLogMin, all / this.#readers.size)
    const found = new Map<string, StoredLine[] | undefined>()
    for (const [log, reader] of this.#readers) {
      const search = this.#searchOf(log)
      found.set(log, search && findNewestMatches(reader, search, count, stepsMax))
    }
    const times = [...found.values()].flatMap((lines = []) => lines.map(({ atMs }) => atMs))
    const oldestMs = Math.max(sinceMs, times.sort((a, b) => b - a)[count - 1] ?? 0)
    return this.#collectPositions((reader, log) => {
      const lines = found.get(log)
      if (lines === undefined) return reader.findPositionSince(oldestMs)
      return lines.find(({ atMs }) => atMs >= oldestMs)?.begin ?? reader.end
    })
  }

  #collectPositions(positionOf: (reader: LogReader, log: string) => number): Map<string, number> {
    return new Map([...this.#readers].map(([log, reader]) => [log, positionOf(reader, log)]))
  }
}
