/**
 * A rollup is the traffic of one balancer in one time step. Rollups can be summed. They have the same format
 * on disk and between agents.
 */
import * as z from 'zod'
import { groupBy } from '../../base/tools/index.ts'
import { FailureJson, failureJson, mergeFailures, type RequestFailure } from './failures.ts'
import { addTo, type Histogram, HistogramJson, histogramJson } from './histogram.ts'
import type { PoolSample, Sample, TimedResponse } from './sample.ts'
import { mergeSlowPaths, type SlowPath, SlowPathJson, slowPathJson } from './slow-paths.ts'

/** The numbers of a tally, in the order in which they are written. Only the first four are stored. */
const NO_NUMBERS = {
  requests: 0,
  failed: 0,
  clientErrors: 0,
  /** The most requests that have waited at one time. */
  waiting: 0,
  /** `timedMs / timed` is HAProxy's mean response time. */
  timed: 0,
  timedMs: 0,
  /** The length of the period that `times` covers, if it is not that of the rollup. */
  windowMs: 0,
  // The `Load` of a pool with `scale`. The scaling rule explains it, and calls `lost` requests `failed`.
  good: 0,
  lost: 0,
  inFlight: 0,
  excess: 0,
  queued: 0,
  tunnels: 0,
}
type Numbers = typeof NO_NUMBERS
const NUMBERS = Object.keys(NO_NUMBERS) as (keyof Numbers)[]

export type Load = Pick<Numbers, 'good' | 'lost' | 'inFlight' | 'excess' | 'queued' | 'tunnels'>

/** The requests of a pool, of several, or of a server. */
export interface Tally extends Numbers {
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
  /** Pools without a request are left out. `ALL` has the sum, but only the `failures` that belong to no pool. */
  readonly pools: Map<string, Tally>
}

/** The name that stands for all pools together. No pool can have it. */
export const ALL = ''
export const POOLS_MAX = 2_000
export const SERVERS_MAX = 20_000
const SLOW_PATHS_MAX = 32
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
    z.array(z.number().min(0).max(1e12)).max(NUMBERS.length),
    HistogramJson,
    z.array(FailureJson).max(FAILURES_MAX),
    z.array(SlowPathJson).max(FAILURES_MAX),
  ])
  .transform(([pool, numbers, times, failures, slow]): [string, Tally] => {
    const tally = { ...NO_NUMBERS, times, failures, slow }
    for (const [index, name] of NUMBERS.entries()) tally[name] = numbers[index] ?? 0
    return [pool, tally]
  })

/** Returns a schema that reads the result of `rollupJson`. */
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

/** Serializes a rollup as arrays. With field names, a week of rollups would not fit into the files. */
export function rollupJson(
  { atMs, measuredMs, isSampled, pools }: Rollup,
  sizeMax = POOLS_MAX,
): unknown[] {
  const { min, max, together } = WRITTEN_FAILURES
  const failing = [...pools.values()].filter(
    ({ failures, slow }) => failures.length + slow.length > 0,
  ).length
  const share = Math.min(max, Math.max(min, Math.floor(together / failing)))
  const tallies = [...pools].slice(0, sizeMax).map(([pool, tally]) => {
    const numbers = NUMBERS.map(name => Math.round(tally[name] * 100) / 100)
    return [
      pool,
      numbers.slice(0, numbers.findLastIndex(number => number > 0) + 1),
      histogramJson(tally.times),
      mergeFailures(tally.failures, share).map(failureJson),
      tally.slow.slice(0, share / 2).map(slowPathJson),
    ]
  })
  return [atMs, Math.floor(measuredMs), isSampled, tallies]
}

export function rollupOf({ wallMs, spanMs, isSampled, pools, noPool, timed = [] }: Sample): Rollup {
  const responsesOf = groupBy(timed, ({ pool }) => pool)
  const all = tallyOf(noPool, []) ?? emptyTally()
  const tallies = new Map([[ALL, all]])
  for (const [pool, sample] of pools) {
    const tally = tallyOf(sample, responsesOf.get(pool) ?? [])
    if (tally === undefined) continue
    tallies.set(pool, tally)
    addTally(all, withoutPaths(tally))
  }
  if (tallies.size === 1 && all.requests === 0) tallies.clear()
  return { atMs: wallMs, measuredMs: spanMs, isSampled, pools: tallies }
}

/** @returns undefined if the pool was idle */
function tallyOf(sample: PoolSample, responses: readonly TimedResponse[]): Tally | undefined {
  const { requests, failed, clientErrors, failures } = sample
  const waiting = sample.waiting + sample.queued
  if (requests + failed + clientErrors + waiting + failures.length + responses.length === 0)
    return undefined
  const times = addTo(
    new Map(),
    responses.map(({ bucket, weight }) => [bucket, weight] as const),
  )
  const slow = mergeSlowPaths(
    responses.flatMap(({ slow, ms, weight }) =>
      slow ? { ...slow, count: Math.round(weight), totalMs: ms * Math.round(weight), maxMs: ms } : [],
    ),
    SLOW_PATHS_MAX,
  )
  return { ...NO_NUMBERS, requests, failed, clientErrors, waiting, times, failures, slow }
}

export function withoutPaths(tally: Tally): Tally {
  return { ...tally, failures: [], slow: [] }
}

export function emptyRollup(atMs: number): Rollup {
  return { atMs, measuredMs: 0, isSampled: false, pools: new Map() }
}

export function emptyTally(): Tally {
  return { ...NO_NUMBERS, times: new Map(), failures: [], slow: [] }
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
    const before = sum.pools.get(pool) ?? emptyTally()
    const waiting = Math.max(before.waiting, part.waiting)
    sum.pools.set(pool, Object.assign(addTally(before, part), { waiting }))
  }
}

/** Adds up the rollups that several balancers have of the same time. */
export function sumOfBalancers(rollups: readonly (Rollup | undefined)[]): Map<string, Tally> {
  const sums = new Map<string, Tally>()
  for (const rollup of rollups)
    for (const [name, tally] of rollup?.pools ?? [])
      sums.set(name, addTally(sums.get(name) ?? emptyTally(), tally))
  return sums
}

/** Adds a `tally` of the same time to `sum` in place, and returns `sum`. */
export function addTally(sum: Tally, tally: Tally): Tally {
  const windowMs = Math.max(sum.windowMs, tally.windowMs)
  for (const name of NUMBERS) sum[name] += tally[name]
  sum.windowMs = windowMs
  addTo(sum.times, tally.times)
  if (tally.failures.length > 0)
    sum.failures = mergeFailures([...sum.failures, ...tally.failures], FAILURES_MAX)
  if (tally.slow.length > 0) sum.slow = mergeSlowPaths([...sum.slow, ...tally.slow], FAILURES_MAX)
  return sum
}

export function startOfStep(atMs: number, stepMs: number): number {
  return Math.floor(atMs / stepMs) * stepMs
}
