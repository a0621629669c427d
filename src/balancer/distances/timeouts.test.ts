import { expect, test } from 'vitest'
import { chooseConnectMs, fitTimeouts } from './timeouts.ts'

test.each([
  [0.2, 250],
  [120, 250],
  [130, 500],
  [300, 1_000],
  [700, 2_000],
  [5_000, 2_000],
])('a round trip of %d ms gets a connect timeout of %d ms', (roundTripMs, connectMs) => {
  expect(chooseConnectMs(roundTripMs)).toBe(connectMs)
})

test('at any distance, a jitter of 15 percent changes the timeout at most once after the first choice', () => {
  for (let meanMs = 1; meanMs < 950; meanMs++) {
    const chosen = [chooseConnectMs(0.85 * meanMs)]
    for (const share of [1.15, 0.85, 1, 1.15, 0.85])
      chosen.push(chooseConnectMs(share * meanMs, chosen.at(-1)))
    expect(new Set(chosen.slice(1)).size).toBe(1)
  }
})

test('the timeout returns to the default when the servers are near again', () => {
  expect(chooseConnectMs(1, 2_000)).toBe(250)
})

test('a timeout that the user has written stays as it is', () => {
  const pool = { timeouts: { connect: 250 }, check: { timeout: 500 } }
  expect(fitTimeouts(pool, 1_000, setting => setting === 'timeouts.connect')).toEqual({
    timeouts: { connect: 250 },
    check: { timeout: 2_000 },
  })
  expect(fitTimeouts(pool, 1_000, setting => setting === 'check.timeout')).toEqual({
    timeouts: { connect: 1_000 },
    check: { timeout: 500 },
  })
})
