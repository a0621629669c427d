import {
  type Certificate,
  shouldReplaceOwnCertificate,
  lifetimeMs,
  readCertificate,
} from './certificate.ts'
import type { OrderError, OrderProblem, ReportedProblem, SelfCheck } from './problem.ts'
import { RenewalSchedule } from './renewal.ts'
import type { OrderAttempt, SharedHost } from './shared-state.ts'

const SECOND = 1_000
const MINUTE = 60_000
const HOUR = 3_600_000
const DAY = 86_400_000

/**
 * The delay after each successive failed attempt. Let's Encrypt allows five failures per hour for each
 * domain.
 */
const PAUSES_MS = [5 * SECOND, 2 * MINUTE, 15 * MINUTE, HOUR, 4 * HOUR, 12 * HOUR, DAY] as const
/**
 * The longest delay between two order attempts in cases where a retry may soon succeed: the domain's
 * DNS records have been fixed, or the certificate authority was only unreachable.
 */
const SHORT_PAUSE_MS = 15 * MINUTE
/**
 * How long the first order is delayed while the self-check fails. The order isn't delayed forever,
 * because a load balancer behind NAT often can't reach its own public address even though the
 * certificate authority can.
 */
const FIRST_WAIT_MS = MINUTE
/**
 * The longest delay between attempts, as a fraction of the certificate's lifetime, because some
 * certificates are only valid for hours.
 */
const PAUSE_SHARE_MAX = 1 / 20
/**
 * After a failed attempt, the load balancer that made it waits this many times as long as the others,
 * so that another load balancer tries next. The cause of the failure may be specific to one host.
 */
const OWN_PAUSE_FACTOR = 1.1
/** The time until a self-check is repeated, after it failed and after it passed. */
const FAILED_SELF_CHECK_MS = 10 * SECOND
const PASSED_SELF_CHECK_MS = 5 * MINUTE
const RETRY_AFTER_MS_MAX = 7 * DAY
/** The time within which a new domain usually gets its first certificate. */
const FIRST_CERTIFICATE_MS = 30 * SECOND

/**
 * Tracks the certificate and order attempts for one host name on this load balancer, and decides when
 * to order. Does no I/O. Times are in milliseconds since the Unix epoch.
 */
export class HostState {
  readonly host: string
  /** The configured `acme.directory`, followed by `#` and a short ID of the account. */
  authority: string
  /**
   * The certificate that HAProxy serves now. It differs from `certificate` until HAProxy has loaded the
   * newest one.
   */
  active: Certificate | undefined
  readonly #addedAtMs: number
  #renewal: RenewalSchedule | undefined
  /** True if an operator ran `muster renew` since the newest certificate arrived. */
  #isRenewalRequested = false
  /** True if an operator ran `muster apply` since the last attempt. */
  #isRetryRequested = false
  #attempt: OrderAttempt | undefined
  /** The result of the last self-check, or undefined if none has run since the last change. */
  #selfCheck: (SelfCheck & { readonly atMs: number }) | undefined
  #selfCheckFailsSinceMs: number | undefined

  constructor(
    host: string,
    authority: string,
    nowMs: number,
    certificate?: Certificate,
    attempt?: OrderAttempt,
  ) {
    this.#addedAtMs = nowMs
    this.host = host
    this.authority = authority
    this.#renewal = certificate && new RenewalSchedule(certificate)
    this.active = certificate
    this.#attempt = attempt
  }

  /** The newest certificate. */
  get certificate(): Certificate | undefined {
    return this.#renewal?.certificate
  }

  /**
   * The renewal schedule of the newest certificate. Undefined if there is no certificate from the
   * configured authority, or if an operator has asked for a new one.
   */
  get renewal(): RenewalSchedule | undefined {
    const isScheduled = this.certificate?.authority === this.authority && !this.#isRequested
    return isScheduled ? this.#renewal : undefined
  }

