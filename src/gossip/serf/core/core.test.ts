import { expect, test } from 'vitest'
import { seededRandom } from '../../../base/tools/index.ts'
import type { Member } from '../../memberlist/index.ts'
import { SerfCore, type SerfCoreConfig } from './core.ts'
import type { SerfEffect } from '../effects.ts'
import { decodeSerfMessage, encodeSerfMessage, type SerfMessage } from '../messages.ts'
import { encodeTags } from '../tags.ts'

const config: SerfCoreConfig = {
  wallMs: () => 0,
  name: 'self',
  retransmitMult: 4,
  gossipIntervalMs: 200,
  reconnectIntervalMs: 30_000,
  reconnectTimeoutMs: 86_400_000,
  tombstoneTimeoutMs: 86_400_000,
  pruneDelayMs: 6000,
  userEventBytesMax: 512,
  queryBytesMax: 1024,
  queryResponseBytesMax: 1024,
}

function member(name: string, last = 1): Member {
  const state = {
    incarnation: 1,
    state: 'alive',
    stateChangedAtMs: 0,
    vsn: [1, 5, 2, 2, 5, 5],
  } as const
  return {
    name,
    addr: Uint8Array.of(10, 0, 0, last),
    ip: `10.0.0.${last}`,
    port: 7946,
    meta: encodeTags({}),
    ...state,
  }
}

function core(more: Partial<SerfCoreConfig> = {}, others: string[] = []): SerfCore {
  const made = new SerfCore({ ...config, ...more }, seededRandom(7), 0)
  made.handleMemberChange('join', member('self'), 0)
  for (const [i, name] of others.entries()) made.handleMemberChange('join', member(name, i + 2), 0)
  return made
}

const versions = {
  protocolMin: 1,
  protocolMax: 5,
  protocolCur: 2,
  delegateMin: 2,
  delegateMax: 5,
  delegateCur: 5,
}
const RIVAL = { ip: '10.0.0.9', port: 7946 }
const send = (to: SerfCore, message: SerfMessage, nowMs = 0) =>
  to.receive(encodeSerfMessage(message), nowMs)
const gossiped = (from: SerfCore) => from.takeBroadcasts(3, 1400).map(decodeSerfMessage)
const kinds = (effects: SerfEffect[]) => effects.map(e => (e.kind === 'event' ? e.event.kind : e.kind))

test('a member that announced its leave counts as left, and one that did not counts as failed (Serf 5.2)', () => {
  const c = core({}, ['a', 'b'])
  send(c, { type: 'leave', ltime: 5, node: 'a', prune: false })
  expect(c.member('a')?.status).toBe('leaving')
  expect(kinds(c.handleMemberChange('leave', member('a'), 1))).toEqual(['member-leave'])
  expect(kinds(c.handleMemberChange('leave', member('b'), 1))).toEqual(['member-failed'])
  expect([c.member('a')?.status, c.member('b')?.status]).toEqual(['left', 'failed'])
})

test('an intent that arrives before its member is applied when the member joins (Serf 5.6)', () => {
  const c = core()
  send(c, { type: 'leave', ltime: 5, node: 'late', prune: false })
  expect(kinds(c.handleMemberChange('join', member('late'), 1))).toEqual([
    'member-join',
    'send-until-acked',
  ])
  expect(c.member('late')).toMatchObject({ status: 'leaving', statusLTime: 5 })
})

