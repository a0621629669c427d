import { EventEmitter } from 'node:events'
import type { Socket } from 'node:net'
import { assert, type Clock, type Random, silentLog } from '../../../src/base/tools/index.ts'
import { CodecError } from '../../../src/base/codec/index.ts'
import {
  encodeTags,
  REQUEST_BYTES_MAX,
  type RpcBackend,
  RpcAuthError,
  RpcClient,
  RpcClosedError,
  RpcDispatcher,
  RpcProtocolError,
  RpcRefusedError,
  RpcSession,
  type RpcSubscription,
  type SerfEvent,
  type SerfMember,
} from '../../../src/gossip/serf/index.ts'
import { recorded } from '../corpus.ts'
import { type Sample, type Target, target } from '../target.ts'
import { chunksOf } from './memberlist.ts'

const member: SerfMember = {
  name: 'web-1',
  addr: Uint8Array.of(10, 0, 0, 1),
  ip: '10.0.0.1',
  port: 7946,
  tags: { role: 'web', dc: 'east' },
  status: 'alive',
  protocolMin: 2,
  protocolMax: 5,
  protocolCur: 5,
  delegateMin: 2,
  delegateMax: 5,
  delegateCur: 5,
  statusLTime: 4,
  goneAtMs: 0,
}
const text = (words: string) => Buffer.from(words)
const EVENTS: readonly SerfEvent[] = [
  { kind: 'member-join', members: [member] },
  { kind: 'user', name: 'deploy', payload: text('v2'), ltime: 7, coalesce: true },
  {
    kind: 'query',
    name: 'load',
    payload: text(''),
    ltime: 8,
    id: 1,
    sourceNode: 'web-1',
    deadlineMs: 1e12,
    respond: async () => {},
  },
]
/** A clock that stands still, so that no timeout ever fires. */
const clock: Clock = { nowMs: () => 1000, after: () => ({ cancel: () => {} }) } as unknown as Clock

/** A fake agent that responds immediately, and sends each new listener one event of each kind. */
const backend: RpcBackend = {
  members: () => [member, { ...member, name: 'db-1', status: 'failed' }],
  join: async addresses => ({ contacted: addresses.length, errors: [] }),
  leave: async () => {},
  forceLeave: async () => {},
  userEvent: async () => {},
  tags: () => member.tags,
  setTags: async tags => void encodeTags(tags),
  stats: () => ({ agent: { name: 'web-1' }, serf: { health_score: '0' } }),
  onEvent: listener => {
    for (const event of EVENTS) listener(event)
    return () => {}
  },
  query: async () =>
    (async function* () {
      yield { kind: 'ack', from: 'web-1', payload: text('') } as const
      yield { kind: 'response', from: 'web-1', payload: text('1.5') } as const
    })(),
  coordinate: () => ({ vec: [0, 0, 0, 0, 0, 0, 0, 0], error: 1.5, adjustment: 0, height: 1e-5 }),
  keys: async () => ({
    error: '',
    keys: { 'EBESExQVFhcYGRobHB0eHw==': 2 },
    messages: {},
    errors: 0,
    nodes: 2,
    responses: 2,
  }),
  logs: { recent: () => ['2026/11/20 09:43:12 [INFO] agent: joined'], onLine: () => () => {} },
}

/**
 * Matches the messages of JavaScript runtime errors, which indicate a bug in our code even if they were
 * caught.
 */
