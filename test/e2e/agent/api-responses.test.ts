/** Sends every API request to real agents, and checks the responses against their schemas. */
// @module-tag slow
import { randomBytes } from 'node:crypto'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { createInterface } from 'node:readline'
import { expect, test } from 'vitest'
import type * as z from 'zod'
import { AddressTier } from '../../harness/address-tier.ts'
import { get } from '../../../src/sandbox/drivers/get.ts'
import { open, send } from '../../harness/keys.ts'
import { LONG_TIMEOUT_CHECK, Tier, untilReady } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import {
  apiRequest,
  type ApiEndpoint,
  type Login,
  toRawRequest,
} from '../../../src/cluster/api/index.ts'
import { loadResponseSchema } from '../../../src/cluster/api/server.ts'
import { toStoredRelease } from '../../../src/replicas/applications/index.ts'
import { applicationPaths } from '../../../src/replicas/applications/schema.ts'
import { deriveToken } from '../../../src/replicas/backups/drivers/pieces.ts'
import { Repository } from '../../../src/replicas/backups/drivers/repository.ts'
import { ALL_ROUTES } from '../../../src/agent/routes.ts'
import { askPeer } from '../../support/ask-peer.ts'

const BALANCER_KEY = randomBytes(32)
const cluster = { encrypt: randomBytes(32).toString('base64') }
const service = 'web'
const server = 'web-2'
const user = 'anna'
const domain = 'shop.example.test'

const schemas = new Map<string, z.ZodType>()
for (const [endpoint, route] of Object.entries(ALL_ROUTES))
  schemas.set(endpoint, await loadResponseSchema(route))
const checked = new Set<string>()

/**
 * Checks that `response` matches the endpoint's schema. Parsing drops unknown fields, so the parsed
 * result must also equal the original response.
 */
function check<T>(endpoint: ApiEndpoint, response: T): T {
  const { data, error } = (schemas.get(endpoint) ?? expect.unreachable()).safeParse(response)
  expect.soft(error?.issues, endpoint).toBeUndefined()
  if (error === undefined) expect.soft(data, endpoint).toEqual(response)
  checked.add(endpoint)
  return response
}

const ask: typeof apiRequest = async (socket, endpoint, ...request) =>
  check(endpoint, await apiRequest(socket, endpoint, ...request))

/** Reads an event stream up to and including its first `traffic` event. */
async function eventsOf(url: string, key: string): Promise<unknown[]> {
  const input = await open(url, { key })
  const events: unknown[] = []
  let event = ''
  for await (const line of createInterface({ input })) {
    if (line.startsWith('event: ')) event = line.slice('event: '.length)
    if (!line.startsWith('data: ')) continue
    events.push({ event, data: JSON.parse(line.slice('data: '.length)) })
    if (event === 'traffic') break
  }
  input.destroy()
  return events
}

/** Starts a load balancer with a certificate, and one server. */
async function standUp(tier: Tier) {
  const ip = tier.ip(1)
  const pem = join(tier.directory, 'site.pem')
  const newKey = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-keyout', pem]
  await tier.exec('openssl', 'req', '-x509', ...newKey, '-out', pem, '-subj', '/CN=example.test')
  const http = {
    bind: `${ip}:8080`,
    pool: 'web',
    tls: { bind: `${ip}:8443`, certificates: [pem], hosts: [domain] },
  }
  const acme = { directory: 'https://127.0.0.1:9/directory' }
  const keys = { ...cluster, balancer_key: BALANCER_KEY.toString('base64') }
  const log = { ship: { file: join(tier.directory, 'all.json'), syslog: 'tcp://127.0.0.1:9' } }
  const lb = tier.balancer(
    keys,
    { api: { listen: ip, traefik: true }, log, notify: 'true', acme },
    LONG_TIMEOUT_CHECK,
    {
      frontends: { http },
    },
  )
  const { web: plain } = tier.services(server, 2) as { web: object }
  const services = {
    web: plain,
    worker: { command: 'sleep 1000' },
    jobs: { command: 'sleep 1000', scale: 1 },
    backup: { command: 'true', schedule: '0 0 29 2 *' },
  }
  const web = tier.muster(server, 2, { cluster: { ...cluster, join: [tier.gossip(1)] }, services })
  await untilReady(lb, [server])
  await get(tier.site)
  return { lb: lb.socket, web: web.socket }
}

