import { expect, test } from 'vitest'
import { seededRandom } from '../../../base/tools/index.ts'
import type { Member } from '../../memberlist/index.ts'
import { Keyring } from '../../memberlist/index.ts'
import { SerfCore, type SerfCoreConfig } from './core.ts'
import { handleKeyQuery } from '../keys/drivers/key-responses.ts'
import type { ReceivedQuery, SerfEffect } from '../effects.ts'
import { encodeFilters } from './query-filters.ts'
import {
  decodeSerfMessage,
  encodeSerfMessage,
  QueryFlag,
  type QueryMessage,
  type QueryResponse,
  type Relay,
} from '../messages.ts'
import { encodeTags } from '../tags.ts'

const NONE = new Uint8Array(0)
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

function member(name: string, last: number, protocolMax: number, role: string): Member {
  const state = {
    incarnation: 1,
    state: 'alive',
    stateChangedAtMs: 0,
    vsn: [1, protocolMax, 2, 2, 5, 5],
  } as const
  const at = { addr: Uint8Array.of(10, 0, 0, last), ip: `10.0.0.${last}`, port: 7946 }
  return { name, ...at, meta: encodeTags({ role }), ...state }
}

/**
 * Returns a `SerfCore` for the member `self`, which has the role `web`, in a cluster with the members
 * `others`. By default, every member's protocol version supports relaying messages.
 */
function core(
  others: readonly string[] = [],
  protocolMax: (name: string) => number = () => 5,
): SerfCore {
  const made = new SerfCore(config, seededRandom(7), 0)
  for (const [i, name] of ['self', ...others].entries())
    made.handleMemberChange(
      'join',
      member(name, i + 1, protocolMax(name), name === 'self' ? 'web' : 'db'),
      0,
    )
  return made
}

const asked: QueryMessage = {
  type: 'query',
  ltime: 5,
  id: 77,
  addr: Uint8Array.of(10, 0, 0, 9),
  port: 7946,
  sourceNode: 'asker',
  filters: [],
  flags: 0,
  relayFactor: 0,
  timeoutNs: 1e9,
  name: 'load',
  payload: NONE,
}
const receive = (c: SerfCore, query: Partial<QueryMessage>, nowMs = 0) =>
  c.receive(encodeSerfMessage({ ...asked, ...query }), nowMs)
const kinds = (effects: readonly SerfEffect[]) => effects.map(({ kind }) => kind)
const gossiped = (c: SerfCore) => c.takeBroadcasts(3, 1400).map(decodeSerfMessage)
const sentBy = (effects: readonly SerfEffect[]) => effects.flatMap(e => (e.kind === 'send' ? [e] : []))
const delivered = (effects: readonly SerfEffect[]) =>
  (effects.find(({ kind }) => kind === 'query') as { query: ReceivedQuery }).query

test('every member gossips a query unchanged, unless its flags forbid it (Serf 8.2)', () => {
  for (const [flags, passedOn] of [
    [0, 1],
    [QueryFlag.ack, 1],
    [QueryFlag.noBroadcast, 0],
    [QueryFlag.noBroadcast | QueryFlag.ack, 0],
  ] as const) {
    const c = core(['a'])
    const effects = receive(c, { flags })
    expect(kinds(effects)).toEqual((flags & QueryFlag.ack) === 0 ? ['query'] : ['send', 'query'])
    expect(gossiped(c)).toHaveLength(passedOn)
  }
})

test('a query that is still queued after its timeout is no longer gossiped', () => {
  const c = core(['a'])
  receive(c, { ltime: 5 })
  receive(c, { ltime: 6, timeoutNs: 60e9 })
  receive(c, { ltime: 7 }, 5_000)
  expect(gossiped(c)).toMatchObject([{ ltime: 6 }, { ltime: 7 }])
})

