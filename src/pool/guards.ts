import { groupBy } from '../base/index.ts'
import { isListed, type Server } from './server.ts'

/**
 * A guard that acts now. Guards protect a pool: they give a bad server less traffic or none, or
 * warn that many servers belong to failed members. `forMs`: how much longer the server gets no
 * traffic.
 */
export type GuardReport = { readonly pool: string } & (
  | { readonly guard: 'flapping'; readonly server: string; readonly forMs: number }
  /** `share`: the part of its usual traffic that the server still gets, 0.5 or 0.25. */
  | { readonly guard: 'slow server'; readonly server: string; readonly share: number }
  /**
   * `failed`: servers in traffic that belong to failed members. `of`: all servers of the pool.
   */
  | {
      readonly guard: 'mass disappearance'
      readonly server?: never
      readonly failed: number
      readonly of: number
    }
)

export type GuardChange = GuardReport & { readonly isActing: boolean }

/**
 * This many failures in `WINDOW_MS` cause a server's first pause. Then each failure causes one.
 */
const FAILURES_MAX = 3
const WINDOW_MS = 60_000
const PAUSE_MS_MIN = 10_000
const PAUSE_MS_MAX = 5 * 60_000
/** After this time without a failure, a server's old failures and pauses no longer count. */
const FORGET_AFTER_MS = 10 * 60_000
/** Maximum number of servers with stored failures. The oldest entry is deleted first. */
const SERVERS_MAX = 4_096

interface Failures {
  /** The times of the last failures, ms, at most `FAILURES_MAX`. The newest is last. */
  times: number[]
  pauseCount: number
  pauseUntilMs: number
}

/**
 * Finds flapping or slow servers, and pools that lose many servers at once.
 *
 * Each time a server fails, requests are lost. So a server that fails repeatedly must pause
 * before it gets traffic again. Each pause is twice as long as the previous one, similar to
 * BGP's route flap damping (RFC 2439).
 */
export class Guards {
  readonly #failures = new Map<string, Failures>()
  readonly #outliers = new Outliers()
  #nextSampleMs = Number.NEGATIVE_INFINITY

