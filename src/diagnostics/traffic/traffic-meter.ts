import type { Figures, TrafficHistory } from '../../api/index.ts'
import { type Clock, groupBy, sumOf } from '../../base/index.ts'
import type {
  AccessRecord,
  BackendCounters,
  Balancer,
  NotableVisitors,
  ServerStatistics,
} from '../../haproxy/index.ts'
import { REQUESTS_MIN } from '../findings/rules.ts'
import { type LoggedRequests, SAMPLE_LINES_MAX } from './access-log-reader.ts'
import { type Failure, failureOf, isAbandoned, isFailedCall, mergeFailures } from './failures.ts'
import { bucketOf } from './histogram.ts'
import { PoolTotals } from './pool-totals.ts'
import type { TimedAnswer } from './recent-times.ts'

interface MeterDeps {
  readonly clock: Clock
  readonly counters: Balancer['counters']
  readonly serverStatistics: () => Promise<readonly ServerStatistics[]>
  readonly notableVisitors: () => Promise<NotableVisitors>
  /** See `AccessLogReader.read`. */
  readonly readAccessLog: (hasTrouble: boolean) => LoggedRequests | undefined
  readonly countWaiting: Balancer['countWaiting']
  readonly poolOfBackend: Balancer['poolOfBackend']
}

interface Counts {
  readonly requests: number
  readonly failed: number
}

/** The traffic between two readings of HAProxy's counters. */
export interface Reading {
  /** Wall clock time. */
  readonly atMs: number
  /** The time since the last reading. */
  readonly elapsedMs: number
  readonly total: Figures
  readonly pools: Readonly<Record<string, PoolReading>>
  /** Requests that have ended before their answer was complete. Empty without an access log. */
  readonly earlyEnds: readonly AccessRecord[]
  /** Answers that did not fail. Undefined without an access log. */
  readonly timed: readonly TimedAnswer[] | undefined
  /** True if `timed` and the `failures` of pools come from a sample of the log. */
  readonly isSampled: boolean
  /** Defined in every third reading. */
  readonly visitors?: NotableVisitors | undefined
}

interface PoolReading extends Figures {
  /** The number of failed requests. Unlike `failed`, it is not divided by the time. */
  readonly failedCount: number
  /** The part of `failedCount` whose clients have given up. */
  readonly abandonedCount: number
  /** Status, path and server of failed requests, the most frequent first. They can come a reading late. */
  readonly failures: readonly Failure[]
  /** True if a client has got an answer. */
  readonly isAnswering: boolean
  readonly requestCount: number
  /** Requests that wait because the servers are busy. */
  readonly queued: number
  /** True if a request has waited because the pool had no server. */
  readonly hasWaited: boolean
}

/** A server that HAProxy uses only while its pool has no other one. */
export interface BackupServer {
  readonly pool: string
  readonly name: string
  readonly address: string | undefined
  readonly isUp: boolean
  /** Its requests between the last two readings of the servers. */
  readonly requests: number
}

interface ServerTraffic {
  readonly figures: Figures
  /** HAProxy's mean answer time, however old it is. */
  readonly meanMs: number
  /** The counts of the last readings with requests, the newest first. */
  readonly last: readonly (Counts & { readonly atMs: number })[]
}

/** HAProxy's mean covers 1,024 requests. With fewer than this in a second, it is minutes old. */
const ANSWER_RATE_MIN = 10
export const RECENT_READINGS = 10
const FAILURES_MAX = 32
const SECONDS_KEPT = 600
/** One hour, in steps of ten seconds. */
const TENS_KEPT = 360

