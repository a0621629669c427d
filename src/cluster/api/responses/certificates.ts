import * as z from 'zod'
import { boolean, type Infer, isoTime, text, texts, Why } from './common.ts'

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