  /** Records that a server has left traffic without a drain. */
  recordFailure(key: string, nowMs: number): void {
    const failures = this.#failures.get(key) ?? { times: [], pauseCount: 0, pauseUntilMs: 0 }
    const isLongAgo = nowMs - (failures.times.at(-1) ?? nowMs) > FORGET_AFTER_MS
    if (isLongAgo) Object.assign(failures, { times: [], pauseCount: 0 })
    failures.times = [...failures.times, nowMs].slice(-FAILURES_MAX)
    const [first = nowMs] = failures.times
    const isFlapping = failures.times.length === FAILURES_MAX && nowMs - first <= WINDOW_MS
    if (isFlapping || failures.pauseCount > 0) {
      failures.pauseUntilMs = nowMs + Math.min(PAUSE_MS_MIN * 2 ** failures.pauseCount, PAUSE_MS_MAX)
      failures.pauseCount++
    }
    this.#failures.delete(key) // so that `set` adds it at the end, and the oldest entry is the first
    this.#failures.set(key, failures)
    if (this.#failures.size > SERVERS_MAX)
      this.#failures.delete(this.#failures.keys().next().value as string)
  }

  pauseUntilMs(key: string, nowMs: number): number | undefined {
    const untilMs = this.#failures.get(key)?.pauseUntilMs ?? 0
    return untilMs > nowMs ? untilMs : undefined
  }

  /** Forgets a server's failures, because an operator has replaced it. */
  forget(key: string): void {
    this.#failures.delete(key)
  }

  isSampleDue(nowMs: number): boolean {
    return nowMs >= this.#nextSampleMs
  }

  /** Compares response times. @param servers in traffic, in pools with `outliers: true` */
  sample(servers: readonly Readonly<Server>[], nowMs: number): void {
    this.#nextSampleMs = nowMs + Math.max(SAMPLE_INTERVAL_MS, servers.length * SAMPLE_MS_PER_SERVER)
    const samples = servers.flatMap(({ key, wanted: { pool }, observed }): ServerSample[] => {
      const { responseMs, requests } = observed ?? {}
      return responseMs === undefined || requests === undefined
        ? []
        : [{ key, pool, responseMs, requests }]
    })
    this.#outliers.sample(samples)
  }

  /** A slow server gets only a `share` of its usual traffic. */
  setWeights(servers: readonly Server[]): void {
    for (const pool of groupBy(servers, ({ wanted }) => wanted.pool).values()) {
      const shares = pool.map(({ key, wanted: { weight } }) => ({
        weight,
        share: this.#outliers.shareOf(key),
      }))
      for (const [i, weight] of scaledWeights(shares).entries()) (pool[i] as Server).weight = weight
    }
  }

  reports(servers: readonly Readonly<Server>[]): GuardReport[] {
    const reports: GuardReport[] = []
    for (const { key, wanted, decision } of servers) {
      const { pool, name: server } = wanted
      const { reason } = decision
      if (reason.code === 'held-out')
        reports.push({ guard: 'flapping', pool, server, forMs: reason.forMs })
      const share = this.#outliers.shareOf(key)
      if (share < 1) reports.push({ guard: 'slow server', pool, server, share })
    }
    return [...reports, ...massDisappearances(servers)]
  }
}

/**
 * Finds pools in which at least half of the servers are in traffic although their members have
 * failed. The likely cause is the network between the members.
 */
function massDisappearances(servers: readonly Readonly<Server>[]): GuardReport[] {
  return [...groupBy(servers, ({ wanted }) => wanted.pool)].flatMap(([pool, all]) => {
    const hasFailed = (server: Server) =>
      server.liveness === 'failed' &&
      server.decision.targetState === 'ready' &&
      !isListed(server.wanted)
    const failed = all.filter(hasFailed).length
    if (failed < 2 || failed * 2 < all.length) return []
    return [{ guard: 'mass disappearance', pool, failed, of: all.length }]
  })
}

/** Finds the guards that have started or stopped acting between two lists of reports. */
export function guardChanges(
  before: readonly GuardReport[],
  now: readonly GuardReport[],
): GuardChange[] {
  const difference = (reports: readonly GuardReport[], others: readonly GuardReport[]) =>
    reports.filter(report => !others.some(other => keyOf(other) === keyOf(report)))
  const begun = difference(now, before).map(report => ({ ...report, isActing: true }))
  return [...begun, ...difference(before, now).map(report => ({ ...report, isActing: false }))]
}

function keyOf({ guard, pool, server = '' }: GuardReport): string {
  return `${guard}\0${pool}\0${server}`
}

export interface ServerSample {
  readonly key: string
  readonly pool: string
  /** Average response time of the last 1024 answers, ms. */
  readonly responseMs: number
  /** Number of requests since HAProxy's start or last reload. */
  readonly requests: number
}

const SAMPLE_INTERVAL_MS = 5_000
/** A sample of 5,000 servers reads 4 MB, and delays other changes. So they get one every 25 s. */
const SAMPLE_MS_PER_SERVER = 5
/** This many slow samples in a row halve a server's traffic. This many good samples double it. */
const SAMPLES_IN_A_ROW = 3
const SHARE_MIN = 0.25
/** A server with fewer new requests is not compared. */
const REQUESTS_MIN = 20
/** Smaller pools are not compared: if two servers differ, it is unclear which one is normal. */
const SERVERS_MIN = 3
/** A slow server takes three times as long as its pool's median, and at least 50 ms longer. */
const SLOW_RATIO = 3
const SLOW_MS = 50
const GOOD_RATIO = 1.5 // a sample between both ratios is neither slow nor good
const ROUNDING_MS = 1 // HAProxy gives response times in whole milliseconds

interface History {
  /** New requests are counted from this value of HAProxy's request counter. */
  requests: number
  slowInARow: number
  goodInARow: number
  share: number
}

/**
 * Gives less traffic to servers that are much slower than the others in their pool, until they
 * are fast again. At most a third of a pool's servers get less traffic.
 */
export class Outliers {
  readonly #histories = new Map<string, History>()

