/** Tests each translation on its own. `test/slow/previous-version.test.ts` runs the real older agents. */
import { expect, test } from 'vitest'
import type { RawRequest, ReceivedRequest } from '../../cluster/api/server.ts'
import { OwnVolumes } from '../applications/responses.ts'
import { BACKUP_ROUTES } from '../backups/routes.ts'
import { OlderAgents } from './older-agents.ts'

const REPORT = '/internal/address-report'
const UNKNOWN_ROUTE = { status: 403, body: { error: 'other agents may not send this request' } }
const reportWith = (role: string, more = {}) => ({ node: 'lb', addresses: [{ role }], ...more })

async function get(agents: OlderAgents, path: string, body: unknown, otherwise = UNKNOWN_ROUTE) {
  const send = async (request: RawRequest) =>
    request.method === 'GET' ? { status: 200, body } : otherwise
  return (await agents.ask('lb', { method: 'GET', path, body: undefined }, send)).body
}

async function respond(agents: OlderAgents, path: string, body: unknown, query = '') {
  const request = { method: 'GET', path, query: new URLSearchParams(query) } as ReceivedRequest
  return (await agents.respond(request, async () => ({ status: 200, body }))).body
}

test('a standby calls itself what the other load balancer understands, also after a failed upgrade there', async () => {
  const agents = new OlderAgents(() => true)
  const ownReport = () => respond(agents, REPORT, reportWith('standby'))
  expect(await get(agents, REPORT, reportWith('backup'))).toEqual(reportWith('standby'))
  expect(await ownReport()).toMatchObject(reportWith('backup'))
  await get(agents, REPORT, reportWith('active', { format: 2 }))
  expect(await ownReport()).toMatchObject(reportWith('standby'))
  await get(agents, REPORT, reportWith('active'))
  expect(await ownReport()).toMatchObject(reportWith('backup'))
})

test('a load balancer of format 1 is not mistaken for format 0', async () => {
  const agents = new OlderAgents(() => true)
  await get(agents, REPORT, reportWith('active'), { status: 400, body: { error: 'body: invalid' } })
  expect(await respond(agents, REPORT, reportWith('standby'))).toMatchObject(reportWith('standby'))
})

test("format 0's list of backups is valid, and says what that version doesn't check", async () => {
  const times = { atMs: 1, untilMs: 1, storedMs: 1 }
  const snapshot = {
    id: 'a'.repeat(64),
    volume: 'data',
    ip: '10.0.0.1',
    generation: 1,
    method: 'files',
    bytes: 1,
    ...times,
  }
  const body = await get(new OlderAgents(() => true), '/internal/backups?application=shop', {
    snapshots: [snapshot],
    problems: [],
    isBusy: false,
  })
  const report = (await BACKUP_ROUTES['GET /internal/backups'].response()).parse(body)
  expect(report).toMatchObject({
    snapshots: [{ sequence: 0 }],
    warnings: [expect.stringContaining('older version')],
  })
})

test.each([
  ['an older agent gets only the backups', '', 1],
  ['a current agent gets all snapshots', 'format=2', 2],
])('%s', async (_, query, count) => {
  const snapshots = [{ volume: 'data' }, { volume: 'written:processes', reason: 'set-aside' }]
  const body = await respond(new OlderAgents(() => true), '/internal/backups', { snapshots }, query)
  expect(body).toEqual({ snapshots: snapshots.slice(0, count) })
})

test("format 0's list of volumes is valid", async () => {
  const volumes = ['used', 'missing', 'aside', 'backups'].map(state => ({
    name: 'data',
    state,
    usedBy: [],
  }))
  const body = await get(new OlderAgents(() => true), '/internal/own-volumes?application=shop', {
    volumes,
  })
  expect(OwnVolumes.parse(body).volumes.map(({ state }) => state)).toEqual(['used', 'lost'])
})

test("format 0's alerts and service states get today's names", async () => {
  const facts = {
    services: [{ name: 'ended', state: 'ended' }],
    alerts: [{ id: 'cut-off cut-off', code: 'cut-off' }],
  }
  expect(await get(new OlderAgents(() => true), '/internal/facts', facts)).toEqual({
    services: [{ name: 'ended', state: 'exited' }],
    alerts: [{ id: 'partitioned cut-off', code: 'partitioned' }],
  })
})
