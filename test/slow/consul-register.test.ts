/** Tests `register: consul` against a real Consul. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { Consul } from '../harness/consul.ts'
import { IMAGE, TestEngine } from '../harness/docker-engine.ts'
import { get } from '../../src/sandbox/drivers/get.ts'
import {
  sentencesIn,
  askMany,
  loadOn,
  type MusterConfig,
  LONG_TIMEOUT_CHECK,
  Tier,
  type TierAgent,
  verdictOn,
} from '../harness/tier.ts'
import { eventually, until } from '../harness/wait.ts'
import { fragileService } from '../support/fragile-service.ts'
import { untilAlert } from '../support/registry-conformance.ts'

interface Health {
  readonly Node: { readonly Node: string }
  readonly Service: {
    readonly ID: string
    readonly Address: string
    readonly Port: number
    readonly Tags: string[] | null
    readonly CreateIndex: number
  }
}

const idOf = (tier: Tier, host: number) => `web-${host}:${tier.ip(host)}:3000`

const passing = (consul: Consul, name = 'web') =>
  consul.api<Health[]>('GET', `health/service/${name}?passing`)

const untilListed = (consul: Consul, count: number, name = 'web') =>
  eventually(
    () => passing(consul, name),
    entries => entries.length === count,
  )

const untilCatalog = (consul: Consul, ...names: string[]) =>
  eventually(
    () => consul.cli('catalog', 'services'),
    output => output.split('\n').join() === ['consul', ...names].join(),
  )

/** Starts `web-N`. Its service has no pool, unless `service` gives it one. */
function server(tier: Tier, consul: Consul, host: number, service = {}, more: MusterConfig = {}) {
  const name = `web-${host}`
  const web = fragileService(tier, name, host)
  return tier.muster(name, host, {
    providers: { consul: { address: consul.address } },
    services: { web: { ...web, pool: undefined, register: 'consul', ...service } },
    ...more,
  })
}

async function pidOf(agent: TierAgent): Promise<number | undefined> {
  return (await agent.status()).services.find(({ name }) => name === 'web')?.pid
}

async function apply(tier: Tier, agent: TierAgent, from: string, to: string): Promise<void> {
  const file = join(agent.directory, 'muster.yaml')
  writeFileSync(file, readFileSync(file, 'utf8').replace(from, to))
  await tier.ask(agent, 'apply')
}

test("a service appears in and disappears from Consul's catalog, and its entry survives a handover and Consul losing its data", async () => {
  await using tier = await Tier.open()
  const consul = await Consul.start(tier)
  let web = server(tier, consul, 2, { restart: { min: '1h' } })
  await untilCatalog(consul, 'web')
  const [entry] = await untilListed(consul, 1)
  expect(entry).toMatchObject({ Service: { ID: idOf(tier, 2), Address: tier.ip(2), Port: 3000 } })
  const pid = await pidOf(web)

  // If the entry were deleted and registered again, it would have a different `CreateIndex`.
  const indexOf = async () =>
    (await consul.api<Health[]>('GET', 'health/service/web')).map(({ Service }) => Service.CreateIndex)
  const before = await indexOf()
  await tier.ask(web, 'handover')
  await web.process.exited
  web = tier.startAgain('web-2', 2)
  await eventually(() => pidOf(web), Boolean)
  await apply(tier, web, '"register": "consul"', '"register": { "consul": true, "tags": ["blue"] }')
  await eventually(
    () => passing(consul),
    ([found]) => found?.Service.Tags?.join() === 'blue',
  )
  expect(await indexOf()).toEqual(before)

  await apply(tier, web, '"consul": true', '"consul": "shop"')
  await untilCatalog(consul, 'shop')
  expect(await pidOf(web)).toBe(pid)

  await consul.kill()
  const sentence = /unable to update web in Consul's service shop for [^:]+: .* refused the connection/
  await untilAlert(web, sentence)
  await expect(tier.ask(web, 'doctor')).rejects.toThrow(sentence)
  expect(await tier.ask(web, 'why', 'web').catch(String)).toMatch(sentence)
  await tier.ask(web, 'restart', 'web')
  await consul.startEmpty()
  await untilListed(consul, 1, 'shop')
  await until(async () => sentencesIn(await web.status()).length === 0)

  await tier.signal((await pidOf(web)) ?? 0, 'KILL', 2)
  await untilCatalog(consul)
})

