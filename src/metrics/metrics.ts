import {
  type Clock,
  groupBy,
  Listeners,
  type Log,
  messageOf,
  type Scope,
  sleep,
  sumOf,
} from '../base/index.ts'
import type { BackendCounters, Balancer } from '../haproxy/index.ts'
import type { PoolSample, Sample } from './sample.ts'
import { ServerSampler, type ServerSamplerDeps } from './server-sampler.ts'

export interface MetricsDeps extends ServerSamplerDeps {
  readonly clock: Clock
  readonly log: Log
  readonly balancer: Pick<Balancer, 'counters' | 'poolOfBackend'>
}

/** Up to this many servers are read each second. A reading of 5,000 servers has 4 MB, and delays changes. */
const SERVERS_PER_SECOND = 200
/** While no pool has traffic, the servers are read only once in this many seconds. */
const IDLE_SECONDS = 5

/** Samples the traffic of a balancer once a second. */
export class Metrics {
  readonly #deps: MetricsDeps
  readonly #samples: Listeners<Sample>
  readonly #servers: ServerSampler
  #last: { readonly atMs: number; readonly backends: readonly BackendCounters[] } | undefined
  #serverCount = 0
  #serversAtMs = Number.NEGATIVE_INFINITY
  /** The time up to which samples have told the traffic of servers. */
  #toldUntilMs: number | undefined
  #hasUntoldTraffic = false

  constructor(deps: MetricsDeps) {
    this.#deps = deps
    this.#samples = new Listeners('metrics', deps.log)
    this.#servers = new ServerSampler(deps)
  }

  /** Takes the reading from which the first sample counts, and starts the loop. Never throws. */
  async start(scope: Scope): Promise<void> {
    await this.#step()
    scope.run(signal => this.#everySecond(signal))
  }

  /** Reports each sample. While HAProxy does not answer, there is none. @returns a function that ends the reports */
  onSample(listener: (sample: Sample) => void): () => void {
    return this.#samples.add(listener)
  }

  async #everySecond(signal: AbortSignal): Promise<void> {
    for (;;) {
      await sleep(this.#deps.clock, 1_000, signal).catch(() => undefined)
      if (signal.aborted) return
      await this.#step()
    }
  }

  async #step(): Promise<void> {
    try {
      const sample = await this.#read()
      if (sample !== undefined) this.#samples.notify(sample)
    } catch (failure) {
      this.#deps.log.debug({ reason: messageOf(failure) }, 'cannot read the counters of HAProxy')
    }
  }

  async #read(): Promise<Sample | undefined> {
    const { balancer, clock } = this.#deps
    const backends = await balancer.counters()
    const atMs = clock.nowMs()
    const before = this.#last
    const earlier = new Map((before?.backends ?? backends).map(row => [row.backend, row.requests]))
    const pools = new Map<string, PoolSample>()
    for (const [pool, rows] of groupBy(backends, ({ backend }) => balancer.poolOfBackend(backend))) {
      if (pool === undefined) continue
      const known = rows.reduce((sum, { backend }) => sum + (earlier.get(backend) ?? 0), 0)
      const requests = Math.max(0, sumOf(rows, 'requests') - known)
      pools.set(pool, { requests, open: sumOf(rows, 'open'), queued: sumOf(rows, 'queued') })
    }
    const servers = await this.#readServers([...pools.values()], atMs)
    this.#last = { atMs, backends }
    return before && { atMs, spanMs: Math.round(atMs - before.atMs), pools, ...servers }
  }

  async #readServers(pools: readonly PoolSample[], atMs: number) {
    this.#hasUntoldTraffic ||= pools.some(({ requests, open }) => requests + open > 0)
    const seconds = Math.ceil(this.#serverCount / SERVERS_PER_SECOND)
    const pauseMs = 1_000 * Math.max(seconds, this.#hasUntoldTraffic ? 0 : IDLE_SECONDS)
    const isDue = Math.round((atMs - this.#serversAtMs) / 1_000) * 1_000 >= pauseMs
    const serverSpanMs = Math.round(atMs - (this.#toldUntilMs ?? atMs))
    if (!isDue && this.#hasUntoldTraffic) return { servers: [], serverSpanMs: 0, isReloaded: false }
    const { servers = [], isReloaded = false } = isDue ? await this.#servers.read(atMs) : {}
    this.#toldUntilMs = atMs
    this.#hasUntoldTraffic = servers.some(({ open }) => open > 0)
    if (isDue) [this.#serversAtMs, this.#serverCount] = [atMs, servers.length]
    return { servers, serverSpanMs, isReloaded }
  }
}
