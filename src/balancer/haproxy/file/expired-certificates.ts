/**
 * HAProxy chooses a certificate by its names, key type and position, even if it has expired. So when a certificate of
 * the user's and one that Muster has ordered share a domain, HAProxy must not have the expired one of the two. Pure.
 */
import type { Attachment, Attachments, Certificate } from './attachments.ts'

/** A certificate counts as expired this long before its end, so that it is replaced before a client rejects it. */
const MARGIN_MS = 60_000

/**
 * Replaces each expired certificate among the user's files by a valid ordered one that shares a domain with it.
 * A former replacement is undone if it no longer applies.
 */
export function withReplacements(files: Attachments, ordered: Attachments, nowMs: number): Attachments {
  const replace = (file: Attachment): Attachment => {
    if (file.kind !== 'certificate') return file
    const original = file.replaces ?? file
    const replacement = findReplacement(original, ordered, nowMs)
    return replacement === undefined ? original : { ...replacement, replaces: original }
  }
  return new Map([...files].map(([path, file]) => [path, replace(file)]))
}

/** Returns a valid certificate that shares a domain with `file`. Undefined unless `file` is an expired certificate. */
export function findReplacement(
  file: Attachment | undefined,
  candidates: Attachments,
  nowMs: number,
): Certificate | undefined {
  if (file?.kind !== 'certificate' || !hasExpired(file, nowMs)) return undefined
  return [...candidates.values()].find(
    (other): other is Certificate =>
      other.kind === 'certificate' && isValid(other, nowMs) && shareDomain(file, other),
  )
}

/** Tells whether a file has an expired certificate, even if that has been replaced in HAProxy. */
export function hasExpired(file: Attachment, nowMs: number): boolean {
  const validity = file.kind === 'certificate' ? (file.replaces ?? file).validity : undefined
  return validity !== undefined && validity.endsAtMs <= nowMs + MARGIN_MS
}

function isValid(certificate: Certificate, nowMs: number): boolean {
  return (certificate.validity?.startsAtMs ?? Infinity) <= nowMs && !hasExpired(certificate, nowMs)
}

function shareDomain({ domains = [] }: Certificate, { domains: others = [] }: Certificate): boolean {
  return domains.some(domain => others.some(other => covers(domain, other) || covers(other, domain)))
}

function covers(pattern: string, domain: string): boolean {
  return pattern === domain || pattern === domain.replace(/^[^.]+/, '*')
}
