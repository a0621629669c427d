import type { LogReader } from '../drivers/log-reader.ts'
import type { LogRecord } from '../record.ts'
import { resolveResumeOffset, type Position } from './positions.ts'
import type { RecordFactory } from './records.ts'
import { LineGroup } from './stack-traces.ts'

/** The part of a page that comes from one log. */
export interface PagePart {
  readonly records: readonly LogRecord[]
  readonly next: Position
  readonly bytes: number
  readonly more: boolean
}

export interface PartQuery {
  readonly after: Position | undefined
  readonly bytesMax: number
  /**
   * The current Unix time in milliseconds, or undefined if no more lines will be written. If it is
   * undefined, the last line is returned immediately, without waiting for the rest of a stack trace.
   */
  readonly wallMs: number | undefined
}

/**
 * A fixed overhead that is added to the size of each line, so that even a page of very short lines has
 * at most about 4,000 records.
 */
const OVERHEAD_BYTES = 64
/** An allowance for file timestamps, which lag a few milliseconds behind the clock. */
const FILE_TIME_LAG_MS = 20
/**
 * A log's last record is held back for up to this much extra time if the file ends with output that has
 * no timestamp yet, because that output may continue the record's stack trace. The wait is limited
 * because the output could be a line that is never finished.
 */
const UNREAD_WAIT_MS_MAX = 3_000

/** Reads the next records of a log. A page never ends inside a stack trace. */
export function readNextRecords(reader: LogReader, factory: RecordFactory, query: PartQuery): PagePart {
  const { generation } = reader
  const records: LogRecord[] = []
  let offset = resolveResumeOffset(generation, query.after)
  let bytes = 0
  let group: LineGroup | undefined
  const part = (more: boolean) => ({ records, next: { generation, offset }, bytes, more })
  const skipTo = (to: number, atMs: number) => {
    const lostEnd = to > offset ? Math.min(to, reader.deletedEnd) : offset
    if (lostEnd > offset) records.push(factory.createGapRecord(offset, lostEnd, atMs))
    offset = to
  }
  const addGroup = ({ first, text, end }: LineGroup) => {
    skipTo(first.begin, first.atMs)
    const record = factory.createLineRecord(first.begin, first.atMs, text)
    if (record !== undefined) records.push(record)
    bytes += end - first.begin + OVERHEAD_BYTES
    offset = end
  }

  if (query.after !== undefined && query.after.generation !== generation) {
    // The log was emptied or recreated, which is reported with a gap record. That record takes its
    // timestamp from the log's first line, so wait until there is one.
    if (reader.end === 0) return { ...part(false), next: query.after }
    records.push(factory.createUnknownGapRecord(0, reader.timeAt(0)))
  }
  if (offset > reader.end) return part(false) // After a power failure, the timestamps can lag behind the lines.
  for (const line of reader.linesAfter(offset)) {
    if (factory.isServiceLog && group?.add(line) === true) continue
    if (group !== undefined) addGroup(group)
    if (bytes >= query.bytesMax) return part(true)
    group = new LineGroup(line)
  }
  if (group !== undefined) {
    if (factory.isServiceLog && mayGetMoreLines(group, reader, query.wallMs)) return part(false)
    addGroup(group)
  }
  if (offset < reader.end && reader.fileBytes >= reader.end) skipTo(reader.end, reader.timeAt(offset))
  return part(false)
}

function mayGetMoreLines(group: LineGroup, reader: LogReader, wallMs: number | undefined): boolean {
  if (wallMs === undefined) return false
  return (
    group.msSinceComplete(wallMs) <=
    (reader.fileBytes > reader.end ? UNREAD_WAIT_MS_MAX : FILE_TIME_LAG_MS)
  )
}
