/**
 * Obtains certificates from a certificate authority with ACME (RFC 8555), and renews them. The load
 * balancers of a cluster share their certificates, so that only one load balancer orders each
 * certificate. This module writes files for HAProxy, but doesn't depend on HAProxy or Serf. See
 * docs/decisions/0014 for the reasons.
 */
export { Certificates, type CertificateStatus } from './drivers/certificates.ts'
export {
  CertificateFiles,
  createPlaceholderPem,
  type HaproxyTexts,
} from './drivers/certificate-files.ts'
