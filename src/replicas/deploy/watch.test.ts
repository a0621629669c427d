import { expect, test } from 'vitest'
import { errorProblem } from './watch.ts'

const counts = (requests: number, errors5xx: number, otherRequests = 0, otherErrors5xx = 0) => ({
  requests,
  errors5xx,
  otherRequests,
  otherErrors5xx,
})

test('a new version is bad if it answers many more errors than the other servers', () => {
  const before = counts(1_000, 0, 3_000, 10)
  expect(errorProblem(before, counts(1_100, 20, 3_300, 10))).toMatch(/^20 of 100 requests/)
  expect(errorProblem(before, counts(1_100, 4, 3_300, 10))).toBeUndefined()
  expect(errorProblem(before, counts(1_100, 20, 3_300, 70))).toBeUndefined() // the others fail, too
})

test('a bad version is found even if HAProxy is reloaded meanwhile and counts from 0', () => {
  const before = counts(1_000, 0, 3_000, 10)
  expect(errorProblem(before, counts(100, 20, 300, 0))).toMatch(/^20 of 100 requests/)
})