test("a node that learns of a leave from a peer's list asks the member, which refutes the leave if it has returned", () => {
  const a = core({}, ['b'])
  const b = core({ name: 'b' }, ['b'])
  const clocks = { ltime: 42, eventLTime: 1, queryLTime: 1 }
  const left = { leftMembers: ['b'], statusLTimes: new Map([['b', 40]]), events: [] }
  const effects = a.mergeState(encodeSerfMessage({ type: 'pushPull', ...clocks, ...left }), false, 0)
  const told = effects.find(effect => effect.kind === 'send-until-acked')
  expect([a.member('b')?.status, told?.nodes]).toEqual(['leaving', ['b']])
  // A second list reports the same leave with a later time, which may be the time of b's join, so `b`
  // has to be asked again. The simulator found this case with seed 54.
  const later = { ...left, statusLTimes: new Map([['b', 41]]) }
  const again = a.mergeState(encodeSerfMessage({ type: 'pushPull', ...clocks, ...later }), false, 0)
  for (const { body } of [...effects, ...again].filter(effect => effect.kind === 'send-until-acked'))
    b.receive(body, 1)
  for (const message of gossiped(b)) send(a, message)
  expect(a.member('b')?.status).toBe('alive')
})

test.each([2 ** 53 - 1, 2 ** 42])(
  'no message can advance a clock to %d, because a refutation with a later time would be rejected',
  ltime => {
    const c = core({}, ['a'])
    const before = c.stats()
    const payload = new Uint8Array(0)
    const { effects } = core({}, ['a']).queries.send({ name: 'q', directTo: ['a'] }, 0)
    const query = effects.flatMap(e => (e.kind === 'send-until-acked' ? decodeSerfMessage(e.body) : []))
    const state = {
      type: 'pushPull',
      ltime: 1,
      eventLTime: 1,
      queryLTime: 1,
      leftMembers: ['a'],
    } as const
    const lists = {
      statusLTimes: new Map([['a', ltime]]),
      events: [{ ltime, events: [{ name: 'e', payload }] }],
    }
    send(c, { type: 'leave', ltime, node: 'a', prune: true })
    send(c, { type: 'userEvent', ltime, name: 'e', payload, coalesce: false })
    for (const message of query) send(c, { ...message, ltime } as SerfMessage)
    c.mergeState(encodeSerfMessage({ ...state, ...lists }), false, 0)
    const poisoned = encodeSerfMessage({ ...state, ...lists, queryLTime: ltime })
    expect(kinds(c.mergeState(poisoned, false, 0))).toEqual(['poisoned-peer'])
    expect(query).toHaveLength(1)
    expect(c.stats()).toEqual(before)
    expect(c.member('a')?.status).toBe('alive')
  },
)

test('a leave with the highest acceptable time can still be refuted, even if the member missed it at first', () => {
  let nowMs = 0
  const wallMs = () => nowMs
  const a = core({ wallMs }, ['b'])
  const b = core({ wallMs, name: 'b' }, ['b'])
  send(a, { type: 'leave', ltime: 100 * 365 * 86_400_000, node: 'b', prune: true })
  expect(a.member('b')?.status).toBe('leaving')
  nowMs = 15_000
  for (const effect of a.tick(nowMs))
    if (effect.kind === 'send-until-acked') b.receive(effect.body, nowMs)
  for (const message of gossiped(b)) send(a, message)
  expect(a.member('b')?.status).toBe('alive')
})

test('an outdated intent is ignored and not gossiped', () => {
  const c = core({}, ['a'])
  send(c, { type: 'join', ltime: 9, node: 'a' })
  gossiped(c)
  send(c, { type: 'leave', ltime: 9, node: 'a', prune: false })
  expect(c.member('a')?.status).toBe('alive')
  expect(gossiped(c).filter(m => m.type === 'leave')).toEqual([])
})

test("a node refutes a false leave about itself with a later join, even if the leave has its last join's time (Serf 5.4)", () => {
  const c = core({}, ['a'])
  send(c, { type: 'leave', ltime: 9, node: 'self', prune: false })
  expect(gossiped(c)).toEqual([{ type: 'join', ltime: 10, node: 'self' }])
  send(c, { type: 'leave', ltime: 10, node: 'self', prune: false })
  expect(gossiped(c)).toContainEqual({ type: 'join', ltime: 11, node: 'self' })
  expect(c.member('self')?.status).toBe('alive')
})

