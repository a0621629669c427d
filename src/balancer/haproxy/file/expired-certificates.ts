/**
 * Keeps HAProxy from serving an expired certificate when a valid one is available. HAProxy chooses a
 * certificate by its domains, key type and position, even if it has expired. So if a user's certificate
 * and an ACME certificate cover the same domain and one of them has expired, the expired one must not
 * be loaded. The functions in this file do no I/O.
 */
import type { Attachment, Attachments, Certificate } from './attachments.ts'

/**
 * A certificate is treated as expired this long before it actually expires, so that it is replaced
 * before any client rejects it.
 */
const MARGIN_MS = 60_000

/**
 * Replaces each expired certificate in the user's files with a valid ACME certificate that shares a
 * domain with it. An earlier replacement is undone if it no longer applies.
 */
export function replaceExpiredCertificates(
  files: Attachments,
  acmeCertificates: Attachments,
  nowMs: number,
): Attachments {
  const replace = (file: Attachment): Attachment => {
    if (file.kind !== 'certificate') return file
    const original = file.replaces ?? file
    const replacement = findReplacementCertificate(original, acmeCertificates, nowMs)
    return replacement === undefined ? original : { ...replacement, replaces: original }
  }
  return new Map([...files].map(([path, file]) => [path, replace(file)]))
}

/**
 * Finds a valid certificate that shares a domain with `file`. Returns undefined if there is none, or if
 * `file` isn't an expired certificate.
 */
export function findReplacementCertificate(
  file: Attachment | undefined,
  candidates: Attachments,
  nowMs: number,
): Certificate | undefined {
  if (file?.kind !== 'certificate' || !hasExpired(file, nowMs)) return undefined
  return [...candidates.values()].find(
    (other): other is Certificate =>
      other.kind === 'certificate' &&
      isWithinValidityPeriod(other, nowMs) &&
      haveCommonDomain(file, other),
  )
}

/**
 * Returns true if a file contains an expired certificate, even if HAProxy was given a replacement for
 * it.
 */
export function hasExpired(file: Attachment, nowMs: number): boolean {
  const validity = file.kind === 'certificate' ? (file.replaces ?? file).validity : undefined
  return validity !== undefined && validity.endsAtMs <= nowMs + MARGIN_MS
}

function isWithinValidityPeriod(certificate: Certificate, nowMs: number): boolean {
  return (certificate.validity?.startsAtMs ?? Infinity) <= nowMs && !hasExpired(certificate, nowMs)
}

function haveCommonDomain(
  { domains = [] }: Certificate,
  { domains: others = [] }: Certificate,
): boolean {
  return domains.some(domain =>
    others.some(other => coversDomain(domain, other) || coversDomain(other, domain)),
  )
}

function coversDomain(pattern: string, domain: string): boolean {
  return pattern === domain || pattern === domain.replace(/^[^.]+/, '*')
}
