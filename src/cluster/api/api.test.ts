import { mkdtempSync, rmSync, statSync } from 'node:fs'
import { request } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { rolldown } from 'rolldown'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { silentLog, VERSION } from '../../base/tools/index.ts'
import {
  type AgentStatus,
  type ApiBackend,
  AgentUnreachableError,
  ApiResponseError,
  apiRequest,
  type DrainReport,
  type Handlers,
  NotFoundError,
  RefusedError,
} from './index.ts'
import { SocketTakenError } from './errors.ts'
import { startApi } from './server.ts'
import { ALL_ROUTES } from '../../agent/routes.ts'

let folder = ''
let socketPath = ''

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), 'muster-api-'))
  socketPath = join(folder, 'a.sock')
})
afterEach(() => rmSync(folder, { recursive: true, force: true }))

const STATUS: AgentStatus = {
  node: 'n1',
  pid: 1,
  version: '0',
  members: { alive: 1, leaving: 0, left: 0, failed: 0 },
  services: [],
}

const DRAIN: DrainReport = {
  server: 'web-2',
  by: 'root@lb-1',
  since: '2026-11-21T12:03:07.000Z',
  forced: false,
  takenBack: false,
  sessions: 0,
  done: true,
  balancers: [],
  silent: [],
}

const HANDLERS: Partial<Handlers> = {
  'GET /v1/version': () => ({ version: VERSION }),
  'GET /v1/status': () => STATUS,
  'GET /v1/members': () => ({ members: [] }),
  'GET /v1/why': ({ what = 'lb' }) => {
    if (what === 'nobody') throw new NotFoundError('nobody knows "nobody"')
    return {
      node: 'lb',
      what,
      alerts: [],
      states: [],
      related: [],
      evidence: [],
      records: [],
      silent: [],
    }
  },
  'POST /v1/drain': order => ({ ...DRAIN, server: order.server, reason: JSON.stringify(order) }),
  'DELETE /v1/drain': ({ server }) => ({ drains: [{ ...DRAIN, server, takenBack: true }], silent: [] }),
  'GET /v1/drains': ({ server = 'all' }) => ({
    drains: [{ ...DRAIN, server }],
    answered: [],
    silent: ['lb-3'],
  }),
  'POST /internal/leave-check': ({ force }) => {
    if (!force) throw new RefusedError('pool web has 1 server')
    return { leave: 'this node may leave' }
  },
  'POST /v1/apply': () => Promise.reject(new Error('not here')),
}

function backendWith(handlers: Partial<Handlers> = {}): ApiBackend {
  const ask = () => Promise.reject(new Error('not here'))
  return { node: 'lb', ask, handlers: { ...HANDLERS, ...handlers } }
}

function serve(handlers?: Partial<Handlers>): Promise<AsyncDisposable> {
  return startApi(
    { socketPath },
    { log: silentLog, routes: ALL_ROUTES, backend: () => backendWith(handlers) },
  )
}

test('a running agent returns its status and hands over, and only its user can open the socket', async () => {
  const calls: string[] = []
  await using _api = await serve({
    'POST /v1/handover': () => {
      calls.push('handover')
      return { handover: 'begun' }
    },
  })
  expect(statSync(socketPath).mode & 0o777).toBe(0o600)
  expect(await apiRequest(socketPath, 'GET /v1/status')).toEqual(STATUS)
  expect(await apiRequest(socketPath, 'GET /v1/version')).toEqual({ version: VERSION })
  await apiRequest(socketPath, 'POST /v1/handover')
  expect(calls).toEqual(['handover'])
})

test('`why` explains the given name or else the local node, and reports an unknown name as not found', async () => {
  await using _api = await serve()
  expect((await apiRequest(socketPath, 'GET /v1/why', { what: 'web-2' })).what).toBe('web-2')
  expect((await apiRequest(socketPath, 'GET /v1/why')).what).toBe('lb')
  await expect(apiRequest(socketPath, 'GET /v1/why', { what: 'nobody' })).rejects.toThrow(NotFoundError)
  await expect(apiRequest(socketPath, 'GET /v1/why', { what: 'x'.repeat(300) })).rejects.toThrow(
    'at most 256',
  )
})