/** Turns HAProxy's counters into figures for each second, and keeps those of the last hour. */
export class TrafficMeter {
  readonly totals = new PoolTotals()
  readonly #deps: MeterDeps
  #last: { readonly backends: readonly BackendCounters[]; readonly atMs: number } | undefined
  #waiting: ReturnType<Balancer['countWaiting']> = new Map()
  #statistics: { readonly byName: Map<string, ServerStatistics>; readonly atMs: number } | undefined
  /** By `pool address`. */
  #servers = new Map<string, ServerTraffic>()
  #backups: readonly BackupServer[] = []
  #readingCount = 0
  readonly #history = {
    seconds: [] as TrafficHistory['seconds'][number][],
    hour: [] as TrafficHistory['hour'][number][],
  }

  constructor(deps: MeterDeps) {
    this.#deps = deps
  }

  history(): TrafficHistory {
    return this.#history
  }

  /** Lists the backup servers, as `readServers` has seen them last. */
  backups(): readonly BackupServer[] {
    return this.#backups
  }

  /** @param isSlow a slow server gets few requests, but its answer time is what people look for */
  figuresOf(pool: string, address: string, isSlow = false): Figures | undefined {
    const server = this.#servers.get(`${pool} ${address}`)
    return server && isSlow ? { ...server.figures, answerMs: server.meanMs } : server?.figures
  }

  /** Counts the requests of a server in the last 10 s. For a quiet server, goes back until it has 20 requests. */
  lastRequestsOf(pool: string, address: string): Counts {
    const last = this.#servers.get(`${pool} ${address}`)?.last ?? []
    return { requests: sumOf(last, 'requests'), failed: sumOf(last, 'failed') }
  }

  /**
   * Reads the counters of all pools. Call this each second.
   * @returns undefined for the first reading. @throws RuntimeSocketError
   */
  async read(): Promise<Reading | undefined> {
    const { clock, countWaiting, poolOfBackend, readAccessLog, notableVisitors } = this.#deps
    const visitors = this.#readingCount % 3 === 0 ? await notableVisitors() : undefined
    const before = this.#last
    const waitingBefore = this.#waiting
    const last = { backends: await this.#readCounters(), atMs: clock.nowMs() }
    const waiting = countWaiting()
    this.#last = last
    this.#waiting = waiting
    if (before === undefined) return undefined
    const elapsedMs = Math.round(last.atMs - before.atMs)
    const seconds = Math.max(1, elapsedMs / 1_000)
    const changes = last.backends.map(now => countsSince(earlierOf(before.backends, now), now))
    const logged = readAccessLog(changes.some(({ hasEarlyEnds }) => hasEarlyEnds))
    const earlyEnds = logged?.earlyEnds
    const failuresOf = logged && failuresIn(logged, poolOfBackend)
    const byPool = groupBy(changes, ({ backend }) => poolOfBackend(backend) ?? backend)
    const pools = [...byPool].map(([pool, counts]) => {
      const { now = 0, ever = 0 } = waiting.get(pool) ?? {}
      const queued = sumOf(counts, 'queued')
      const isAnswering = sumOf(counts, 'answers') > 0
      // Only the log tells how long a client has waited. Without it, clients count who leave a silent pool.
      const abandonedCount =
        earlyEnds?.filter(request => request.pool === pool && isAbandoned(request)).length ??
        (isAnswering ? 0 : sumOf(counts, 'clientAborts'))
      // A tarpit answers with 500, but the operator wants that.
      const caught = earlyEnds?.filter(
        request => request.pool === pool && request.ending === 'PT' && request.status >= 500,
      )
      const caughtCount = Math.min(caught?.length ?? 0, sumOf(counts, 'failed'))
      const calls = earlyEnds?.filter(request => request.pool === pool && isFailedCall(request))
      const correction = abandonedCount + (calls?.length ?? 0) - caughtCount
      const failedCount = sumOf(counts, 'failed') + correction
      const hasWaited = now > 0 || ever > (waitingBefore.get(pool)?.ever ?? 0)
      const measured = sumFigures(
        [...counts, { requests: 0, failed: correction }],
        seconds,
        now + queued,
      )
      // While requests wait for the first server, or hang, HAProxy's mean is old.
      const figures = now > 0 || !isAnswering ? { ...measured, answerMs: undefined } : measured
      const requestCount = sumOf(counts, 'requests')
      const failures = failuresOf?.(pool) ?? []
      return [
        pool,
        {
          ...figures,
          requestCount,
          failedCount,
          abandonedCount,
          isAnswering,
          queued,
          hasWaited,
          failures,
        },
      ] as const
    })
    const all = pools.map(([, figures]) => figures)
    const total = sumFigures(all, 1, sumOf(all, 'waiting'))
    const reading = {
      atMs: Math.round(clock.wallMs()),
      elapsedMs,
      total,
      pools: Object.fromEntries(pools),
      earlyEnds: earlyEnds ?? [],
      timed: logged && timedIn(logged, poolOfBackend).filter(({ pool }) => byPool.has(pool)),
      isSampled: (logged?.any.weight ?? 1) > 1,
      visitors,
    }
    this.#keep(reading)
    return reading
  }

  /**
   * Counts the requests that have failed since the last reading.
   * @param pool default: all. @throws RuntimeSocketError
   */
  async countNewFailures(pool?: string): Promise<number> {
    const backends = await this.#readCounters()
    const before = this.#last?.backends
    if (before === undefined) return 0
    const isCounted = ({ backend }: BackendCounters) =>
      pool === undefined || this.#deps.poolOfBackend(backend) === pool
    return sumOf(
      backends.filter(isCounted).map(backend => countsSince(earlierOf(before, backend), backend)),
      'failed',
    )
  }

  /** Reads the counters of all servers, which takes longer. @throws RuntimeSocketError */
  async readServers(): Promise<void> {
    const { clock, serverStatistics, poolOfBackend } = this.#deps
    const all = await serverStatistics()
    const nameOf = ({ backend, server }: ServerStatistics) => `${backend}/${server}`
    const before = this.#statistics
    const atMs = clock.nowMs()
    this.#statistics = { byName: new Map(all.map(row => [nameOf(row), row])), atMs }
    const backups = groupBy(
      all.filter(row => row.isBackup && poolOfBackend(row.backend) !== undefined),
      ({ backend, server }) => `${poolOfBackend(backend)} ${server}`,
    )
    this.#backups = [...backups.values()].map(rows => {
      const { backend, server: name, address, status } = rows[0] as ServerStatistics
      const counts = rows.map(row => serverCountsSince(before?.byName.get(nameOf(row)), row))
      const requests = before === undefined ? 0 : sumOf(counts, 'requests')
      const isUp = /^(UP|no check)/.test(status)
      return { pool: poolOfBackend(backend) ?? backend, name, address, isUp, requests }
    })
    if (before === undefined) return
    const groups = groupBy(
      all,
      ({ backend, address }) => `${poolOfBackend(backend) ?? backend} ${address}`,
    )
    const isReloaded = all.some(
      row => row.traffic.requests < (before.byName.get(nameOf(row))?.traffic.requests ?? 0),
    )
    const servers = [...groups].map(([key, group]): [string, ServerTraffic] => {
      const counts = group.map(row => serverCountsSince(before.byName.get(nameOf(row)), row))
      const measured = sumFigures(counts, (atMs - before.atMs) / 1_000, sumOf(counts, 'queued'))
      // The new worker knows only a part of this time.
      const figures = (isReloaded && this.#servers.get(key)?.figures) || measured
      const newest = { requests: sumOf(counts, 'requests'), failed: sumOf(counts, 'failed'), atMs }
      const last = [newest, ...(this.#servers.get(key)?.last ?? [])].filter(
        reading => reading.requests > 0,
      )
      const isNeeded = (reading: (typeof last)[number], index: number) =>
        atMs - reading.atMs < RECENT_READINGS * 1_000 ||
        sumOf(last.slice(0, index), 'requests') < REQUESTS_MIN
      const meanMs = Math.max(...counts.map(({ answerMs }) => answerMs))
      return [key, { figures, meanMs, last: last.filter(isNeeded) }]
    })
    this.#servers = new Map(servers)
  }

  /**
   * `unanswered` is a difference of counters, which HAProxy's threads change while they are read. So
   * it can be wrong for a moment. A rise counts only after two more readings, and a fall never does.
   */
  async #readCounters(): Promise<BackendCounters[]> {
    const isForUsers = ({ backend }: BackendCounters) => this.#deps.poolOfBackend(backend) !== undefined
    for (let tries = 1; ; tries++) {
      const backends = (await this.#deps.counters()).filter(isForUsers)
      const before = (backend: BackendCounters) =>
        earlierOf(this.#last?.backends, backend)?.unanswered ?? 0
      if (tries < 3 && backends.some(backend => backend.unanswered > before(backend))) continue
      const corrected = (backend: BackendCounters) => ({
        ...backend,
        unanswered: Math.max(backend.unanswered, before(backend)),
      })
      return backends.map(corrected)
    }
  }

  #keep(reading: Reading): void {
    const { seconds, hour } = this.#history
    const { atMs, total, pools, timed = [] } = reading
    if (seconds.push({ atMs, ...total }) > SECONDS_KEPT) seconds.shift()
    if (++this.#readingCount % 10 === 0) {
      const ten = seconds.slice(-10)
      const figures = sumFigures(ten, 10, Math.max(...ten.map(({ waiting }) => waiting)))
      if (hour.push({ atMs, ...figures }) > TENS_KEPT) hour.shift()
    }
    this.totals.add(pools, timed)
  }
}

