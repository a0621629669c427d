import { mkdtempSync, rmSync, statSync } from 'node:fs'
import { request } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { silentLog, VERSION } from '../base/index.ts'
import {
  type AgentStatus,
  type ApiBackend,
  AgentUnreachableError,
  ApiResponseError,
  apiRequest,
  type DrainReport,
  NotFoundError,
  RefusedError,
  startApi,
} from './index.ts'
import { SocketTakenError } from './errors.ts'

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
  ...{
    server: 'web-2',
    by: 'root@lb-1',
    since: '2026-11-21T12:03:07.000Z',
    forced: false,
    takenBack: false,
  },
  ...{ sessions: 0, done: true, balancers: [], silent: [] },
}

function refuse(): Promise<never> {
  return Promise.reject(new Error('not here'))
}

function backend(calls: string[] = []): ApiBackend {
  return {
    node: 'lb',
    askNode: refuse,
    keys: { add: refuse, list: () => [], revoke: refuse },
    logs: refuse,
    restart: refuse,
    rollout: refuse,
    releases: {
      begin: () => ({ id: '' }),
      report: () => ({ state: 'done', lines: [], count: 0 }),
      stop() {},
    },
    deploys: { report: () => ({}), stop: () => undefined },
    host: refuse,
    routes: () => undefined,
    verdict: async () => undefined,
    certificates: () => undefined,
    reject: refuse,
    status: async () => STATUS,
    configuring: { plan: refuse, apply: refuse, rollback: refuse, generations: () => [] },
    members: async () => [],
    history: async ask => ({ records: [], more: false, damaged: 0, problem: JSON.stringify(ask) }),
    why: async what => {
      if (what === 'nobody') throw new NotFoundError('nobody knows "nobody"')
      const verdict = {
        code: 'well',
        severity: 'ok',
        sentence: 'all is well',
        about: what ?? 'lb',
      } as const
      return { node: 'lb', verdict, also: [], evidence: [], records: [], silent: [] }
    },
    events: async (since, waitMs) => ({ events: [], last: (since ?? 0) + waitMs, missed: false }),
    drain: async ask => ({ ...DRAIN, server: ask.server, reason: JSON.stringify(ask) }),
    undrain: async ({ server }) => ({ drains: [{ ...DRAIN, server, takenBack: true }], silent: [] }),
    drains: async target => ({
      drains: [{ ...DRAIN, server: target?.server ?? 'all' }],
      silent: ['lb-3'],
    }),
    assertMayLeave: async ({ force }) => {
      if (!force) throw new RefusedError('pool web has 1 server')
    },
    handover: async () => void calls.push('handover'),
  }
}

test('a running agent returns its status and hands over, and only its user can open the socket', async () => {
  const calls: string[] = []
  await using _api = await startApi({ socketPath }, { log: silentLog, backend: () => backend(calls) })
  expect(statSync(socketPath).mode & 0o777).toBe(0o600)
  expect(await apiRequest(socketPath, 'GET /v1/status')).toEqual(STATUS)
  expect(await apiRequest(socketPath, 'GET /v1/version')).toEqual({ version: VERSION })
  await apiRequest(socketPath, 'POST /v1/handover')
  expect(calls).toEqual(['handover'])
})

