/** Tests how a whole simulated cluster reacts to individual events. All times are virtual. */
import { expect, test } from 'vitest'
import { Fleet } from './fleet.ts'
import type { FleetConfig, Service } from './parts.ts'

const START_MS = 1_000
/** A simulated start takes up to 30 % longer than the mean. */
const START_MS_MAX = 1.3 * START_MS
/** How long a host listens to the cluster after booting, before it starts replicas. */
const SETTLE_MS = 3_000

/** Returns a fleet that runs the service `web` and has reached a steady state. */
function fleetOf(hosts: number, web: Partial<Service>, config: Partial<FleetConfig> = {}): Fleet {
  const fleet = new Fleet({
    seed: 1,
    hosts,
    balancers: 1,
    hasBalancersOnHosts: false,
    services: [{ name: 'web', pool: 'web', min: 3, max: 60, perHost: 200, ...web }],
    startMs: START_MS,
    loss: 0,
    sendsDirectly: true,
    trustsGossip: false,
    ...config,
  })
  fleet.clock.advance(60_000)
  expect(fleet.isExact()).toBe(true)
  return fleet
}

const spreadOf = (fleet: Fleet) => fleet.hosts.map(host => host.replicas.of('web').length)
const msUntilExact = (fleet: Fleet) => fleet.cluster.runUntil(() => fleet.isExact(), 120_000, 10)

/** Runs the fleet for `forMs`, and returns how much each counter increased. */
function countsDuring(fleet: Fleet, forMs: number): Fleet['counts'] {
  const before = { ...fleet.counts }
  fleet.clock.advance(forMs)
  const grown = Object.entries(fleet.counts).map(([key, count]) => [
    key,
    count - before[key as keyof typeof before],
  ])
  return Object.fromEntries(grown)
}

test('replicas are spread evenly over the hosts, and nothing changes in the steady state', () => {
  const fleet = fleetOf(4, { min: 8 })

  expect(spreadOf(fleet)).toEqual([2, 2, 2, 2])
  expect(countsDuring(fleet, 600_000)).toEqual({
    starts: 0,
    stops: 0,
    moves: 0,
    drains: 0,
    tagChanges: 0,
  })
})

test.each([
  { hosts: 3, balancers: 1, hasBalancersOnHosts: false },
  { hosts: 2, balancers: 2, hasBalancersOnHosts: true },
])('after a power loss, the replacements start within 2 s: %o', ({ hosts, ...config }) => {
  const fleet = fleetOf(hosts, { min: 6 }, config)

  fleet.machine('m1').switchOff()

  expect(countsDuring(fleet, 2_000).starts).toBe(6 / hosts)
  expect(countsDuring(fleet, 60_000)).toMatchObject({ starts: 0, stops: 0 })
  expect(fleet.isExact()).toBe(true)
})

test('the number of replicas can rise or fall by many in a single step', () => {
  const fleet = fleetOf(3, {})

  fleet.wanted.set('web', 60)
  expect(msUntilExact(fleet)).toBeLessThan(600 + START_MS_MAX)
  expect(spreadOf(fleet)).toEqual([20, 20, 20])
  fleet.wanted.set('web', 3)
  expect(msUntilExact(fleet)).toBeLessThan(4_000)
  expect(spreadOf(fleet)).toEqual([1, 1, 1])
})

test('the first replica starts without a delay, and only once', () => {
  const fleet = fleetOf(5, { min: 0 })

  fleet.wanted.set('web', 1)

  expect(countsDuring(fleet, 200).starts).toBe(1) // the simulated load balancer runs a pass every 100 ms
  expect(countsDuring(fleet, 30_000).starts).toBe(0)
})

test('all replicas of a drained host are replaced at once, and move back one at a time when the drain is undone', () => {
  const fleet = fleetOf(3, { min: 12 })
  const host = fleet.machine('m1')

  host.isDrained = true
  host.agent?.wake()
  expect(msUntilExact(fleet)).toBeLessThan(4_000 + START_MS_MAX)
  host.isDrained = false
  host.agent?.wake()
  const counts = new Set<number>()
  fleet.cluster.runUntil(() => counts.add(fleet.serving('web')).size === 0, 60_000)

  expect([...counts]).toEqual([12, 13])
  expect(spreadOf(fleet)).toEqual([4, 4, 4])
  expect(fleet.violations).toEqual([])
})

