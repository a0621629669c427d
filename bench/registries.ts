/** Compares service discovery in Muster and Traefik, using the same Consul and Nomad for both. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import { setTimeout as pause } from 'node:timers/promises'
import { Scope } from '../src/base/tools/index.ts'
import { condaProgram } from '../test/harness/conda.ts'
import { Consul } from '../test/harness/consul.ts'
import { Nomad } from '../test/harness/nomad.ts'
import { askMany, loadOn, Tier } from '../test/harness/tier.ts'
import { eventually } from '../test/harness/wait.ts'
import type { Bench } from './bench.ts'
import { head, row } from './table.ts'
import { ask } from './traffic.ts'

const REGISTRIES = ['consul', 'nomad'] as const
type Registry = (typeof REGISTRIES)[number]
/** Each proxy listens on consecutive ports starting at this one, one port per entry in `SITES`. */
const FIRST_PORTS = { muster: 8080, traefik: 8180, watching: 8280 }
type Make = keyof typeof FIRST_PORTS
const MAKES = Object.keys(FIRST_PORTS) as Make[]
/** The service `new` gets new servers, and the service `web` gets a rolling update. */
const SITES = REGISTRIES.flatMap(registry => ['new', 'web'].map(service => ({ registry, service })))

const FIRST_HOST = 10
/** These hosts are added one at a time, spread over Traefik's polling interval of 15 s. */
const NEW_HOSTS = [11, 12, 13, 14, 15, 16, 17, 18]
const BETWEEN_HOSTS_MS = 1_900
/** A server that hasn't received a request within this time counts as missed by the proxy. */
const NEW_HOSTS_MS_MAX = 60_000
const POLL_MS = 2
/**
 * How long to wait for a proxy to catch up with an update. A proxy that missed a change keeps using a
 * dead server, and its failed requests are counted until this time is up.
 */
const SETTLE_MS_MAX = 30_000
const SHUTDOWN_DELAY_MS = 5_000
const REQUESTS_PER_SECOND = 20

type Figures = Record<Make, number[]>

interface Rig {
  readonly tier: Tier
  readonly consul: Consul
  readonly nomad: Nomad
}

export async function registriesTable(bench: Bench): Promise<void> {
  try {
    for (const name of ['consul', 'nomad', 'traefik']) condaProgram(name)
  } catch (failure) {
    return console.log(`\nregistries are left out: ${(failure as Error).message}`)
  }
  await using tier = await Tier.open()
  const consul = await Consul.start(tier)
  const rig = { tier, consul, nomad: await Nomad.start(tier, { consul }) }
  await using scope = new Scope()
  for (const ip of [FIRST_HOST, ...NEW_HOSTS].map(host => tier.ip(host))) {
    const server = createServer((_, response) => response.end(ip)).listen(tier.ports.web, ip)
    scope.defer(() => server.close().closeAllConnections())
    await once(server, 'listening')
  }
  await startProxies(rig)
  const rows: [string, Figures][] = []
  for (const registry of REGISTRIES) {
    bench.note(`${registry}: ${NEW_HOSTS.length} new servers`)
    rows.push([`${registry}: listed to first request, ms`, await timesOfNewServers(rig, registry)])
  }
  bench.note('a rolling update')
  rows.push(...(await failuresInUpdate(rig)))
  bench.each('registries', rows)
  for (const peer of ['traefik', 'watching'] as const) {
    console.log(head('Consul and Nomad', peer))
    for (const [name, figures] of rows) console.log(row(name, figures.muster, figures[peer]))
  }
}

async function startProxies({ tier, consul, nomad }: Rig): Promise<void> {
  const bindOf = (make: Make, index: number) => `${tier.ip(1)}:${FIRST_PORTS[make] + index}`
  const names = SITES.map(({ registry, service }) => `${registry}-${service}`)
  const frontends = names.map((pool, index) => [pool, { bind: bindOf('muster', index), pool }])
  const pools = SITES.map(({ registry, service }, index) => [
    names[index],
    { from: { [registry]: service } },
  ])
  const providers = { consul: { address: consul.address }, nomad: { address: nomad.address } }
  const settings = { frontends: Object.fromEntries(frontends), pools: Object.fromEntries(pools) }
  const balancer = tier.balancer({}, { providers }, undefined, settings)
  for (const make of ['traefik', 'watching'] as const) {
    const flags = [
      'global.checkNewVersion=false',
      ...names.map((name, index) => `entryPoints.${name}.address=${bindOf(make, index)}`),
      `providers.consulCatalog.endpoint.address=${consul.address}`,
      `providers.nomad.endpoint.address=http://${nomad.address}`,
      ...['consulCatalog', 'nomad'].map(provider => `providers.${provider}.exposedByDefault=false`),
    ]
    const watching = ['consulCatalog.watch=true', 'nomad.watch=true', 'providersThrottleDuration=100ms']
    if (make === 'watching') flags.push(...watching.map(flag => `providers.${flag}`))
    tier.run(make, [condaProgram('traefik'), ...flags.map(flag => `--${flag}`)])
    await eventually(() => fetch(`http://${bindOf(make, 0)}/`), Boolean)
  }
  await eventually(
    () => balancer.status(),
    status => status.balancer?.haproxy.state === 'ready',
  )
}

