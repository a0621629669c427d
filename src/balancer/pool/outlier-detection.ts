import { isDeepStrictEqual } from 'node:util'
import { backoffMs, groupBy, sumOf } from '../../base/tools/index.ts'
import {
  isBusy,
  NO_TRAFFIC,
  type Outlier,
  Outliers,
  type OutlierSettings,
  type SampledServer,
  type Traffic,
} from './outliers.ts'
import { isListed, isServing, type Server } from './server.ts'
import { scaledWeights, SlowServers } from './slow-servers.ts'

/**
 * A fault that outlier detection sees now. A bad server then gets less traffic, or is ejected. A fault
 * of a whole pool is only reported. `forMs`: the remaining time of the ejection.
 */
export type Detection = { readonly pool: string } & (
  | { readonly detector: 'flapping'; readonly server: string; readonly forMs: number }
  | ({ readonly detector: 'outlier'; readonly server: string } & Outlier)
  /** `share`: the part of its usual traffic that the server still gets, 0.5 or 0.25. */
  | { readonly detector: 'slow server'; readonly server: string; readonly share: number }
  /**
   * No server of the pool answers requests or probes. So no single server is an outlier, and the cause
   * is unknown.
   */
  | { readonly detector: 'silent pool'; readonly server?: never; readonly hasOpenRequests: boolean }
  /**
   * Many members have failed at once. `failed`: the number of their servers that are still in traffic.
   * `of`: the number of all servers of the pool.
   */
  | {
      readonly detector: 'mass disappearance'
      readonly server?: never
      readonly failed: number
      readonly of: number
    }
)

export type DetectionChange = Detection & { readonly isActing: boolean }

/**
 * This many failures in `WINDOW_MS` cause a server's first ejection. After that, each further failure
 * causes another ejection.
 */
const FAILURES_MAX = 3
const WINDOW_MS = 60_000
const EJECTION = { minMs: 10_000, maxMs: 5 * 60_000 }
/** After this time without a failure, a server's old failures and ejections no longer count. */
const FORGET_AFTER_MS = 10 * 60_000
/** Maximum number of servers with stored failures. The oldest entry is deleted first. */
const SERVERS_MAX = 4_096
/**
 * A pool counts as silent if it has answered nothing for `msMin`, and has at least `openMin` open
 * requests. One open request is not enough, because a slow request can block the only worker.
 */
const SILENT = { msMin: 1_500, openMin: 3 }

/**
 * The settings for outlier detection in one pool. A pool has them if it is configured with
 * `outliers: true`.
 */
export interface DetectionSettings {
  /** Undefined in mode tcp, where HAProxy sees no responses. */
  readonly outliers: OutlierSettings | undefined
}

interface Failures {
  /** The times of the last failures, ms, at most `FAILURES_MAX`. The newest is last. */
  times: number[]
  ejections: number
  ejectedUntilMs: number
}

/**
 * The outlier detection of all pools. It ejects servers that flap. `Outliers` ejects servers that hang
 * or fail, and `SlowServers` lowers weights. This class also finds pools that are silent, or lose many
 * servers at once.
 *
 * Each time a server fails, requests are lost. So a server that fails repeatedly is ejected for a while
 * before it gets traffic again. Each ejection is twice as long as the previous one, similar to BGP's
 * route flap damping (RFC 2439).
 */
export class OutlierDetection {
  readonly #failures = new Map<string, Failures>()
  readonly #slowServers = new SlowServers()
  /** The outlier detection of each pool, by its name. */
  #outliers = new Map<string, Outliers>()
  /** Maps a pool to the time since which none of its servers has answered a request or a probe. */
  #silentSinceMs = new Map<string, number>()
  #silentPools: Detection[] = []
  #traffic: ReadonlyMap<string, Traffic> = new Map()

