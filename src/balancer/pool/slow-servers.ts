export interface SpeedSample {
  readonly key: string
  readonly pool: string
  /** The average response time of the last 1024 responses, in milliseconds. */
  readonly responseMs: number
  /** The average response time since the last sample in milliseconds, or undefined if it is unknown. */
  readonly recentMs?: number | undefined
  /** Number of requests since the last sample. */
  readonly requests: number
}

const COMPARE_EVERY_MS = 5_000
/**
 * The number of consecutive slow results after which a server's traffic is halved. The same number of
 * good results doubles it again.
 */
const SAMPLES_IN_A_ROW = 3
const SHARE_MIN = 0.25
/** The minimum number of new requests that a server needs to be compared with its pool. */
const REQUESTS_MIN = 20
/**
 * The minimum number of servers for a comparison. With only two servers, it would be unclear which one
 * is normal.
 */
const SERVERS_MIN = 3
/**
 * A server is slow if its response time is more than three times its pool's median, and also more than
 * 50 ms above the median.
 */
const SLOW_RATIO = 3
const SLOW_MARGIN_MS = 50
const GOOD_RATIO = 1.5 // A result between the two ratios is neither slow nor good.
const ROUNDING_MS = 1 // HAProxy reports response times in whole milliseconds.

interface SpeedHistory {
  readonly pool: string
  /** Requests since the server was last compared. */
  requests: number
  /** The highest `recentMs` since the last comparison. */
  recentMsMax?: number | undefined
  slowInARow: number
  goodInARow: number
  share: number
}

/**
 * Reduces the traffic to servers that are much slower than the others in their pool, until they are
 * fast again. At most a third of a pool's servers have their traffic reduced.
 */
export class SlowServers {
  readonly #histories = new Map<string, SpeedHistory>()
  #nextComparisonMs = Number.NEGATIVE_INFINITY

  /**
   * Records a sample for every server in rotation, and compares the servers of each pool if a
   * comparison is due.
   * @param pools The pools that `samples` covers. Defaults to all pools.
   */
  addSamples(samples: readonly SpeedSample[], nowMs: number, pools?: ReadonlySet<string>): void {
    const present = new Set(samples.map(({ key }) => key))
    for (const [key, { pool }] of this.#histories)
      if (!present.has(key) && pools?.has(pool) !== false) this.#histories.delete(key)
    for (const { key, pool, requests, recentMs } of samples) {
      const history: SpeedHistory = this.#histories.get(key) ?? {
        pool,
        requests: 0,
        slowInARow: 0,
        goodInARow: 0,
        share: 1,
      }
      this.#histories.set(key, history)
      history.requests += requests
      if (recentMs !== undefined) history.recentMsMax = Math.max(recentMs, history.recentMsMax ?? 0)
    }
    if (nowMs < this.#nextComparisonMs) return
    this.#nextComparisonMs = nowMs + COMPARE_EVERY_MS
    for (const pool of Map.groupBy(samples, sample => sample.pool).values()) this.#comparePool(pool)
  }

  /** Returns the fraction of its usual traffic that a server gets: 1, 0.5 or 0.25. */
  trafficShareOf(key: string): number {
    return this.#histories.get(key)?.share ?? 1
  }

  #comparePool(samples: readonly SpeedSample[]): void {
    if (samples.length < SERVERS_MIN) {
      // The pool is too small for a comparison. Deleting the histories gives every slowed-down server
      // its usual amount of traffic again.
      for (const { key } of samples) this.#histories.delete(key)
      return
    }
    const busy = samples.filter(sample => this.#consumeRequestCount(sample) >= REQUESTS_MIN)
    if (busy.length < SERVERS_MIN) return
    const medianMs = computeMedian(busy.map(({ responseMs }) => responseMs))
    for (const { key, responseMs } of busy) this.#compareWithMedian(key, responseMs, medianMs, samples)
  }

  /**
   * Returns a server's number of requests since it was last compared with its pool, and resets that
   * count. A slow server whose traffic has been reduced (`share` is below 1) gets few requests, so its
   * count is only reset once it has reached `REQUESTS_MIN`.
   */
  #consumeRequestCount({ key }: SpeedSample): number {
    const history = this.#histories.get(key) as SpeedHistory
    const count = history.requests
    if (history.share === 1 || count >= REQUESTS_MIN) history.requests = 0
    return count
  }

  #compareWithMedian(
    key: string,
    meanMs: number,
    medianMs: number,
    pool: readonly SpeedSample[],
  ): void {
    const history = this.#histories.get(key)
    if (history === undefined) return
    // Use the recent response time if it is lower, because the long-term average stays high for minutes
    // after a slow period.
    const responseMs = Math.min(meanMs, history.recentMsMax ?? meanMs)
    history.recentMsMax = undefined
    const isSlow = responseMs > SLOW_RATIO * medianMs && responseMs > medianMs + SLOW_MARGIN_MS
    const isGood = responseMs <= GOOD_RATIO * medianMs + ROUNDING_MS
    history.slowInARow = isSlow ? history.slowInARow + 1 : 0
    history.goodInARow = isGood ? history.goodInARow + 1 : 0
    const isSlowForLong = history.slowInARow >= SAMPLES_IN_A_ROW
    if (isSlowForLong && history.share > SHARE_MIN && this.#mayHalveShare(key, pool)) {
      history.share /= 2
      history.slowInARow = 0
    }
    if (history.goodInARow >= SAMPLES_IN_A_ROW && history.share < 1) {
      history.share *= 2
      history.goodInARow = 0
    }
  }

  #mayHalveShare(key: string, pool: readonly SpeedSample[]): boolean {
    const slowOthers = pool.filter(
      sample => sample.key !== key && this.trafficShareOf(sample.key) < 1,
    ).length
    return slowOthers < Math.max(1, Math.floor(pool.length / 3))
  }
}

/**
 * The factor by which all weights are multiplied in a pool that has a slow server. It is needed because
 * HAProxy's weights are integers.
 */
const SCALE = 8
const WEIGHT_MAX = 256

/** Returns each server's weight for HAProxy, in proportion to `weight * share`. */
export function computeScaledWeights(
  servers: readonly { readonly weight: number; readonly share: number }[],
): number[] {
  if (servers.every(({ share }) => share === 1)) return servers.map(({ weight }) => weight)
  const largest = Math.max(1, ...servers.map(({ weight }) => weight))
  const scale = Math.max(1, Math.min(SCALE, Math.floor(WEIGHT_MAX / largest)))
  return servers.map(({ weight, share }) =>
    weight === 0 ? 0 : Math.max(1, Math.round(weight * scale * share)),
  )
}

function computeMedian(values: readonly number[]): number {
  const sorted = [...values].sort((a, b) => a - b)
  return sorted[Math.floor((sorted.length - 1) / 2)] ?? 0
}
