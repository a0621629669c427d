import { type Clock, sumOf } from '../../base/tools/index.ts'
import type { AccessRecord, BackendTotals, Balancer } from '../haproxy/index.ts'
import { NO_SITE_POOL } from '../pool/index.ts'
import { type AccessLogReader, type LoggedRequests, SAMPLE_LINES_MAX } from './access-log-reader.ts'
import {
  ANY,
  toRequestFailure,
  isAbandoned,
  isAbortedByServer,
  isDeniedWith5xx,
  isFailedGrpcCall,
  hasHitDefaultLimit,
  isUnsent400,
  type RequestFailure,
  mergeFailures,
  redactRequest,
  toClientKey,
} from './failures.ts'
import { toBucket } from './histogram.ts'
import { NO_REQUESTS, type PoolSample, type Sample, type TimedResponse } from './sample.ts'
import { SLOW_MS } from './slow-paths.ts'

export interface PoolSamplerDeps {
  readonly clock: Clock
  readonly balancer: Pick<
    Balancer,
    'readCounters' | 'countRefusedConnections' | 'countWaitingRequests' | 'resolveBackendPool'
  >
  readonly accessLog: Pick<AccessLogReader, 'read'>
}

type Change = ReturnType<typeof computeCounterChange>
type PoolLookup = Balancer['resolveBackendPool']

const FAILURES_MAX = 32

/** Builds one sample per pool from HAProxy's backend counters and access log. */
export class PoolSampler {
  readonly #deps: PoolSamplerDeps
  readonly #poolOf: PoolLookup
  /** The totals of each backend at the last sample. */
  #last: ReadonlyMap<string, BackendTotals> | undefined
  #lastPools: ReadonlyMap<string, PoolSample> = new Map()
  /** The pools whose last sample had to be computed, because something happened in them. */
  #activePools: ReadonlySet<string | undefined> = new Set()
  #waiting: ReturnType<Balancer['countWaitingRequests']> = new Map()
  #refused = 0
  #hasLog = false
  /**
   * The requests that `#subtractMiscounted` has put off until the next sample, because the access log
   * may still show that they were miscounted. Keyed by pool and counter.
   */
  readonly #carried = new Map<string, number>()

  constructor(deps: PoolSamplerDeps) {
    this.#deps = deps
    this.#poolOf = backend => deps.balancer.resolveBackendPool(backend)
  }

