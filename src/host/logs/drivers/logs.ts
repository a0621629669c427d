import { existsSync, readdirSync, statSync, truncateSync, utimesSync } from 'node:fs'
import { join } from 'node:path'
import { hasCode } from '../../../base/tools/index.ts'
import { type StoredLine, LogReader } from './log-reader.ts'
import { deleteLog, type KeptLines, timesPath } from './log-tail.ts'
import { LogTimes } from './log-times.ts'

/** The log with HAProxy's standard output. No service can have this name. */
export const ACCESS_LOG = 'access'

/** Chooses logs, and the line at which a page begins. */
export interface LogQuery {
  readonly isWanted: (service: string) => boolean
  /** The names of the logs, if the caller knows them. Default: all in the directory. */
  readonly logs?: readonly string[]
  /** Chooses lines by their text. Default: all. */
  readonly isShown?: ((text: string) => boolean) | undefined
  /**
   * Continues after an earlier page: pass the field `next` of that page. A log without a position here
   * is read from its beginning.
   */
  readonly after?: LogPositions | undefined
  /** Chooses the lines since this time. Ignored if the field `after` is set. */
  readonly sinceMs?: number | undefined
  /** Chooses this many of the newest lines. Ignored if the field `after` is set. */
  readonly last?: number | undefined
}

/** For each log, the position after the last line that was read. */
export type LogPositions = ReadonlyMap<string, number>

/** One page of log lines. It has at most about 256 KiB. */
export interface ServiceLogPage {
  /** The lines, in the order of their times. */
  readonly lines: readonly ServiceLine[]
  readonly next: LogPositions
  /** True if there are more lines now. */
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
 * Returns the service or replica that a log or an instance's key belongs to. For example, `web.b` and
 * `web.predeploy` belong to `web`, and `web.2.b` belongs to `web.2`.
 */
export function serviceOf(key: string): string {
  return key.replace(/\.[a-z]+$/, '')
}

/** Returns the names of the logs in a directory, such as `web` and `web.2`. */
export function logNames(directory: string): string[] {
  const files = readdirSync(directory).filter(name => name.endsWith(SUFFIX))
  return files.map(name => name.slice(0, -SUFFIX.length)).sort()
}

/** Reads lines of several services, also of those that do not run. */
export function readLogs(directory: string, query: LogQuery): ServiceLogPage {
  using logs = new OpenLogs(directory, query)
  const positions = logs.positionsFor(query)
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

/** Logs of services that are gone are kept for a week after their last line. */
const KEEP_MS = 7 * 24 * 3_600_000
/**
 * At most this many logs of removed services are kept. There can be many, if a deployment gives each
 * version of a service a new name.
 */
const GONE_LOGS_MAX = 20

/**
 * Deletes the logs of removed services, after a week or if there are too many such logs. A log is not
 * deleted while it has lines that a sink has not confirmed. Together, these logs may use as much space
 * as one log may. If they use more, the older ones are emptied.
 */
export function deleteOldLogs(
  directory: string,
  isInUse: (service: string) => boolean,
  nowMs: number,
  keptLines?: KeptLines,
): void {
  const gone = logNames(directory).filter(log => !isInUse(serviceOf(log)))
  const aged = gone.map(log => {
    const path = join(directory, `${log}${SUFFIX}`)
    return { path, ageMs: nowMs - statSync(path).mtimeMs }
  })
  let keptBytes = 0
  for (const [index, { path, ageMs }] of aged.sort((a, b) => a.ageMs - b.ageMs).entries()) {
    if (ageMs <= KEEP_MS && index < GONE_LOGS_MAX) continue
    const unshipped = unshippedOf(path, keptLines)
    if (unshipped === undefined) deleteLog(path)
    else if ((keptBytes += unshipped.bytes) > unshipped.bytesMax) deleteLines(path)
  }
}

/**
 * Returns how many bytes of a log are not shipped yet, and the limit for them. Undefined if all are
 * shipped.
 */
function unshippedOf(path: string, keptLines: KeptLines | undefined) {
  if (keptLines === undefined || !existsSync(timesPath(path))) return undefined
  using reader = new LogReader(path)
  const kept = keptLines(path, reader.generation)
  if (kept === undefined || kept.from >= reader.end) return undefined
  return { bytes: reader.end - Math.max(kept.from, reader.begin), bytesMax: kept.bytesMax }
}

/**
 * Deletes all lines of a log, but keeps the file's length, so that a sink can be told how many bytes it
 * has missed.
 */
function deleteLines(path: string): void {
  const { size, atime, mtime } = statSync(path)
  truncateSync(path, 0)
  truncateSync(path, size)
  utimesSync(path, atime, mtime)
  using times = new LogTimes(timesPath(path), 'r+')
  times.removeBefore(times.end)
}

/**
 * Yields the lines after a position. If some of them are already deleted, first yields a notice with the
 * number of missed bytes.
 */
function* linesWithGap(reader: LogReader, position: number): Generator<StoredLine> {
  const { begin } = reader
  if (position < begin) {
    const text = `(muster: ${begin - position} bytes of this log were deleted before they were read)`
    yield { atMs: reader.timeAt(begin), text, begin, end: begin }
  }
  yield* reader.after(position)
}

class OpenLogs implements Disposable {
  readonly #readers = new Map<string, LogReader>()

  constructor(
    directory: string,
    { isWanted, logs = logNames(directory), isShown = () => true }: LogQuery,
  ) {
    for (const log of logs.filter(name => isWanted(serviceOf(name)))) {
      try {
        this.#readers.set(log, new LogReader(join(directory, `${log}${SUFFIX}`), isShown))
      } catch (failure) {
        if (!hasCode(failure, 'ENOENT')) throw failure // it was just deleted, or has no times yet
      }
    }
  }

  positionsFor({ after, sinceMs = 0, last }: LogQuery): Map<string, number> {
    if (after !== undefined) return this.#map((reader, log) => after.get(log) ?? reader.begin)
    if (last === undefined) return this.#map(reader => reader.since(sinceMs))
    const newest = [...this.#readers].flatMap(([log, reader]) =>
      reader.last(last).map(({ atMs, begin }) => ({ log, atMs, begin })),
    )
    const chosen = newest.sort((a, b) => a.atMs - b.atMs).slice(-last)
    const positions = this.#map(reader => reader.end)
    for (const { log, atMs, begin } of chosen.reverse()) if (atMs >= sinceMs) positions.set(log, begin)
    return positions
  }

  /** Merges the lines of all logs by time. */
  *linesAfter(positions: LogPositions): Generator<ServiceLine> {
    const sources = [...this.#readers].map(([log, reader]) => {
      const lines = linesWithGap(reader, positions.get(log) ?? 0)
      return { log, lines, next: lines.next() }
    })
    for (;;) {
      let oldest: (typeof sources)[number] | undefined
      for (const source of sources) {
        if (source.next.done === true) continue
        if (oldest === undefined || source.next.value.atMs < oldest.next.value?.atMs) oldest = source
      }
      if (oldest === undefined || oldest.next.done === true) return
      yield { service: serviceOf(oldest.log), log: oldest.log, ...oldest.next.value }
      oldest.next = oldest.lines.next()
    }
  }

  [Symbol.dispose](): void {
    for (const reader of this.#readers.values()) reader[Symbol.dispose]()
  }

  #map(positionOf: (reader: LogReader, log: string) => number): Map<string, number> {
    return new Map([...this.#readers].map(([log, reader]) => [log, positionOf(reader, log)]))
  }
}
