import { expect, test } from 'vitest'
import { toBucket, countUpTo, computePercentiles } from './histogram.ts'
import { Series } from './series.ts'

/** @param responsesAt Returns the response times in the given second, in milliseconds. */
function timesAfter(seconds: number, responsesAt: (second: number) => number[]) {
  const series = new Series()
  for (let second = 1; second <= seconds; second++) {
    const responses = responsesAt(second).map(ms => ({
      ms,
      bucket: toBucket(ms),
      weight: 1,
    }))
    series.addResponses(second * 1_000, responses)
  }
  const window = series.recentResponseTimes(seconds * 1_000)
  return (
    window && {
      ...computePercentiles(window.times),
      responses: countUpTo(window.times),
      windowMs: window.windowMs,
    }
  )
}

test("a busy site's response times are based on the last 10 s", () => {
  const times = timesAfter(60, second => Array(20).fill(second > 50 ? 100 : 5))
  expect(times).toEqual({ medianMs: 99, p95Ms: 99, responses: 200, windowMs: 10_000 })
})

test("a quiet site's response times are based on its last 50 responses, ignoring those older than an hour", () => {
  expect(timesAfter(1_000, second => (second % 10 === 0 ? [100] : []))).toMatchObject({
    responses: 50,
    windowMs: 490_000,
  })
  expect(timesAfter(3_602, second => (second === 1 ? [100] : []))).toBeUndefined()
})
