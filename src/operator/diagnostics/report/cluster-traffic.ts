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
  ALL,
  type AllCounts,
  type CountsExchange,
  emptyTally,
  type MetricQuery,
  RECENT_MS,
  sumOfBalancers,
  type Tally,
} from '../../../balancer/metrics/index.ts'
import {
  type AllMetrics,
  allMetricsOf,
  failuresOf,
  historyOf,
  requestCountsOf,
  timesOf,
} from '../traffic/cluster-metrics.ts'
import { absenceText } from '../../../balancer/metrics/sentences.ts'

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
  ask(withServers = true): Promise<void> {
    return this.#counts.ask(withServers)
  }

  /** Returns the traffic of the last second and of the last 5 minutes. Call `ask` first. */
  now(withServers = true): TrafficSample {
    const all = this.#counts.newest(withServers)
    const { [ALL]: total = metricsOf(emptyTally()), ...pools } = sumsOf(all, 'second', metricsOf)
    const rates = [...all].flatMap(([name, counts]) => {
      const second = typeof counts === 'object' ? counts.second : undefined
      return second ? [[name, second.pools.get(ALL)?.requests ?? 0] as const] : []
    })
    return {
      atMs: Math.round(this.#clock.wallMs()),
      recent: recentOf(all),
      total,
      pools,
      servers: withServers ? sumsOf(all, 'servers', metricsOf) : undefined,
      balancers: Object.fromEntries(rates),
      missing: missingIn(all, 'second'),
    }
  }

  /** Collects the metrics of all load balancers, including this one. */
  async metrics(query: MetricQuery): Promise<AllMetrics> {
    return allMetricsOf(query, this.#clock.wallMs(), await this.#counts.inRange(query))
  }

  async history(query: MetricQuery): Promise<MetricHistory> {
    return historyOf(await this.metrics(query))
  }

  async failures(query: MetricQuery): Promise<FailureList> {
    return failuresOf(await this.metrics(query))
  }
}

type Part = 'second' | 'servers' | 'whole'

function recentOf(all: AllCounts): RecentCounts {
  const countsOf = (tally: Tally) => requestCountsOf(tally, RECENT_MS)
  const { [ALL]: total = countsOf(emptyTally()), ...pools } = sumsOf(all, 'whole', countsOf)
  return { total, pools, missing: missingIn(all, 'whole') }
}

function sumsOf<T>(all: AllCounts, part: Part, show: (tally: Tally) => T): Record<string, T> {
  const rollups = [...all.values()].map(counts =>
    typeof counts === 'object' ? counts[part] : undefined,
  )
  return Object.fromEntries([...sumOfBalancers(rollups)].map(([name, tally]) => [name, show(tally)]))
}

function missingIn(all: AllCounts, part: Part): TrafficSample['missing'] {
  const missing = [...all].flatMap(([name, counts]) => {
    const absence = typeof counts === 'string' ? counts : counts[part] ? undefined : 'unmeasured'
    return absence === undefined || absence === 'left' ? [] : { name, why: absenceText(absence) }
  })
  return missing.length === 0 ? undefined : missing
}

function metricsOf(tally: Tally): TrafficMetrics {
  const { requests, failed, waiting, timed, timedMs, windowMs } = tally
  const rounded = (rate: number) => Math.round(rate * 10) / 10
  return {
    requests: rounded(requests),
    failed: rounded(failed),
    waiting,
    responseMs: timed === 0 ? undefined : Math.round(timedMs / timed),
    times: timesOf(tally, windowMs),
  }
}
