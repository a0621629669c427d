import { Histogram } from './histogram.ts'
import { type Kind, KINDS } from './kinds.ts'

/** The counts of one kind of request, or of all kinds together. */
export interface KindStats {
  readonly sent: number
  readonly good: number
  /** Requests without a good response, except for the unknown ones. */
  readonly lost: number
  /** Requests in flight at a kill that may or may not have run. Never more than `atKills`. */
  readonly unknown: number
  /**
   * POSTs that ran more than once (known after `reconcile`), and WebSocket messages with two
   * echoes.
   */
  readonly doubled: number
  /**
   * Requests that may have been at a server while it was killed: the limit for `unknown`.
   * Requests that another server has answered do not count.
   */
  readonly atKills: number
  readonly latencies: { readonly p50Ms: number; readonly p99Ms: number; readonly maxMs: number }
}

/**
 * The counts of the requests that were *sent* during one act. docs/reference/prove.md explains the
 * terms.
 */
export interface ActStats extends KindStats {
  readonly name: string
  readonly posts: number
  /** The POSTs among `atKills`. */
  readonly postsAtKills: number
  /** The counts of each kind that was sent in the act. */
  readonly kinds: Readonly<Partial<Record<Kind, KindStats>>>
}

/** The counts for one kind of request in one act. `KindStats` explains them. */
export interface Counts {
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
  readonly counts: Readonly<Record<Kind, Counts>>
}

/** Begins an act without requests. @param firstSequence the number of its first request */
export function newAct(name: string, firstSequence: number): Act {
  const counts = Object.fromEntries(KINDS.map(kind => [kind, newCounts()])) as Record<Kind, Counts>
  return { name, firstSequence, counts }
}

function newCounts(): Counts {
  return { histogram: new Histogram(), sent: 0, good: 0, lost: 0, unknown: 0, doubled: 0, atKills: 0 }
}

/** Adds `counts` to `total`, which changes. */
export function addCounts(total: Counts, counts: Counts): void {
  for (const key of ['sent', 'good', 'lost', 'unknown', 'doubled', 'atKills'] as const)
    total[key] += counts[key]
  total.histogram.add(counts.histogram)
}

/** Returns the statistics of an act: the sum, and each kind of request that was sent. */
export function statsOf({ name, counts }: Act): ActStats {
  const sum = newCounts()
  for (const kind of KINDS) addCounts(sum, counts[kind])
  const sentKinds = KINDS.filter(kind => counts[kind].sent > 0)
  return {
    name,
    ...kindStatsOf(sum),
    posts: counts.post.sent + counts.browser.sent,
    postsAtKills: counts.post.atKills + counts.browser.atKills,
    kinds: Object.fromEntries(sentKinds.map(kind => [kind, kindStatsOf(counts[kind])])),
  }
}

function kindStatsOf({ histogram, ...counts }: Counts): KindStats {
  const [p50Ms, p99Ms] = [histogram.quantileMs(0.5), histogram.quantileMs(0.99)]
  return { ...counts, latencies: { p50Ms, p99Ms, maxMs: histogram.maxMs } }
}
