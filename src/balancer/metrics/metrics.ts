import type { PoolMetrics, TrafficHistory } from '../../cluster/api/index.ts'
import {
  Listeners,
  type Log,
  messageOf,
  MusterError,
  type Scope,
  sleep,
  sumOf,
} from '../../base/tools/index.ts'
import type { Balancer, NotableClients, Receipt } from '../haproxy/index.ts'
import {
  countServerFailures,
  LastHour,
  computePoolMetrics,
  computeServerMetrics,
  sumMetrics,
} from './traffic-metrics.ts'
import { countUpTo } from './histogram.ts'
import { PoolSampler, type PoolSamplerDeps } from './pool-sampler.ts'
import { type BackupServer, NO_POOL, type Sample } from './sample.ts'
import { NO_TRAFFIC, Series } from './series.ts'
import { ServerSampler, type ServerSamplerDeps } from './server-sampler.ts'

export interface MetricsDeps extends PoolSamplerDeps, ServerSamplerDeps {
  readonly log: Log
  readonly balancer: PoolSamplerDeps['balancer'] & Pick<Balancer, 'onReceipt'>
  /**
   * Reads the clients that stand out in HAProxy's stick tables.
   * @throws RuntimeSocketError
   */
  readonly notableClients: () => Promise<NotableClients>
}

/**
 * The shortest pause between two samples. Normally the pause is 1 s minus the time that sampling took.
 */
const PAUSE_MS_MIN = 500
const CLIENTS_INTERVAL_S = 3
/**
 * How long a server's series is kept while the server gets no traffic, for example because outlier
 * detection ejected it.
 */
const SERIES_KEPT_MS = 600_000
/** Response times are kept for at most this many servers. */
const TIMED_SERVERS_MAX = 1_000
/**
 * The upper bounds of the Prometheus histogram buckets. They are powers of 2, because a `Histogram`
 * gives exact counts at those values.
 */
const BOUNDS_MS = [
  ...Array.from({ length: 14 }, (_, index) => 4 * 2 ** index),
  Number.POSITIVE_INFINITY,
]

/**
 * Samples a load balancer's traffic once a second, and keeps a time series for each pool and server.
 */
export class Metrics {
  /** The combined series of all pools. It contains only `metrics` and response times. */
  readonly all = new Series()
  readonly #deps: MetricsDeps
  readonly #samples: Listeners<Sample>
  readonly #misses: Listeners
  readonly #poolSampler: PoolSampler
  readonly #serverSampler: ServerSampler
  readonly #lastHour = new LastHour()
  #pools = new Map<string, Series>()
  #lastPoolSamples: Sample['pools'] = new Map()
  /**
   * The series of each server, keyed by `pool address`. `seenAtMs` is the time of the last sample that
   * included the server.
   */
  readonly #servers = new Map<string, { readonly series: Series; seenAtMs: number }>()
  /**
   * The servers that have just replaced another server at the same address. Their next sample mixes
   * requests to the old and the new server, so it isn't added to their counts.
   */
  readonly #replaced = new Set<string>()
  #backups: readonly BackupServer[] = []
  #lastAtMs: number | undefined
  #sampleCount = 0

  constructor(deps: MetricsDeps) {
    this.#deps = deps
    this.#samples = new Listeners('metrics', deps.log)
    this.#misses = new Listeners('metrics', deps.log)
    this.#poolSampler = new PoolSampler(deps)
    this.#serverSampler = new ServerSampler(deps)
  }

