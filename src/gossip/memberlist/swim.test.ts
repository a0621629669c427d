import { expect, test } from 'vitest'
import { type Address, ipToBytes, seededRandom } from '../../base/tools/index.ts'
import type { SwimEffect, Delegate } from './swim-types.ts'
import { META_BYTES_MAX } from './member.ts'
import {
  type Alive,
  decodeMessage,
  encodeMessage,
  type PacketMessage,
  type PushPullNode,
  type Versions,
} from './wire/messages.ts'
import { PROFILES, type ProfileTiming } from './profiles.ts'
import { computePushPullScale, Swim } from './swim.ts'

const vsn: Versions = [1, 5, 2, 2, 5, 5]
const meta = Uint8Array.of(0xff, 0x80)
const host: Delegate = {
  ackPayload: () => undefined,
  broadcasts: () => [],
  queued: () => 0,
  localState: () => new Uint8Array(0),
}

const SUSPENDED: unknown = expect.objectContaining({
  sentence: 'the process was suspended; extending all deadlines',
})
const bytesOf = (ip: string) => ipToBytes(ip) ?? new Uint8Array(0)
const addressOf = (number: number): Address => ({ ip: `10.0.0.${number}`, port: 7946 })

/**
 * Runs a single `Swim`, which is the node `us` at 10.0.0.1. The tests play the other members: `m2` at
 * 10.0.0.2, `m3` at 10.0.0.3, and so on.
 */
class TestNode {
  readonly swim: Swim
  nowMs = 0
  effects: SwimEffect[] = []

  constructor(
    members = 1,
    timing: Partial<ProfileTiming> = {},
    more: { membersMax?: number; host?: Partial<Delegate> } = {},
  ) {
    const own = { name: 'us', addr: bytesOf('10.0.0.1'), port: 7946, meta, vsn }
    const config = {
      ...PROFILES.lan,
      ...timing,
      ...own,
      packetOverheadBytes: 0,
      membersMax: more.membersMax ?? 100,
    }
    this.swim = new Swim(
      config,
      { random: seededRandom(1), wallMs: () => this.nowMs, delegate: { ...host, ...more.host } },
      0,
    )
    for (let number = 2; number <= members; number++) this.receive(alive(number))
  }

  receive(message: PacketMessage, from = addressOf(9)): SwimEffect[] {
    return this.#keep(this.swim.receive([encodeMessage(message)], from, this.nowMs))
  }

  merge(...nodes: PushPullNode[]) {
    const merged = this.swim.merge(
      { type: 'pushPull', join: true, nodes, userState: new Uint8Array(0) },
      this.nowMs,
    )
    this.#keep(merged.effects)
    return merged
  }

  run(forMs: number): SwimEffect[] {
    const untilMs = this.nowMs + forMs
    const all: SwimEffect[] = []
    for (
      let due = this.swim.nextTickMs();
      due !== undefined && due <= untilMs;
      due = this.swim.nextTickMs()
    ) {
      this.nowMs = due
      all.push(...this.#keep(this.swim.tick(due)))
    }
    this.nowMs = untilMs
    return all
  }

  state(name: string) {
    return this.swim.member(name)?.state
  }

  #keep(effects: SwimEffect[]): SwimEffect[] {
    this.effects.push(...effects)
    return effects
  }
}

function alive(number: number, more: Partial<Alive> = {}): Alive {
  const addr = bytesOf(`10.0.0.${number}`)
  return { type: 'alive', incarnation: 1, node: `m${number}`, addr, port: 7946, meta, vsn, ...more }
}

function entry(number: number, state: number, more: Partial<PushPullNode> = {}): PushPullNode {
  const addr = bytesOf(`10.0.0.${number}`)
  return { name: `m${number}`, addr, port: 7946, meta, incarnation: 1, state, vsn, ...more }
}

const sent = (effects: readonly SwimEffect[]) =>
  effects.flatMap(effect =>
    effect.kind === 'send' ? [{ to: effect.to, messages: effect.parts.map(decodeMessage) }] : [],
  )
