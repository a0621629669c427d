import { expect, test } from 'vitest'
import { seededRandom } from '../../base/tools/index.ts'
import { ServiceCore, type ServiceEffect } from './service-core.ts'
import { makeServiceSpec, type ServiceSpec } from './spec.ts'

function coreOf(spec: Partial<ServiceSpec> = {}): ServiceCore {
  return new ServiceCore(makeServiceSpec('web', ['web'], spec), seededRandom(1))
}

const ready = { tcp: 1, timeout: 60_000 }
const stop = { signal: 'SIGUSR1', timeout: 3000, drain: 4000, silent: 'proceed' } as const
const kinds = (effects: ServiceEffect[]) =>
  effects.map(effect => effect.kind).filter(kind => kind !== 'report')

test('a service without a readiness probe is ready as soon as it runs', () => {
  const core = coreOf()
  expect(kinds(core.start())).toEqual(['spawn'])
  core.spawned(0)
  expect(core.state).toBe('ready')
})

test('a service is probed immediately, again after 10 ms, and then at intervals that grow to 100 ms', () => {
  const core = coreOf({ ready })
  core.start()
  expect(kinds(core.spawned(0))).toEqual(['probe'])
  const gaps: number[] = []
  for (let nowMs = 0, i = 0; i < 14; i++) {
    core.probed('refused', nowMs)
    const dueMs = core.nextTickMs() as number
    expect(kinds(core.tick(dueMs))).toEqual(['probe'])
    gaps.push(dueMs - nowMs)
    nowMs = dueMs
  }
  expect(gaps[0]).toBe(10)
  expect(gaps.at(-1)).toBe(100)
  core.probed(undefined, 2000)
  expect(core.state).toBe('ready')
  expect(core.nextTickMs()).toBeUndefined()
})

test("a service that is not ready in time is restarted, and the reason includes the probe's result", () => {
  const core = coreOf({ ready: { ...ready, timeout: 500 } })
  core.start()
  core.spawned(0)
  core.probed('connection refused', 490)
  expect(core.tick(500)).toContainEqual({ kind: 'signal', signal: 'SIGTERM', to: 'main' })
  core.exited({ code: 'killed', signal: 'SIGTERM' }, 510)
  expect(core.state).toBe('backoff')
  expect(core.reason).toEqual({
    code: 'ready-timeout',
    timeoutMs: 500,
    problem: 'connection refused',
    also: { code: 'ready-more-time' },
  })
})

test('an adopted service that was ready before is not restarted for responding slowly', () => {
  const core = coreOf({ ready: { ...ready, timeout: 500 } })
  core.adopted(0, true, false)
  core.probed('timeout', 400)
  core.tick(600)
  expect(core.state).toBe('starting')
  core.probed(undefined, 700)
  expect(core.state).toBe('ready')
})

test('a service is first drained, then gets its stop signal, and then all its processes are killed', () => {
  const core = coreOf({ stop })
  core.start()
  core.spawned(0)
  expect(kinds(core.stop(100, { drain: true }))).toEqual(['drain'])
  expect(core.drained(900)).toEqual([{ kind: 'signal', signal: 'SIGUSR1', to: 'main' }])
  expect(core.tick(3899)).toEqual([])
  expect(core.tick(3900)).toEqual([{ kind: 'signal', signal: 'SIGKILL', to: 'all' }])
  core.exited({ code: 'killed', signal: 'SIGKILL' }, 3901)
  expect([core.state, core.reason]).toEqual(['stopped', { code: 'stop-timeout', timeoutMs: 3000 }])
})

test('a service is stopped on time even if its drain never finishes', () => {
  const core = coreOf({ stop })
  core.start()
  core.spawned(0)
  core.stop(100, { drain: true })
  expect(core.tick(10_099)).toEqual([]) // 4 s for the drain, plus 6 s for requests in flight
  expect(core.tick(10_200)).toEqual([{ kind: 'signal', signal: 'SIGUSR1', to: 'main' }])
  expect(core.nextTickMs()).toBe(13_100)
  expect(core.tick(13_100)).toEqual([{ kind: 'signal', signal: 'SIGKILL', to: 'all' }])
})

