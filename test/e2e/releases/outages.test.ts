/**
 * Tests outages during which the servers stay healthy, and healthy sites that are hard to probe. Each
 * row is a separate application on one real host. Its domain resolves as the row specifies, both on
 * that host and on the user's machine.
 * @module-tag slow
 */
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { chmodSync, readFileSync, writeFileSync } from 'node:fs'
import { createServer, request, type RequestListener, type Server } from 'node:http'
import { networkInterfaces } from 'node:os'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { apiRequest, summarizeReport } from '../../../src/cluster/api/index.ts'
import { DeployTier } from '../../harness/deploy-tier.ts'
import { TestProcess } from '../../harness/test-process.ts'
import { eventually } from '../../harness/wait.ts'

/**
 * What a domain can resolve to. `direct` is the load balancer, `old` is another server, and `dead` is
 * an address at which nothing listens.
 */
type Address = 'direct' | 'cdn' | 'firewall' | 'old' | 'dead' | 'ipv6' | 'brokenCdn'
type Status = 'ok' | 'degraded' | 'outage' | 'unknown'

interface Row {
  readonly title: string
  /**
   * How the application behaves, as implemented in `APPLICATION`. The mode takes effect after the site
   * has worked for a while.
   */
  readonly mode?: string
  /**
   * The addresses that the domain resolves to initially and, optionally, after DNS changes. Defaults to
   * `direct`.
   */
  readonly dns?: readonly [first: readonly Address[], then?: readonly Address[]]
  /**
   * The addresses that the domain resolves to on the load balancer's host, if they differ from `dns`.
   */
  readonly inside?: readonly Address[]
  readonly status: Status
  /**
   * The expected status on the dashboard. Defaults to `status`. The `notify` command is expected to run
   * unless this status is `ok`.
   */
  readonly dashboard?: Status
}

const ROWS: Record<string, Row> = {
  direct: { title: 'a healthy site', status: 'ok' },
  cdn: {
    title: 'a site behind a CDN that caches, and replaces the request ID',
    dns: [['cdn']],
    status: 'ok',
  },
  nat: {
    title: 'a site behind NAT, which its host cannot reach',
    dns: [['cdn']],
    inside: ['dead'],
    status: 'ok',
  },
  login: {
    title: 'a site that sets a cookie, and redirects to a login page',
    mode: 'login',
    status: 'ok',
  },
  away: { title: 'a site that redirects to another domain', mode: 'away', status: 'ok' },
  api: { title: 'an API whose / returns 404', mode: 'api', status: 'ok' },
  moving: {
    title: 'a domain that still resolves to the old server (O34)',
    dns: [['old']],
    status: 'outage',
    dashboard: 'degraded',
  },
  aaaa: {
    title: 'a stale AAAA record (O35)',
    dns: [['direct'], ['direct', 'ipv6']],
    status: 'degraded',
  },
  loop: { title: 'a site where every page redirects to itself (O36)', mode: 'loop', status: 'outage' },
  broken: { title: 'a login page that returns 500 (O36)', mode: 'broken', status: 'outage' },
  closed: { title: 'a closed port (O37)', dns: [['firewall']], status: 'outage' },
  dead: {
    title: 'a domain that resolves to a dead address (O38)',
    dns: [['direct'], ['dead']],
    status: 'outage',
  },
  // The following cases come from public bug reports and post-mortems.
  hosts: {
    title:
      'an ALLOWED_HOSTS setting that makes every page return 400 (linuxserver/docker-healthchecks#120)',
    mode: 'refuses',
    status: 'outage',
  },
  local: {
    title: 'a site where every page redirects to localhost (parasew/instiki#61)',
    mode: 'local',
    status: 'outage',
  },
  expired: {
    title: 'an expired domain (gotham-rs/gotham#219)',
    dns: [['direct'], []],
    status: 'outage',
  },
  flexible: {
    title: "a redirect loop caused by a CDN's Flexible SSL (liferay/clay#528)",
    dns: [['direct'], ['brokenCdn']],
    status: 'outage',
  },
  waf: {
    title: "a CDN that returns 502 for every request (Cloudflare's post-mortem of 2 July 2019)",
    dns: [['direct'], ['brokenCdn']],
    status: 'outage',
  },
}

