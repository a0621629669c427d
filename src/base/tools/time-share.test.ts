import { expect, test } from 'vitest'
import { systemClock } from './clock.ts'
import { TimeShare } from './time-share.ts'

test('a task can run for one second without a pause, and is then limited to 5 % of the time', () => {
  let nowMs = 0
  const share = new TimeShare({ ...systemClock, nowMs: () => nowMs })
  const work = (times: number) => {
    for (let done = 0; done < times; done++) {
      share.runAndChargeTime(() => (nowMs += 10))
      nowMs += share.pauseMs
    }
  }
  work(100)
  expect(nowMs).toBe(1_000)
  work(1_000)
  expect(11_000 / nowMs).toBeCloseTo(0.055, 2)
})
