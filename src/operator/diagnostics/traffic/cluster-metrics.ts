/**
 * Adds up the metrics of all load balancers, and reports which data is missing. This file does no I/O.
 */
import type {
  FailedRequests,
  FailureList,
  MetricHistory,
  MetricPoint,
  MetricSeries,
  MissingBalancer,
  RequestCounts,
  ResponseTimes,
} from '../../../cluster/api/index.ts'
import { sumOf } from '../../../base/tools/index.ts'
import {
  addRequestTotals,
  ALL_POOLS,
  type AllCounts,
  type Counts,
  countUpTo,
  emptyRequestTotals,
  mergeFailures,
  type MetricQuery,
  computePercentiles,
  POOLS_MAX,
  type Rollup,
  startOfStep,
  STEPS,
  type RequestTotals,
} from '../../../balancer/metrics/index.ts'
import { missingTrafficText, failureText } from '../../../balancer/metrics/sentences.ts'
import { type IncompleteMetricsReason, metricsGapText, metricsLimitationText } from './sentences.ts'

/** The responses of all load balancers to one metrics query. */
export interface AllMetrics {
  readonly query: MetricQuery
  /** The time of the query, according to this node's clock. */
  readonly untilMs: number
  /** The response of each load balancer, keyed by its name. */
  readonly responses: ReadonlyMap<string, Counts>
  readonly missing: readonly MissingBalancer[]
}

/**
 * A time step counts as having a gap only if at least this much of it was not measured. Even a complete
 * step can be one or two samples short, because a sample is assigned to the step in which it ends.
 */
const GAP_MS_MIN = 3_000
const REQUESTS_LISTED = 20

export function combineBalancerMetrics(query: MetricQuery, wallMs: number, all: AllCounts): AllMetrics {
  const responses = new Map<string, Counts>()
  const missing: MissingBalancer[] = []
  for (const [name, counts] of all)
    if (typeof counts === 'string') missing.push({ name, why: missingTrafficText(counts) })
    else responses.set(name, counts)
  return { query, untilMs: Math.round(wallMs), responses, missing }
}

/**
 * Converts a tally to request counts. A request is counted when it starts, but its failure is counted
 * when it ends, so a period can contain more failures than requests. In that case, `requests` is raised
 * to match.
 */
export function toRequestCounts(tally: RequestTotals, windowMs: number): RequestCounts {
  const failed = Math.round(tally.failed)
  const clientErrors = Math.round(tally.clientErrors)
  const requests = Math.max(Math.round(tally.requests), failed, clientErrors)
  return { requests, failed, clientErrors, times: computeResponseTimes(tally, windowMs) }
}

export function computeResponseTimes(
  { times }: RequestTotals,
  windowMs: number,
): ResponseTimes | undefined {
  const percentiles = computePercentiles(times)
  return percentiles && { ...percentiles, responses: countUpTo(times), windowMs }
}

export function buildMetricHistory(all: AllMetrics): MetricHistory {
  return { ...describeCoverage(all), series: buildSeries(all) }
}

export function buildFailureList(all: AllMetrics): FailureList {
  const { pool: asked = ALL_POOLS } = all.query
  const requests = (asked === ALL_POOLS ? [ALL_POOLS, ...listPoolNames(all)] : [asked])
    .flatMap(pool =>
      mergeFailures(sumPoolOverRange(all, pool).failures, REQUESTS_LISTED).map(
        ({ code, ...failure }): FailedRequests => ({ pool, what: failureText(code), ...failure }),
      ),
    )
    .sort((a, b) => b.count - a.count)
    .slice(0, REQUESTS_LISTED)
  const slow = (asked === ALL_POOLS ? listPoolNames(all) : [asked])
    .flatMap(pool =>
      sumPoolOverRange(all, pool).slow.map(({ totalMs, ...path }) => ({
        pool,
        ...path,
        meanMs: Math.round(totalMs / Math.max(1, path.count)),
      })),
    )
    .sort((a, b) => b.meanMs - a.meanMs)
    .slice(0, REQUESTS_LISTED)
  const failed = Math.round(sumPoolOverRange(all, asked).failed)
  return {
    ...describeCoverage(all),
    failed,
    requests,
    slow: slow.length === 0 ? undefined : slow,
    others: Math.max(0, failed - sumOf(requests, 'count')),
  }
}

