/**
 * Tests the three API servers together, covering who may send which request, and requests with a body.
 */
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { type IncomingMessage, request } from 'node:http'
import { type AddressInfo, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import * as z from 'zod'
import { Scope, silentLog, systemClock } from '../../base/tools/index.ts'
import type { ApiBackend, AskPeer, AuditRecord, RawRequest, Role } from './index.ts'
import { ROLES } from './responses/constants.ts'
import { sendJsonRequest } from './drivers/response.ts'
import { toRawRequest } from './raw-request.ts'
import { type ApiRoute, findRoute } from './route.ts'
import { KeyedApi, Keys, startApi, startPeerApi } from './server.ts'
import { ALL_ROUTES } from '../../agent/routes.ts'
import { askPeer } from '../../../test/support/ask-peer.ts'

const CLUSTER_KEY = Buffer.alloc(32, 1)
const BALANCER_KEY = Buffer.alloc(32, 2)
const scope = new Scope()
const folder = mkdtempSync(join(tmpdir(), 'muster-api-'))
const socketPath = join(folder, 'a.sock')
const keyedPath = join(folder, 'keyed.sock')
const peer = { ip: '127.0.0.1', port: 0 }
const keys = new Keys(join(folder, 'keys.json'), { clock: systemClock, log: silentLog })
const eventLog: AuditRecord[] = []

/**
 * Returns a backend whose handlers echo their request. Requests for any other node go to this test's
 * one peer API server.
 */
function backendOf(node: string): ApiBackend {
  const handlerOf = (endpoint: string) =>
    findRoute(ALL_ROUTES, endpoint)?.format === 'events'
      ? () => () => () => undefined
      : (given: object) => ({ node, given })
  const handlers = Object.fromEntries(
    Object.keys(ALL_ROUTES).map(endpoint => [endpoint, handlerOf(endpoint)]),
  )
  const ask: AskPeer = async (name, endpoint, given) =>
    (await askPeer(name, peer, { keys: [CLUSTER_KEY] }, toRawRequest(endpoint, given))).body as never
  return { node, ask, handlers }
}

beforeAll(async () => {
  scope.defer(() => rmSync(folder, { recursive: true }))
  const probe = createServer().listen(0, peer.ip)
  await once(probe, 'listening')
  peer.port = (probe.address() as AddressInfo).port
  await once(probe.close(), 'close')
  const deps = {
    log: silentLog,
    clock: systemClock,
    routes: ALL_ROUTES,
    backend: () => backendOf('lb'),
  }
  const peerDeps = { ...deps, balancerKey: BALANCER_KEY, backend: () => backendOf('web-1') }
  scope.use(await startPeerApi(peer, { keys: [CLUSTER_KEY] }, peerDeps))
  scope.use(await startApi({ socketPath }, deps))
  const keyed = scope.use(new KeyedApi({ ...deps, keys, record: record => eventLog.push(record) }))
  await keyed.listenForProxy(keyedPath, 'localhost')
})
afterAll(() => scope[Symbol.asyncDispose]())

async function statusOn(path: string, raw: RawRequest, secret = ''): Promise<number | undefined> {
  const headers = { authorization: `Bearer ${secret}` }
  const outgoing = request({ socketPath: path, ...raw, headers, agent: false }).end()
  const [response] = (await once(outgoing, 'response')) as [IncomingMessage]
  return response.destroy().statusCode
}

async function keyFor(role: Role): Promise<string | undefined> {
  const { secret } = await keys.add(role, role)
  return role === 'metrics' || role === 'traefik'
    ? secret
    : (await keys.exchangeCodeForKey(secret))?.secret
}

/**
 * Returns the endpoints that a caller is allowed to use. A 400 counts as allowed, because it only means
 * that a parameter is missing.
 */
async function allowedBy(
  statusOf: (raw: RawRequest) => Promise<number | undefined>,
): Promise<string[]> {
  const allowed: string[] = []
  for (const endpoint of Object.keys(ALL_ROUTES)) {
    const [method = '', path = ''] = endpoint.split(' ')
    if ([200, 400].includes((await statusOf({ method, path })) ?? 0)) allowed.push(endpoint)
  }
  return allowed.sort()
}

const allowedWithKey = (secret?: string) => allowedBy(raw => statusOn(keyedPath, raw, secret))
const allowedForAgent = (key: Buffer, query = '') =>
  allowedBy(
    async ({ method, path }) =>
      (await askPeer('web-1', peer, { keys: [key] }, { method, path: path + query })).status,
  )

// These lists deliberately duplicate the route table, so that network access to an endpoint has to be
// granted in two places.
const FOR_VIEWERS = [
  'GET /v1/addresses',
  'GET /v1/application',
  'GET /metrics',
  'GET /v1/drains',
  'GET /v1/failures',
  'GET /v1/metric-history',
  'GET /v1/summary',
  'GET /v1/hosts',
  'GET /v1/history',
  'GET /v1/host',
  'GET /v1/logs',
  'GET /v1/members',
  'GET /v1/rollout',
  'GET /v1/report',
  'GET /v1/scale',
  'GET /v1/status',
  'GET /v1/stream',
  'GET /v1/traffic',
  'GET /v1/version',
  'GET /v1/why',
]
const ACTIONS_OF_OPERATORS = [
  'POST /v1/move-address',
  'DELETE /v1/deploy',
  'DELETE /v1/drain',
  'DELETE /v1/scale',
  'POST /v1/drain',
  'POST /v1/restart',
  'POST /v1/scale',
]
const FOR_AGENTS = [
  'GET /v1/addresses',
  'POST /v1/move-address',
  'DELETE /v1/deploy',
  'DELETE /internal/pre-deploy',
  'GET /internal/deploy',
  'GET /v1/host',
  'GET /v1/logs',
  'GET /internal/in-traffic',
  'GET /internal/outlier',
  'GET /internal/own-scale',
  'GET /internal/own-volumes',
  'GET /internal/own-usage',
  'GET /internal/offsite-backups',
  'GET /internal/usage',
  'GET /internal/counts',
  'GET /internal/facts',
  'GET /internal/view',
  'GET /internal/cluster-view',
  'GET /internal/pre-deploy',
  'GET /v1/application',
  'GET /v1/rollout',
  'GET /internal/record',
  'GET /internal/backup-file',
  'POST /internal/backup-file',
  'GET /internal/backups',
  'POST /internal/backups',
  'GET /internal/run',
  'GET /v1/status',
  'GET /v1/version',
  'POST /internal/deploy-progress',
  'GET /internal/own-drain',
  'POST /internal/own-drain',
  'GET /internal/own-maintenance',
  'POST /internal/state',
  'POST /internal/lease',
  'GET /internal/pool-traffic',
  'POST /internal/own-request',
  'POST /internal/pre-deploy',
  'POST /internal/probe-log',
  'POST /internal/run',
  'POST /v1/restart',
]

test('the Unix socket accepts all requests, except for logins and requests that are only for other agents', async () => {
  const allowed = await allowedBy(raw => statusOn(socketPath, raw))
  expect(
    Object.keys(ALL_ROUTES)
      .filter(endpoint => !allowed.includes(endpoint))
      .sort(),
  ).toEqual([
    'GET /internal/address-report',
    'GET /internal/backup-file',
    'POST /internal/address-report',
    'POST /internal/backup-file',
    'POST /internal/certificates',
    'POST /v1/login',
  ])
})

test('a client without a key may do nothing, a viewer may read, and an operator may also drain, restart and scale', async () => {
  expect(await allowedWithKey()).toEqual([])
  expect(await allowedWithKey(await keyFor('metrics'))).toEqual(['GET /metrics'])
  expect(await allowedWithKey(await keyFor('traefik'))).toEqual(['GET /v1/traefik'])
  expect(await allowedWithKey(await keyFor('viewer'))).toEqual(FOR_VIEWERS.toSorted())
  expect(await allowedWithKey(await keyFor('operator'))).toEqual(
    [...FOR_VIEWERS, ...ACTIONS_OF_OPERATORS].sort(),
  )
})

test("no key gives access to an internal route, even if the route table lists the key's role", async () => {
  addRoute('GET /internal/sample', { rights: ['socket', ...ROLES], response: 'Version' })
  const raw = { method: 'GET', path: '/internal/sample' }
  expect(await statusOn(socketPath, raw)).toBe(200)
  for (const role of ROLES) expect(await statusOn(keyedPath, raw, await keyFor(role))).toBe(403)
})

test('another agent may read and restart, needs the balancer key for certificates, and cannot forward to a third agent', async () => {
  expect(await allowedForAgent(CLUSTER_KEY)).toEqual(FOR_AGENTS.toSorted())
  expect(await allowedForAgent(BALANCER_KEY)).toEqual(
    [
      ...FOR_AGENTS,
      'GET /internal/address-report',
      'POST /internal/address-report',
      'POST /internal/certificates',
    ].sort(),
  )
  expect(await allowedForAgent(BALANCER_KEY, '?node=lb')).toEqual([])
})

test('every change requested with a key is recorded in the event log, even if its handler never runs', async () => {
  const secret = await keyFor('operator')
  const changes = (await allowedWithKey(secret)).filter(endpoint => !endpoint.startsWith('GET '))
  eventLog.length = 0
  await allowedWithKey(secret)
  expect(eventLog).toHaveLength(changes.length)
  expect(eventLog).toContainEqual({
    actor: 'operator@lb, dashboard',
    command: 'drain --undo',
    outcome: 'refused: server: the parameter is missing',
    refusal: 'server: the parameter is missing',
  })
})

/** Adds a route to the route table for the duration of the test. */
function addRoute(endpoint: string, route: ApiRoute): void {
  Object.assign(ALL_ROUTES, { [endpoint]: route })
  onTestFinished(() => void Reflect.deleteProperty(ALL_ROUTES, endpoint))
}

function addRouteWithBody(): void {
  addRoute('POST /internal/sample', {
    rights: ['socket', 'cluster'],
    isCommand: false,
    body: z.object({ hosts: z.array(z.string()) }),
    response: 'Version',
  })
}

const post = (path: string, body: unknown) =>
  sendJsonRequest(request({ socketPath, method: 'POST', path, agent: false }), body)

test('a newly added route receives its JSON body, even when the request is forwarded to another node', async () => {
  addRouteWithBody()
  const body = { hosts: ['wëb-1', 'web-2'] }
  expect(await post('/internal/sample', body)).toEqual({
    status: 200,
    body: { node: 'lb', given: { body } },
  })
  expect((await post('/internal/sample?node=web-1', body)).body).toEqual({
    node: 'web-1',
    given: { body },
  })
})

test("a body that is too large, isn't JSON or doesn't match the schema is refused with the reason", async () => {
  addRouteWithBody()
  const refusal = (status: number, error: RegExp) => ({
    status,
    body: { error: expect.stringMatching(error) },
  })
  expect(await post('/internal/sample', { hosts: ['x'.repeat(65_536)] })).toEqual(
    refusal(413, /^body: must be at most 65536 bytes/),
  )
  expect(await post('/internal/sample', undefined)).toEqual(refusal(400, /^body: is not valid JSON/))
  expect(await post('/internal/sample', { hosts: [7] })).toEqual(
    refusal(400, /^body.hosts: .*expected string/),
  )
  expect(await post('/v1/restart?service=web', 'ignored')).toMatchObject({ status: 200 })
})
