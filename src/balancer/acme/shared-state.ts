/** The certificate data that load balancers save and exchange. It contains private keys. */
import * as z from 'zod'
import { PEM_BYTES_MAX } from './certificate.ts'
import { limitsSchema } from './limits.ts'
import { problemSchema } from './problem.ts'

/** The last attempt to get a certificate for one host name. */
export const attemptSchema = z.object({
  /** The URL of the certificate authority's ACME directory. */
  authority: z.string().max(1_000),
  /** The fingerprint of the certificate that is to be replaced. */
  replaces: z.string().max(100).optional(),
  /**
   * The number of this attempt, starting at 1. The count restarts after a success, or when the
   * certificate authority changes.
   */
  count: z.int().min(1),
  /** The name of the load balancer that made the attempt. */
  by: z.string().max(128),
  /**
   * The time at which the attempt began or, if it failed, the time of the failure. In milliseconds
   * since the Unix epoch.
   */
  atMs: z.number(),
  /** True if the self-check had failed before this attempt. */
  hadFailedSelfCheck: z.boolean(),
  /** True if an operator asked for the renewal, so that it continues although it isn't due. */
  isRequested: z.boolean().optional(),
  /**
   * The order's URL at the certificate authority, and the private key for its certificate. The next
   * attempt resumes this order.
   */
  order: z.object({ url: z.string().max(1_000), key: z.string().max(1_000) }).optional(),
  /**
   * The reason why the attempt failed. Undefined while the attempt is running, or if its agent stopped
   * before it finished.
   */
  problem: problemSchema.optional(),
  /** The delay that the certificate authority required with `Retry-After`. */
  retryAfterMs: z.number().min(0).optional(),
})
export type OrderAttempt = z.output<typeof attemptSchema>

const sharedHostSchema = z.object({
  host: z.string(),
  /** The short fingerprint (see `toShortFingerprint`) of the sender's newest certificate. */
  id: z.string().max(100).optional(),
  /**
   * The PEM contents of the sender's newest certificate. Omitted if the receiver already knows the
   * certificate.
   */
  pem: z.string().max(PEM_BYTES_MAX).optional(),
  /** The fingerprint of the certificate that the sender's HAProxy serves. */
  active: z.string().max(100).optional(),
  // Ignore an attempt that doesn't parse. A newer version of Muster may send unknown problem codes, but
  // its certificates are still usable.
  attempt: attemptSchema.optional().catch(undefined),
})
/** The certificate and the last order attempt that one load balancer has for one host name. */
export type SharedHost = z.output<typeof sharedHostSchema>

export const sharedStateSchema = z.object({
  /**
   * The name of the load balancer that responded. The receiver checks that this is the load balancer
   * that it asked. Otherwise, a malicious member without the balancer key could pose as a load balancer
   * by forwarding the request to a real one, or even back to its sender.
   */
  node: z.string(),
  /**
   * The sender's wall clock time. The receiver uses it to convert the times of order attempts to its
   * own clock.
   */
  nowMs: z.number(),
  /** The host name for which the sender is ordering a certificate, or is about to. */
  ordering: z.string().optional(),
  hosts: z.array(sharedHostSchema).max(10_000),
  limits: limitsSchema.optional().catch(undefined),
})
export type AcmeState = z.output<typeof sharedStateSchema>

/**
 * The response to `POST /internal/certificates`. It is empty if the load balancer has no certificates
 * to share.
 */
export const SharedCertificates = sharedStateSchema.partial()
