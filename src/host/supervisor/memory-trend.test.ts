import { expect, test } from 'vitest'
import { MemoryTrend } from './memory-trend.ts'

/** Returns the second at which each verdict begins, for a limit of 100. */
function verdicts(bytesAt: (second: number) => number, isAdopted = false) {
  const trend = new MemoryTrend(isAdopted)
  const all = Array.from({ length: 100 }, (_, second) =>
    trend.add({ atMs: second * 1_000, bytes: bytesAt(second) }, 100),
  )
  return all.flatMap((verdict, second) => (verdict === all[second - 1] ? [] : `${second} ${verdict}`))
}

test('an instance with a slow leak is replaced at 90 % of its limit, and one with a fast leak in time to start another', () => {
  expect(verdicts(second => 60 + second / 2)).toEqual(['0 fits', '60 near-limit'])
  expect(verdicts(second => 25 + 5 * second)).toEqual(['0 fits', '10 near-limit'])
})

test('an application that warms up, or gets one large request, is not replaced', () => {
  expect(verdicts(second => Math.min(74, 10 + 8 * second))).toEqual(['0 fits'])
  expect(verdicts(second => (second < 20 ? 40 : 85))).toEqual(['0 fits'])
})

test('a new instance that is near its limit right away counts as too large until it shrinks', () => {
  expect(verdicts(second => (second < 2 ? 50 : 150))).toEqual(['0 fits', '2 too-large'])
  expect(verdicts(second => (second < 9 ? 95 : 50))).toEqual(['0 too-large', '9 fits'])
})

test('an instance that is too large is replaced if it grows again after settling, or keeps growing after a minute', () => {
  expect(verdicts(second => 95 + Math.max(0, second - 20))).toEqual(['0 too-large', '45 near-limit'])
  expect(verdicts(second => 100 + 2 * second)).toEqual(['0 too-large', '88 near-limit'])
})

test('an application that takes long to load and then needs far more than its limit is not replaced', () => {
  expect(verdicts(second => Math.min(900, 100 + 20 * second) + (second > 70 ? 90 : 0))).toEqual([
    '0 too-large',
  ])
})

test('an instance adopted from a previous agent is not treated as new', () => {
  expect(verdicts(() => 95, true)).toEqual(['0 near-limit'])
})
