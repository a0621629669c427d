import { expect, test } from 'vitest'
import { type ApiBackend, RefusedError } from '../api/index.ts'
import {
  allocateFreePort,
  Scope,
  silentLog,
  systemClock,
  systemRandom,
} from '../../base/tools/index.ts'
import { startPeers } from './peers.ts'
import { ALL_ROUTES } from '../../agent/routes.ts'

const CLUSTER_KEY = Buffer.alloc(32, 1)
const BALANCER_KEY = Buffer.alloc(32, 2)

/**
 * Starts the agents `a` and `b`, both with the given handlers.
 * @returns the peers of `a`, and the time of the agents' clock, which a test can change
 */
async function twoAgents(
  scope: Scope,
  handlers: Record<string, () => unknown>,
  keys: { cluster?: Uint8Array; balancer?: Uint8Array } = { cluster: CLUSTER_KEY },
) {
  const port = allocateFreePort(systemRandom)
  const memberOf = (name: string, ip: string) => ({ name, ip, port: 1, status: 'alive' })
  const a = memberOf('a', '127.0.0.1')
  const b = memberOf('b', '127.0.0.2')
  const members = [a, b, memberOf('gone', '127.0.0.3')]
  const time = { nowMs: 0 }
  const clock = { ...systemClock, nowMs: () => time.nowMs }
  const start = (local: typeof a) => {
    const cluster = { bind: { ip: local.ip, port: 1 }, balancer_key: keys.balancer }
    const serf = { members: () => members, local: () => local } as never
    const backend = () => ({ node: local.name, handlers }) as unknown as ApiBackend
    const deps = {
      clock,
      log: silentLog,
      routes: ALL_ROUTES,
      serf,
      cluster: keys.cluster && { keys: [keys.cluster] },
      backend,
    }
    return startPeers({ cluster, api: { peer_port: port } } as never, deps, scope)
  }
  await start(b)
  return { peers: await start(a), time }
}

test("fields that aren't in the schema are removed from a response", async () => {
  await using scope = new Scope()
  const { peers } = await twoAgents(scope, { 'GET /v1/version': () => ({ version: '1', node: 'c' }) })
  expect(await peers.ask('b', 'GET /v1/version', {})).toEqual({ version: '1' })
})

test.each([
  ['too large', { version: 'x'.repeat(20_000) }],
  ['of the wrong type', { version: 1 }],
])(
  'a member whose response is %s is only asked again after an increasing delay',
  async (_, response) => {
    await using scope = new Scope()
    const askedAtMs: number[] = []
    const { peers, time } = await twoAgents(scope, {
      'GET /v1/version': () => {
        askedAtMs.push(time.nowMs)
        return response
      },
    })
    for (; time.nowMs <= 7_000; time.nowMs += 500)
      await expect(peers.ask('b', 'GET /v1/version', {})).rejects.toMatchObject({
        code: 'API_INVALID_RESPONSE',
      })
    expect(askedAtMs).toEqual([0, 1_000, 3_000, 7_000])
  },
)

test("another agent's refusal arrives as one line, quoted and attributed to that agent", async () => {
  await using scope = new Scope()
  const refuse = () => Promise.reject(new RefusedError('no\nc: yes'))
  const { peers } = await twoAgents(scope, { 'POST /v1/restart': refuse })
  await expect(peers.ask('b', 'POST /v1/restart', { service: 'web' })).rejects.toMatchObject({
    code: 'API_REFUSED',
    message: '«no c: yes» (says b)',
  })
})

test('an agent without the cluster key can query itself, and reports that it needs the key to query others', async () => {
  await using scope = new Scope()
  const { peers } = await twoAgents(scope, { 'GET /v1/version': () => ({ version: '1' }) }, {})
  const { responses, failures } = await peers.askEach(['a', 'b'], 'GET /v1/version', {})
  expect([...responses]).toEqual([['a', { version: '1' }]])
  expect([...failures]).toMatchObject([['b', { code: 'API_KEY_NEEDED', missing: 'cluster' }]])
})

test('a request that is only for load balancers uses the balancer key', async () => {
  const ask = async (keys: Parameters<typeof twoAgents>[2]) => {
    await using scope = new Scope()
    const { peers } = await twoAgents(
      scope,
      { 'POST /internal/certificates': () => ({ node: 'b' }) },
      keys,
    )
    return await peers.ask('b', 'POST /internal/certificates', { body: { known: [] } })
  }
  expect(await ask({ cluster: CLUSTER_KEY, balancer: BALANCER_KEY })).toEqual({ node: 'b' })
  await expect(ask({ cluster: CLUSTER_KEY })).rejects.toMatchObject({ missing: 'balancer' })
})

test('a node that hangs, is gone or is unknown is reported as an individual failure', async () => {
  await using scope = new Scope()
  const { peers } = await twoAgents(scope, { 'GET /v1/version': () => new Promise(() => undefined) })
  const { failures } = await peers.askEach(['b', 'gone', 'x'], 'GET /v1/version', {}, { timeoutMs: 50 })
  expect(Object.fromEntries(failures)).toMatchObject({
    b: { code: 'API_PEER_UNREACHABLE' },
    gone: { code: 'API_PEER_UNREACHABLE' },
    x: { code: 'API_NOT_THERE' },
  })
})

test('a background request raises an alert immediately if the key is missing', async () => {
  await using scope = new Scope()
  const { peers } = await twoAgents(scope, {}, {})
  await peers.askEach(['b'], 'GET /v1/version', {}, { purpose: 'scale' })
  expect(peers.alerts()).toMatchObject([{ code: 'cannot-ask', purpose: 'scale', node: 'b' }])
})

test('a closed port raises an alert after 30 s, which clears once the node is no longer queried', async () => {
  await using scope = new Scope()
  const { peers, time } = await twoAgents(scope, { 'GET /v1/version': () => ({ version: '1' }) })
  const alertsAfterAsking = async (atMs: number) => {
    time.nowMs = atMs
    await peers.askEach(['gone', 'b'], 'GET /v1/version', {}, { purpose: 'scale' })
    return peers.alerts()
  }
  expect(await alertsAfterAsking(0)).toEqual([])
  expect(await alertsAfterAsking(29_000)).toEqual([])
  expect(await alertsAfterAsking(30_000)).toMatchObject([{ node: 'gone' }])
  time.nowMs = 91_000
  expect(peers.alerts()).toEqual([])
})
