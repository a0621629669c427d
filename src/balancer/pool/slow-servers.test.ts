import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { SlowServers, type SpeedSample, computeScaledWeights } from './slow-servers.ts'

let nowMs = 0
const later = () => (nowMs += 5_000)

/**
 * Takes `times + 1` samples of one pool's servers. Each server gets `perLook` requests between two
 * samples.
 */
function looks(slow: SlowServers, times: number, responsesMs: readonly number[], perLook = 100): void {
  for (let look = 0; look <= times; look++)
    slow.addSamples(
      responsesMs.map(
        (responseMs, i): SpeedSample => ({
          key: `s${i}`,
          pool: 'web',
          responseMs,
          requests: look === 0 ? 0 : perLook,
        }),
      ),
      later(),
    )
}

const sharesOf = (slow: SlowServers, count: number) =>
  Array.from({ length: count }, (_, i) => slow.trafficShareOf(`s${i}`))

test('a server that is three times slower than the others gets half of its usual traffic, and later a quarter', () => {
  const slow = new SlowServers()
  looks(slow, 2, [10, 12, 11, 200])
  expect(sharesOf(slow, 4)).toEqual([1, 1, 1, 1])
  looks(slow, 1, [10, 12, 11, 200])
  expect(sharesOf(slow, 4)).toEqual([1, 1, 1, 0.5])
  looks(slow, 3, [10, 12, 11, 200])
  looks(slow, 9, [10, 12, 11, 200])
  expect(sharesOf(slow, 4)).toEqual([1, 1, 1, 0.25])
  looks(slow, 6, [10, 12, 11, 12])
  expect(sharesOf(slow, 4)).toEqual([1, 1, 1, 1])
})

test('slow servers keep their traffic if the difference is small, there are few requests, or the pool is small', () => {
  const cases: readonly (readonly [readonly number[], number])[] = [
    [[1, 1, 1, 40], 100],
    [[10, 500], 100],
    [[10, 10, 10, 500], 3],
  ]
  for (const [responsesMs, perLook] of cases) {
    const slow = new SlowServers()
    looks(slow, 9, responsesMs, perLook)
    expect(sharesOf(slow, responsesMs.length)).toEqual(responsesMs.map(() => 1))
  }
  const many = new SlowServers()
  looks(many, 20, [10, 10, 10, 500, 500])
  expect(sharesOf(many, 5).filter(share => share < 1).length).toBe(1)
})

test('a slow server gets its full share back when it is fast again, or when only two servers are left', () => {
  const look = (slow: SlowServers, times: number, responsesMs: readonly number[]) => {
    for (let i = 0; i < times; i++) {
      const samples = responsesMs.map((responseMs, at) => ({
        responseMs,
        requests: Math.round(30 * slow.trafficShareOf(`s${at}`)),
      }))
      slow.addSamples(
        samples.map((sample, at) => ({ ...sample, key: `s${at}`, pool: 'web' })),
        later(),
      )
    }
  }
  const slow = new SlowServers()
  look(slow, 12, [10, 12, 11, 400])
  expect(sharesOf(slow, 4)).toEqual([1, 1, 1, 0.25])
  look(slow, 20, [10, 12, 11, 12])
  expect(sharesOf(slow, 4)).toEqual([1, 1, 1, 1])
  const shrunk = new SlowServers()
  look(shrunk, 12, [400, 12, 11])
  expect(sharesOf(shrunk, 2)).toEqual([0.25, 1])
  look(shrunk, 1, [400, 12])
  expect(sharesOf(shrunk, 2)).toEqual([1, 1])
})

test('weights are whole numbers up to 256, and do not change while no server is slow', async () => {
  const server = fc.record({
    weight: fc.integer({ min: 0, max: 256 }),
    share: fc.constantFrom(1, 1, 0.5, 0.25),
  })
  await fc.assert(
    fc.property(fc.array(server, { minLength: 1, maxLength: 20 }), servers => {
      const weights = computeScaledWeights(servers)
      for (const [i, weight] of weights.entries()) {
        expect(Number.isInteger(weight) && weight <= 256).toBe(true)
        expect(weight === 0).toBe(servers[i]?.weight === 0)
      }
      if (servers.every(({ share }) => share === 1))
        expect(weights).toEqual(servers.map(({ weight }) => weight))
    }),
  )
  expect(
    computeScaledWeights([1, 1, 1].map((weight, i) => ({ weight, share: i === 0 ? 0.5 : 1 }))),
  ).toEqual([4, 8, 8])
})

test('a server that is fast again keeps its traffic, even though its long-term average is still high', () => {
  const slow = new SlowServers()
  const samples = [20, 20, 200].map((responseMs, i) => ({
    key: `s${i}`,
    pool: 'web',
    responseMs,
    recentMs: 25,
    requests: 100,
  }))
  for (let look = 0; look < 10; look++) slow.addSamples(samples, later())
  expect(sharesOf(slow, 3)).toEqual([1, 1, 1])
})