const messages = (effects: readonly SwimEffect[]) => sent(effects).flatMap(packet => packet.messages)
const changes = (effects: readonly SwimEffect[]) =>
  effects.flatMap(effect =>
    effect.kind === 'changed' ? [`${effect.change} ${effect.member.name}`] : [],
  )
const dead = (node: string, from: string, incarnation = 1) =>
  ({ type: 'dead', node, from, incarnation }) as const
const suspect = (node: string, from: string, incarnation = 1) =>
  ({ type: 'suspect', node, from, incarnation }) as const

test('an alive message adds a new member, a newer one with other metadata updates it, and an old one changes nothing (6.2)', () => {
  const node = new TestNode()
  expect(changes(node.receive(alive(2)))).toEqual(['join us', 'join m2'])
  expect(changes(node.receive(alive(2, { meta: Uint8Array.of(1) })))).toEqual([])
  expect(changes(node.receive(alive(2, { meta: Uint8Array.of(1), incarnation: 2 })))).toEqual([
    'update m2',
  ])
  expect(changes(node.receive(alive(2, { incarnation: 1 })))).toEqual([])
})

test('an alive member keeps its name when another address announces it, and only a conflict is reported (6.2)', () => {
  const node = new TestNode(2)
  const effects = node.receive(alive(2, { addr: bytesOf('10.0.0.77'), incarnation: 9 }))
  expect(effects).toMatchObject([
    { kind: 'conflict', existing: { name: 'm2' }, other: { ip: '10.0.0.77', port: 7946 } },
  ])
  expect(node.swim.member('m2')).toMatchObject({ ip: '10.0.0.2', incarnation: 1 })
})

test('the 16-byte form of an IPv4 address is a different address (5)', () => {
  const node = new TestNode(2)
  const mapped = Uint8Array.of(0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 255, 255, 10, 0, 0, 2)
  expect(node.receive(alive(2, { addr: mapped, incarnation: 2 }))[0]?.kind).toBe('conflict')
})

test('a member that left or died can return from another address at once, even with an old incarnation (6.2; Serf waits until the entry is reaped)', () => {
  const node = new TestNode(3)
  node.receive(dead('m2', 'm2'))
  expect(changes(node.receive(alive(2, { addr: bytesOf('10.0.0.77'), incarnation: 1 })))).toEqual([
    'join m2',
  ])
  node.receive(dead('m3', 'm2'))
  expect(changes(node.receive(alive(3, { addr: bytesOf('10.0.0.78'), incarnation: 1 })))).toEqual([
    'join m3',
  ])
})

test('a name moves to a new address if the member that has the name does not respond to the next probe', () => {
  const node = new TestNode(3)
  expect(node.receive(alive(2, { addr: bytesOf('10.0.0.77'), incarnation: 1 }))[0]?.kind).toBe(
    'conflict',
  )
  const effects = node.run(4000) // The test doesn't respond to any ping.
  expect(node.swim.member('m2')).toMatchObject({ ip: '10.0.0.77', state: 'alive' })
  expect(messages(effects)).toContainEqual(expect.objectContaining({ type: 'alive', node: 'm2' }))
})

test('a member that responds to the next probe keeps its name, even if others suspect it', () => {
  const node = new TestNode(2)
  node.receive(alive(2, { addr: bytesOf('10.0.0.77'), incarnation: 9 }))
  let probe: PacketMessage | undefined
  while (probe === undefined) probe = messages(node.run(50)).find(message => message.type === 'ping')
  if (probe.type !== 'ping') throw new Error('the holder is not probed')
  node.receive({ type: 'ack', seqNo: probe.seqNo, payload: undefined })
  node.receive({ type: 'suspect', incarnation: 1, node: 'm2', from: 'm9' })
  node.receive(alive(2, { addr: bytesOf('10.0.0.77'), incarnation: 9 }))
  expect(node.swim.member('m2')).toMatchObject({ ip: '10.0.0.2', incarnation: 1 })
})

