/**
 * A rollup summarizes the traffic of one load balancer during one time step. Rollups can be added
 * together. The same format is used on disk and between agents.
 */
import * as z from 'zod'
import { FailureJson, serializeFailure, mergeFailures, type RequestFailure } from './failures.ts'
import { addToHistogram, type Histogram, HistogramJson, serializeHistogram } from './histogram.ts'
import type { PoolSample, Sample, TimedResponse } from './sample.ts'
import { mergeSlowPaths, type SlowPath, SlowPathJson, serializeSlowPath } from './slow-paths.ts'

/**
 * The numeric fields of a tally, all set to zero, in the order in which they are serialized. Only the
 * first four are stored on disk.
 */
const ZERO_NUMBERS = {
  requests: 0,
  failed: 0,
  clientErrors: 0,
  /** The highest number of requests that were waiting at the same time. */
  waiting: 0,
  /** `timedMs / timed` is HAProxy's mean response time. */
  timed: 0,
  timedMs: 0,
  /** The length of the period that `times` covers, if it differs from the rollup's period. */
  windowMs: 0,
  // The remaining fields are the `LoadCounters` of a pool that has a `scale` setting. They are documented with
  // the autoscaler's scaling rule, where the field `lost` is called `failed`.
  good: 0,
  lost: 0,
  inFlight: 0,
  excess: 0,
  queued: 0,
  tunnels: 0,
}
type Numbers = typeof ZERO_NUMBERS
const NUMBER_FIELDS = Object.keys(ZERO_NUMBERS) as (keyof Numbers)[]

export type LoadCounters = Pick<Numbers, 'good' | 'lost' | 'inFlight' | 'excess' | 'queued' | 'tunnels'>

/** The request counts, response times and failures of a pool, a group of pools or a server. */
export interface RequestTotals extends Numbers {
  readonly times: Histogram
  failures: readonly RequestFailure[]
  slow: readonly SlowPath[]
}

export interface Rollup {
  /** The wall clock time of the rollup's first sample. */
  readonly atMs: number
  /**
   * How long requests were counted. This is less than the step if the agent wasn't running the whole
   * time.
   */
  measuredMs: number
  /** True if some of the response times or failures were estimated from a sample of the access log. */
  isSampled: boolean
  /**
   * The totals of each pool that had requests. The entry `ALL_POOLS` holds the sum of all pools, except
   * that its `failures` field only lists the failures that belong to no pool.
   */
  readonly pools: Map<string, RequestTotals>
}

/** The name that stands for all pools combined. It is not a valid pool name. */
export const ALL_POOLS = ''
export const POOLS_MAX = 2_000
export const SERVERS_MAX = 20_000
const SLOW_PATHS_MAX = 32
/**
 * The maximum number of failure groups, and also of slow paths, that are kept in memory for each pool.
 */
const FAILURES_MAX = 64
/**
 * Limits how many groups of failures a serialized rollup keeps for each pool. The limit is `together`
 * divided by the number of pools that have failures or slow paths, but at least `min` and at most
 * `max`. The limit for a pool's slow paths is half of that.
 */
const SERIALIZED_FAILURE_LIMITS = { min: 4, max: 24, together: 96 }

export const count = z.int().min(0)

const TallyJson = z
  .tuple([
    z.string(),
    z.array(z.number().min(0).max(1e12)).max(NUMBER_FIELDS.length),
    HistogramJson,
    z.array(FailureJson).max(FAILURES_MAX),
    z.array(SlowPathJson).max(FAILURES_MAX),
  ])
  .transform(([pool, numbers, times, failures, slow]): [string, RequestTotals] => {
    const tally = { ...ZERO_NUMBERS, times, failures, slow }
    for (const [index, name] of NUMBER_FIELDS.entries()) tally[name] = numbers[index] ?? 0
    return [pool, tally]
  })

/**
 * Returns a schema that parses the output of `serializeRollup`, and accepts at most `sizeMax` tallies.
 */
export const rollupSchema = (sizeMax: number) =>
  z.tuple([count, count, z.boolean(), z.array(TallyJson).max(sizeMax)]).transform(
    ([atMs, measuredMs, isSampled, pools]): Rollup => ({
      atMs,
      measuredMs,
      isSampled,
      pools: new Map(pools),
    }),
  )

export const RollupJson = rollupSchema(POOLS_MAX)

/**
 * Serializes a rollup as nested arrays rather than objects, to save space. With field names, a week of
 * rollups would exceed the size limit of the metrics files.
 */
