import { expect, test } from 'vitest'
import { OutlierDetection } from './outlier-detection.ts'
import { NO_TRAFFIC } from './outliers.ts'
import type { Server } from './server.ts'

test('a server that goes down three times in a minute is ejected for 10 s, then for longer each time, up to 5 minutes', () => {
  const outlierDetection = new OutlierDetection()
  for (const atMs of [0, 20_000]) outlierDetection.recordFailure('a', atMs)
  expect(outlierDetection.ejectedUntilMs('a', 20_000)).toBeUndefined()
  outlierDetection.recordFailure('a', 40_000)
  expect(outlierDetection.ejectedUntilMs('a', 40_000)).toBe(50_000)
  expect(outlierDetection.ejectedUntilMs('a', 50_000)).toBeUndefined()
  outlierDetection.recordFailure('b', 40_000)
  outlierDetection.forget('b')
  const pauses = [60_000, 90_000, 140_000, 230_000, 400_000].map(atMs => {
    outlierDetection.recordFailure('a', atMs)
    return (outlierDetection.ejectedUntilMs('a', atMs) ?? 0) - atMs
  })
  expect(pauses).toEqual([20_000, 40_000, 80_000, 160_000, 300_000])
})

test("a server that rarely goes down isn't ejected, and ten minutes without a failure reset its history", () => {
  const outlierDetection = new OutlierDetection()
  for (const atMs of [0, 40_000, 80_000, 120_000]) outlierDetection.recordFailure('a', atMs)
  expect(outlierDetection.ejectedUntilMs('a', 120_000)).toBeUndefined()
  outlierDetection.recordFailure('a', 121_000)
  expect(outlierDetection.ejectedUntilMs('a', 121_000)).toBe(131_000)
  outlierDetection.recordFailure('a', 121_000 + 10 * 60_000 + 1)
  expect(outlierDetection.ejectedUntilMs('a', 121_000 + 10 * 60_000 + 1)).toBeUndefined()
})

test("ejecting a server doesn't affect other servers, and at most 4,096 servers are tracked", () => {
  const outlierDetection = new OutlierDetection()
  for (let times = 0; times < 3; times++) outlierDetection.recordFailure('a', times)
  expect(outlierDetection.ejectedUntilMs('b', 3)).toBeUndefined()
  for (let i = 0; i < 5_000; i++) outlierDetection.recordFailure(`x${i}`, 10)
  expect(outlierDetection.ejectedUntilMs('a', 10)).toBeUndefined()
})

test.each([
  ['is silent if no server answers its probe', [], ['silent pool']],
  ['is not silent if its servers answer their probes, as with long polls', ['a', 'b'], []],
  ['is not silent if one server answers its probe', ['a'], ['outlier']],
])('a pool whose requests have been waiting for 5 s %s', (_, answering, expected) => {
  const outlierDetection = new OutlierDetection()
  const decision = { targetState: 'ready', reason: { code: 'announced' } }
  const servers = ['a', 'b'].map(
    key => ({ key, wanted: { pool: 'web', name: key }, decision, observed: {} }) as Server,
  )
  const settings = { outliers: { checkMs: 500, serverMs: 60_000 } }
  for (let second = 1; second <= 5; second++) {
    const traffic = new Map(
      servers.map(({ key }) => [key, { ...NO_TRAFFIC, requests: 1, open: second }]),
    )
    outlierDetection.evaluateServers(
      servers,
      { traffic, checking: new Set() },
      () => settings,
      second * 1_000,
    )
    for (const key of answering)
      outlierDetection.outliersOf('web')?.recordProbe(key, false, second * 1_000)
  }
  expect(outlierDetection.listDetections(servers).map(({ detector }) => detector)).toEqual(expected)
})
