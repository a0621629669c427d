import { expect, test } from 'vitest'
import type { Certificate } from './attachments.ts'
import { replaceExpiredCertificates } from './expired-certificates.ts'

const DAY_MS = 86_400_000

function certificate(domain: string, endsAtMs: number): Certificate {
  const validity = { startsAtMs: -90 * DAY_MS, endsAtMs }
  return { kind: 'certificate', fingerprint: '', pem: '', domains: [domain], validity }
}

test.each([
  ['a.org', -DAY_MS, 'a.org', DAY_MS, 'ordered'],
  ['a.org', 30_000, 'a.org', DAY_MS, 'ordered'],
  ['*.a.org', -DAY_MS, 'www.a.org', DAY_MS, 'ordered'],
  ['www.a.org', -DAY_MS, '*.a.org', DAY_MS, 'ordered'],
  ['a.org', -DAY_MS, '*.a.org', DAY_MS, 'own'],
  ['a.org', DAY_MS, 'a.org', 2 * DAY_MS, 'own'],
  ['a.org', -2 * DAY_MS, 'a.org', -DAY_MS, 'own'],
])(
  'with the user\'s certificate for %s (%i ms left) and an ordered one for %s (%i ms left), HAProxy gets the "%s" one',
  (ownDomain, ownEndMs, orderedDomain, orderedEndMs, expected) => {
    const own = certificate(ownDomain, ownEndMs)
    const ordered = certificate(orderedDomain, orderedEndMs)
    const files = replaceExpiredCertificates(
      new Map([['/own', own]]),
      new Map([['/ordered', ordered]]),
      0,
    )
    expect(files.get('/own')).toEqual(expected === 'own' ? own : { ...ordered, replaces: own })
    expect(replaceExpiredCertificates(files, new Map(), 0).get('/own')).toBe(own)
  },
)
