/** Tests the `nomad` provider, and the scaling of Nomad's task groups, against a real Nomad. */
// @module-tag slow
import { expect, test } from 'vitest'
import { makeCertificate } from '../harness/certificates.ts'
import { Consul } from '../harness/consul.ts'
import { Nomad } from '../harness/nomad.ts'
import { WORKERS_APP } from '../harness/programs.ts'
import {
  sentencesIn,
  askMany,
  loadOn,
  LONG_TIMEOUT_CHECK,
  poolOf,
  readyIn,
  Tier,
  type TierAgent,
  verdictOn,
} from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'
import { Scope } from '../../src/base/tools/index.ts'
import type { ProviderSelection } from '../../src/balancer/pool/schema.ts'
import type { RegistryAccess } from '../../src/balancer/providers/index.ts'
import { startNomadProvider } from '../../src/balancer/providers/nomad/nomad-provider.ts'
import type { Workload } from '../../src/balancer/providers/index.ts'
import { untilListed, untilUnknown } from '../support/follow-provider.ts'
import { poolContext } from '../support/provider-conformance.ts'
import { registryConformance, untilAlert } from '../support/registry-conformance.ts'

const NEVER = new AbortController().signal
/**
 * A shutdown delay so long that a server that Muster keeps by mistake is still in rotation when the
 * test ends.
 */
const LONG_DELAY_MS = 600_000

registryConformance('nomad', async tier => {
  const nomad = await Nomad.start(tier)
  return {
    from: { nomad: 'web' },
    providers: { nomad: { address: nomad.address } },
    async add(number) {
      await nomad.run({ name: `web-${number}`, version: `web-${number}`, host: number })
      return `${tier.ip(number)}:${tier.ports.web}`
    },
    remove: async number => {
      await nomad.api('DELETE', `job/web-${number}`)
    },
    stop: () => Promise.resolve(), // Nomad stops the server itself
    kill: () => nomad.kill(),
    startEmpty: () => nomad.startEmpty(),
  }
})

test('nomad: a rolling update in Nomad loses no request', async () => {
  await using tier = await Tier.open()
  const { nomad, balancer } = await startSite(tier, 'nomad')
  await nomad.run({ provider: 'nomad', count: 3 })
  await nomad.untilDeployed()
  await untilCount(balancer, 3)
  await using load = loadOn(tier)
  await nomad.run({ provider: 'nomad', count: 3, version: 'v2' })
  await nomad.untilDeployed()
  await untilCount(balancer, 3)
  expect(await askMany(tier.site)).toEqual(['v2'])
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0, unknown: 0 })
  expect((await balancer.status()).balancer?.haproxy.reloads).toBe(0)
})

for (const provider of ['nomad', 'consul'] as const)
  test(`${provider}: scaling from 5 to 2 and then to 0 is not mistaken for a loss of data`, async () => {
    await using tier = await Tier.open()
    const { nomad, balancer } = await startSite(tier, provider)
    await nomad.run({ provider, count: 5, shutdownDelayMs: LONG_DELAY_MS })
    await untilCount(balancer, 5)
    for (const count of [2, 0]) {
      await nomad.scale(count)
      await untilCount(balancer, count)
    }
    expect(balancer.process.output).not.toContain('disappeared from')
    expect(sentencesIn(await balancer.status()).join()).not.toContain('service web')
  })

test("consul: rising and falling traffic raises and lowers the group's count in Nomad", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  tier.webapp = WORKERS_APP
  const scale = { min: 1, max: 4, concurrency: 2, down_after: '10s' }
  const { nomad, balancer } = await startSite(tier, 'consul', { scale })
  await nomad.run({ provider: 'consul', env: { WORKERS: '4', WORK_MS: '200' } })
  await untilCount(balancer, 1)
  await using load = loadOn(tier, { url: `${tier.site}work`, ratePerSecond: 2, timeoutMs: 60_000 })
  load.rateFactor = 20
  await untilCount(balancer, 4)
  load.rateFactor = 1
  await untilCount(balancer, 1)
  expect(await nomad.api('GET', 'job/shop')).toMatchObject({ TaskGroups: [{ Count: 1 }] })
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0, unknown: 0 })
  expect(balancer.process.output).not.toContain('active deployment')
})