test('a leaving node tells some members directly, and they mark it as leaving without an event (Serf 5.3)', () => {
  const a = core({ name: 'self' }, ['b'])
  const b = core({ name: 'b' }, ['self'])
  a.state = 'leaving'
  const effects = a.broadcastLeave('self', 0, {
    prune: false,
    directTo: ['b'],
    onTransmitted: () => {},
  })
  const told = effects.find(effect => effect.kind === 'send-until-acked')
  expect(told?.nodes).toEqual(['b'])
  const heard = b.receive(told?.body ?? new Uint8Array(0), 1)
  expect(heard).toMatchObject([{ kind: 'member-changed', member: { name: 'self', status: 'leaving' } }])
  expect(send(b, { type: 'join', ltime: 50, node: 'self' }, 2)).toMatchObject([
    { kind: 'member-changed', member: { status: 'alive' } },
  ])
})

test('force-leave marks a failed member as left at once, and with prune removes it (Serf 5.7)', () => {
  const c = core({}, ['a', 'b'])
  c.handleMemberChange('leave', member('b'), 0)
  const effects = c.broadcastLeave('b', 1, { prune: true, directTo: [], onTransmitted: () => {} })
  expect(kinds(effects)).toEqual(['member-leave', 'member-reap'])
  expect(c.member('b')).toBeUndefined()
})

test('a node that is told to force itself to leave refutes that and stays', () => {
  const c = core({}, ['a'])
  c.broadcastLeave('self', 0, { prune: false, directTo: [], onTransmitted: () => {} })
  expect([c.state, c.member('self')?.status]).toEqual(['alive', 'alive'])
  expect(gossiped(c)).toEqual([{ type: 'join', ltime: 2, node: 'self' }])
})

test('a failed member is retried until the reconnect timeout, and is then reaped (Serf 5.8, 5.9)', () => {
  const c = core({ reconnectTimeoutMs: 60_000 }, ['a'])
  c.handleMemberChange('leave', member('a', 2), 0)
  const ping = { kind: 'ping-failed-member', node: 'a', to: { ip: '10.0.0.2', port: 7946 } }
  // Serf doesn't send this ping. It quickly finds a member that restarted without its state.
  expect(c.tick(1_000)).toEqual([ping])
  expect(c.tick(30_000)).toEqual([{ kind: 'join-failed-member', address: 'a/10.0.0.2:7946' }, ping])
  expect(kinds(c.tick(61_000))).toContain('member-reap')
  expect(c.members().map(m => m.name)).toEqual(['self'])
})

test('a user event is delivered once, even if another event has the same time, and not at all if it is too old (Serf 7.2)', () => {
  const c = core()
  const event = (ltime: number, name: string) =>
    kinds(send(c, { type: 'userEvent', ltime, name, payload: new Uint8Array(0), coalesce: false }))
  expect([event(1000, 'x'), event(1000, 'x'), event(1000, 'y')]).toEqual([['user'], [], ['user']])
  expect([event(489, 'edge'), event(488, 'old')]).toEqual([['user'], ['warning']])
})

test('a user event above the size limit is refused and does not change the clock (Serf 7.1)', () => {
  const c = core()
  expect(() => c.events.send('big', new Uint8Array(600), false)).toThrow(
    'exceeds configured limit of 512 bytes',
  )
  expect(c.stats()['event_time']).toBe('1')
})

test('a push/pull transfers user events, clocks and members that left (Serf 11)', () => {
  const a = core({}, ['gone'])
  const b = core({ name: 'other' }, ['gone'])
  a.events.send('deploy', Buffer.from('v1'), true)
  a.broadcastLeave('gone', 0, { prune: false, directTo: [], onTransmitted: () => {} })
  a.handleMemberChange('leave', member('gone'), 0)
  const effects = b.mergeState(a.encodeLocalState(), true, 0)
  expect(kinds(effects)).toEqual(['member-changed', 'send-until-acked', 'user'])
  expect(b.member('gone')?.status).toBe('leaving')
  expect(b.events.clock.time()).toBe(a.events.clock.time())
})

