import * as z from 'zod'
import { boolean, type Infer, integer, isoTime, number, text, texts, Why } from './common.ts'

export const CertificateReport = z.object({
  name: text.describe("A host name of `tls.hosts`, or the path of the user's own file."),
  until: isoTime.optional().describe('The end of its validity. Absent: there is no certificate yet.'),
  renewal: isoTime
    .optional()
    .describe("The time at which Muster renews it. Absent for the user's own files."),
  isPending: boolean.describe('True while Muster tries to get a newer one, or the first one.'),
  balancers: texts.describe('The balancers that have this certificate.'),
  reason: text,
  why: Why.describe('`reason` as a code. Its `also` says why there is no newer certificate.'),
})
export type CertificateReport = Infer<typeof CertificateReport>

const Attempt = z.object({
  authority: text.describe("The URL of the authority's directory."),
  replaces: text.optional().describe('The fingerprint of the certificate that is to be replaced.'),
  count: integer.describe('The first attempt is 1.'),
  by: text.describe('The name of the balancer.'),
  atMs: number.describe('The time at which the attempt began, or failed.'),
  hadFailedSelfCheck: boolean,
  order: z
    .object({ url: text, key: text })
    .optional()
    .describe('The order at the authority, and the private key for it.'),
  problem: Why.optional(),
  retryAfterMs: number.optional().describe('The pause that the authority has demanded.'),
})

export const SharedCertificates = z
  .object({
    node: text.describe('The sender.'),
    nowMs: number.describe("The sender's clock."),
    ordering: text.describe('The host name for which the sender orders now, or wants to.').optional(),
    hosts: z.array(
      z.object({
        host: text,
        pem: text.optional().describe('The certificate with its private key.'),
        inForce: text
          .optional()
          .describe("The fingerprint of the certificate that the sender's HAProxy has."),
        attempt: Attempt.optional().describe('The last attempt to get a certificate.'),
      }),
    ),
  })
  .partial()
  .describe('The certificates that other balancers may copy. Empty if the node is not a balancer.')
export type SharedCertificates = Infer<typeof SharedCertificates>