  /** Call this every `SAMPLE_INTERVAL_MS`, with samples of all servers that take traffic. */
  sample(samples: readonly ServerSample[]): void {
    const present = new Set(samples.map(({ key }) => key))
    for (const key of this.#histories.keys()) if (!present.has(key)) this.#histories.delete(key)
    for (const pool of groupBy(samples, sample => sample.pool).values()) this.#comparePool(pool)
  }

  /** Returns the part of its usual traffic that a server gets: 1, 0.5 or 0.25. */
  shareOf(key: string): number {
    return this.#histories.get(key)?.share ?? 1
  }

  #comparePool(samples: readonly ServerSample[]): void {
    if (samples.length < SERVERS_MIN) {
      for (const { key } of samples) this.#histories.delete(key) // restores its full share
      return
    }
    const busy = samples.filter(sample => this.#countRequests(sample) >= REQUESTS_MIN)
    if (busy.length < SERVERS_MIN) return
    const medianMs = medianOf(busy.map(({ responseMs }) => responseMs))
    for (const { key, responseMs } of busy) this.#compare(key, responseMs, medianMs, samples)
  }

  /**
   * Counts a server's requests since the last sample, or over several if its share is reduced.
   */
  #countRequests({ key, requests }: ServerSample): number {
    const history = this.#histories.get(key) ?? { requests, slowInARow: 0, goodInARow: 0, share: 1 }
    this.#histories.set(key, history)
    if (requests < history.requests) history.requests = requests // a reload has reset the counter
    const count = requests - history.requests
    const needsMoreSamples = history.share < 1 && count < REQUESTS_MIN // it gets few requests
    if (!needsMoreSamples) history.requests = requests
    return count
  }

  #compare(key: string, responseMs: number, medianMs: number, pool: readonly ServerSample[]): void {
    const history = this.#histories.get(key)
    if (history === undefined) return
    const isSlow = responseMs > SLOW_RATIO * medianMs && responseMs > medianMs + SLOW_MS
    const isGood = responseMs <= GOOD_RATIO * medianMs + ROUNDING_MS
    history.slowInARow = isSlow ? history.slowInARow + 1 : 0
    history.goodInARow = isGood ? history.goodInARow + 1 : 0
    const isSlowForLong = history.slowInARow >= SAMPLES_IN_A_ROW
    if (isSlowForLong && history.share > SHARE_MIN && this.#mayHalve(key, pool)) {
      history.share /= 2
      history.slowInARow = 0
    }
    if (history.goodInARow >= SAMPLES_IN_A_ROW && history.share < 1) {
      history.share *= 2
      history.goodInARow = 0
    }
  }

  #mayHalve(key: string, pool: readonly ServerSample[]): boolean {
    const slowOthers = pool.filter(sample => sample.key !== key && this.shareOf(sample.key) < 1).length
    return slowOthers < Math.max(1, Math.floor(pool.length / 3))
  }
}

/** The weights of a pool with a slow server are multiplied, as HAProxy takes no fractions. */
const SCALE = 8
const WEIGHT_MAX = 256

/** Returns each server's weight for HAProxy, in proportion to `weight * share`. */
export function scaledWeights(
  servers: readonly { readonly weight: number; readonly share: number }[],
): number[] {
  if (servers.every(({ share }) => share === 1)) return servers.map(({ weight }) => weight)
  const largest = Math.max(1, ...servers.map(({ weight }) => weight))
  const scale = Math.max(1, Math.min(SCALE, Math.floor(WEIGHT_MAX / largest)))
  return servers.map(({ weight, share }) =>
    weight === 0 ? 0 : Math.max(1, Math.round(weight * scale * share)),
  )
}

function medianOf(values: readonly number[]): number {
  const sorted = [...values].sort((a, b) => a - b)
  return sorted[Math.floor((sorted.length - 1) / 2)] ?? 0
}