test('a leaving member stays leaving when a peer that heard of the leave at a later time sends its list', () => {
  const a = core({}, ['c'])
  const b = core({ name: 'b' }, ['c'])
  send(a, { type: 'leave', ltime: 6, node: 'c', prune: false })
  send(b, { type: 'leave', ltime: 5, node: 'c', prune: false })
  b.mergeState(a.encodeLocalState(), false, 0)
  expect(b.member('c')?.status).toBe('leaving')
})

test('a join with ignoreOldEvents does not deliver old user events', () => {
  const a = core()
  const b = core({ name: 'other' })
  a.events.send('deploy', Buffer.from('v1'), true)
  b.ignoresOldEvents = true
  expect(b.mergeState(a.encodeLocalState(), true, 0)).toEqual([])
})

test('a query that is sent both directly and by gossip is delivered only once', () => {
  const asker = core()
  const answerer = core({ name: 'other' })
  const { effects } = asker.queries.send({ name: 'load', directTo: ['other'] }, 0)
  const sent = effects.find(effect => effect.kind === 'send-until-acked')
  expect(sent?.nodes).toEqual(['other'])
  const [gossip] = asker.takeBroadcasts(3, 1400) as [Uint8Array]
  expect(kinds(answerer.receive(sent?.body ?? new Uint8Array(0), 0))).toEqual(['query'])
  expect(answerer.receive(gossip, 0)).toEqual([])
})

test('a member acknowledges a query, delivers it once and responds to it once (Serf 8)', () => {
  const asker = core()
  const answerer = core({ name: 'other' })
  const sent = asker.queries.send(
    { name: 'load', payload: Buffer.from('?'), wantAck: true, timeoutMs: 1000 },
    0,
  )
  const [bytes] = asker.takeBroadcasts(3, 1400) as [Uint8Array]
  const effects = answerer.receive(bytes, 0)
  expect([kinds(effects), kinds(answerer.receive(bytes, 0))]).toEqual([['send', 'query'], []])
  const query = effects.find(e => e.kind === 'query')?.query
  if (query === undefined) throw new Error('no query')
  const [response] = answerer.queries.respond(query, Buffer.from('7'), 500)
  expect(() => answerer.queries.respond(query, Buffer.from('8'), 500)).toThrow('already sent')
  if (response?.kind !== 'send') throw new Error('no response')
  expect(asker.receive(response.body, 600)).toMatchObject([
    { kind: 'query-response', response: { from: 'other', kind: 'response' } },
  ])
  expect(asker.receive(response.body, 600)).toEqual([])
  expect(asker.tick(1000)).toEqual([{ kind: 'query-end', ltime: sent.ltime }])
})

test('a node responds to its own query without using the network, whatever address it advertises', () => {
  const c = core()
  const sent = c.queries.send(
    { name: 'load', payload: Buffer.from('?'), wantAck: true, timeoutMs: 1000 },
    0,
  )
  const query = sent.effects.find(e => e.kind === 'query')?.query
  if (query === undefined) throw new Error('no query')
  const effects = [...sent.effects, ...c.queries.respond(query, Buffer.from('7'), 500)]
  expect(effects.flatMap(e => (e.kind === 'query-response' ? [e.response.kind] : []))).toEqual([
    'ack',
    'response',
  ])
  expect(kinds(effects)).not.toContain('send')
})

test("a member that does not match a query's filters gossips the query but does not respond (Serf 8.2)", () => {
  const asker = core()
  const answerer = core({ name: 'other' })
  asker.queries.send(
    { name: 'load', payload: new Uint8Array(0), filters: { nodes: ['x'] }, wantAck: true },
    0,
  )
  const [bytes] = asker.takeBroadcasts(3, 1400) as [Uint8Array]
  expect(answerer.receive(bytes, 0)).toEqual([])
  expect(gossiped(answerer)).toMatchObject([{ type: 'query', name: 'load' }])
})

