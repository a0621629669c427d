import { expect, test } from 'vitest'
import { rateBefore } from '../../src/operator/dashboard/rate-before.ts'

const rateAfter = (...rates: number[]) => {
  const points = rates.map((requests, index) => ({
    atMs: index * 10_000,
    requests,
    failed: 0,
    clientErrors: 0,
    waiting: 0,
  }))
  return rateBefore({ points, stepMs: 10_000 }, rates.length * 10_000 - 5_000)
}

test('the rate before an alert is that of the traffic, also if it has just begun, or has already sunk', () => {
  expect(rateAfter(0, 0, 0, 0, 0, 0, 25, 50, 20)).toBe(50)
  expect(rateAfter(50, 50, 50, 50, 50, 9, 9, 9, 9)).toBe(50)
  expect(rateAfter(0, 0, 0)).toBe(0)
  expect(rateAfter(50)).toBeUndefined()
})