function earlierOf(before: readonly BackendCounters[] | undefined, { backend }: BackendCounters) {
  return before?.find(counters => counters.backend === backend)
}

/** Groups the failed requests of the log by their pool. */
function failuresIn({ earlyEnds, errors }: LoggedRequests, poolOf: MeterDeps['poolOfBackend']) {
  const weighted = [
    ...earlyEnds.map(request => ({ request, weight: 1 })),
    ...errors.requests.map(request => ({ request, weight: errors.weight })),
  ]
  const byPool = [...groupBy(weighted, ({ request }) => request.pool)].map(([pool, all]) => {
    const newest = all.slice(-SAMPLE_LINES_MAX)
    const failures = newest.flatMap(
      ({ request, weight }) => failureOf(request, (weight * all.length) / newest.length) ?? [],
    )
    return { pool: poolOf(pool), failures }
  })
  return (pool: string) =>
    mergeFailures(
      byPool.flatMap(group => (group.pool === pool ? group.failures : [])),
      FAILURES_MAX,
    )
}

/** A request that fails has no answer time. Otherwise a site that answers only 503 would look quick. */
function timedIn({ any }: LoggedRequests, poolOf: MeterDeps['poolOfBackend']): TimedAnswer[] {
  const answered = any.requests.filter(request => {
    const { status, ending, server, bodyMs } = request
    const isGood = status >= 100 && status < 500 && !isFailedCall(request)
    return isGood && server !== undefined && (ending === '--' || bodyMs !== undefined)
  })
  return [...groupBy(answered, ({ pool }) => pool)].flatMap(([backend, requests]) => {
    const pool = poolOf(backend)
    if (pool === undefined) return []
    return requests.map(({ address, durationMs, bodyMs = 0 }) => {
      const ms = Math.max(0, durationMs - bodyMs)
      return { pool, address, ms, bucket: bucketOf(ms), weight: any.weight }
    })
  })
}