export function serializeRollup(
  { atMs, measuredMs, isSampled, pools }: Rollup,
  sizeMax = POOLS_MAX,
): unknown[] {
  const { min, max, together } = SERIALIZED_FAILURE_LIMITS
  const failing = [...pools.values()].filter(
    ({ failures, slow }) => failures.length + slow.length > 0,
  ).length
  const share = Math.min(max, Math.max(min, Math.floor(together / failing)))
  const tallies = [...pools].slice(0, sizeMax).map(([pool, tally]) => {
    const numbers = NUMBER_FIELDS.map(name => Math.round(tally[name] * 100) / 100)
    return [
      pool,
      numbers.slice(0, numbers.findLastIndex(number => number > 0) + 1),
      serializeHistogram(tally.times),
      mergeFailures(tally.failures, share).map(serializeFailure),
      tally.slow.slice(0, share / 2).map(serializeSlowPath),
    ]
  })
  return [atMs, Math.floor(measuredMs), isSampled, tallies]
}

export function sampleToRollup({
  wallMs,
  spanMs,
  isSampled,
  pools,
  noPool,
  timed = [],
}: Sample): Rollup {
  const responsesByPool = Map.groupBy(timed, ({ pool }) => pool)
  const all = sampleToTally(noPool, []) ?? emptyRequestTotals()
  const tallies = new Map([[ALL_POOLS, all]])
  for (const [pool, sample] of pools) {
    const tally = sampleToTally(sample, responsesByPool.get(pool) ?? [])
    if (tally === undefined) continue
    tallies.set(pool, tally)
    addRequestTotals(all, withoutPaths(tally))
  }
  if (tallies.size === 1 && all.requests === 0) tallies.clear()
  return { atMs: wallMs, measuredMs: spanMs, isSampled, pools: tallies }
}

/** Converts a pool's sample to `RequestTotals`. Returns undefined if the pool was idle. */
function sampleToTally(
  sample: PoolSample,
  responses: readonly TimedResponse[],
): RequestTotals | undefined {
  const { requests, failed, clientErrors, failures } = sample
  const waiting = sample.waiting + sample.queued
  if (requests + failed + clientErrors + waiting + failures.length + responses.length === 0)
    return undefined
  const times = addToHistogram(
    new Map(),
    responses.map(({ bucket, weight }) => [bucket, weight] as const),
  )
  const slow = mergeSlowPaths(
    responses.flatMap(({ slow, ms, weight }) =>
      slow ? { ...slow, count: Math.round(weight), totalMs: ms * Math.round(weight), maxMs: ms } : [],
    ),
    SLOW_PATHS_MAX,
  )
  return { ...ZERO_NUMBERS, requests, failed, clientErrors, waiting, times, failures, slow }
}

export function withoutPaths(tally: RequestTotals): RequestTotals {
  return { ...tally, failures: [], slow: [] }
}

export function emptyRollup(atMs: number): Rollup {
  return { atMs, measuredMs: 0, isSampled: false, pools: new Map() }
}

export function emptyRequestTotals(): RequestTotals {
  return { ...ZERO_NUMBERS, times: new Map(), failures: [], slow: [] }
}

/**
 * Adds a later rollup to `sum` in place.
 * @param selectPart Selects the part of each pool's tally to add. It returns undefined to skip the pool.
 */
export function addRollup(
  sum: Rollup,
  rollup: Rollup,
  selectPart: (tally: RequestTotals, pool: string) => RequestTotals | undefined = tally => tally,
): void {
  sum.measuredMs += rollup.measuredMs
  sum.isSampled ||= rollup.isSampled
  for (const [pool, whole] of rollup.pools) {
    const part = selectPart(whole, pool)
    if (part === undefined || (!sum.pools.has(pool) && sum.pools.size >= POOLS_MAX)) continue
    const before = sum.pools.get(pool) ?? emptyRequestTotals()
    const waiting = Math.max(before.waiting, part.waiting)
    sum.pools.set(pool, Object.assign(addRequestTotals(before, part), { waiting }))
  }
}

/** Adds up the rollups that several load balancers recorded for the same period. */
export function sumAcrossBalancers(
  rollups: readonly (Rollup | undefined)[],
): Map<string, RequestTotals> {
  const sums = new Map<string, RequestTotals>()
  for (const rollup of rollups)
    for (const [name, tally] of rollup?.pools ?? [])
      sums.set(name, addRequestTotals(sums.get(name) ?? emptyRequestTotals(), tally))
  return sums
}

/** Adds `tally` to `sum` in place, and returns `sum`. Both tallies must cover the same period. */
export function addRequestTotals(sum: RequestTotals, tally: RequestTotals): RequestTotals {
  const windowMs = Math.max(sum.windowMs, tally.windowMs)
  for (const name of NUMBER_FIELDS) sum[name] += tally[name]
  sum.windowMs = windowMs
  addToHistogram(sum.times, tally.times)
  if (tally.failures.length > 0)
    sum.failures = mergeFailures([...sum.failures, ...tally.failures], FAILURES_MAX)
  if (tally.slow.length > 0) sum.slow = mergeSlowPaths([...sum.slow, ...tally.slow], FAILURES_MAX)
  return sum
}

export function startOfStep(atMs: number, stepMs: number): number {
  return Math.floor(atMs / stepMs) * stepMs
}