test('an alive message with invalid versions, too much metadata, no name or no address is refused', () => {
  const node = new TestNode()
  const bad: Partial<Alive>[] = [
    { vsn: [0, 5, 2, 2, 5, 5] },
    { vsn: [3, 2, 2, 2, 5, 5] },
    { meta: new Uint8Array(META_BYTES_MAX + 1) },
    { node: '' },
    { addr: new Uint8Array(5) },
  ]
  for (const more of bad) node.receive(alive(2, more))
  expect([...node.swim.members()].length).toBe(1)
})

test('the number of members is limited: a flood of names is refused', () => {
  const node = new TestNode(1, {}, { membersMax: 3 })
  for (let number = 2; number < 50; number++) node.receive(alive(number))
  expect([...node.swim.members()].length).toBe(3)
})

test('when the member table is full, a member that left makes room for a new member', () => {
  const node = new TestNode(2, {}, { membersMax: 2 })
  node.receive(dead('m2', 'm2', 1))
  node.run(31_000)
  node.receive(alive(3))
  expect([...node.swim.members()].map(({ name }) => name)).toEqual(['us', 'm3'])
})

test('a node that is declared suspect or dead refutes this with a higher incarnation (6.5)', () => {
  const node = new TestNode(2)
  node.receive(suspect('us', 'm2', 100))
  expect(node.swim.local).toMatchObject({ state: 'alive', incarnation: 101 })
  node.receive(dead('us', 'm2', 200))
  expect(node.swim.local.incarnation).toBe(201)
  expect(node.swim.healthScore).toBe(2)
  expect(messages(node.run(1000))).toContainEqual(
    expect.objectContaining({ node: 'us', incarnation: 201 }),
  )
})

test('a node refutes an incorrect alive message about itself, but not an echo of its own message (6.2)', () => {
  const node = new TestNode(2)
  const own = { node: 'us', addr: bytesOf('10.0.0.1') }
  node.receive(alive(1, own))
  expect(node.swim.local.incarnation).toBe(1)
  node.receive(alive(1, { ...own, meta: Uint8Array.of(1), incarnation: 7 }))
  expect(node.swim.local).toMatchObject({ incarnation: 8, meta })
})

test('a suspect that does not refute is declared dead when the suspicion timeout expires (6.6)', () => {
  const node = new TestNode(3, { probeIntervalMs: 1000 })
  node.receive(suspect('m2', 'm9'))
  expect(node.state('m2')).toBe('suspect')
  node.run(3900)
  expect(node.state('m2')).toBe('suspect')
  expect(changes(node.run(200))).toEqual(['leave m2'])
  expect(node.state('m2')).toBe('dead')
})

test('the log says in whole milliseconds how long a suspect had to refute', () => {
  const node = new TestNode(3, { probeIntervalMs: 1000 })
  node.receive(suspect('m2', 'm9'))
  node.run(3900)
  const logs = node.swim.tick(4001.351).flatMap(effect => (effect.kind === 'log' ? [effect] : []))
  expect(logs).toContainEqual(expect.objectContaining({ fields: { member: 'm2', afterMs: 4001 } }))
})

test('confirmations shorten a suspicion, and only independent ones are gossiped (6.6)', () => {
  const node = new TestNode(13, { probeIntervalMs: 1000, gossipIntervalMs: 1e6 })
  node.receive(suspect('m2', 'm3'))
  // This comes from the first accuser again, so it is not an independent confirmation.
  node.receive(suspect('m2', 'm3'))
  node.run(12_000)
  expect(node.state('m2')).toBe('suspect')
  node.receive(suspect('m2', 'm4'))
  node.receive(suspect('m2', 'm5'))
  node.run(1)
  // Both confirmations have arrived, and the minimum timeout of 4.452 s has passed.
  expect(node.state('m2')).toBe('dead')
})