/**
 * Measures the time from registering a server until its first request. The servers are already
 * listening when they are registered. The first server isn't measured, because it creates Traefik's
 * route.
 */
async function timesOfNewServers(rig: Rig, registry: Registry): Promise<Figures> {
  const { tier } = rig
  const siteOf = (make: Make) => urlOf(tier, make, registry, 'new')
  await list(rig, registry, FIRST_HOST)
  for (const make of MAKES) await eventually(() => ask(siteOf(make)), Boolean)
  const listing = Promise.all(
    NEW_HOSTS.map((host, index) =>
      pause(index * BETWEEN_HOSTS_MS).then(() => list(rig, registry, host)),
    ),
  )
  const ips = NEW_HOSTS.map(host => tier.ip(host))
  const [listedAtMs, ...answered] = await Promise.all([
    listing,
    ...MAKES.map(make => firstResponses(siteOf(make), ips)),
  ])
  return figuresOf(
    make => answered[MAKES.indexOf(make)]?.map((atMs, index) => atMs - (listedAtMs[index] ?? 0)) ?? [],
  )
}

/**
 * Registers a server for the service `new`.
 * @returns the time at which the registry changed
 */
async function list({ tier, consul, nomad }: Rig, registry: Registry, host: number): Promise<number> {
  const service = { Name: 'new', Address: tier.ip(host), Tags: tagsFor(registry, 'new') }
  if (registry === 'consul') {
    const atMs = performance.now()
    await consul.api('PUT', 'agent/service/register', {
      ...service,
      ID: `new-${host}`,
      Port: tier.ports.web,
      // Traefik's watch can miss an instance without a check.
      Check: { TTL: '1h', Status: 'passing' },
    })
    return atMs
  }
  const Services = [{ ...service, Provider: 'nomad', PortLabel: String(tier.ports.web) }]
  const Tasks = [
    {
      Name: 'idle',
      Driver: 'raw_exec',
      Config: { command: 'sleep', args: ['3600'] },
      Resources: { CPU: 20 },
    },
  ]
  const running = nomad.run({ name: `new-${host}`, group: { Services, Tasks } })
  for (let index = '1'; ;) {
    const response = await fetch(`http://${nomad.address}/v1/service/new?index=${index}&wait=30s`)
    const atMs = performance.now()
    if ((await response.text()).includes(`"${service.Address}"`)) return running.then(() => atMs)
    index = response.headers.get('x-nomad-index') ?? index
  }
}

/**
 * Sends requests to a site until each of these servers has responded, or `NEW_HOSTS_MS_MAX` has passed.
 * @returns the time of each server's first response, or Infinity if there was none
 */
async function firstResponses(site: string, ips: readonly string[]): Promise<number[]> {
  const times = new Map<string, number>()
  const askOnce = async () => {
    const ip = await ask(site)
    if (!times.has(ip)) times.set(ip, performance.now())
  }
  const endMs = performance.now() + NEW_HOSTS_MS_MAX
  await eventually(askOnce, () => ips.every(ip => times.has(ip)) || performance.now() > endMs, POLL_MS)
  return ips.map(ip => times.get(ip) ?? Number.POSITIVE_INFINITY)
}

async function failuresInUpdate({ tier, nomad }: Rig): Promise<[string, Figures][]> {
  const sites = REGISTRIES.flatMap(registry => MAKES.map(make => urlOf(tier, make, registry, 'web')))
  const deploy = async (version: string) => {
    const job = { count: 3, version, shutdownDelayMs: SHUTDOWN_DELAY_MS }
    for (const provider of REGISTRIES)
      await nomad.run({ ...job, name: provider, provider, tags: tagsFor(provider, 'web') })
    for (const name of REGISTRIES) await nomad.untilDeployed(name)
    const endMs = performance.now() + SETTLE_MS_MAX
    for (const site of sites) {
      const names = await eventually(
        () => askMany(site),
        names => names.join() === version || performance.now() > endMs,
      )
      if (names.join() !== version)
        console.error(`${site} still answers ${names.join(', ')} after ${version}`)
    }
  }
  await deploy('v1')
  const loads = new Map(
    sites.map(url => [url, loadOn(tier, { url, ratePerSecond: REQUESTS_PER_SECOND })]),
  )
  await deploy('v2')
  await Promise.all([...loads.values()].map(load => load.stop()))
  return REGISTRIES.map(registry => {
    const statsOf = (make: Make) => loads.get(urlOf(tier, make, registry, 'web'))?.stats()
    const failed = figuresOf(make => [(statsOf(make)?.lost ?? 0) + (statsOf(make)?.unknown ?? 0)])
    return [`${registry}: failed in an update, of ${statsOf('muster')?.sent}`, failed]
  })
}

function tagsFor(registry: Registry, service: string): string[] {
  const name = `${registry}-${service}`
  const router = `traefik.http.routers.${name}`
  return ['traefik.enable=true', `${router}.rule=PathPrefix(\`/\`)`, `${router}.entrypoints=${name}`]
}

function urlOf(tier: Tier, make: Make, registry: Registry, service: string): string {
  const index = SITES.findIndex(site => site.registry === registry && site.service === service)
  return `http://${tier.ip(1)}:${FIRST_PORTS[make] + index}/`
}

function figuresOf(measure: (make: Make) => number[]): Figures {
  return { muster: measure('muster'), traefik: measure('traefik'), watching: measure('watching') }
}