  get #isRequested(): boolean {
    return this.#isRenewalRequested || this.attempt?.isRequested === true
  }

  /**
   * The last order attempt. Undefined if that attempt no longer applies, because the certificate or the
   * certificate authority has changed since then.
   */
  get attempt(): OrderAttempt | undefined {
    return this.#isCurrent(this.#attempt) ? this.#attempt : undefined
  }

  get selfCheckAtMs(): number | undefined {
    return this.#selfCheck?.atMs
  }

  /**
   * True if the same certificate authority has issued a certificate for this domain before, under any
   * account.
   */
  get isRenewal(): boolean {
    return this.certificate?.authority.split('#')[0] === this.authority.split('#')[0]
  }

  /**
   * True if an order is likely to fail: the self-check is failing, the DNS hook failed, or the last
   * challenge failed and there is no sign that the cause was fixed.
   */
  get isLikelyToFail(): boolean {
    const { problem, hadFailedSelfCheck } = this.attempt ?? {}
    const isUnrepaired = isFailedChallenge(problem) && hadFailedSelfCheck !== true
    return this.#selfCheckFailsSinceMs !== undefined || isUnrepaired || problem?.code === 'acme-hook'
  }

  needsSelfCheck(nowMs: number): boolean {
    const { atMs = -Infinity, problem } = this.#selfCheck ?? {}
    return nowMs >= atMs + (problem === undefined ? PASSED_SELF_CHECK_MS : FAILED_SELF_CHECK_MS)
  }

  /**
   * Returns true while a recently added domain is waiting for its first certificate, and no order has
   * failed.
   * @param lastCertificateMs The last time that any domain got a certificate. As long as other domains
   *   keep getting certificates, this domain still counts as recently added, because it may be queued
   *   behind them.
   */
  isAwaitingFirstCertificate(nowMs: number, lastCertificateMs = 0): boolean {
    const { count = 0, problem } = this.attempt ?? {}
    const isRecent =
      Math.abs(nowMs - Math.max(this.#addedAtMs, lastCertificateMs)) < FIRST_CERTIFICATE_MS
    return this.active === undefined && isRecent && count <= 1 && problem === undefined
  }

  /**
   * Returns true if the domain needs a new certificate, because it has none from the configured
   * authority, an operator has asked for one, or it is time to renew.
   */
  needsNewCertificate(nowMs: number): boolean {
    const { renewal } = this
    if (renewal === undefined) return true
    // If the certificate only becomes valid more than a day from now, this host's clock is far behind
    // and would miss the renewal, so treat the certificate as due. Before ordering, Muster checks the
    // time against the certificate authority's clock.
    return nowMs >= renewal.renewAtMs || nowMs < renewal.certificate.startsAtMs - DAY
  }

  /**
   * Checks a certificate that another load balancer shared. Returns it if it should replace this load
   * balancer's certificate, and undefined otherwise.
   */
  findNewerCertificate({ pem }: SharedHost): Certificate | undefined {
    const isOtherPem = pem !== undefined && pem !== this.certificate?.pem
    const other = isOtherPem ? readCertificate(this.host, pem) : undefined
    return other && shouldReplaceOwnCertificate(other, this.certificate, this.authority)
      ? other
      : undefined
  }

  /**
   * Adopts another load balancer's order attempt if it is newer than the attempt that is known here.
   * @param clockOffsetMs How far this load balancer's clock is ahead of the other load balancer's
   *   clock.
   */
  mergeAttempt({ attempt }: SharedHost, clockOffsetMs: number): void {
    if (!this.#isCurrent(attempt) || rankAttemptProgress(attempt) <= rankAttemptProgress(this.attempt))
      return
    this.#attempt = { ...attempt, atMs: attempt.atMs + clockOffsetMs }
    this.#isRetryRequested = false
  }

  /**
   * Corrects stored times that are in the future, which happens when the clock is set back. Otherwise,
   * the delays that are measured from these times would be too long.
   */
  clampFutureTimes(nowMs: number): void {
    if (this.#attempt !== undefined) this.#attempt.atMs = Math.min(this.#attempt.atMs, nowMs)
    if ((this.#selfCheckFailsSinceMs ?? 0) > nowMs) this.#selfCheckFailsSinceMs = nowMs
    if ((this.selfCheckAtMs ?? 0) > nowMs) this.#selfCheck = undefined
    this.#renewal?.clampFutureTimes(nowMs)
  }

  recordSelfCheck(result: SelfCheck, nowMs: number): void {
    this.#selfCheck = { ...result, atMs: nowMs }
    this.#selfCheckFailsSinceMs = result.problem && (this.#selfCheckFailsSinceMs ?? nowMs)
  }

  /**
   * Shortens the delay before the next attempt and repeats the self-check, because an operator may have
   * fixed the cause.
   */
  requestRetry(): void {
    this.#isRetryRequested = true
    this.#selfCheck = undefined
  }

  /** Makes the newest certificate due now. The rate limits and `Retry-After` still apply. */
  requestRenewal(): void {
    this.#isRenewalRequested = true
    this.requestRetry()
  }

  /**
   * Records the start of a new order attempt, and returns that attempt.
   * @param by The name of this load balancer.
   */
  beginAttempt(by: string, nowMs: number): OrderAttempt {
    const { count = 0, order } = this.attempt ?? {}
    this.#isRetryRequested = false
    this.#attempt = {
      authority: this.authority,
      replaces: this.certificate?.fingerprint,
      count: count + 1,
      by,
      atMs: nowMs,
      order,
      hadFailedSelfCheck: this.#selfCheckFailsSinceMs !== undefined,
      ...(this.#isRequested && { isRequested: true }),
    }
    return this.#attempt
  }

  recordFailure(attempt: OrderAttempt, { problem, retryAfterMs }: OrderError, nowMs: number): void {
    const order = problem.code === 'acme-bad-response' ? undefined : attempt.order
    this.#attempt = { ...attempt, order, problem, retryAfterMs, atMs: nowMs }
  }

  /** Records a certificate that this load balancer has ordered or copied. */
  recordCertificate(certificate: Certificate, nowMs: number): void {
    this.#renewal = new RenewalSchedule(certificate, nowMs)
    this.#isRenewalRequested = false
    this.#selfCheck = undefined
    this.#selfCheckFailsSinceMs = undefined
  }

  /**
   * Returns the earliest time for the next order.
   * @param node The name of this load balancer.
   */
  nextOrderMs(node: string): number {
    const { attempt, certificate } = this
    const shareMs = certificate === undefined ? Infinity : lifetimeMs(certificate) * PAUSE_SHARE_MAX
    const pauseMsMax = Math.max(PAUSES_MS[0], shareMs)
    if (attempt === undefined) {
      const sinceMs = this.#selfCheckFailsSinceMs
      return sinceMs === undefined ? 0 : sinceMs + Math.min(FIRST_WAIT_MS, pauseMsMax)
    }
    const factor = attempt.by === node ? OWN_PAUSE_FACTOR : 1
    const pauseMs = Math.min(this.#computeBackoffMs(attempt), pauseMsMax) * factor
    return attempt.atMs + Math.max(pauseMs, Math.min(attempt.retryAfterMs ?? 0, RETRY_AFTER_MS_MAX))
  }

  /** Returns the problem that made the order fail or is delaying it, if any. */
  problem(node: string): ReportedProblem | undefined {
    if (this.#selfCheck === undefined) return undefined // wait until the next pass has run the self-check
    const { problem, by = node } = this.attempt ?? {}
    // The self-check's error explains a failed challenge better than the certificate authority's error
    // does.
    const prefersSelfCheck = problem === undefined || isFailedChallenge(problem)
    const { problem: selfCheckProblem, ip, silent } = this.#selfCheck
    return prefersSelfCheck && selfCheckProblem !== undefined
      ? { ...selfCheckProblem, by: node }
      : problem && { ...problem, ip, silent, by }
  }

  #computeBackoffMs({ count, problem, hadFailedSelfCheck }: OrderAttempt): number {
    const pauseMs = PAUSES_MS[Math.min(count, PAUSES_MS.length) - 1] ?? 0
    const isChallenge = isFailedChallenge(problem)
    if (isChallenge && this.#selfCheckFailsSinceMs !== undefined)
      return this.#isRetryRequested ? SHORT_PAUSE_MS : Math.max(pauseMs, HOUR) // the challenge would fail again
    if (this.#isRetryRequested) return PAUSES_MS[0]
    const isRepaired = isChallenge && hadFailedSelfCheck
    return isRepaired || problem?.code === 'acme-unreachable'
      ? Math.min(pauseMs, SHORT_PAUSE_MS)
      : pauseMs
  }

  #isCurrent(attempt: OrderAttempt | undefined): attempt is OrderAttempt {
    return attempt?.authority === this.authority && attempt.replaces === this.certificate?.fingerprint
  }
}

/**
 * Compares domains by how urgently they need an order. Renewals come first, by earliest expiry,
 * followed by new domains. Domains whose order is likely to fail come last, starting with those that
 * had the fewest attempts.
 */
export function byUrgency(a: HostState, b: HostState): number {
  const failureRank = (state: HostState) => (state.isLikelyToFail ? 1 + (state.attempt?.count ?? 0) : 0)
  const endMsOf = (state: HostState) => state.certificate?.endsAtMs ?? Number.MAX_SAFE_INTEGER
  return failureRank(a) - failureRank(b) || endMsOf(a) - endMsOf(b)
}

export function isFailedChallenge(problem: OrderProblem | undefined): boolean {
  return problem?.code === 'acme-challenge' || problem?.code === 'acme-blocked'
}

/**
 * Returns a number for comparing how far order attempts have progressed. It increases with each
 * attempt, and with each of an attempt's three steps: started, order created, failed.
 */
function rankAttemptProgress(attempt: OrderAttempt | undefined): number {
  if (attempt === undefined) return 0
  if (attempt.problem !== undefined) return 3 * attempt.count + 2
  return 3 * attempt.count + (attempt.order === undefined ? 0 : 1)
}
