/** Tests deploys of an application whose service has `scale`. */
import { expect, test } from 'vitest'
import { beginDeploy, migrationText, runDeploy } from '../../harness/releases.ts'
import {
  askMany,
  loadOn,
  LONG_TIMEOUT_CHECK,
  poolOf,
  readyIn,
  Tier,
  type TierAgent,
  verdictOn,
} from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

const SLOW = { tags: 'slow' }

/**
 * Starts a load balancer and `count` hosts without services. The returned `version(name)` builds a
 * release's services, whose servers report `name` in each response.
 */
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

/** Waits for a condition that is expensive for the agents to check. */
async function until(isSo: () => boolean | Promise<boolean>): Promise<void> {
  await eventually(isSo, Boolean)
}

async function isOutdated(tier: Tier, host: TierAgent): Promise<boolean> {
  return (await tier.ask(host, 'scale', 'shop_web')).includes(`${host.name} (missed a deploy`)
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

test(
  'a deploy replaces all replicas, starting new ones first, even if one host has no replica',
  SLOW,
  async () => {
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
  },
)

test(
  'a host that missed a deploy serves its old release when no other host is left',
  SLOW,
  async () => {
    await using tier = await Tier.open()
    const scale = { min: 2, max: 2, max_per_host: 1 }
    const { lb, hosts, version } = await standUp(tier, 2, { scale }, { http: '/' })
    const [current, outdated] = hosts as [TierAgent, TierAgent]
    await complete(hosts, version('v1'))
    await untilServing(lb, hosts, 2)
    await tier.signal(outdated.name, 'KILL') // The host's replica keeps running.
    await until(async () => (await lb.status()).members.failed === 1)
    await complete([current], version('v2'))
    await until(async () => (await poolOf(lb)).some(({ why }) => why?.code === 'outdated'))
    const back = tier.startAgain(outdated.name, 3)
    await until(async () => {
      expect.soft(await askMany(tier.site)).toEqual(['v2'])
      return await isOutdated(tier, back)
    })

    for (const target of [...(await pidsOn(current)), current.name]) await tier.signal(target, 'KILL')
    await until(async () => (await askMany(tier.site)).join() === 'v1')
  },
)

test(
  'a deploy wakes one replica of a service that is scaled to zero, and fails if that replica crashes',
  SLOW,
  async () => {
    await using tier = await Tier.open()
    const scale = { min: 0, max: 2, down_after: '1s' }
    const settings = { scale, pre_deploy: 'echo migrated $SERVER_NAME' }
    const { lb, hosts, version } = await standUp(tier, 2, settings)
    await complete(hosts, version('v1'))
    await untilServing(lb, hosts, 0)
    const crashing = (host: TierAgent) => ({
      shop_web: { ...version('v2')(host).shop_web, command: 'exit 1' },
    })
    expect((await runDeploy(hosts, crashing)).error?.message).toBe('web does not work on host-2')
    await untilServing(lb, hosts, 0)

    const deploy = await beginDeploy(hosts, version('v3'), 600_000)
    await deploy.untilEvent('host-watched')
    expect(await pidsOn(...hosts)).toHaveLength(1)
    expect(await askMany(tier.site)).toEqual(['v3'])
    await deploy.interrupt()
    expect(await deploy.untilEnd()).toMatchObject({ end: 'interrupted', missed: [] })
    await untilServing(lb, hosts, 0)

    const report = await runDeploy(hosts, version('v4'), 5_000)
    expect(migrationText(report)).toContain('migrated v4')
    expect(report.end).toBe('done')
    const history = await tier.ask(hosts[0] as TierAgent, 'history', 'shop_web')
    expect(history.match(/because a deploy is testing its release/g)).toHaveLength(3)
    await untilServing(lb, hosts, 0)
    await until(async () => (await askMany(tier.site)).join() === 'v4')
  },
)

test("a deploy doesn't start a worker that was manually scaled to 0, and says so", SLOW, async () => {
  await using tier = await Tier.open()
  const { hosts } = await standUp(tier, 1, {})
  const version = (seconds: number) => () => ({
    shop_jobs: { command: `sleep ${seconds}`, scale: 1, restart: { stable: '1s' } },
  })
  await complete(hosts, version(1_000))
  await tier.ask(hosts[0] as TierAgent, 'scale', 'shop_jobs', '0')
  await until(async () => (await pidsOn(...hosts)).length === 0)
  const { end, events } = await runDeploy(hosts, version(2_000))
  expect(end).toBe('done')
  expect(JSON.stringify(events)).toContain('stays scaled to 0')
  expect(await pidsOn(...hosts)).toEqual([])
})

test('each host keeps a running server when a deploy adds or removes `scale`', SLOW, async () => {
  await using tier = await Tier.open()
  const { lb, hosts, version } = await standUp(tier, 3, {})
  const scaled = (host: TierAgent) => ({
    shop_web: { ...version('v2')(host).shop_web, scale: { min: 3, max: 6 } },
  })
  await complete(hosts, version('v1'))
  await using load = loadOn(tier, { ratePerSecond: 10 })
  for (const next of [scaled, version('v3')]) {
    let end: string | undefined
    void runDeploy(hosts, next, 3_000).then(report => (end = report.end))
    await until(async () => {
      for (const host of hosts) expect.soft(await pidsOn(host), host.name).not.toEqual([])
      return end !== undefined
    })
    expect(end).toBe('done')
    await untilServing(lb, hosts, 3)
    for (const host of hosts) expect(await pidsOn(host)).toHaveLength(1)
  }
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0 })
})

test("a service isn't scaled down while a deploy is running", SLOW, async () => {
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
