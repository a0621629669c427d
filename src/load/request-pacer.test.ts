import { expect, test } from 'vitest'
import { RequestPacer } from './request-pacer.ts'

test('the rate does not depend on the tick interval, and at most one second of a stall is made up afterward', () => {
  const pace = new RequestPacer(333, 0)
  let sent = 0
  for (let ms = 0; ms <= 10_000; ms += 7) sent += pace.takeDueRequests(ms)
  expect(sent).toBe(Math.floor((9996 * 333) / 1000))
  expect(pace.takeDueRequests(9996 + 60_000)).toBeLessThanOrEqual(334)
  expect(pace.takeDueRequests(0)).toBe(0)
})

test('a factor scales the rate up or down', () => {
  const pace = new RequestPacer(10, 0)
  expect([
    pace.takeDueRequests(1000, 8),
    pace.takeDueRequests(2000, 0),
    pace.takeDueRequests(3000),
  ]).toEqual([80, 0, 10])
})
