/**
 * Counts the POSTs that each proxy loses while an application replaces its workers, and when hosts lose
 * power. All proxies run at the same time in front of the same servers, and check them once a second.
 */
import { execFileSync } from 'node:child_process'
import { Agent, request } from 'node:http'
import { setTimeout as pause } from 'node:timers/promises'
import { programPath } from '../test/harness/programs.ts'
import { eventually } from '../test/harness/wait.ts'
import type { Bench } from './bench.ts'
import { CostTier, pidsOf } from './cost-tier.ts'
import { startCaddy, startHaproxy, startTraefik, write } from './proxies.ts'

const HOSTS = [1, 2, 3, 4]
const PER_SECOND = 50
const RECYCLING_SECONDS = 40
/** All hosts but the last lose power, this far apart. */
const BETWEEN_LOSSES_MS = 6_000
/** A POST that has no response after this time counts as lost. */
const TIMEOUT_MS = 10_000
const APP = `def app(environ, start_response):
    environ['wsgi.input'].read()
    start_response('200 OK', [('Content-Length', '0')])
    return []
`

export async function lostPostsTable(bench: Bench): Promise<void> {
  const recycling = await countLosses(bench, ['--max-requests', '200'], () =>
    pause(RECYCLING_SECONDS * 1_000),
  )
  const powerLosses = await countLosses(bench, [], async () => {
    for (const host of HOSTS.slice(0, -1)) {
      await pause(BETWEEN_LOSSES_MS / 2)
      sh(`ip link set port${host} down`)
      await pause(BETWEEN_LOSSES_MS / 2)
    }
  })
  const print = (...cells: string[]) => console.log(cells.map(cell => cell.padEnd(28)).join(''))
  console.log()
  print('lost POSTs', 'workers are replaced', `${HOSTS.length - 1} hosts lose power`)
  for (const [name, lost] of recycling) print(name, lost, powerLosses.get(name) ?? '')
}

/** Sends POSTs through all proxies during `act`, and returns each proxy's result, such as `2 of 900`. */
async function countLosses(bench: Bench, options: readonly string[], act: () => Promise<unknown>) {
  await using tier = new CostTier(bench)
  const sites = await startProxies(tier, await startHosts(tier, options))
  const agent = new Agent({ keepAlive: true })
  for (const site of sites.values()) await eventually(() => post(site, agent), Boolean)
  const results = new Map([...sites.keys()].map(name => [name, [] as Promise<boolean>[]]))
  const timer = setInterval(() => {
    for (const [name, site] of sites) results.get(name)?.push(post(site, agent))
  }, 1_000 / PER_SECOND)
  await act().finally(() => clearInterval(timer))
  const counts = new Map<string, string>()
  for (const [name, all] of results)
    counts.set(name, `${(await Promise.all(all)).filter(isGood => !isGood).length} of ${all.length}`)
  agent.destroy()
  sh(`ip link delete hosts${HOSTS.map(host => `; ip link delete port${host}`).join('')}`)
  return counts
}

/** Starts gunicorn in one network namespace per host, behind a bridge, and returns the addresses. */
async function startHosts(tier: CostTier, options: readonly string[]): Promise<string[]> {
  write(tier, 'app.py', APP)
  sh('ip link add hosts type bridge; ip address add 10.214.0.254/24 dev hosts; ip link set hosts up')
  const addresses: string[] = []
  for (const host of HOSTS) {
    const ip = `10.214.0.${host}`
    const setUp = `echo ready; until ip link set eth0 up; do sleep 0.1; done; ip address add ${ip}/24 dev eth0; exec "$@"`
    const gunicorn = [programPath('gunicorn'), '--chdir', tier.directory, '--bind', `${ip}:3000`]
    const server = tier.spawn([
      'unshare',
      '-n',
      'sh',
      '-c',
      setUp,
      'sh',
      ...gunicorn,
      '--workers=2',
      '--threads=4',
      ...options,
      'app:app',
    ])
    await eventually(() => server.output, Boolean)
    sh(
      `ip link add port${host} type veth peer name eth0 netns ${server.identity.pid}; ip link set port${host} master hosts up`,
    )
    await eventually(() => post(`${ip}:3000`, false), Boolean)
    addresses.push(`${ip}:3000`)
  }
  return addresses
}

/** Returns the `ip:port` of each proxy, by name. */
async function startProxies(tier: CostTier, servers: readonly string[]): Promise<Map<string, string>> {
  const sites = new Map<string, string>()
  const addSite = (name: string) => {
    const site = `${tier.ip(sites.size + 1)}:${tier.ports.site}`
    sites.set(name, site)
    return site
  }
  const from = { file: write(tier, 'servers.json', JSON.stringify([{ targets: servers }])) }
  for (const reuse_unsafe of [false, true]) {
    const frontends = {
      http: { bind: addSite(reuse_unsafe ? 'Muster with reuse_unsafe' : 'Muster'), pool: 'web' },
    }
    const balancer = { stats: false, frontends, pools: { web: { from, reuse_unsafe } } }
    await pidsOf(tier.muster(`lb-${sites.size}`, sites.size, { balancer }))
  }
  startHaproxy(tier, addSite('plain HAProxy'), servers, ['default-server inter 1s'])
  startTraefik(tier, addSite('Traefik'), servers, { hasHealthChecks: true })
  startCaddy(tier, addSite('Caddy'), servers, { hasHealthChecks: true })
  return sites
}

/** Returns true if the POST got a 200. */
function post(site: string, agent: Agent | false): Promise<boolean> {
  return new Promise(resolve => {
    const options = { method: 'POST', agent, signal: AbortSignal.timeout(TIMEOUT_MS) }
    request(`http://${site}/`, options, response => resolve(response.resume().statusCode === 200))
      .on('error', () => resolve(false))
      .end('order=1')
  })
}

function sh(script: string): void {
  execFileSync('sh', ['-ec', script])
}