test('a node keeps its name if a majority votes for its address, and otherwise loses it (Serf 10)', () => {
  for (const won of [true, false]) {
    const c = core({}, ['a'])
    c.handleNameConflict('self', RIVAL, 0)
    c.queries.setRivalAlive()
    const query = gossiped(c).find(m => m.type === 'query')
    if (query?.type !== 'query') throw new Error('no vote')
    const claim = {
      name: 'self',
      addr: Uint8Array.of(10, 0, 0, won ? 1 : 9),
      port: 7946,
      tags: {},
      status: 1,
    }
    const response = { type: 'conflictResponse', member: { ...claim, ...versions } } as const
    const { ltime, id } = query
    const payload = encodeSerfMessage(response)
    send(c, { type: 'queryResponse', ltime, id, from: 'a', flags: 0, payload })
    expect(kinds(c.tick(10_000))).toEqual(won ? ['query-end'] : ['query-end', 'conflict-lost'])
  }
})

test('a node that restarted with a new address keeps its name if nothing responds at its old address', () => {
  const c = core({}, ['a'])
  c.handleNameConflict('self', RIVAL, 0)
  const query = gossiped(c).find(m => m.type === 'query')
  if (query?.type !== 'query') throw new Error('no vote')
  const claim = { name: 'self', addr: Uint8Array.of(10, 0, 0, 9), port: 7946, tags: {}, status: 1 }
  const response = { type: 'conflictResponse', member: { ...claim, ...versions } } as const
  const { ltime, id } = query
  send(c, {
    type: 'queryResponse',
    ltime,
    id,
    from: 'a',
    flags: 0,
    payload: encodeSerfMessage(response),
  })
  expect(kinds(c.tick(10_000))).toEqual(['query-end', 'warning'])
})

test('a node keeps its name if nobody votes, and does not start another vote at once', () => {
  const c = core()
  expect(kinds(c.handleNameConflict('self', RIVAL, 0))).toContain('warning')
  expect(kinds(c.tick(10_000))).toEqual(['query-end', 'warning'])
  expect(c.handleNameConflict('self', RIVAL, 20_000)).toEqual([])
  expect(kinds(c.handleNameConflict('self', RIVAL, 41_000))).toContain('warning')
})

test('a relayed message is forwarded unchanged, whatever it contains (Serf 3.6)', () => {
  const inner = Uint8Array.of(5, 0xff)
  const destAddr = { ip: Uint8Array.of(10, 0, 0, 9), port: 7946, zone: '' }
  const relay = { type: 'relay', destAddr, destName: 'x', inner } as const
  expect(send(core(), relay)).toEqual([
    { kind: 'send', to: { ip: '10.0.0.9', port: 7946 }, node: 'x', body: inner },
  ])
})

test('random bytes from a peer never cause an exception or change the member list', () => {
  const c = core({}, ['a'])
  const random = seededRandom(3)
  for (let n = 0; n < 3000; n++) {
    const body = random.bytes(random.below(60))
    if (body.length > 1) body[0] = n % 10
    c.receive(body, n)
    c.mergeState(body, n % 2 === 0, n)
  }
  expect(c.members()).toHaveLength(2)
})

test("an acknowledged ping updates the node's coordinate, and a reaped member loses its coordinate (Serf 16)", () => {
  const c = core({ tombstoneTimeoutMs: 1000 }, ['a'])
  const peer = core()
  expect(c.coordinate('self')).toEqual(peer.coordinate('self'))
  expect([c.coordinate('a'), c.coordinate('nobody')]).toEqual([undefined, undefined])
  expect(c.handlePingAck('a', 60, peer.ackPayload())).toEqual([])
  expect(c.coordinate('a')).toEqual(peer.coordinate('self'))
  expect(c.coordinate('self')?.error).toBeLessThan(1.5)
  expect(c.stats()).toMatchObject({ coordinate_resets: '0' })
  send(c, { type: 'leave', ltime: 5, node: 'a', prune: false })
  c.handleMemberChange('leave', member('a', 2), 1)
  c.tick(20_000)
  expect([c.member('a'), c.coordinate('a')]).toEqual([undefined, undefined])
})

