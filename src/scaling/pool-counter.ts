import { type Clock, groupBy, sumOf } from '../base/index.ts'
import type { BackendCounters, ServerStatistics, WorkerCounters } from '../haproxy/index.ts'
import type { Counts } from './calls.ts'

/** The questions to HAProxy. Each can throw a `RuntimeSocketError`. */
export interface CounterDeps {
  readonly clock: Clock
  readonly workerCounters: () => Promise<WorkerCounters>
  readonly oldWorkerCounters: () => Promise<readonly BackendCounters[]>
  readonly serverStatistics: () => Promise<readonly ServerStatistics[]>
  /** By `backend/server`. */
  readonly countTunnels: () => Promise<ReadonlyMap<string, number>>
  readonly poolOfBackend: (backend: string) => string | undefined
}

interface CountedPool {
  readonly name: string
  /** In mode tcp, a connection counts as a request. */
  readonly mode: 'http' | 'tcp'
  readonly concurrency: number | undefined
}

/** One second of a pool on this balancer, and its servers that take requests. */
export type OwnCounts = Counts & { readonly ready: number }

/** HAProxy lists about this many sessions a second. A longer list is asked for less often. */
const SESSIONS_A_SECOND = 500
/** The server in which requests wait while a pool has no other. */
const DOOR = 'door'

/** Turns HAProxy's counters into the counts of one second. */
export class PoolCounter {
  readonly #deps: CounterDeps
  #last: (WorkerCounters & { readonly atMs: number }) | undefined
  #hasOldWorkers = false
  /** By `backend/server`. */
  #tunnels: ReadonlyMap<string, number> = new Map()
  #secondsSinceTunnels = 0

  constructor(deps: CounterDeps) {
    this.#deps = deps
  }

  /** Returns the counts since the last call, for one second, by pool. @throws RuntimeSocketError */
  async read(pools: readonly CountedPool[]): Promise<Map<string, OwnCounts>> {
    const { clock, workerCounters, oldWorkerCounters, serverStatistics } = this.#deps
    const now = { ...(await workerCounters()), atMs: clock.nowMs() }
    const last = this.#last ?? now
    const isNewWorker = this.#last?.pid !== now.pid
    const openIn = (pool: CountedPool, backends = now.backends) =>
      sumOf(this.#partOf(pool, backends), 'open')
    const isCrowded = pools.some(pool => openIn(pool) > (pool.concurrency ?? Number.POSITIVE_INFINITY))
    const servers = isCrowded ? await serverStatistics() : []
    const old = isNewWorker || this.#hasOldWorkers ? await oldWorkerCounters() : []
    if (++this.#secondsSinceTunnels * SESSIONS_A_SECOND >= sumOf(now.backends, 'open') || isNewWorker)
      await this.#updateTunnels(pools.some(pool => pool.mode === 'http' && openIn(pool) > 0))
    this.#last = now
    this.#hasOldWorkers = old.length > 0

    const seconds = Math.max(0.5, (now.atMs - last.atMs) / 1_000)
    const earlier = last.pid === now.pid ? last.backends : [] // a new worker counts from 0
    const countsOf = (pool: CountedPool): OwnCounts => {
      const backends = this.#partOf(pool, now.backends)
      const tunnels = Math.min(openIn(pool), this.#tunnelsIn(pool))
      const [inFlight, queued] = [openIn(pool) - tunnels, sumOf(backends, 'queued')]
      return {
        ...ratesOf(backends, this.#partOf(pool, earlier), seconds),
        inFlight,
        excess: Math.max(0, inFlight - queued - (this.#workingIn(pool, servers) ?? inFlight)),
        queued,
        // Old workers get no new requests. What they keep for long are tunnels and streams.
        tunnels: tunnels + openIn(pool, old),
        ready: Math.max(0, ...backends.map(backend => backend.servers)), // all have the same servers
      }
    }
    return new Map(pools.map(pool => [pool.name, countsOf(pool)]))
  }

  #partOf<T extends { readonly backend: string }>({ name }: CountedPool, rows: readonly T[]): T[] {
    return rows.filter(({ backend }) => this.#deps.poolOfBackend(backend) === name)
  }

  async #updateTunnels(isAnyOpen: boolean): Promise<void> {
    this.#secondsSinceTunnels = 0
    // With too many sessions the list fails. The other counts are needed all the more then.
    this.#tunnels = isAnyOpen ? await this.#deps.countTunnels().catch(() => this.#tunnels) : new Map()
  }

  #tunnelsIn(pool: CountedPool): number {
    const rows = [...this.#tunnels].map(([key, count]) => ({ backend: key.split('/')[0] ?? '', count }))
    return pool.mode === 'http' ? sumOf(this.#partOf(pool, rows), 'count') : 0
  }

  /** Counts at most `concurrency` requests for each server. Undefined if that limits nothing. */
  #workingIn(pool: CountedPool, servers: readonly ServerStatistics[]): number | undefined {
    const { mode, concurrency } = pool
    if (concurrency === undefined || servers.length === 0) return undefined
    const rows = this.#partOf(pool, servers).map(({ backend, server, traffic }) => {
      const tunnels = mode === 'http' ? (this.#tunnels.get(`${backend}/${server}`) ?? 0) : 0
      return { server, requests: Math.max(0, traffic.sessions - tunnels) }
    })
    const limited = [...groupBy(rows, ({ server }) => server)].map(([server, same]) => ({
      requests: Math.min(
        sumOf(same, 'requests'),
        server === DOOR ? Number.POSITIVE_INFINITY : concurrency,
      ),
    }))
    return sumOf(limited, 'requests')
  }
}

/** A request whose client has given up has failed. HAProxy counts an answer for it, too. */
function ratesOf(now: readonly BackendCounters[], before: readonly BackendCounters[], seconds: number) {
  const rate = (name: 'requests' | 'answers' | 'errors' | 'clientAborts') =>
    Math.max(0, sumOf(now, name) - sumOf(before, name)) / seconds
  const failed = rate('errors') + rate('clientAborts')
  return { arrived: rate('requests'), good: Math.max(0, rate('answers') - failed), failed }
}
