import { groupBy, MusterError, sumOf } from '../../base/tools/index.ts'
import type { AccessRecord, Balancer, LongSessions, ServerCounters } from '../haproxy/index.ts'
import { isBrokenOff } from './failures.ts'
import type { BackupServer, Sample, ServerSample } from './sample.ts'

/** The counters of the servers in one worker of HAProxy, by `backend/server`. */
interface WorkerCounters {
  readonly pid: number | undefined
  readonly rows: Map<string, ServerCounters>
}

/** The functions that query HAProxy. Each can throw a `RuntimeSocketError`. */
export interface ServerSamplerDeps {
  readonly balancer: Pick<Balancer, 'poolOfBackend'>
  /** Returns the counters of the servers. It may leave out free slots that are as they were `before`. */
  readonly serverCounters: (before: WorkerCounters | undefined) => Promise<{
    readonly pid: number | undefined
    readonly servers: readonly ServerCounters[]
  }>
  /** Returns the long sessions of each server, by `backend/server`. */
  readonly longSessions: () => Promise<ReadonlyMap<string, LongSessions>>
}

/**
 * The fields of `ServerCounters` that only grow. The other fields are gauges: they show current values.
 */
const COUNTERS = [
  'requests',
  'responses',
  'errors',
  'broken',
  'serverAborts',
  'connectErrors',
  'retries',
  'clientAborts',
  'downs',
] as const
/**
 * The read budget, in servers per second: 400 servers are read every 2 s, for example. The statistics of
 * 5,000 servers have 4 MB, and reading them delays changes in HAProxy.
 */
const SERVERS_PER_SECOND = 200
/** While no pool has traffic, the servers are read only once in this many seconds. */
const IDLE_SECONDS = 5
/** The read budget without traffic, in slots per second. Fifty applications have about 1,700. */
const IDLE_SLOTS_PER_SECOND = 50
/** The budget for listing sessions, per second. With 1,000 open sessions, they are listed every 2 s. */
const SESSIONS_PER_SECOND = 500
/** The name of the placeholder server at which requests wait while a pool has no real server. */
const QUEUE = 'muster_queue'

type OfServers = Pick<Sample, 'servers' | 'serverSpanMs' | 'isReloaded' | 'backups'>
type Change = ServerCounters & { readonly pool: string }

/** Turns the counters of HAProxy's servers into one sample for each address of a pool. */
export class ServerSampler {
  readonly #deps: ServerSamplerDeps
  #last: WorkerCounters | undefined
  #readAtMs = Number.NEGATIVE_INFINITY
  #serverCount = 0
  #backups: readonly BackupServer[] = []
  /** The time up to which earlier samples have reported the traffic of the servers. */
  #toldUntilMs: number | undefined
  #hasUntoldTraffic = false
  /**
   * The responses that have broken off since the last read, and the timeouts that only the access log has.
   * By `pool address`. Undefined without that log.
   */
  #brokenInLog: Map<string, number> | undefined
  #long: ReadonlyMap<string, LongSessions> = new Map()
  #listedAtMs = Number.NEGATIVE_INFINITY
  /** True if the last list of sessions is out of date: a session has begun, got a response or ended. */
  #isListOutdated = true

  constructor(deps: ServerSamplerDeps) {
    this.#deps = deps
  }

