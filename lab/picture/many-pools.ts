/**
 * Two balancers with a shared address, and four hosts with Docker. 29 sites come from the labels of 100 containers,
 * and one is a service with `scale`. The fault: the checkout of the shop fails, and the wiki is stopped.
 */
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { apiRequest } from '../../src/cluster/api/index.ts'
import type { Scope } from '../../src/base/tools/index.ts'
import { AddressTier } from '../harness/address-tier.ts'
import { EMPTY_IMAGE, HostEngines } from '../harness/host-engines.ts'
import { eventually } from '../harness/wait.ts'
import { APP, type Scene, visit } from './scene.ts'

const HOSTS = [11, 12, 13, 14]
const SMALL_SITES =
  'analytics billing blog calendar careers chat crm docs files forum git grafana help jobs mail maps news partners photos status support tickets video'
const SITES = [
  { name: 'shop', containers: 8, perSecond: 24 },
  { name: 'www', containers: 8, perSecond: 12 },
  { name: 'images', containers: 6, perSecond: 7 },
  { name: 'login', containers: 4, perSecond: 4 },
  { name: 'search', containers: 4, perSecond: 3 },
  { name: 'wiki', containers: 2, perSecond: 2 },
  ...SMALL_SITES.split(' ').map((name, index) => ({
    name,
    containers: index === 0 ? 2 : 2 + (index % 3),
    perSecond: 0.3 + (index % 5) * 0.3,
  })),
]
const CONTAINERS = SITES.flatMap(({ name: site, containers }) =>
  Array.from({ length: containers }, (_, index) => ({ site, name: `${site}-web-${index + 1}` })),
).map((container, index) => ({ ...container, host: HOSTS[index % HOSTS.length] as number }))
/** A busy machine needs minutes for 100 containers. */
const START_MS_MAX = 600_000

export async function manyPools(scope: Scope): Promise<Scene> {
  let engines: HostEngines | undefined
  scope.defer(() => engines?.[Symbol.dispose]()) // after the machines
  const tier = scope.use(await AddressTier.lay({ servers: HOSTS.length, settings: balancerSettings }))
  const docker = (engines = new HostEngines(tier))
  const faults = join(tier.directory, 'faults')
  mkdirSync(faults)
  await Promise.all(HOSTS.map(host => startHost(tier, docker, host, faults)))
  const balancers = [tier.addBalancer(), tier.addBalancer()] // last, or the busy start would be in their history
  const balancer = await tier.untilActive()
  for (const { agent } of balancers)
    await eventually(
      () => apiRequest(agent.socket, 'GET /v1/report'),
      ({ report: { pools } }) =>
        pools.flatMap(pool => pool.servers).filter(({ state }) => state === 'ready').length >=
        CONTAINERS.length + 2,
      1_000,
      START_MS_MAX,
    )
  // Some visitors come to the own address of the second balancer.
  const other = tier.siteAt(tier.ip(balancer.host === 1 ? 2 : 1))
  const visits = [...SITES, { name: 'api', perSecond: 10 }].flatMap(({ name, perSecond }) => [
    { url: tier.site, host: `${name}.example.org`, perSecond: 0.7 * perSecond },
    { url: other, host: `${name}.example.org`, perSecond: 0.3 * perSecond },
  ])
  scope.use(visit(visits))
  return {
    balancer: balancer.agent,
    async hurt() {
      for (const name of ['shop-web-2', 'shop-web-3', 'shop-web-6', 'shop-web-7'])
        writeFileSync(join(faults, name), '/checkout')
      for (const { name, host } of CONTAINERS.filter(({ site }) => site === 'wiki'))
        await docker.docker(host, 'stop', name)
      const labels = ['muster.host=vault.example.com']
      await run(docker, { site: 'shop', name: 'vault', host: 12 }, labels, faults)
    },
    steps: {
      pool: page => page.getByRole('link', { name: 'shop.example.org' }).first().click(),
      container: page => page.locator('.server', { hasText: 'shop-web-2' }).click(),
      week: async page => {
        await page.keyboard.press('Escape')
        await page.getByRole('button', { name: '7 days' }).click()
      },
      hosts: page => page.getByRole('link', { name: 'Hosts' }).click(),
      search: async page => {
        await page.getByRole('link', { name: 'Pools', exact: true }).click()
        await page.locator('.pool-rows').waitFor() // a new view empties the search
        await page.getByRole('searchbox').fill('wiki-web')
      },
    },
  }
}

function balancerSettings(tier: AddressTier, name: string) {
  const routes = [{ host: 'api.example.org', pool: 'api' }]
  return {
    dashboard: { listen: '0.0.0.0:7375', name: 'Example', colour: '#6d4bb0' },
    log: { ship: { file: join(tier.directory, `${name}.json`) } },
    balancer: {
      frontends: { http: { bind: `:${tier.ports.site}`, routes } },
      pools: { api: {} },
      labels: { hosts: '*.example.org' },
    },
  }
}

async function startHost(tier: AddressTier, engines: HostEngines, host: number, faults: string) {
  await engines.start(host)
  for (const { name } of SITES) await engines.docker(host, 'tag', EMPTY_IMAGE, `${name}:2.4.1`)
  for (const container of CONTAINERS.filter(container => container.host === host)) {
    const labels = [
      `muster.host=${container.site}.example.org`,
      `com.docker.compose.project=${container.site}`,
      'com.docker.compose.service=web',
    ]
    await run(engines, container, labels, faults)
  }
  const api = {
    command: [process.execPath, APP],
    pool: 'api',
    port: 'auto',
    ready: { http: '/' },
    scale: { min: 2, max: 8 },
  }
  tier.muster(`host-${HOSTS.indexOf(host) + 1}`, host, {
    cluster: { encrypt: tier.clusterKey, join: [tier.gossip(1), tier.gossip(2)] },
    docker: { socket: engines.socketOf(host), discover: true },
    services: { api },
  })
}

async function run(
  engines: HostEngines,
  { site, name, host }: (typeof CONTAINERS)[number],
  labels: readonly string[],
  faults: string,
): Promise<void> {
  const options = [
    ...[...engines.paths, APP, faults].map(path => `--volume=${path}:${path}:ro`),
    ...labels.map(label => `--label=${label}`),
    `--env=FAULT=${join(faults, name)}`,
    `--env=TAKES_MS=${8 + ((site.charCodeAt(0) * 7) % 60)}`,
    '--publish=3000',
    `--name=${name}`,
  ]
  await engines.docker(host, 'run', '--detach', ...options, `${site}:2.4.1`, process.execPath, APP)
}
