import type {
  FailureList,
  MetricHistory,
  RecentCounts,
  ReportPool,
  TrafficMetrics,
  TrafficSample,
} from '../../../cluster/api/index.ts'
import type { Clock } from '../../../base/tools/index.ts'
import {
  ALL_POOLS,
  type AllCounts,
  type CountsExchange,
  emptyRequestTotals,
  type MetricQuery,
  RECENT_MS,
  sumAcrossBalancers,
  type RequestTotals,
} from '../../../balancer/metrics/index.ts'
import {
  type AllMetrics,
  combineBalancerMetrics,
  buildFailureList,
  buildMetricHistory,
  toRequestCounts,
  computeResponseTimes,
} from '../traffic/cluster-metrics.ts'
import { missingTrafficText } from '../../../balancer/metrics/sentences.ts'

/** Converts the traffic counts of all load balancers into the formats that the API returns. */
export class ClusterTraffic {
  readonly #clock: Clock
  readonly #counts: CountsExchange

  constructor({ clock, counts }: { readonly clock: Clock; readonly counts: CountsExchange }) {
    this.#clock = clock
    this.#counts = counts
  }

  /** Sets the pools of the current report, from which the server IDs are taken. */
  setPools(pools: readonly ReportPool[]): void {
    this.#counts.pools = pools
  }

  /**
   * Fetches the latest counts from the other load balancers. It waits only briefly for them, and never
   * throws.
   */
  fetchLatestCounts(withServers = true): Promise<void> {
    return this.#counts.refreshFromOtherBalancers(withServers)
  }

  /**
   * Returns the traffic of the last second and of the last 5 minutes. Call `fetchLatestCounts` first.
   */
  currentSample(withServers = true): TrafficSample {
    const all = this.#counts.latestFromAll(withServers)
    const { [ALL_POOLS]: total = toTrafficMetrics(emptyRequestTotals()), ...pools } = sumBalancerCounts(
      all,
      'second',
      toTrafficMetrics,
    )
    const rates = [...all].flatMap(([name, counts]) => {
      const second = typeof counts === 'object' ? counts.second : undefined
      return second ? [[name, second.pools.get(ALL_POOLS)?.requests ?? 0] as const] : []
    })
    return {
      atMs: Math.round(this.#clock.wallMs()),
      recent: sumRecentCounts(all),
      total,
      pools,
      servers: withServers ? sumBalancerCounts(all, 'servers', toTrafficMetrics) : undefined,
      balancers: Object.fromEntries(rates),
      missing: listMissingBalancers(all, 'second'),
    }
  }

  /** Collects the metrics of all load balancers, including this one. */
  async fetchMetrics(query: MetricQuery): Promise<AllMetrics> {
    return combineBalancerMetrics(
      query,
      this.#clock.wallMs(),
      await this.#counts.collectForRange(query),
    )
  }

  async fetchHistory(query: MetricQuery): Promise<MetricHistory> {
    return buildMetricHistory(await this.fetchMetrics(query))
  }

  async fetchFailures(query: MetricQuery): Promise<FailureList> {
    return buildFailureList(await this.fetchMetrics(query))
  }
}

type Part = 'second' | 'servers' | 'whole'

function sumRecentCounts(all: AllCounts): RecentCounts {
  const countsOf = (tally: RequestTotals) => toRequestCounts(tally, RECENT_MS)
  const { [ALL_POOLS]: total = countsOf(emptyRequestTotals()), ...pools } = sumBalancerCounts(
    all,
    'whole',
    countsOf,
  )
  return { total, pools, missing: listMissingBalancers(all, 'whole') }
}

function sumBalancerCounts<T>(
  all: AllCounts,
  part: Part,
  convert: (tally: RequestTotals) => T,
): Record<string, T> {
  const rollups = [...all.values()].map(counts =>
    typeof counts === 'object' ? counts[part] : undefined,
  )
  return Object.fromEntries(
    [...sumAcrossBalancers(rollups)].map(([name, tally]) => [name, convert(tally)]),
  )
}

function listMissingBalancers(all: AllCounts, part: Part): TrafficSample['missing'] {
  const missing = [...all].flatMap(([name, counts]) => {
    const absence = typeof counts === 'string' ? counts : counts[part] ? undefined : 'unmeasured'
    return absence === undefined || absence === 'left' ? [] : { name, why: missingTrafficText(absence) }
  })
  return missing.length === 0 ? undefined : missing
}

function toTrafficMetrics(tally: RequestTotals): TrafficMetrics {
  const { requests, failed, waiting, timed, timedMs, windowMs } = tally
  const rounded = (rate: number) => Math.round(rate * 10) / 10
  return {
    requests: rounded(requests),
    failed: rounded(failed),
    waiting,
    responseMs: timed === 0 ? undefined : Math.round(timedMs / timed),
    times: computeResponseTimes(tally, windowMs),
  }
}