test('`why` explains a name or the node, and an unknown name is not found', async () => {
  await using _api = await startApi({ socketPath }, { log: silentLog, backend: () => backend() })
  expect((await apiRequest(socketPath, 'GET /v1/why', { what: 'web-2' })).verdict.about).toBe('web-2')
  expect((await apiRequest(socketPath, 'GET /v1/why')).verdict.about).toBe('lb')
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

test('an error in the backend becomes status 500 with its message, and the API continues', async () => {
  const routes = { ...backend(), status: () => Promise.reject(new Error('the cluster is closed')) }
  await using _api = await startApi({ socketPath }, { log: silentLog, backend: () => routes })
  await expect(apiRequest(socketPath, 'GET /v1/status')).rejects.toThrow(ApiResponseError)
  await expect(apiRequest(socketPath, 'GET /v1/status')).rejects.toThrow('the cluster is closed')
  expect(await apiRequest(socketPath, 'GET /v1/members')).toEqual({ members: [] })
})

test('the refusal of a guard arrives with its message', async () => {
  const routes = {
    ...backend(),
    members: () => Promise.reject(new RefusedError('pool web has one server')),
  }
  await using _api = await startApi({ socketPath }, { log: silentLog, backend: () => routes })
  await expect(apiRequest(socketPath, 'GET /v1/members')).rejects.toThrow(
    new RefusedError('pool web has one server'),
  )
})

test('a drain is started, listed and cancelled with query parameters, and refused without a server', async () => {
  await using _api = await startApi({ socketPath }, { log: silentLog, backend: () => backend() })
  const order = {
    server: 'web-2',
    pool: 'web',
    user: 'root',
    reason: 'a & b',
    force: '1',
    wait: '30000',
  }
  const drained = await apiRequest(socketPath, 'POST /v1/drain', order)
  const { wait: _wait, ...rest } = order
  expect(JSON.parse(drained.reason ?? '')).toEqual({ ...rest, force: true, waitMs: 30_000 })
  expect((await apiRequest(socketPath, 'GET /v1/drains', { server: 'web-2' })).drains[0]?.server).toBe(
    'web-2',
  )
  expect((await apiRequest(socketPath, 'GET /v1/drains')).drains[0]?.server).toBe('all')
  expect(
    (await apiRequest(socketPath, 'DELETE /v1/drain', { server: 'web-2' })).drains[0]?.takenBack,
  ).toBe(true)
  await expect(apiRequest(socketPath, 'POST /v1/drain')).rejects.toThrow(
    'server: the parameter is missing',
  )
  await expect(apiRequest(socketPath, 'POST /v1/leave-check')).rejects.toThrow(RefusedError)
  expect(
    await apiRequest(socketPath, 'POST /v1/leave-check', { force: '1', reason: 'x' }),
  ).toHaveProperty('leave')
})

test('a wait of more than a month is refused with the reason', async () => {
  await using _api = await startApi({ socketPath }, { log: silentLog, backend: () => backend() })
  const drain = (wait: string) => apiRequest(socketPath, 'POST /v1/drain', { server: 'web-2', wait })
  const refused = { status: 400, message: 'wait: at most 2592000000 ms, which is 30 days' }
  await expect(drain('99999999999999')).rejects.toMatchObject(refused)
  expect(await drain('2592000000')).toMatchObject({ server: 'web-2' })
})

test('an empty pool or plan is refused, because the request would do more than intended', async () => {
  await using _api = await startApi({ socketPath }, { log: silentLog, backend: () => backend() })
  const refused = { status: 400, message: expect.stringContaining('it is empty') as unknown }
  await expect(apiRequest(socketPath, 'POST /v1/apply', { plan: '' })).rejects.toMatchObject(refused)
  await expect(
    apiRequest(socketPath, 'POST /v1/drain', { server: 'web-2', pool: '' }),
  ).rejects.toMatchObject(refused)
})

test('an invalid reason and a request that is too long are refused with the reason', async () => {
  await using _api = await startApi({ socketPath }, { log: silentLog, backend: () => backend() })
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
  const routes = { ...backend(), drains: () => Promise.reject(new NotFoundError('no such server')) }
  await using _api = await startApi({ socketPath }, { log: silentLog, backend: () => routes })
  await expect(apiRequest(socketPath, 'GET /v1/drains')).rejects.toThrow(
    new NotFoundError('no such server'),
  )
})

test('a second agent with the same socket is refused, and the first one continues', async () => {
  await using _api = await startApi({ socketPath }, { log: silentLog, backend: () => backend() })
  const second = startApi({ socketPath }, { log: silentLog, backend: () => backend() })
  await expect(second).rejects.toThrow(SocketTakenError)
  await expect(second).rejects.toThrow(
    'its own socket if MUSTER_API_SOCKET, -socket or api.socket is set',
  )
  expect(await apiRequest(socketPath, 'GET /v1/version')).toEqual({ version: VERSION })
})

test('an unknown path or method is refused with a list of the known ones', async () => {
  await using _api = await startApi({ socketPath }, { log: silentLog, backend: () => backend() })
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

test('events are requested by the last index that was seen, and an invalid index is refused with the reason', async () => {
  await using _api = await startApi({ socketPath }, { log: silentLog, backend: () => backend() })
  expect(await apiRequest(socketPath, 'GET /v1/events', { since: '41', wait: '1' })).toMatchObject({
    last: 42,
  })
  await expect(apiRequest(socketPath, 'GET /v1/events', { since: '-1' })).rejects.toThrow(
    'since: "-1" is not a whole number',
  )
})

test('while the agent starts, it already owns the socket and says that it is starting', async () => {
  let routes: ApiBackend | undefined
  await using _api = await startApi({ socketPath }, { log: silentLog, backend: () => routes })
  await expect(apiRequest(socketPath, 'GET /v1/status')).rejects.toThrow('the agent is starting')
  await expect(startApi({ socketPath }, { log: silentLog, backend: () => backend() })).rejects.toThrow(
    SocketTakenError,
  )
  routes = backend()
  expect(await apiRequest(socketPath, 'GET /v1/status')).toEqual(STATUS)
})

test('a user who may not use the socket gets the error `permission denied`', () => {
  const cause = Object.assign(new Error('connect EACCES'), { code: 'EACCES' })
  expect(new AgentUnreachableError('/run/a.sock', { cause }).message).toMatch(
    /^permission denied: .*sudo/,
  )
})