test('behind a load balancer that reads only Consul, restarts, scaling down and a stop lose no request', async () => {
  await using tier = await Tier.open()
  const consul = await Consul.start(tier)
  const providers = { consul: { address: consul.address } }
  const pools = { web: { check: LONG_TIMEOUT_CHECK, from: { consul: 'web' } } }
  tier.balancer({}, { providers }, undefined, { pools })
  const fixed = server(tier, consul, 2)
  const replicas = server(tier, consul, 3, { port: 'auto', scale: { per_host: 2 } })
  await untilListed(consul, 3)
  await untilAnswering(tier, 'web-2', 'web-3')
  const load = loadOn(tier)

  await tier.ask(fixed, 'restart', 'web')
  await tier.ask(replicas, 'restart', 'web')
  await apply(tier, replicas, '"per_host": 2', '"per_host": 1')
  await untilListed(consul, 2)
  await tier.signal('web-2', 'TERM')
  await fixed.process.exited
  expect(await consul.api('GET', 'agent/services')).not.toHaveProperty([idOf(tier, 2)])
  await untilAnswering(tier, 'web-3')
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0, unknown: 0 })
})

test('in a cluster without a load balancer, a rolling restart, scaling down and a change after a handover lose no request', async () => {
  await using tier = await Tier.open()
  const consul = await Consul.start(tier)
  const providers = { consul: { address: consul.address } }
  const pools = { web: { check: LONG_TIMEOUT_CHECK, from: { consul: 'web' } } }
  tier.balancer({}, { providers }, undefined, { pools })
  const cluster = { join: [tier.gossip(2)], encrypt: Buffer.alloc(32, 7).toString('base64') }
  const scaled = server(tier, consul, 2, { port: 'auto', scale: 2 }, { cluster })
  const fixed = server(tier, consul, 3, {}, { cluster })
  await untilListed(consul, 3)
  await untilAnswering(tier, 'web-2', 'web-3')
  await until(async () => (await tier.ask(scaled, 'members')).includes('web-3'))
  const load = loadOn(tier)

  await tier.ask(scaled, 'restart', 'web', '--all-hosts')
  await apply(tier, scaled, '"scale": 2', '"scale": 1')
  await untilListed(consul, 2)

  const pid = await pidOf(fixed)
  await tier.ask(fixed, 'handover')
  await fixed.process.exited
  const next = server(tier, consul, 3, { cwd: '/' }, { cluster })
  await eventually(
    () => pidOf(next),
    found => found !== undefined && found !== pid,
  )
  await untilListed(consul, 2)
  await untilAnswering(tier, 'web-2', 'web-3')
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0, unknown: 0 })
})

test('a server that a load balancer finds both in the cluster and in Consul can be drained, restarted and leave', async () => {
  await using tier = await Tier.open()
  const consul = await Consul.start(tier)
  const providers = { consul: { address: consul.address } }
  const pools = { web: { check: LONG_TIMEOUT_CHECK, from: { consul: 'web', cluster: true } } }
  const balancer = tier.balancer({}, { providers }, undefined, { pools })
  const cluster = { join: [tier.gossip(1)] }
  const leaving = server(tier, consul, 2, { pool: 'web' }, { cluster })
  server(tier, consul, 3, { pool: 'web' }, { cluster })
  await untilListed(consul, 2)
  await untilAnswering(tier, 'web-2', 'web-3')
  await until(async () => (await tier.ask(balancer, 'members')).includes('web-2'))
  const load = loadOn(tier)

  await eventually(() => tier.ask(balancer, 'drain', 'web-2'), Boolean)
  await untilListed(consul, 1)
  await tier.ask(balancer, 'drain', '--undo', 'web-2')
  await untilListed(consul, 2)
  await tier.ask(leaving, 'restart', 'web')
  await untilListed(consul, 2)
  await tier.ask(leaving, 'leave')
  await untilAnswering(tier, 'web-3')
  await eventually(
    async () => (await balancer.status()).balancer?.pools[0]?.servers ?? [],
    servers => servers.length === 1,
  )
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0, unknown: 0 })
})

