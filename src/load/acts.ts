import { Histogram } from './histogram.ts'
import { type RequestKind, KINDS } from './kinds.ts'

/** The statistics for one kind of request, or for all kinds together. */
export interface KindStats {
  readonly sent: number
  readonly good: number
  /** The number of requests that didn't get a good response, excluding those counted as `unknown`. */
  readonly lost: number
  /**
   * The number of requests that were in flight when a server was killed, and may or may not have been
   * executed. Never more than `atKills`.
   */
  readonly unknown: number
  /**
   * The number of POSTs that were executed more than once (only known after `reconcile`), plus the
   * WebSocket messages that were echoed twice.
   */
  readonly doubled: number
  /**
   * The number of requests that may have been in flight on a server at the moment it was killed. Only
   * these requests can be counted as `unknown`. A request isn't included if a different server
   * responded to it.
   */
  readonly atKills: number
  readonly latencies: { readonly p50Ms: number; readonly p99Ms: number; readonly maxMs: number }
}

/**
 * The statistics for the requests that were *sent* during one act (a named phase of a run). The terms
 * are explained in docs/reference/prove.md.
 */
export interface ActStats extends KindStats {
  readonly name: string
  readonly posts: number
  /** How many of the requests in `atKills` were POSTs. */
  readonly postsAtKills: number
  /** The statistics for each kind of request that was sent during the act. */
  readonly kinds: Readonly<Partial<Record<RequestKind, KindStats>>>
}

/**
 * The running totals for one kind of request in one act. See `KindStats` for the meaning of the fields.
 */
export interface KindTotals {
  readonly histogram: Histogram
  sent: number
  good: number
  lost: number
  unknown: number
  doubled: number
  atKills: number
}

/**
 * An act is a named part of a run, for example "kill web-2". A request belongs to the act in
 * which it was sent.
 */
export interface Act {
  readonly name: string
  readonly firstSequence: number
  readonly counts: Readonly<Record<RequestKind, KindTotals>>
}

/**
 * Creates an act that has no requests yet.
 * @param firstSequence the sequence number of the act's first request
 */
export function newAct(name: string, firstSequence: number): Act {
  const counts = Object.fromEntries(KINDS.map(kind => [kind, emptyKindTotals()])) as Record<
    RequestKind,
    KindTotals
  >
  return { name, firstSequence, counts }
}

function emptyKindTotals(): KindTotals {
  return { histogram: new Histogram(), sent: 0, good: 0, lost: 0, unknown: 0, doubled: 0, atKills: 0 }
}

/** Adds `counts` to `total`, modifying `total` in place. */
export function addCounts(total: KindTotals, counts: KindTotals): void {
  for (const key of ['sent', 'good', 'lost', 'unknown', 'doubled', 'atKills'] as const)
    total[key] += counts[key]
  total.histogram.add(counts.histogram)
}

/** Returns the statistics of an act, both in total and for each kind of request that was sent. */
export function computeActStats({ name, counts }: Act): ActStats {
  const sum = emptyKindTotals()
  for (const kind of KINDS) addCounts(sum, counts[kind])
  const sentKinds = KINDS.filter(kind => counts[kind].sent > 0)
  return {
    name,
    ...computeKindStats(sum),
    posts: counts.post.sent + counts.browser.sent,
    postsAtKills: counts.post.atKills + counts.browser.atKills,
    kinds: Object.fromEntries(sentKinds.map(kind => [kind, computeKindStats(counts[kind])])),
  }
}

function computeKindStats({ histogram, ...counts }: KindTotals): KindStats {
  const p50Ms = histogram.quantileMs(0.5)
  const p99Ms = histogram.quantileMs(0.99)
  return { ...counts, latencies: { p50Ms, p99Ms, maxMs: histogram.maxMs } }
}