test("a confirmation can expire a suspicion immediately, and the node doesn't mistake this for having been suspended", () => {
  const node = new TestNode(13, { probeIntervalMs: 1e6, gossipIntervalMs: 1e6 })
  node.receive(suspect('m2', 'm3'))
  node.run(20e6) // The minimum timeout of 4.452 probe intervals has passed, but the maximum has not.
  node.receive(suspect('m2', 'm4'))
  node.receive(suspect('m2', 'm5'))
  expect(node.swim.nextTickMs()).toBe(node.nowMs)
  node.run(0)
  expect(node.state('m2')).toBe('dead')
  expect(node.effects).not.toContainEqual(SUSPENDED)
})

test('a suspect that refutes in time is alive again, without an event (6.2)', () => {
  const node = new TestNode(3)
  node.receive(suspect('m2', 'm3'))
  expect(changes(node.receive(alive(2, { incarnation: 2 })))).toEqual([])
  expect(node.state('m2')).toBe('alive')
})

test('a node sends an ack to the address in the ping, otherwise to its sender, and ignores a ping for another name (6.7)', () => {
  const node = new TestNode(2)
  const source = { sourceAddr: bytesOf('10.0.0.2'), sourcePort: 7000, sourceNode: 'm2' }
  const [named] = sent(node.receive({ type: 'ping', seqNo: 5, node: 'us', ...source }))
  expect(named?.to).toEqual({ ip: '10.0.0.2', port: 7000 })
  expect(named?.messages[0]).toMatchObject({ type: 'ack', seqNo: 5 })
  const [bare] = sent(node.receive({ type: 'ping', seqNo: 6, node: '' }, addressOf(8)))
  expect(bare?.to).toEqual(addressOf(8))
  expect(node.receive({ type: 'ping', seqNo: 7, node: 'other' })).toEqual([])
})

test('a ping from an unknown node starts a push/pull with it, at most once a second', () => {
  const node = new TestNode()
  const ping = {
    type: 'ping',
    seqNo: 1,
    node: 'us',
    sourceAddr: bytesOf('10.0.0.7'),
    sourcePort: 7946,
  } as const
  const asked = () =>
    node.receive({ ...ping, sourceNode: 'm7' }).filter(({ kind }) => kind === 'push-pull')
  expect(asked()).toMatchObject([{ kind: 'push-pull', peer: addressOf(7), node: 'm7' }])
  expect(asked()).toEqual([])
  node.run(1000)
  expect(asked()).toHaveLength(1)
})

test('a member that sends a ping after it left is sent its own leave message, so that it can refute it', () => {
  const node = new TestNode(2)
  const ping = { type: 'ping', seqNo: 1, node: 'us', sourceNode: 'm2' } as const
  const answers = () => sent(node.receive(ping, addressOf(2)))
  node.receive(dead('m2', 'm2', 5))
  expect(answers()[1]).toEqual({ to: addressOf(2), messages: [dead('m2', 'm2', 5)] })
  node.receive(alive(2, { incarnation: 6 }))
  expect(answers()).toHaveLength(1) // Only the ack is sent.
})

test('a node whose ping gets no ack tries indirect pings and TCP before it suspects the member (6.7)', () => {
  const node = new TestNode(3, { gossipIntervalMs: 1e6 })
  const effects = node.run(4000)
  const kinds = messages(effects).map(({ type }) => type)
  expect(kinds).toContain('ping')
  expect(kinds).toContain('indirectPing')
  expect(effects.some(({ kind }) => kind === 'stream-ping')).toBe(true)
  expect([node.state('m2'), node.state('m3')]).toContain('suspect')
  expect(node.swim.healthScore).toBeGreaterThan(0)
})

test('a direct ack gives the round-trip time and the payload to the delegate (6.7)', () => {
  const node = new TestNode(2)
  let ping: PacketMessage | undefined
  while (ping === undefined) ping = messages(node.run(50)).find(({ type }) => type === 'ping')
  if (ping.type !== 'ping') throw new Error('not a ping')
  const done = node.receive({ type: 'ack', seqNo: ping.seqNo, payload: Uint8Array.of(1) })
  expect(done.find(({ kind }) => kind === 'ping-done')).toMatchObject({
    member: { name: 'm2' },
    payload: Uint8Array.of(1),
  })
  expect(node.receive({ type: 'ack', seqNo: ping.seqNo, payload: undefined })).toEqual([]) // a second ack has no effect
})

