import { mkdtempSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { until } from '../../../test/harness/wait.ts'
import type { BalancerStatus, RemainingRequests } from '../haproxy/index.ts'
import type { WantedServer } from '../pool/index.ts'
import { type ApiBackend, toRawRequest } from '../../cluster/api/index.ts'
import { parsePeerResponse, respondToSelf } from '../../cluster/api/server.ts'
import {
  type Clock,
  Scope,
  silentLog,
  StateFile,
  systemClock,
  systemRandom,
} from '../../base/tools/index.ts'
import type {
  Serf,
  ReceivedResponse,
  QueryEvent,
  SerfEvent,
  SerfMember,
} from '../../gossip/serf/index.ts'
import { VirtualClock } from '../../../test/support/index.ts'
import { BalancerDrains } from './balancer-drains.ts'
import type { AddressStatus, MoveRefusal } from '../vip/index.ts'
import { drainCommands } from './commands.ts'
import { OperatorDrains } from './operator-drains.ts'
import { Drains } from './drains.ts'
import { collectReplies, type Peers, createPeerQueries } from '../../cluster/peers/index.ts'
import { SavedState, SharedState } from '../../cluster/state/index.ts'
import { SERVICE_CALL } from './queries.ts'
import type { BalancerForDrains } from './pool-responses.ts'
import { ALL_ROUTES } from '../../agent/routes.ts'

let folder = ''
let scope: Scope
beforeEach(() => {
  scope = new Scope()
  folder = mkdtempSync(join(tmpdir(), 'draining-'))
})
afterEach(async () => {
  await scope[Symbol.asyncDispose]()
  await rm(folder, { recursive: true })
})

/**
 * A fake cluster in which queries and requests reach every load balancer that is not frozen. The
 * members' tags never change.
 */
class FakeCluster {
  readonly names: string[]
  /** Load balancers that are alive but don't respond to anything. */
  readonly frozen = new Set<string>()
  readonly handlers = new Map<string, ApiBackend['handlers']>()
  hasKey = true
  queries = 0
  /** The number of initial queries that get no response. */
  lostQueries = 0
  #nodes = 0
  readonly #listeners: { readonly name: string; readonly hear: (event: SerfEvent) => void }[] = []

  constructor(names: readonly string[]) {
    this.names = [...names]
  }

  /** Starts the parts of an agent that drains depend on. */
  async node(self: string, clock: Clock = systemClock, fileName = `${self}-${this.#nodes++}`) {
    const serf = this.#engine(self)
    const ask = async (node: string, endpoint: 'POST /internal/state', request: never) => {
      if (this.frozen.has(node)) throw new Error('no response')
      const backend = { node, handlers: this.handlers.get(node) ?? {} } as ApiBackend
      const raw = toRawRequest(endpoint, request)
      const body = await respondToSelf(ALL_ROUTES[endpoint], raw, backend, silentLog)
      return await parsePeerResponse(ALL_ROUTES[endpoint], { status: 200, body }, node)
    }
    const peers = {
      ...createPeerQueries({ serf, log: silentLog }),
      canAsk: () => this.hasKey,
      ask,
      askEach: (nodes: string[], endpoint: 'POST /internal/state', request: never) =>
        collectReplies(nodes, node => ask(node, endpoint, request)),
    } as unknown as Peers
    const deps = { clock, random: systemRandom, log: silentLog, serf, peers }
    const file = new StateFile(join(folder, fileName), SavedState)
    const tags = { setStateDigest: () => undefined }
    const state = await SharedState.start({ ...deps, tags, keyring: undefined, file }, scope)
    return { ...deps, state }
  }

  #engine(self: string): Serf {
    const member = (name: string, role: string) => ({
      name,
      ip: `10.0.0.${name.slice(-1)}`,
      port: 7946,
      status: 'alive',
      tags: role === '' ? { 'pool.web': '3000' } : { role },
    })
    const members = () => [
      ...this.names.map(name => member(name, 'balancer')),
      member('web-1', ''),
      member('web-2', ''),
    ]
    const engine = {
      members,
      local: () => member(self, 'balancer'),
      onChange: () => () => undefined,
      onEvent: (hear: (event: SerfEvent) => void) => {
        const listener = { name: self, hear }
        this.#listeners.push(listener)
        return () => this.#listeners.splice(this.#listeners.indexOf(listener), 1)
      },
      query: async (params: Parameters<Serf['query']>[0]) => this.#ask(params),
    }
    return engine as unknown as Serf & { members(): SerfMember[] }
  }

  async *#ask(params: Parameters<Serf['query']>[0]): AsyncIterable<ReceivedResponse> {
    this.queries++
    if (this.queries <= this.lostQueries) return
    const asked = this.names.filter(
      name => !this.frozen.has(name) && (params.filters?.nodes ?? [name]).includes(name),
    )
    for (const from of asked) {
      const listeners = this.#listeners.filter(({ name }) => name === from)
      if (listeners.length === 0) continue
      const payload = await new Promise<Uint8Array>(answered => {
        const respond = async (response: Uint8Array) => answered(response)
        const query = {
          kind: 'query',
          name: params.name,
          payload: params.payload,
          respond,
        } as unknown as QueryEvent
        for (const { hear } of listeners) hear(query)
      })
      yield { kind: 'response', from, payload }
    }
  }
}

