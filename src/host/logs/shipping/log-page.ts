import type { LogReader } from '../drivers/log-reader.ts'
import type { LogRecord } from '../record.ts'
import { offsetIn, type Position } from './positions.ts'
import type { Records } from './records.ts'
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
   * The current Unix time. Undefined if no more lines will come. Then the last line is returned at once,
   * without waiting for the rest of a stack trace.
   */
  readonly wallMs: number | undefined
}

/** This overhead is counted for each line, so that a page of very short lines has at most 4,000 records. */
const OVERHEAD_BYTES = 64
/** An allowance for file timestamps, which lag a few milliseconds behind the clock. */
const FILE_TIME_MS = 20
/**
 * The longest extra wait before the last record of a log is shipped. It applies if the file has more
 * output, which has no timestamp yet and may belong to the record. The wait needs a limit, because that
 * output can be a line that never ends.
 */
const UNREAD_MS_MAX = 3_000

/** Reads the next records of a log. A page never ends inside a stack trace. */
export function readPart(reader: LogReader, make: Records, query: PartQuery): PagePart {
  const { generation } = reader
  const records: LogRecord[] = []
  let offset = offsetIn(generation, query.after)
  let bytes = 0
  let group: LineGroup | undefined
  const part = (more: boolean) => ({ records, next: { generation, offset }, bytes, more })
  const skipTo = (to: number, atMs: number) => {
    const lostEnd = to > offset ? Math.min(to, reader.deletedEnd) : offset
    if (lostEnd > offset) records.push(make.ofGap(offset, lostEnd, atMs))
    offset = to
  }
  const take = ({ first, text, end }: LineGroup) => {
    skipTo(first.begin, first.atMs)
    const record = make.ofLine(first.begin, first.atMs, text)
    if (record !== undefined) records.push(record)
    bytes += end - first.begin + OVERHEAD_BYTES
    offset = end
  }

  if (query.after !== undefined && query.after.generation !== generation) {
    if (reader.end === 0) return { ...part(false), next: query.after } // the gap gets the time of the first line
    records.push(make.ofUnknownGap(0, reader.timeAt(0)))
  }
  if (offset > reader.end) return part(false) // after a power failure, the times can be behind the lines
  for (const line of reader.after(offset)) {
    if (make.isOfService && group?.add(line) === true) continue
    if (group !== undefined) take(group)
    if (bytes >= query.bytesMax) return part(true)
    group = new LineGroup(line)
  }
  if (group !== undefined) {
    if (make.isOfService && canGrow(group, reader, query.wallMs)) return part(false)
    take(group)
  }
  if (offset < reader.end && reader.fileBytes >= reader.end) skipTo(reader.end, reader.timeAt(offset))
  return part(false)
}

function canGrow(group: LineGroup, reader: LogReader, wallMs: number | undefined): boolean {
  if (wallMs === undefined) return false
  return group.msSinceComplete(wallMs) <= (reader.fileBytes > reader.end ? UNREAD_MS_MAX : FILE_TIME_MS)
}
