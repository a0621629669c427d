/** Deploys of an application whose service has `scale`. */
import { expect, test } from 'vitest'
import { beginDeploy, migrationText, runDeploy } from '../../lab/harness/releases.ts'
import {
  askMany,
  loadOn,
  LONG_TIMEOUT_CHECK,
  poolOf,
  readyIn,
  Tier,
  type TierAgent,
  verdictOn,
} from '../../lab/harness/tier.ts'
import { eventually } from '../../lab/harness/wait.ts'

const LONG = { tags: 'long' }

/** Starts a balancer and hosts without services. A server of `version` names that version in each response. */
async function standUp(
  tier: Tier,
  count: number,
  settings: object,
  check: object = LONG_TIMEOUT_CHECK,
) {
  const lb = tier.balancer({}, {}, check)
  const hosts = Array.from({ length: count }, (_, index) =>
    tier.muster(`host-${index + 2}`, index + 2, { cluster: { join: [tier.gossip(1)] } }),
  )
  for (const agent of [lb, ...hosts])
    await until(async () => (await agent.status()).members.alive === count + 1)
  const version = (name: string) => (host: TierAgent) => {
    const number = Number(host.name.slice('host-'.length))
    const { web } = tier.services(host.name, number) as { web: { env: object } }
    const env = { ...web.env, PORT: undefined, SERVER_NAME: name }
    return { shop_web: { ...web, env, port: 'auto', ...settings } }
  }
  return { lb, hosts, version }
}

async function complete(...args: Parameters<typeof runDeploy>): Promise<void> {
  const { end, error, events } = await runDeploy(...args)
  expect(end, JSON.stringify({ error, events })).toBe('done')
}

/** Waits for a condition that costs the agents some work. */
async function until(isSo: () => boolean | Promise<boolean>): Promise<void> {
  await eventually(isSo, Boolean)
}

async function pidsOn(...hosts: readonly TierAgent[]): Promise<number[]> {
  const all = await Promise.all(hosts.map(host => host.status()))
  return all.flatMap(({ services }) => services.flatMap(({ pid }) => pid ?? []))
}

async function untilServing(lb: TierAgent, hosts: readonly TierAgent[], count: number): Promise<void> {
  await until(
    async () => (await readyIn(lb)).length === count && (await pidsOn(...hosts)).length === count,
  )
}

test('a deploy replaces all replicas, new ones first, also if a host has none', LONG, async () => {
  await using tier = await Tier.open()
  const { lb, hosts, version } = await standUp(tier, 3, { scale: 2 })
  await complete(hosts, version('v1'))
  await untilServing(lb, hosts, 2)
  await using load = loadOn(tier)

  let end: string | undefined
  void runDeploy(hosts, version('v2')).then(report => (end = report.end))
  await until(async () => {
    expect.soft((await readyIn(lb)).length).toBeGreaterThanOrEqual(2)
    return end !== undefined
  })
  expect(end).toBe('done')
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0 })
  expect(await askMany(tier.site)).toEqual(['v2'])
  await untilServing(lb, hosts, 2)
})

test(
  'a host that was frozen during a deploy gets no requests afterwards, and stops its replica',
  LONG,
  async () => {
    await using tier = await Tier.open()
    const { lb, hosts, version } = await standUp(tier, 2, { scale: 2 }, { http: '/' })
    const [current, frozen] = hosts as [TierAgent, TierAgent]
    await complete(hosts, version('v1'))
    await until(async () => (await readyIn(lb)).join() === 'host-2,host-3')
    const targets = [...(await pidsOn(frozen)), frozen.name]
    for (const target of targets) await tier.signal(target, 'STOP')
    await until(async () => (await lb.status()).members.failed === 1)
    await complete([current], version('v2'))
    await untilServing(lb, [current], 2)

    for (const target of targets) await tier.signal(target, 'CONT')
    await until(async () => {
      expect.soft(await askMany(tier.site)).toEqual(['v2'])
      return (await pidsOn(frozen)).length === 0
    })
    expect(await tier.ask(frozen, 'members')).toMatch(/host-3.*scale\.shop_web=\w*O/)
  },
)

test(
  'a host that has missed a deploy serves its old version when no other host is left',
  LONG,
  async () => {
    await using tier = await Tier.open()
    const scale = { min: 2, max: 2, max_per_host: 1 }
    const { lb, hosts, version } = await standUp(tier, 2, { scale }, { http: '/' })
    const [current, outdated] = hosts as [TierAgent, TierAgent]
    await complete(hosts, version('v1'))
    await untilServing(lb, hosts, 2)
    await tier.signal(outdated.name, 'KILL') // its replica runs on
    await until(async () => (await lb.status()).members.failed === 1)
    await complete([current], version('v2'))
    await until(async () => (await poolOf(lb)).some(({ why }) => why?.code === 'outdated'))
    const back = tier.startAgain(outdated.name, 3)
    await until(async () => {
      expect.soft(await askMany(tier.site)).toEqual(['v2'])
      return /host-3.*scale\.shop_web=\w*O/.test(await tier.ask(back, 'members'))
    })

    for (const target of [...(await pidsOn(current)), current.name]) await tier.signal(target, 'KILL')
    await until(async () => (await askMany(tier.site)).join() === 'v1')
  },
)

test(
  'without any replica, a deploy runs the migration, and says that nothing was tried',
  LONG,
  async () => {
    await using tier = await Tier.open()
    const settings = { scale: { min: 0, max: 2 }, pre_deploy: 'echo migrated $SERVER_NAME' }
    const { hosts, version } = await standUp(tier, 2, settings)
    await complete(hosts, version('v1'))
    const report = await runDeploy(hosts, version('v2'))
    expect(migrationText(report)).toContain('migrated v2')
    expect(report.events).toContainEqual({ code: 'not-tried', service: 'shop_web' })
    await until(async () => (await askMany(tier.site)).join() === 'v2')
  },
)

test('the number of replicas does not fall while a deploy runs', LONG, async () => {
  await using tier = await Tier.open()
  const { lb, hosts, version } = await standUp(tier, 1, { scale: { min: 0, max: 1, down_after: '1s' } })
  await complete(hosts, version('v1'))
  await using load = loadOn(tier, { ratePerSecond: 10 })
  await untilServing(lb, hosts, 1)
  const deploy = await beginDeploy(hosts, version('v2'), 15_000)
  await deploy.untilEvent('host-watched')
  await load.stop()
  expect((await deploy.untilEnd()).end).toBe('done')
  expect(await readyIn(lb)).toHaveLength(1)
  await untilServing(lb, hosts, 0)
})
