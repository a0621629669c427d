import { expect, test } from 'vitest'
import { emptyLocalReplicas, type LocalReplicas } from '../../cluster/tags/local-replicas.ts'
import type { ReplicaUsage } from './responses.ts'
import type { PoolCounts } from './own-counts.ts'
import { PoolScaler } from './pool-scaler.ts'
import { type ScaledPool, listScaledPools, type ScaledSettings } from './scaled-pools.ts'
import { recordTags } from '../../../test/simulator/record-tags.ts'

const WEB: ScaledSettings = { scale: null, max_connections: null, mode: 'http', sticky: null }
const NOTHING = { requests: 0, good: 0, lost: 0, inFlight: 0, excess: 0, queued: 0, tunnels: 0 }
const USAGE: ReplicaUsage = { downAfterMs: 20_000, measured: 1, cpu: 0, cpuWait: 0, backlog: 0 }

function host(
  name: string,
  local: Partial<LocalReplicas> = {},
  service = 'web',
  status: 'alive' | 'failed' = 'alive',
) {
  const tags = recordTags({
    replicas: {
      [service]: emptyLocalReplicas({
        min: 1,
        max: 12,
        pool: 'web',
        serving: 1,
        capacity: 5,
        ...local,
      }),
    },
  })
  return { name, status, tags }
}

function scalerOf(members = [host('a'), host('b')], settings = WEB): PoolScaler {
  return new PoolScaler(listScaledPools({ web: settings }, members)[0] as ScaledPool)
}

function run(
  scaler: PoolScaler,
  seconds: number,
  { ready = 2, ...counts }: Partial<PoolCounts & { ready: number }>,
  eachSecond: () => void = () => {},
) {
  for (let second = 0; second < seconds; second++) {
    eachSecond()
    scaler.step({ ...NOTHING, ...counts }, { ready, isDeploying: false })
  }
  return scaler.demand()
}

test('a load balancer scales only its own pools, and only services with a range of replicas', () => {
  const members = [host('a', { pool: 'other' }), host('b', { min: 3, max: 3 }, 'fixed')]
  expect(listScaledPools({ web: WEB }, members)).toEqual([])
})

test('a pool skips the scaling rule only after it has been idle at its minimum for a long time', () => {
  const scaler = scalerOf()
  run(scaler, 1, { ready: 1, requests: 1, good: 1 })
  expect(scaler.skipIdleSecond(1)).toBe(false)
  run(scaler, 40, { ready: 1 })
  expect([scaler.skipIdleSecond(1), scaler.skipIdleSecond(0)]).toEqual([true, false])
  scaler.raiseReplicasTo(3)
  expect(scaler.skipIdleSecond(1)).toBe(false)
})

test('the highest limits among live hosts apply, and those of failed hosts only if no host is alive', () => {
  const failed = host('c', { min: 9, max: 30 }, 'web', 'failed')
  const members = [host('a', { min: 3, max: 4 }), host('b'), failed]
  expect(listScaledPools({ web: WEB }, members)).toMatchObject([{ min: 3, max: 12 }])
  expect(listScaledPools({ web: WEB }, [failed])).toMatchObject([{ min: 9, max: 30 }])
})

test('two scale settings for the same pool raise an alert', () => {
  expect(scalerOf([host('a'), host('b', {}, 'api')]).alerts(10_000)).toEqual([
    { code: 'scale-conflict', pool: 'web', first: 'api', services: ['web'] },
  ])
  const scale = { min: 2, max: 2, down_after: 1_000, command: 'true', timeout: 1_000 }
  expect(scalerOf([host('a')], { ...WEB, scale }).alerts(10_000)).toEqual([
    { code: 'scale-conflict', pool: 'web', first: undefined, services: ['web'] },
  ])
})

test("concurrency defaults to the pool's max_connections", () => {
  const scaler = scalerOf(undefined, { ...WEB, max_connections: 10 })
  const demand = run(scaler, 20, { requests: 80, good: 80, inFlight: 16 })
  expect(demand).toMatchObject({ requestsPerSecond: 80, need: expect.closeTo(1.76) })
})

