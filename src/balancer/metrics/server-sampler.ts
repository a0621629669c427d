import { MusterError, sumOf } from '../../base/tools/index.ts'
import type { AccessRecord, Balancer, LongSessions, ServerCounters } from '../haproxy/index.ts'
import { isAbortedByServer } from './failures.ts'
import type { BackupServer, Sample, ServerSample } from './sample.ts'

/** The server counters of one HAProxy worker, keyed by `backend/server`. */
interface WorkerCounters {
  readonly pid: number | undefined
  readonly rows: Map<string, ServerCounters>
}

/** The functions that query HAProxy. Each can throw a `RuntimeSocketError`. */
export interface ServerSamplerDeps {
  readonly balancer: Pick<Balancer, 'resolveBackendPool'>
  /**
   * Returns the server counters of the backends with these IDs, or else of all backends. It may omit free
   * slots that haven't changed since `before`.
   */
  readonly serverCounters: (
    before: WorkerCounters | undefined,
    backends?: readonly number[],
  ) => Promise<{
    readonly pid: number | undefined
    readonly servers: readonly ServerCounters[]
  }>
  /** Returns the long sessions of each server, by `backend/server`. */
  readonly longSessions: () => Promise<ReadonlyMap<string, LongSessions>>
}

/**
 * The fields of `ServerCounters` that only increase. The other fields are gauges, which show current
 * values.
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
 * Limits how often the servers' statistics are read, in servers per second. For example, 400 servers
 * are read every 2 s. The limit is needed because the statistics of 5,000 servers take up 4 MB, and
 * reading them delays changes to HAProxy.
 */
const SERVERS_PER_SECOND = 200
/** With more busy backends than this, one query for all backends is faster. */
const BUSY_BACKENDS_MAX = 100
/** The minimum interval between two reads of the statistics of idle pools. */
const IDLE_SECONDS = 5
/**
 * The statistics of idle pools are read at an average rate of at most this many HAProxy slots per
 * second. For example, 50 applications have about 1,700 slots, so their statistics
 * are read at most every 34 s.
 */
const IDLE_SLOTS_PER_SECOND = 50
/**
 * Limits how often the sessions are listed, in sessions per second. For example, 1,000 open sessions
 * are listed every 2 s.
 */
const SESSIONS_PER_SECOND = 500
/** The name of the placeholder server at which requests wait while a pool has no real server. */
const QUEUE_SERVER = 'muster_queue'

type ServerReadings = Pick<Sample, 'servers' | 'serverSpanMs' | 'isReloaded' | 'backups'>
type Change = ServerCounters & { readonly pool: string }

/** Builds one sample for each address in each pool from HAProxy's server counters. */
export class ServerSampler {
  readonly #deps: ServerSamplerDeps
  #last: WorkerCounters | undefined
  #readAtMs = Number.NEGATIVE_INFINITY
  #readAllAtMs = Number.NEGATIVE_INFINITY
  #serverCount = 0
  #backups: readonly BackupServer[] = []
  /** The time up to which earlier samples have reported the servers' traffic. */
  #reportedUntilMs: number | undefined
  /** The IDs of the backends that may have had traffic since then. */
  #unreportedBackends = new Set<number>()
  /**
   * Counts the responses that were cut off since the last read, plus the timeouts that appear only in
   * the access log. Keyed by `pool address`. Undefined if there is no access log.
   */
  #brokenInLog: Map<string, number> | undefined
  #longSessions: ReadonlyMap<string, LongSessions> = new Map()
  #listedAtMs = Number.NEGATIVE_INFINITY
  /**
   * True if the last session list is out of date, because a session has since started, received a
   * response or ended.
   */
  #isListOutdated = true

  constructor(deps: ServerSamplerDeps) {
    this.#deps = deps
  }

