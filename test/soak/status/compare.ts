/**
 * Judges what the balancers have said: their counts against the ledger of the load, their status against
 * the rules of the alerts, and their messages against the faults. Pure. Times are wall clock times in ms.
 */
import type { Alert, Status, Summary } from '../../../src/cluster/api/index.ts'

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
  readonly alerts: readonly Alert[]
}

/** A message of `notify`. */
export interface Message {
  readonly atMs: number
  readonly status: Status
  readonly text: string
  readonly firing: readonly { readonly id: string }[]
  readonly resolved: readonly { readonly id: string }[]
}

type OfBalancer = Span & { readonly balancer: string }

export interface Truth {
  readonly requests: readonly Request[]
  /** `endMs`: the fault was taken away. `untilMs`: all servers were in traffic again. */
  readonly faults: readonly (Span & { readonly what: string; readonly endMs: number })[]
  /** Times without an agent. `untilMs`: a new one was started. `responsesMs`: it has answered. */
  readonly gaps: readonly (OfBalancer & { readonly responsesMs?: number })[]
  /** Times in which requests did not reach a running HAProxy. */
  readonly blackouts: readonly OfBalancer[]
}

const COUNTED_MS = 5 * 60_000
/** Counts are kept in steps of 10 s. A killed agent loses the open one. */
const STEP_MS = 11_000
/** A balancer reads HAProxy each second, and may use another one's counts for some seconds. */
const NOTICE_MS = 6_000
/** HAProxy and a client disagree about a request that ends just as the client gives up. */
const TOLERANCE = { requests: 5, share: 0.02 }
/** `requests-fail` has a `for` of 5 s. A quiet pool needs some more seconds for three visitors. */
const FAILING_MS = 20_000
/** The window of `requests-fail` has 20 requests. The slowest load needs 20 s for them. */
const RECOVERY_MS = 35_000
/** These alerts remember repeats for ten minutes. */
const LASTING = ['crashed', 'flapping']
const LONG_FAULT_MS = 30_000
/** Muster has healed a fault if no request was lost in this last part of it. */
const HEALED_MS = 10_000
/** An agent notes each second that it runs. */
const GAP_MARGIN_MS = 3_000

/** @returns the rule that the statement breaks, in words */
export function objectionTo(statement: Statement, truth: Truth): string | undefined {
  const { atMs, balancer, source, summary, alerts } = statement
  const gaps = truth.gaps.filter(gap => gap.balancer === balancer)
  const isNearGap = (afterMs: number) =>
    gaps.some(
      gap => atMs >= gap.sinceMs - GAP_MARGIN_MS && atMs <= (gap.responsesMs ?? gap.untilMs) + afterMs,
    )
  if (summary === undefined) return source === 'history' ? 'history has no summary' : undefined
  if (summary.status === 'unknown')
    return isNearGap(0) ? undefined : '`unknown`, although the agent ran'
  if (gaps.some(gap => atMs > gap.sinceMs + GAP_MARGIN_MS && atMs < gap.untilMs))
    return 'a status for a time without an agent'
  const has = (severity: string) => alerts.some(alert => alert.severity === severity)
  if (summary.status !== (has('critical') ? 'outage' : has('warning') ? 'degraded' : 'ok'))
    return 'the status is not that of the worst alert'
  return (
    objectionToCount(statement, truth) ??
    (isNearGap(FAILING_MS) ? undefined : objectionToAlerts(statement, truth))
  )
}

/** Checks that each long fault that has cost requests got one message, and one for its end. */
export function objectionsToMessages(
  messages: readonly Message[],
  { faults, requests }: Truth,
): string[] {
  return faults.flatMap((fault, index) => {
    const { what, sinceMs, endMs } = fault
    if (endMs - sinceMs < LONG_FAULT_MS || !hasCostRequests(fault, requests)) return []
    const nextMs = faults[index + 1]?.sinceMs ?? Number.POSITIVE_INFINITY
    const own = messages.filter(({ atMs }) => atMs >= sinceMs && atMs < nextMs)
    const starts = own.filter(({ firing }) => firing.length > 0)
    const ids = starts.flatMap(({ firing }) => firing.map(({ id }) => id))
    const ends = own.filter(({ resolved }) => resolved.some(({ id }) => ids.includes(id)))
    // Muster ends some faults by itself. It replaces a frozen process, for example.
    const isHealed = !hasCostRequests({ ...fault, sinceMs: endMs - HEALED_MS }, requests)
    if (isHealed && starts.length === 0) return []
    if (
      starts.length === 1 &&
      ends.length === 1 &&
      (isHealed || ends.every(({ atMs }) => atMs >= endMs))
    )
      return []
    return [
      `${what}: ${starts.length} messages, and ${ends.length} for the end`,
      ...own.map(({ text }) => text),
    ].join('\n    ')
  })
}

