import type { EVIDENCE } from '../codes.ts'
import { groupBy, sumOf } from '../../../base/tools/index.ts'
import type { NotableVisitors } from '../../../balancer/haproxy/index.ts'
import {
  type BackupServer,
  isAbandoned,
  type PoolSample,
  rateOf,
  type Sample,
} from '../../../balancer/metrics/index.ts'
import { RECENT_MS } from '../alerts/cases.ts'
import { LASTING_CAUSES, type RequestAlert, type RequestCause } from '../alerts/request-alert.ts'
import { RequestCauses } from './request-causes.ts'
import { Silence } from './silence.ts'

/** The time window of the requests that determine the status. It holds ten samples. */
export const WINDOW_MS = 9_500
/**
 * The status is `outage` if at least `shareMin` of a pool's requests fail. If fewer than `countMin`
 * requests fail, the share must reach `shareOfFewMin`, because a scanner can cause one or two failures.
 */
const FAILED = { shareMin: 0.05, countMin: 3, shareOfFewMin: 0.25 }
/**
 * One impatient visitor must not cause the status `outage`. So abandoned requests and stalled uploads
 * count as failures only in two cases:
 * - They come from at least this many client addresses in 10 s.
 * - At least this many requests are abandoned while the pool sends no response.
 */
const ABANDONED_MIN = 3
/**
 * The thresholds for the alert `unlisted-proxy`. The suspected proxies must send at least `shareMin` of
 * all requests, and at least `requestsMin` requests in a minute.
 */
const PROXY = { shareMin: 0.5, requestsMin: 3 }
/**
 * A queue raises an alert only if it lasts for this many samples, because every short peak makes a
 * queue.
 */
const QUEUE_SAMPLES = 3
/** The share of failed requests is a mean of this many samples, so that it does not jump. */
const SHARE_SAMPLES = 3
/**
 * An alert needs this many unreadable requests in ten minutes. Scanners always send a few that are not
 * HTTP.
 */
const UNREAD_MIN = 10
/** For this long, a successful response counts as evidence that the site works. */
const RESPONSE_VALID_MS = 60_000
/** A pool stalls if `requestsMin` requests have come since its last response, and the first one is `msMin` old. */
const STALL = { requestsMin: 3, msMin: 3_000 }

export type Evidence = (typeof EVIDENCE)[number]

/** The outcome of a pool's requests in the last 10 s. */
export interface PoolOutcome {
  readonly pool: string
  readonly failed: number
  readonly failsOften: boolean
  /** The share of requests that fail now. 0 if none has failed in the last second. */
  readonly failedShare: number
  readonly hasWaited: boolean
  /** The backup server that has got requests. */
  readonly backup: string | undefined
}

/**
 * Tracks the outcome of the requests of the last seconds, and finds the faults that show only in
 * requests.
 */
export class TrafficWatch {
  readonly silence = new Silence()
  /** The newest is last. */
  #samples: readonly Sample[] = []
  #backups: readonly (BackupServer & { readonly atMs: number })[] = []
  /** Requests a second, in the last minute. */
  #rates: readonly number[] = []
  #answeredAtMs = Number.NEGATIVE_INFINITY
  /** The time of each pool's last failed request, if none was answered after it. */
  readonly #failedAtMs = new Map<string, number>()
  /** The requests since each pool's last response, and the time of the first one. */
  readonly #open = new Map<string, { readonly requests: number; readonly sinceMs: number }>()
  readonly #causes = new RequestCauses()
  #visitors: NotableVisitors = { full: undefined, proxies: [], addressCount: 0 }

