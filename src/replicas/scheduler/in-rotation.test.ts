import { expect, test } from 'vitest'
import type { Serf } from '../../gossip/serf/index.ts'
import { RotationCounter, countServersInRotation } from './in-rotation.ts'

/**
 * Creates the host `a` in a cluster with the given load balancers. Each load balancer either maps its
 * servers' names to their states, or is `silent` and doesn't respond.
 */
function hostWith(balancers: Record<string, Record<string, string> | 'silent'>) {
  const time = { nowMs: 0 }
  const members = Object.keys(balancers).map(name => ({
    name,
    status: 'alive',
    tags: { role: 'balancer' },
  }))
  const responses = Object.entries(balancers).flatMap(([balancer, states]) => {
    if (states === 'silent') return []
    const servers = Object.entries(states).map(([name, state]) => ({
      name,
      port: Number(name.split(':')[1]),
      state,
    }))
    return [[balancer, countServersInRotation(servers)] as const]
  })
  const inTraffic = new RotationCounter({
    clock: { nowMs: () => time.nowMs },
    serf: { members: () => members, local: () => ({ name: 'a' }) } as unknown as Serf,
    peers: { askEach: async () => ({ responses: new Map(responses) as never, failures: new Map() }) },
  })
  return { time, countOf: async (host: string) => (await inTraffic.fetchServerCounts('web'))(host) }
}

test('a replica counts only once every load balancer has it in rotation', async () => {
  const { countOf } = hostWith({
    'lb-1': { a: 'ready', 'b:20000': 'ready', 'b:20001': 'ready', c: 'ready' },
    'lb-2': { a: 'ready', 'b:20000': 'ready', 'b:20001': 'entering', c: 'maint' },
  })
  expect([await countOf('b'), await countOf('c'), await countOf('d')]).toEqual([1, 0, 0])
})

test('a load balancer that sends no traffic to this host does not delay its drain', async () => {
  const { countOf } = hostWith({ 'lb-1': { a: 'down', b: 'down' }, 'lb-2': {} })
  expect(await countOf('b')).toBe(Infinity)
})

test('an unresponsive load balancer delays a drain by 10 s', async () => {
  const { time, countOf } = hostWith({ 'lb-1': { a: 'ready', b: 'ready' }, 'lb-2': 'silent' })
  expect(await countOf('b')).toBe(0)
  time.nowMs = 10_000
  expect(await countOf('b')).toBe(1)
})
