import { decodeLine, type RecordHead, mayContainText } from './line.ts'
import type { EventLogRecord, RecordKind } from './records.ts'

const PAGE_RECORDS_MAX = 1000
const PAGE_RECORDS_DEFAULT = 100
const PAGE_BYTES_MAX = 2 * 1024 * 1024

/** Selects records. `sinceMs` and `untilMs` are inclusive, `after` and `before` exclusive. */
export interface EventLogQuery {
  /** If set, the page has the oldest records after this index. Default: the newest records. */
  readonly after?: number | undefined
  readonly before?: number | undefined
  readonly sinceMs?: number | undefined
  readonly untilMs?: number | undefined
  readonly kinds?: readonly RecordKind[] | undefined
  /**
   * Only records with this name or address, for example of a member, server, pool or service.
   */
  readonly subject?: string | undefined
  /** 1 to 1000; default 100. */
  readonly limit?: number | undefined
}

export interface EventLogPage {
  /** Sorted by index. */
  readonly records: readonly EventLogRecord[]
  /**
   * True if there are more records: newer ones if the query has `after`, otherwise older ones.
   */
  readonly more: boolean
  /** Number of damaged lines that were read for this page. */
  readonly damaged: number
}

/** Builds a page from any number of lines. Needs memory for about one page. */
export class PageBuilder {
  readonly #query: EventLogQuery
  readonly #limit: number
  /** True if a full page has the oldest matching records. Otherwise, it has the newest. */
  readonly keepsOldest: boolean
  readonly #lines: { readonly head: RecordHead; readonly line: Buffer }[] = []
  #bytes = 0
  /** True if a matching record was left out. Then the page is full. */
  hasMore = false
  damaged = 0

  constructor(query: EventLogQuery) {
    this.#query = query
    this.keepsOldest = query.after !== undefined
    this.#limit = Math.min(Math.max(query.limit ?? PAGE_RECORDS_DEFAULT, 1), PAGE_RECORDS_MAX)
  }

  add(line: Buffer, head: RecordHead): void {
    if (!this.#matches(line, head)) return
    if (this.keepsOldest) {
      this.hasMore ||= this.#exceedsLimits(line.length, 1)
      if (this.hasMore) return
    }
    this.#lines.push({ head, line: Buffer.from(line) }) // a copy, so that the chunk can be freed
    this.#bytes += line.length
  }

  /** Drops the oldest records if the page has too many. Call this after each chunk. */
  dropExcess(): void {
    if (this.keepsOldest) return // `add` has checked the limits
    this.#lines.sort((a, b) => a.head.index - b.head.index)
    while (this.#exceedsLimits(0, 0)) {
      this.#bytes -= this.#lines.shift()?.line.length ?? 0
      this.hasMore = true
    }
  }

  build(): EventLogPage {
    this.dropExcess()
    const records = this.#lines.map(({ line }) => decodeLine(line)).filter(isEventLogRecord)
    return { records, more: this.hasMore, damaged: this.damaged }
  }

  /**
   * True if adding these bytes and records makes the page too large. A page of one record always fits.
   */
  #exceedsLimits(moreBytes: number, moreRecords: number): boolean {
    const count = this.#lines.length + moreRecords
    return count > this.#limit || (count > 1 && this.#bytes + moreBytes > PAGE_BYTES_MAX)
  }

  #matches(line: Buffer, { index, at, kind }: RecordHead): boolean {
    const { after, before, sinceMs, untilMs, kinds, subject } = this.#query
    if (kind === 'snapshot' || (kinds !== undefined && !kinds.includes(kind))) return false
    if ((after !== undefined && index <= after) || (before !== undefined && index >= before))
      return false
    if ((sinceMs !== undefined && at < sinceMs) || (untilMs !== undefined && at > untilMs)) return false
    if (subject === undefined) return true
    if (!mayContainText(line, subject)) return false
    const record = decodeLine(line)
    return isEventLogRecord(record) && mentions(record, subject)
  }
}

function isEventLogRecord(record: ReturnType<typeof decodeLine>): record is EventLogRecord {
  return record !== undefined && record.kind !== 'snapshot'
}

/** True if the record contains this name or address. The port can be omitted. */
export function mentions(record: EventLogRecord, subject: string): boolean {
  for (const found of subjectsOf(record, 0))
    if (found === subject || hostOf(found) === subject) return true
  return false
}

const SUBJECT_KEYS = [
  'member',
  'subject',
  'address',
  'service',
  'id',
  'pool',
  'server',
  'actor',
  'guard',
  'detector',
  'node',
  'from',
  'to',
]
/** Objects that are nested deeper are not searched. */
const DEPTH_MAX = 4

/** Finds all names and addresses in a record, except in tags. */
function* subjectsOf(value: object, depth: number): Generator<string> {
  for (const [key, inner] of Object.entries(value) as [string, unknown][]) {
    if (typeof inner === 'string') {
      if (SUBJECT_KEYS.includes(key)) yield inner
      else if (key === 'command') yield* inner.split(/\s+/)
    } else if (typeof inner === 'object' && inner !== null && key !== 'tags' && depth < DEPTH_MAX) {
      yield* subjectsOf(inner, depth + 1)
    }
  }
}

/** Returns the host of `10.0.0.1:80` or `[::1]:80`, and undefined for other texts. */
function hostOf(address: string): string | undefined {
  const match = /^(?:\[([^\]]+)\]|([^:]+)):\d+$/.exec(address)
  return match?.[1] ?? match?.[2]
}
