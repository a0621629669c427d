import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import type { RunReport } from '../../cluster/api/index.ts'
import {
  decideRun,
  findFaultToRaise,
  type Host,
  type ScheduleState,
  findRunToPublish,
  TURN_MS,
  type ScheduleView,
} from './rule.ts'

const MINUTE = 60_000
const HOUR = 60 * MINUTE
const DAY = 24 * HOUR
/** A time at which the daily schedule is due. */
const DUE = 20_000 * DAY
const every = (periodMs: number) => (ms: number) => (Math.floor(ms / periodMs) + 1) * periodMs
const daily = every(DAY)
const WAITING: ScheduleState = { settledMs: DUE - HOUR }

function host(name: string, more: Partial<Host> = {}): Host {
  return { name, isAlive: true, canRun: true, nextMs: DUE, startMs: 0, ...more }
}

function view(self: string, wallMs: number, more: Partial<ScheduleView> = {}): ScheduleView {
  return { self, wallMs, hosts: [host('a'), host('b')], entry: undefined, ...more }
}

function run(startMs: number, more: Partial<RunReport> = {}): RunReport {
  return { host: 'a', state: 'running', startMs, ...more }
}

const done = (startMs: number, endMs = startMs + 1) =>
  run(startMs, { state: 'done', endMs, successMs: endMs })
const starts = (seen: ScheduleView, memory = WAITING) => decideRun(memory, seen, daily).mustStart

test('the first host starts a run when it is due, and the second host one turn later unless it has heard of that run', () => {
  expect([DUE - 1, DUE].map(ms => starts(view('a', ms)))).toEqual([false, true])
  expect([DUE, DUE + TURN_MS].map(ms => starts(view('b', ms)))).toEqual([false, true])
  expect(starts(view('b', DUE + TURN_MS, { entry: run(DUE) }))).toBe(false)
})

test.each([{ isAlive: false }, { canRun: false }])('a host with %j does not get a turn', state => {
  const hosts = [host('a', state), host('b')]
  expect(starts(view('b', DUE, { hosts }))).toBe(true)
  expect(starts(view('a', DUE + MINUTE, { hosts }))).toBe(false)
})

test("a run that is due during another run is skipped, even if that run ends before the second host's turn", () => {
  const running = decideRun(WAITING, view('b', DUE + TURN_MS, { entry: run(DUE - DAY) }), daily)
  expect(running).toMatchObject({ dueMs: DUE + DAY, memory: { fault: { kind: 'overlap', atMs: DUE } } })
  const ended = view('b', DUE + TURN_MS, { entry: done(DUE - DAY, DUE + 1) })
  expect(decideRun(WAITING, ended, daily)).toMatchObject({
    dueMs: DUE + DAY,
    memory: { fault: undefined },
  })
})

test("no new run starts during a run that is only known from its host's record", () => {
  expect(starts(view('a', DUE, { hosts: [host('a'), host('b', { startMs: DUE - DAY })] }))).toBe(false)
})

test('a run whose host died counts as failed, and is not repeated until it is next due', () => {
  const hosts = [host('a', { isAlive: false, startMs: DUE }), host('b')]
  const seen = view('b', DUE + MINUTE, { hosts, entry: run(DUE) })
  const { memory, dueMs } = decideRun(WAITING, seen, daily)
  expect(dueMs).toBe(DUE + DAY)
  expect(findFaultToRaise(seen, memory)).toMatchObject({ kind: 'failed', host: 'a' })
  expect(starts({ ...seen, wallMs: DUE + DAY }, memory)).toBe(true)
})

test('after downtime, a run still starts if it is less than an hour late, and is otherwise reported as missed', () => {
  expect(starts(view('a', DUE + 59 * MINUTE))).toBe(true)
  expect(decideRun(WAITING, view('a', DUE + 61 * MINUTE), daily)).toMatchObject({
    dueMs: DUE + DAY,
    memory: { fault: { kind: 'missed', atMs: DUE } },
  })
  const ranElsewhere = view('b', DUE + 9 * DAY + 2 * HOUR, { entry: done(DUE + 9 * DAY) })
  expect(decideRun(WAITING, ranElsewhere, daily).memory.fault).toBeUndefined()
})

