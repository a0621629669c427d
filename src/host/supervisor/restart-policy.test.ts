import { expect, test } from 'vitest'
import { seededRandom } from '../../base/tools/index.ts'
import { RestartPolicy } from './restart-policy.ts'

const settings = { min: 100, max: 30_000, stable: 10_000, quarantine_after: 12 }

test('each unstable run doubles the restart delay up to the maximum, with up to 25 % subtracted as jitter', () => {
  const policy = new RestartPolicy(settings, seededRandom(1))
  for (let failures = 1; failures < settings.quarantine_after; failures++) {
    const full = Math.min(30_000, 100 * 2 ** (failures - 1))
    const delayMs = policy.recordExitAndGetDelayMs(50)
    expect(delayMs).toBeLessThanOrEqual(full)
    expect(delayMs).toBeGreaterThanOrEqual(full * 0.75 - 1)
  }
  expect(policy.recordExitAndGetDelayMs(50)).toBeUndefined()
})

test('a service that exits after a stable run gets the shortest delay, and the exit does not count toward quarantine', () => {
  const policy = new RestartPolicy({ ...settings, quarantine_after: 2 }, seededRandom(1))
  for (let i = 0; i < 3; i++) {
    expect(policy.recordExitAndGetDelayMs(0)).toBeLessThanOrEqual(100)
    expect(policy.recordExitAndGetDelayMs(10_000)).toBeLessThanOrEqual(100)
  }
  expect([policy.recordExitAndGetDelayMs(0), policy.recordExitAndGetDelayMs(0)]).toEqual([
    expect.any(Number),
    undefined,
  ])
})

test('with quarantine disabled, a service keeps being restarted after the maximum delay', () => {
  const policy = new RestartPolicy({ ...settings, quarantine_after: 0 }, seededRandom(1))
  for (let i = 0; i < 1100; i++) policy.recordExitAndGetDelayMs(0) // 2 ** 1100 overflows to Infinity
  const delayMs = policy.recordExitAndGetDelayMs(0)
  expect(delayMs).toBeLessThanOrEqual(30_000)
  expect(delayMs).toBeGreaterThanOrEqual(22_500)
})