async function restart(web: string, lb: string): Promise<void> {
  await ask(web, 'GET /internal/refused-members', { pool: 'web' })
  await ask(web, 'POST /v1/restart', { service })
  await eventually(
    () => ask(web, 'GET /v1/rollout', { service }),
    ({ state }) => state === 'done',
  )
  await ask(lb, 'POST /internal/deploy-progress', { id: 'other', service: 'api', done: 0, total: 1 })
  await ask(lb, 'GET /v1/report')
  await ask(lb, 'DELETE /v1/deploy', { service: 'api' })
  await ask(web, 'GET /internal/facts', { probe: true })
  await ask(web, 'GET /internal/run-host', { service: 'backup' })
  const { startMs } = await ask(web, 'POST /internal/run', { service: 'backup' })
  await ask(web, 'GET /internal/run', { service: 'backup', startMs })
}

async function configure(lb: string): Promise<void> {
  const file = join(dirname(lb), 'muster.yaml')
  writeFileSync(file, readFileSync(file, 'utf8').replace('"10s"', '"20s"'))
  expect((await ask(lb, 'GET /v1/plan')).settings).toHaveLength(1)
  await ask(lb, 'POST /v1/apply')
}

async function drain(lb: string): Promise<void> {
  await expect(ask(lb, 'POST /v1/drain', { server })).rejects.toThrow(/must keep|any other host/)
  await ask(lb, 'POST /v1/drain', { server, force: true, reason: 'new disk', wait: 1_000 })
  await ask(lb, 'GET /v1/drains')
  await ask(lb, 'GET /internal/own-drain', { server })
  await ask(lb, 'POST /internal/own-drain', { server, by: 'anna@lb' })
  await ask(lb, 'POST /internal/state', { body: { digest: '', entries: [] } })
  await ask(lb, 'GET /v1/report')
  await ask(lb, 'GET /v1/why', { what: server })
  await ask(lb, 'GET /v1/summary')
  await ask(lb, 'POST /internal/notify-test')
  await ask(lb, 'GET /internal/view', {})
  await ask(lb, 'GET /internal/cluster-view')
  await ask(lb, 'GET /internal/facts', { what: server, probe: true })
  await ask(lb, 'DELETE /v1/drain', { server })
  await ask(lb, 'GET /internal/own-maintenance', { name: 'web' })
  await ask(lb, 'POST /internal/maintenance', { isOn: false, name: 'web', user: 'anna' })
  await ask(lb, 'POST /internal/leave-check', { force: true, reason: 'new disk' })
}

async function scale(lb: string): Promise<void> {
  await ask(lb, 'POST /v1/scale', { service: 'jobs', number: 2 })
  await ask(lb, 'GET /v1/scale')
  await ask(lb, 'DELETE /v1/scale', { service: 'jobs' })
}