test('the servers of a node that Nomad has lost stay in rotation as long as they respond', async () => {
  await using tier = await Tier.open()
  const config = 'server {\n heartbeat_grace = "5s"\n min_heartbeat_ttl = "2s"\n}'
  const server = await Nomad.start(tier, { isOnlyServer: true, config })
  const client = await Nomad.start(tier, { host: 111, server })
  const balancer = startBalancer(
    tier,
    { nomad: { address: server.address } },
    { from: { nomad: 'web' } },
  )
  await client.run({ count: 2 })
  await untilCount(balancer, 2)
  await client.kill()
  await untilAlert(balancer, /keeps 2 previously listed servers/)
  expect(await askMany(tier.site)).toEqual(['v1'])
})

test("a group with count 0 is found, and Nomad's deployments, limits and autoscaler are respected", async () => {
  await using tier = await Tier.open()
  await using scope = new Scope()
  const nomad = await Nomad.start(tier)
  const group = { Scaling: { Min: 0, Max: 2 }, Update: { MinHealthyTime: 200e9 } }
  await nomad.run({ count: 0, group })
  const provider = await follow(scope, at(nomad))
  const workload = provider.workload as Workload
  await untilListed(provider, [])
  expect(provider.alerts?.()).toEqual([])
  expect(await workload.observe(NEVER)).toEqual({
    name: 'group front of Nomad job shop',
    replicas: 0,
  })

  await expect(workload.scaleTo(5, NEVER)).rejects.toThrow('allows only 0 to 2 replicas')
  await eventually(
    () => workload.observe(NEVER),
    ({ deployment }) => deployment !== undefined,
  )
  await workload.scaleTo(1, NEVER)
  expect(await workload.observe(NEVER)).toMatchObject({ replicas: 2, autoscaler: undefined })

  const Scaling = { Min: 0, Max: 2, Policy: { cooldown: '1m' } }
  await nomad.run({ count: 2, group: { Scaling } })
  expect((await workload.observe(NEVER)).autoscaler).toContain('policy')
  await nomad.run({ count: 2, group: { Scaling: { ...Scaling, Enabled: false } } })
  expect((await workload.observe(NEVER)).autoscaler).toBeUndefined()
  await nomad.api('DELETE', 'job/shop')
  await expect(workload.observe(NEVER)).rejects.toThrow('is stopped')
})

test('tags select among the jobs of a service, and a job is scaled only if the choice is unambiguous', async () => {
  await using tier = await Tier.open()
  await using scope = new Scope()
  const nomad = await Nomad.start(tier)
  await nomad.run({ name: 'blue', host: 2, tags: ['live'] })
  await nomad.run({ name: 'green', host: 3 })
  const blue = `${tier.ip(2)}:3000 ready`
  const green = `${tier.ip(3)}:3000 ready`
  const both = await follow(scope, at(nomad))
  await untilListed(both, [blue, green])
  await expect(both.workload?.observe(NEVER)).rejects.toThrow('choose one with from.nomad.job')
  const live = await follow(scope, at(nomad), { tags: ['live'], datacenter: 'dc1' })
  await untilListed(live, [blue])
  expect((await live.workload?.observe(NEVER))?.name).toContain('job blue')
  await nomad.run({ name: 'blue', host: 2 })
  await untilListed(live, [])
  await untilListed(await follow(scope, at(nomad), { datacenter: 'moon' }), [])
  await untilListed(await follow(scope, at(nomad), { namespace: 'other' }), [])
  const env = { NOMAD_ADDR: `http://${nomad.address}`, NOMAD_REGION: 'moon' }
  await untilUnknown(await follow(scope, { env }), /No path to region/)
})

