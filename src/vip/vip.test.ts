import { expect, test } from 'vitest'
import { Election, type View } from './election.ts'
import { keepalivedText } from './files.ts'
import { balancingOfferOf, offerOf, targetOf } from './offers.ts'
import { placeOf, routerIdsOf } from './place.ts'
import { HOLDING } from './priority.ts'
import { type Other, report, type Standing } from './report.ts'
import { failover } from './schema.ts'
import { type Health, UsefulnessMeter } from './usefulness.ts'

const IP = '10.0.0.50'
const READY: Standing = {
  node: 'lb-1',
  usefulness: 'ready',
  isSteady: true,
  livePools: 2,
  isSpare: false,
}
const HEALTHY: Health = { haproxy: 'running', isDrained: false, livePools: 2, isAlone: false }
const HELD = { role: 'holder', term: 1, priority: HOLDING, held: { forMs: 0, cause: 'start' } } as const

function other(number: number, more: Partial<Other> = {}): Other {
  return {
    ...READY,
    node: `lb-${number}`,
    ip: IP,
    source: `10.0.0.${number}`,
    peers: [],
    role: 'backup',
    term: 0,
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

function view(others: readonly Other[], more: Partial<View> = {}): View {
  return {
    self: READY,
    others,
    isStarting: false,
    isUrgent: false,
    learningFrom: [],
    isRemoved: false,
    intervalMs: 100,
    vrrp: { state: more.hasAddress ? 'MASTER' : 'BACKUP', sinceMs: 0, isArmed: true },
    hasAddress: false,
    hasSource: true,
    isFree: false,
    forwarding: undefined,
    counted: undefined,
    ...more,
  }
}

function backup(): Election {
  return new Election(IP, { isVerified: true, isListening: false, term: 0, isDraining: false }, 0)
}

test('a balancer that loses its servers is worse after a second, and steady ten seconds after they return', () => {
  const meter = new UsefulnessMeter()
  const at = (nowMs: number, livePools: number) =>
    meter.measure({ ...HEALTHY, livePools }, false, 2, nowMs)
  at(0, 2)
  expect(at(20_000, 1).usefulness).toBe('ready')
  expect(at(21_000, 1).usefulness).toBe('some-pools-empty')
  expect(at(22_000, 2)).toMatchObject({ usefulness: 'ready', isSteady: false })
  expect(at(32_000, 2).isSteady).toBe(true)
  expect(meter.measure({ ...HEALTHY, haproxy: 'down' }, false, 2, 32_001).usefulness).toBe('down')
})

test('a pool without servers on all balancers makes none of them worse', () => {
  expect(new UsefulnessMeter().measure({ ...HEALTHY, livePools: 0 }, false, 0, 0).usefulness).toBe(
    'ready',
  )
})

test('a holder offers its address to a better balancer that is steady, and to any better one if it serves nobody', () => {
  const worse = { ...READY, usefulness: 'all-pools-empty', livePools: 0 } as const
  expect(offerOf(READY, [other(2)], false)).toBeUndefined()
  const unsteady = [other(2, { isSteady: false })]
  expect(offerOf({ ...READY, usefulness: 'some-pools-empty' }, unsteady, false)).toBeUndefined()
  expect(offerOf(worse, unsteady, false)).toMatchObject({ to: 'lb-2' })
  expect(offerOf(worse, [other(2, { isFresh: false }), other(3)], false)).toMatchObject({ to: 'lb-3' })
})

test('a balancer that stops waits for a successor with servers, until it must go', () => {
  const leaving = { ...READY, usefulness: 'leaving' } as const
  const justBooted = [other(2, { livePools: 0 })]
  expect(offerOf(leaving, justBooted, false)).toBeUndefined()
  expect(offerOf(leaving, justBooted, true)).toMatchObject({ to: 'lb-2', cause: 'leaving' })
  expect(offerOf(leaving, [other(2, { usefulness: 'leaving' })], true)).toBeUndefined()
})

test("an operator's move prefers a balancer that can take the connections, and else needs a yes", () => {
  const request = { ip: IP, isForced: false }
  const limited = other(2, { obstacle: 'no-nft' })
  expect(targetOf(request, READY, [limited, other(3)])).toEqual({ to: 'lb-3' })
  expect(targetOf(request, READY, [limited])).toMatchObject({ code: 'move-breaks', balancer: 'lb-2' })
  expect(targetOf({ ...request, isForced: true }, READY, [limited])).toEqual({ to: 'lb-2' })
  expect(targetOf(request, READY, [other(2, { usefulness: 'drained' })])).toMatchObject({
    code: 'move-to-worse',
  })
})

test('the balance does not undo the move of an operator', () => {
  const countHeld = (node: string) => (node === 'lb-1' ? 2 : 0)
  expect(balancingOfferOf(READY, [other(2)], countHeld)).toMatchObject({ to: 'lb-2' })
  expect(balancingOfferOf(READY, [other(2, { isSpare: true })], countHeld)).toBeUndefined()
})

test('a balancer whose HAProxy is back at once stays below its successor for a moment', () => {
  const election = backup()
  const successor = other(2, { isSteady: false, priority: 65 })
  election.decide(view([successor], { hasAddress: true }), 0)
  expect(election.decide(view([successor]), 1_000).priority).toBeLessThan(successor.priority)
  expect(election.decide(view([successor]), 5_000).priority).toBeGreaterThan(successor.priority)
})

test('a balancer outbids the holder only after it can pass packets on', () => {
  const election = backup()
  const holder = other(2, { ...HELD, offer: { to: 'lb-1', cause: 'operator', isForced: false } })
  const before = election.decide(view([holder]), 0)
  expect(before.forwardTo?.node).toBe('lb-2')
  expect(before.priority).toBeLessThan(HOLDING)
  const after = (works: boolean) =>
    election.decide(view([holder], { forwarding: { to: 'lb-2', works } }), 1)
  expect(after(false).priority).toBeLessThan(HOLDING)
  expect(after(true).priority).toBeGreaterThan(HOLDING)
})

test("a balancer waits for the holder's stick tables before it outbids it, but not until the offer ends", () => {
  const holder = other(2, { ...HELD, offer: { to: 'lb-1', cause: 'leaving', isForced: true } })
  const election = backup()
  const priorityAt = (nowMs: number, learningFrom: string[]) =>
    election.decide(view([holder], { forwarding: { to: 'lb-2', works: true }, learningFrom }), nowMs)
      .priority
  expect(priorityAt(0, ['lb-2'])).toBeLessThan(HOLDING)
  expect(priorityAt(1_000, ['lb-3'])).toBeGreaterThan(HOLDING)
  expect(priorityAt(2_999, ['lb-2'])).toBeLessThan(HOLDING)
  expect(priorityAt(3_000, ['lb-2'])).toBeGreaterThan(HOLDING)
})

test('after a power cut, no packet goes to the dead holder, and its last report is no second holder', () => {
  const election = backup()
  election.decide(view([other(2, HELD)]), 0)
  for (const nowMs of [330, 900]) {
    expect(
      election.decide(view([other(2, HELD)], { hasAddress: true }), nowMs).forwardTo,
    ).toBeUndefined()
    expect(election.holders.names).toEqual(['lb-1'])
  }
  expect(election.holders.problems(false, 900)).toEqual([])
})

test('a holder that has long been dead is not named between two later holders', () => {
  const election = backup()
  const dead = other(2, { ...HELD, isFresh: false, isPresent: false })
  election.decide(view([dead, other(3)], { hasAddress: true }), 0)
  expect(election.decide(view([dead, other(3)]), 1_000).move).toBeUndefined()
})

test('of two holders that hear no VRRP, the one with the lower priority gives up', () => {
  const election = backup()
  const look = (nowMs: number) =>
    election.decide(view([other(2, { ...HELD, heardAtMs: nowMs })], { hasAddress: true }), nowMs)
  expect(look(0).isArmed).toBe(true)
  expect(look(400).isArmed).toBe(false)
  expect(election.holders.problems(false, 400)).toEqual([
    { code: 'vip-two-holders', ip: IP, holders: ['lb-1', 'lb-2'], agoMs: 0 },
  ])
})

test('a balancer sends VRRP also to one that only the others have heard, for a day', () => {
  const election = backup()
  const telling = other(2, { peers: [{ source: '10.0.0.3', silentMs: 3_600_000 }] })
  expect(election.decide(view([telling]), 0).peers).toEqual(['10.0.0.2', '10.0.0.3'])
  expect(election.decide(view([other(2)]), 1_000).peers).toEqual(['10.0.0.2', '10.0.0.3'])
  expect(election.decide(view([other(2)]), 23.5 * 3_600_000).peers).toEqual(['10.0.0.2'])
})

test('an address goes to the interface of its subnet, and with a hook to that of the ring', () => {
  const own = [
    { interface: 'eth0', ip: '192.168.1.5', prefixLength: 24 },
    { interface: 'eth1', ip: '10.0.3.1', prefixLength: 22 },
    { interface: 'eth1', ip: 'fd00::1', prefixLength: 64 },
  ]
  const find = (ip: string, settings = {}) =>
    placeOf(ip, own, failover.parse(settings), { ringIp: '192.168.1.5', former: undefined })
  expect(find(IP)).toEqual({ interface: 'eth1', source: '10.0.3.1' })
  expect(find('fd00::50')).toEqual({ interface: 'eth1', source: 'fd00::1' })
  expect(find('10.0.4.50')).toBeUndefined()
  expect(find('203.0.113.9', { hook: 'true' })?.interface).toBe('eth0')
  expect(find('203.0.113.9', { interface: 'eth1' })?.interface).toBe('eth1')
})

test('router ids are distinct and valid, in any order of the addresses', () => {
  const ips = ['10.0.1.255', '10.0.0.255', '10.0.2.0', 'fd00::ff']
  const expected = { '10.0.0.255': 255, '10.0.1.255': 1, '10.0.2.0': 2, 'fd00::ff': 255 }
  expect(Object.fromEntries(routerIdsOf(ips, null))).toEqual(expected)
  expect(Object.fromEntries(routerIdsOf(ips.reverse(), null))).toEqual(expected)
})

test("a report cannot put text into keepalived's file", () => {
  const withSource = (source: string) =>
    report.safeParse({ ...READY, version: 1, addresses: [other(2, { source })] })
  expect(withSource('10.0.0.2').success).toBe(true)
  expect(withSource('fe80::1%x\n}\nnotify /bin/evil').success).toBe(false)
})

test('keepalived gets a name, so that it asks no name server for one', () => {
  const settings = { directory: '/run', user: 'root', intervalMs: 1_000, haproxyCheck: undefined }
  expect(keepalivedText({ ...settings, instances: [] })).toMatch(/^ {2}router_id \w+$/m)
})
