import { X509Certificate } from 'node:crypto'
import { expect, test } from 'vitest'
import type { Certificate } from './certificate.ts'
import { type RenewalCheck, RenewalSchedule } from './renewal.ts'
import { readRenewalId } from './renewal-id.ts'

const MINUTE = 60_000
const HOUR = 3_600_000
const DAY = 86_400_000

/** Its fingerprint selects the middle of a window. */
const CERTIFICATE: Certificate = {
  pem: '',
  authority: 'https://authority',
  fingerprint: '80:00:00',
  startsAtMs: 0,
  endsAtMs: 80 * DAY,
  renewAtMs: 50 * DAY,
  renewalId: 'a.b',
}
const TEMPORARY = { kind: 'failed', reason: '', isTemporary: true } as const
const PERMANENT = { kind: 'failed', reason: '', isTemporary: false } as const

function windowOf(startDays: number, endDays: number, retryAfterMs?: number): RenewalCheck {
  return { kind: 'window', window: { startMs: startDays * DAY, endMs: endDays * DAY }, retryAfterMs }
}

function scheduleAfter(checks: readonly RenewalCheck[], obtainedAtMs?: number): RenewalSchedule {
  const schedule = new RenewalSchedule(CERTIFICATE, obtainedAtMs)
  for (const check of checks) schedule.recordCheck(check, 0)
  return schedule
}

test.for<[string, RenewalCheck[], number]>([
  ['by its lifetime if the authority has no renewal information', [{ kind: 'unsupported' }], 50],
  ['by its lifetime if the request fails', [PERMANENT], 50],
  ['in an earlier window', [windowOf(10, 12)], 11],
  ['in a later window', [windowOf(54, 56)], 55],
  ['in the newest window', [windowOf(10, 12), windowOf(20, 22)], 21],
  ['in the last known window if a later request fails', [windowOf(10, 12), TEMPORARY], 11],
  ['in the first three quarters of its lifetime if the window is wider', [windowOf(40, 80)], 50],
  ['after three quarters of its lifetime if the window is even later', [windowOf(100, 102)], 60],
])('a certificate is renewed %s (C8)', ([, checks, days]) => {
  expect(scheduleAfter(checks).renewAtMs / DAY).toBeCloseTo(days, 2)
})

test('an authority that reports every certificate as due gets at most one order per hour (C8)', () => {
  expect(scheduleAfter([windowOf(-2, -1)], 5 * DAY).renewAtMs).toBe(5 * DAY + HOUR)
})

test.for<[string, RenewalCheck[], number]>([
  ['as Retry-After says', [windowOf(1, 2, 2 * HOUR)], 2 * HOUR],
  ['after a minute if Retry-After is shorter', [windowOf(1, 2, 1_000)], MINUTE],
  ['after a day if Retry-After is longer', [windowOf(1, 2, 30 * DAY)], DAY],
  ['after 6 hours without Retry-After', [windowOf(1, 2)], 6 * HOUR],
  ['after 6 hours if it had no renewal information', [{ kind: 'unsupported' }], 6 * HOUR],
  ['after 6 hours if the error is permanent', [PERMANENT], 6 * HOUR],
  ['after 4 minutes on the third temporary error', [TEMPORARY, TEMPORARY, TEMPORARY], 4 * MINUTE],
  ['after 6 hours if temporary errors persist', Array(20).fill(TEMPORARY), 6 * HOUR],
  ['as Retry-After says in an error', [{ ...TEMPORARY, retryAfterMs: HOUR }], HOUR],
])('the authority is asked again %s (C8)', ([, checks, pauseMs]) => {
  const schedule = scheduleAfter(checks)
  expect([schedule.needsCheck(pauseMs - 1), schedule.needsCheck(pauseMs)]).toEqual([false, true])
})

test('the authority is not asked about an expired certificate', () => {
  expect(scheduleAfter([]).needsCheck(CERTIFICATE.endsAtMs)).toBe(false)
})

test('setting the clock back delays the next request by at most a day', () => {
  const schedule = scheduleAfter([])
  schedule.recordCheck(windowOf(1, 2), 365 * DAY)
  schedule.clampFutureTimes(0)
  expect(schedule.needsCheck(DAY)).toBe(true)
})

test('the example certificate in appendix A of RFC 9773 gets the ID that the RFC gives', () => {
  const example = `MIIBQzCB66ADAgECAgUAh2VDITAKBggqhkjOPQQDAjAVMRMwEQYDVQQDEwpFeGFt
    cGxlIENBMCIYDzAwMDEwMTAxMDAwMDAwWhgPMDAwMTAxMDEwMDAwMDBaMBYxFDAS
    BgNVBAMTC2V4YW1wbGUuY29tMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEeBZu
    7cbpAYNXZLbbh8rNIzuOoqOOtmxA1v7cRm//AwyMwWxyHz4zfwmBhcSrf47NUAFf
    qzLQ2PPQxdTXREYEnKMjMCEwHwYDVR0jBBgwFoAUaYhba4dGQEHhs3uEe6CuLN4B
    yNQwCgYIKoZIzj0EAwIDRwAwRAIge09+S5TZAlw5tgtiVvuERV6cT4mfutXIlwTb
    +FYN/8oCIClDsqBklhB9KAelFiYt9+6FDj3z4KGVelYM5MdsO3pK`
  expect(readRenewalId(new X509Certificate(Buffer.from(example, 'base64')))).toBe(
    'aYhba4dGQEHhs3uEe6CuLN4ByNQ.AIdlQyE',
  )
})