const QUIET: RemainingRequests = {
  sessions: 0,
  agesMs: [],
  transfers: 0,
  quietMs: undefined,
  isOpen: false,
  isReachable: true,
  servers: new Map(),
}

class FakeBalancer implements BalancerForDrains {
  readonly states = new Map([
    ['web-1', 'ready'],
    ['web-2', 'ready'],
  ])
  left = QUIET
  min = 1
  isStickyPool = false
  readonly readmitted: string[] = []

  status(): BalancerStatus {
    const servers = [...this.states].map(([name, state]) => ({ ...where(name), name, state }))
    return { pools: [{ name: 'web', servers }] } as unknown as BalancerStatus
  }
  countRequests = async (endpoints: readonly string[]) =>
    new Map(endpoints.map(endpoint => [endpoint, this.left]))
  longSessions = async () => new Map([['web.unsafe/slot1', { tunnels: 2, streams: 1, uploads: 0 }]])
  countFailedRequests = async () => 0
  minServers = () => this.min
  readmit = (_pool: string, endpoint: string) => void this.readmitted.push(endpoint)
  endEjection = () => undefined
  isSticky = () => this.isStickyPool
  updateServers = () => undefined
}

const where = (name: string) => ({ ip: `10.0.0.${name.slice(-1)}`, port: 3000 })
const servers: WantedServer[] = ['web-1', 'web-2'].map(name => ({
  pool: 'web',
  name,
  host: name,
  weight: 1,
  state: 'ready' as const,
  liveness: 'alive' as const,
  ...where(name),
}))

async function hold(
  fakeCluster: FakeCluster,
  name: string,
  balancer = new FakeBalancer(),
  clock: Clock = systemClock,
) {
  const node = await fakeCluster.node(name, clock, name)
  const held = new BalancerDrains(balancer, node)
  fakeCluster.handlers.set(name, {
    ...held.handlers(),
    'POST /internal/state': request => node.state.respondToSync(request),
  })
  const stop = held.start()
  const drained = () => {
    const applied = held.markDrained(servers).filter(server => server.state === 'draining')
    for (const { name: drained } of applied) balancer.states.set(drained, 'drain')
    return applied.map(server => server.name)
  }
  return { held, drains: new Drains(node), balancer, drained, stop, [Symbol.dispose]: stop }
}

/**
 * Sends a drain directly to a load balancer, as any member could, which bypasses the checks of
 * `muster drain`.
 */
async function forgeDrain(fakeCluster: FakeCluster, balancer: string, server: string) {
  const { peers } = await fakeCluster.node('x')
  return await peers.ask(balancer, 'POST /internal/own-drain', { server, by: 'x' })
}

async function operator(fakeCluster: FakeCluster, at = 'op-9', clock: Clock = systemClock) {
  return new OperatorDrains(await fakeCluster.node(at, clock))
}

const ORDER = { server: 'web-2', user: 'root', reason: 'new disk', force: false }

