import { mkdtempSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test, vi } from 'vitest'
import type { BalancerStatus, RemainingRequests } from '../haproxy/index.ts'
import type { WantedServer } from '../pool/index.ts'
import { type Clock, silentLog, systemClock } from '../base/index.ts'
import type { Engine, QueryAnswer, QueryEvent, SerfEvent, SerfMember } from '../serf/index.ts'
import { VirtualClock } from '../../test/support/index.ts'
import { BalancerDrains } from './balancer-drains.ts'
import type { AddressStatus, MoveRefusal } from '../vip/index.ts'
import { drainCommands } from './commands.ts'
import { OperatorDrains } from './operator-drains.ts'
import { DrainsFile } from './drivers/drains-file.ts'
import { peerQueries } from '../cluster/index.ts'
import { PUT_CALL, SERVICE_CALL } from './queries.ts'
import type { BalancerForDrains } from './pool-answers.ts'

let folder = ''
beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), 'draining-'))
})
// A balancer may still write its drains there.
afterEach(() => rm(folder, { recursive: true, force: true, maxRetries: 9 }))

/** A cluster whose queries reach every balancer that is there, and the balancers' own pools. */
class FakeCluster {
  readonly names: string[]
  /** Balancers that are alive and answer nothing. */
  readonly frozen = new Set<string>()
  queries = 0
  /** Nobody answers this many first queries. */
  lostQueries = 0
  readonly #listeners: { readonly name: string; readonly hear: (event: SerfEvent) => void }[] = []

  constructor(names: readonly string[]) {
    this.names = [...names]
  }

  node(self: string, clock: Clock = systemClock) {
    const serf = this.#engine(self)
    return { clock, serf, peers: peerQueries({ serf, clock, log: silentLog }) }
  }

