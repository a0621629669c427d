/**
 * Tests the decisions of a single host, whose peers are faked. `test/simulator/placement` tests whole
 * clusters.
 */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import {
  type PlacementEffect,
  type OwnService,
  Placement,
  type Replica,
  parseSavedPlacement,
  type SavedPlacement,
} from './index.ts'
import { emptyLocalReplicas, type Peer, type LocalReplicas } from '../../cluster/tags/local-replicas.ts'

const LIMITS = { min: 3, max: 3, pool: 'web' }

function peer(
  name: string,
  fields: Partial<LocalReplicas> = {},
  status: Peer['status'] = 'alive',
): Peer {
  const local = emptyLocalReplicas({ ...LIMITS, desired: 3, serving: 1, ...fields })
  return { name, status, locals: new Map([['web', local]]), balancer: undefined }
}

function balancer(name: string, down: readonly string[] = [], wanted?: number): Peer {
  const view = {
    wanted: new Map(wanted === undefined ? [] : [['web', wanted]]),
    isDown: (host: string) => down.includes(host),
  }
  return { name, status: 'alive', locals: new Map(), balancer: view }
}

function replicas(...states: Replica['state'][]): Replica[] {
  return states.map((state, i) => ({ name: i === 0 ? 'web' : `web-${i + 1}`, state }))
}

/**
 * Simulates the host `self`. A replica that it starts stays in the state `starting` until the test
 * changes it, while stops complete immediately.
 */
class TestHost {
  nowMs = 0
  peers: Peer[]
  service: OwnService
  expectsPeers = true
  local: LocalReplicas | undefined
  /** Returns a peer's response. By default, each peer responds with what it has announced. */
  responseOf = (name: string): LocalReplicas | undefined =>
    this.peers.find(other => other.name === name)?.locals.get('web') ?? emptyLocalReplicas()
  readonly placement: Placement

  constructor(own: Partial<OwnService>, peers: Peer[], saved?: SavedPlacement) {
    this.placement = new Placement(saved, 0)
    this.peers = peers
    const { unschedulable, isDrained, isOutdated } = emptyLocalReplicas()
    const usual = {
      name: 'web',
      capacity: 9,
      override: undefined,
      startMsMax: 60_000,
      replicas: replicas('serving'),
    }
    this.service = { ...LIMITS, ...usual, unschedulable, isDrained, isOutdated, deploy: 0, ...own }
  }

  set(fields: Partial<OwnService>): void {
    this.service = { ...this.service, ...fields }
  }

  silence(...names: string[]): void {
    const { responseOf } = this
    this.responseOf = name => (names.includes(name) ? undefined : responseOf(name))
  }

  /**
   * Runs placement for `forMs`, deciding now and at every time that placement asks for. Returns one
   * line per start or stop, with the elapsed milliseconds and the cause, such as `300 start too-few`.
   */
  run(forMs: number): string[] {
    const fromMs = this.nowMs
    const lines: string[] = []
    for (;;) {
      const { peers, expectsPeers } = this
      const world = { self: 'self', services: [this.service], balancer: undefined, peers, expectsPeers }
      const { effects, locals, nextAtMs = Infinity } = this.placement.decide(world, this.nowMs)
      this.local = locals.get('web')
      for (const effect of effects) {
        if (effect.kind !== 'ask')
          lines.push(`${this.nowMs - fromMs} ${effect.kind} ${effect.cause.code}`)
        this.#perform(effect)
      }
      if (effects.length > 0) continue
      expect(nextAtMs).toBeGreaterThan(this.nowMs)
      this.nowMs = Math.min(nextAtMs, fromMs + forMs)
      if (nextAtMs > fromMs + forMs) return lines
    }
  }

  #perform(effect: PlacementEffect): void {
    const { capacity, replicas } = this.service
    if (effect.kind === 'start') {
      const name = `web-${this.nowMs}${replicas.length}`
      this.set({ capacity: capacity - 1, replicas: [...replicas, { name, state: 'starting' }] })
    } else if (effect.kind === 'stop')
      this.set({
        capacity: capacity + 1,
        replicas: replicas.filter(({ name }) => name !== effect.replica),
      })
    else
      for (const name of effect.hosts) {
        const local = this.responseOf(name)
        if (local !== undefined) this.placement.handleResponse(effect.id, name, local, this.nowMs)
      }
  }
}

/**
 * Returns a host that has been stable for a while. By default, it is one of three hosts that each run
 * one replica.
 */
function hostAtRest(own: Partial<OwnService> = {}, peers = [peer('a'), peer('b')]): TestHost {
  const host = new TestHost(own, peers)
  expect(host.run(20_000)).toEqual([])
  return host
}