const APPLICATION = `const { readFileSync } = require('node:fs')
require('node:http').createServer(({ url, headers }, response) => {
  const mode = process.env.FIXED_MODE ?? readFileSync(process.env.MODE_FILE, 'utf8')
  const path = url.split('?')[0]
  const end = (status, more = {}) => response.writeHead(status, more).end()
  if (path === '/up' || mode === '') end(200)
  else if (mode === 'api') end(404)
  else if (mode === 'refuses') end(400)
  else if (mode === 'local') end(302, { location: 'http://localhost:2500/lab' })
  else if (mode === 'away') end(301, { location: 'http://other.invalid/' })
  else if (mode === 'loop') end(302, { location: url })
  else if (!headers.cookie) end(302, { location: url, 'set-cookie': 'session=1; Path=/' })
  else if (path !== '/login') end(302, { location: '/login' })
  else end(mode === 'broken' ? 500 : 200)
}).listen(process.env.PORT)`

let fleet: DeployTier
let ips: Record<Address, string>
const servers = new Map<Address, Server>()
const deploys = new Map<string, string>()
const pathOf = (name: string) => `${fleet.tier.directory}/${name}`
const urlOf = (name: string) => `http://${name}.example.org:${fleet.tier.ports.site}`

beforeAll(async () => {
  fleet = await DeployTier.open([1], { notify: 'cat >>/run/test/messages' })
  writeFileSync(pathOf('messages'), '')
  writeFileSync(pathOf('app.cjs'), APPLICATION)
  // Resolve domains from files only. There is no DNS server, so a domain that isn't in `/etc/hosts`
  // would otherwise look like a DNS failure instead of an unknown domain.
  const onlyFiles = 'passwd: files\ngroup: files\nhosts: files\n'
  writeFileSync(pathOf('hosts.nss'), onlyFiles)
  await fleet.machines.processes(1).exec('sh', '-c', 'printf %s "$0" >/etc/nsswitch.conf', onlyFiles)
  await startOtherServers()
  await setDns(0)
  for (const name of Object.keys(ROWS)) {
    setMode(name, '')
    deploys.set(name, await deploy(name, {}, 0))
  }
  const reachable = Object.keys(ROWS).filter(name => !['nat', 'moving'].includes(name))
  await eventually(
    () => readFileSync(pathOf('host-1/s/reached-sites.json'), 'utf8'),
    text => reachable.every(name => text.includes(urlOf(name))),
  )

  for (const [name, { mode = '' }] of Object.entries(ROWS)) setMode(name, mode)
  await setDns(1)
  servers.get('firewall')?.close().closeAllConnections()
  const failing = Object.keys(ROWS).filter(name => ROWS[name]?.status !== 'ok')
  const hasAll = (text: string) => failing.every(name => text.includes(urlOf(name)))
  // Ignore a timeout, because the test for each row reports what is missing.
  await eventually(readMessages, hasAll, 1_000, 300_000).catch(() => undefined)
}, 900_000)

afterAll(async () => {
  for (const server of servers.values()) server.close().closeAllConnections()
  await fleet[Symbol.asyncDispose]()
})

test.for(Object.entries(ROWS).map(([name, row]) => [row.title, row.status, name] as const))(
  '%s is reported as %s by the status, doctor, notify and the dashboard',
  async ([, status, name]) => {
    const { dashboard = status } = ROWS[name] ?? {}
    const { report, traffic } = await apiRequest(fleet.agent(1).socket, 'GET /v1/report')
    const scope = { name, application: name, pools: [`${name}_web`] }
    expect({
      status: /\(status: (\w+)\)/.exec((await muster(name, 'status')).output)?.[1],
      doctorNamesIt:
        (await muster(name, 'doctor')).output
          .match(/^(critical|warning): .*/gm)
          ?.join()
          .includes(urlOf(name)) ?? false,
      isNotified: readMessages().includes(urlOf(name)),
      dashboard: summarizeReport({ ...report, recent: traffic?.recent }, scope).status,
    }).toEqual({ status, doctorNamesIt: status !== 'ok', isNotified: dashboard !== 'ok', dashboard })
  },
)

test("while DNS points to the old server, a deploy succeeds but warns that clients don't reach the hosts yet (O34)", () => {
  expect(deploys.get('moving')).toContain("don't reach these hosts yet")
  expect([...deploys.values()].filter(output => /reach(es)? these hosts/.test(output))).toHaveLength(1)
})

test.for([
  ['loop', /ends in a redirect loop in the new release/],
  ['broken', /answers 500 in the new release/],
] as const)(
  'a release whose home page leads to a %s page is rolled back (O36)',
  async ([FIXED_MODE, words]) => {
    expect(await deploy('direct', { FIXED_MODE }, 1)).toMatch(words)
  },
)

