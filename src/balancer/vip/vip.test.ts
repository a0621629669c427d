import { expect, test } from 'vitest'
import { Election } from './election.ts'
import { keepalivedText } from './config-text.ts'
import { type HealthFacts, HealthMeter } from './health.ts'
import { chooseInterface, assignRouterIds } from './place.ts'
import { ACTIVE } from './priority.ts'
import { type OtherBalancer, report, type BalancerState } from './report.ts'
import { failover } from './schema.ts'
import { chooseSuccessor, chooseMoveTarget } from './successor.ts'
import type { ElectionView } from './view.ts'

const IP = '10.0.0.50'
const READY: BalancerState = { node: 'lb-1', health: 'ready', livePools: 2 }
const HEALTHY: HealthFacts = { haproxy: 'running', isDrained: false, livePools: 2, isAlone: false }
const HELD = { role: 'active', priority: ACTIVE, active: { forMs: 60_000, cause: 'start' } } as const

function other(number: number, more: Partial<OtherBalancer> = {}): OtherBalancer {
  return {
    ...READY,
    node: `lb-${number}`,
    ip: IP,
    source: `10.0.0.${number}`,
    peers: [],
    role: 'standby',
    priority: 190,
    isRemoved: false,
    isDeaf: false,
    isDraining: false,
    heardAtMs: 0,
    isFresh: true,
    isPresent: true,
    ...more,
  }
}

function view(others: readonly OtherBalancer[], more: Partial<ElectionView> = {}): ElectionView {
  return {
    self: READY,
    canServe: true,
    others,
    gossipClaims: [],
    isStarting: false,
    isRemoved: false,
    isLeaving: false,
    isHurried: false,
    learningFrom: [],
    failover: failover.parse({}),
    vrrp: { state: more.hasAddress ? 'MASTER' : 'BACKUP', sinceMs: 0, isArmed: true },
    hasAddress: false,
    source: '10.0.0.1',
    hasSource: true,
    isUnanswered: false,
    forwarding: undefined,
    counted: undefined,
    oldestSinceMs: undefined,
    obstacle: undefined,
    ...more,
  }
}

function backup(): Election {
  return new Election(IP, { isVerified: true, isListening: false, isDraining: false }, 0)
}

function among(others: readonly OtherBalancer[], self: Partial<BalancerState> = {}) {
  return { self: { ...READY, ...self }, others, former: undefined }
}

test("a load balancer's health drops one second after it loses all servers, and ten seconds after it loses only some", () => {
  const meter = new HealthMeter()
  const at = (nowMs: number, livePools: number) =>
    meter.measure({ ...HEALTHY, livePools }, false, 2, nowMs).health
  expect([at(0, 2), at(1_000, 1), at(10_999, 1)]).toEqual(['ready', 'ready', 'ready'])
  expect([at(11_000, 1), at(12_000, 2)]).toEqual(['some-pools-empty', 'ready'])
  expect([at(13_000, 0), at(14_000, 0)]).toEqual(['ready', 'all-pools-empty'])
  expect(meter.measure({ ...HEALTHY, haproxy: 'down' }, false, 2, 14_001).health).toBe('down')
})

test.for([
  ['another load balancer gains a pool', [1, 1], true, 30_000],
  ['another load balancer gains the only pool', [0, 0], true, 10_000],
  [
    'another load balancer gains a pool, and a switchover would not break connections',
    [1, 1],
    false,
    10_000,
  ],
  ['it loses a pool', [2, 1], true, 10_000],
  ['it loses the only pool', [1, 0], true, 1_000],
] as const)(
  'a load balancer keeps its clients only for a limited time if %s',
  ([, [before, after], doesMoveBreak, holdDownMs]) => {
    const meter = new HealthMeter()
    meter.measure({ ...HEALTHY, doesMoveBreak, livePools: before }, false, before, 0)
    const canServeAt = (nowMs: number) =>
      meter.measure({ ...HEALTHY, doesMoveBreak, livePools: after }, false, after + 1, nowMs).canServe
    expect([0, holdDownMs - 1, holdDownMs].map(canServeAt)).toEqual([true, true, false])
  },
)

test('a late response from HAProxy neither shortens nor extends the grace period for an empty pool', () => {
  const meter = new HealthMeter()
  meter.measure(HEALTHY, false, 2, 0)
  const at = (nowMs: number, haproxy: HealthFacts['haproxy'] = 'running') =>
    meter.measure({ ...HEALTHY, haproxy, livePools: 1 }, false, 2, nowMs).health
  expect([at(0), at(5_000, 'unresponsive'), at(5_500)]).toEqual(['ready', 'ready', 'ready'])
  expect(at(10_000)).toBe('some-pools-empty')
})

test("a pool that is empty on all load balancers doesn't lower the health of any of them", () => {
  expect(new HealthMeter().measure({ ...HEALTHY, livePools: 0 }, false, 0, 0).health).toBe('ready')
})