test('a drain applies on every load balancer, survives a restart, and can be canceled on all of them', async () => {
  const fakeCluster = new FakeCluster(['lb-1', 'lb-2'])
  const first = await hold(fakeCluster, 'lb-1')
  using second = await hold(fakeCluster, 'lb-2')
  const drains = await operator(fakeCluster)
  expect(await drains.drain(ORDER)).toMatchObject({ by: 'root@op-9', takenBack: false, silent: [] })
  expect([first.drained(), second.drained()]).toEqual([['web-2'], ['web-2']])
  expect(first.held.reasonFor({ pool: 'web', name: 'web-2', ...where('web-2') })).toMatchObject({
    code: 'drained',
    by: 'root@op-9',
    note: 'new disk',
    undo: 'web-2',
  })
  expect(first.held.markDrained(servers)[1]).toMatchObject({
    drain: { by: 'root@op-9', note: 'new disk' },
  })
  first.stop()
  using again = await hold(fakeCluster, 'lb-1')
  expect(again.drained()).toEqual(['web-2'])
  expect((await drains.list()).drains).toMatchObject([{ server: 'web-2', takenBack: false }])
  expect((await drains.undo({ server: 'web-2' })).drains).toMatchObject([{ takenBack: true }])
  expect([again.drained(), second.drained()]).toEqual([[], []])
  await expect(drains.undo({ server: 'web-2' })).rejects.toThrow('not been drained by an operator')
})

test("a drain's user name is sanitized so that load balancers accept it, but an invalid reason is refused", async () => {
  const fakeCluster = new FakeCluster(['lb-1'])
  using _one = await hold(fakeCluster, 'lb-1')
  const drains = await operator(fakeCluster)
  const user = `\u001b[31mroot\n${'x'.repeat(100)}`
  const shown = `[31mroot${'x'.repeat(100)}`.slice(0, 64)
  expect((await drains.drain({ ...ORDER, user, wait: 1 })).by).toBe(`${shown}@op-9`)
  const taken = await drains.undo({ server: 'web-2', user: 'eve' })
  expect(taken.drains).toMatchObject([{ by: 'eve@op-9', takenBack: true }])
  await expect(drains.drain({ ...ORDER, reason: 'a\nb' })).rejects.toThrow('one line')
})

test("draining a server a second time keeps the first drain, including its operator's name", async () => {
  const fakeCluster = new FakeCluster(['lb-1'])
  using _one = await hold(fakeCluster, 'lb-1')
  const drains = await operator(fakeCluster)
  const first = await drains.drain(ORDER)
  expect(await drains.drain({ server: 'web-2', user: 'eve', force: false })).toEqual(first)
})

test('an unresponsive load balancer is listed, and applies the drain when someone later checks the progress', async () => {
  const fakeCluster = new FakeCluster(['lb-1', 'lb-2'])
  using _one = await hold(fakeCluster, 'lb-1')
  using late = await hold(fakeCluster, 'lb-2')
  fakeCluster.frozen.add('lb-2')
  const drains = await operator(fakeCluster)
  expect(await drains.drain(ORDER)).toMatchObject({ done: false, silent: ['lb-2'] })
  expect(late.drained()).toEqual([])
  fakeCluster.frozen.delete('lb-2')
  expect((await drains.list()).drains).toMatchObject([
    { silent: [], balancers: [{ confirmed: true }, { confirmed: true }] },
  ])
  expect(late.drained()).toEqual(['web-2'])
})

test('undoing a drain also readmits servers that a load balancer was keeping out of rotation', async () => {
  const fakeCluster = new FakeCluster(['lb-1'])
  using first = await hold(fakeCluster, 'lb-1')
  const drains = await operator(fakeCluster)
  await drains.drain(ORDER)
  expect(first.balancer.readmitted).toEqual([])
  await drains.undo({ server: 'web-2' })
  expect(first.balancer.readmitted).toEqual(['10.0.0.2:3000'])
})

test("without a cluster key, a drain fails and asks for the key, but leaving still checks the pool's minimum", async () => {
  const fakeCluster = new FakeCluster(['lb-1'])
  fakeCluster.hasKey = false
  using first = await hold(fakeCluster, 'lb-1')
  const drains = await operator(fakeCluster, 'web-2')
  await expect(drains.drain(ORDER)).rejects.toMatchObject({ code: 'API_KEY_NEEDED' })
  first.balancer.min = 2
  await expect(drains.assertNodeMayLeave([])).rejects.toMatchObject({ why: { code: 'below-minimum' } })
})

