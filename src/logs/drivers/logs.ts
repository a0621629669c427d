import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { hasCode } from '../../base/index.ts'
import { type StoredLine, LogReader } from './log-reader.ts'
import { deleteLog } from './log-tail.ts'

/** The log with HAProxy's standard output. No service can have this name. */
export const ACCESS_LOG = 'access'

/** Chooses logs, and the line at which a page begins. */
export interface LogQuery {
  readonly isWanted: (service: string) => boolean
  /** Chooses lines by their text. Default: all. */
  readonly isShown?: ((text: string) => boolean) | undefined
  /** Continues after a page. Logs that it does not know are read from their beginning. */
  readonly after?: LogPositions | undefined
  /** Without `after`: only lines since this time. */
  readonly sinceMs?: number | undefined
  /** Without `after`: only so many of the newest lines. */
  readonly last?: number | undefined
}

/** For each log, the position after the last line that was read. */
export type LogPositions = ReadonlyMap<string, number>

/** About 256 KiB of lines at most. */
export interface LogPage {
  /** In the order of their times. */
  readonly lines: readonly ServiceLine[]
  readonly next: LogPositions
  /** True if there are more lines now. */
  readonly more: boolean
}

interface ServiceLine extends StoredLine {
  readonly service: string
  /** For example `web.2`, the log of a second instance. */
  readonly log: string
}

const PAGE_BYTES_MAX = 256 * 1024
const SUFFIX = '.log'

/** Returns the service's name: `web` for the instance or log `web.2`. No name has a dot. */
export function serviceOf(key: string): string {
  return key.replace(/\..*$/, '')
}

/** Returns the names of the logs in a directory, such as `web` and `web.2`. */
export function logNames(directory: string): string[] {
  const files = readdirSync(directory).filter(name => name.endsWith(SUFFIX))
  return files.map(name => name.slice(0, -SUFFIX.length)).sort()
}

/** Reads lines of several services, also of those that do not run. */
export function readLogs(directory: string, query: LogQuery): LogPage {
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
/** A deployment can give each version of a service a name of its own. */
const GONE_LOGS_MAX = 20

/** Deletes the logs of services that are gone: after a week, or if there are too many. */
export function deleteOldLogs(
  directory: string,
  isInUse: (service: string) => boolean,
  nowMs: number,
): void {
  const gone = logNames(directory).filter(log => !isInUse(serviceOf(log)))
  const aged = gone.map(log => {
    const path = join(directory, `${log}${SUFFIX}`)
    return { path, ageMs: nowMs - statSync(path).mtimeMs }
  })
  for (const [index, { path, ageMs }] of aged.sort((a, b) => a.ageMs - b.ageMs).entries())
    if (ageMs > KEEP_MS || index >= GONE_LOGS_MAX) deleteLog(path)
}

class OpenLogs implements Disposable {
  readonly #readers = new Map<string, LogReader>()

  constructor(directory: string, { isWanted, isShown = () => true }: LogQuery) {
    for (const log of logNames(directory).filter(name => isWanted(serviceOf(name)))) {
      try {
        this.#readers.set(log, new LogReader(join(directory, `${log}${SUFFIX}`), isShown))
      } catch (failure) {
        if (!hasCode(failure, 'ENOENT')) throw failure // it was just deleted, or has no times yet
      }
    }
  }

  positionsFor({ after, sinceMs = 0, last }: LogQuery): Map<string, number> {
    if (after !== undefined) return this.#map((_reader, log) => after.get(log) ?? 0)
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
      const lines = reader.after(positions.get(log) ?? 0)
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
