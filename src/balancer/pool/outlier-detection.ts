import { isDeepStrictEqual } from 'node:util'
import { backoffMs, sumOf } from '../../base/tools/index.ts'
import {
  isBusy,
  NO_TRAFFIC,
  type Outlier,
  Outliers,
  type OutlierSettings,
  type SampledServer,
  type Traffic,
} from './outliers.ts'
import { isFromServerList, isServing, type Server } from './server.ts'
import { computeScaledWeights, SlowServers } from './slow-servers.ts'

/**
 * A problem that outlier detection currently sees. A faulty server gets less traffic or is ejected,
 * whereas a problem with a whole pool is only reported. `forMs` is the time that remains until an
 * ejection ends.
 */
export type Detection = { readonly pool: string } & (
  | { readonly detector: 'flapping'; readonly server: string; readonly forMs: number }
  | ({ readonly detector: 'outlier'; readonly server: string } & Outlier)
  /**
   * A slow server. `share` is the fraction of its usual traffic that it still gets, either 0.5 or 0.25.
   */
  | { readonly detector: 'slow server'; readonly server: string; readonly share: number }
  /**
   * None of the pool's servers responds to requests or probes. No single server is an outlier in that
   * case, and the cause is unknown.
   */
  | { readonly detector: 'silent pool'; readonly server?: never; readonly hasOpenRequests: boolean }
  /**
   * Many members failed at once. `failed` is the number of their servers that are still in rotation,
   * and `of` is the total number of servers in the pool.
   */
  | {
      readonly detector: 'mass disappearance'
      readonly server?: never
      readonly failed: number
      readonly of: number
    }
)

/** A detection that started (`isActing` is true) or ended (`isActing` is false). */
export type DetectionChange = Detection & { readonly isActing: boolean }

/**
 * The number of failures within `WINDOW_MS` that cause a server's first ejection. After that, every
 * further failure causes another ejection.
 */
const FAILURES_MAX = 3
const WINDOW_MS = 60_000
const EJECTION = { minMs: 10_000, maxMs: 5 * 60_000 }
/** After this time without a failure, a server's old failures and ejections no longer count. */
const FORGET_AFTER_MS = 10 * 60_000
/** The maximum number of servers whose failures are remembered. The oldest entry is deleted first. */
const SERVERS_MAX = 4_096
/**
 * A pool counts as silent if it hasn't responded to anything for `msMin` and has at least `openMin`
 * open requests. One open request isn't enough, because a single slow request can block a server's only
 * worker.
 */
const SILENT = { msMin: 1_500, openMin: 3 }

/**
 * The outlier detection settings of one pool. They exist only for pools that are configured with
 * `outliers: true`.
 */
export interface DetectionSettings {
  /** Undefined in TCP mode, in which HAProxy doesn't see responses. */
  readonly outliers: OutlierSettings | undefined
}

interface Failures {
  /** The times of the latest failures (up to `FAILURES_MAX`), in milliseconds, oldest first. */
  times: number[]
  ejections: number
  ejectedUntilMs: number
}

/**
 * Runs outlier detection for all pools. This class ejects flapping servers, and detects pools that are
 * silent or that lose many servers at once. It uses `Outliers` to eject servers that hang or return
 * errors, and `SlowServers` to lower the weights of slow servers.
 *
 * Requests are lost every time a server fails, so a server that fails repeatedly is ejected for a while
 * before it returns to rotation. Each ejection lasts twice as long as the previous one, similar to
 * BGP's route flap damping (RFC 2439).
 */
export class OutlierDetection {
  readonly #failures = new Map<string, Failures>()
  readonly #slowServers = new SlowServers()
  /** The `Outliers` of each pool, keyed by pool name. */
  readonly #outliers = new Map<string, Outliers>()
  /** The pools that the next sample has to cover even if they have no traffic. */
  readonly unsettledPools = new Set<string>()
  /**
   * For each silent pool, the time since which none of its servers has responded to a request or a
   * probe.
   */
  #silentSinceMs = new Map<string, number>()
  #silentPools: Detection[] = []
  #traffic: ReadonlyMap<string, Traffic> = new Map()

