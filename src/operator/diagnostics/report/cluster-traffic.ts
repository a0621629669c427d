import * as z from 'zod'
import {
  type FailureList,
  type MetricHistory,
  type TrafficMetrics,
  NotFoundError,
  type ReportPool,
  type TrafficSample,
} from '../../../cluster/api/index.ts'
import type { PeerMetrics } from '../responses.ts'
import { groupBy, sleep, sumOf } from '../../../base/tools/index.ts'
import {
  addTo,
  countUpTo,
  type Histogram,
  HistogramJson,
  histogramJson,
  mergeSlowPaths,
  type Metrics,
  NO_TRAFFIC,
  percentilesOf,
  type Sample,
  type Series,
} from '../../../balancer/metrics/index.ts'
import { askBalancer, type AskDeps, askForMetrics, otherBalancersOf } from '../traffic/ask-balancers.ts'
import { type Absence, absenceText } from '../traffic/sentences.ts'
import { type AllMetrics, failuresOf, historyOf } from '../traffic/cluster-metrics.ts'
import { addTally, ALL, count, emptyTally, POOLS_MAX, type Rollup } from '../traffic/rollup.ts'
import {
  type MetricQuery,
  type OwnMetrics,
  ownMetricsJson,
  type TrafficStore,
} from '../traffic/traffic-store.ts'
import { pack, Timeline, unpack } from './timeline.ts'

export interface ClusterTrafficDeps extends AskDeps {
  readonly metrics: Pick<Metrics, 'all' | 'ofPool' | 'ofServer'>
  readonly store: TrafficStore
  /** The setting `access_log`. */
  readonly wantsAccessLog: () => boolean
}

const SLOW_PATHS_MAX = 32
const SERVERS_MAX = 20_000
const rate = z.number().min(0).max(1e12)

/** The traffic of a pool or server in one second. */
interface Part extends Omit<TrafficMetrics, 'times'> {
  /** The histogram of recent response times, and the length of the period that it covers. */
  readonly window?: { readonly times: Histogram; readonly windowMs: number } | undefined
}

/**
 * Parses a `Part` from a JSON array. An array is shorter than an object, so the samples of the last hour
 * need little memory.
 */
const PartJson: z.ZodType<Part> = z
  .tuple([rate, rate, count, count.nullable(), z.tuple([HistogramJson, count]).nullable()])
  .transform(([requests, failed, waiting, responseMs, window]) => ({
    requests,
    failed,
    waiting,
    responseMs: responseMs ?? undefined,
    window: window === null ? undefined : { times: window[0], windowMs: window[1] },
  }))

const partsByName = (sizeMax: number) =>
  z
    .array(z.tuple([z.string(), PartJson]))
    .max(sizeMax)
    .transform(parts => new Map(parts))

/**
 * The traffic of one balancer in one second. In `pools`, the key `ALL` holds the total. The keys of
 * `servers` are server ids.
 */
const OwnTraffic = z.object({
  pools: partsByName(POOLS_MAX),
  servers: partsByName(SERVERS_MAX).optional(),
})
type OwnTraffic = z.output<typeof OwnTraffic>

/** The longest wait for another balancer. Its response may still come. */
const WAIT_MS = 700
/**
 * A balancer's response stays valid for this long. So one late response does not mark the balancer as
 * missing.
 */
const RESPONSE_VALID_MS = 3_500
/**
 * The limits of the traffic history in memory: one sample every ten seconds, up to a total size of their
 * compressed JSON.
 */
const PAST = { pauseMs: 10_000, bytesMax: 2 ** 20 }

/**
 * Adds up the traffic of all balancers. Each balancer stores only its own traffic, and fetches that of
 * the others on demand. So nothing is sent while no dashboard is open.
 */