test('a pruned member loses its coordinate, and an invalid coordinate is logged and ignored', () => {
  const c = core({}, ['a'])
  c.handlePingAck('a', 60, core().ackPayload())
  const before = c.coordinate('self')
  expect(kinds(c.handlePingAck('a', 60, Uint8Array.of(2, 0x80)))).toEqual(['warning'])
  expect(kinds(c.handlePingAck('a', 60, Uint8Array.of(1, 0xc1)))).toEqual(['warning'])
  expect(c.handlePingAck('a', 60, undefined)).toEqual([])
  expect(c.handlePingAck('stranger', 60, core().ackPayload())).toEqual([])
  expect([c.coordinate('self'), c.coordinate('stranger')]).toEqual([before, undefined])
  c.handleMemberChange('leave', member('a', 2), 1)
  send(c, { type: 'leave', ltime: 5, node: 'a', prune: true })
  expect([c.member('a'), c.coordinate('a')]).toEqual([undefined, undefined])
})

test('a second node with the same name triggers a vote, unless conflict resolution is disabled (Serf 10)', () => {
  const claimed = (c: SerfCore) => {
    const effects = c.handleNameConflict('self', RIVAL, 0)
    return [gossiped(c).map(m => m.type === 'query' && m.name), kinds(effects)[0]]
  }
  expect(claimed(core({}, ['a']))).toEqual([['_serf_conflict'], 'warning'])
  expect(claimed(core({ resolveConflicts: false }, ['a']))).toEqual([[], 'warning'])
})

test('a flapping member counts as failed until it has stayed up for a period that grows each time (serf#269)', () => {
  const c = core({}, ['a', 'b'])
  let nowMs = 0
  const flap = (): string[] => {
    const gone = kinds(c.handleMemberChange('leave', member('a', 2), nowMs))
    nowMs += 2_000
    return [...gone, ...kinds(c.handleMemberChange('join', member('a', 2), nowMs))]
  }
  for (let i = 0; i < 3; i++) expect(flap()).toEqual(['member-failed', 'member-join'])
  expect(flap()).toEqual(['member-failed', 'warning', 'member-changed'])
  expect(c.member('a')).toMatchObject({ status: 'failed', isHeld: true, flaps: 3 })
  expect(kinds(c.tick(nowMs + 4_000))).not.toContain('member-join')
  // The member is reachable, so there is no need to ping it.
  expect(kinds(c.tick(nowMs + 4_000))).not.toContain('ping-failed-member')
  // A failure while the member is held emits no event, so no handler runs.
  expect(flap()).toEqual(['member-changed', 'warning', 'member-changed'])
  // The second time, the member is held for twice as long.
  expect(kinds(c.tick(nowMs + 9_900))).not.toContain('member-join')
  expect(kinds(c.tick(nowMs + 10_000))).toContain('member-join')
  expect(c.member('a')).toMatchObject({ status: 'alive', isHeld: false })
  c.tick(nowMs + 30 * 60_000)
  expect(c.member('a')?.flaps).toBeUndefined()
})

test('a flapping member that leaves while it is held counts as left, not as failed', () => {
  const c = core({}, ['a', 'b'])
  for (let nowMs = 0; nowMs < 8_000; nowMs += 2_000) {
    c.handleMemberChange('leave', member('a', 2), nowMs)
    c.handleMemberChange('join', member('a', 2), nowMs + 1_000)
  }
  expect(c.member('a')).toMatchObject({ status: 'failed', isHeld: true })
  send(c, { type: 'leave', ltime: 50, node: 'a', prune: false })
  c.handleMemberChange('leave', member('a', 2), 8_000)
  expect(c.member('a')).toMatchObject({ status: 'left', isHeld: false })
})