const BROKEN =
  /undefined|null \(|not a function|not iterable|call stack|Invalid (array|string|typed)|out of (range|bounds)/i

async function responsesTo(
  requests: Iterable<Uint8Array>,
  authKey: string,
): Promise<{ responses: Uint8Array; closed: boolean }> {
  const session = new RpcSession(authKey)
  const sent: Uint8Array[] = []
  let sentBytes = 0
  const send = (bytes: Uint8Array) => {
    sentBytes += bytes.length
    sent.push(bytes)
    return sentBytes < 1 << 20
  }
  const dispatcher = new RpcDispatcher(backend, { clock, log: silentLog }, send)
  let closed = false
  for (const chunk of requests) {
    session.receive(chunk)
    for (
      let step = session.next();
      step.kind !== 'wait' && !closed;
      step = closed ? step : session.next()
    ) {
      if (step.kind === 'response') send(step.bytes)
      else if (step.kind === 'close') {
        assert(!BROKEN.test(step.reason), step.reason)
        closed = true
      } else {
        try {
          const response = await dispatcher.perform(step.request)
          send(response.bytes)
          response.followUp?.()
        } catch (failure) {
          if (
            !(
              failure instanceof Error &&
              'code' in failure &&
              failure.code === 'SERF_EXPRESSION_REFUSED'
            )
          )
            throw failure
          closed = true
        }
      }
    }
    assert(
      session.pendingBytes <= REQUEST_BYTES_MAX + chunk.length,
      `${session.pendingBytes} bytes wait`,
    )
    if (closed) break
  }
  await Promise.resolve()
  dispatcher.end()
  const responses = Buffer.concat(sent)
  const said = BROKEN.exec(responses.toString('latin1'))
  assert(said === null, `a response says ${said?.[0]}`)
  return { responses, closed }
}

interface Session {
  readonly name: string
  readonly lines: readonly { readonly dir: string; readonly hex?: string }[]
}

const server = target<Sample>({
  name: 'rpc-server',
  family: 'binary',
  corpus: recorded<{ sessions: Session[] }>('serf-rpc').sessions.map(({ name, lines }) => ({
    name,
    bytes: Buffer.from(lines.map(({ dir, hex }) => (dir === 'c>s' ? (hex ?? '') : '')).join(''), 'hex'),
  })),
  share: 6,
  casesInTest: 2000,
  stateCases: 1,
  start: () => async (_, bytes, random) => {
    const authKey = random.below(4) === 0 ? 'sekret' : ''
    return !(await responsesTo(chunksOf(bytes, random), authKey)).closed
  },
})

/** The calls that a client can make. Each one resolves only after the client has read the response. */
const CALLS: Readonly<Record<string, (client: RpcClient) => Promise<unknown>>> = {
  greet: client => client.logIn('sekret', 1000),
  members: client => client.members(),
  filtered: client => client.members({ status: 'alive' }),
  join: client => client.join(['10.0.0.2']),
  stats: client => client.stats(),
  keys: client => client.runKeyOperation('list'),
  event: client => client.sendUserEvent('deploy', text('v2')),
  tags: client => client.updateTags({ role: 'db' }),
  leave: client => client.leave(),
  events: async client => lastOf(await client.subscribeToEvents('user:deploy')),
  query: async client => lastOf(await client.query({ name: 'load' })),
}

async function lastOf<T>(items: AsyncIterable<T> | RpcSubscription<T>): Promise<T | undefined> {
  let last: T | undefined
  for await (const item of items) last = item
  return last
}

/** A fake socket with only the methods that the client uses. */
class Wire extends EventEmitter {
  readonly written: Uint8Array[] = []
  write(bytes: Uint8Array): boolean {
    this.written.push(bytes)
    return true
  }
  destroy(): void {
    this.emit('close')
  }
}

interface Answered extends Sample {
  readonly call: (client: RpcClient) => Promise<unknown>
}

function clientOn(wire: Wire): RpcClient {
  return new RpcClient(wire as unknown as Socket, { clock, responseTimeoutMs: 1000 })
}

/**
 * Builds a sample from our own RPC server's response to a call. Our server sends the same bytes as the
 * recorded Serf agents.
 */
async function answered(name: string, call: Answered['call']): Promise<Answered> {
  const wire = new Wire()
  const client = clientOn(wire)
  const outcome = call(client).catch(() => undefined)
  await Promise.resolve()
  const greeting = Buffer.from(
    '82a7436f6d6d616e64a968616e647368616b65a353657100' + '81a756657273696f6e01',
    'hex',
  )
  const { responses } = await responsesTo(
    name === 'greet' ? wire.written : [greeting, ...wire.written],
    '',
  )
  client.close()
  await outcome
  return { name, call, bytes: name === 'greet' ? responses : responses.subarray(GREETED_BYTES) }
}

/** The length of the response to the handshake, which is `{Error: "", Seq: 0}`. */
const GREETED_BYTES = 1 + 6 + 1 + 4 + 1

const client = target<Answered>({
  name: 'rpc-client',
  family: 'binary',
  corpus: await Promise.all(Object.entries(CALLS).map(([name, call]) => answered(name, call))),
  share: 6,
  casesInTest: 1750,
  stateCases: 1,
  start:
    () =>
    async ({ call }, bytes, random) => {
      const wire = new Wire()
      const asked = clientOn(wire)
      const outcome = wasRead(call(asked))
      await Promise.resolve()
      for (const chunk of chunksOf(bytes, random)) wire.emit('data', chunk)
      await settle(random)
      wire.emit('close')
      return outcome
    },
})

/**
 * Usually gives the client time to process the response. Sometimes it doesn't, so that the connection
 * closes before the caller has seen the response.
 */
async function settle(random: Random): Promise<void> {
  for (let turns = random.below(4) === 0 ? 0 : 12; turns > 0; turns--) await Promise.resolve()
}

async function wasRead(outcome: Promise<unknown>): Promise<boolean> {
  try {
    await outcome
    return true
  } catch (failure) {
    if (failure instanceof RpcProtocolError) {
      assert(failure.cause instanceof CodecError, `not a refusal: ${String(failure.cause)}`)
      return false
    }
    if (failure instanceof RpcClosedError || failure instanceof RpcRefusedError) return false
    if (failure instanceof RpcAuthError) return false
    throw failure
  }
}

export const rpcTargets: readonly Target[] = [server, client]