test.each([true, false])(
  'replicas stop moving to a host that goes down every 20 s (host keeps its disk: %s)',
  hasDisk => {
    const fleet = fleetOf(3, { min: 6 })
    const host = fleet.machine('m3')

    const moves = Array.from({ length: 15 }, () => {
      host.switchOff()
      if (!hasDisk) host.disk = undefined
      fleet.clock.advance(5_000)
      host.boot()
      return countsDuring(fleet, 15_000).moves
    })
    fleet.clock.advance(150_000)

    expect(moves[0]).toBeGreaterThan(0)
    expect(moves.slice(2)).toEqual(Array(13).fill(0))
    expect(spreadOf(fleet)).toEqual([2, 2, 2])
  },
)

test('a host that has all replicas gives one to a host that just booted, even if that host keeps going down', () => {
  const fleet = fleetOf(2, {})
  const host = fleet.machine('m2')

  for (let round = 0; round < 4; round++) {
    host.switchOff()
    fleet.clock.advance(15_000)
    expect(spreadOf(fleet)).toEqual([3, 0])
    host.boot()
    fleet.clock.advance(SETTLE_MS + 1_000 + START_MS_MAX)
    expect(host.replicas.serving('web')).toBe(1)
    expect(countsDuring(fleet, 10_000).starts).toBe(0)
    expect(spreadOf(fleet)).toEqual([2, 1])
  }
  expect(fleet.violations).toEqual([])
})

test('when a drain is undone, the host gets a replica back as soon as one can start', () => {
  const fleet = fleetOf(2, {})
  const host = fleet.machine('m2')

  for (const isDrained of [true, false]) {
    host.isDrained = isDrained
    host.agent?.wake()
    fleet.clock.advance(isDrained ? 10_000 : 500 + START_MS_MAX)
    expect(host.replicas.serving('web')).toBe(isDrained ? 0 : 1)
  }
})

test("workers aren't moved to even out the hosts", () => {
  const fleet = fleetOf(2, { pool: undefined, min: 4, max: 4 })
  fleet.machine('m2').switchOff()
  fleet.clock.advance(60_000)

  fleet.machine('m2').boot()

  expect(countsDuring(fleet, 600_000)).toMatchObject({ starts: 0, stops: 0 })
})

test('a single crash starts no replica on another host, but repeated crashes on one host do', () => {
  const fleet = fleetOf(3, {})
  const { replicas } = fleet.machine('m1')

  replicas.crash('web', false)
  expect(countsDuring(fleet, 30_000).starts).toBe(0)
  replicas.crash('web', true)
  expect(countsDuring(fleet, 300_000).starts).toBe(1)

  expect(replicas.of('web')).toEqual([])
  expect(fleet.isExact()).toBe(true)
})

test('a version that crashes on every host is retried only a few times, and recovers soon after it is fixed', () => {
  const fleet = fleetOf(8, {})

  for (const host of fleet.hosts) host.replicas.crash('web', true)
  fleet.clock.advance(600_000)
  const { starts } = countsDuring(fleet, 600_000)
  const replicas = fleet.hosts.flatMap(host => host.replicas.of('web'))
  for (const host of fleet.hosts) host.replicas.repair('web')

  expect(starts).toBeLessThan(8 * 3 * (600 / 160))
  expect(replicas.length).toBeLessThanOrEqual(3 * 3)
  expect(msUntilExact(fleet)).toBeLessThan(35_000) // the supervisor backs off for up to 30 s
})

test("if the desired replicas don't fit, as many as fit keep running, even on a drained host", () => {
  const fleet = fleetOf(3, { perHost: 1 })

  fleet.wanted.set('web', 5)
  fleet.machine('m1').isDrained = true

  expect(countsDuring(fleet, 120_000)).toMatchObject({ starts: 0, stops: 0 })
})

test('the desired replica count is kept while all load balancers are dead, even if all hosts lose power', () => {
  const fleet = fleetOf(3, {})
  fleet.wanted.set('web', 9)
  fleet.clock.advance(30_000)

  for (const machine of fleet.machines) machine.switchOff()
  for (const host of fleet.hosts) host.boot()
  fleet.clock.advance(60_000)

  expect(spreadOf(fleet)).toEqual([3, 3, 3])
})
