import { expect, test } from 'vitest'
import { poolsOf, settingsOf } from '../../../test/support/balancer-settings.ts'
import { computeMaxconn } from './plan/layout.ts'
import { buildHaproxySpec } from './start.ts'

test('maxconn reserves a file descriptor for each health check, and defaults to at most 10,000', () => {
  for (const [descriptors, checks] of [
    [20_000, 6_000],
    [20_000, 20],
    [4_096, 1_000],
    [1_024, 300],
    [1_048_576, 40_000],
  ] as const)
    expect(2 * computeMaxconn(descriptors, checks) + checks + 60).toBeLessThanOrEqual(descriptors)
  expect(computeMaxconn(20_000, 6_000)).toBeGreaterThan(5_000)
  expect(computeMaxconn(1_048_576, 40_000)).toBe(10_000)
  expect(computeMaxconn(4_096, 41)).toBe(computeMaxconn(4_096, 60))
  expect(computeMaxconn(1_048_576, 20, 20)).toBe(20)
  expect(computeMaxconn(1_048_576, 20, 100_000)).toBe(100_000)
  expect(computeMaxconn(4_096, 20, 100_000)).toBe(computeMaxconn(4_096, 20))
})

test("HAProxy's stop timeout is long enough for the slowest server to respond", () => {
  const config = {
    ...settingsOf({ pools: { web: {}, slow: { timeouts: { server: '2m' } } } }),
    configPath: '/c',
    runDir: '/r',
    node: { name: 'lb', ip: '10.0.0.1' },
  }
  expect(buildHaproxySpec(config, 'haproxy').stopTimeoutMs).toBeGreaterThanOrEqual(125_000)
  expect(
    buildHaproxySpec({ ...config, pools: poolsOf({ web: {} }) }, 'haproxy').stopTimeoutMs,
  ).toBeGreaterThanOrEqual(35_000)
})
