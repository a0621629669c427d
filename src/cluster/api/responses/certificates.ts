import * as z from 'zod'
import { boolean, type Infer, isoTime, text, texts, Why } from './common.ts'

export const CertificateReport = z.object({
  name: text.describe(
    'A domain from `tls.hosts`, or the path of a certificate file that you supplied.',
  ),
  until: isoTime
    .optional()
    .describe('When the certificate expires. Absent if there is no certificate yet.'),
  renewal: isoTime
    .optional()
    .describe(
      'When Muster will renew the certificate. Absent for certificate files that you supplied.',
    ),
  isPending: boolean.describe('True while Muster is trying to obtain or renew the certificate.'),
  balancers: texts.describe('The load balancers that have this certificate.'),
  reason: text,
  why: Why.describe(
    'The machine-readable form of `reason`. Its `also` field explains why there is no newer certificate.',
  ),
})
export type CertificateReport = Infer<typeof CertificateReport>
