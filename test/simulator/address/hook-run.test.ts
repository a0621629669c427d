import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { LIMITS, runHook } from './hook-run.ts'
import { type Application, type FaultKind, FLOATING, HookSite } from './hook-site.ts'

const SHOP = { name: 'shop', hosts: ['a', 'b'] }
const notesOn = (host: string) => ({ name: 'notes', hosts: [host] })

/** Starts a simulated site in which the load balancer `a` is active. */
async function open(ip: string, ...applications: Application[]) {
  const site = new HookSite(1, ip, applications)
  await site.run(20_000)
  /**
   * Starts a fault, or repairs it if it is already present. Returns the moves that happen during the
   * next `forMs`.
   */
  const toggle = async (host: string, kind: FaultKind, forMs = 90_000) => {
    site.toggle(host, kind)
    await site.run(forMs)
    return site.moves.splice(0).map(({ names, to }) => `${names.join()} to ${to}`)
  }
  return { site, toggle }
}

test.for<[string, Application, FaultKind, string[]]>([
  ['a domain stays with its data during a network partition', notesOn('a'), 'path', ['shop to b']],
  [
    'a domain stays with its database, even if both hosts have replicas',
    { ...SHOP, name: 'blog', database: 'a' },
    'path',
    ['shop to b'],
  ],
  [
    'a domain stays with its data on a third host that the standby cannot reach',
    notesOn('c'),
    'path',
    ['shop to b', 'shop to a'],
  ],
  [
    'a domain moves to the host with its data if the tunnel breaks',
    notesOn('b'),
    'tunnel',
    ['shop,notes to b'],
  ],
  ['a broken tunnel does not move a domain that is still being served', notesOn('a'), 'tunnel', []],
  [
    'a one-way network partition does not move a domain that is still being served',
    notesOn('a'),
    'one-way',
    [],
  ],
])('with DNS, %s', async ([, application, kind, moves]) => {
  const { site, toggle } = await open('DNS', SHOP, application)
  expect(await toggle('b', kind)).toEqual(moves)
  expect(site.servedAt()).toHaveLength(2)
})

test('only the domain whose data is on a dead host stays with that host, and each move is reported', async () => {
  const { site, toggle } = await open('DNS', { ...SHOP, sleeps: true }, notesOn('a'))
  expect(await toggle('a', 'dead')).toEqual(['shop to b'])
  expect(site.agents.get('b')?.failover.alerts()).toMatchObject([
    { code: 'failover-withheld', names: ['notes'] },
  ])
  expect(await toggle('a', 'dead')).toEqual(['notes to b'])
  expect(site.told).toEqual(['b', 'b'])
})

test('in a network partition, a floating IP ends up on the side that serves more domains, and stays there afterwards', async () => {
  const { toggle } = await open(FLOATING, SHOP, notesOn('a'))
  expect(await toggle('b', 'path')).toEqual(['shop,notes to b', 'shop,notes to a'])
  expect(await toggle('b', 'path')).toEqual([])
})

test.for<[string, string, FaultKind, Application[]]>([
  ['the standby had no servers', 'b', 'path', [notesOn('c')]],
  ['the previously active load balancer had no servers', 'a', 'path', [notesOn('c')]],
  ['only the tunnel was down', 'b', 'tunnel', [SHOP, notesOn('c')]],
])(
  "a floating IP doesn't move if the servers come back before the other load balancer does: %s",
  async ([, host, kind, applications]) => {
    const { site, toggle } = await open(FLOATING, ...applications)
    await toggle(host, kind)
    site.balancersMeetAtMs = site.clock.nowMs() + 7_000
    expect(await toggle(host, kind)).toEqual([])
  },
)

test("a standby that gets its servers back doesn't wait for a dead load balancer", async () => {
  const { toggle } = await open(FLOATING, notesOn('c'))
  await toggle('c', 'path')
  await toggle('a', 'dead')
  expect(await toggle('c', 'path', 5_000)).toEqual(['notes to b'])
})