test('a load balancer that lacks servers only transfers the virtual IP to one that has more', () => {
  const lacking = { health: 'some-pools-empty', livePools: 1 } as const
  const options = { canServe: false, isUrgent: false, failedTransfers: 0 }
  const equal = other(2, lacking)
  expect(
    chooseSuccessor(among([equal, other(3, { isFresh: false })], lacking), options),
  ).toBeUndefined()
  expect(chooseSuccessor(among([equal, other(3)], lacking), options)).toEqual({ to: 'lb-3' })
})

test("a stopping load balancer waits for a successor that has servers, until it can't wait any longer", () => {
  const successor = (candidate: OtherBalancer, isUrgent: boolean) =>
    chooseSuccessor(among([candidate], { health: 'leaving' }), {
      canServe: true,
      isUrgent,
      failedTransfers: 0,
    })
  const justBooted = other(2, { livePools: 0 })
  expect(successor(justBooted, false)).toBeUndefined()
  expect(successor(justBooted, true)).toEqual({ to: 'lb-2' })
  expect(successor(other(2, { health: 'leaving' }), true)).toBeUndefined()
})

test("a transfer that isn't accepted is offered to the next successor", () => {
  const election = backup()
  const drained = view([other(2), other(3)], {
    hasAddress: true,
    self: { ...READY, health: 'drained' },
  })
  election.decide(drained, 0)
  expect(election.transfer?.to).toBe('lb-2')
  election.decide(drained, 6_000)
  expect(election.transfer?.to).toBe('lb-3')
})

test('a drained load balancer that an operator chose keeps the virtual IP until its health changes', () => {
  const election = backup()
  const transferAt = (nowMs: number, health: BalancerState['health']) => {
    election.decide(view([other(2)], { hasAddress: true, self: { ...READY, health } }), nowMs)
    return election.transfer?.to
  }
  const transfer = { to: 'lb-1', cause: 'operator', isForced: true } as const
  election.decide(view([other(2, { ...HELD, offer: transfer })]), 0)
  expect([transferAt(1, 'drained'), transferAt(2, 'ready')]).toEqual([undefined, undefined])
  expect(transferAt(3, 'drained')).toBe('lb-2')
})

test('a manual move prefers a load balancer that can take over the connections, and otherwise has to be forced', () => {
  const request = { ip: IP, isForced: false }
  const limited = other(2, { obstacle: 'no-nft' })
  expect(chooseMoveTarget(request, among([limited, other(3)]))).toEqual({ to: 'lb-3' })
  expect(chooseMoveTarget(request, among([limited]))).toMatchObject({
    code: 'move-breaks',
    balancer: 'lb-2',
  })
  expect(chooseMoveTarget({ ...request, isForced: true }, among([limited]))).toEqual({ to: 'lb-2' })
  expect(chooseMoveTarget(request, among([other(2, { health: 'drained' })]))).toMatchObject({
    code: 'move-to-worse',
  })
})

test("a load balancer whose HAProxy recovers right after a failover briefly keeps its priority below its successor's", () => {
  const election = backup()
  const successor = other(2, { priority: 65 })
  election.decide(view([successor], { hasAddress: true }), 0)
  expect(election.decide(view([successor]), 1_000).priority).toBeLessThan(successor.priority)
  expect(election.decide(view([successor]), 5_000).priority).toBeGreaterThan(successor.priority)
})

test("a standby only raises its priority above the active load balancer's once it can forward packets", () => {
  const election = backup()
  const active = other(2, { ...HELD, offer: { to: 'lb-1', cause: 'operator', isForced: false } })
  const before = election.decide(view([active]), 0)
  expect(before.forwardTo?.node).toBe('lb-2')
  expect(before.priority).toBeLessThan(ACTIVE)
  const after = (works: boolean) =>
    election.decide(view([active], { forwarding: { to: 'lb-2', works } }), 1)
  expect(after(false).priority).toBeLessThan(ACTIVE)
  expect(after(true).priority).toBeGreaterThan(ACTIVE)
})

test("a standby waits up to 3 s for the active load balancer's stick tables before it takes over", () => {
  const active = other(2, { ...HELD, offer: { to: 'lb-1', cause: 'leaving', isForced: true } })
  const election = backup()
  const priorityAt = (nowMs: number, learningFrom: string[]) =>
    election.decide(view([active], { forwarding: { to: 'lb-2', works: true }, learningFrom }), nowMs)
      .priority
  expect(priorityAt(0, ['lb-2'])).toBeLessThan(ACTIVE)
  expect(priorityAt(1_000, ['lb-3'])).toBeGreaterThan(ACTIVE)
  expect(priorityAt(2_999, ['lb-2'])).toBeLessThan(ACTIVE)
  expect(priorityAt(3_000, ['lb-2'])).toBeGreaterThan(ACTIVE)
})