test('a fault stays active during the next run, and is cleared when that run succeeds', () => {
  const failed = run(DUE, { state: 'failed', endMs: DUE + 1 })
  let memory = WAITING
  const faults = [failed, run(DUE + DAY), done(DUE + DAY)].map(entry => {
    memory = decideRun(memory, view('b', entry.startMs + MINUTE, { entry }), daily).memory
    return memory.fault?.kind
  })
  expect(faults).toEqual(['failed', 'failed', undefined])
})

test('a failed run is reported only by its own host, as long as that host is alive', () => {
  const memory: ScheduleState = { ...WAITING, fault: { kind: 'failed', atMs: DUE, host: 'a' } }
  expect(['a', 'b'].map(self => findFaultToRaise(view(self, DUE), memory)?.kind)).toEqual([
    'failed',
    undefined,
  ])
})

test("a load balancer reports a run that was missed because the service's only host is dead", () => {
  const hosts = [host('a', { isAlive: false })]
  const faultAt = (ms: number) => findFaultToRaise(view('lb', ms, { hosts }), undefined)
  expect([DUE, DUE + 2 * MINUTE].map(faultAt)).toEqual([undefined, { kind: 'missed', atMs: DUE }])
})

test('a clock that jumps back does not repeat a run, and a clock that was years ahead does not stop the schedule', () => {
  expect(starts(view('a', DUE), { settledMs: DUE + HOUR })).toBe(false)
  const ahead = { settledMs: DUE + 900 * DAY, ended: done(DUE + 900 * DAY) }
  expect(decideRun(ahead, view('a', DUE - HOUR), daily)).toMatchObject({ dueMs: DUE, mustStart: false })
})

test('a forged run in the future neither suppresses a run nor clears a fault', () => {
  expect(starts(view('a', DUE, { entry: done(DUE + DAY) }))).toBe(true)
  const entry = { ...done(DUE - DAY), successMs: DUE + DAY }
  const memory: ScheduleState = { ...WAITING, fault: { kind: 'missed', atMs: DUE - DAY } }
  expect(decideRun(memory, view('a', DUE - 1, { entry }), daily).memory.fault).toBeDefined()
})

test('no sequence of forged entries can start two runs for the same scheduled time', async () => {
  const time = fc.integer({ min: DUE - HOUR, max: DUE + HOUR })
  const state = fc.constantFrom('running', 'done', 'failed')
  const entry = fc.record({ host: fc.constantFrom('a', 'b', 'c'), state, startMs: time, endMs: time })
  const steps = fc.array(
    fc.tuple(fc.integer({ min: -MINUTE, max: 2 * MINUTE }), fc.option(entry, { nil: undefined })),
  )
  await fc.assert(
    fc.property(steps, all => {
      let [memory, wallMs]: [ScheduleState, number] = [{ settledMs: DUE }, DUE]
      const minutes: number[] = []
      for (const [stepMs, entry] of all) {
        wallMs += stepMs
        const decision = decideRun(memory, view('a', wallMs, { entry }), every(MINUTE))
        memory = decision.mustStart ? { ...decision.memory, ended: done(wallMs) } : decision.memory
        if (decision.mustStart) minutes.push(Math.floor(wallMs / MINUTE))
      }
      expect(minutes).toEqual([...new Set(minutes)])
    }),
  )
})

test('a run recorded by a clock that was ahead does not replace the runs of other hosts', () => {
  const seen = view('a', DUE + MINUTE, { entry: run(DUE, { host: 'b' }) })
  expect(findRunToPublish(seen, { ...WAITING, ended: done(DUE + 2 * HOUR) })).toBeUndefined()
  expect(findRunToPublish(seen, { ...WAITING, ended: done(DUE + 1) })).toEqual(done(DUE + 1))
})
