import { sumOf } from '../../../base/tools/index.ts'
import type { NotableClients } from '../../../balancer/haproxy/index.ts'
import {
  type PoolSample,
  computeRequestRate,
  RECENT_REQUESTS_MIN,
  type Sample,
} from '../../../balancer/metrics/index.ts'
import { LASTING_CAUSES, type RequestAlert, type RequestCause } from '../alerts/request-alert.ts'
import { RequestCauses } from './request-causes.ts'

/**
 * The time window for the `requests-fail` alert. It normally covers the last 10 s, but is extended to
 * up to a minute if it contains fewer than 20 requests.
 */
const WINDOW_MS = { min: 10_000, max: 60_000 }
/**
 * Once failures have continued for more than 10 s, the `requests-fail` alert looks further back (up to
 * a minute), until it covers this many requests. Otherwise the alert would flap on a site with little
 * traffic.
 */
const LASTING_REQUESTS_MIN = 200
/**
 * Decides when failures have stopped. The earlier failure rate predicts how many of the requests since
 * the last failure should have failed. Once that prediction exceeds this number, the failures are
 * considered over. Such a streak of successes happens by chance only 1 time in 400.
 */
const MISSED_FAILURES_MAX = 6
/**
 * The minimum number and share of failed requests for the `requests-fail` alert. A scanner alone can
 * cause one or two failures.
 */
const FAILURE_THRESHOLDS = { countMin: 3, shareMin: 0.01 }
/**
 * The thresholds at which `requests-fail` becomes critical. At least `clientsMin` clients must be
 * affected. In addition, the failures must still reach `countMin` and `shareMin` after leaving out the
 * client with the most failures. This prevents a malicious client from triggering an outage alert by
 * requesting pages that fail.
 */
const WIDESPREAD = { clientsMin: 3, countMin: 3, shareMin: 0.05 }
/**
 * The thresholds for the alert `unlisted-proxy`. The suspected proxies must send at least `shareMin` of
 * all requests, and at least `requestsMin` requests in a minute.
 */
const PROXY = { shareMin: 0.5, requestsMin: 3 }
/**
 * The number of unparsable requests within ten minutes that triggers an alert. Scanners always send a
 * few requests that are not HTTP.
 */
const UNPARSABLE_REQUESTS_MIN = 10
/** The maximum number of additional addresses that the `client-limited` alert names. */
const OTHERS_MAX = 4

type FailureAlert = Extract<RequestAlert, { readonly failed: number }>

/** The request counts that the status shows, by pool. */
type CountsByPool = Readonly<Record<string, { readonly requests: number; readonly failed: number }>>

/**
 * Evaluates the conditions of the alerts that are based on this load balancer's traffic counts. This
 * class does no I/O.
 */
export class TrafficWatch {
  /** The samples of the last minute, newest first. */
  #samples: readonly Pick<Sample, 'atMs' | 'wallMs' | 'spanMs' | 'pools' | 'refused'>[] = []
  /** The time of the last failure in each pool that has a failure in `#samples`. */
  readonly #failedAtMs = new Map<string, number>()
  readonly #causes = new RequestCauses()
  #notableClients: NotableClients = { full: undefined, proxies: [], limited: [], addressCount: 0 }
  #alerts: readonly RequestAlert[] = []
  /** True if the status may count a failed request. At the start, it can include earlier requests. */
  #mayCountFailures = true

  /** The alerts whose conditions were true at the last sample. */
  get alerts(): readonly RequestAlert[] {
    return this.#alerts
  }