test('a suspect learns of the suspicion with the next ping (Lifeguard, buddy system)', () => {
  const node = new TestNode(2, { gossipIntervalMs: 1e6 })
  node.receive(suspect('m2', 'm9'))
  const probe = sent(node.run(2000)).find(({ messages: [first] }) => first?.type === 'ping')
  expect(probe?.messages).toMatchObject([{ type: 'ping' }, { type: 'suspect', node: 'm2', from: 'us' }])
  expect(probe?.messages).toHaveLength(2)
})

test('a node pings a member on behalf of another node, and sends a nack if there is no response (6.7)', () => {
  const node = new TestNode(3, { probeIntervalMs: 1e6, gossipIntervalMs: 1e6 })
  const source = { sourceAddr: bytesOf('10.0.0.3'), sourcePort: 7946, sourceNode: 'm3' }
  const request = {
    type: 'indirectPing',
    seqNo: 42,
    target: bytesOf('10.0.0.2'),
    port: 7946,
    node: 'm2',
  } as const
  const ask = () =>
    messages(node.receive({ ...request, nack: true, ...source })).find(({ type }) => type === 'ping')
  const ping = ask()
  if (ping?.type !== 'ping') throw new Error('the target was not pinged')
  const relayed = sent(node.receive({ type: 'ack', seqNo: ping.seqNo, payload: Uint8Array.of(9) }))
  expect(relayed[0]?.to).toEqual(addressOf(3))
  expect(relayed[0]?.messages[0]).toMatchObject({ type: 'ack', seqNo: 42 })
  ask()
  expect(messages(node.run(500))).toContainEqual({ type: 'nack', seqNo: 42 })
})

test('a member that a peer’s list reports as dead only becomes suspect, and a node refutes its own death (6.11)', () => {
  const node = new TestNode(3)
  const us = { name: 'us', addr: bytesOf('10.0.0.1') }
  node.merge(entry(2, 2), entry(3, 3), entry(4, 0), entry(1, 2, { ...us, incarnation: 5 }))
  expect(['m2', 'm3', 'm4', 'us'].map(name => node.state(name))).toEqual([
    'suspect',
    'left',
    'alive',
    'alive',
  ])
  expect(node.swim.local.incarnation).toBe(6)
})

test('a member list with no common protocol version is refused entirely, and the error explains why (6.12)', () => {
  const node = new TestNode()
  const { refused } = node.merge(entry(2, 0), entry(3, 0, { vsn: [1, 5, 2, 0, 0, 0] }))
  expect(refused).toBe('m2 uses Serf protocol version 5, but the cluster needs 2 to 0')
  expect([...node.swim.members()].length).toBe(1)
})

test('an entry without versions is skipped, and does not prevent the merge', () => {
  const node = new TestNode()
  expect(node.merge(entry(2, 0), entry(3, 0, { vsn: undefined })).refused).toBeUndefined()
  expect([node.state('m2'), node.state('m3')]).toEqual(['alive', undefined])
})

test('dead members still receive gossip for a while and are then forgotten, but members that left receive none (6.9, 6.10)', () => {
  const node = new TestNode(3, { probeIntervalMs: 500 })
  node.receive(dead('m2', 'm9'))
  node.receive(dead('m3', 'm3'))
  const to = sent(node.run(1000)).map(packet => packet.to.ip)
  expect(to).toContain('10.0.0.2')
  expect(to).not.toContain('10.0.0.3')
  node.run(280_000)
  expect([...node.swim.members()].length).toBe(3)
  node.run(30_000)
  expect([...node.swim.members()].length).toBe(1)
})