test('replicas on a host that reports no usage are assumed to be as busy as the others', () => {
  const scaler = scalerOf()
  const hear = () => scaler.recordUsage(new Map([['a', { ...USAGE, cpu: 0.5 }]]))
  expect(run(scaler, 20, { requests: 10, good: 10 }, hear)?.need).toBeCloseTo(1.1)
})

test('the hosts count as busy only if every host with spare capacity is busy', () => {
  const busy = { ...USAGE, cpu: 0.4, cpuWait: 0.6 }
  const alertsWith = (third: Partial<LocalReplicas>) => {
    const scaler = scalerOf([host('a'), host('b'), host('c', { serving: 0, ...third })])
    const hear = () => scaler.recordUsage(new Map(Object.entries({ a: busy, b: busy })))
    return run(scaler, 20, { requests: 10, good: 10, inFlight: 50 }, hear)?.alerts
  }
  expect(alertsWith({ capacity: 5 })).toEqual([])
  expect(alertsWith({ capacity: 0 })).toEqual(['hosts-busy'])
})

test("a member's replica count is adopted only once, so repeating it does not keep the count high", () => {
  const scaler = scalerOf()
  scaler.recordUsage(new Map([['a', USAGE]]))
  const echo = () => scaler.adoptReplicaCounts(new Map([['a', 8]]))
  expect(run(scaler, 19, {}, echo)?.wanted).toBe(8)
  expect(run(scaler, 2, {}, echo)?.wanted).toBe(1)
})

test('a waiting request wakes a sleeping pool immediately, without waiting for the next second', () => {
  const scaler = scalerOf([host('a', { min: 0, serving: 0 })])
  expect(run(scaler, 1, { ready: 0 })).toMatchObject({ wanted: 0, reason: { code: 'asleep' } })
  expect([scaler.scaleUpFromZero(), scaler.scaleUpFromZero()]).toEqual([true, false])
  expect(scaler.demand()).toMatchObject({ wanted: 1, reason: { code: 'woken' } })
  expect(run(scaler, 1, { ready: 0 })?.wanted).toBe(1)
})

test('requests wait while a replica of a pool with min: 0 is starting, but not once a start has failed', () => {
  const isStarting = (...locals: Partial<LocalReplicas>[]) =>
    scalerOf(locals.map((local, i) => host(`h${i}`, { min: 0, serving: 0, ...local }))).isStarting()
  expect(isStarting({ starting: 1 }, {})).toBe(true)
  expect(isStarting({}, {})).toBe(false)
  expect(isStarting({ failed: 1 }, { starting: 1 })).toBe(false)
})

test('requests wait for the first server from a scale command until scale.timeout expires', () => {
  const scale = { min: 0, max: 2, concurrency: 1, down_after: 600_000, timeout: 120_000 }
  const scaler = scalerOf([], { ...WEB, scale })
  run(scaler, 1, { ready: 0 })
  expect(scaler.isStarting()).toBe(false)
  scaler.scaleUpFromZero()
  run(scaler, 119, { ready: 0, inFlight: 1 })
  expect(scaler.isStarting()).toBe(true)
  run(scaler, 1, { ready: 0, inFlight: 1 })
  expect(scaler.isStarting()).toBe(false)
})

test('a pool with sticky sessions goes to sleep only after 30 minutes without requests', () => {
  const scaler = scalerOf([host('a', { min: 0 })], { ...WEB, sticky: { source: true } })
  expect(run(scaler, 1, { ready: 0 })?.wanted).toBe(0)
  run(scaler, 1, { ready: 1, requests: 1, good: 1 })
  expect(run(scaler, 29 * 60, { ready: 1 })).toMatchObject({ wanted: 1, reason: { fallsInMs: 60_000 } })
  expect(run(scaler, 60, { ready: 1 })?.wanted).toBe(0)
})