test('a drain expires an hour after its server is gone, unless another load balancer has the server or does not respond', async () => {
  const fakeCluster = new FakeCluster(['lb-1', 'lb-2'])
  const clock = new VirtualClock()
  using first = await hold(fakeCluster, 'lb-1', new FakeBalancer(), clock)
  using second = await hold(fakeCluster, 'lb-2')
  second.balancer.states.set('web-4', 'ready')
  const drainedAfter = async (minutes: number) => {
    clock.advance(minutes * 60_000)
    // This waits for a disk write, which gives the faster requests between load balancers time to
    // finish.
    await second.drains.delete({ server: 'none' })
    return first.drains.all().map(({ server }) => server)
  }
  for (const server of ['web-2', 'web-3', 'web-4']) await forgeDrain(fakeCluster, 'lb-1', server)
  fakeCluster.frozen.add('lb-2')
  expect(await drainedAfter(61)).toEqual(['web-2', 'web-3', 'web-4'])
  fakeCluster.frozen.clear()
  expect(await drainedAfter(58)).toEqual(['web-2', 'web-3', 'web-4'])
  await drainedAfter(3)
  await until(() => first.drains.find({ server: 'web-3' }) === undefined)
  expect(await drainedAfter(0)).toEqual(['web-2', 'web-4'])
})

test('a drain that would leave too few servers is refused, even if it is sent straight to the load balancer', async () => {
  const fakeCluster = new FakeCluster(['lb-1', 'lb-2'])
  using first = await hold(fakeCluster, 'lb-1')
  using two = await hold(fakeCluster, 'lb-2')
  two.balancer.min = 2
  const drains = await operator(fakeCluster)
  const words =
    'web-2 was not drained: pool web has 2 servers in rotation on lb-2 and must keep at least 2, but 1 would remain'
  await expect(drains.drain(ORDER)).rejects.toThrow(words)
  expect([first.drained(), two.drained()]).toEqual([[], []])
  await forgeDrain(fakeCluster, 'lb-2', 'web-2')
  expect(two.drained()).toEqual([])
  expect((await drains.drain({ ...ORDER, force: true })).forced).toBe(true)
  expect(two.drained()).toEqual(['web-2'])
})

test('if both servers of a pool are drained at once, one drain is refused, even though both are still in rotation', async () => {
  const fakeCluster = new FakeCluster(['lb-1', 'lb-2'])
  using first = await hold(fakeCluster, 'lb-1')
  using two = await hold(fakeCluster, 'lb-2')
  const drains = await operator(fakeCluster)
  const elsewhere = await operator(fakeCluster, 'op-8')
  const both = await Promise.allSettled([
    drains.drain({ ...ORDER, server: 'web-1' }),
    elsewhere.drain({ ...ORDER, server: 'web-2' }),
  ])
  expect(both.map(({ status }) => status).sort()).toEqual(['fulfilled', 'rejected'])
  expect(first.drained()).toHaveLength(1)
  expect(two.drained()).toEqual(first.drained())
})

test('a load balancer may leave unless it is the only one and its pools have servers', async () => {
  const pools = [{ name: 'web', servers: ['web-1', 'web-2'] }]
  const alone = await operator(new FakeCluster(['lb-1']), 'lb-1')
  await expect(alone.assertNodeMayLeave(pools)).rejects.toThrow(
    'lb-1 cannot leave: no other load balancer is alive in the cluster, and pool web has 2 servers, which would stop receiving requests; ' +
      'to continue anyway: --force --reason "why"',
  )
  await alone.assertNodeMayLeave([{ name: 'web', servers: [] }])
  const oneOfTwo = await operator(new FakeCluster(['lb-1', 'lb-2']), 'lb-1')
  await oneOfTwo.assertNodeMayLeave(pools)
})

test("a server that its pool needs may not leave, even if the load balancer's first response is lost", async () => {
  const fakeCluster = new FakeCluster(['lb-1'])
  using first = await hold(fakeCluster, 'lb-1')
  first.balancer.min = 2
  fakeCluster.lostQueries = fakeCluster.queries + 1
  const leaving = await operator(fakeCluster, 'web-2')
  await expect(leaving.assertNodeMayLeave([])).rejects.toThrow('web-2 cannot leave')
})