test('a standby that gets its servers back takes the floating IP if the other load balancer stays unreachable', async () => {
  const { toggle } = await open(FLOATING, notesOn('c'))
  await toggle('c', 'path')
  await toggle('a', 'tunnel')
  expect(await toggle('c', 'path', 14_000)).toEqual(['notes to b'])
})

test.for([
  ['stays if its load balancer is slow to learn', 18_000, []],
  ['moves if its load balancer never learns', Infinity, ['shop,notes to b']],
] as const)('a floating IP %s that a host is back', async ([, lagMs, moves]) => {
  const { site, toggle } = await open(FLOATING, SHOP, notesOn('c'))
  await toggle('c', 'dead')
  site.lagsUntilMs.set('a', site.clock.nowMs() + lagMs)
  expect(await toggle('c', 'dead', 40_000)).toEqual(moves)
})

test("a floating IP moves within 20 s from a load balancer that can't connect to a server", async () => {
  const { toggle } = await open(FLOATING, SHOP, notesOn('b'))
  expect(await toggle('a', 'one-way', 20_000)).toEqual(['shop,notes to b'])
})

test("a standby with closed ports raises an alert, and doesn't take over the traffic", async () => {
  const { site, toggle } = await open('DNS', SHOP)
  await toggle('b', 'closed')
  expect(site.agents.get('b')?.balancer.portProblems(0)).toMatchObject([{ ports: [80] }])
  expect([await toggle('a', 'offline', 10_000), await toggle('a', 'offline')]).toEqual([[], []])
})

test("a standby whose closed ports weren't detected yet takes over the traffic, but gives it back", async () => {
  const { toggle } = await open('DNS', SHOP)
  await toggle('b', 'closed', 0)
  expect([await toggle('a', 'offline', 10_000), await toggle('a', 'offline')]).toEqual([
    ['shop to b'],
    ['shop to a'],
  ])
})

test("ports that are closed on all load balancers raise an alert but don't block failover, because a CDN may be allowed (O37)", async () => {
  const { site, toggle } = await open('DNS', SHOP)
  await toggle('a', 'closed', 0)
  expect(await toggle('b', 'closed')).toEqual([])
  expect([...site.agents.values()].flatMap(({ balancer }) => balancer.portProblems(0))).toHaveLength(2)
  expect(await toggle('a', 'dead')).toEqual(['shop to b'])
})

test('a failover counts as an outage while the DNS provider is down, and completes within 10 s once it is back', async () => {
  const { site, toggle } = await open('DNS', SHOP)
  await toggle('b', 'provider', 0)
  await toggle('a', 'dead', 65_000)
  expect(site.agents.get('b')?.failover.alerts()).toMatchObject([{ isMoving: true }])
  expect(await toggle('b', 'provider', 10_000)).toEqual(['shop to b'])
})

test('if the host that has the traffic dies during a network partition, the operator can move the traffic back', async () => {
  const { site, toggle } = await open('DNS', SHOP)
  await toggle('b', 'path')
  expect(await toggle('b', 'dead')).toEqual([])
  site.agents.get('a')?.failover.takeOver(false)
  await site.run(2_000)
  expect(site.servedAt()).toEqual(['shop'])
})

test("the end of a network partition doesn't undo the operator's move", async () => {
  const { site, toggle } = await open('DNS', SHOP)
  await toggle('b', 'path')
  site.agents.get('a')?.failover.takeOver(false)
  await site.run(2_000)
  expect(await toggle('b', 'path')).toEqual(['shop to a'])
})

test('no move reduces the number of domains served, and a dead host keeps no domain that the other host can serve', async () => {
  for (let seed = 1; seed <= 6; seed++)
    expect((await runHook(seed)).problems, `seed ${seed}`).toEqual([])
})

test.for(Object.values(LIMITS))('the high availability guide lists this limitation: %s', limit => {
  expect(readFileSync('docs/guides/high-availability.md', 'utf8')).toContain(`\n| ${limit} |`)
})
