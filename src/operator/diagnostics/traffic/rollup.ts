/**
 * A rollup is the traffic of one balancer in one time step. Rollups can be summed. They have the same format
 * on disk and between agents.
 */
import * as z from 'zod'
import {
  addTo,
  type RequestFailure,
  FailureJson,
  failureJson,
  type Histogram,
  HistogramJson,
  histogramJson,
  mergeFailures,
  mergeSlowPaths,
  type SlowPath,
  SlowPathJson,
  slowPathJson,
} from '../../../balancer/metrics/index.ts'

/** The requests of a pool, or of several. */
export interface Tally {
  requests: number
  failed: number
  /** The most requests that have waited at one time. */
  waiting: number
  readonly times: Histogram
  failures: readonly RequestFailure[]
  slow: readonly SlowPath[]
}

export interface Rollup {
  /** The wall clock time of the rollup's first sample. */
  readonly atMs: number
  /** The time in which requests were counted. Less than the step if the agent did not run all the time. */
  measuredMs: number
  /** True if some times or failures come from a sample of the access log. */
  isSampled: boolean
  /** Pools without a request are left out. `ALL` has the sum. */
  readonly pools: Map<string, Tally>
}

/** The name that stands for all pools together. No pool can have it. */
export const ALL = ''
export const POOLS_MAX = 2_000
/** For each pool, at most this many kinds of failures, and this many slow paths, are kept in memory. */
const FAILURES_MAX = 64
/**
 * Limits how many kinds of failures a serialized rollup keeps for each pool. The limit is `together`
 * divided by the number of pools, but stays between `min` and `max`. The limit for slow paths is half as
 * high.
 */
const WRITTEN_FAILURES = { min: 4, max: 24, together: 96 }

export const count = z.int().min(0)

const TallyJson = z
  .tuple([
    z.string(),
    count,
    count,
    count,
    HistogramJson,
    z.array(FailureJson).max(FAILURES_MAX),
    z.array(SlowPathJson).max(FAILURES_MAX),
  ])
  .transform(([pool, requests, failed, waiting, times, failures, slow]): [string, Tally] => [
    pool,
    { requests, failed, waiting, times, failures, slow },
  ])

/** Reads the result of `rollupJson`. */
export const RollupJson = z
  .tuple([count, count, z.boolean(), z.array(TallyJson).max(POOLS_MAX)])
  .transform(
    ([atMs, measuredMs, isSampled, pools]): Rollup => ({
      atMs,
      measuredMs,
      isSampled,
      pools: new Map(pools),
    }),
  )

/** Serializes a rollup as arrays. With field names, a week of rollups would not fit into the files. */
export function rollupJson({ atMs, measuredMs, isSampled, pools }: Rollup): unknown[] {
  const { min, max, together } = WRITTEN_FAILURES
  const failing = [...pools.values()].filter(
    ({ failures, slow }) => failures.length + slow.length > 0,
  ).length
  const share = Math.min(max, Math.max(min, Math.floor(together / failing)))
  const tallies = [...pools]
    .slice(0, POOLS_MAX)
    .map(([pool, { requests, failed, waiting, times, failures, slow }]) => [
      pool,
      ...[requests, failed, waiting].map(Math.floor),
      histogramJson(times),
      mergeFailures(failures, share).map(failureJson),
      slow.slice(0, share / 2).map(slowPathJson),
    ])
  return [atMs, Math.floor(measuredMs), isSampled, tallies]
}

export function emptyRollup(atMs: number): Rollup {
  return { atMs, measuredMs: 0, isSampled: false, pools: new Map() }
}

export function emptyTally(): Tally {
  return { requests: 0, failed: 0, waiting: 0, times: new Map(), failures: [], slow: [] }
}

/**
 * Adds a later rollup to `sum`.
 * @param partOf returns the part of a pool's tally that is wanted, if any
 */
export function addRollup(
  sum: Rollup,
  rollup: Rollup,
  partOf: (tally: Tally, pool: string) => Tally | undefined = tally => tally,
): void {
  sum.measuredMs += rollup.measuredMs
  sum.isSampled ||= rollup.isSampled
  for (const [pool, whole] of rollup.pools) {
    const part = partOf(whole, pool)
    if (part === undefined || (!sum.pools.has(pool) && sum.pools.size >= POOLS_MAX)) continue
    sum.pools.set(pool, addTally(sum.pools.get(pool) ?? emptyTally(), part))
  }
}

/** Adds `tally` to `sum` in place, and returns `sum`. */
export function addTally(sum: Tally, tally: Tally): Tally {
  sum.requests += tally.requests
  sum.failed += tally.failed
  sum.waiting = Math.max(sum.waiting, tally.waiting)
  addTo(sum.times, tally.times)
  if (tally.failures.length > 0)
    sum.failures = mergeFailures([...sum.failures, ...tally.failures], FAILURES_MAX)
  if (tally.slow.length > 0) sum.slow = mergeSlowPaths([...sum.slow, ...tally.slow], FAILURES_MAX)
  return sum
}

export function startOfStep(atMs: number, stepMs: number): number {
  return Math.floor(atMs / stepMs) * stepMs
}
