/** Compares what the balancers have said with the ledger of the load. Pure. Times are wall clock times in ms. */
import { summaryLine, type Summary } from '../../../src/cluster/api/index.ts'

export const BACKUP = 'fallback'

export interface Span {
  readonly sinceMs: number
  readonly untilMs: number
}

export interface Request extends Span {
  readonly balancer: string
  readonly pool: string
  /** Undefined if the response was good. */
  readonly error?: string | undefined
  readonly server?: string | undefined
}

/** A balancer's summary about one moment. */
export interface Statement {
  readonly atMs: number
  readonly balancer: string
  readonly source: 'live' | 'history'
  /** Undefined if the balancer has given none. */
  readonly summary: Summary | undefined
}

export interface Truth {
  readonly requests: readonly Request[]
  readonly faults: readonly Span[]
  /** Times without an agent. `untilMs`: a new one was started. `responsesMs`: it has answered. */
  readonly gaps: readonly (Span & { readonly balancer: string; readonly responsesMs?: number })[]
}

/** A balancer reads HAProxy each second. Of another balancer that is lost, it learns only by gossip. */
const NOTICE_MS = { own: 3_000, other: 12_000 }
const USERS_MS_MAX = 20_000
/** A response that takes longer during a fault has waited. At other times, the machine was busy. */
const WAIT_MS = 100
/** If all requests of a pool are hurt for this long, the status must be `outage`. Clients give up after 4 s. */
const ALL_HURT_MS = 10_000
/** An agent notes each second that it runs. */
const GAP_MARGIN_MS = 3_000
/** `notify` waits for 10 s, after the time that the summary needs. */
const PAGER_MS = 15_000

/** @returns the rule that the statement breaks, in words */
export function objectionTo(statement: Statement, truth: Truth): string | undefined {
  const { atMs, balancer, source, summary } = statement
  const gaps = truth.gaps.filter(gap => gap.balancer === balancer)
  const isNearGap = (afterMs: number) =>
    gaps.some(
      gap => atMs >= gap.sinceMs - GAP_MARGIN_MS && atMs <= (gap.responsesMs ?? gap.untilMs) + afterMs,
    )
  if (summary === undefined) return source === 'history' ? 'history has no summary' : undefined
  if (summary.status === 'unknown')
    return isNearGap(0) ? undefined : '"not known", although the agent ran'
  if (gaps.some(gap => atMs > gap.sinceMs + GAP_MARGIN_MS && atMs < gap.untilMs))
    return 'a summary for a time without an agent'
  const near = truth.requests.filter(
    ({ sinceMs, untilMs }) => untilMs >= atMs - USERS_MS_MAX && sinceMs <= atMs + 1_000,
  )
  if (summary.status === 'outage')
    return near.some(request => isHurt(request, truth))
      ? undefined
      : '`outage` 20 s after the last request that was hurt'
  if (isNearGap(NOTICE_MS.own)) return undefined
  if (isReassuring(summary) && isFailing(near, statement, truth))
    return 'it says that users are fine, while requests fail'
  const own = near.filter(request => request.balancer === balancer)
  const isCounted = ({ error, untilMs }: Request) =>
    error?.startsWith('status') && untilMs > atMs - 8_000 && untilMs < atMs - NOTICE_MS.own
  if (isNearGap(ALL_HURT_MS)) return undefined
  if (summary.status === 'ok' && own.some(isCounted))
    return '`ok`, although a request has just got a 5xx'
  return isAllLost(own, atMs - ALL_HURT_MS, atMs + 1_000)
    ? 'not `outage`, although all requests of a pool are hurt'
    : undefined
}

