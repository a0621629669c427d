import type { TrafficMetrics } from '../../cluster/api/index.ts'
import { sumOf } from '../../base/tools/index.ts'
import type { RequestFailure } from './failures.ts'
import { addToHistogram, type Histogram } from './histogram.ts'
import type { TimedResponse } from './sample.ts'

/** The minimum number of requests from which a failure rate is computed. */
export const RECENT_REQUESTS_MIN = 20
/**
 * The minimum number of responses from which percentiles are computed. With fewer, the 95th percentile
 * would reflect only the slowest one or two responses.
 */
const RECENT_RESPONSES_MIN = 50
const RECENT_MS = { min: 10_000, max: 3_600_000 }
/**
 * The maximum number of distinct status and code pairs in `Series.failures`. The limit is needed
 * because a server can respond with any status, and each pair becomes a time series in Prometheus.
 */
const FAILURE_KINDS_MAX = 30

export const NO_TRAFFIC: TrafficMetrics = { requests: 0, failed: 0, waiting: 0 }

interface Counts {
  readonly requests: number
  readonly failed: number
  /** The responses with a 5xx status. */
  readonly errors: number
  /** The responses with a 4xx status. Set only for a pool. */
  readonly clientErrors?: number
  /** `connectErrors` and `broken` are set only for a server, not for a pool. */
  readonly connectErrors?: number
  readonly broken?: number
}

/**
 * The traffic of a server, a pool or all pools. It holds the rates of the last sample, the recent
 * requests, and running totals.
 */
export class Series {
  /** The rates of the last sample. */
  metrics = NO_TRAFFIC
  /** The server's mean response time, as reported by HAProxy. It can be based on old requests. */
  meanMs = 0
  /** The counts since the series began. */
  readonly totals = {
    requests: 0,
    failed: 0,
    errors: 0,
    clientErrors: 0,
    connectErrors: 0,
    broken: 0,
    timesSumMs: 0,
  }
  /** The response times since the series began. */
  readonly times: Histogram = new Map()
  /** The failed requests since the series began, by status and code. */
  readonly failures = new Map<string, Pick<RequestFailure, 'status' | 'code' | 'count'>>()
  /**
   * `#counts` has the recent request counts, and `#responses` the recent responses. Both are oldest first.
   */
  #counts: readonly { atMs: number; count: number; failed: number }[] = []
  #responses: readonly { atMs: number; count: 1; bucket: number; weight: number }[] = []

  addCounts(atMs: number, counts: Counts): void {
    const { requests, failed } = counts
    for (const name of [
      'requests',
      'failed',
      'errors',
      'clientErrors',
      'connectErrors',
      'broken',
    ] as const)
      this.totals[name] += counts[name] ?? 0
    if (requests === 0) return
    this.#counts = selectRecent(
      [...this.#counts, { atMs, count: requests, failed }],
      RECENT_REQUESTS_MIN,
      atMs,
    )
  }

  addResponses(
    atMs: number,
    responses: readonly Pick<TimedResponse, 'ms' | 'bucket' | 'weight'>[],
  ): void {
    if (responses.length === 0) return
    for (const { bucket, ms, weight } of responses) {
      addToHistogram(this.times, [[bucket, weight]])
      this.totals.timesSumMs += ms * weight
    }
    const added = responses.map(({ bucket, weight }) => ({ atMs, count: 1 as const, bucket, weight }))
    this.#responses = selectRecent([...this.#responses, ...added], RECENT_RESPONSES_MIN, atMs)
  }

  addFailures(failures: readonly RequestFailure[]): void {
    for (const { status, code, count } of failures) {
      const key = `${status} ${code}`
      const existing = this.failures.get(key)
      if (existing !== undefined || this.failures.size < FAILURE_KINDS_MAX)
        this.failures.set(key, { status, code, count: count + (existing?.count ?? 0) })
    }
  }

  /**
   * Counts the requests of the last 10 s. If there were fewer than 20, older requests from up to an
   * hour ago are included.
   */
  recentRequests(nowMs: number): { requests: number; failed: number } {
    const counts = selectRecent(this.#counts, RECENT_REQUESTS_MIN, nowMs)
    return { requests: sumOf(counts, 'count'), failed: sumOf(counts, 'failed') }
  }

  /**
   * Returns the response times of the last 10 s. If there were fewer than 50 responses, older ones are
   * included.
   * @returns undefined if there was no response in the last hour.
   */
  recentResponseTimes(nowMs: number): { times: Histogram; windowMs: number } | undefined {
    const responses = selectRecent(this.#responses, RECENT_RESPONSES_MIN, nowMs)
    if (responses[0] === undefined) return undefined
    const counts = responses.map(({ bucket, weight }) => [bucket, weight] as const)
    const windowMs = Math.max(RECENT_MS.min, Math.round(nowMs - responses[0].atMs))
    return { times: addToHistogram(new Map(), counts), windowMs }
  }
}

/**
 * Returns the entries of the last 10 s. If their counts add up to less than `countMin`, adds older
 * entries from the last hour until `countMin` is reached.
 */
function selectRecent<T extends { readonly atMs: number; readonly count: number }>(
  entries: readonly T[],
  countMin: number,
  nowMs: number,
): T[] {
  let newerCount = 0
  const lastOld = entries.findLastIndex(({ atMs, count }) => {
    const isOld = nowMs - atMs >= (newerCount < countMin ? RECENT_MS.max : RECENT_MS.min)
    newerCount += count
    return isOld
  })
  return entries.slice(lastOld + 1)
}