test('a list of more than 64 drains is marked as incomplete, but every drain can still be looked up by name', async () => {
  const fakeCluster = new FakeCluster(['lb-1'])
  using _one = await hold(fakeCluster, 'lb-1')
  const drains = await operator(fakeCluster)
  const drain = (server: string) => forgeDrain(fakeCluster, 'lb-1', server)
  for (let at = 0; at < 64; at++) await drain(`db-${at}`)
  expect(await drains.list()).not.toHaveProperty('more')
  await drain('zoe')
  const list = await drains.list()
  expect([list.drains.length, list.more]).toEqual([64, true])
  expect((await drains.list({ server: 'zoe' })).drains).toMatchObject([{ server: 'zoe' }])
})

test('a drain on a load balancer whose clock is ahead can be canceled', async () => {
  const fakeCluster = new FakeCluster(['lb-1'])
  const ahead = { ...systemClock, wallMs: () => systemClock.wallMs() + 3_600_000 }
  using first = await hold(fakeCluster, 'lb-1', new FakeBalancer(), ahead)
  await (await operator(fakeCluster)).drain(ORDER)
  await (await operator(fakeCluster)).undo({ server: 'web-2' })
  expect(first.drained()).toEqual([])
})

test('a server can be drained by its name, by pool and name, and by its address', async () => {
  const fakeCluster = new FakeCluster(['lb-1'])
  using first = await hold(fakeCluster, 'lb-1')
  const drains = await operator(fakeCluster)
  for (const server of ['web-2:3000', 'web/web-2', '10.0.0.2']) {
    expect(await drains.drain({ ...ORDER, server })).toMatchObject({ server: 'web-2' })
    expect(first.drained()).toEqual(['web-2'])
    await drains.undo({ server })
    expect(first.drained()).toEqual([])
  }
})

test('a forced drain without a reason is refused', async () => {
  const deps = { node: 'lb-1', clock: systemClock, log: silentLog, eventLog: { append: () => 0 } }
  const drains = await operator(new FakeCluster(['lb-1']))
  const { 'POST /v1/drain': drain } = drainCommands({ ...deps, drains, balancer: undefined })
  await expect(drain?.({ server: 'web-2', force: true }, {})).rejects.toThrow(
    '--force requires a reason',
  )
})

test('draining an unknown server or pool fails with an error that says what was not found', async () => {
  const fakeCluster = new FakeCluster(['lb-1'])
  using _one = await hold(fakeCluster, 'lb-1')
  const drains = await operator(fakeCluster)
  await expect(drains.drain({ ...ORDER, server: 'web-9' })).rejects.toThrow(
    'no server in any pool is called web-9',
  )
  await expect(drains.drain({ ...ORDER, server: '../x' })).rejects.toThrow('is not a valid server name')
  await expect(drains.drain({ ...ORDER, pool: 'api' })).rejects.toThrow('no server in pool api')
  const nobody = await operator(new FakeCluster([]))
  await expect(nobody.drain(ORDER)).rejects.toThrow('no load balancer is alive')
})

test('a server in a sticky pool counts as drained only once 5 s have passed since its last request', async () => {
  const fakeCluster = new FakeCluster(['lb-1'])
  using first = await hold(fakeCluster, 'lb-1')
  first.balancer.isStickyPool = true
  first.balancer.left = { ...QUIET, quietMs: 3_000 }
  const drains = await operator(fakeCluster)
  expect(await drains.drain(ORDER)).toMatchObject({ done: false, balancers: [{ bound: true }] })
  first.drained()
  first.balancer.left = { ...QUIET, quietMs: 6_000 }
  expect((await drains.list()).drains).toMatchObject([{ done: true, balancers: [{ bound: false }] }])
})

test('drained servers return to rotation while all other servers are down, unless the drain was forced', async () => {
  const fakeCluster = new FakeCluster(['lb-1'])
  const clock = new VirtualClock()
  using first = await hold(fakeCluster, 'lb-1', new FakeBalancer(), clock)
  const drains = await operator(fakeCluster)
  await drains.drain(ORDER)
  expect(first.drained()).toEqual(['web-2'])
  first.balancer.states.set('web-1', 'down')
  clock.advance(1_000)
  expect(first.drained()).toEqual(['web-2']) // The health checks may have only just started.
  clock.advance(6_000)
  expect(first.drained()).toEqual([])
  expect(first.held.reasonFor({ pool: 'web', name: 'web-2', ...where('web-2') })).toMatchObject({
    heldBack: 'web',
  })
  first.balancer.states.set('web-1', 'ready')
  clock.advance(1_000)
  expect(first.drained()).toEqual(['web-2'])
  await drains.drain({ ...ORDER, force: true })
  first.balancer.states.set('web-1', 'down')
  clock.advance(60_000)
  expect(first.drained()).toEqual(['web-2'])
})