async function useKeys(lb: string, ip: string): Promise<void> {
  const { secret } = await ask(lb, 'POST /v1/keys', { role: 'viewer', user })
  const login = await send(`http://${ip}:7374/v1/login`, { method: 'POST', key: secret })
  const { key } = check('POST /v1/login', JSON.parse(login.body) as Login)
  for (const event of await eventsOf(`http://${ip}:7374/v1/stream`, key)) check('GET /v1/stream', event)
  expect(check('GET /metrics', (await send(`http://${ip}:7374/metrics`, { key })).body)).toContain(
    '# HELP',
  )
  await eventually(
    () => ask(lb, 'GET /v1/traefik', {}),
    ({ http }) => http.services['web']?.loadBalancer.servers.length === 1,
  )
  await ask(lb, 'GET /v1/keys')
  await ask(lb, 'DELETE /v1/keys', { which: user, user })
  const shared = await askPeer(
    'lb',
    { ip, port: 7947 },
    { keys: [BALANCER_KEY] },
    toRawRequest('POST /internal/certificates', { body: { known: [] } }),
  )
  check('POST /internal/certificates', shared.body)
  const report = toRawRequest('GET /internal/address-report')
  check(
    'GET /internal/address-report',
    (await askPeer('lb', { ip, port: 7947 }, { keys: [BALANCER_KEY] }, report)).body,
  )
  const told = toRawRequest('POST /internal/address-report', { body: { node: 'lb-2', version: 1 } })
  check(
    'POST /internal/address-report',
    (await askPeer('lb', { ip, port: 7947 }, { keys: [BALANCER_KEY] }, told)).body,
  )
}

async function read(socket: string): Promise<void> {
  for (const name of [
    'version',
    'status',
    'host',
    'members',
    'why',
    'status',
    'logs',
    'history',
  ] as const)
    await ask(socket, `GET /v1/${name}`)
  await ask(socket, 'GET /internal/record', { member: 'lb' })
  await ask(socket, 'GET /internal/own-scale')
  await ask(socket, 'GET /v1/history', { at: Date.now() })
}

/**
 * Tests the endpoints for virtual IPs in a separate cluster, because a virtual IP needs its own
 * network.
 */
async function shareAddress(): Promise<void> {
  await using tier = await AddressTier.lay({ balancers: 1 })
  const { name, agent } = tier.addBalancer()
  await eventually(
    () => ask(agent.socket, 'GET /v1/addresses'),
    ({ addresses }) => addresses[0]?.active.length === 1,
  )
  await ask(agent.socket, 'POST /v1/move-address', { address: tier.address, to: name })
}

/** Deploys a release with a migration. */
async function deployApplication(lb: string): Promise<void> {
  const application = 'shop'
  const release = '0123456789ab'
  const { stateDir, node } = await ask(lb, 'GET /internal/application', { application })
  await ask(lb, 'GET /internal/single-points', { application })
  const paths = applicationPaths(stateDir, application)
  const services = { shop_jobs: { command: 'sleep 1000', pre_deploy: 'echo migrated' } }
  mkdirSync(paths.releases, { recursive: true })
  writeFileSync(
    paths.release(release),
    JSON.stringify(toStoredRelease({ databases: [], settings: { services } })),
  )
  await ask(lb, 'POST /internal/offer', { application, release, number: 1 })
  await ask(lb, 'POST /internal/lease', { application, release, number: 1, job: node, stage: 'open' })
  const { id } = await ask(lb, 'POST /internal/pre-deploy', { service: 'shop_jobs', deploy: 1 })
  await eventually(
    () => ask(lb, 'GET /internal/pre-deploy', { id }),
    ({ state }) => state === 'done',
  )
  await ask(lb, 'DELETE /internal/pre-deploy', { id })
  const body = { id: 'shop', application, number: 1, hosts: [node], skipsPreDeploy: false }
  await ask(lb, 'POST /internal/application-deploy', { body })
  await eventually(
    () => ask(lb, 'GET /internal/deploy', { service: application, after: 0 }),
    ({ end }) => end === 'done',
  )
  await ask(lb, 'POST /internal/deploy-interrupt', { id: 'shop' })
  await ask(lb, 'GET /v1/application', { name: application })
  await ask(lb, 'GET /internal/volumes', { application })
  await ask(lb, 'GET /internal/own-usage', { application })
  await ask(lb, 'GET /internal/old-transfers', { application })
  await ask(lb, 'POST /internal/build-progress', {
    application,
    body: { id: '1', commit: 'abc', subject: '', user, outcome: 'failed', lines: [] },
  })
  await ask(lb, 'GET /internal/own-volumes', { application })
  const { servers } = await ask(lb, 'GET /internal/pool-traffic', { pools: 'web' })
  const address = servers[0]?.address ?? ''
  await ask(lb, 'POST /internal/own-request', { pool: 'web', address, path: '/' })
}

