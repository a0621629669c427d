import { type Clock, groupBy, sumOf } from '../base/index.ts'
import type { BackendCounters, WorkerCounters } from '../haproxy/index.ts'
import type { Counts } from './calls.ts'

/** The questions to HAProxy. Each can throw a `RuntimeSocketError`. */
export interface CounterDeps {
  readonly clock: Clock
  readonly workerCounters: () => Promise<WorkerCounters>
  readonly oldWorkerCounters: () => Promise<readonly BackendCounters[]>
  readonly countTunnels: () => Promise<ReadonlyMap<string, number>>
  readonly poolOfBackend: (backend: string) => string | undefined
}

/** The list of sessions is asked for less often if it is long: once in so many seconds as it has this many lines. */
const SESSIONS_A_SECOND = 500

/** Turns HAProxy's counters into the counts of one second. */
export class PoolCounter {
  readonly #deps: CounterDeps
  #last: (WorkerCounters & { readonly atMs: number }) | undefined
  #hasOldWorkers = false
  /** By backend. */
  #tunnels: ReadonlyMap<string, number> = new Map()
  #secondsSinceTunnels = 0

  constructor(deps: CounterDeps) {
    this.#deps = deps
  }

  /**
   * @param modes the pools to count. In mode tcp, a connection counts as a request
   * @returns the counts since the last call, for one second. @throws RuntimeSocketError
   */
  async read(
    modes: ReadonlyMap<string, 'http' | 'tcp'>,
  ): Promise<Map<string, Counts & { ready: number }>> {
    const { clock, workerCounters, oldWorkerCounters, poolOfBackend } = this.#deps
    const now = { ...(await workerCounters()), atMs: clock.nowMs() }
    const last = this.#last ?? now
    const isNewWorker = this.#last?.pid !== now.pid
    const old = isNewWorker || this.#hasOldWorkers ? await oldWorkerCounters() : []
    const isHttp = (backend: string) => modes.get(poolOfBackend(backend) ?? '') === 'http'
    await this.#updateTunnels(now.backends, isHttp, isNewWorker)
    this.#last = now
    this.#hasOldWorkers = old.length > 0
    const seconds = Math.max(0.5, (now.atMs - last.atMs) / 1_000)
    // A new worker counts from 0.
    const earlier = new Map(last.pid === now.pid ? last.backends.map(row => [row.backend, row]) : [])
    const byPool = groupBy(now.backends, ({ backend }) => poolOfBackend(backend))
    const counts = [...modes.keys()].map(pool => {
      const backends = (byPool.get(pool) ?? []).map(row => {
        const tunnels = isHttp(row.backend)
          ? Math.min(row.open, this.#tunnels.get(row.backend) ?? 0)
          : 0
        return { ...row, ...changesOf(row, earlier.get(row.backend), seconds), tunnels }
      })
      const sum = (name: 'arrived' | 'good' | 'failed' | 'open' | 'queued' | 'tunnels') =>
        sumOf(backends, name)
      // Old workers get no new requests. What they keep for long are tunnels and streams.
      const oldOpen = sumOf(
        old.filter(({ backend }) => poolOfBackend(backend) === pool),
        'open',
      )
      const poolCounts = {
        arrived: sum('arrived'),
        good: sum('good'),
        failed: sum('failed'),
        inFlight: sum('open') - sum('tunnels'),
        queued: sum('queued'),
        tunnels: sum('tunnels') + oldOpen,
        ready: Math.max(0, ...backends.map(({ servers }) => servers)), // all backends have the same servers
      }
      return [pool, poolCounts] as const
    })
    return new Map(counts)
  }

  async #updateTunnels(
    all: readonly BackendCounters[],
    isHttp: (backend: string) => boolean,
    isNewWorker: boolean,
  ) {
    const isDue = ++this.#secondsSinceTunnels * SESSIONS_A_SECOND >= sumOf(all, 'open')
    if (!isDue && !isNewWorker) return
    this.#secondsSinceTunnels = 0
    const isAnyOpen = all.some(({ backend, open }) => open > 0 && isHttp(backend))
    // With too many sessions the list fails. The other counts are needed all the more then.
    this.#tunnels = isAnyOpen ? await this.#deps.countTunnels().catch(() => this.#tunnels) : new Map()
  }
}

/** A request whose client has given up has failed. HAProxy counts an answer for it, too. */
function changesOf(now: BackendCounters, before: BackendCounters | undefined, seconds: number) {
  const rate = (name: 'requests' | 'answers' | 'errors' | 'clientAborts') =>
    Math.max(0, now[name] - (before?.[name] ?? 0)) / seconds
  const failed = rate('errors') + rate('clientAborts')
  return { arrived: rate('requests'), good: Math.max(0, rate('answers') - failed), failed }
}