function countsSince(before: BackendCounters | undefined, now: BackendCounters) {
  const since = (name: Exclude<keyof BackendCounters, 'backend' | 'isHttp'>) =>
    Math.max(0, now[name] - (before?.[name] ?? 0))
  const brokenOff = Math.min(since('responseErrors'), since('serverAborts'))
  const clientAborts = since('clientAborts')
  // A connection that the server resets before its answer counts on both sides.
  const failed = Math.max(since('errors') + Math.max(0, since('unanswered') - clientAborts), brokenOff)
  return {
    backend: now.backend,
    requests: since('requests'),
    answers: Math.max(0, since('answers') - clientAborts),
    failed,
    clientAborts,
    hasEarlyEnds: failed + clientAborts + since('responseErrors') + since('serverAborts') > 0,
    queued: now.queued,
    answerMs: now.responseMs,
  }
}

function serverCountsSince(earlier: ServerStatistics | undefined, { traffic }: ServerStatistics) {
  const isReloaded = earlier === undefined || earlier.traffic.requests > traffic.requests
  const since = (name: 'requests' | 'errors5xx' | 'connectErrors' | 'responseErrors') =>
    Math.max(0, traffic[name] - (isReloaded ? 0 : earlier.traffic[name]))
  const failed = since('errors5xx') + since('connectErrors') + since('responseErrors')
  return { requests: since('requests'), failed, queued: traffic.queued, answerMs: traffic.responseMs }
}

function sumFigures(
  parts: readonly Omit<Figures, 'waiting'>[],
  seconds: number,
  waiting: number,
): Figures {
  const perSecond = (count: number) => Math.round((count / seconds) * 10) / 10
  const requests = perSecond(sumOf(parts, 'requests'))
  const timed = parts.filter(({ answerMs }) => answerMs !== undefined)
  const totalMs = timed.reduce((sum, figures) => sum + figures.requests * (figures.answerMs ?? 0), 0)
  const hasTime = requests >= ANSWER_RATE_MIN && sumOf(timed, 'requests') > 0
  const answerMs = hasTime ? Math.round(totalMs / sumOf(timed, 'requests')) : undefined
  return { requests, failed: perSecond(sumOf(parts, 'failed')), waiting, answerMs }
}
