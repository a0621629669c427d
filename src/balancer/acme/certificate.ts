import { createPrivateKey, X509Certificate } from 'node:crypto'
import { readRenewalId } from './renewal-id.ts'

/** A certificate for one host name. Times are in milliseconds since the Unix epoch. */
export interface Certificate {
  /**
   * The contents of the PEM file for HAProxy: the certificate, its chain and its private key. A comment
   * on the first line names the `authority`.
   */
  readonly pem: string
  /** The URL of the certificate authority's ACME directory. */
  readonly authority: string
  readonly fingerprint: string
  readonly startsAtMs: number
  readonly endsAtMs: number
  /** When to renew, unless the certificate authority suggests a time (see `RenewalSchedule`). */
  readonly renewAtMs: number
  /** Identifies the certificate in requests for renewal information, and in the order that replaces it. */
  readonly renewalId: string | undefined
}

const SHORT_LIFETIME_MS = 10 * 86_400_000

/** The maximum size of a certificate's PEM file. HAProxy's socket doesn't accept a larger file. */
export const PEM_BYTES_MAX = 16_000

/**
 * Returns the contents of a certificate's PEM file: a comment that names the certificate authority,
 * then the chain, then the private key.
 */
export function formatCertificatePem(authority: string, chain: string, key: string): string {
  return `# authority: ${authority}\n${chain.trim()}\n${key.trim()}\n`
}

/**
 * Parses the contents of a certificate's PEM file.
 * @returns Undefined unless `pem` contains the authority comment, a certificate for `host`, and the
 *   matching private key.
 */
export function readCertificate(host: string, pem: string): Certificate | undefined {
  const [, authority] = /^# authority: (\S+)\n/.exec(pem) ?? []
  const leaf = parseLeafCertificate(pem)
  if (authority === undefined || leaf === undefined) return undefined
  if (leaf.subjectAltName?.split(', ').includes(`DNS:${host}`) !== true) return undefined
  const startsAtMs = Date.parse(leaf.validFrom)
  const endsAtMs = Date.parse(leaf.validTo)
  if (!(startsAtMs < endsAtMs)) return undefined
  const fingerprint = leaf.fingerprint256
  // Let's Encrypt's integration guide recommends renewing after two thirds of the lifetime, or after
  // half of a short one. The jitter makes that up to a tenth earlier.
  const validMs = endsAtMs - startsAtMs
  const share = validMs < SHORT_LIFETIME_MS ? 1 / 2 : 2 / 3
  const renewAtMs = Math.round(startsAtMs + validMs * share * (1 - deriveJitter(fingerprint) / 10))
  return {
    pem,
    authority,
    fingerprint,
    startsAtMs,
    endsAtMs,
    renewAtMs,
    renewalId: readRenewalId(leaf),
  }
}

/**
 * Returns a number from 0 to 1 that differs between certificates, but is the same on all load
 * balancers, so that they agree on the renewal time.
 */
export function deriveJitter(fingerprint: string): number {
  return Number.parseInt(fingerprint.slice(0, 5).replace(':', ''), 16) / 0xffff
}

/**
 * Returns the first certificate of a PEM file, or undefined if HAProxy wouldn't be able to load the
 * file.
 */
export function parseLeafCertificate(pem: string): X509Certificate | undefined {
  if (pem.length > PEM_BYTES_MAX) return undefined
  try {
    const [leaf] = parseCertificateChain(pem)
    return leaf?.checkPrivateKey(createPrivateKey(pem)) === true ? leaf : undefined
  } catch {
    return undefined
  }
}

/**
 * Returns true if the certificate has an unbroken chain of signatures to a trusted certificate
 * authority.
 * @param trusted The trusted certificates, as returned by `parseTrustedCertificates`.
 */
export function isSignedBy({ pem }: Certificate, trusted: readonly X509Certificate[]): boolean {
  const signs = (issuer: X509Certificate | undefined, certificate: X509Certificate) =>
    issuer?.ca === true && certificate.checkIssued(issuer) && certificate.verify(issuer.publicKey)
  try {
    const chain = parseCertificateChain(pem)
    for (const [index, certificate] of chain.entries()) {
      if (trusted.some(anchor => signs(anchor, certificate))) return true
      if (!signs(chain[index + 1], certificate)) return false
    }
    return false
  } catch {
    return false
  }
}

/**
 * Parses the certificates in PEM strings, skipping any string that is malformed. Parsing the public
 * root certificates takes 50 ms.
 */
export function parseTrustedCertificates(pems: readonly string[]): X509Certificate[] {
  return pems.flatMap(pem => {
    try {
      return parseCertificateChain(pem)
    } catch {
      return []
    }
  })
}

/**
 * Returns a shortened fingerprint of a certificate, so that the fingerprints for all domains fit into
 * one request.
 */
export function toShortFingerprint({ fingerprint }: Certificate): string {
  return fingerprint.replaceAll(':', '').slice(0, 16)
}

/**
 * Parses all the certificates in a PEM string.
 * @throws If a certificate is malformed.
 */
function parseCertificateChain(pem: string): X509Certificate[] {
  const blocks = pem.match(/-----BEGIN CERTIFICATE-----.*?(?:-----END CERTIFICATE-----|$)/gs) ?? []
  return blocks.map(block => new X509Certificate(block))
}

/**
 * Returns true if `other`, a certificate from another load balancer, should replace this load
 * balancer's certificate `own`. Given the same two certificates, all load balancers make the same
 * choice.
 */
export function shouldReplaceOwnCertificate(
  other: Certificate,
  own: Certificate | undefined,
  authority: string,
): boolean {
  // Without a certificate, this load balancer serves a placeholder certificate. Any real certificate is
  // better than that, even one from a different authority.
  if (own === undefined) return true
  if (other.authority !== authority) return false
  if (own.authority !== authority) return true
  if (other.startsAtMs !== own.startsAtMs) return other.startsAtMs > own.startsAtMs
  return other.fingerprint > own.fingerprint
}

export function lifetimeMs({ startsAtMs, endsAtMs }: Certificate): number {
  return endsAtMs - startsAtMs
}