export function hasCostRequests(
  { sinceMs, endMs }: Truth['faults'][number],
  requests: readonly Request[],
): boolean {
  return requests.some(sent => isLost(sent) && sent.untilMs > sinceMs && sent.untilMs < endMs)
}

/** Returns for example `lb-1 web: 120 good, 30 status 502`. */
export function ledgerText(requests: readonly Request[], { sinceMs, untilMs }: Span): string {
  const counts = new Map<string, Map<string, number>>()
  for (const request of requests.filter(sent => sent.untilMs >= sinceMs && sent.untilMs < untilMs)) {
    const { balancer, pool, error, server } = request
    const what = error ?? (server === BACKUP ? 'by the backup' : 'good')
    const ofPool = counts.get(`${balancer} ${pool}`) ?? new Map<string, number>()
    counts.set(`${balancer} ${pool}`, ofPool.set(what, (ofPool.get(what) ?? 0) + 1))
  }
  const lines = [...counts].map(
    ([place, ofPool]) =>
      `${place}: ${[...ofPool].map(([what, count]) => `${count} ${what}`).join(', ')}`,
  )
  return lines.sort().join('; ')
}

/** The count must have each request that a balancer could count, and none that was not sent. */
function objectionToCount({ atMs, summary }: Statement, truth: Truth): string | undefined {
  if (summary?.count === undefined) return undefined
  const { name, missing, ...counted } = summary.count
  const blind = [
    ...truth.blackouts,
    ...truth.gaps.map(gap => ({ ...gap, untilMs: gap.responsesMs ?? gap.untilMs })),
  ]
  const possible = truth.requests.filter(
    ({ balancer, pool, sinceMs, untilMs }) =>
      !missing.includes(balancer) &&
      pool === (name ?? pool) &&
      sinceMs <= atMs &&
      untilMs >= atMs - COUNTED_MS - STEP_MS - NOTICE_MS,
  )
  const certain = possible.filter(
    ({ balancer, sinceMs, untilMs }) =>
      sinceMs >= atMs - COUNTED_MS + STEP_MS &&
      untilMs <= atMs - NOTICE_MS &&
      !blind.some(
        span =>
          span.balancer === balancer &&
          untilMs >= span.sinceMs - STEP_MS &&
          sinceMs <= span.untilMs + NOTICE_MS,
      ),
  )
  const failed = (all: readonly Request[]) => all.filter(({ error }) => error !== undefined).length
  const bounds = {
    requests: [certain.length, possible.length],
    failed: [failed(certain), failed(possible)],
  } as const
  for (const field of ['requests', 'failed'] as const) {
    const [min, max] = bounds[field]
    const slack = TOLERANCE.requests + TOLERANCE.share * max
    if (counted[field] < min - slack || counted[field] > max + slack)
      return `the count of "${field}" is not that of the ledger: ${min} to ${max}`
  }
  return undefined
}

/** Applies the rules of the alerts to the ledger. */
function objectionToAlerts(
  { atMs, balancer, summary, alerts }: Statement,
  truth: Truth,
): string | undefined {
  const isAfterFault = truth.faults.some(
    ({ sinceMs, untilMs }) => atMs >= sinceMs && atMs <= untilMs + RECOVERY_MS,
  )
  const stale = alerts.find(({ code, severity }) => severity !== 'info' && !LASTING.includes(code))
  if (!isAfterFault && stale !== undefined) return `${stale.code} fires without a fault`
  const since = (ms: number) =>
    truth.requests.filter(({ sinceMs }) => sinceMs >= atMs - ms && sinceMs <= atMs)
  for (const { code, labels } of alerts)
    if (
      code === 'requests-fail' &&
      !since(60_000).some(({ pool, error }) => error && labels.pools.includes(pool))
    )
      return 'requests-fail fires, although no request has failed'
  const own = since(FAILING_MS).filter(request => request.balancer === balancer)
  const isAllLost = own.some(({ pool }) =>
    own.every(request => request.pool !== pool || isLost(request)),
  )
  return isAllLost && summary?.status !== 'outage'
    ? 'not `outage`, although all requests of a pool fail'
    : undefined
}

function isLost({ error, server }: Request): boolean {
  return error !== undefined || server === BACKUP
}