  /** Records that a server has left traffic without a drain. */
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
    this.#failures.delete(key) // so that `set` adds it at the end, and the oldest entry is the first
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
   * True if the server had many open requests in the last sample, and still answered. If HAProxy marks
   * such a server as down, the server was only slow to accept connections. So no failure is recorded.
   */
  isBusy(key: string): boolean {
    return isBusy(this.#traffic.get(key) ?? NO_TRAFFIC)
  }

  /**
   * Judges the servers by their traffic. Call it once a second.
   * @param traffic the traffic by `Server.key`. Servers without traffic may be missing
   * @param checking the keys of the servers that have not answered HAProxy's running check yet
   */
  sample(
    servers: readonly Readonly<Server>[],
    { traffic, checking }: { traffic: ReadonlyMap<string, Traffic>; checking: ReadonlySet<string> },
    settingsOf: (pool: string) => DetectionSettings | undefined,
    nowMs: number,
  ): void {
    this.#traffic = traffic
    const trafficOf = (key: string) => traffic.get(key) ?? NO_TRAFFIC
    const judged = servers.filter(({ wanted }) => settingsOf(wanted.pool) !== undefined)
    const speeds = judged.filter(isServing).map(({ key, wanted: { pool } }) => {
      const { meanMs: responseMs, recentMs, requests } = trafficOf(key)
      return { key, pool, responseMs, recentMs, requests }
    })
    this.#slowServers.sample(speeds, nowMs)
    const before = this.#outliers
    this.#outliers = new Map()
    const silentBefore = this.#silentSinceMs
    this.#silentSinceMs = new Map()
    this.#silentPools = []
    for (const [pool, ofPool] of groupBy(judged.filter(isJudged), ({ wanted }) => wanted.pool)) {
      const settings = settingsOf(pool)?.outliers
      if (settings === undefined) continue
      const outliers = before.get(pool) ?? new Outliers()
      this.#outliers.set(pool, outliers)
      const sampled = ofPool.map(({ key }) => ({
        key,
        traffic: trafficOf(key),
        isChecking: checking.has(key),
      }))
      // These probes have waited since the last sample. A server with long polls answers its probe.
      const late = new Set(outliers.probed())
      outliers.sample(sampled, settings, nowMs)
      if (sampled.every(({ key, traffic }) => late.has(key) && traffic.responses === 0))
        this.#noteSilence(pool, sampled, silentBefore.get(pool) ?? nowMs, nowMs)
    }
  }

  #noteSilence(pool: string, servers: readonly SampledServer[], sinceMs: number, nowMs: number): void {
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

  /** Returns a pool's outlier detection. Undefined if it has none, or no server in traffic. */
  outliersOf(pool: string): Outliers | undefined {
    return this.#outliers.get(pool)
  }

  /** Returns the keys of the servers that outlier detection wants to be probed. */
  probed(): string[] {
    return [...this.#outliers.values()].flatMap(outliers => outliers.probed())
  }

  /**
   * Sets each server's `weight` for HAProxy, so that a slow server gets only a share of its usual
   * traffic.
   */
  setWeights(servers: readonly Server[]): void {
    for (const pool of groupBy(servers, ({ wanted }) => wanted.pool).values()) {
      const shares = pool.map(({ key, wanted: { weight } }) => ({
        weight,
        share: this.#slowServers.shareOf(key),
      }))
      for (const [i, weight] of scaledWeights(shares).entries()) (pool[i] as Server).weight = weight
    }
  }

  reports(servers: readonly Readonly<Server>[]): Detection[] {
    const reports: Detection[] = []
    for (const { key, wanted, decision } of servers) {
      const { pool, name: server } = wanted
      const { reason } = decision
      const outlier = this.outliersOf(pool)?.verdictOf(key)
      if (outlier !== undefined) reports.push({ detector: 'outlier', pool, server, ...outlier })
      if (reason.code === 'ejected-flapping')
        reports.push({ detector: 'flapping', pool, server, forMs: reason.forMs })
      const share = this.#slowServers.shareOf(key)
      if (share < 1) reports.push({ detector: 'slow server', pool, server, share })
    }
    return [...reports, ...this.#silentPools, ...massDisappearances(servers)]
  }
}

/**
 * Tells whether outlier detection judges a server. A server whose checks fail is skipped, because it is
 * already out of traffic. An ejected server is still judged while it is in maintenance, because HAProxy
 * runs no checks there.
 */
function isJudged(server: Readonly<Server>): boolean {
  const { targetState, reason } = server.decision
  if (reason.code === 'ejected') return server.downSinceMs === undefined
  // HAProxy may not have the decision yet, if an ejection has just ended.
  return targetState === 'ready' && server.observed !== undefined && !server.checksFail
}

/**
 * Finds pools in which at least half of the servers are in traffic although their members have
 * failed. The likely cause is the network between the members.
 */
function massDisappearances(servers: readonly Readonly<Server>[]): Detection[] {
  return [...groupBy(servers, ({ wanted }) => wanted.pool)].flatMap(([pool, all]) => {
    const hasFailed = (server: Server) =>
      server.liveness === 'failed' &&
      server.decision.targetState === 'ready' &&
      !isListed(server.wanted)
    const failed = all.filter(hasFailed).length
    if (failed < 2 || failed * 2 < all.length) return []
    return [{ detector: 'mass disappearance', pool, failed, of: all.length }]
  })
}

/**
 * Finds the detections that have begun or ended between two lists of reports. If the verdict about an
 * outlier has changed, that detection counts as begun again.
 */
export function detectionChanges(
  before: readonly Detection[],
  now: readonly Detection[],
): DetectionChange[] {
  const difference = (reports: readonly Detection[], others: readonly Detection[]) =>
    reports.filter(report => !others.some(other => keyOf(other) === keyOf(report)))
  const begun = difference(now, before).map(report => ({ ...report, isActing: true }))
  const changed = now.filter(
    report =>
      report.detector === 'outlier' &&
      before.some(other => keyOf(other) === keyOf(report) && !isDeepStrictEqual(other, report)),
  )
  return [
    ...begun,
    ...changed.map(report => ({ ...report, isActing: true })),
    ...difference(before, now).map(report => ({ ...report, isActing: false })),
  ]
}

function keyOf({ detector, pool, server = '' }: Detection): string {
  return `${detector}\0${pool}\0${server}`
}