test('a wrong token or a token without permission is reported, together with the permission that is needed', async () => {
  await using tier = await Tier.open()
  await using scope = new Scope()
  const nomad = await Nomad.start(tier, { hasAcls: true })
  await nomad.run({ host: 2 })
  const withToken = (NOMAD_TOKEN: string) =>
    follow(scope, { env: { NOMAD_ADDR: `http://${nomad.address}`, NOMAD_TOKEN } })
  for (const token of [crypto.randomUUID(), await nomad.token('list-jobs')])
    expect(
      await untilUnknown(await withToken(token), /403.*read-job in namespace default/),
    ).not.toContain(token)
  const reader = await withToken(await nomad.token('read-job'))
  await untilListed(reader, [`${tier.ip(2)}:3000 ready`])
  await expect(reader.workload?.scaleTo(0, NEVER)).rejects.toThrow('with scale-job')
  await nomad.untilDeployed()
  await (await withToken(await nomad.token('read-job', 'scale-job'))).workload?.scaleTo(0, NEVER)
  await untilListed(reader, [])
})

test('TLS with a client certificate works, a dead address is skipped, and a missing leader is reported', async () => {
  await using tier = await Tier.open()
  await using scope = new Scope()
  const files = await makeCertificate(tier, [tier.ip(110)])
  const settings = Object.entries(files).map(([key, path]) => `${key} = "${path}"`)
  // The test harness can't talk to Nomad over TLS. This server is therefore set up never to get a
  // leader, and its "No cluster leader" response proves that the handshake worked.
  const config = `tls {\n http = true\n verify_https_client = true\n ${settings.join('\n')}\n}\nserver { bootstrap_expect = 3 }`
  const nomad = Nomad.launch(tier, { isOnlyServer: true, config })
  const address = [`${tier.ip(99)}:4646`, nomad.address]
  const base = { NOMAD_ADDR: `https://${nomad.address}`, NOMAD_CACERT: files.ca_file }
  const env = { ...base, NOMAD_CLIENT_CERT: files.cert_file, NOMAD_CLIENT_KEY: files.key_file }
  await untilUnknown(
    await follow(scope, { settings: { nomad: { address, ...files } } }),
    /No cluster leader/,
  )
  await untilUnknown(await follow(scope, { env }), /No cluster leader/)
  await untilUnknown(await follow(scope, { env: base }), /client certificate/)
})

/**
 * Starts Nomad, and a load balancer that discovers its servers through `provider`.
 * @param pool additional settings for the pool
 */
async function startSite(tier: Tier, provider: 'nomad' | 'consul', pool: object = {}) {
  const consul = provider === 'consul' ? await Consul.start(tier) : undefined
  const nomad = await Nomad.start(tier, consul && { consul })
  const from = consul ? { consul: { service: 'web', nomad_job: 'shop' } } : { nomad: 'web' }
  const providers = { nomad: { address: nomad.address }, consul: consul && { address: consul.address } }
  return { nomad, balancer: startBalancer(tier, providers, { from, ...pool }) }
}

function startBalancer(tier: Tier, providers: object, pool: object): TierAgent {
  return tier.balancer({}, { providers }, undefined, {
    pools: { web: { check: LONG_TIMEOUT_CHECK, ...pool } },
  })
}

/** Waits until the pool has exactly `count` servers and all of them are in rotation. */
async function untilCount(balancer: TierAgent, count: number): Promise<void> {
  await eventually(
    async () => ({ pool: await poolOf(balancer), ready: await readyIn(balancer) }),
    ({ pool, ready }) => pool.length === count && ready.length === count,
  )
}

function at({ address }: Nomad): Partial<RegistryAccess> {
  return { settings: { nomad: { address: [address] } } }
}

function follow(
  scope: Scope,
  access: Partial<RegistryAccess>,
  more: Partial<ProviderSelection['nomad']> = {},
) {
  return startNomadProvider({ ...more, service: 'web' }, poolContext(access), scope)
}
