import * as z from 'zod'
import { MusterError } from '../../base/tools/index.ts'
import type { PauseScope } from './limits.ts'

const DETAIL_LENGTH_MAX = 500

/** The reason why a host name didn't get a new certificate. */
export const problemSchema = z.object({
  code: z.enum([
    // The self-check failed.
    'acme-no-address',
    'acme-no-response',
    'acme-wrong-response',
    // The order failed.
    'acme-unreachable',
    'acme-refused',
    'acme-challenge',
    'acme-blocked',
    'acme-bad-response',
    'acme-ca-file',
    'acme-hook',
    'acme-clock',
    // This load balancer cannot save or load a certificate.
    'acme-disk',
    'acme-not-loaded',
  ]),
  /**
   * The error message from the operating system, the certificate authority or the hook. For
   * `acme-clock`, this is the certificate authority's current time.
   */
  detail: z.string().max(DETAIL_LENGTH_MAX),
  /** The IP address that the host name resolves to. */
  ip: z.string().max(64).optional(),
})
export type OrderProblem = z.output<typeof problemSchema>

/** The result of a self-check. `ip` is the address that responded correctly. */
export interface SelfCheck {
  readonly problem?: OrderProblem | undefined
  readonly ip?: string | undefined
  /** The addresses that didn't respond at all. */
  readonly silent?: readonly string[] | undefined
}

/** A problem as it is reported. `by` names the load balancer that had the problem. */
export type ReportedProblem = OrderProblem & Pick<SelfCheck, 'silent'> & { readonly by: string }

/**
 * Creates a problem, shortening `detail` to a single line of limited length because a certificate
 * authority can send arbitrary text.
 */
export function makeProblem(code: OrderProblem['code'], detail: string, ip?: string): OrderProblem {
  return { code, detail: detail.replace(/\s+/g, ' ').trim().slice(0, DETAIL_LENGTH_MAX), ip }
}

/** A certificate order failed. The order may still be open at the certificate authority. */
export class OrderError extends MusterError {
  readonly code = 'ACME_ORDER'
  readonly problem: OrderProblem
  /** The delay that the certificate authority requires before the next attempt. */
  readonly retryAfterMs: number | undefined
  /** The HTTP status with which the certificate authority rejected a request. */
  readonly status: number | undefined
  /** Which other orders also have to wait for `retryAfterMs`. */
  scope: PauseScope | undefined

  constructor(
    code: OrderProblem['code'],
    detail: string,
    options: {
      readonly retryAfterMs?: number | undefined
      readonly status?: number
      readonly scope?: PauseScope | undefined
      readonly cause?: unknown
    } = {},
  ) {
    super(detail, options)
    this.problem = makeProblem(code, detail)
    this.retryAfterMs = options.retryAfterMs
    this.status = options.status
    this.scope = options.scope
  }
}