test('each broadcast is sent four times in a cluster of fewer than ten members (6.10)', () => {
  const node = new TestNode(3, { probeIntervalMs: 1e6 })
  node.run(5000)
  node.receive(suspect('m2', 'm9'))
  const packets = messages(node.run(3000)).filter(({ type }) => type === 'suspect')
  expect(packets).toHaveLength(4)
})

test('new metadata is sent directly to the chosen members, and again after 30, 90 and 200 ms until they ack', () => {
  const node = new TestNode(3, { probeIntervalMs: 1e6, gossipIntervalMs: 1e6 })
  const first = sent(node.swim.updateMeta(Uint8Array.of(1), ['m2', 'nobody'], 1, node.nowMs))
  expect(first).toMatchObject([
    { to: addressOf(2), messages: [{ type: 'ping' }, { node: 'us', incarnation: 2 }] },
  ])
  expect([30, 60, 110].map(forMs => sent(node.run(forMs)).length)).toEqual([1, 1, 1])
  const again = sent(node.swim.updateMeta(Uint8Array.of(2), ['m3'], 2, node.nowMs))
  const ping = again[0]?.messages[0]
  if (ping?.type !== 'ping') throw new Error('no ping before the alive')
  node.receive({ type: 'ack', seqNo: ping.seqNo, payload: undefined })
  expect(sent(node.run(1000))).toEqual([])
})

test('an update is complete once it was sent often enough, or immediately if there are no other members (6.13)', () => {
  const alone = new TestNode()
  expect(alone.swim.updateMeta(Uint8Array.of(1), [], 7, 0)).toContainEqual({
    kind: 'announced',
    updateNumber: 7,
  })
  const node = new TestNode(3)
  const now = node.swim.updateMeta(Uint8Array.of(1), [], 8, 0)
  expect(now.some(({ kind }) => kind === 'announced')).toBe(false)
  expect(node.run(3000)).toContainEqual({ kind: 'announced', updateNumber: 8 })
})

test('a node that leaves gossips its departure and stops refuting, but still responds to pings (6.14)', () => {
  const node = new TestNode(3)
  node.swim.leave(0)
  expect(node.run(3000)).toContainEqual({ kind: 'left' })
  const update = node.swim.updateMeta(Uint8Array.of(1), ['m2'], 9, node.nowMs)
  // Nothing is sent, because an alive message would undo the leave.
  expect(update).toEqual([{ kind: 'announced', updateNumber: 9 }])
  node.receive(dead('us', 'm2', 50))
  expect(node.swim.local).toMatchObject({ state: 'left', incarnation: 1 })
  expect(messages(node.receive({ type: 'ping', seqNo: 1, node: 'us' }))[0]).toMatchObject({
    type: 'ack',
  })
})

test('a node that was suspended for a minute suspects nobody, because all of its deadlines are extended', () => {
  const node = new TestNode(5)
  const probes = messages(node.run(1900)).filter(({ type }) => type === 'ping')
  expect(probes.length).toBeGreaterThan(0)
  node.nowMs += 60_000
  const late = node.swim.tick(node.nowMs)
  expect(late).toContainEqual(SUSPENDED)
  expect(messages(late).filter(({ type }) => type === 'suspect' || type === 'dead')).toEqual([])
  expect(node.swim.aliveCount()).toBe(5)
})

test('invalid messages are dropped', () => {
  const node = new TestNode()
  const random = seededRandom(9041)
  for (let round = 0; round < 2000; round++)
    node.swim.receive([random.bytes(random.below(60))], addressOf(9), 0)
  expect([...node.swim.members()].length).toBe(1)
})

test('the push/pull interval is longer in large clusters (6.11)', () => {
  expect([1, 32, 33, 64, 65, 128].map(computePushPullScale)).toEqual([1, 1, 2, 2, 3, 3])
})

