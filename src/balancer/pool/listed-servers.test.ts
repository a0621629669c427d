/** Tests servers that come from a list, such as a file, rather than from a cluster member. */
import { expect, test } from 'vitest'
import type { WantedServer } from './server.ts'
import { type PoolLists, ServerTable } from './server-table.ts'

const READ = { hasCluster: false, unread: undefined }

function listed(host: number): WantedServer {
  const ip = `10.0.0.${host}`
  const source = { provider: 'file', list: 'servers.json' }
  return {
    pool: 'web',
    name: `${ip}:3000`,
    host: ip,
    ip,
    port: 3000,
    weight: 1,
    state: 'ready',
    liveness: 'alive',
    source,
  }
}

/**
 * Creates a pool whose servers `adopted` were already in HAProxy when the agent started. Each server
 * has one open request.
 */
function poolWith(adopted: readonly number[], lists: PoolLists, joinedAtMs?: number) {
  const table = new ServerTable(() => true)
  table.lists = new Map([['web', lists]])
  for (const { pool, name, ip, port, weight } of adopted.map(listed))
    table.adopt({ pool, name, ip, port, weight }, 0)
  const reasonsAt = (nowMs: number, servers: readonly WantedServer[]) => {
    table.update(servers, new Map(), nowMs)
    table.observe(({ wanted: { ip, port }, isProven }) => {
      return {
        ip,
        port,
        weight: 1,
        admin: isProven ? 'ready' : 'drain',
        isUp: true,
        isChecked: true,
        sessions: 1,
      }
    }, nowMs)
    const decided = table.decide({ nowMs, joinedAtMs, drainTimeoutMs: 30_000 })
    return decided.servers.map(({ decision }) => `${decision.targetState} ${decision.reason.code}`)
  }
  return { table, reasonsAt }
}

test("a pool that doesn't use the cluster drains a server missing from its list, even if this node never joined a cluster", () => {
  const { reasonsAt } = poolWith([1, 2], READ)
  expect(reasonsAt(1, [listed(1)])).toEqual(['ready listed', 'drain unlisted'])
  expect(reasonsAt(30_001, [listed(1)])).toEqual(['ready listed'])
})

test('a load balancer that never joined removes a dead server left by the previous agent, but never empties the pool', () => {
  const { table } = poolWith([1, 2], { hasCluster: true, unread: undefined })
  const container = { ...listed(1), source: { provider: 'docker' } }
  const keptAt = (nowMs: number, servers: readonly WantedServer[]) => {
    table.update(servers, new Map(), nowMs)
    table.observe(({ wanted: { ip, port } }) => {
      return {
        ip,
        port,
        weight: 1,
        admin: 'ready',
        isUp: ip === container.ip,
        isChecked: true,
        sessions: 0,
      }
    }, nowMs)
    return table
      .decide({ nowMs, joinedAtMs: undefined, drainTimeoutMs: 30_000 })
      .servers.map(({ wanted }) => wanted.ip)
  }
  expect(keptAt(1, [])).toEqual(['10.0.0.1', '10.0.0.2'])
  expect(keptAt(2, [container])).toEqual(['10.0.0.1'])
})

test('the servers already in HAProxy are kept until every list of their pool has been read', () => {
  const { reasonsAt } = poolWith([1, 2], { hasCluster: true, unread: 'servers.json' }, 0)
  expect(reasonsAt(3_600_000, [listed(1)])).toEqual(['ready listed', 'ready unclaimed-unread'])
})

test('when a list replaces all servers, the old ones stay until a new one is in rotation', () => {
  const { table, reasonsAt } = poolWith([1, 2], READ)
  expect(reasonsAt(1, [listed(3)])).toEqual([
    'ready unlisted-waits',
    'ready unlisted-waits',
    'entering unproven',
  ])
  table.recordProbe('web 10.0.0.3:3000', true)
  expect(reasonsAt(2, [listed(3)])).toEqual(['drain unlisted', 'drain unlisted', 'ready listed'])
})

