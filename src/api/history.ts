import { numberParam, QueryError, subjectParam, textParam } from './query.ts'
import type { Verdict } from './report.ts'

/**
 * Kinds of journal records. `receipt`: HAProxy was changed. `check`: HAProxy's health checks
 * changed the state of a server. `guard`: a drain, or a change in how Muster protects a pool,
 * for example from a flapping server. `harm`: the headline of the site changed.
 */
export const HISTORY_KINDS = [
  'member',
  'service',
  'receipt',
  'command',
  'guard',
  'check',
  'agent',
  'harm',
] as const

export type HistoryKind = (typeof HISTORY_KINDS)[number]

/** Selects records of the journal. Times are Unix times in ms. */
export interface HistoryQuery {
  /** Asks for the pools at this time, not for records. Fields except `subject` are ignored. */
  readonly at?: number | undefined
  readonly sinceMs?: number | undefined
  readonly untilMs?: number | undefined
  readonly kinds?: readonly HistoryKind[] | undefined
  /** A name or an address. In the URL: `what`. */
  readonly subject?: string | undefined
  readonly limit?: number | undefined
  /** Asks for the oldest records after this index, instead of the newest records. */
  readonly after?: number | undefined
  /** Asks only for records before this index. */
  readonly before?: number | undefined
}

/** A record of the journal. Each kind has further fields. Times are in ISO 8601. */
export interface HistoryRecord {
  /** Grows with each record, even after a restart or if the clock is set back. */
  readonly index: number
  readonly at: string
  readonly kind: HistoryKind
  readonly [more: string]: unknown
}

export interface HistoryPage {
  /** Sorted by index. */
  readonly records: readonly HistoryRecord[]
  /**
   * True if there are more records: newer ones if the query has `after`, otherwise older ones.
   */
  readonly more: boolean
  /** Time of the journal's oldest record. */
  readonly begins?: string | undefined
  /** Number of damaged records that were skipped. */
  readonly damaged: number
  /** Why the journal cannot be written at the moment. */
  readonly problem?: string | undefined
}

export interface HistoryServer {
  readonly pool: string
  readonly server: string
  readonly address: string
  readonly state: string
  readonly weight: number
  /** Time of the last change. */
  readonly since: string
  readonly reason: string
}

/** The pools at a past time. */
export interface HistoryPools {
  readonly at: string
  /** False if the journal begins after `at`. */
  readonly known: boolean
  readonly servers: readonly HistoryServer[]
  /** The last start, stop or handover of the agent before `at`. */
  readonly agent?: { readonly event: string; readonly at: string }
  /** The headline of the site at that time. Only on balancers. */
  readonly verdict?: Verdict | undefined
  /** False if servers may be missing, because some records are damaged. */
  readonly whole: boolean
  /** Time of the journal's oldest record. */
  readonly begins?: string | undefined
}

const LIMIT_MAX = 1000

/** Reads the parameters of `GET /v1/history`. @throws QueryError */
export function parseHistoryQuery(query: URLSearchParams): HistoryQuery {
  const limit = numberParam(query, 'limit')
  if (limit !== undefined && (limit < 1 || limit > LIMIT_MAX))
    throw new QueryError(`limit: ${limit} is not 1 to ${LIMIT_MAX}`)
  return {
    at: timeParam(query, 'at'),
    sinceMs: timeParam(query, 'since'),
    untilMs: timeParam(query, 'until'),
    kinds: textParam(query, 'kind')?.split(',').map(parseKind),
    subject: subjectParam(query),
    limit,
    after: numberParam(query, 'after'),
    before: numberParam(query, 'before'),
  }
}

function parseKind(text: string): HistoryKind {
  const kind = HISTORY_KINDS.find(one => one === text)
  if (kind === undefined) throw new QueryError(`kind: "${text}" is none of ${HISTORY_KINDS.join(', ')}`)
  return kind
}

/** ISO 8601 with a time zone. */
const TIME = /^\d{4}-\d\d-\d\dT[\d:.]{5,20}(?:Z|[+-]\d\d:?\d\d)$/

/** Reads a time in ISO 8601, or in milliseconds since 1970. */
export function timeParam(query: URLSearchParams, name: string): number | undefined {
  const text = textParam(query, name)
  if (text === undefined) return undefined
  if (/^\d{1,16}$/.test(text)) return numberParam(query, name)
  const ms = TIME.test(text) ? Date.parse(text) : Number.NaN
  if (Number.isNaN(ms))
    throw new QueryError(
      `${name}: "${text}" is not a time; write 2026-11-21T12:03:07Z, or milliseconds`,
    )
  return Math.max(0, ms)
}