test('a node does not wake up for gossip while it has nothing to send, and later keeps to the same 200 ms intervals', () => {
  const node = new TestNode(3, { probeIntervalMs: 3_600_000, pushPullIntervalMs: 3_600_000 })
  const gossipTimes = (forMs: number) => {
    const times: number[] = []
    const untilMs = node.nowMs + forMs
    for (
      let due = node.swim.nextTickMs();
      due !== undefined && due <= untilMs;
      due = node.swim.nextTickMs()
    ) {
      node.nowMs = due
      if (sent(node.swim.tick(due)).length > 0) times.push(due)
    }
    node.nowMs = untilMs
    return times
  }
  const before = gossipTimes(10_000)
  expect(before.length).toBeGreaterThan(0)
  expect(node.swim.nextTickMs()).toBeGreaterThan(3_600_000)
  node.nowMs += 1_234
  node.swim.updateMeta(Uint8Array.of(1), [], 1, node.nowMs)
  const after = gossipTimes(10_000)
  const beat = (times: readonly number[]) => Math.round((times[0] ?? 0) % 200)
  expect(after[0]).toBeLessThanOrEqual(11_434)
  expect(beat(after)).toBe(beat(before))
})

test('a message that the delegate queues is sent with the next gossip', () => {
  const waiting: Uint8Array[] = []
  const more = { queued: () => waiting.length, broadcasts: () => waiting.splice(0) }
  const node = new TestNode(
    2,
    { probeIntervalMs: 3_600_000, pushPullIntervalMs: 3_600_000 },
    { host: more },
  )
  node.run(10_000)
  waiting.push(Uint8Array.of(7))
  node.swim.scheduleGossip(node.nowMs)
  const [packet] = sent(node.run(200))
  expect(packet?.messages).toContainEqual({ type: 'user', body: Uint8Array.of(7) })
})

test('alive members get gossip before dead ones, because each message is sent only a few times', () => {
  const node = new TestNode(4, { retransmitMult: 2, probeIntervalMs: 1e6 })
  node.run(10_000) // Wait until the messages about the joins have been sent.
  for (const name of ['m2', 'm3']) node.receive(dead(name, 'm4'))
  node.run(10_000)
  for (let round = 0; round < 20; round++) {
    node.nowMs += 100
    node.effects = node.swim.updateMeta(Uint8Array.of(round), [], round, node.nowMs)
    const packets = sent([...node.effects, ...node.run(2_000)]).filter(packet =>
      packet.messages.some(message => message.type === 'alive' && message.node === 'us'),
    )
    expect(packets[0]?.to).toEqual(addressOf(4))
  }
})

test('a node can ping a member at any time, and the ack changes nothing', () => {
  const node = new TestNode(3, { probeIntervalMs: 3_600_000, pushPullIntervalMs: 3_600_000 })
  node.run(10_000)
  const [packet] = sent(node.swim.pingMember('m2', node.nowMs))
  expect(packet?.to).toEqual(addressOf(2))
  const ping = packet?.messages.find(message => message.type === 'ping')
  if (ping?.type !== 'ping') throw new Error('no ping')
  expect(node.receive({ type: 'ack', seqNo: ping.seqNo, payload: undefined })).toEqual([])
  expect(node.swim.pingMember('nobody', node.nowMs)).toEqual([])
})

test('an incarnation that is too high to be refuted is ignored, and a lower one is accepted and can be refuted', () => {
  const node = new TestNode(2)
  const incarnation = 0xffff_ffff
  node.receive({ type: 'dead', incarnation, node: 'm2', from: 'm2' })
  node.receive({ type: 'suspect', incarnation, node: 'us', from: 'm2' })
  node.receive(alive(3, { incarnation }))
  node.merge(entry(2, 3, { incarnation }), entry(4, 0, { incarnation }))
  expect([...node.swim.members()].map(m => [m.name, m.state, m.incarnation])).toEqual([
    ['us', 'alive', 1],
    ['m2', 'alive', 1],
  ])
  node.run(1)
  node.receive({ type: 'dead', incarnation: 2 ** 30, node: 'm2', from: 'm2' })
  expect(node.state('m2')).toBe('left')
  node.run(1_000)
  node.receive(alive(2, { incarnation: 2 ** 30 + 1 }))
  expect(node.state('m2')).toBe('alive')
})