test("unlisted servers wait up to a minute for a replacement, or indefinitely while a list hasn't been read", () => {
  const { table, reasonsAt } = poolWith([1], READ)
  reasonsAt(1, [])
  expect(reasonsAt(60_000, [])).toEqual(['ready unlisted-waits'])
  table.lists = new Map([['web', { hasCluster: false, unread: 'other.json' }]])
  expect(reasonsAt(60_001, [])).toEqual(['ready unlisted-waits'])
  table.lists = new Map([['web', READ]])
  expect(reasonsAt(60_002, [])).toEqual(['drain unlisted'])
})

test("servers from a list don't count toward whether a load balancer can reach most members", () => {
  const { reasonsAt } = poolWith([1, 2, 3, 4], { hasCluster: true, unread: undefined }, 0)
  const servers = [1, 2, 3].map(listed)
  reasonsAt(1, servers)
  expect(reasonsAt(3_600_000, servers).at(-1)).toBe('ready unclaimed-unknown')
})

test("a failed member's server stays in its pool when another pool's list contains the same address", () => {
  const { reasonsAt } = poolWith([1], { hasCluster: true, unread: undefined }, 0)
  const ofMember = { ...listed(1), name: 'web-1', host: 'web-1', source: { provider: 'cluster' } }
  const servers = [
    { ...ofMember, liveness: 'failed' as const },
    { ...listed(1), pool: 'api' },
  ]
  expect(reasonsAt(1, servers)[0]).toBe('ready failed')
})

test('a server that its registry lost stays in rotation while it is up, but stays out once it has been down', () => {
  const { table } = poolWith([1], READ)
  const reasonAt = (nowMs: number, liveness: WantedServer['liveness'], isUp: boolean) => {
    table.update([{ ...listed(1), liveness }], new Map(), nowMs)
    table.observe(({ wanted }) => ({ ...wanted, admin: 'ready', isUp, isChecked: true }), nowMs)
    return table.decide({ nowMs, joinedAtMs: undefined, drainTimeoutMs: 30_000 }).servers[0]?.decision
      .reason.code
  }
  expect(reasonAt(1, 'failed', true)).toBe('list-lost')
  expect(reasonAt(2, 'failed', false)).toBe('list-lost-down')
  expect(reasonAt(3, 'failed', true)).toBe('list-lost-down') // An untrusted machine may now have this address.
  expect(reasonAt(4, 'alive', true)).toBe('list-new')
})

/**
 * Creates a pool of `size` servers whose list becomes unreadable at 100,000 ms. `statesAt` returns the
 * servers' target states.
 */
function poolWithFailingList(size: number) {
  const hosts = Array.from({ length: size }, (_, index) => index + 1)
  const failing = new Map([['servers.json', 100_000]])
  const { table } = poolWith(hosts, { ...READ, failing })
  const statesAt = (nowMs: number, ...down: number[]) => {
    table.update(hosts.map(listed), new Map(), nowMs)
    table.observe(({ wanted, decision: { targetState } }) => {
      const admin = targetState === 'maint' ? 'maint' : 'ready'
      const isUp = admin === 'ready' && !down.some(host => listed(host).ip === wanted.ip)
      return { ...wanted, admin, isUp, isChecked: true }
    }, nowMs)
    const { servers } = table.decide({ nowMs, joinedAtMs: undefined, drainTimeoutMs: 30_000 })
    return servers.map(({ decision }) => decision.targetState).join(' ')
  }
  statesAt(0)
  return { table, statesAt }
}

test('while a list is unreadable, a server that went down stays out of rotation until the list confirms it again', () => {
  const { table, statesAt } = poolWithFailingList(3)
  expect(statesAt(1, 2)).toBe('ready ready ready') // Long before the list becomes unreadable.
  expect(statesAt(2)).toBe('ready ready ready')
  expect(statesAt(100_001, 1)).toBe('maint ready ready')
  expect(statesAt(900_000)).toBe('maint ready ready') // An untrusted machine may now have this address.
  table.lists = new Map([['web', READ]])
  expect(statesAt(900_001)).toBe('ready ready ready')
})

test('while a list is unreadable, restarts never leave a pool with a single server or with fewer than half of its servers', () => {
  expect(poolWithFailingList(2).statesAt(100_001, 1)).toBe('ready ready')
  const { statesAt } = poolWithFailingList(5)
  statesAt(100_001, 1)
  expect(statesAt(100_002, 2)).toBe('maint maint ready ready ready')
  expect(statesAt(100_003, 3)).toBe('ready ready ready ready ready')
})