test('without an agent, the error names the socket that was tried', async () => {
  const asked = apiRequest(socketPath, 'GET /v1/status')
  await expect(asked).rejects.toThrow(AgentUnreachableError)
  await expect(asked).rejects.toThrow(socketPath)
})

test('an error in the backend becomes a 500 with its message, and the API keeps working', async () => {
  await using _api = await serve({
    'GET /v1/status': () => Promise.reject(new Error('the cluster is closed')),
  })
  await expect(apiRequest(socketPath, 'GET /v1/status')).rejects.toThrow(ApiResponseError)
  await expect(apiRequest(socketPath, 'GET /v1/status')).rejects.toThrow('the cluster is closed')
  expect(await apiRequest(socketPath, 'GET /v1/members')).toEqual({ members: [] })
})

test('a refusal by a guard reaches the client with its message', async () => {
  await using _api = await serve({
    'GET /v1/members': () => Promise.reject(new RefusedError('pool web has one server')),
  })
  await expect(apiRequest(socketPath, 'GET /v1/members')).rejects.toThrow(
    new RefusedError('pool web has one server'),
  )
})

test('a drain is started, listed and canceled with query parameters, and refused without a server', async () => {
  await using _api = await serve()
  const order = {
    server: 'web-2',
    pool: 'web',
    user: 'root',
    reason: 'a & b',
    force: true,
    wait: 30_000,
  }
  const drained = await apiRequest(socketPath, 'POST /v1/drain', order)
  expect(JSON.parse(drained.reason ?? '')).toEqual(order)
  expect((await apiRequest(socketPath, 'GET /v1/drains', { server: 'web-2' })).drains[0]?.server).toBe(
    'web-2',
  )
  expect((await apiRequest(socketPath, 'GET /v1/drains')).drains[0]?.server).toBe('all')
  expect(
    (await apiRequest(socketPath, 'DELETE /v1/drain', { server: 'web-2' })).drains[0]?.takenBack,
  ).toBe(true)
  await expect(apiRequest(socketPath, 'POST /v1/drain', { server: '' })).rejects.toThrow(
    'server: the parameter is missing',
  )
  await expect(apiRequest(socketPath, 'POST /internal/leave-check')).rejects.toThrow(RefusedError)
  expect(
    await apiRequest(socketPath, 'POST /internal/leave-check', { force: true, reason: 'x' }),
  ).toHaveProperty('leave')
})

test('a wait of more than a month is refused with the reason', async () => {
  await using _api = await serve()
  const drain = (wait: number) => apiRequest(socketPath, 'POST /v1/drain', { server: 'web-2', wait })
  const refused = { status: 400, message: 'wait: must be at most 2592000000 ms, which is 30 days' }
  await expect(drain(99_999_999_999_999)).rejects.toMatchObject(refused)
  expect(await drain(2_592_000_000)).toMatchObject({ server: 'web-2' })
})

test('an empty pool or plan is refused, because the request would do more than intended', async () => {
  await using _api = await serve()
  const refused = { status: 400, message: expect.stringContaining('is empty') as unknown }
  await expect(apiRequest(socketPath, 'POST /v1/apply', { plan: '' })).rejects.toMatchObject(refused)
  await expect(
    apiRequest(socketPath, 'POST /v1/drain', { server: 'web-2', pool: '' }),
  ).rejects.toMatchObject(refused)
})

test('an invalid drain reason and an overly long request are refused with an explanation', async () => {
  await using _api = await serve()
  const drain = (reason: string) =>
    apiRequest(socketPath, 'POST /v1/drain', { server: 'web-2', reason })
  for (const reason of ['', 'two\nlines', 'x'.repeat(201), 'r\u202ed'])
    await expect(drain(reason)).rejects.toMatchObject({
      status: 400,
      message: expect.stringContaining('one line') as unknown,
    })
  await expect(drain('x'.repeat(100_000))).rejects.toMatchObject({ status: 414 })
  await expect(
    apiRequest(socketPath, 'GET /v1/why', { what: 'x'.repeat(6_900) }),
  ).rejects.toMatchObject({
    status: 400,
  })
  expect(await drain('x'.repeat(200))).toMatchObject({ server: 'web-2' })
})