test('the entry moves to the next Consul agent if the first one hangs, and only one entry remains once the first is back', async () => {
  await using tier = await Tier.open()
  const consul = await Consul.start(tier)
  const first = await Consul.start(tier, { host: 101, server: consul })
  const address = [`${tier.ip(99)}:8500`, first.address, consul.address]
  server(tier, consul, 2, {}, { providers: { consul: { address } } })
  const nodes = async () =>
    (await consul.api<Health[]>('GET', 'health/service/web')).map(({ Node }) => Node.Node)
  await eventually(nodes, names => names.join() === first.name)

  await tier.signal(first.name, 'STOP')
  await eventually(nodes, names => names.includes(consul.name))
  await tier.signal(first.name, 'CONT')
  await eventually(nodes, names => names.join() === consul.name)
})

test("a token without write access is reported, a new token needs no restart, and a frozen Consul doesn't block a stop", async () => {
  await using tier = await Tier.open()
  const consul = await Consul.start(tier, { hasAcls: true })
  const weak = join(tier.directory, 'weak.token')
  const good = join(tier.directory, 'good.token')
  writeFileSync(weak, await consul.token('service "web" { policy = "read" }'))
  writeFileSync(good, await consul.token('service "web" { policy = "write" }'))
  const providers = { consul: { address: consul.address, token_file: weak } }
  const web = server(tier, consul, 2, { stop: { drain: '1h' } }, { providers })
  await untilAlert(web, /answered 403.* needs a token with service "web" \{ policy = "write" \}/)
  const pid = await pidOf(web)

  await apply(tier, web, 'weak.token', 'good.token')
  await untilListed(consul, 1)
  expect(await pidOf(web)).toBe(pid)

  await tier.signal(consul.name, 'STOP')
  await tier.signal('web-2', 'TERM')
  expect(await web.process.exited).toBe(0)
  expect(web.process.output).toContain('even though a registry may still list it')
})

test('each container of a service without a pool is registered with a port that responds', async () => {
  await using engine = await TestEngine.start()
  await using tier = Tier.ofAgents()
  const consul = await Consul.start(tier)
  const web = {
    image: IMAGE,
    command: 'httpd -f -p 80',
    port: 80,
    scale: { per_host: 2 },
    register: 'consul',
  }
  const agent = tier.muster('web-2', 2, {
    docker: { socket: engine.socket },
    providers: { consul: { address: consul.address } },
    services: { web: { ...web, stop: { signal: 'SIGKILL' } } },
  })
  for (const { Service } of await untilListed(consul, 2))
    expect((await get(`http://${Service.Address}:${Service.Port}/`)).status).toBe(404)
  await tier.ask(agent, 'leave')
  await untilCatalog(consul)
})

test('the entry of a dead host fails its Consul health check', async () => {
  await using tier = await Tier.open()
  const consul = await Consul.start(tier)
  server(tier, consul, 2)
  await untilListed(consul, 1)
  await tier.signal('web-2', 'KILL')
  await untilListed(consul, 0)
})

async function untilAnswering(tier: Tier, ...names: string[]): Promise<void> {
  await eventually(
    () => askMany(tier.site),
    found => found.join() === names.join(),
  )
}

test('a drained service stays out of Consul when its agent restarts while no load balancer responds', async () => {
  await using tier = await Tier.open()
  const consul = await Consul.start(tier)
  const balancer = tier.balancer()
  const cluster = { join: [tier.gossip(1)] }
  const drained = server(tier, consul, 2, { pool: 'web' }, { cluster })
  server(tier, consul, 3, { pool: 'web' }, { cluster })
  await untilListed(consul, 2)
  await untilAnswering(tier, 'web-2', 'web-3')
  await eventually(() => tier.ask(balancer, 'drain', 'web-2'), Boolean)
  await untilListed(consul, 1)
  await balancer.process.killAndWait('SIGKILL')
  await tier.ask(drained, 'handover')
  await drained.process.exited
  tier.startAgain('web-2', 2)
  await eventually(
    () => drained.status(),
    ({ services }) => services[0]?.state === 'ready',
  )
  // Start another host as a marker. By the time it is listed, web-2 would have been listed too if it
  // had registered.
  server(tier, consul, 4)
  const entries = await eventually(
    () => passing(consul),
    all => all.some(({ Service }) => Service.ID === idOf(tier, 4)),
  )
  expect(entries.map(({ Service }) => Service.ID)).not.toContain(idOf(tier, 2))
})