  /**
   * Returns the traffic of the servers. Call this each second: it queries HAProxy only when a read is
   * due. The first call counts no traffic.
   * @param hasTraffic true if any pool has had requests since the last call
   * @param earlyEnds undefined without an access log
   */
  async read(
    nowMs: number,
    hasTraffic: boolean,
    earlyEnds?: readonly AccessRecord[],
  ): Promise<OfServers> {
    this.#brokenInLog = earlyEnds && (this.#brokenInLog ?? new Map())
    const broken = earlyEnds?.filter(request => isBrokenOff(request) || request.isUncountedTimeout)
    for (const { pool, address } of broken ?? []) {
      const key = `${this.#deps.balancer.poolOfBackend(pool)} ${address}`
      this.#brokenInLog?.set(key, (this.#brokenInLog.get(key) ?? 0) + 1)
    }
    this.#hasUntoldTraffic ||= hasTraffic || Boolean(this.#brokenInLog?.size)
    const secondsMin = Math.max(
      this.#serverCount / SERVERS_PER_SECOND,
      this.#hasUntoldTraffic
        ? 0
        : Math.max(IDLE_SECONDS, (this.#last?.rows.size ?? 0) / IDLE_SLOTS_PER_SECOND),
    )
    const isDue = Math.round((nowMs - this.#readAtMs) / 1_000) >= secondsMin
    const found = isDue ? await this.#ask(nowMs).catch(ignoreHaproxyError) : undefined
    const unread = { servers: [], isReloaded: false, backups: this.#backups }
    if (found === undefined && this.#hasUntoldTraffic) return { ...unread, serverSpanMs: 0 }
    const serverSpanMs = Math.round(nowMs - (this.#toldUntilMs ?? nowMs))
    this.#toldUntilMs = nowMs
    this.#hasUntoldTraffic = found?.servers.some(({ open }) => open > 0) ?? false
    return { ...(found ?? unread), serverSpanMs }
  }

  async #ask(nowMs: number): Promise<Omit<OfServers, 'serverSpanMs'>> {
    const { pid, servers: all } = await this.#deps.serverCounters(this.#last)
    const before = this.#last ?? { pid, rows: new Map(all.map(row => [nameOf(row), row])) }
    const isReloaded = before.pid !== pid
    const rows = isReloaded ? new Map<string, ServerCounters>() : before.rows
    this.#last = { pid, rows }
    const changes = all.flatMap(row => {
      const pool = this.#deps.balancer.poolOfBackend(row.backend)
      const earlier = rows.get(nameOf(row))
      // The row of a free slot is kept for long. Only its copy lets go of HAProxy's whole response.
      rows.set(nameOf(row), isInMaintenance(row) ? structuredClone(row) : row)
      const change = changeSince(earlier, row)
      this.#isListOutdated ||= change.requests + change.responses > 0 || row.open !== earlier?.open
      return pool === undefined || row.server === QUEUE ? [] : { pool, ...change }
    })
    await this.#listSessions(changes, nowMs, isReloaded)
    const used = changes.filter(change => !isFree(change))
    const groups = groupBy(used, ({ pool, address }) => `${pool} ${address}`)
    const backups = backupsIn(changes)
    this.#backups = backups.map(backup => ({ ...backup, requests: 0 }))
    this.#readAtMs = nowMs
    this.#serverCount = groups.size
    const servers = [...groups.values()].map(group => this.#sampleOf(group))
    this.#brokenInLog?.clear()
    return { servers, isReloaded, backups }
  }

  async #listSessions(rows: readonly ServerCounters[], nowMs: number, isReloaded: boolean) {
    const isAnyOpen = rows.some(({ isHttp, open }) => isHttp && open > 0)
    if (!isAnyOpen || isReloaded) this.#long = new Map()
    const seconds = Math.round((nowMs - this.#listedAtMs) / 1_000)
    const isDue = isReloaded || seconds * SESSIONS_PER_SECOND >= sumOf(rows, 'open')
    if (!isAnyOpen || !isDue || !this.#isListOutdated) return
    this.#listedAtMs = nowMs
    // With too many sessions the list fails. The counters are needed all the more then.
    const long = await this.#deps.longSessions().catch(ignoreHaproxyError)
    this.#long = long ?? this.#long
    this.#isListOutdated = long === undefined
  }

  #sampleOf(rows: readonly Change[]): ServerSample {
    const { pool, address } = rows[0] as Change
    const sessions = rows.map(row => {
      const { tunnels = 0, streams = 0 } = this.#long.get(nameOf(row)) ?? {}
      return row.isHttp
        ? { tunnels: Math.min(row.open, tunnels), long: Math.min(row.open, tunnels + streams) }
        : { tunnels: 0, long: row.open }
    })
    const { serverAborts, ...counters } = countersOf(name => sumOf(rows, name))
    // The counters take an early response for one that broke off. So the log decides about all of these.
    const counted = Math.min(counters.broken, serverAborts)
    const logged = this.#brokenInLog ? (this.#brokenInLog.get(`${pool} ${address}`) ?? 0) : counted
    return {
      pool,
      address,
      ...counters,
      broken: counters.broken - counted + logged,
      open: sumOf(rows, 'open'),
      long: sumOf(sessions, 'long'),
      tunnels: sumOf(sessions, 'tunnels'),
      queued: sumOf(rows, 'queued'),
      meanMs: meanMsOf(rows),
      backends: rows.map(({ backend, server, requests, open, maxconn, isCheckLate }, i) => ({
        backend,
        server,
        requests,
        open,
        long: sessions[i]?.long ?? 0,
        uploads: this.#long.get(`${backend}/${server}`)?.uploads ?? 0,
        maxconn,
        ...(isCheckLate && { isCheckLate }),
      })),
    }
  }
}

/**
 * Returns `row`, with each counter replaced by its increase since `earlier`.
 * @param earlier undefined for a server that is new in this HAProxy worker
 */
function changeSince(earlier: ServerCounters | undefined, row: ServerCounters): ServerCounters {
  const isNew = earlier === undefined || earlier.requests > row.requests
  if (isNew) return row
  // A slot keeps its counters when it gets another address. The new server is not blamed for the last errors of the old one.
  const isMixed = earlier.address !== row.address && !(isInMaintenance(earlier) && earlier.open === 0)
  return { ...row, ...countersOf(name => (isMixed ? 0 : Math.max(0, row[name] - earlier[name]))) }
}

function backupsIn(changes: readonly Change[]): BackupServer[] {
  const rows = changes.filter(({ isBackup }) => isBackup)
  return [...groupBy(rows, ({ pool, server }) => `${pool} ${server}`).values()].map(same => {
    const { pool, server: name, address, status } = same[0] as Change
    const isUp = /^(UP|no check)/.test(status)
    return { pool, name, address: address || undefined, isUp, requests: sumOf(same, 'responses') }
  })
}

/**
 * True if a server slot in HAProxy is unused: in maintenance, and without traffic. The address does not
 * show this, because a free slot keeps the address of its last server.
 */
function isFree(change: ServerCounters): boolean {
  return isInMaintenance(change) && change.open === 0 && COUNTERS.every(name => change[name] === 0)
}

function isInMaintenance({ status }: ServerCounters): boolean {
  return status.startsWith('MAINT')
}

/**
 * Returns a server's mean response time over its backends, weighted by their numbers of responses. If there
 * were no responses, returns the highest mean.
 */
function meanMsOf(rows: readonly ServerCounters[]): number {
  const responses = sumOf(rows, 'responses')
  if (responses === 0) return Math.max(...rows.map(({ meanMs }) => meanMs))
  return Math.round(rows.reduce((sum, row) => sum + row.meanMs * row.responses, 0) / responses)
}

function countersOf(valueOf: (name: (typeof COUNTERS)[number]) => number) {
  const entries = COUNTERS.map(name => [name, valueOf(name)])
  return Object.fromEntries(entries) as Record<(typeof COUNTERS)[number], number>
}

function nameOf({ backend, server }: ServerCounters): string {
  return `${backend}/${server}`
}

/**
 * Swallows an error of HAProxy. A sample of the pools is still useful without the data of the servers.
 */
function ignoreHaproxyError(failure: unknown): undefined {
  if (!(failure instanceof MusterError)) throw failure
  return undefined
}