test('doctor only exits with 0 when no site is down', async () => {
  expect((await muster('direct', 'doctor')).status).toBe(1)
  for (const [name, { status }] of Object.entries(ROWS))
    if (status !== 'ok') await muster(name, 'deploy', '--remove')
  for (const [name, { status }] of Object.entries(ROWS))
    if (status === 'ok')
      await eventually(
        () => muster(name, 'doctor'),
        doctor => doctor.status === 0,
      )
})

function readMessages(): string {
  return readFileSync(pathOf('messages'), 'utf8')
}

function setMode(name: string, mode: string): void {
  writeFileSync(pathOf(`${name}.mode`), mode)
  chmodSync(pathOf(`${name}.mode`), 0o644)
}

async function deploy(name: string, env: object, status: number): Promise<string> {
  const web = {
    command: `${process.execPath} app.cjs`,
    env: { MODE_FILE: fleet.onHosts(pathOf(`${name}.mode`)), ...env },
    ready: { http: '/up' },
    domains: `http://${name}.example.org`,
  }
  fleet.configure(name, [1], { web })
  fleet.commit(name, 'v1', pathOf('app.cjs'))
  const ended = await muster(name, 'deploy', '--canary-time', '0')
  expect(ended.status, ended.output).toBe(status)
  return ended.output
}

/** Runs a Muster command for the application `name`, with the test's version of `/etc/hosts`. */
async function muster(name: string, ...args: string[]) {
  const mounts = 'mount --bind "$0" /etc/hosts && mount --bind "$0.nss" /etc/nsswitch.conf && exec "$@"'
  const withHosts = ['unshare', '-m', 'sh', '-c', mounts]
  const running = new TestProcess([...withHosts, pathOf('hosts'), ...fleet.commandOf(name, args)])
  return { status: await running.exited, output: running.output }
}

async function setDns(phase: 0 | 1): Promise<void> {
  const textFor = (isInside: boolean) =>
    Object.entries(ROWS)
      .flatMap(([name, { dns = [['direct']] as const, inside }]) =>
        ((isInside && inside) || (dns[phase] ?? dns[0])).map(
          address => `${ips[address]} ${name}.example.org\n`,
        ),
      )
      .join('')
  writeFileSync(pathOf('hosts'), textFor(false))
  await fleet.machines.processes(1).exec('sh', '-c', 'printf %s "$0" >/etc/hosts', textFor(true))
}

async function startOtherServers(): Promise<void> {
  const { tier, machines } = fleet
  const { network } = machines
  const others = {
    cdn: network.ip(201),
    firewall: network.ip(202),
    old: network.ip(203),
    dead: network.ip(204),
    brokenCdn: network.ip(205),
  }
  ips = { ...others, direct: tier.ip(1), ipv6: '2001:db8::1' }
  const prefix = tier.ip(1).replace(/\d+$/, '')
  const [device = ''] =
    Object.entries(networkInterfaces()).find(([, all]) =>
      all?.some(({ address }) => address.startsWith(prefix)),
    ) ?? []
  for (const ip of Object.values(others))
    execFileSync('ip', ['address', 'add', `${ip}/24`, 'dev', device])
  // Give the load balancer a public address, so that it knows that no NAT router responds in its place.
  await network.exec(1, 'ip', 'address', 'add', '203.0.113.1/32', 'dev', 'lo')

  const forward: RequestListener = ({ url: path, headers }, response) =>
    request({ host: ips.direct, port: tier.ports.site, path, headers, agent: false }, got =>
      got.pipe(
        response.writeHead(got.statusCode ?? 502, { ...got.headers, 'x-request-id': 'from-the-cdn' }),
      ),
    )
      .on('error', () => response.writeHead(502).end())
      .end()
  const listeners: [Address, RequestListener][] = [
    ['cdn', (got, response) => (got.url === '/' ? response.end('cached') : forward(got, response))],
    ['firewall', forward],
    [
      'brokenCdn',
      ({ url: location, headers }, response) =>
        response.writeHead(headers.host?.startsWith('waf') ? 502 : 302, { location }).end(),
    ],
    [
      'old',
      ({ url = '' }, response) => response.writeHead(url.includes('well-known') ? 404 : 200).end(),
    ],
  ]
  for (const [address, listener] of listeners) {
    const server = createServer(listener).listen(tier.ports.site, ips[address])
    servers.set(address, server)
    await once(server, 'listening')
  }
}
