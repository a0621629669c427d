import { groupBy, sumOf } from '../base/index.ts'
import type { Balancer, LongSessions, ServerCounters } from '../haproxy/index.ts'
import type { ServerSample } from './sample.ts'

/** The questions to HAProxy. Each can throw a `RuntimeSocketError`. */
export interface ServerSamplerDeps {
  readonly balancer: Pick<Balancer, 'poolOfBackend'>
  readonly serverCounters: () => Promise<{
    readonly pid: number | undefined
    readonly servers: readonly ServerCounters[]
  }>
  /** By `backend/server`. */
  readonly longSessions: () => Promise<ReadonlyMap<string, LongSessions>>
}

/** The counters that only grow. The other fields tell how things are now. */
const COUNTERS = ['requests', 'answers', 'errors', 'broken', 'connectErrors', 'retries'] as const
/** HAProxy lists about this many sessions a second. A longer list is asked for less often. */
const SESSIONS_PER_SECOND = 500
/** The server in which requests wait while a pool has no other. */
const DOOR = 'door'

/** Turns the counters of HAProxy's servers into one sample for each address of a pool. */
export class ServerSampler {
  readonly #deps: ServerSamplerDeps
  /** The keys of `rows` are `backend/server`. */
  #last: { readonly pid: number | undefined; readonly rows: Map<string, ServerCounters> } | undefined
  #long: ReadonlyMap<string, LongSessions> = new Map()
  #listedAtMs = Number.NEGATIVE_INFINITY
  /** True if sessions have begun, got an answer or ended since HAProxy has listed them. */
  #isListOutdated = true

  constructor(deps: ServerSamplerDeps) {
    this.#deps = deps
  }

  /** Returns the traffic since the last call. The first call counts none. @throws RuntimeSocketError */
  async read(nowMs: number): Promise<{ servers: ServerSample[]; isReloaded: boolean }> {
    const { pid, servers: all } = await this.#deps.serverCounters()
    const rows = new Map(all.map(row => [nameOf(row), row]))
    const before = this.#last ?? { pid, rows }
    this.#last = { pid, rows }
    const isReloaded = before.pid !== pid
    const changes = all.flatMap(row => {
      const pool = this.#deps.balancer.poolOfBackend(row.backend)
      const earlier = isReloaded ? undefined : before.rows.get(nameOf(row))
      const change = changeSince(earlier, row)
      this.#isListOutdated ||= change.requests + change.answers > 0 || row.open !== earlier?.open
      return pool === undefined || row.server === DOOR || isFree(change) ? [] : { pool, ...change }
    })
    await this.#listSessions(changes, nowMs, isReloaded)
    const groups = groupBy(changes, ({ pool, address }) => `${pool} ${address}`)
    return { servers: [...groups.values()].map(group => this.#sampleOf(group)), isReloaded }
  }

  async #listSessions(rows: readonly ServerCounters[], nowMs: number, isReloaded: boolean) {
    const isAnyOpen = rows.some(({ isHttp, open }) => isHttp && open > 0)
    if (!isAnyOpen || isReloaded) this.#long = new Map()
    const seconds = Math.round((nowMs - this.#listedAtMs) / 1_000)
    const isDue = isReloaded || seconds * SESSIONS_PER_SECOND >= sumOf(rows, 'open')
    if (!isAnyOpen || !isDue || !this.#isListOutdated) return
    this.#listedAtMs = nowMs
    // With too many sessions the list fails. The counters are needed all the more then.
    const long = await this.#deps.longSessions().catch(() => undefined)
    this.#long = long ?? this.#long
    this.#isListOutdated = long === undefined
  }

  #sampleOf(rows: readonly (ServerCounters & { readonly pool: string })[]): ServerSample {
    const { pool, address } = rows[0] as (typeof rows)[number]
    const sessions = rows.map(row => {
      const { tunnels = 0, streams = 0 } = this.#long.get(nameOf(row)) ?? {}
      return row.isHttp
        ? { tunnels: Math.min(row.open, tunnels), long: Math.min(row.open, tunnels + streams) }
        : { tunnels: 0, long: row.open }
    })
    return {
      pool,
      address,
      ...countersOf(name => sumOf(rows, name)),
      open: sumOf(rows, 'open'),
      long: sumOf(sessions, 'long'),
      tunnels: sumOf(sessions, 'tunnels'),
      queued: sumOf(rows, 'queued'),
      meanMs: meanMsOf(rows),
      backends: rows.map(({ backend, server, requests, open, maxconn }, i) => ({
        backend,
        server,
        requests,
        open,
        long: sessions[i]?.long ?? 0,
        maxconn,
      })),
    }
  }
}

/** Returns the row with the growth of its counters. @param earlier undefined for a server that is new in this worker */
function changeSince(earlier: ServerCounters | undefined, row: ServerCounters): ServerCounters {
  const isNew = earlier === undefined || earlier.requests > row.requests
  if (isNew) return row
  // A slot keeps its counters when it gets another address. Its successor is not blamed for the last errors of a server.
  const isMixed = earlier.address !== row.address && !(isInMaintenance(earlier) && earlier.open === 0)
  return { ...row, ...countersOf(name => (isMixed ? 0 : Math.max(0, row[name] - earlier[name]))) }
}

/** A free slot keeps the address of its last server. */
function isFree(change: ServerCounters): boolean {
  return isInMaintenance(change) && change.open === 0 && COUNTERS.every(name => change[name] === 0)
}

function isInMaintenance({ status }: ServerCounters): boolean {
  return status.startsWith('MAINT')
}

/** Weights each backend by its answers. Without answers, the slowest one counts. */
function meanMsOf(rows: readonly ServerCounters[]): number {
  const answers = sumOf(rows, 'answers')
  if (answers === 0) return Math.max(...rows.map(({ meanMs }) => meanMs))
  return Math.round(rows.reduce((sum, row) => sum + row.meanMs * row.answers, 0) / answers)
}

function countersOf(valueOf: (name: (typeof COUNTERS)[number]) => number) {
  const entries = COUNTERS.map(name => [name, valueOf(name)])
  return Object.fromEntries(entries) as Record<(typeof COUNTERS)[number], number>
}

function nameOf({ backend, server }: ServerCounters): string {
  return `${backend}/${server}`
}