test('a host without any peers starts its replicas at once', () => {
  const host = new TestHost({ replicas: [] }, [])
  host.expectsPeers = false

  expect(host.run(1_000)).toEqual(Array(3).fill('0 start too-few'))
})

test('a host that just booted waits 3 s after its first contact with a peer, or 12 s if there is none', () => {
  const start = (peers: Peer[]) => new TestHost({ replicas: [] }, peers).run(20_000)[0]

  expect([start([balancer('lb')]), start([])]).toEqual(['3000 start too-few', '12000 start too-few'])
})

test("after a reboot, a service's only host immediately starts as many replicas as it had before", () => {
  const before = hostAtRest({ min: 1, max: 9, replicas: replicas('serving', 'serving') }, [
    balancer('lb', [], 2),
  ])
  const saved = parseSavedPlacement(
    JSON.parse(JSON.stringify(before.placement.toSaved(before.nowMs))),
    60_000,
  )

  expect(new TestHost({ min: 1, max: 9, replicas: [] }, [], saved).run(1_000)).toEqual(
    Array(2).fill('0 start too-few'),
  )
})

test('a new agent without a saved state file keeps the replicas that it adopted', () => {
  const host = new TestHost({ min: 1, max: 9, replicas: replicas('serving', 'serving', 'serving') }, [])

  expect(host.run(60_000)).toEqual([])
})

test('a new host is stable after one boot and one restart of its agent, and unstable after one more', () => {
  let host = new TestHost({}, [peer('a')])
  const isUnstableAfter = [1, 2, 3].map(() => {
    host = new TestHost({}, [peer('a')], host.placement.toSaved(host.nowMs))
    host.run(5_000)
    return host.local?.isUnstable
  })

  expect(isUnstableAfter).toEqual([false, false, true])
})

test('a malformed state file is refused', () => {
  const service = { name: 'web', desired: 1e9, hosts: 1 }
  const files = [
    null,
    7,
    {},
    { returnsMsAgo: [-1], services: [] },
    { returnsMsAgo: [], services: [service] },
  ]

  for (const json of files) expect(parseSavedPlacement(json, 0)).toBeUndefined()
})

test('an unresponsive host whose servers are down is replaced after 300 ms', () => {
  const host = hostAtRest()
  host.peers.push(balancer('lb', ['a']))
  host.silence('a')

  expect(host.run(5_000)).toEqual(['300 start host-lost'])
})

test('a host is not replaced if it responds, if any load balancer can reach it, or if it only runs workers', () => {
  const answering = hostAtRest()
  const reached = hostAtRest()
  const worker = hostAtRest({ pool: undefined })
  for (const host of [answering, reached, worker]) host.peers.push(balancer('lb', ['a']))
  reached.peers.push(balancer('lb-2'))
  for (const host of [reached, worker]) host.silence('a')

  for (const host of [answering, reached, worker]) expect(host.run(5_000)).toEqual([])
})

test('a load balancer that died together with the host does not delay the replacement', () => {
  const host = hostAtRest()
  host.peers.push(balancer('lb', ['a']), balancer('lb-2'))
  host.silence('a', 'lb-2')

  expect(host.run(5_000)).toEqual(['300 start host-lost'])
})

test('the host that is first in line is skipped after 0.8 s if it does not respond, and after 10 s if it starts nothing', () => {
  const start = (...silent: string[]) => {
    const host = hostAtRest({}, [peer('a', { serving: 2 }), peer('b', { serving: 0 })])
    host.peers = [peer('a'), peer('b', { serving: 0, capacity: 1 })]
    host.silence(...silent)
    return host.run(20_000)
  }

  expect([start('b'), start()]).toEqual([['800 start too-few'], ['10300 start too-few']])
})

test('a member that keeps claiming to be starting replicas is eventually ignored', () => {
  const host = hostAtRest()
  host.peers = [peer('a'), peer('b', { serving: 0, starting: 200 })]

  expect(host.run(80_000)).toEqual(['70300 start too-few'])
})

test("a replica is drained only if the other hosts' responses confirm the surplus", () => {
  const drainIf = (response: Partial<LocalReplicas>) => {
    const host = hostAtRest()
    host.set({ replicas: replicas('serving', 'serving') })
    host.responseOf = name => peer(name, name === 'a' ? response : {}).locals.get('web')
    return host.run(30_000)
  }

  expect(drainIf({})).toEqual(['1000 stop too-many'])
  for (const response of [{ serving: 0 }, { marked: 1 }, { desired: 4 }, { isDrained: true }])
    expect(drainIf(response)).toEqual([])
})