  /**
   * Adds a sample and reevaluates the alerts. Call this every second.
   * @param sample undefined if HAProxy did not respond, in which case the alerts stay unchanged
   * @param readCounts Only called while there may be recent failures.
   */
  add(nowMs: number, sample: Sample | undefined, readCounts = (): CountsByPool => ({})): void {
    if (sample === undefined) return
    this.#samples = this.#samples.filter(({ atMs }) => nowMs - atMs < WINDOW_MS.max)
    for (const [pool, atMs] of this.#failedAtMs)
      if (nowMs - atMs >= WINDOW_MS.max) this.#failedAtMs.delete(pool)
    const { atMs, wallMs, spanMs, pools } = sample
    this.#samples = [{ atMs, wallMs, spanMs, pools, refused: sample.refused }, ...this.#samples]
    for (const [pool, counts] of pools)
      if (countFailuresExceptLimited(counts) > 0) this.#failedAtMs.set(pool, atMs)
    const counts = this.#mayCountFailures || this.#failedAtMs.size > 0 ? readCounts() : {}
    this.#mayCountFailures = Object.values(counts).some(({ failed }) => failed > 0)
    this.#causes.add(sample.earlyEnds, wallMs)
    this.#notableClients = sample.clients ?? this.#notableClients
    const refused = this.#causes.unread
    const mayHaveAlert = ([pool, { queued }]: [string, PoolSample]) =>
      queued > 0 || this.#mayCountFailures || this.#failedAtMs.has(pool)
    this.#alerts = [
      ...[...pools]
        .filter(mayHaveAlert)
        .flatMap(([pool, { queued }]) => [
          ...(queued > 0 ? [{ code: 'requests-queue', pool, queued } as const] : []),
          ...this.#withTotalFailure(this.#findFailureAlerts(pool, nowMs), pool, counts),
        ]),
      ...this.#causes.listSince(0).filter(isLasting),
      ...this.#findClientAlerts(nowMs),
      ...(refused >= UNPARSABLE_REQUESTS_MIN ? [{ code: 'request-too-large', refused } as const] : []),
    ]
  }

  /** If every request that the status counts for a pool has failed, no threshold or delay applies. */
  #withTotalFailure(found: FailureAlert[], pool: string, counts: CountsByPool): RequestAlert[] {
    const { requests = 0, failed = 0 } = counts[pool] ?? {}
    if (failed === 0 || failed < requests) return found
    const samples = this.#samples.flatMap(({ pools }) => pools.get(pool) ?? [])
    const { cause = this.#findCause(pool, 0, samples), isWidespread = false } = found[0] ?? {}
    return [{ code: 'all-requests-fail', pool, requests: failed, failed, cause, isWidespread }]
  }

