import { expect, test } from 'vitest'
import { Guards } from './guards.ts'
import { NO_TRAFFIC } from './outliers.ts'
import type { Server } from './server.ts'

test('a server that goes down three times in a minute pauses for 10 s, then longer, up to 5 minutes', () => {
  const guards = new Guards()
  for (const atMs of [0, 20_000]) guards.recordFailure('a', atMs)
  expect(guards.pauseUntilMs('a', 20_000)).toBeUndefined()
  guards.recordFailure('a', 40_000)
  expect(guards.pauseUntilMs('a', 40_000)).toBe(50_000)
  expect(guards.pauseUntilMs('a', 50_000)).toBeUndefined()
  guards.recordFailure('b', 40_000)
  guards.forget('b')
  const pauses = [60_000, 90_000, 140_000, 230_000, 400_000].map(atMs => {
    guards.recordFailure('a', atMs)
    return (guards.pauseUntilMs('a', atMs) ?? 0) - atMs
  })
  expect(pauses).toEqual([20_000, 40_000, 80_000, 160_000, 300_000])
})

test('a server that rarely goes down gets no pause, and ten good minutes reset its pauses', () => {
  const guards = new Guards()
  for (const atMs of [0, 40_000, 80_000, 120_000]) guards.recordFailure('a', atMs)
  expect(guards.pauseUntilMs('a', 120_000)).toBeUndefined()
  guards.recordFailure('a', 121_000)
  expect(guards.pauseUntilMs('a', 121_000)).toBe(131_000)
  guards.recordFailure('a', 121_000 + 10 * 60_000 + 1)
  expect(guards.pauseUntilMs('a', 121_000 + 10 * 60_000 + 1)).toBeUndefined()
})

test("a server's pause does not affect others, and at most 4,096 servers are stored", () => {
  const guards = new Guards()
  for (let times = 0; times < 3; times++) guards.recordFailure('a', times)
  expect(guards.pauseUntilMs('b', 3)).toBeUndefined()
  for (let i = 0; i < 5_000; i++) guards.recordFailure(`x${i}`, 10)
  expect(guards.pauseUntilMs('a', 10)).toBeUndefined()
})

test.each([
  ['is silent if no server answers its probe', [], ['silent pool']],
  ['is not silent if its servers answer their probes, as with long polls', ['a', 'b'], []],
  ['is not silent if one server answers its probe', ['a'], ['outlier']],
])('a pool whose requests wait for 5 s %s', (_, answering, expected) => {
  const guards = new Guards()
  const decision = { targetState: 'ready', reason: { code: 'announced' } }
  const servers = ['a', 'b'].map(
    key => ({ key, wanted: { pool: 'web', name: key }, decision, observed: {} }) as Server,
  )
  const settings = { outliers: { checkMs: 500, serverMs: 60_000 } }
  for (let second = 1; second <= 5; second++) {
    const traffic = new Map(
      servers.map(({ key }) => [key, { ...NO_TRAFFIC, requests: 1, open: second }]),
    )
    guards.sample(servers, { traffic, checking: new Set() }, () => settings, second * 1_000)
    for (const key of answering) guards.outliersOf('web')?.recordProbe(key, false, second * 1_000)
  }
  expect(guards.reports(servers).map(({ guard }) => guard)).toEqual(expected)
})