async function useBackups(lb: string, ip: string): Promise<void> {
  const application = 'shop'
  const password = 'a'.repeat(32)
  const { stateDir } = await ask(lb, 'GET /internal/application', { application })
  await new Repository(stateDir, application).writeSettings({
    password,
    exclude: [],
    include: [],
    copyHost: 'other',
    sources: { '::2': password },
  })
  await ask(lb, 'POST /internal/backups', { application })
  await ask(lb, 'GET /internal/backups', { application })
  await ask(lb, 'GET /internal/backup-hosts', { application })
  await ask(lb, 'GET /internal/offsite-backups', { application })
  const piece = {
    application,
    token: deriveToken('pull', password),
    path: 'keys/',
    offset: 0,
    length: 100,
  }
  const keys = [Buffer.from(cluster.encrypt, 'base64')] as const
  const { body } = await askPeer(
    'lb',
    { ip, port: 7947 },
    { keys },
    toRawRequest('GET /internal/backup-file', piece),
  )
  check('GET /internal/backup-file', body)
  const unlock = {
    application,
    token: deriveToken('push', password),
    path: `locks/${'0'.repeat(64)}`,
    isUnlock: true,
  }
  const unlocked = await askPeer(
    'lb',
    { ip, port: 7947 },
    { keys },
    toRawRequest('POST /internal/backup-file', unlock),
  )
  check('POST /internal/backup-file', unlocked.body)
}

test('real agents respond to every request with exactly the fields that its schema describes', async () => {
  await shareAddress()
  await using tier = await Tier.open()
  const { lb, web } = await standUp(tier)
  // Make the changes first, so that the later responses have something to report.
  await restart(web, lb)
  await deployApplication(lb)
  await useBackups(lb, tier.ip(1))
  await ask(lb, 'POST /internal/firewall')
  await ask(lb, 'POST /internal/renew', { domain, user })
  await ask(web, 'GET /internal/service-context', { service })
  await configure(lb)
  await scale(lb)
  await drain(lb)
  await useKeys(lb, tier.ip(1))
  await read(lb)
  await read(web)
  await ask(lb, 'GET /v1/traffic')
  await ask(lb, 'GET /v1/metric-history', { range: '10m' })
  await ask(lb, 'GET /v1/failures', { range: '10m' })
  await ask(lb, 'GET /internal/counts', { range: '10m' })
  await ask(lb, 'GET /internal/counts', { servers: true })
  await ask(lb, 'GET /internal/in-traffic', { pool: 'web' })
  await ask(lb, 'GET /internal/outlier', { pool: 'web', host: server, port: 3000 })
  await ask(web, 'GET /internal/usage', { service: 'jobs' })
  await ask(lb, 'GET /v1/hosts')
  await ask(lb, 'POST /internal/probe-log', { body: { marks: ['0123456789abcdef'], agoMs: 1_000 } })
  await eventually(
    () => ask(lb, 'GET /v1/logs', { service: 'access' }),
    ({ lines }) => lines.some(({ request }) => request),
  )
  await tier.exec('mkdir', '-p', `${tier.directory}/web-2/s/apps/blog`)
  await ask(web, 'POST /internal/forget', { application: 'blog' })
  const key = Buffer.alloc(32, 9).toString('base64')
  await ask(lb, 'POST /internal/cluster-key', { body: { phase: 'install', key } })
  await ask(lb, 'POST /v1/handover')
  expect(Object.keys(ALL_ROUTES).filter(endpoint => !checked.has(endpoint))).toEqual([])
})