  /** Reads the baseline counters for the first sample, and starts the sampling loop. Never throws. */
  async start(scope: Scope): Promise<void> {
    scope.defer(this.#deps.balancer.onReceipt(receipt => this.#restartSeries(receipt)))
    await this.#takeSample()
    scope.run(signal => this.#sampleEverySecond(signal))
  }

  /**
   * Registers a listener that is called with each sample, after the sample has been added to the
   * series.
   * @returns A function that removes the listener.
   */
  onSample(listener: (sample: Sample) => void): () => void {
    return this.#samples.add(listener)
  }

  /**
   * Registers a listener that is called whenever a sample is missed because HAProxy didn't respond.
   * @returns A function that removes the listener.
   */
  onMissedSample(listener: () => void): () => void {
    return this.#misses.add(listener)
  }

  /**
   * Returns a pool's series, which begins when the agent started or when the pool was added. There is
   * also a series for `NO_POOL`.
   */
  poolSeries(pool: string): Series | undefined {
    return this.#pools.get(pool)
  }

  /**
   * Returns a server's series, which begins when the agent started or when the server last started.
   * @param address The server's `ip:port`.
   */
  serverSeries(pool: string, address: string): Series | undefined {
    return this.#servers.get(`${pool} ${address}`)?.series
  }

  backupServers(): readonly BackupServer[] {
    return this.#backups
  }

  history(): TrafficHistory {
    return this.#lastHour.history
  }

  /** Returns the totals of a pool for Prometheus. */
  computePoolTotals(pool: string): PoolMetrics | undefined {
    const series = this.poolSeries(pool)
    if (series === undefined) return undefined
    const { totals, metrics, times, failures } = series
    const responses = (times.size === 0 ? [] : BOUNDS_MS).map(msMax => ({
      msMax,
      count: countUpTo(times, msMax),
    }))
    return { ...totals, waiting: metrics.waiting, responses, failures: [...failures.values()] }
  }

  /**
   * Asks HAProxy how many requests have failed since the last sample.
   * @param pool Defaults to all pools.
   * @throws RuntimeSocketError
   */
  countNewFailures(pool?: string): Promise<number> {
    return this.#poolSampler.countNewFailures(pool)
  }

  async #sampleEverySecond(signal: AbortSignal): Promise<void> {
    const { clock } = this.#deps
    for (let tookMs = 0; ;) {
      await sleep(clock, Math.max(PAUSE_MS_MIN, 1_000 - tookMs), signal).catch(() => undefined)
      if (signal.aborted) return
      const startMs = clock.nowMs()
      await this.#takeSample()
      tookMs = clock.nowMs() - startMs
    }
  }

  async #takeSample(): Promise<void> {
    const isFirst = this.#lastAtMs === undefined
    try {
      const sample = await this.#readSample()
      if (isFirst) return
      this.#updatePoolSeries(sample)
      this.#updateServerSeries(sample)
      this.#samples.notify(sample)
    } catch (failure) {
      // A `MusterError` is expected, because HAProxy doesn't respond while it restarts.
      const level = failure instanceof MusterError ? 'debug' : 'error'
      this.#deps.log[level](
        { reason: messageOf(failure) },
        'cannot collect traffic metrics; requests are not affected',
      )
      this.#misses.notify()
    }
  }

  async #readSample(): Promise<Sample> {
    const { clock, notableClients } = this.#deps
    const areClientsDue = this.#sampleCount % CLIENTS_INTERVAL_S === 1
    const clients = areClientsDue ? await notableClients() : undefined
    const { busyBackends, ...poolReadings } = await this.#poolSampler.read()
    const atMs = clock.nowMs()
    const wallMs = Math.round(clock.wallMs())
    const spanMs = Math.round(atMs - (this.#lastAtMs ?? atMs))
    this.#lastAtMs = atMs
    this.#sampleCount++
    const serverReadings = await this.#serverSampler.read(
      atMs,
      busyBackends,
      poolReadings.timed && poolReadings.earlyEnds,
    )
    this.#backups = serverReadings.backups
    const timed = Map.groupBy(poolReadings.timed ?? [], ({ pool, address }) => `${pool} ${address}`)
    const servers = serverReadings.servers.map(server => {
      const responses = timed.get(`${server.pool} ${server.address}`)
      return responses ? { ...server, recentMs: sumOf(responses, 'ms') / responses.length } : server
    })
    return { atMs, wallMs, spanMs, clients, ...poolReadings, ...serverReadings, servers }
  }

  /** Adds a sample to each pool's series, and drops the series of pools that no longer exist. */
  #updatePoolSeries({ atMs, wallMs, spanMs, pools, noPool, timed = [] }: Sample): void {
    const responses = Map.groupBy(timed, ({ pool }) => pool)
    const before = this.#pools
    this.#pools = new Map()
    for (const [name, pool] of [...pools, [NO_POOL, noPool] as const]) {
      const series = before.get(name) ?? new Series()
      this.#pools.set(name, series)
      const poolResponses = responses.get(name)
      if (pool === this.#lastPoolSamples.get(name) && poolResponses === undefined) continue
      series.metrics = computePoolMetrics(pool, spanMs)
      series.addCounts(atMs, pool)
      series.addResponses(atMs, poolResponses ?? [])
      series.addFailures(pool.failures)
    }
    this.#lastPoolSamples = pools
    const rates = [...this.#pools.values()].map(({ metrics }) => metrics)
    this.all.metrics = sumMetrics(rates, 1_000, sumOf(rates, 'waiting'))
    this.all.addResponses(atMs, timed)
    this.#lastHour.add(wallMs, this.all.metrics)
  }

  #updateServerSeries({ atMs, servers, serverSpanMs, isReloaded, timed = [] }: Sample): void {
    for (const server of servers) {
      const key = `${server.pool} ${server.address}`
      const series = this.#servers.get(key)?.series ?? new Series()
      this.#servers.set(key, { series, seenAtMs: atMs })
      series.meanMs = server.meanMs
      // After a reload, the new worker's counters cover only part of the interval, so keep the previous
      // sample's rates.
      if (!isReloaded) series.metrics = computeServerMetrics(server, serverSpanMs)
      if (!this.#replaced.has(key))
        series.addCounts(atMs, {
          ...server,
          requests: server.responses,
          failed: countServerFailures(server),
        })
    }
    if (serverSpanMs > 0) this.#replaced.clear()
    let timedCount = 0
    for (const [key, { series, seenAtMs }] of this.#servers) {
      const isAbsent = serverSpanMs > 0 && seenAtMs < atMs
      if (isAbsent) series.metrics = NO_TRAFFIC
      const isEmpty = isAbsent && Object.values(series.totals).every(total => total === 0)
      if (isEmpty || atMs - seenAtMs > SERIES_KEPT_MS) this.#servers.delete(key)
      else if (series.times.size > 0) timedCount++
    }
    for (const [key, responses] of Map.groupBy(timed, ({ pool, address }) => `${pool} ${address}`)) {
      const series = this.#servers.get(key)?.series
      if (series !== undefined && (series.times.size > 0 || timedCount++ < TIMED_SERVERS_MAX))
        series.addResponses(atMs, responses)
    }
  }

  /**
   * Drops the old series of each server that was just added to HAProxy, so that a new version isn't
   * blamed for the errors of the previous version.
   */
  #restartSeries({ changes }: Receipt): void {
    for (const { pool, address, before } of changes) {
      const key = `${pool} ${address}`
      const entry = this.#servers.get(key)
      if (before !== null || entry === undefined) continue
      if (entry.series.metrics !== NO_TRAFFIC) this.#replaced.add(key)
      this.#servers.delete(key)
    }
  }
}