test('a member that never responds delays a drain by 10 s', () => {
  const host = hostAtRest()
  host.set({ replicas: replicas('serving', 'serving') })
  host.silence('a')

  expect(host.run(30_000)).toEqual(['11000 stop too-many'])
})

test('a drain does not rely on a host that responds but gets no traffic', () => {
  const host = hostAtRest()
  host.set({ replicas: replicas('serving', 'serving') })
  host.peers.push(balancer('lb', ['a']))

  expect(host.run(30_000)).toEqual([])
})

test('an outdated host starts its old release only if no other host can serve', () => {
  const host = hostAtRest({ isOutdated: true, replicas: [] }, [peer('a')])
  host.peers = [peer('a', {}, 'failed')]

  expect(host.run(1_000)).toEqual(Array(3).fill('0 start host-lost'))
})

test('a failed replica is kept until its replacement is serving', () => {
  const host = hostAtRest()
  host.set({ replicas: replicas('failed') })
  host.peers = [peer('a', { starting: 1 }), peer('b')]

  expect(host.run(5_000)).toEqual([])
  expect(host.local).toMatchObject({ failed: 1, capacity: 0, unschedulable: 'starts-fail' })
  host.peers = [peer('a', { serving: 2 }), peer('b')]
  expect(host.run(1_000)).toEqual(['0 stop starts-fail'])
})

test('a host whose starts have been failing still starts a replica if no other host can take it', () => {
  const host = hostAtRest()
  host.set({ replicas: replicas('failed') })
  host.peers = [peer('a', { serving: 2 }), peer('b')]
  host.run(1_000)
  host.peers = [peer('a', { serving: 2 }), peer('b', {}, 'failed')]

  expect(host.run(1_000)).toEqual(['300 start host-lost'])
})

test('a host that lost most of its peers runs twice its usual replicas, or all of them if a load balancer can reach it', () => {
  const names = ['a', 'b', 'c', 'd', 'e']
  const host = hostAtRest(
    { min: 6, max: 6 },
    names.map(name => peer(name)),
  )
  host.peers = names.map(name => peer(name, {}, 'failed'))

  expect(host.run(5_000)).toHaveLength(1)
  expect(host.local?.unschedulable).toBe('hosts-missing')
  host.peers.push(balancer('lb'))
  expect(host.run(5_000)).toHaveLength(4)
})

test('fluctuating free memory does not change what the host announces', () => {
  const host = hostAtRest({ capacity: 0, unschedulable: 'no-memory' })
  const first = host.local

  for (let i = 0; i < 20; i++) {
    host.set(
      i % 2 === 0
        ? { capacity: 1, unschedulable: undefined }
        : { capacity: 0, unschedulable: 'no-memory' },
    )
    host.run(5_000)
    expect(host.local).toEqual(first)
  }
  host.set({ capacity: 1, unschedulable: undefined })
  host.run(31_000)
  expect(host.local?.capacity).toBe(1)
})

test('whatever members claim, a host never starts more than its capacity, and a drained host starts nothing', async () => {
  const count = fc.constantFrom(0, 0, 1, 200)
  const desired = fc.constantFrom(0, 3, 1_000)
  const claim = fc.record({
    min: desired,
    max: desired,
    desired,
    serving: count,
    starting: count,
    failed: count,
    marked: count,
    capacity: count,
    isDrained: fc.boolean(),
  })
  let starts = 0

  await fc.assert(
    fc.property(
      fc.array(claim, { maxLength: 3 }),
      fc.nat(4),
      fc.boolean(),
      (claims, capacity, isDrained) => {
        const host = new TestHost(
          { capacity, isDrained },
          claims.map((fields, i) => peer(`m${i}`, fields)),
        )
        const lines = host.run(30_000).filter(line => line.includes('start '))
        starts += lines.length
        expect(host.service.capacity).toBeGreaterThanOrEqual(0)
        if (isDrained) expect(lines).toEqual([])
      },
    ),
  )
  expect(starts).toBeGreaterThan(0)
})

test('a deploy keeps its first new replica, even if a move has just left the host with one replica too many', () => {
  const host = new TestHost({ replicas: replicas('serving', 'serving') }, [peer('a')])
  host.run(10_000)
  host.set({ isDeploying: true, replicas: replicas('restarting', 'serving', 'serving') })
  expect(host.run(500)).toEqual([])
  host.set({ replicas: replicas('serving', 'serving', 'serving') })
  host.run(5_000)
  expect(host.service.replicas.map(({ name }) => name)).toEqual(['web', 'web-2'])
})
