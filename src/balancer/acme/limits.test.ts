import { expect, test } from 'vitest'
import { type CertificateCandidate, Limits } from './limits.ts'

const MINUTE = 60_000
const HOUR = 3_600_000
const NOW = 1e12
const LETS_ENCRYPT = 'https://acme-v02.api.letsencrypt.org/directory'

const applicant = (host: string, more: Partial<CertificateCandidate> = {}) => ({
  host,
  domain: host,
  isRenewal: false,
  isLikelyToFail: false,
  ...more,
})
const many = (count: number, more: Partial<CertificateCandidate> = {}) =>
  Array.from({ length: count }, (_, index) => applicant(`n${index}.test`, more))

test('of 500 new domains, 300 are ordered immediately, and the rest at one every 36 s', () => {
  const waits = new Limits(LETS_ENCRYPT).predictWaits(many(500), NOW)
  expect([waits.size, waits.get('n300.test'), waits.get('n499.test')?.untilMs]).toEqual([
    200,
    { limit: 'orders', untilMs: NOW + 36_000 },
    NOW + 2 * HOUR,
  ])
})

test('the 51st subdomain of a domain waits 202 minutes, but does not delay renewals or other domains', () => {
  const domain = 'shop.test'
  const queue = [
    ...many(400, { domain }),
    applicant('old', { domain, isRenewal: true }),
    applicant('other'),
  ]
  const waits = new Limits(LETS_ENCRYPT).predictWaits(queue, NOW)
  expect(waits.size).toBe(350)
  expect(waits.get('n50.test')).toEqual({ limit: 'domain', untilMs: NOW + 201.6 * MINUTE })
})

test('misconfigured domains leave 250 orders available for the other domains', () => {
  const limits = new Limits(LETS_ENCRYPT)
  for (const wrong of many(100, { isLikelyToFail: true }))
    if (limits.findLongestWait(wrong, NOW) === undefined) limits.takeToken('orders', wrong, NOW)
  expect(limits.predictWaits(many(251), NOW).size).toBe(1)
})

test.for([
  ['failures', 12 * MINUTE],
  ['name', 33.6 * HOUR],
] as const)(
  'the "%s" limit of five also applies to a renewal, even on another load balancer with a different clock',
  ([limit, waitMs]) => {
    const own = new Limits(LETS_ENCRYPT)
    const other = new Limits(LETS_ENCRYPT)
    const name = applicant('shop.test', { isRenewal: true })
    for (let count = 0; count < 5; count++) own.takeToken(limit, name, NOW)
    other.merge(own.toJSON(), HOUR)
    expect(other.findLongestWait(name, NOW + HOUR)).toEqual({ limit, untilMs: NOW + HOUR + waitMs })
  },
)

test("an authority other than Let's Encrypt has no rate limits, except for the delays that it requests", () => {
  const limits = new Limits('https://ca.internal/directory')
  expect(limits.predictWaits(many(500), NOW).size).toBe(0)
  limits.pause('orders', applicant('shop.test'), NOW + HOUR)
  expect(limits.predictWaits([...many(500), applicant('old', { isRenewal: true })], NOW).size).toBe(500)
})

test('setting the clock back by a year blocks orders only until one token is refilled', () => {
  const limits = new Limits(LETS_ENCRYPT)
  limits.takeToken('orders', applicant('shop.test'), NOW + 365 * 24 * HOUR)
  limits.prune(NOW)
  expect(limits.findLongestWait(applicant('other.test'), NOW)?.untilMs).toBe(NOW + 36_000)
})