  /**
   * Call this each second.
   * @param sample undefined if HAProxy has not answered
   * @param otherRate requests a second on other balancers
   * @returns true if the alerts or the evidence have changed
   */
  add(atMs: number, sample: Sample | undefined, otherRate: number): boolean {
    const summary = (ms: number) =>
      JSON.stringify([this.alerts(), this.evidence(ms), this.#failedAtMs.size, this.#backups.length])
    const before = summary(this.#samples.at(-1)?.wallMs ?? atMs)
    // If the clock was set back, old entries would stay until it has caught up.
    const isRecent = (entryMs: number) => Math.abs(atMs - entryMs) < WINDOW_MS
    this.#samples = this.#samples.filter(({ wallMs }) => isRecent(wallMs))
    this.#backups = this.#backups.filter(backup => isRecent(backup.atMs))
    if (sample !== undefined) this.#addSample({ ...sample, wallMs: atMs }, otherRate)
    return summary(atMs) !== before
  }

  addBackups(atMs: number, backups: readonly BackupServer[]): void {
    const used = backups.filter(({ requests }) => requests > 0)
    this.#backups = [...this.#backups, ...used.map(backup => ({ ...backup, atMs }))]
  }

  alerts(): RequestAlert[] {
    const newCauses = this.#causes.since((this.#samples[0]?.wallMs ?? Number.POSITIVE_INFINITY) - 1_000)
    const lasting = this.#causes.since(0).filter(isLasting)
    const alerts: RequestAlert[] = [...lasting, ...this.#visitorAlerts()]
    const refused = this.#causes.unread
    if (refused >= UNREAD_MIN) alerts.push({ code: 'request-too-large', refused })
    for (const [pool, { queued }] of this.#samples.at(-1)?.pools ?? []) {
      const samples = this.#samplesOf(pool)
      const failed = sumOf(samples, 'failed')
      const queues = samples.slice(-QUEUE_SAMPLES).filter(sample => sample.queued > 0)
      if (queues.length === QUEUE_SAMPLES) alerts.push({ code: 'requests-queue', pool, queued })
      const cause = newCauses.find(cause => cause.pool === pool && cause.code !== 'response-timed-out')
      if (failed > 0)
        alerts.push({
          code: 'requests-fail',
          pool,
          failed,
          cause: cause ?? errorResponsesIn(pool, samples),
        })
    }
    return [...alerts, ...this.silence.alerts()]
  }

  /** Lists the pools in which a request has failed, has waited, or has gone to a backup server. */
  outcomes(): PoolOutcome[] {
    const backups = groupBy(this.#backups, ({ pool }) => pool)
    const pools = new Set([...(this.#samples.at(-1)?.pools.keys() ?? []), ...backups.keys()])
    return [...pools].flatMap(pool => {
      const samples = this.#samplesOf(pool)
      const failed = sumOf(samples, 'failed')
      const hasWaited = samples.some(sample => sample.hasWaited)
      const backup = backups.get(pool)?.at(-1)?.name
      if (failed === 0 && !hasWaited && backup === undefined) return []
      const last = samples.slice(-SHARE_SAMPLES)
      const failing = last.slice(last.findLastIndex(sample => sample.failed === 0) + 1)
      // After a surge, more old requests are given up than new ones come.
      const ended = sumOf(failing, 'responses') + sumOf(failing, 'abandoned')
      const failedShare = sumOf(failing, 'failed') / Math.max(1, sumOf(failing, 'requests'), ended)
      return { pool, failed, failsOften: this.#failsOften(pool), failedShare, hasWaited, backup }
    })
  }

  evidence(atMs: number): Evidence {
    const isStalled = [...this.#open.values()].some(
      ({ requests, sinceMs }) => requests >= STALL.requestsMin && atMs - sinceMs >= STALL.msMin,
    )
    if (isStalled) return 'stall'
    return atMs - this.#answeredAtMs < RESPONSE_VALID_MS ? 'answers' : 'nothing'
  }

  /** True if a request was answered in the last two samples. */
  isAnswering(atMs: number): boolean {
    return atMs - this.#answeredAtMs < 2_000
  }

  /** True if the last request of the pool has failed. Nobody knows then whether the trouble is over. */
  hasFailedLast(pool: string): boolean {
    return this.#failedAtMs.has(pool)
  }

  /**
   * Forgets that the pool's last request has failed. Call this when an empty pool has a server again,
   * because the earlier failure says nothing about the new server.
   */
  forgetFailure(pool: string): void {
    this.#failedAtMs.delete(pool)
  }

  #addSample(sample: Sample, otherRate: number): void {
    const { wallMs: atMs, pools } = sample
    const rate = rateOf(sample)
    this.#samples = [...this.#samples, sample]
    this.#causes.add(sample.earlyEnds, atMs)
    this.#visitors = sample.visitors ?? this.#visitors
    this.#rates = [...this.#rates, rate].slice(-60)
    this.silence.add(atMs, rate, this.#visitors.addressCount, otherRate)
    for (const [pool, { responses, requests, failed }] of pools) {
      const isAnswering = responses > 0
      // A response with 5xx is a response, too.
      const hasGoodResponse = isAnswering && (failed === 0 || failed < requests)
      if (hasGoodResponse) this.#answeredAtMs = atMs
      if (hasGoodResponse) this.#failedAtMs.delete(pool)
      else if (failed > 0) this.#failedAtMs.set(pool, atMs)
      const { requests: earlier = 0, sinceMs = atMs } = this.#open.get(pool) ?? {}
      // Connections of mode tcp, and clients that leave at once, have no response. So a stall ends by itself.
      const isOld = atMs - sinceMs > RESPONSE_VALID_MS
      if (isAnswering || failed > 0 || isOld) this.#open.delete(pool)
      else if (requests > 0) this.#open.set(pool, { requests: earlier + requests, sinceMs })
    }
    for (const pool of this.#open.keys()) if (!pools.has(pool)) this.#open.delete(pool)
    for (const [pool, failedAtMs] of this.#failedAtMs)
      if (atMs - failedAtMs > RECENT_MS || !pools.has(pool)) this.#failedAtMs.delete(pool)
  }

  #samplesOf(pool: string) {
    return this.#samples.flatMap(({ pools }) => pools.get(pool) ?? [])
  }

  /**
   * Tells whether a large share of a pool's requests fails. Each pool has its own share, so a large pool
   * cannot hide a small one.
   */
  #failsOften(pool: string): boolean {
    const samples = this.#samplesOf(pool)
    const earlyEnds = this.#samples.flatMap(sample => sample.earlyEnds.filter(end => end.pool === pool))
    const uploads = earlyEnds.filter(({ isStalledUpload }) => isStalledUpload)
    const clients = [...earlyEnds.filter(isAbandoned), ...uploads].map(({ client }) => client)
    const hanging = samples.filter(({ responses }) => responses === 0)
    const isGeneral =
      new Set(clients).size >= ABANDONED_MIN || sumOf(hanging, 'abandoned') >= ABANDONED_MIN
    const excused = isGeneral ? 0 : sumOf(samples, 'abandoned') + uploads.length
    const failed = sumOf(samples, 'failed') - excused
    const shareMin = failed >= FAILED.countMin ? FAILED.shareMin : FAILED.shareOfFewMin
    return failed > 0 && failed >= shareMin * sumOf(samples, 'requests')
  }

  #visitorAlerts(): RequestAlert[] {
    const { full, proxies } = this.#visitors
    const alerts: RequestAlert[] = full === undefined ? [] : [{ code: 'connections-full', ...full }]
    const requests = this.#rates.reduce((sum, rate) => sum + rate, 0)
    if (sumOf(proxies, 'forwarded') >= Math.max(PROXY.requestsMin, PROXY.shareMin * requests)) {
      const addresses = proxies
        .toSorted((a, b) => b.forwarded - a.forwarded)
        .map(({ address }) => address)
      alerts.push({ code: 'unlisted-proxy', addresses: addresses.slice(0, 3).sort() })
    }
    return alerts
  }
}

function isLasting(cause: RequestCause): cause is RequestCause & RequestAlert {
  return LASTING_CAUSES.some(code => code === cause.code)
}

/** Names the requests that servers have answered with a status 5xx, the most frequent first. */
function errorResponsesIn(pool: string, samples: readonly PoolSample[]): RequestCause | undefined {
  const errors = samples.flatMap(({ failures }) =>
    failures.filter(({ code, path }) => code === 'server-error' && path !== '*'),
  )
  const byRequest = [...groupBy(errors, ({ method, path }) => `${method} ${path}`)]
  const requests = byRequest
    .sort(([, a], [, b]) => sumOf(b, 'count') - sumOf(a, 'count'))
    .map(([request]) => request)
  return requests.length === 0
    ? undefined
    : { code: 'error-response', pool, requests: requests.slice(0, 3), tookMs: 0 }
}
