import { decodeLine, type RecordHead, mayContainText } from './line.ts'
import type { EventLogRecord, RecordKind } from './records.ts'

const PAGE_RECORDS_MAX = 1000
const PAGE_RECORDS_DEFAULT = 100
const PAGE_BYTES_MAX = 2 * 1024 * 1024

/** Selects records. `sinceMs` and `untilMs` are inclusive, `after` and `before` exclusive. */
export interface EventLogQuery {
  /**
   * If set, the page contains the oldest records after this index. Otherwise it contains the newest
   * records.
   */
  readonly after?: number | undefined
  readonly before?: number | undefined
  readonly sinceMs?: number | undefined
  readonly untilMs?: number | undefined
  readonly kinds?: readonly RecordKind[] | undefined
  /**
   * Selects only the records that mention this name or address, for example that of a member, server,
   * pool or service.
   */
  readonly subject?: string | undefined
  /** The maximum number of records on the page, from 1 to 1000. Defaults to 100. */
  readonly limit?: number | undefined
}

export interface EventLogPage {
  /** The matching records, sorted by index. */
  readonly records: readonly EventLogRecord[]
  /**
   * True if more records match the query. They are newer records if the query has `after`, and older
   * records otherwise.
   */
  readonly more: boolean
  /** The number of damaged lines that were found while reading this page. */
  readonly damaged: number
}

/**
 * Collects one page of matching records from any number of lines, while keeping only about one page in
 * memory.
 */
export class PageBuilder {
  readonly #query: EventLogQuery
  readonly #limit: number
  /** Which records to keep when too many match: the oldest if true, and the newest if false. */
  readonly keepsOldest: boolean
  readonly #lines: { readonly head: RecordHead; readonly line: Buffer }[] = []
  #bytes = 0
  /** True if the page is full and a matching record had to be left out. */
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
    this.#lines.push({ head, line: Buffer.from(line) }) // copied, so that the chunk can be freed
    this.#bytes += line.length
  }

  /** Drops the oldest records if the page has too many. Call this after each chunk. */
  dropExcess(): void {
    if (this.keepsOldest) return // `add` already enforced the limits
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
   * Returns true if adding this many bytes and records would make the page too large. A page with a
   * single record is never too large.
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
    return isEventLogRecord(record) && mentionsSubject(record, subject)
  }
}

function isEventLogRecord(record: ReturnType<typeof decodeLine>): record is EventLogRecord {
  return record !== undefined && record.kind !== 'snapshot'
}

/**
 * Returns true if the record mentions the given name or address. An address also matches without its
 * port.
 */
export function mentionsSubject(record: EventLogRecord, subject: string): boolean {
  for (const found of findSubjects(record, 0))
    if (found === subject || parseHost(found) === subject) return true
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
/** Objects that are nested deeper than this are not searched. */
const DEPTH_MAX = 4

/** Yields all names and addresses in a record, except those in tags. */
function* findSubjects(value: object, depth: number): Generator<string> {
  for (const [key, inner] of Object.entries(value) as [string, unknown][]) {
    if (typeof inner === 'string') {
      if (SUBJECT_KEYS.includes(key)) yield inner
      else if (key === 'command') yield* inner.split(/\s+/)
    } else if (typeof inner === 'object' && inner !== null && key !== 'tags' && depth < DEPTH_MAX) {
      yield* findSubjects(inner, depth + 1)
    }
  }
}

/**
 * Returns the host part of an address such as `10.0.0.1:80` or `[::1]:80`, or undefined for any other
 * string.
 */
function parseHost(address: string): string | undefined {
  const match = /^(?:\[([^\]]+)\]|([^:]+)):\d+$/.exec(address)
  return match?.[1] ?? match?.[2]
}