test('while a service can still get new clients, the load balancer reports one open request so that it does not stop', async () => {
  const fakeCluster = new FakeCluster(['lb-1'])
  using _balancer = await hold(fakeCluster, 'lb-1')
  const request = { ...where('web-1'), phase: 'drain' } as const
  const responses = await (await fakeCluster.node('web-1')).peers.askBalancers(SERVICE_CALL, request)
  expect(responses.get('lb-1')?.sessions).toBe(1)
})

/** A fake virtual IP that lb-1 and lb-2 share. Tests change its fields to simulate a switchover. */
class FakeAddresses {
  active = 'lb-1'
  /** The number of connections that lb-1 still has after the virtual IP has moved. */
  connections: number | undefined = 0
  refusal: MoveRefusal | undefined

  status(): AddressStatus[] {
    const balancers = ['lb-1', 'lb-2'].map(name => {
      const isDraining = name === 'lb-1' && this.active !== name
      return {
        name,
        role: name === this.active ? 'active' : 'standby',
        health: 'ready',
        isSilent: false,
        isDraining,
        connections: isDraining ? this.connections : 0,
        oldestMs: undefined,
        obstacle: undefined,
      } as const
    })
    return [{ ip: '10.0.0.50', active: [this.active], movingTo: undefined, balancers }]
  }
  checkMove = () => this.refusal ?? { to: 'lb-2' }
}

async function sharingBalancers() {
  const fakeCluster = new FakeCluster(['lb-1', 'lb-2'])
  const addresses = new FakeAddresses()
  const balancers = [await hold(fakeCluster, 'lb-1'), await hold(fakeCluster, 'lb-2')]
  for (const { held } of balancers) held.setVirtualIps(addresses)
  const stop = () => {
    for (const balancer of balancers) balancer.stop()
  }
  return { fakeCluster, addresses, drains: await operator(fakeCluster), [Symbol.dispose]: stop }
}

test('the drain of a load balancer without servers is done once it has no virtual IP and no connections', async () => {
  using cluster = await sharingBalancers()
  const { addresses, drains } = cluster
  const progress = async () => (await drains.list()).drains[0]
  expect(await drains.drain({ server: 'lb-1' })).toMatchObject({ done: false, addresses: { held: 1 } })
  addresses.active = 'lb-2'
  addresses.connections = undefined
  expect(await progress()).toMatchObject({ done: false, addresses: { held: 0 } })
  addresses.connections = 14
  expect(await progress()).toMatchObject({ done: false, addresses: { connections: 14 } })
  addresses.connections = 0
  expect(await progress()).toMatchObject({ done: true })
})

test('draining an active load balancer needs --yes if connections would break, and --force if no standby can take over', async () => {
  using cluster = await sharingBalancers()
  const { fakeCluster, addresses, drains } = cluster
  addresses.refusal = { code: 'move-no-target', ip: '10.0.0.50', to: undefined }
  await expect(drains.drain({ server: 'lb-1', yes: true })).rejects.toThrow(
    /no other load balancer.*--force/,
  )
  addresses.refusal = { code: 'move-breaks', ip: '10.0.0.50', balancer: 'lb-2', obstacle: 'no-nft' }
  await expect(drains.drain({ server: 'lb-1' })).rejects.toThrow(
    /would break.*nft command is missing.*--yes/,
  )
  fakeCluster.frozen.add('lb-1')
  await expect(drains.drain({ server: 'lb-1', yes: true })).rejects.toThrow(
    'its agent is not responding',
  )
  fakeCluster.frozen.clear()
  expect((await drains.list()).drains).toEqual([])
  expect(await drains.drain({ server: 'lb-1', yes: true })).toMatchObject({ takenBack: false })
})

test('draining a load balancer that has no virtual IP and no servers is refused', async () => {
  const fakeCluster = new FakeCluster(['lb-1'])
  using _balancer = await hold(fakeCluster, 'lb-1')
  const drains = await operator(fakeCluster)
  await expect(drains.drain({ server: 'lb-1' })).rejects.toThrow('no virtual IP (balancer.address)')
})