export class ClusterTraffic {
  readonly #deps: ClusterTrafficDeps
  readonly #past = new Timeline<{ readonly atMs: number; readonly packed: string }>(PAST.bytesMax)
  readonly #heard = new Map<
    string,
    { readonly response: OwnTraffic | Absence; readonly atMs: number }
  >()
  readonly #asking = new Map<string, Promise<void>>()
  /** The newest sample. Undefined while HAProxy does not answer. */
  #sample: Sample | undefined
  #pools: readonly ReportPool[] = []
  #hasLog = true
  #keptAtMs = 0

  constructor(deps: ClusterTrafficDeps) {
    this.#deps = deps
  }

  /**
   * Adds this balancer's newest sample. Call this each second.
   * @param pools the report's pools, which supply the ids of the servers
   */
  add(sample: Sample | undefined, pools: readonly ReportPool[]): void {
    this.#sample = sample
    this.#pools = pools
    if (sample === undefined) return
    const atMs = sample.wallMs
    this.#hasLog = sample.timed !== undefined
    this.#deps.store.add(rollupOf(sample))
    if (Math.abs(atMs - this.#keptAtMs) < PAST.pauseMs) return
    this.#keptAtMs = atMs
    const packed = pack(ownTrafficJson(this.#own(sample, true)))
    this.#past.add(atMs, { atMs, packed }, packed.length)
  }

  /** Asks the other balancers for their last second. Never throws, and waits only a moment. */
  async ask(withServers = true): Promise<void> {
    const others = otherBalancersOf(this.#deps).filter(({ absence }) => absence === undefined)
    for (const name of this.#heard.keys())
      if (!others.some(other => other.name === name)) this.#heard.delete(name)
    if (others.length === 0) return
    for (const { name } of others.filter(other => !this.#asking.has(other.name)))
      this.#asking.set(
        name,
        this.#askOne(name, withServers).finally(() => this.#asking.delete(name)),
      )
    const done = new AbortController()
    const timeout = sleep(this.#deps.clock, WAIT_MS, done.signal).catch(() => undefined)
    await Promise.race([Promise.all(this.#asking.values()), timeout])
    done.abort()
  }

  /**
   * Returns the traffic of the last second: this balancer's sample, plus the responses to the last `ask`.
   * @param rates request rates by balancer, used for the balancers whose traffic is missing
   */
  now(withServers = true, rates: Readonly<Record<string, number>> = {}): TrafficSample {
    const { clock } = this.#deps
    const others = otherBalancersOf(this.#deps).map(({ name, absence }) => {
      const heard = this.#heard.get(name)
      const isNew = heard !== undefined && clock.nowMs() - heard.atMs < RESPONSE_VALID_MS
      return [name, absence ?? (isNew ? heard.response : 'silent')] as const
    })
    const own = this.#sample === undefined ? 'unmeasured' : this.#own(this.#sample, withServers)
    const sample = this.#sampleOf(Math.round(clock.wallMs()), own, others)
    return {
      ...sample,
      servers: withServers ? sample.servers : undefined,
      balancers: { ...rates, ...sample.balancers },
    }
  }

  /** Returns the traffic at a time in the last hour. Undefined if no balancer has measured it. */
  async at(atMs: number): Promise<TrafficSample | undefined> {
    const request = { ago: this.#agoMs(atMs) }
    const others = await Promise.all(
      otherBalancersOf(this.#deps).map(
        async ({ name, absence }) =>
          [
            name,
            absence ??
              (await askBalancer(this.#deps, name, 'GET /internal/own-traffic', request, OwnTraffic)),
          ] as const,
      ),
    )
    const json = this.#keptAt(atMs)
    const own = json === undefined ? 'unmeasured' : OwnTraffic.parse(json)
    const sample = this.#sampleOf(atMs, own, others)
    return Object.keys(sample.balancers).length === 0 ? undefined : sample
  }

  /** Answers `GET /internal/own-traffic`. @throws NotFoundError if nothing was measured */
  ownTraffic({
    ago,
    servers,
  }: {
    ago?: number | undefined
    servers?: boolean | undefined
  }): PeerMetrics {
    const response =
      ago === undefined
        ? this.#sample && ownTrafficJson(this.#own(this.#sample, servers === true))
        : this.#keptAt(this.#deps.clock.wallMs() - ago)
    if (response === undefined) throw new NotFoundError('nothing was measured then')
    return response as PeerMetrics
  }

  /** Answers `GET /internal/own-metrics`. */
  async ownMetrics(query: MetricQuery): Promise<PeerMetrics> {
    return ownMetricsJson(await this.#ownMetrics(query))
  }

  /** Collects the metrics of all balancers, including this one. */
  metrics(query: MetricQuery): Promise<AllMetrics> {
    return askForMetrics(this.#deps, query, this.#ownMetrics(query))
  }

  async history(query: MetricQuery): Promise<MetricHistory> {
    return historyOf(await this.metrics(query))
  }

  async failures(query: MetricQuery): Promise<FailureList> {
    return failuresOf(await this.metrics(query))
  }

  async #ownMetrics(query: MetricQuery): Promise<OwnMetrics> {
    const metrics = await this.#deps.store.metrics(query)
    if (this.#hasLog) return metrics
    const lack = this.#deps.wantsAccessLog() ? 'log-unknown' : 'log-off'
    return { ...metrics, lacks: [...metrics.lacks, lack] }
  }

  async #askOne(name: string, withServers: boolean): Promise<void> {
    const last = this.#heard.get(name)
    const isNew = last !== undefined && this.#deps.clock.nowMs() - last.atMs < RESPONSE_VALID_MS
    const known = isNew && typeof last.response === 'object' ? last.response.servers : undefined
    const request = { servers: withServers || known === undefined }
    const response = await askBalancer(
      this.#deps,
      name,
      'GET /internal/own-traffic',
      request,
      OwnTraffic,
    )
    if (response === 'silent') return // its last response holds for a moment
    const whole =
      typeof response === 'string' ? response : { ...response, servers: response.servers ?? known }
    this.#heard.set(name, { response: whole, atMs: this.#deps.clock.nowMs() })
  }

  #own({ pools }: Sample, withServers: boolean): OwnTraffic {
    const { clock, metrics } = this.#deps
    const partOf = (series: Series | undefined): Part => ({
      ...(series?.metrics ?? NO_TRAFFIC),
      window: series?.recentTimes(clock.nowMs()),
    })
    const parts = [...pools.keys()].map(pool => [pool, partOf(metrics.ofPool(pool))] as const)
    const servers = (withServers ? this.#pools : []).flatMap(({ name: pool, servers }) =>
      servers.map(({ id, address = '', isSlow }) => {
        const series = metrics.ofServer(pool, address)
        // A slow server gets few requests, but its response time is what people look for.
        return [
          id,
          isSlow ? { ...partOf(series), responseMs: series?.meanMs } : partOf(series),
        ] as const
      }),
    )
    return {
      pools: new Map([[ALL, partOf(metrics.all)], ...parts]),
      servers: withServers ? new Map(servers) : undefined,
    }
  }

  #sampleOf(
    atMs: number,
    own: OwnTraffic | Absence,
    others: readonly (readonly [string, OwnTraffic | Absence])[],
  ): TrafficSample {
    const all = [[this.#deps.serf.local().name, own] as const, ...others]
    const known = all.flatMap(([name, traffic]) =>
      typeof traffic === 'string' ? [] : { name, traffic },
    )
    const missing = all.flatMap(([name, absence]) =>
      typeof absence === 'string' && absence !== 'left' ? { name, why: absenceText(absence) } : [],
    )
    const sumsOf = (field: keyof OwnTraffic) => {
      const parts = known.flatMap(({ traffic }) => [...(traffic[field] ?? [])])
      const byKey = [...groupBy(parts, ([key]) => key)]
      return Object.fromEntries(
        byKey.map(([key, group]) => [key, sumParts(group.map(([, part]) => part))]),
      )
    }
    const { [ALL]: total = NO_TRAFFIC, ...pools } = sumsOf('pools')
    const rates = known.map(
      ({ name, traffic }) => [name, traffic.pools.get(ALL)?.requests ?? 0] as const,
    )
    return {
      atMs,
      total,
      pools,
      servers: sumsOf('servers'),
      balancers: Object.fromEntries(rates),
      missing: missing.length === 0 ? undefined : missing,
    }
  }

  #agoMs(atMs: number): number {
    return Math.max(0, Math.round(this.#deps.clock.wallMs() - atMs))
  }

  #keptAt(atMs: number): unknown {
    const kept = this.#past.at(atMs)
    return kept && atMs - kept.atMs < 2 * PAST.pauseMs ? unpack(kept.packed) : undefined
  }
}

/** Converts the traffic of one second to the JSON form that the schema `OwnTraffic` parses. */
function ownTrafficJson({ pools, servers }: OwnTraffic) {
  const jsonOf = (parts: ReadonlyMap<string, Part>, sizeMax: number) =>
    [...parts]
      .slice(0, sizeMax)
      .map(([name, { requests, failed, waiting, responseMs, window }]) => [
        name,
        [
          requests,
          failed,
          Math.floor(waiting),
          responseMs === undefined ? null : Math.floor(responseMs),
          window === undefined ? null : [histogramJson(window.times), Math.floor(window.windowMs)],
        ],
      ])
  return { pools: jsonOf(pools, POOLS_MAX), servers: servers && jsonOf(servers, SERVERS_MAX) }
}

/**
 * Adds up the traffic of one pool or server over all balancers.
 * @param parts one part from each balancer
 */
function sumParts(parts: readonly Part[]): TrafficMetrics {
  const rounded = (rate: number) => Math.round(rate * 10) / 10
  // A slow server has a mean although it may have no request now.
  const means = parts.flatMap(({ responseMs, requests }) =>
    responseMs === undefined ? [] : { weight: requests || 1, ms: responseMs * (requests || 1) },
  )
  const windows = parts.flatMap(({ window }) => window ?? [])
  const windowMs = Math.max(...windows.map(window => window.windowMs))
  const times = windows.reduce((sum, window) => addTo(sum, window.times), new Map<number, number>())
  const percentiles = percentilesOf(times)
  return {
    requests: rounded(sumOf(parts, 'requests')),
    failed: rounded(sumOf(parts, 'failed')),
    waiting: sumOf(parts, 'waiting'),
    responseMs:
      means.length === 0 ? undefined : Math.round(sumOf(means, 'ms') / sumOf(means, 'weight')),
    times: percentiles && { ...percentiles, responses: countUpTo(times), windowMs },
  }
}

function rollupOf({ wallMs, spanMs, isSampled, pools, timed = [] }: Sample): Rollup {
  const responsesOf = groupBy(timed, ({ pool }) => pool)
  const tallies = [...pools].flatMap(([pool, sample]) => {
    const { requests, failed, failures } = sample
    const waiting = sample.waiting + sample.queued
    const counts = (responsesOf.get(pool) ?? []).map(({ bucket, weight }) => [bucket, weight] as const)
    const slow = mergeSlowPaths(
      (responsesOf.get(pool) ?? []).flatMap(({ slow, ms, weight }) =>
        slow ? { ...slow, count: Math.round(weight), totalMs: ms * Math.round(weight), maxMs: ms } : [],
      ),
      SLOW_PATHS_MAX,
    )
    const isIdle = requests + failed + waiting + failures.length + counts.length === 0
    return isIdle
      ? []
      : [
          [
            pool,
            { requests, failed, waiting, times: addTo(new Map(), counts), failures, slow },
          ] as const,
        ]
  })
  const all = tallies.reduce(
    (sum, [, tally]) => addTally(sum, { ...tally, failures: [], slow: [] }),
    emptyTally(),
  )
  const waiting = tallies.reduce((sum, [, tally]) => sum + tally.waiting, 0)
  const withAll = tallies.length === 0 ? [] : [[ALL, { ...all, waiting }] as const, ...tallies]
  return { atMs: wallMs, measuredMs: spanMs, isSampled, pools: new Map(withAll) }
}