function describeCoverage({ query: { range }, untilMs, responses, missing }: AllMetrics) {
  const lacks = [...responses].flatMap(([balancer, { lacks, whole }]) =>
    (whole.isSampled ? [...lacks, 'sampled' as IncompleteMetricsReason] : lacks).map(lack => ({
      lack,
      balancer,
    })),
  )
  const notes = [...Map.groupBy(lacks, ({ lack }) => lack)].map(([lack, group]) =>
    metricsLimitationText(
      lack,
      group.map(({ balancer }) => balancer),
    ),
  )
  for (const [balancer, metrics] of responses) {
    const gapMs = computeUnmeasuredMs(metrics, metrics.whole.atMs, metrics.untilMs, metrics.whole)
    if (gapMs > 0) notes.push(metricsGapText(balancer, gapMs))
  }
  return { range, fromMs: untilMs - STEPS[range].rangeMs, untilMs, missing, notes }
}

function buildSeries(all: AllMetrics): MetricSeries {
  const { range, pool = ALL_POOLS } = all.query
  const { rangeMs, stepMs } = STEPS[range]
  const balancers = [...all.responses.values()].map(metrics => ({
    metrics,
    // Align the time steps, because the clocks of two hosts may differ.
    shiftMs: Math.round((all.untilMs - metrics.untilMs) / stepMs) * stepMs,
    rollups: new Map(metrics.steps.map(rollup => [startOfStep(rollup.atMs, stepMs), rollup])),
  }))
  const points: MetricPoint[] = []
  for (let atMs = startOfStep(all.untilMs - rangeMs, stepMs); atMs <= all.untilMs; atMs += stepMs) {
    const parts = balancers.map(({ metrics, shiftMs, rollups }) => {
      const beginMs = atMs - shiftMs
      const rollup = rollups.get(beginMs)
      return { rollup, gapMs: computeUnmeasuredMs(metrics, beginMs, beginMs + stepMs, rollup) }
    })
    const rollups = parts.flatMap(({ rollup }) => (rollup?.measuredMs ? rollup : []))
    const isPartial = sumOf(parts, 'gapMs') > 0 || undefined
    if (rollups.length > 0) points.push({ atMs, ...buildMetricPoint(rollups, pool), isPartial })
  }
  return { stepMs, points, ...toRequestCounts(sumPoolOverRange(all, pool), rangeMs) }
}

/**
 * Adds up a pool's traffic in one time step to form a point of a chart.
 * @param rollups one rollup from each load balancer
 */
function buildMetricPoint(rollups: readonly Rollup[], pool: string): Omit<MetricPoint, 'atMs'> {
  const parts = rollups.map(({ pools, measuredMs }) => {
    const tally = pools.get(pool) ?? emptyRequestTotals()
    const seconds = measuredMs / 1_000
    return {
      ...tally,
      requests: tally.requests / seconds,
      failed: tally.failed / seconds,
      clientErrors: tally.clientErrors / seconds,
    }
  })
  const { requests, failed, clientErrors, waiting, times } = parts.reduce(
    addRequestTotals,
    emptyRequestTotals(),
  )
  // Round to significant digits, so that a rate of one failure in half an hour doesn't become 0.
  const rounded = (rate: number) => Number(rate >= 100 ? rate.toFixed() : rate.toPrecision(3))
  return {
    requests: rounded(requests),
    failed: rounded(failed),
    clientErrors: rounded(clientErrors),
    waiting,
    ...computePercentiles(times),
  }
}

/**
 * Returns how many milliseconds of a period a load balancer did not measure, or 0 if that is less than
 * `GAP_MS_MIN`. `beginMs` and `endMs` are times on that load balancer's clock.
 */
function computeUnmeasuredMs(
  metrics: Counts,
  beginMs: number,
  endMs: number,
  rollup: Rollup | undefined,
): number {
  const { sinceMs = metrics.untilMs, untilMs, whole } = metrics
  const expectedMs = Math.min(endMs, untilMs) - Math.max(beginMs, sinceMs, whole.atMs)
  const gapMs = expectedMs - (rollup?.measuredMs ?? 0)
  return gapMs >= GAP_MS_MIN ? gapMs : 0
}

function sumPoolOverRange({ responses }: AllMetrics, pool: string): RequestTotals {
  const tallies = [...responses.values()].flatMap(({ whole }) => whole.pools.get(pool) ?? [])
  return tallies.reduce(addRequestTotals, emptyRequestTotals())
}

function listPoolNames({ responses }: AllMetrics): string[] {
  const names = new Set([...responses.values()].flatMap(({ whole }) => [...whole.pools.keys()]))
  return [...names].filter(name => name !== ALL_POOLS).slice(0, POOLS_MAX)
}
