/** Checks that load balancers share their stick tables, even without a virtual IP. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { sentencesIn, Tier, type TierAgent } from '../../harness/tier.ts'
import { eventually, until } from '../../harness/wait.ts'
import { BUILT_IN_TEMPLATES, socketPaths } from '../../../src/balancer/haproxy/index.ts'
import { openRuntimeSession } from '../../../src/balancer/haproxy/drivers/runtime-socket.ts'
import { systemClock } from '../../../src/base/tools/index.ts'
import { type StickyPool, StickySite, strayed, type User } from '../../support/drivers/sticky-site.ts'

const KEY = Buffer.alloc(32, 7).toString('base64')
const BALANCER_KEY = Buffer.alloc(32, 9).toString('base64')
const POOLS: StickyPool[] = ['cookie', 'header', 'source', 'tcp']
const TABLES = ['header', 'source', 'tcp']

function startBalancer(
  tier: Tier,
  site: StickySite,
  host: number,
  { key = BALANCER_KEY, template = 'slots' } = {},
): TierAgent {
  return tier.muster(`lb-${host}`, host, {
    cluster: { encrypt: KEY, balancer_key: key, join: [tier.gossip(1)] },
    balancer: { ...site.settings(tier.directory, host, tier.ip(host)), template },
  })
}

function ips(tier: Tier, first: number, count = 8): string[] {
  return Array.from({ length: count }, (_, i) => tier.ip(first + i))
}

async function entriesOf({ directory }: TierAgent, table: string): Promise<number> {
  const { admin } = socketPaths({ runDir: join(directory, 'r') })
  const session = await openRuntimeSession(admin, { timeoutMs: 10_000, clock: systemClock })
  try {
    return Number(/used:(\d+)/.exec(await session.command(`show table ${table}`))?.[1])
  } finally {
    session.close()
  }
}

async function untilEntries(balancer: TierAgent, count: number): Promise<void> {
  for (const table of TABLES)
    await eventually(
      () => entriesOf(balancer, table),
      entries => entries === count,
      20,
    )
}

async function serversOf(balancer: TierAgent) {
  return (await balancer.status()).balancer?.pools[0]?.servers ?? []
}

async function alertTextsOf(balancer: TierAgent): Promise<string> {
  return sentencesIn(await balancer.status()).join('\n')
}

test('a second load balancer sends sticky users to the same servers, even though those servers are in different slots', async () => {
  await using tier = await Tier.open()
  using site = await StickySite.start(tier.ip(9), POOLS)
  const first = startBalancer(tier, site, 1)
  const slots = await site.untilReady(first)
  const early = site.usersAt(ips(tier, 100))
  await strayed(early, tier.ip(1))

  const second = startBalancer(tier, site, 2)
  expect(await site.untilReady(second)).not.toBe(slots)
  await untilEntries(second, 8)
  expect(await strayed(early, tier.ip(2), 'POST')).toEqual([])
  const late = site.usersAt(ips(tier, 120))
  await strayed(late, tier.ip(2), 'POST')
  await untilEntries(first, 16)
  expect(await strayed([...early, ...late], tier.ip(1))).toEqual([])
  for (const balancer of [first, second])
    expect((await balancer.status()).balancer?.haproxy.reloads).toBe(0)
})

test('stick table entries survive reloads, a killed HAProxy and a killed agent, with any template', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  using site = await StickySite.start(tier.ip(9), POOLS)
  const own = join(tier.directory, 'own.hbs')
  writeFileSync(own, BUILT_IN_TEMPLATES.slots)
  const balancers = ['slots', 'named', own].map((template, i) =>
    startBalancer(tier, site, i + 1, { template }),
  )
  const [first, second] = balancers as [TierAgent, TierAgent]
  const users = site.usersAt([])
  const addUsersAt = async (host: number) => {
    for (const balancer of balancers) await site.untilReady(balancer)
    const added = site.usersAt(ips(tier, 100 + users.length / POOLS.length))
    await strayed(added, tier.ip(host))
    users.push(...added)
  }
  const expectSameServers = async () => {
    for (const [i, balancer] of balancers.entries()) {
      await site.untilReady(balancer)
      await untilEntries(balancer, users.length / POOLS.length)
      expect(await strayed(users, tier.ip(i + 1))).toEqual([])
    }
  }
  await addUsersAt(1)
  await expectSameServers()

  for (const balancer of balancers) {
    await tier.ask(balancer, 'apply', '--reload')
    await untilEntries(balancer, 8)
  }
  await addUsersAt(2)
  await expectSameServers()

  const masterOf = async () =>
    (await second.status()).services.find(({ name }) => name === 'haproxy')?.pid
  const master = await masterOf()
  await tier.signal(master ?? 0, 'KILL')
  await until(async () => ![master, undefined].includes(await masterOf()))
  await expectSameServers()

  await tier.signal('lb-1', 'KILL')
  await first.process.exited
  const added = site.usersAt(ips(tier, 100 + users.length / POOLS.length))
  await strayed(added, tier.ip(3))
  users.push(...added)
  // The reload makes HAProxy forget which entries it has not sent yet.
  await tier.ask(balancers[2] as TierAgent, 'apply', '--reload')
  balancers[0] = tier.startAgain('lb-1', 1)
  await expectSameServers()
  for (const balancer of balancers) expect(await alertTextsOf(balancer)).not.toContain('stick tables')
})

test('a load balancer with a different balancer key neither receives nor sends entries, and both sides raise an alert', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  using site = await StickySite.start(tier.ip(9), POOLS)
  // The load balancer with the lower name opens the link. Giving the wrong key to lb-2 therefore tests
  // both directions.
  const balancers = [1, 2, 3].map(host =>
    startBalancer(tier, site, host, host === 2 ? { key: KEY.replace('B', 'C') } : {}),
  )
  const [first, stranger, third] = balancers as [TierAgent, TierAgent, TierAgent]
  for (const balancer of balancers) await site.untilReady(balancer)
  await strayed(site.usersAt(ips(tier, 100, 3)), tier.ip(1))
  await strayed(site.usersAt(ips(tier, 120, 5)), tier.ip(2))
  const untilAlert = (balancer: TierAgent, names: string) =>
    until(async () => (await alertTextsOf(balancer)).includes(`its stick tables with ${names}, so`))
  await untilAlert(first, 'lb-2')
  await untilAlert(third, 'lb-2')
  await untilAlert(stranger, 'lb-1 and lb-3')
  for (const balancer of balancers) {
    await untilEntries(balancer, balancer === stranger ? 5 : 3)
    expect((await balancer.status()).balancer?.haproxy.reloads).toBe(0)
  }
  expect(await tier.ask(first, 'doctor').catch(String)).toContain('does not share its stick tables')
})

test('the users of a removed server are spread over the others, even if another load balancer created their entries', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  using site = await StickySite.start(tier.ip(9), ['header'])
  const first = startBalancer(tier, site, 1)
  const second = startBalancer(tier, site, 2)
  for (const balancer of [first, second]) await site.untilReady(balancer)
  const users = site.usersAt(ips(tier, 100, 140))
  await strayed(users, tier.ip(1))
  await until(async () => (await entriesOf(second, 'header')) === users.length)

  // The second load balancer has a different server in this slot.
  const gone = (await serversOf(first)).find(({ slot }) => slot === 'slot3')?.name ?? ''
  const file = join(tier.directory, 'servers-2.json')
  const [{ targets }] = JSON.parse(readFileSync(file, 'utf8')) as [{ targets: string[] }]
  writeFileSync(file, JSON.stringify([{ targets: targets.filter(target => target !== gone) }]))
  await until(async () => (await serversOf(second)).every(({ name }) => name !== gone))
  // Until the reload, the freed slot still has the removed server's address.
  await tier.ask(second, 'apply', '--reload')
  await until(async () => (await entriesOf(second, 'header')) === users.length)
  const displaced: User[] = users
    .filter(({ server }) => gone.endsWith(`:${server}`))
    .map(({ pool, ip }) => ({ pool, ip }))
  await strayed(displaced, tier.ip(2))
  expect(new Set(displaced.map(({ server }) => server)).size).toBeGreaterThan(1)
})