  /**
   * Returns the traffic since the last call. The first call only establishes the baseline, so its
   * counts are zero.
   * @throws RuntimeSocketError
   */
  async read(): Promise<
    Pick<Sample, 'pools' | 'noPool' | 'refused' | 'earlyEnds' | 'timed' | 'isSampled'> & {
      /** The IDs of the backends whose pools had requests. */
      readonly busyBackends: readonly number[]
    }
  > {
    const backends = await this.#readCounters()
    const changes = this.#computeCounterChanges(backends)
    const waitingBefore = this.#waiting
    const waiting = this.#deps.balancer.countWaitingRequests()
    this.#last = new Map(backends.map(row => [row.backend, row]))
    this.#waiting = waiting
    const refused = this.#deps.balancer.countRefusedConnections() - this.#refused
    this.#refused += refused
    const logged = this.#deps.accessLog.read(changes.some(({ hasEarlyEnds }) => hasEarlyEnds))
    this.#hasLog = logged !== undefined
    const earlyEnds = Map.groupBy(logged?.earlyEnds ?? [], ({ pool }) => this.#poolOf(pool))
    const failuresOf = logged && createFailureLookup(logged, this.#poolOf)
    const failuresByClient = countFailuresPerClient(logged, this.#poolOf)
    const reported = [...(logged?.earlyEnds ?? []), ...(logged?.errors.requests ?? [])]
    const active = new Set([
      ...changes.map(({ backend }) => this.#poolOf(backend)),
      ...reported.map(({ pool }) => this.#poolOf(pool)),
      ...[...this.#carried.keys()].map(key => key.slice(0, key.lastIndexOf(' '))),
      ...waiting.keys(),
    ])
    const changeOf = new Map(changes.map(change => [change.backend, change]))
    const pools = new Map<string, PoolSample>()
    const busyBackends: number[] = []
    for (const [pool, totals] of Map.groupBy(
      backends,
      ({ backend }) => this.#poolOf(backend) ?? backend,
    )) {
      const isStillIdle = !active.has(pool) && !this.#activePools.has(pool)
      const idleSample = isStillIdle ? this.#lastPools.get(pool) : undefined
      if (idleSample !== undefined) {
        pools.set(pool, idleSample)
        continue
      }
      const rows = totals.map(row => changeOf.get(row.backend) ?? computeCounterChange(row, row))
      if (rows.some(({ requests, open }) => requests + open > 0))
        busyBackends.push(...rows.map(({ id }) => id))
      const { now = 0, ever = 0 } = waiting.get(pool) ?? {}
      pools.set(pool, {
        waiting: now,
        hasWaited: now > 0 || ever > (waitingBefore.get(pool)?.ever ?? 0),
        failures: failuresOf?.(pool) ?? [],
        failedByClient: failuresByClient.get(pool) ?? NO_REQUESTS.failedByClient,
        ...sumOfBackends(rows),
        ...(logged
          ? this.#countOutcomes(pool, rows, earlyEnds.get(pool) ?? [])
          : estimateOutcomesWithoutLog(rows)),
      })
    }
    this.#lastPools = pools
    this.#activePools = active
    // For a request that reached no backend, the log shows the frontend's name in place of the pool.
    const isUnrouted = ({ pool, ending }: AccessRecord) =>
      ending === 'SC' && (pool === NO_SITE_POOL || (this.#poolOf(pool) === pool && !pools.has(pool)))
    return {
      pools,
      busyBackends,
      noPool: buildUnroutedSample(
        logged?.earlyEnds.filter(isUnrouted) ?? [],
        refused,
        this.#deps.clock.wallMs(),
      ),
      refused,
      earlyEnds: logged?.earlyEnds ?? [],
      timed: logged && extractResponseTimes(logged, this.#poolOf).filter(({ pool }) => pools.has(pool)),
      isSampled: (logged?.all.weight ?? 1) > 1,
    }
  }

  /**
   * Counts the requests that have failed since the last call to `read`.
   * @param pool Defaults to all pools.
   * @throws RuntimeSocketError
   */
  async countNewFailures(pool?: string): Promise<number> {
    const changes = this.#computeCounterChanges(await this.#readCounters())
    const isCounted = ({ backend }: Change) => pool === undefined || this.#poolOf(backend) === pool
    return sumOf(changes.filter(isCounted), this.#hasLog ? 'failedAtOnce' : 'failed')
  }

  /**
   * Counts a pool's failed, abandoned and limited requests by correcting HAProxy's counters with the
   * access log. Only the log shows how long a client waited and why a request ended.
   */
  #countOutcomes(pool: string, rows: readonly Change[], earlyEnds: readonly AccessRecord[]) {
    const count = (isWanted: (request: AccessRecord) => boolean) => earlyEnds.filter(isWanted).length
    const abandoned = count(isAbandoned)
    const failedAtOnce = this.#subtractMiscounted(`${pool} failed`, {
      counted: sumOf(rows, 'failedAtOnce'),
      doubtful: sumOf(rows, 'denied') - count(({ ending, status }) => ending === 'PR' && status < 500),
      // Requests that a rule denied with a 5xx aren't failures. Count them from both the log and
      // HAProxy's counters and take the higher number, because log lines can be late or dropped.
      wrong: Math.max(count(isDeniedWith5xx), sumOf(rows, 'deniedErrors')),
    })
    const clientErrors = this.#subtractMiscounted(`${pool} 4xx`, {
      counted: sumOf(rows, 'clientErrors'),
      doubtful: sumOf(rows, 'clientAborts'),
      wrong: count(isUnsent400),
    })
    const limited = count(hasHitDefaultLimit)
    const failed =
      failedAtOnce + limited + abandoned + count(isAbortedByServer) + count(isFailedGrpcCall)
    return { failed, abandoned, limited, clientErrors }
  }

  /**
   * Returns HAProxy's count (`counted`) minus the requests that the log shows were miscounted
   * (`wrong`). A log line can arrive one sample before or after its request was counted. Requests that
   * may still turn out to be miscounted (`doubtful`) are therefore carried over to the next sample.
   */
  #subtractMiscounted(key: string, counts: Record<'counted' | 'doubtful' | 'wrong', number>): number {
    const rest = (this.#carried.get(key) ?? 0) + counts.counted - counts.wrong
    const confirmed = Math.max(0, rest - Math.max(0, counts.doubtful - counts.wrong))
    const carried = Math.max(rest - confirmed, -counts.wrong)
    if (carried === 0) this.#carried.delete(key)
    else this.#carried.set(key, carried)
    return confirmed
  }

  /** Backends that have stayed idle are omitted. */
  #computeCounterChanges(backends: readonly BackendTotals[]): Change[] {
    return backends
      .filter(row => row !== this.#last?.get(row.backend))
      .map(row => computeCounterChange(this.#last ? this.#last.get(row.backend) : row, row))
  }

  /**
   * Reads the counters of the pools' backends. `unanswered` can briefly be wrong, because it is the
   * difference between counters that HAProxy's threads update during the read. An increase is therefore
   * accepted only if it is still there after two more reads, and a decrease is ignored.
   */
  async #readCounters(): Promise<BackendTotals[]> {
    const before = ({ backend }: BackendTotals) => this.#last?.get(backend)?.unanswered ?? 0
    for (let tries = 1; ; tries++) {
      const all = await this.#deps.balancer.readCounters()
      const backends = all.filter(({ backend }) => this.#poolOf(backend) !== undefined)
      if (tries < 3 && backends.some(row => row.unanswered > before(row))) continue
      return backends.map(row =>
        row.unanswered < before(row) ? { ...row, unanswered: before(row) } : row,
      )
    }
  }
}

/** Returns `now`, with its main counters replaced by their increase since `before`. */
function computeCounterChange(before: BackendTotals | undefined, now: BackendTotals) {
  const since = (name: Exclude<keyof BackendTotals, 'backend'>) =>
    Math.max(0, now[name] - (before?.[name] ?? 0))
  const brokenOff = Math.min(since('responseErrors'), since('serverAborts'))
  const errors = since('errors')
  const clientAborts = since('clientAborts')
  // `failed` is the larger of `failedAtOnce` and `brokenOff` rather than their sum, because a
  // connection that the server resets before responding is included in both.
  const failedAtOnce = errors + Math.max(0, since('unanswered') - clientAborts)
  const failed = Math.max(failedAtOnce, brokenOff)
  return {
    failed,
    /** The requests in `failed` that got a 5xx or no response at all. */
    failedAtOnce,
    ...now,
    requests: since('requests'),
    responses: Math.max(0, since('responses') - clientAborts),
    errors,
    clientErrors: since('clientErrors'),
    denied: since('denied'),
    // This is an estimate, because HAProxy doesn't count denied requests by status.
    deniedErrors: Math.min(errors, Math.max(0, since('denied') - since('clientErrors'))),
    clientAborts,
    hasEarlyEnds:
      failed + clientAborts + since('denied') + since('responseErrors') + since('serverAborts') > 0,
  }
}

function sumOfBackends(rows: readonly Change[]) {
  const requests = sumOf(rows, 'requests')
  const totalMs = rows.reduce((sum, row) => sum + row.requests * row.responseMs, 0)
  return {
    requests,
    responses: sumOf(rows, 'responses'),
    errors: sumOf(rows, 'errors'),
    denied: sumOf(rows, 'denied'),
    deniedErrors: sumOf(rows, 'deniedErrors'),
    clientAborts: sumOf(rows, 'clientAborts'),
    open: sumOf(rows, 'open'),
    openInOldWorkers: sumOf(rows, 'openInOldWorkers'),
    queued: sumOf(rows, 'queued'),
    ready: Math.max(...rows.map(({ servers }) => servers)), // All of a pool's backends have the same servers.
    meanMs: totalMs / Math.max(1, requests),
  }
}

/**
 * Estimates the outcomes of requests from the counters alone, for when there is no access log. Clients
 * that disconnect count as having given up only if the pool sent no responses at all.
 */
function estimateOutcomesWithoutLog(rows: readonly Change[]) {
  const clientAborts = sumOf(rows, 'clientAborts')
  const abandoned = sumOf(rows, 'responses') > 0 ? 0 : clientAborts
  const clientErrors = Math.max(0, sumOf(rows, 'clientErrors') - clientAborts)
  const failed = sumOf(rows, 'failed') - sumOf(rows, 'deniedErrors')
  return { failed: failed + abandoned, abandoned, limited: 0, clientErrors }
}

function buildUnroutedSample(
  unrouted: readonly AccessRecord[],
  refused: number,
  wallMs: number,
): PoolSample {
  // Only requests for a domain that this site is supposed to serve count as failed. Scanners ask every
  // public address for unrelated domains, and those requests count as client errors regardless of their
  // status.
  const failed = unrouted.filter(({ status, pool }) => status >= 500 && pool === NO_SITE_POOL)
  const newest = failed.slice(-SAMPLE_LINES_MAX)
  const failures = newest.flatMap((request): RequestFailure | [] => {
    const failure = toRequestFailure(request, failed.length / newest.length)
    return failure ? { ...failure, code: 'no-route' } : []
  })
  if (refused > 0)
    failures.push({
      code: 'refused',
      method: ANY,
      path: ANY,
      count: refused,
      lastMs: Math.round(wallMs),
    })
  return {
    ...NO_REQUESTS,
    requests: unrouted.length + refused,
    failed: failed.length + refused,
    clientErrors: unrouted.filter(({ status }) => status >= 400).length - failed.length,
    failures: mergeFailures(failures, FAILURES_MAX),
  }
}

/** Returns a function that looks up a pool's failed requests from the log, merged into groups. */
function createFailureLookup({ earlyEnds, errors }: LoggedRequests, poolOf: PoolLookup) {
  const weighted = [
    ...earlyEnds.map(request => ({ request, weight: 1 })),
    ...errors.requests.map(request => ({ request, weight: errors.weight })),
  ]
  const byPool = [...Map.groupBy(weighted, ({ request }) => request.pool)].map(([pool, all]) => {
    const newest = all.slice(-SAMPLE_LINES_MAX)
    const failures = newest.flatMap(
      ({ request, weight }) => toRequestFailure(request, (weight * all.length) / newest.length) ?? [],
    )
    return { pool: poolOf(pool), failures }
  })
  return (pool: string) =>
    mergeFailures(
      byPool.flatMap(group => (group.pool === pool ? group.failures : [])),
      FAILURES_MAX,
    )
}

/** Counts the failed requests in the log per pool and per client. */
function countFailuresPerClient(logged: LoggedRequests | undefined, poolOf: PoolLookup) {
  const pools = new Map<string | undefined, Map<string, number>>()
  const add = (request: AccessRecord, weight: number) => {
    if (request.isLimited || toRequestFailure(request) === undefined) return
    const pool = poolOf(request.pool)
    const clientKey = toClientKey(request.client)
    const counts = pools.get(pool) ?? new Map<string, number>()
    pools.set(pool, counts.set(clientKey, (counts.get(clientKey) ?? 0) + weight))
  }
  for (const request of logged?.earlyEnds ?? []) add(request, 1)
  for (const request of logged?.errors.requests ?? []) add(request, logged?.errors.weight ?? 1)
  return pools
}

/**
 * Returns the response times of the logged requests. Failed requests are excluded, because otherwise a
 * pool that only responds with 503 would look fast.
 */
function extractResponseTimes({ all }: LoggedRequests, poolOf: PoolLookup): TimedResponse[] {
  const answered = all.requests.filter(request => {
    const { status, ending, server, bodyMs } = request
    const isGood = status >= 100 && status < 500 && !isFailedGrpcCall(request)
    return isGood && server !== undefined && (ending === '--' || bodyMs !== undefined)
  })
  return [...Map.groupBy(answered, ({ pool }) => pool)].flatMap(([backend, requests]) => {
    const pool = poolOf(backend)
    if (pool === undefined) return []
    return requests.map(request => {
      const { address, durationMs, bodyMs = 0 } = request
      const ms = Math.max(0, durationMs - bodyMs)
      const slow = ms >= SLOW_MS ? redactRequest(request) : undefined
      return { pool, address, ms, slow, bucket: toBucket(ms), weight: all.weight }
    })
  })
}