  #findCause(pool: string, fromMs: number, samples: readonly PoolSample[]) {
    return (
      this.#causes
        .listSince(fromMs)
        .find(found => found.pool === pool && found.code !== 'response-timed-out') ??
      findErrorResponses(pool, samples)
    )
  }

  #findFailureAlerts(pool: string, nowMs: number): FailureAlert[] {
    if (!this.#failedAtMs.has(pool)) return []
    const long = this.#selectWindow(pool, nowMs, LASTING_REQUESTS_MIN)
    const { samples, begun, fromMs } = long.goesOn
      ? long
      : this.#selectWindow(pool, nowMs, RECENT_REQUESTS_MIN)
    const failed = sumOf(samples, countFailuresExceptLimited)
    const requests = Math.max(begun, failed) // A request can start before the window and fail inside it.
    if (failed < Math.max(FAILURE_THRESHOLDS.countMin, FAILURE_THRESHOLDS.shareMin * requests))
      return []
    const cause = this.#findCause(pool, fromMs, samples)
    return [
      {
        code: 'requests-fail',
        pool,
        requests,
        failed,
        cause,
        isWidespread: areFailuresWidespread(samples),
      },
    ]
  }

  /**
   * Selects a pool's most recent samples. They cover at least 10 s, and go back further if that is
   * needed to include `requestsMin` requests. In the result, `goesOn` is true if the failures have
   * lasted for more than 10 s and have not stopped.
   */
  #selectWindow(pool: string, nowMs: number, requestsMin: number) {
    const samples: PoolSample[] = []
    const failing: { readonly atMs: number; readonly requestsSince: number }[] = []
    let begun = 0
    let fromMs = 0
    for (const { atMs, wallMs, spanMs, pools } of this.#samples) {
      if (nowMs - atMs >= WINDOW_MS.min && begun >= requestsMin) break
      const sample = pools.get(pool)
      if (sample !== undefined) samples.push(sample)
      if (sample && countFailuresExceptLimited(sample) > 0) failing.push({ atMs, requestsSince: begun })
      begun += sample?.requests ?? 0
      fromMs = wallMs - spanMs
    }
    const last = failing[0]
    const first = failing.at(-1)
    const goesOn =
      last !== undefined &&
      first !== undefined &&
      last.atMs - first.atMs > WINDOW_MS.min &&
      last.requestsSince * sumOf(samples, countFailuresExceptLimited) <=
        MISSED_FAILURES_MAX * (first.requestsSince - last.requestsSince)
    return { samples, begun, fromMs, goesOn }
  }

  #findClientAlerts(nowMs: number): RequestAlert[] {
    const { full, proxies, limited } = this.#notableClients
    const refused = sumOf(
      this.#samples.filter(({ atMs }) => nowMs - atMs < WINDOW_MS.min),
      'refused',
    )
    const alerts: RequestAlert[] =
      full || refused > 0 ? [{ code: 'connections-full', full, refused }] : []
    const named = [
      ...limited,
      ...this.#causes.refused.map(client => ({ ...client, offence: 'refused' as const })),
    ]
    const worst = named.find(({ offence }) => offence === 'blocked') ?? named[0]
    if (worst !== undefined) {
      const others = new Set(
        named.map(({ address }) => address).filter(address => address !== worst.address),
      )
      alerts.push({ code: 'client-limited', ...worst, others: [...others].slice(0, OTHERS_MAX) })
    }
    if (proxies.length === 0) return alerts
    const requests = this.#samples.reduce((sum, sample) => sum + computeRequestRate(sample), 0)
    if (sumOf(proxies, 'forwarded') >= Math.max(PROXY.requestsMin, PROXY.shareMin * requests)) {
      const addresses = proxies
        .toSorted((a, b) => b.forwarded - a.forwarded)
        .map(({ address }) => address)
      alerts.push({ code: 'unlisted-proxy', addresses: addresses.slice(0, 3).sort() })
    }
    return alerts
  }
}

/**
 * Counts the failed requests in a sample, excluding those that were refused because of a limit, which
 * have their own alerts. Otherwise, a malicious client could trigger a failure alert and wake up an
 * operator just by flooding the site until it is refused.
 */
function countFailuresExceptLimited({ failed, limited }: PoolSample): number {
  return failed - limited
}

function areFailuresWidespread(samples: readonly PoolSample[]): boolean {
  const byClient = new Map<string, number>()
  for (const [client, count] of samples.flatMap(({ failedByClient }) => [...failedByClient]))
    byClient.set(client, count + (byClient.get(client) ?? 0))
  const [most = 0, ...others] = [...byClient.values()].sort((a, b) => b - a)
  const failed = others.reduce((sum, count) => sum + count, 0)
  const { clientsMin, countMin, shareMin } = WIDESPREAD
  const requests = sumOf(samples, 'requests') - most
  return byClient.size >= clientsMin && failed >= Math.max(countMin, shareMin * requests)
}

function isLasting(cause: RequestCause): cause is RequestCause & RequestAlert {
  return LASTING_CAUSES.some(code => code === cause.code)
}

/**
 * Finds the requests to which servers responded with a 5xx status, with the most frequent first.
 * Returns undefined if there are none.
 */
function findErrorResponses(pool: string, samples: readonly PoolSample[]): RequestCause | undefined {
  const errors = samples.flatMap(({ failures }) =>
    failures.filter(({ code, path }) => code === 'server-error' && path !== '*'),
  )
  const byRequest = [...Map.groupBy(errors, ({ method, path }) => `${method} ${path}`)]
  const requests = byRequest
    .sort(([, a], [, b]) => sumOf(b, 'count') - sumOf(a, 'count'))
    .map(([request]) => request)
  return requests.length === 0
    ? undefined
    : { code: 'error-response', pool, requests: requests.slice(0, 3), tookMs: 0 }
}