test('a second stop without a drain aborts the drain, and can shorten the timeout', () => {
  const core = coreOf()
  core.start()
  core.spawned(0)
  core.stop(0, { drain: true })
  expect(kinds(core.stop(10))).toEqual(['signal'])
  expect(core.drained(20)).toEqual([])
  core.stop(30, { timeoutMs: 0 })
  expect(core.nextTickMs()).toBe(30)
})

test('a second stop with a drain does not change the first one', () => {
  const core = coreOf({ stop })
  core.start()
  core.spawned(0)
  core.stop(0, { drain: true })
  expect(core.stop(10, { drain: true })).toEqual([])
  expect(kinds(core.drained(900))).toEqual(['signal'])
  expect(core.stop(1000, { drain: true, timeoutMs: 0 })).toEqual([])
  expect(core.nextTickMs()).toBe(3900)
  core.exited({ code: 'killed', signal: 'SIGTERM' }, 1100)
  expect(core.state).toBe('stopped')
})

test('a service that is stopped while starting gets the stop signal as soon as it is running', () => {
  const core = coreOf()
  core.start()
  core.stop(0, { timeoutMs: 0 })
  expect(kinds(core.spawned(1))).toEqual(['signal'])
  expect(core.nextTickMs()).toBe(1)
  core.exited({ code: 'killed', signal: 'SIGTERM' }, 2)
  expect(core.state).toBe('stopped')
})

test('a crash an hour after earlier crashes does not count toward a crash loop', () => {
  const core = coreOf()
  core.start()
  let nowMs = 0
  const recent = [60_000, 60_000, 3_600_000].map(runMs => {
    core.spawned(nowMs)
    core.exited({ code: 'exited', status: 3 }, nowMs + runMs)
    nowMs = core.nextTickMs() as number
    core.tick(nowMs)
    return core.recentRestarts
  })
  expect([recent, core.restarts]).toEqual([[1, 2, 1], 3])
})

test('a service that keeps failing is quarantined, and stopping and starting it resets the failure count', () => {
  const core = coreOf({ restart: { min: 100, max: 30_000, stable: 10_000, quarantine_after: 3 } })
  core.start()
  for (let nowMs = 0; core.state !== 'quarantined'; nowMs = core.nextTickMs() ?? nowMs) {
    core.tick(nowMs)
    core.spawned(nowMs)
    core.exited({ code: 'exited', status: 3 }, nowMs + 1)
  }
  expect([core.restarts, core.reason, core.nextTickMs()]).toEqual([
    2,
    { code: 'exited', status: 3 },
    undefined,
  ])
  core.stop(9000)
  expect(kinds(core.start())).toEqual(['spawn'])
  core.spawned(9001)
  core.exited({ code: 'exited', status: 3 }, 9002)
  expect(core.state).toBe('backoff') // not quarantined: this is the first failure again
})

test('an adopted service whose settings changed stays ready, because the new probe does not apply to it', () => {
  const core = coreOf({ ready })
  expect(kinds(core.adopted(0, true, true))).toEqual([])
  expect([core.state, core.nextTickMs()]).toEqual(['ready', undefined])
})

test('killing a hung service is not blamed on stop.timeout', () => {
  const core = coreOf({ stop })
  core.start()
  core.spawned(0)
  core.stop(0, { mayHang: true })
  core.tick(stop.timeout)
  core.exited({ code: 'killed', signal: 'SIGKILL' }, stop.timeout)
  expect(core.reason).toEqual({ code: 'killed', signal: 'SIGKILL' })
})

test('a service in a crash loop starts at most once a second, whatever its settings say', () => {
  const core = coreOf({ restart: { min: 1, max: 1, stable: 0, quarantine_after: 0 } })
  core.start()
  for (let nowMs = 0; nowMs < 60_000;) {
    core.spawned(nowMs)
    core.exited({ code: 'exited', status: 1 }, nowMs)
    nowMs = core.nextTickMs() as number
    core.tick(nowMs)
  }
  expect(core.restarts).toBe(90)
})