  /**
   * Returns the servers' traffic. Call this once a second. Not every call queries HAProxy, and the
   * first call counts no traffic.
   * @param busyBackends The IDs of the backends whose pools had requests since the last call.
   * @param earlyEnds The logged requests that ended before their response was complete, or undefined if
   *   there is no access log.
   */
  async read(
    nowMs: number,
    busyBackends: readonly number[],
    earlyEnds?: readonly AccessRecord[],
  ): Promise<ServerReadings> {
    this.#brokenInLog = earlyEnds && (this.#brokenInLog ?? new Map())
    const broken = earlyEnds?.filter(
      request => isAbortedByServer(request) || request.isUncountedTimeout,
    )
    for (const { pool, address } of broken ?? []) {
      const key = `${this.#deps.balancer.resolveBackendPool(pool)} ${address}`
      this.#brokenInLog?.set(key, (this.#brokenInLog.get(key) ?? 0) + 1)
    }
    for (const id of busyBackends) this.#unreportedBackends.add(id)
    const hasBroken = Boolean(this.#brokenInLog?.size)
    const hasTraffic = this.#unreportedBackends.size > 0 || hasBroken
    const hasPassed = (seconds: number, sinceMs: number) =>
      Math.round((nowMs - sinceMs) / 1_000) >= seconds
    const idleSeconds = Math.max(IDLE_SECONDS, (this.#last?.rows.size ?? 0) / IDLE_SLOTS_PER_SECOND)
    const areAllDue = hasPassed(idleSeconds, this.#readAllAtMs)
    const isDue =
      (hasTraffic || areAllDue) && hasPassed(this.#serverCount / SERVERS_PER_SECOND, this.#readAtMs)
    const readsAll = areAllDue || hasBroken || this.#unreportedBackends.size > BUSY_BACKENDS_MAX
    const backends = readsAll ? undefined : [...this.#unreportedBackends]
    const readings = isDue
      ? await this.#queryHaproxy(nowMs, backends).catch(ignoreHaproxyError)
      : undefined
    const unread = { servers: [], isReloaded: false, backups: this.#backups }
    if (readings === undefined && hasTraffic) return { ...unread, serverSpanMs: 0 }
    const serverSpanMs = Math.round(nowMs - (this.#reportedUntilMs ?? nowMs))
    this.#reportedUntilMs = nowMs
    // Requests that are still open end during a later sample, in which the pool may look idle.
    this.#unreportedBackends = new Set(
      readings?.servers.some(({ open }) => open > 0) ? busyBackends : [],
    )
    return { ...(readings ?? unread), serverSpanMs }
  }

  async #queryHaproxy(
    nowMs: number,
    backends: readonly number[] | undefined,
  ): Promise<Omit<ServerReadings, 'serverSpanMs'>> {
    const { pid, servers: all } = await this.#deps.serverCounters(this.#last, backends)
    const before = this.#last ?? { pid, rows: new Map(all.map(row => [toRowKey(row), row])) }
    const isReloaded = before.pid !== pid
    const rows = isReloaded ? new Map<string, ServerCounters>() : before.rows
    this.#last = { pid, rows }
    const changes = all.flatMap(row => {
      const pool = this.#deps.balancer.resolveBackendPool(row.backend)
      const earlier = rows.get(toRowKey(row))
      // Clone the row of a free slot, because it is kept for a long time and its substrings would
      // otherwise keep HAProxy's whole response in memory.
      rows.set(toRowKey(row), isInMaintenance(row) ? structuredClone(row) : row)
      const change = computeCounterChange(earlier, row)
      this.#isListOutdated ||= change.requests + change.responses > 0 || row.open !== earlier?.open
      return pool === undefined || row.server === QUEUE_SERVER ? [] : { pool, ...change }
    })
    await this.#listSessions(changes, nowMs, isReloaded)
    const used = changes.filter(change => !isUnusedSlot(change))
    const groups = Map.groupBy(used, ({ pool, address }) => `${pool} ${address}`)
    const readPools = new Set(changes.map(({ pool }) => pool))
    const unreadBackups = backends ? this.#backups.filter(({ pool }) => !readPools.has(pool)) : []
    const backups = [...listBackupServers(changes), ...unreadBackups]
    this.#backups = backups.map(backup => ({ ...backup, requests: 0 }))
    this.#readAtMs = nowMs
    if (backends === undefined) this.#readAllAtMs = nowMs
    this.#serverCount = groups.size
    const servers = [...groups.values()].map(group => this.#buildSample(group))
    this.#brokenInLog?.clear()
    return { servers, isReloaded, backups }
  }

  async #listSessions(rows: readonly ServerCounters[], nowMs: number, isReloaded: boolean) {
    const isAnyOpen = rows.some(({ isHttp, open }) => isHttp && open > 0)
    if (!isAnyOpen || isReloaded) this.#longSessions = new Map()
    const seconds = Math.round((nowMs - this.#listedAtMs) / 1_000)
    const isDue = isReloaded || seconds * SESSIONS_PER_SECOND >= sumOf(rows, 'open')
    if (!isAnyOpen || !isDue || !this.#isListOutdated) return
    this.#listedAtMs = nowMs
    // Listing the sessions fails if there are too many of them. Ignore the error so that the servers'
    // counters are still reported, because they are needed most under such a load.
    const long = await this.#deps.longSessions().catch(ignoreHaproxyError)
    this.#longSessions = long ?? this.#longSessions
    this.#isListOutdated = long === undefined
  }

  #buildSample(rows: readonly Change[]): ServerSample {
    const { pool, address } = rows[0] as Change
    const sessions = rows.map(row => {
      const { tunnels = 0, streams = 0 } = this.#longSessions.get(toRowKey(row)) ?? {}
      return row.isHttp
        ? { tunnels: Math.min(row.open, tunnels), long: Math.min(row.open, tunnels + streams) }
        : { tunnels: 0, long: row.open }
    })
    const { serverAborts, ...counters } = buildCounters(name => sumOf(rows, name))
    // If a server responds before an upload has finished, HAProxy's counters wrongly record a response
    // that was cut off. If there is an access log, use its count of cut-off responses instead.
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
      meanMs: computeMeanResponseMs(rows),
      backends: rows.map(({ backend, server, requests, open, maxconn, isCheckLate }, i) => ({
        backend,
        server,
        requests,
        open,
        long: sessions[i]?.long ?? 0,
        uploads: this.#longSessions.get(`${backend}/${server}`)?.uploads ?? 0,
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
function computeCounterChange(
  earlier: ServerCounters | undefined,
  row: ServerCounters,
): ServerCounters {
  const isNew = earlier === undefined || earlier.requests > row.requests
  if (isNew) return row
  // A slot keeps its counters when it gets a new address. Discard this interval's counts in that case,
  // so that the new server isn't blamed for the old server's last errors.
  const isMixed = earlier.address !== row.address && !(isInMaintenance(earlier) && earlier.open === 0)
  return { ...row, ...buildCounters(name => (isMixed ? 0 : Math.max(0, row[name] - earlier[name]))) }
}

function listBackupServers(changes: readonly Change[]): BackupServer[] {
  const rows = changes.filter(({ isBackup }) => isBackup)
  return [...Map.groupBy(rows, ({ pool, server }) => `${pool} ${server}`).values()].map(same => {
    const { pool, server: name, address, status } = same[0] as Change
    const isUp = /^(UP|no check)/.test(status)
    return { pool, name, address: address || undefined, isUp, requests: sumOf(same, 'responses') }
  })
}

/**
 * Returns true if a slot is unused, meaning that it is in maintenance and has no traffic. The address
 * doesn't show this, because a free slot keeps the address of its last server.
 */
function isUnusedSlot(change: ServerCounters): boolean {
  return isInMaintenance(change) && change.open === 0 && COUNTERS.every(name => change[name] === 0)
}

function isInMaintenance({ status }: ServerCounters): boolean {
  return status.startsWith('MAINT')
}

/**
 * Returns a server's mean response time over its backends, weighted by their numbers of responses. If there
 * were no responses, returns the highest mean.
 */
function computeMeanResponseMs(rows: readonly ServerCounters[]): number {
  const responses = sumOf(rows, 'responses')
  if (responses === 0) return Math.max(...rows.map(({ meanMs }) => meanMs))
  return Math.round(rows.reduce((sum, row) => sum + row.meanMs * row.responses, 0) / responses)
}

function buildCounters(valueOf: (name: (typeof COUNTERS)[number]) => number) {
  const entries = COUNTERS.map(name => [name, valueOf(name)])
  return Object.fromEntries(entries) as Record<(typeof COUNTERS)[number], number>
}

function toRowKey({ backend, server }: ServerCounters): string {
  return `${backend}/${server}`
}

/**
 * Ignores an error from HAProxy, because the pool samples are still useful without the server data.
 * Other errors are rethrown.
 */
function ignoreHaproxyError(failure: unknown): undefined {
  if (!(failure instanceof MusterError)) throw failure
  return undefined
}