test('a member handles a query only if all filters match, and otherwise does not even acknowledge it (Serf 8.3)', () => {
  const both = (tags: Record<string, string>, nodes: string[]) => encodeFilters({ nodes, tags })
  const heard = (filters: Uint8Array[]) =>
    kinds(receive(core(['a']), { filters, flags: QueryFlag.ack }))
  expect(heard(both({ role: 'we' }, ['a', 'self']))).toEqual(['send', 'query'])
  expect(heard(both({ role: '^e' }, ['self']))).toEqual([])
  expect(heard(both({ role: 'web' }, ['a']))).toEqual([])
  expect(heard([...both({}, ['self']), NONE])).toEqual([])
})

test('two queries with the same time are both delivered, and a repeated query is delivered once (Serf 8.2)', () => {
  const c = core()
  expect([{ id: 1 }, { id: 2 }, { id: 1 }].map(query => kinds(receive(c, query)))).toEqual([
    ['query'],
    ['query'],
    [],
  ])
})

test('queries and user events more than 511 Lamport times old are ignored (Serf 7.2)', () => {
  const c = core()
  receive(c, { ltime: 1000 })
  expect(kinds(receive(c, { ltime: 488 }))).toEqual(['warning'])
  expect(kinds(receive(c, { ltime: 489 }))).toEqual(['query'])
  const event = (ltime: number) =>
    kinds(
      c.receive(
        encodeSerfMessage({ type: 'userEvent', ltime, name: 'e', payload: NONE, coalesce: false }),
        0,
      ),
    )
  event(1000)
  expect([event(488), event(489)]).toEqual([['warning'], ['event']])
})

test('a response that is too large when encoded is refused, and a smaller one can still be sent (Serf 8.4)', () => {
  const c = core()
  const query = delivered(receive(c, { id: 0x1000_0000 }))
  const room = 1024 - 41 - 'self'.length
  expect(() => c.queries.respond(query, new Uint8Array(room + 1), 0)).toThrow(
    'response exceeds limit of 1024 bytes',
  )
  const [sent] = sentBy(c.queries.respond(query, new Uint8Array(room), 0))
  expect([sent?.body.length, sent?.to, sent?.node]).toEqual([
    1024,
    { ip: '10.0.0.9', port: 7946 },
    'asker',
  ])
  expect(() => c.queries.respond(query, NONE, 0)).toThrow('response already sent')
  const late = delivered(receive(c, { id: 2 }))
  expect(() => c.queries.respond(late, NONE, 1001)).toThrow('response is past the deadline')
})

test('a query that is too large is refused and does not change the clock (Serf 8.1)', () => {
  const c = core(['a'])
  const before = c.queries.clock.time()
  expect(() => c.queries.send({ name: 'q', payload: new Uint8Array(1000) }, 0)).toThrow(
    'query exceeds limit of 1024 bytes',
  )
  expect([c.queries.clock.time(), gossiped(c)]).toEqual([before, []])
})

test('the default timeout of a query grows with the cluster: 3.2 s up to 9 members, 6.4 s from 10 (Serf 8.1)', () => {
  for (const [others, timeoutMs] of [
    [0, 3200],
    [8, 3200],
    [9, 6400],
  ] as const) {
    const c = core(Array.from({ length: others }, (_, i) => `m${i}`))
    expect(c.queries.send({ name: 'q', payload: NONE }, 1000).deadlineMs).toBe(1000 + timeoutMs)
  }
})

test('a timeout of years is capped at 104 days, the most nanoseconds that a JavaScript number holds exactly', () => {
  const c = core(['a'])
  c.queries.send({ name: 'q', payload: NONE, timeoutMs: 9.2e12 }, 0)
  expect(gossiped(c)).toMatchObject([{ type: 'query', timeoutNs: Number.MAX_SAFE_INTEGER }])
  const years = Buffer.from(encodeSerfMessage({ ...asked, timeoutNs: Number.MAX_SAFE_INTEGER }))
  // The timeout is the last field of the message, and is eight bytes long.
  years.fill(0x7f, years.length - 8, years.length - 7)
  expect(delivered(c.receive(years, 0)).message.timeoutNs).toBe(Number.MAX_SAFE_INTEGER)
})