  #engine(self: string): Engine {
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
      query: async (params: Parameters<Engine['query']>[0]) => this.#ask(params),
    }
    return engine as unknown as Engine & { members(): SerfMember[] }
  }

  async *#ask(params: Parameters<Engine['query']>[0]): AsyncIterable<QueryAnswer> {
    this.queries++
    if (this.queries <= this.lostQueries) return
    const asked = this.names.filter(
      name => !this.frozen.has(name) && (params.filters?.nodes ?? [name]).includes(name),
    )
    for (const from of asked) {
      const listeners = this.#listeners.filter(({ name }) => name === from)
      if (listeners.length === 0) continue
      const payload = await new Promise<Uint8Array>(answered => {
        const respond = async (answer: Uint8Array) => answered(answer)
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
  woken = 0

  status(): BalancerStatus {
    const servers = [...this.states].map(([name, state]) => ({ ...where(name), name, state }))
    return { pools: [{ name: 'web', servers }] } as unknown as BalancerStatus
  }
  countRequests = async (endpoints: readonly string[]) =>
    new Map(endpoints.map(endpoint => [endpoint, this.left]))
  serverStatistics = async () => []
  longSessions = async () => new Map([['web.unsafe/slot1', { tunnels: 2, streams: 1, uploads: 0 }]])
  countFailed = async () => 0
  minServers = () => this.min
  readmit = () => undefined
  endEjection = () => undefined
  isSticky = () => this.isStickyPool
  updateServers = () => void this.woken++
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
  cluster: FakeCluster,
  name: string,
  balancer = new FakeBalancer(),
  clock: Clock = systemClock,
) {
  const file = new DrainsFile(join(folder, `${name}.json`))
  const held = new BalancerDrains(balancer, { ...cluster.node(name, clock), log: silentLog, file })
  await held.load()
  const stop = held.start()
  const drained = () => {
    const applied = held.markDrained(servers).filter(server => server.state === 'draining')
    for (const { name: drained } of applied) balancer.states.set(drained, 'drain')
    return applied.map(server => server.name)
  }
  return { held, balancer, drained, stop, [Symbol.dispose]: stop }
}

/** Sends a drain as any member can, without the checks of the command. */
function forgeDrain(cluster: FakeCluster, server: string) {
  const record = { server, node: 'x', atMs: systemClock.wallMs(), forced: false, undone: false }
  return cluster.node('x').peers.askBalancers(PUT_CALL, record)
}

function operator(cluster: FakeCluster, at = 'lb-1', clock: Clock = systemClock): OperatorDrains {
  return new OperatorDrains(cluster.node(at, clock))
}

const ORDER = { server: 'web-2', user: 'root', reason: 'new disk', force: false }

test('a drain is in force on every balancer, survives their restarts, and is cancelled on all of them', async () => {
  const cluster = new FakeCluster(['lb-1', 'lb-2'])
  const first = await hold(cluster, 'lb-1')
  using second = await hold(cluster, 'lb-2')
  const drains = operator(cluster)
  expect(await drains.drain(ORDER)).toMatchObject({ by: 'root@lb-1', takenBack: false, silent: [] })
  expect([first.drained(), second.drained()]).toEqual([['web-2'], ['web-2']])
  expect(first.held.reasonFor({ pool: 'web', name: 'web-2', ...where('web-2') })).toMatchObject({
    code: 'drained',
    by: 'root@lb-1',
    note: 'new disk',
    undo: 'web-2',
  })
  expect(first.held.markDrained(servers)[1]).toMatchObject({
    drain: { by: 'root@lb-1', note: 'new disk' },
  })
  first.stop()
  using again = await hold(cluster, 'lb-1')
  expect(again.drained()).toEqual(['web-2'])
  expect((await drains.list()).drains).toMatchObject([{ server: 'web-2', takenBack: false }])
  expect((await drains.undo({ server: 'web-2' })).drains).toMatchObject([{ takenBack: true }])
  expect([again.drained(), second.drained()]).toEqual([[], []])
  await expect(drains.undo({ server: 'web-2' })).rejects.toThrow('not drained by an operator')
})

test('a drain with any user name is valid for balancers, and one with an invalid reason is refused', async () => {
  const cluster = new FakeCluster(['lb-1'])
  using _one = await hold(cluster, 'lb-1')
  const drains = operator(cluster)
  const user = `\u001b[31mroot\n${'x'.repeat(100)}`
  const shown = `[31mroot${'x'.repeat(100)}`.slice(0, 64)
  expect((await drains.drain({ ...ORDER, user, wait: 1 })).by).toBe(`${shown}@lb-1`)
  const taken = await drains.undo({ server: 'web-2', user: 'eve' })
  expect(taken.drains).toMatchObject([{ by: 'eve@lb-1', takenBack: true }])
  await expect(drains.drain({ ...ORDER, reason: '\u{1F525}'.repeat(180) })).rejects.toThrow('too long')
  await expect(drains.drain({ ...ORDER, reason: 'a\nb' })).rejects.toThrow('nothing is changed')
})

test('a server that is drained twice keeps the first drain, with the name of its operator', async () => {
  const cluster = new FakeCluster(['lb-1'])
  using _one = await hold(cluster, 'lb-1')
  const drains = operator(cluster)
  const first = await drains.drain(ORDER)
  expect(await drains.drain({ server: 'web-2', user: 'eve', force: false })).toEqual(first)
})

test('a silent balancer is listed, and drains the server when somebody asks for the progress', async () => {
  const cluster = new FakeCluster(['lb-1', 'lb-2'])
  using _one = await hold(cluster, 'lb-1')
  using late = await hold(cluster, 'lb-2')
  cluster.frozen.add('lb-2')
  const drains = operator(cluster)
  expect(await drains.drain(ORDER)).toMatchObject({ done: false, silent: ['lb-2'] })
  expect(late.drained()).toEqual([])
  cluster.frozen.delete('lb-2')
  expect((await drains.list()).drains).toMatchObject([
    { silent: [], balancers: [{ confirmed: true }, { confirmed: true }] },
  ])
  expect(late.drained()).toEqual(['web-2'])
})

test('a balancer that missed a drain or its end learns about it from the others within 30 s', async () => {
  const cluster = new FakeCluster(['lb-1', 'lb-2'])
  const clock = new VirtualClock()
  using first = await hold(cluster, 'lb-1')
  using late = await hold(cluster, 'lb-2', new FakeBalancer(), clock)
  const drains = operator(cluster, 'lb-1', clock)
  for (const drained of [['web-2'], []]) {
    cluster.frozen.add('lb-2')
    await (drained.length > 0 ? drains.drain(ORDER) : drains.undo({ server: 'web-2' }))
    cluster.frozen.delete('lb-2')
    expect(late.drained()).not.toEqual(drained)
    clock.advance(30_000)
    await vi.waitFor(() => expect(late.drained()).toEqual(drained), 60_000)
    expect(first.drained()).toEqual(drained)
  }
})

test('a new balancer learns the drains from the others', async () => {
  const cluster = new FakeCluster(['lb-1', 'lb-2'])
  using _one = await hold(cluster, 'lb-1')
  const drains = operator(cluster)
  await drains.drain(ORDER)
  using fresh = await hold(cluster, 'lb-2')
  await vi.waitFor(() => expect(fresh.drained()).toEqual(['web-2']), 5_000)
})

test('a drain is refused if too few servers would be left, even if the balancer was not asked before', async () => {
  const cluster = new FakeCluster(['lb-1', 'lb-2'])
  using first = await hold(cluster, 'lb-1')
  using two = await hold(cluster, 'lb-2')
  two.balancer.min = 2
  const drains = operator(cluster)
  const words =
    'web-2 is not drained: pool web has 2 servers in traffic on lb-2 and must keep 2; 1 would remain'
  await expect(drains.drain(ORDER)).rejects.toThrow(words)
  expect([first.drained(), two.drained()]).toEqual([[], []])
  await forgeDrain(cluster, 'web-2')
  expect(two.drained()).toEqual([])
  expect((await drains.drain({ ...ORDER, force: true })).forced).toBe(true)
  expect(two.drained()).toEqual(['web-2'])
})

test('when both servers of a pool are drained at once, one drain is refused, although HAProxy still has both in traffic', async () => {
  const cluster = new FakeCluster(['lb-1', 'lb-2'])
  using first = await hold(cluster, 'lb-1')
  using two = await hold(cluster, 'lb-2')
  const drains = operator(cluster)
  const elsewhere = operator(cluster, 'lb-2')
  const both = await Promise.allSettled([
    drains.drain({ ...ORDER, server: 'web-1' }),
    elsewhere.drain({ ...ORDER, server: 'web-2' }),
  ])
  expect(both.map(({ status }) => status)).toContain('rejected')
  await vi.waitFor(() => expect(first.drained()).toEqual(two.drained()), 60_000)
  expect(first.drained().length).toBeLessThan(2)
})

test('a balancer may leave unless it is the only one and its pools have servers', async () => {
  const pools = [{ name: 'web', servers: ['web-1', 'web-2'] }]
  const alone = operator(new FakeCluster(['lb-1']))
  await expect(alone.assertMayLeave(pools)).rejects.toThrow(
    'lb-1 does not leave: no other balancer is alive in the ring, and pool web has 2 servers; no balancer would send requests to them; ' +
      'to continue anyway: --force --reason "why"',
  )
  await alone.assertMayLeave([{ name: 'web', servers: [] }])
  await operator(new FakeCluster(['lb-1', 'lb-2'])).assertMayLeave(pools)
})

test('a server that its pool needs may not leave, even if the first answer of the balancer is lost', async () => {
  const cluster = new FakeCluster(['lb-1'])
  using first = await hold(cluster, 'lb-1')
  first.balancer.min = 2
  cluster.lostQueries = cluster.queries + 1
  await expect(operator(cluster, 'web-2').assertMayLeave([])).rejects.toThrow('web-2 does not leave')
})

test('a list of more than 64 drains says that it is incomplete, and each drain can be listed by name', async () => {
  const cluster = new FakeCluster(['lb-1'])
  using _one = await hold(cluster, 'lb-1')
  const drains = operator(cluster)
  const drain = (server: string) => forgeDrain(cluster, server)
  for (let at = 0; at < 64; at++) await drain(`db-${at}`)
  expect(await drains.list()).not.toHaveProperty('more')
  await drain('zoe')
  const list = await drains.list()
  expect([list.drains.length, list.more]).toEqual([64, true])
  expect((await drains.list({ server: 'zoe' })).drains).toMatchObject([{ server: 'zoe' }])
})

test('a drain from a node whose clock is ahead can be cancelled', async () => {
  const cluster = new FakeCluster(['lb-1'])
  using first = await hold(cluster, 'lb-1')
  const ahead = operator(cluster, 'web-1', {
    ...systemClock,
    wallMs: () => systemClock.wallMs() + 3_600_000,
  })
  const drains = operator(cluster)
  await ahead.drain(ORDER)
  await drains.undo({ server: 'web-2' })
  expect(first.drained()).toEqual([])
})

test('a server can be drained by its name, by pool and name, and by its address', async () => {
  const cluster = new FakeCluster(['lb-1'])
  using first = await hold(cluster, 'lb-1')
  const drains = operator(cluster)
  for (const server of ['web-2:3000', 'web/web-2', '10.0.0.2']) {
    expect(await drains.drain({ ...ORDER, server })).toMatchObject({ server: 'web-2' })
    expect(first.drained()).toEqual(['web-2'])
    await drains.undo({ server })
    expect(first.drained()).toEqual([])
  }
})

test('a forced drain without a reason is refused', async () => {
  const deps = { node: 'lb-1', clock: systemClock, log: silentLog, journal: { append: () => 0 } }
  const drains = operator(new FakeCluster(['lb-1']))
  const { 'POST /v1/drain': drain } = drainCommands({ ...deps, drains, balancer: undefined })
  await expect(drain?.({ server: 'web-2', force: true }, {})).rejects.toThrow('--force needs a reason')
})

test('a drain of an unknown server or pool fails and says what is missing', async () => {
  const cluster = new FakeCluster(['lb-1'])
  using _one = await hold(cluster, 'lb-1')
  const drains = operator(cluster)
  await expect(drains.drain({ ...ORDER, server: 'web-9' })).rejects.toThrow(
    'no server of any pool is called web-9',
  )
  await expect(drains.drain({ ...ORDER, server: '../x' })).rejects.toThrow(
    'cannot be the name of a server',
  )
  await expect(drains.drain({ ...ORDER, pool: 'api' })).rejects.toThrow('no server of pool api')
  const nobody = operator(new FakeCluster([]))
  await expect(nobody.drain(ORDER)).rejects.toThrow('no balancer is alive')
})

test('a server of a sticky pool counts as drained only 5 s after its last request', async () => {
  const cluster = new FakeCluster(['lb-1'])
  using first = await hold(cluster, 'lb-1')
  first.balancer.isStickyPool = true
  first.balancer.left = { ...QUIET, quietMs: 3_000 }
  const drains = operator(cluster)
  expect(await drains.drain(ORDER)).toMatchObject({ done: false, balancers: [{ bound: true }] })
  first.drained()
  first.balancer.left = { ...QUIET, quietMs: 6_000 }
  expect((await drains.list()).drains).toMatchObject([{ done: true, balancers: [{ bound: false }] }])
})

test('drained servers take traffic again while all other servers are down, unless a drain was forced', async () => {
  const cluster = new FakeCluster(['lb-1'])
  const clock = new VirtualClock()
  using first = await hold(cluster, 'lb-1', new FakeBalancer(), clock)
  const drains = new OperatorDrains(cluster.node('lb-1', clock))
  await drains.drain(ORDER)
  expect(first.drained()).toEqual(['web-2'])
  first.balancer.states.set('web-1', 'down')
  clock.advance(1_000)
  expect(first.drained()).toEqual(['web-2']) // checks may just have begun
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

test('a service that can still get new clients hears of one open request, so that it does not stop', async () => {
  const cluster = new FakeCluster(['lb-1'])
  using _balancer = await hold(cluster, 'lb-1')
  const request = { ...where('web-1'), phase: 'drain' } as const
  const answers = await cluster.node('web-1').peers.askBalancers(SERVICE_CALL, request)
  expect(answers.get('lb-1')?.sessions).toBe(1)
})

/** One address of lb-1 and lb-2. A test changes the fields. */
class FakeAddresses {
  holder = 'lb-1'
  /** The connections that lb-1 still has after a move. */
  connections: number | undefined = 0
  refusal: MoveRefusal | undefined

  status(): AddressStatus[] {
    const balancers = ['lb-1', 'lb-2'].map(name => {
      const isDraining = name === 'lb-1' && this.holder !== name
      return {
        name,
        role: name === this.holder ? 'holder' : 'backup',
        usefulness: 'ready',
        isSilent: false,
        isDraining,
        connections: isDraining ? this.connections : 0,
        oldestMs: undefined,
        obstacle: undefined,
      } as const
    })
    return [{ ip: '10.0.0.50', holders: [this.holder], movingTo: undefined, balancers }]
  }
  checkMove = () => this.refusal ?? { to: 'lb-2' }
}

async function sharingBalancers() {
  const cluster = new FakeCluster(['lb-1', 'lb-2'])
  const addresses = new FakeAddresses()
  const balancers = [await hold(cluster, 'lb-1'), await hold(cluster, 'lb-2')]
  for (const { held } of balancers) held.setAddresses(addresses)
  const stop = () => {
    for (const balancer of balancers) balancer.stop()
  }
  return { cluster, addresses, drains: operator(cluster, 'lb-2'), [Symbol.dispose]: stop }
}

test('the drain of a balancer without servers is done when it has neither an address nor a connection', async () => {
  using ring = await sharingBalancers()
  const { addresses, drains } = ring
  const progress = async () => (await drains.list()).drains[0]
  expect(await drains.drain({ server: 'lb-1' })).toMatchObject({ done: false, addresses: { held: 1 } })
  addresses.holder = 'lb-2'
  addresses.connections = undefined
  expect(await progress()).toMatchObject({ done: false, addresses: { held: 0 } })
  addresses.connections = 14
  expect(await progress()).toMatchObject({ done: false, addresses: { connections: 14 } })
  addresses.connections = 0
  expect(await progress()).toMatchObject({ done: true })
})

test('the drain of a holder needs --yes if connections would break, and --force if nobody can take over', async () => {
  using ring = await sharingBalancers()
  const { cluster, addresses, drains } = ring
  addresses.refusal = { code: 'move-no-target', ip: '10.0.0.50', to: undefined }
  await expect(drains.drain({ server: 'lb-1', yes: true })).rejects.toThrow(
    /no other balancer.*--force/,
  )
  addresses.refusal = { code: 'move-breaks', ip: '10.0.0.50', balancer: 'lb-2', obstacle: 'no-nft' }
  await expect(drains.drain({ server: 'lb-1' })).rejects.toThrow(/would break.*nft is missing.*--yes/)
  cluster.frozen.add('lb-1')
  await expect(drains.drain({ server: 'lb-1', yes: true })).rejects.toThrow('its agent does not answer')
  cluster.frozen.clear()
  expect((await drains.list()).drains).toEqual([])
  expect(await drains.drain({ server: 'lb-1', yes: true })).toMatchObject({ takenBack: false })
})

test('a balancer that shares no address and has no server is not drained', async () => {
  const cluster = new FakeCluster(['lb-1'])
  using _balancer = await hold(cluster, 'lb-1')
  await expect(operator(cluster).drain({ server: 'lb-1' })).rejects.toThrow('without balancer.address')
})