test('an unknown server is reported as not found, not as a failure', async () => {
  await using _api = await serve({
    'GET /v1/drains': () => Promise.reject(new NotFoundError('no such server')),
  })
  await expect(apiRequest(socketPath, 'GET /v1/drains')).rejects.toThrow(
    new NotFoundError('no such server'),
  )
})

test('a second agent with the same socket is refused, and the first one keeps working', async () => {
  await using _api = await serve()
  const second = serve()
  await expect(second).rejects.toThrow(SocketTakenError)
  await expect(second).rejects.toThrow(
    'its own socket if MUSTER_API_SOCKET, -socket or api.socket is set',
  )
  expect(await apiRequest(socketPath, 'GET /v1/version')).toEqual({ version: VERSION })
})

test('an unknown path gets a 404, and an unsupported method gets a 405', async () => {
  await using _api = await serve()
  const statusOf = (method: string, path: string) =>
    new Promise<number | undefined>((resolve, reject) => {
      const sent = request({ socketPath, method, path, agent: false }, response => {
        response.resume()
        resolve(response.statusCode)
      })
      sent.on('error', reject).end()
    })
  expect(await statusOf('GET', '/nope')).toBe(404)
  expect(await statusOf('GET', '/__proto__')).toBe(404)
  expect(await statusOf('GET', '/v1/handover')).toBe(405)
})

test('a number in a query reaches the handler, and an invalid one is refused with the reason', async () => {
  await using _api = await serve({
    'GET /v1/history': ({ before }) => Promise.reject(new NotFoundError(JSON.stringify({ before }))),
  })
  await expect(apiRequest(socketPath, 'GET /v1/history', { before: 41 })).rejects.toThrow(
    '{"before":41}',
  )
  await expect(apiRequest(socketPath, 'GET /v1/history', { before: -1 })).rejects.toThrow(
    'before: "-1" is not a whole number',
  )
})

test('while the agent starts, it already owns the socket and says that it is starting', async () => {
  let routes: ApiBackend | undefined
  await using _api = await startApi(
    { socketPath },
    { log: silentLog, routes: ALL_ROUTES, backend: () => routes },
  )
  await expect(apiRequest(socketPath, 'GET /v1/status')).rejects.toThrow('the agent is starting')
  await expect(serve()).rejects.toThrow(SocketTakenError)
  routes = backendWith()
  expect(await apiRequest(socketPath, 'GET /v1/status')).toEqual(STATUS)
})

test('a user who may not use the socket gets the error `permission denied`', () => {
  const cause = Object.assign(new Error('connect EACCES'), { code: 'EACCES' })
  expect(new AgentUnreachableError('/run/a.sock', { cause }).message).toMatch(
    /^permission denied: .*sudo/,
  )
})

test('a node that is not a load balancer says so when it is asked for traffic data', async () => {
  await using _api = await serve()
  await expect(apiRequest(socketPath, 'GET /v1/traffic')).rejects.toThrow(
    new NotFoundError('lb is not a load balancer; send this request to a load balancer'),
  )
})

test('the client does not load zod, and the servers start without loading the response schemas', async () => {
  const filesOf = async (entry: string) => {
    await using bundle = await rolldown({ input: join(import.meta.dirname, entry), platform: 'node' })
    const { output } = await bundle.generate()
    const atStart = output.filter(
      ({ fileName }) => fileName === output[0].fileName || output[0].imports.includes(fileName),
    )
    return atStart.flatMap(file => (file.type === 'chunk' ? file.moduleIds : [])).join('\n')
  }
  const client = await filesOf('index.ts')
  const servers = await filesOf('../../agent/routes.ts')
  expect(servers).toContain('/zod/')
  expect(client).not.toContain('/zod/')
  expect(servers).toContain('drivers/server.ts')
  expect(servers).not.toMatch(/responses\/common\.ts|\/responses\.ts/)
})