  /**
   * Records that a server dropped out of rotation without being drained, and ejects the server if it is
   * flapping.
   */
  recordFailure(key: string, nowMs: number): void {
    const failures = this.#failures.get(key) ?? { times: [], ejections: 0, ejectedUntilMs: 0 }
    const isLongAgo = nowMs - (failures.times.at(-1) ?? nowMs) > FORGET_AFTER_MS
    if (isLongAgo) Object.assign(failures, { times: [], ejections: 0 })
    failures.times = [...failures.times, nowMs].slice(-FAILURES_MAX)
    const [first = nowMs] = failures.times
    const isFlapping = failures.times.length === FAILURES_MAX && nowMs - first <= WINDOW_MS
    if (isFlapping || failures.ejections > 0) {
      failures.ejectedUntilMs = nowMs + backoffMs(EJECTION, failures.ejections)
      failures.ejections++
    }
    // Delete the entry first, so that `set` moves it to the end and the map stays ordered from oldest
    // to newest.
    this.#failures.delete(key)
    this.#failures.set(key, failures)
    if (this.#failures.size > SERVERS_MAX)
      this.#failures.delete(this.#failures.keys().next().value as string)
  }

  ejectedUntilMs(key: string, nowMs: number): number | undefined {
    const untilMs = this.#failures.get(key)?.ejectedUntilMs ?? 0
    return untilMs > nowMs ? untilMs : undefined
  }

  /** Forgets a server's failures, because an operator has replaced it. */
  forget(key: string): void {
    this.#failures.delete(key)
  }

  /**
   * Returns true if the server had many open requests in the last sample and was still responding. If
   * HAProxy marks such a server as down, it was merely slow to accept connections, so no failure is
   * recorded.
   */
  isBusy(key: string): boolean {
    return isBusy(this.#traffic.get(key) ?? NO_TRAFFIC)
  }

  /**
   * Evaluates the servers based on their traffic. Call it once a second.
   * @param traffic The traffic of each server, keyed by `Server.key`. Servers without traffic may be
   *   missing.
   * @param checking The keys of the servers that haven't yet responded to a health check that HAProxy
   *   is running.
   * @param pools The pools that `servers` covers, which must include `unsettledPools`. Defaults to all
   *   pools.
   */
  evaluateServers(
    servers: readonly Readonly<Server>[],
    { traffic, checking }: { traffic: ReadonlyMap<string, Traffic>; checking: ReadonlySet<string> },
    settingsOf: (pool: string) => DetectionSettings | undefined,
    nowMs: number,
    pools?: ReadonlySet<string>,
  ): void {
    this.#traffic = traffic
    const trafficOf = (key: string) => traffic.get(key) ?? NO_TRAFFIC
    const monitored = servers.filter(({ wanted }) => settingsOf(wanted.pool) !== undefined)
    const speeds = monitored.filter(isServing).map(({ key, wanted: { pool } }) => {
      const { meanMs: responseMs, recentMs, requests } = trafficOf(key)
      return { key, pool, responseMs, recentMs, requests }
    })
    this.#slowServers.addSamples(speeds, nowMs, pools)
    const before = new Map(
      [...(pools ?? this.#outliers.keys())].map(pool => [pool, this.outliersOf(pool)]),
    )
    for (const pool of before.keys()) this.#outliers.delete(pool)
    this.unsettledPools.clear()
    const silentBefore = this.#silentSinceMs
    this.#silentSinceMs = new Map()
    this.#silentPools = []
    for (const [pool, poolServers] of Map.groupBy(
      monitored.filter(shouldEvaluate),
      ({ wanted }) => wanted.pool,
    )) {
      const settings = settingsOf(pool)?.outliers
      if (settings === undefined) continue
      const outliers = before.get(pool) ?? new Outliers()
      this.#outliers.set(pool, outliers)
      const sampled = poolServers.map(({ key }) => ({
        key,
        traffic: trafficOf(key),
        isChecking: checking.has(key),
      }))
      // These servers were already being probed at the previous sample. If none of them has responded
      // since, the pool is silent, because a server that is merely holding long polls would have
      // responded to its probe by now.
      const late = new Set(outliers.listServersToProbe())
      outliers.addSamples(sampled, settings, nowMs)
      if (!outliers.isAtRest()) this.unsettledPools.add(pool)
      if (sampled.every(({ key, traffic }) => late.has(key) && traffic.responses === 0))
        this.#recordSilence(pool, sampled, silentBefore.get(pool) ?? nowMs, nowMs)
    }
  }

  #recordSilence(
    pool: string,
    servers: readonly SampledServer[],
    sinceMs: number,
    nowMs: number,
  ): void {
    this.#silentSinceMs.set(pool, sinceMs)
    const verdicts = servers.map(({ key }) => this.outliersOf(pool)?.verdictOf(key))
    if (nowMs - sinceMs < SILENT.msMin || verdicts.some(verdict => verdict?.isEjected)) return
    const open = sumOf(
      servers.map(({ traffic }) => traffic),
      'open',
    )
    if (open >= SILENT.openMin || verdicts.some(Boolean))
      this.#silentPools.push({ detector: 'silent pool', pool, hasOpenRequests: open > 0 })
  }

  /**
   * Returns a pool's `Outliers`, or undefined if the pool has no outlier detection or no server in
   * rotation.
   */
  outliersOf(pool: string): Outliers | undefined {
    return this.#outliers.get(pool)
  }

  /** Returns the keys of the servers that outlier detection needs to have probed. */
  listServersToProbe(): string[] {
    return [...this.unsettledPools].flatMap(pool => this.outliersOf(pool)?.listServersToProbe() ?? [])
  }

  /**
   * Sets each server's `weight` for HAProxy, so that a slow server gets only a fraction of its usual
   * traffic.
   */
  setWeights(servers: readonly Server[]): void {
    for (const pool of Map.groupBy(servers, ({ wanted }) => wanted.pool).values()) {
      const shares = pool.map(({ key, wanted: { weight } }) => ({
        weight,
        share: this.#slowServers.trafficShareOf(key),
      }))
      for (const [i, weight] of computeScaledWeights(shares).entries())
        (pool[i] as Server).weight = weight
    }
  }

  listDetections(servers: readonly Readonly<Server>[]): Detection[] {
    const reports: Detection[] = []
    for (const { key, wanted, decision } of servers) {
      const { pool, name: server } = wanted
      const { reason } = decision
      const outlier = this.outliersOf(pool)?.verdictOf(key)
      if (outlier !== undefined) reports.push({ detector: 'outlier', pool, server, ...outlier })
      if (reason.code === 'ejected-flapping')
        reports.push({ detector: 'flapping', pool, server, forMs: reason.forMs })
      const share = this.#slowServers.trafficShareOf(key)
      if (share < 1) reports.push({ detector: 'slow server', pool, server, share })
    }
    return [...reports, ...this.#silentPools, ...findMassDisappearances(servers)]
  }
}

/**
 * Returns true if outlier detection should evaluate the server. A server that fails its health checks
 * is skipped, because it is already out of rotation. An ejected server that is in maintenance never
 * counts as failing them, because HAProxy doesn't run health checks in that state.
 */
function shouldEvaluate(server: Readonly<Server>): boolean {
  const { targetState, reason } = server.decision
  if (reason.code === 'ejected') return server.downSinceMs === undefined
  // Use the state that Muster has decided on rather than the state in HAProxy, which may not have been
  // updated yet if an ejection has just ended.
  return targetState === 'ready' && server.observed !== undefined && !server.checksFail
}

/**
 * Finds the pools in which at least half of the servers belong to failed members, but are still in
 * rotation. The likely cause is a problem with the network between the members.
 */
function findMassDisappearances(servers: readonly Readonly<Server>[]): Detection[] {
  return [...Map.groupBy(servers, ({ wanted }) => wanted.pool)].flatMap(([pool, all]) => {
    const hasFailed = (server: Server) =>
      server.liveness === 'failed' &&
      server.decision.targetState === 'ready' &&
      !isFromServerList(server.wanted)
    const failed = all.filter(hasFailed).length
    if (failed < 2 || failed * 2 < all.length) return []
    return [{ detector: 'mass disappearance', pool, failed, of: all.length }]
  })
}

/**
 * Compares two lists of detections, and returns the detections that started or ended. An outlier whose
 * verdict changed is reported as having started again.
 */
export function diffDetections(
  before: readonly Detection[],
  now: readonly Detection[],
): DetectionChange[] {
  const difference = (reports: readonly Detection[], others: readonly Detection[]) =>
    reports.filter(report => !others.some(other => toDetectionKey(other) === toDetectionKey(report)))
  const begun = difference(now, before).map(report => ({ ...report, isActing: true }))
  const changed = now.filter(
    report =>
      report.detector === 'outlier' &&
      before.some(
        other => toDetectionKey(other) === toDetectionKey(report) && !isDeepStrictEqual(other, report),
      ),
  )
  return [
    ...begun,
    ...changed.map(report => ({ ...report, isActing: true })),
    ...difference(before, now).map(report => ({ ...report, isActing: false })),
  ]
}

function toDetectionKey({ detector, pool, server = '' }: Detection): string {
  return `${detector}\0${pool}\0${server}`
}