/** Checks the last message of `notify` before a moment, as a pager would have it. */
export function objectionToPager(
  atMs: number,
  balancer: string,
  status: string,
  truth: Truth,
): string | undefined {
  const windowMs = USERS_MS_MAX + PAGER_MS
  const isNearGap = truth.gaps.some(
    gap =>
      gap.balancer === balancer &&
      atMs >= gap.sinceMs &&
      atMs <= (gap.responsesMs ?? gap.untilMs) + windowMs,
  )
  if (isNearGap) return undefined
  const near = truth.requests.filter(
    ({ sinceMs, untilMs }) => untilMs >= atMs - windowMs && sinceMs <= atMs,
  )
  if (status === 'outage')
    return near.some(request => isHurt(request, truth)) ? undefined : 'notify has sent no all-clear'
  const own = near.filter(request => request.balancer === balancer)
  return isAllLost(own, atMs - ALL_HURT_MS - PAGER_MS, atMs)
    ? 'notify has not told `outage`'
    : undefined
}

/** Returns for example `lb-1 web: 120 good, 30 status 502`. */
export function ledgerText(requests: readonly Request[], { sinceMs, untilMs }: Span): string {
  const counts = new Map<string, Map<string, number>>()
  for (const request of requests.filter(sent => sent.untilMs >= sinceMs && sent.untilMs < untilMs)) {
    const { balancer, pool, error, server } = request
    const isSlow = request.untilMs - request.sinceMs > WAIT_MS
    const what = error ?? (server === BACKUP ? 'by the backup' : isSlow ? 'slow' : 'good')
    const ofPool = counts.get(`${balancer} ${pool}`) ?? new Map<string, number>()
    counts.set(`${balancer} ${pool}`, ofPool.set(what, (ofPool.get(what) ?? 0) + 1))
  }
  const lines = [...counts].map(
    ([place, ofPool]) =>
      `${place}: ${[...ofPool].map(([what, count]) => `${count} ${what}`).join(', ')}`,
  )
  return lines.sort().join('; ')
}

function isHurt(request: Request, { faults }: Truth): boolean {
  const { sinceMs, untilMs } = request
  const isInFault = faults.some(fault => untilMs >= fault.sinceMs && sinceMs <= fault.untilMs)
  return isLost(request) || (isInFault && untilMs - sinceMs > WAIT_MS)
}

function isLost({ error, server }: Request): boolean {
  return error !== undefined || server === BACKUP
}

/** True if all requests that were sent to one pool in this time have failed, or have gone to the backup. */
function isAllLost(requests: readonly Request[], fromMs: number, toMs: number): boolean {
  const sent = requests.filter(({ sinceMs }) => sinceMs >= fromMs && sinceMs <= toMs)
  return [...new Set(sent.map(({ pool }) => pool))].some(pool =>
    sent.filter(request => request.pool === pool).every(isLost),
  )
}

/** After a fault, the summary does not say "All is well" for ten minutes. So its other good words count, too. */
function isReassuring(summary: Summary): boolean {
  return (
    /All is well|not affected|is over/.test(summaryLine(summary)) ||
    (summary.status === 'ok' && summary.impact === '')
  )
}

/**
 * True if requests have failed long enough ago for the balancer to know, and new ones still fail.
 * A failure from before the present fault tells nothing about that fault.
 */
function isFailing(
  requests: readonly Request[],
  { atMs, balancer }: Statement,
  { faults }: Truth,
): boolean {
  const faultMs = faults.findLast(({ sinceMs }) => sinceMs <= atMs)?.sinceMs ?? 0
  const failed = requests.filter(({ error, untilMs }) => error !== undefined && untilMs >= faultMs)
  const isKnown = (request: Request) => {
    const ageMs =
      atMs - request.untilMs - (request.balancer === balancer ? NOTICE_MS.own : NOTICE_MS.other)
    return ageMs >= 0 && ageMs < 3_000
  }
  const failsNow = (known: Request) => (request: Request) =>
    request.balancer === known.balancer && request.pool === known.pool && request.sinceMs >= atMs
  return failed.filter(isKnown).some(known => failed.some(failsNow(known)))
}