test('a connection that never closes keeps a switchover open for at most an hour', () => {
  const election = new Election(IP, { isVerified: true, isListening: false, isDraining: true }, 0)
  const isDrainingAt = (atMs: number) => {
    election.decide(view([other(2, HELD)], { counted: { open: 1, atMs } }), atMs)
    return election.report(atMs).isDraining
  }
  expect([3_599_000, 3_600_000, 3_700_000].map(isDrainingAt)).toEqual([true, false, false])
})

test("after a power loss, no packets are forwarded to the dead load balancer, and its last report doesn't count as a conflict", () => {
  const election = backup()
  election.decide(view([other(2, HELD)]), 0)
  for (const nowMs of [330, 900]) {
    expect(
      election.decide(view([other(2, HELD)], { hasAddress: true }), nowMs).forwardTo,
    ).toBeUndefined()
    expect(election.active.names).toEqual(['lb-1'])
  }
  expect(election.active.problems(false, 900)).toEqual([])
})

test("a load balancer that died long ago isn't reported as the active one while the virtual IP moves between two others", () => {
  const election = backup()
  const dead = other(2, { ...HELD, isFresh: false, isPresent: false })
  election.decide(view([dead, other(3)], { hasAddress: true }), 0)
  expect(election.decide(view([dead, other(3)]), 1_000).move).toBeUndefined()
})

test('a load balancer also sends VRRP to a peer that only the others have heard from, for up to a day', () => {
  const election = backup()
  const telling = other(2, { peers: [{ source: '10.0.0.3', silentMs: 3_600_000 }] })
  expect(election.decide(view([telling]), 0).peers).toEqual(['10.0.0.2', '10.0.0.3'])
  expect(election.decide(view([other(2)]), 1_000).peers).toEqual(['10.0.0.2', '10.0.0.3'])
  expect(election.decide(view([other(2)]), 23.5 * 3_600_000).peers).toEqual(['10.0.0.2'])
})

test('a listening load balancer has the active one and the standbys as VRRP peers, but not other listening ones', () => {
  const others = [other(2, HELD), other(3), other(4, { role: 'listening' })]
  const { peers } = new Election(IP, undefined, 0).decide(view(others), 0)
  expect(peers).toEqual(['10.0.0.2', '10.0.0.3'])
})

test('a virtual IP is placed on the interface of its subnet, or on the configured interface', () => {
  const own = [
    { interface: 'eth0', ip: '192.168.1.5', prefixLength: 24 },
    { interface: 'eth1', ip: '10.0.3.1', prefixLength: 22 },
    { interface: 'eth1', ip: 'fd00::1', prefixLength: 64 },
  ]
  const find = (ip: string, chosen: string | null = null) =>
    chooseInterface(ip, own, chosen, { clusterIp: '192.168.1.5', former: undefined })
  expect(find(IP)).toEqual({ interface: 'eth1', source: '10.0.3.1' })
  expect(find('fd00::50')).toEqual({ interface: 'eth1', source: 'fd00::1' })
  expect(find('10.0.4.50')).toBeUndefined()
  expect(find('203.0.113.9', 'eth1')?.interface).toBe('eth1')
})

test('router IDs are distinct and valid, regardless of the order of the virtual IPs', () => {
  const ips = ['10.0.1.255', '10.0.0.255', '10.0.2.0', 'fd00::ff']
  const expected = { '10.0.0.255': 255, '10.0.1.255': 1, '10.0.2.0': 2, 'fd00::ff': 255 }
  expect(Object.fromEntries(assignRouterIds(ips, null))).toEqual(expected)
  expect(Object.fromEntries(assignRouterIds(ips.reverse(), null))).toEqual(expected)
})

test("a report cannot inject text into keepalived's configuration", () => {
  const withSource = (source: string) =>
    report.safeParse({ ...READY, version: 1, addresses: [other(2, { source })] })
  expect(withSource('10.0.0.2').success).toBe(true)
  expect(withSource('fe80::1%x\n}\nnotify /bin/evil').success).toBe(false)
})

test("keepalived gets a router_id, so that it doesn't look one up in DNS", () => {
  const settings = { directory: '/run', user: 'root', intervalMs: 1_000, haproxyCheck: undefined }
  expect(keepalivedText({ ...settings, instances: [] })).toMatch(/^ {2}router_id \w+$/m)
})

test.for([
  ['many names', Array.from({ length: 20 }, (_, index) => `fake-${index}`)],
  ['a long name', ['x'.repeat(200)]],
] as const)(
  'other load balancers can still parse the report after forged claims with %s',
  ([, names]) => {
    const election = backup()
    for (const nowMs of [0, 1_000]) {
      const gossipClaims = names.map(node => ({ node, heardAtMs: nowMs }))
      election.decide(view([other(2)], { hasAddress: true, gossipClaims }), nowMs)
    }
    const sent = { ...READY, version: 1, addresses: [election.report(1_000)] }
    expect(report.parse(sent).addresses[0]?.conflict).toBeDefined()
  },
)
