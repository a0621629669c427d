/**
 * Decides when a certificate is renewed, following the certificate authority's renewal information
 * (ARI, RFC 9773). Does no I/O. Times are in milliseconds since the Unix epoch.
 */
import { backoffMs } from '../../base/tools/index.ts'
import { type Certificate, deriveJitter, lifetimeMs } from './certificate.ts'

const MINUTE = 60_000
const HOUR = 3_600_000

/** The limits for `Retry-After`, and the interval without that header (RFC 9773, section 4.3). */
const CHECK_INTERVAL_MS = { min: MINUTE, usual: 6 * HOUR, max: 24 * HOUR }
const ERROR_BACKOFF = { minMs: CHECK_INTERVAL_MS.min, maxMs: CHECK_INTERVAL_MS.usual }
/**
 * A certificate is renewed after this share of its lifetime even if the window is later, so that there
 * is time to repair a failing renewal.
 */
const LIFETIME_SHARE_MAX = 3 / 4
/**
 * How long a newly obtained certificate is kept, whatever the window says. An authority that reports
 * every certificate as due would otherwise cause an endless series of orders.
 */
const KEEP_NEW_MS = HOUR

/** The period in which the certificate authority wants a certificate to be renewed. */
export interface RenewalWindow {
  readonly startMs: number
  readonly endMs: number
}

/** The outcome of asking the certificate authority for one certificate's renewal information. */
export type RenewalCheck = { readonly retryAfterMs?: number | undefined } & (
  | {
      readonly kind: 'window'
      readonly window: RenewalWindow
      readonly explanation?: string | undefined
    }
  /** The authority doesn't offer renewal information. */
  | { readonly kind: 'unsupported' }
  | { readonly kind: 'failed'; readonly reason: string; readonly isTemporary: boolean }
)

/**
 * The renewal time of one certificate. It is neither saved nor shared, because every load balancer can
 * ask the certificate authority, and derives the same time from the same window.
 */
export class RenewalSchedule {
  readonly certificate: Certificate
  #obtainedAtMs: number
  #window: RenewalWindow | undefined
  #nextCheckMs = -Infinity
  /** The number of temporary errors in a row. */
  #errors = 0

  /** @param obtainedAtMs When the certificate was ordered or copied. Omit it for a saved certificate. */
  constructor(certificate: Certificate, obtainedAtMs = -Infinity) {
    this.certificate = certificate
    this.#obtainedAtMs = obtainedAtMs
  }

  /** A time in the last known window or, without one, the time that follows from the lifetime. */
  get renewAtMs(): number {
    const { certificate } = this
    if (this.#window === undefined) return certificate.renewAtMs
    const latestMs = certificate.startsAtMs + lifetimeMs(certificate) * LIFETIME_SHARE_MAX
    const { startMs } = this.#window
    const endMs = Math.min(this.#window.endMs, latestMs)
    const chosenMs = startMs + Math.max(0, endMs - startMs) * deriveJitter(certificate.fingerprint)
    const earliestMs = this.#obtainedAtMs + Math.min(KEEP_NEW_MS, lifetimeMs(certificate) / 2)
    return Math.round(Math.min(Math.max(chosenMs, earliestMs), latestMs))
  }

  needsCheck(nowMs: number): boolean {
    const { renewalId, endsAtMs } = this.certificate
    return renewalId !== undefined && nowMs >= this.#nextCheckMs && nowMs < endsAtMs
  }

  /** Schedules the next check. After a failed check, the last known window still applies. */
  recordCheck(check: RenewalCheck, nowMs: number): void {
    if (check.kind === 'window') this.#window = check.window
    const isTemporary = check.kind === 'failed' && check.isTemporary
    const { min, usual, max } = CHECK_INTERVAL_MS
    const pauseMs = isTemporary
      ? Math.max(backoffMs(ERROR_BACKOFF, this.#errors), check.retryAfterMs ?? 0)
      : (check.retryAfterMs ?? usual)
    this.#errors = isTemporary ? this.#errors + 1 : 0
    this.#nextCheckMs = nowMs + Math.min(Math.max(pauseMs, min), max)
  }

  /** Corrects the times that are too far in the future because the clock was set back. */
  clampFutureTimes(nowMs: number): void {
    this.#obtainedAtMs = Math.min(this.#obtainedAtMs, nowMs)
    this.#nextCheckMs = Math.min(this.#nextCheckMs, nowMs + CHECK_INTERVAL_MS.max)
  }
}
