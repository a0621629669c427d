import { beforeEach, expect, test } from 'vitest'
import type { Clock } from './clock.ts'
import { TickTimer } from './tick-timer.ts'

let nowMs: number
let calls: number[]
let set: { readonly atMs: number; readonly fn: () => void } | undefined
const clock: Clock = {
  nowMs: () => nowMs,
  wallMs: () => nowMs,
  after(delayMs, fn) {
    const own = { atMs: nowMs + delayMs, fn }
    set = own
    return { cancel: () => (set = set === own ? undefined : set) }
  },
}
const tick = () => calls.push(nowMs)

/** Sets the clock to `timeMs` and fires the pending timer, which may have been due earlier. */
function at(timeMs: number): void {
  nowMs = timeMs
  const due = set
  set = undefined
  due?.fn()
}

beforeEach(() => {
  nowMs = 0
  calls = []
  set = undefined
})

test('the timer ticks once at the most recently scheduled time, and never after it was stopped', () => {
  const timer = new TickTimer(clock, tick)
  timer.schedule(100)
  timer.schedule(49.5)
  timer.schedule(undefined)
  expect(set?.atMs).toBe(50)
  at(50)
  expect([calls, set]).toEqual([[50], undefined])
  timer.schedule(300)
  timer.stop()
  timer.schedule(250)
  expect(set).toBeUndefined()
})

test('a late tick gets its extra delay even if the timer is rescheduled in the meantime', () => {
  const timer = new TickTimer(clock, tick, { lateAfterMs: 250, delayMs: 50 })
  timer.schedule(100)
  at(349)
  expect(calls).toEqual([349])
  timer.schedule(400)
  at(650)
  timer.schedule(660)
  expect([calls, set?.atMs]).toEqual([[349], 700])
  at(700)
  expect(calls).toEqual([349, 700])
  timer.schedule(710)
  expect(set?.atMs).toBe(710)
})