test("each member's acknowledgment and response are counted once, and only until the deadline (Serf 8.6)", () => {
  const c = core(['a', 'b'])
  const { ltime, id, deadlineMs } = c.queries.send(
    { name: 'q', payload: NONE, wantAck: true, timeoutMs: 1000 },
    0,
  )
  const answer = (response: Partial<QueryResponse>, nowMs = 10) => {
    const whole = {
      type: 'queryResponse',
      ltime,
      id,
      from: 'a',
      flags: 0,
      payload: NONE,
      ...response,
    } as const
    return c
      .receive(encodeSerfMessage(whole), nowMs)
      .flatMap(e => (e.kind === 'query-response' ? [`${e.response.kind} ${e.response.from}`] : []))
  }
  expect(answer({})).toEqual(['response a'])
  expect(answer({ payload: Uint8Array.of(1) })).toEqual([])
  expect(answer({ flags: QueryFlag.ack })).toEqual(['ack a'])
  expect(answer({ flags: QueryFlag.ack })).toEqual([])
  expect(answer({ from: 'b', id: id + 1 })).toEqual([])
  expect(answer({ from: 'b', ltime: ltime + 1 })).toEqual([])
  expect(answer({ from: 'b' }, deadlineMs)).toEqual(['response b'])
  expect(kinds(c.tick(deadlineMs))).toContain('query-end')
  expect(answer({ from: 'b', flags: QueryFlag.ack }, deadlineMs)).toEqual([])
})

test("a response goes directly to the query's sender, and also through as many relays as the sender asked for (Serf 8.5)", () => {
  const relayed = (c: SerfCore, relayFactor: number) => {
    const query = delivered(receive(c, { relayFactor }))
    const [direct, ...relays] = sentBy(c.queries.respond(query, Uint8Array.of(1), 0))
    for (const { body } of relays) {
      const relay = decodeSerfMessage(body) as Relay
      expect([relay.destName, relay.destAddr.port, Buffer.from(relay.inner)]).toEqual([
        'asker',
        7946,
        Buffer.from(direct?.body ?? []),
      ])
    }
    return relays.map(({ node }) => node).sort()
  }
  expect(relayed(core(['a', 'b', 'c']), 0)).toEqual([])
  expect(relayed(core(['a', 'b']), 2)).toEqual(['a', 'b'])
  expect(relayed(core(['a']), 2)).toEqual([])
  expect(
    relayed(
      core(['a', 'old', 'c'], name => (name === 'old' ? 4 : 5)),
      3,
    ),
  ).toEqual(['a', 'c'])
})

test('internal queries never reach the application: a ping is acknowledged, and an unknown query is also logged (Serf 9)', () => {
  const c = core()
  const flags = QueryFlag.ack
  expect(kinds(receive(c, { name: '_serf_ping', flags, id: 1 }))).toEqual(['send', 'save-query-time'])
  expect(kinds(receive(c, { name: '_serf_stats', flags, id: 2 }))).toEqual([
    'send',
    'save-query-time',
    'warning',
  ])
  expect(kinds(receive(c, { name: '_serf_conflict', payload: Buffer.from('self'), id: 3 }))).toEqual([
    'save-query-time',
  ])
  expect(kinds(receive(c, { name: '_serf_list-keys', id: 4 }))).toEqual([
    'save-query-time',
    'key-query',
  ])
})

test('a list of keys that is too long is shortened, and says how many keys it shows (Serf 9)', async () => {
  const c = core()
  const keyring = new Keyring(Array.from({ length: 60 }, (_, i) => new Uint8Array(32).fill(i)))
  const query = { ...asked, name: '_serf_list-keys' }
  const payload = await handleKeyQuery(query, { keyring }, bytes =>
    c.queries.responseFits(query, bytes),
  )
  expect(c.queries.responseFits(query, payload)).toBe(true)
  const response = decodeSerfMessage(payload)
  if (response.type !== 'keyResponse') throw new Error('not a key response')
  expect([response.result, response.keys?.[0]]).toEqual([true, response.primaryKey])
  expect(response.message).toBe(`the response has room for only ${response.keys?.length} of 60 keys`)
})
