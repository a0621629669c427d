import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import type { BalancerStatus, ServerStatus } from '../../balancer/haproxy/index.ts'
import { Scope, silentLog } from '../../base/tools/index.ts'
import type { Serf, SerfEvent, SerfMember } from '../../gossip/serf/index.ts'
import type { ServiceStatus, Supervisor } from '../../host/supervisor/index.ts'
import { VirtualClock } from '../../../test/support/index.ts'
import { readHistory } from './event-log-api.ts'
import { type EventLogWriter, startEventLogWriter } from './event-log-writer.ts'

let stateDir: string
let scope: Scope
const clock = new VirtualClock()

beforeEach(() => {
  stateDir = mkdtempSync(join(tmpdir(), 'writer-'))
  scope = new Scope()
})
afterEach(async () => {
  await scope[Symbol.asyncDispose]()
  rmSync(stateDir, { recursive: true, force: true })
})

const started = (owner = scope) =>
  startEventLogWriter(
    { state_dir: stateDir, event_log: { max_bytes: 1 << 26 } },
    { clock, log: silentLog, pid: 7 },
    owner,
  )
const recordsOf = async ({ eventLog }: EventLogWriter) => (await eventLog.read({ limit: 1000 })).records

function memberOf(
  name: string,
  status: SerfMember['status'],
  tags: SerfMember['tags'] = {},
): SerfMember {
  return { name, ip: '10.0.0.2', port: 7946, status, tags } as SerfMember
}

/** Returns a fake Serf with these members, and a `tell` function that makes it emit an event. */
function clusterOf(...members: SerfMember[]) {
  let tell: (event: SerfEvent) => void = () => undefined
  const engine = {
    local: () => members[0],
    members: () => members,
    onEvent: (listener: (event: SerfEvent) => void) => {
      tell = listener
      return () => undefined
    },
  }
  return { serf: engine as unknown as Serf, tell: (event: SerfEvent) => tell(event) }
}

/** Returns a load balancer status in which the pool `web` has one server in the given state. */
function foundWith(state: ServerStatus['state'], weight = 1): Pick<BalancerStatus, 'pools'> {
  const server = { name: 'web-2', ip: '10.0.0.2', port: 80, weight, reason: { code: 'alive' }, state }
  return {
    pools: [
      {
        name: 'web',
        retries: 0,
        waiting: 0,
        holdMs: 0,
        expects: undefined,
        servers: [server as ServerStatus],
        staticServers: [],
      },
    ],
  }
}

test('the event log records every change to a member, with its previous state and the node that saw it', async () => {
  const writer = await started()
  const { serf, tell } = clusterOf(memberOf('lb', 'alive'))
  writer.followMembers(serf, scope)
  tell({ kind: 'member-join', members: [memberOf('web-2', 'alive')] })
  tell({ kind: 'member-update', members: [memberOf('web-2', 'alive', { 'pool.web': '3000' })] })
  tell({ kind: 'member-failed', members: [memberOf('web-2', 'failed', { 'pool.web': '3000' })] })
  tell({ kind: 'user', name: 'deploy', payload: new Uint8Array(), ltime: 1, coalesce: false })
  const address = '10.0.0.2:7946'
  const ready = { address, status: 'alive', tags: { 'pool.web': '3000' } }
  expect(await recordsOf(writer)).toMatchObject([
    { kind: 'agent', event: 'started', node: 'lb', pid: 7 },
    { kind: 'member', event: 'join', member: 'lb', before: null },
    {
      kind: 'member',
      event: 'join',
      member: 'web-2',
      before: null,
      after: { address, status: 'alive', tags: {} },
    },
    { event: 'update', before: { tags: {} }, after: ready, seenBy: 'lb' },
    { event: 'failed', before: ready, after: { ...ready, status: 'failed' } },
  ])
})

test('the event log shows whether an agent was stopped, handed over, was killed or failed to start', async () => {
  const { serf } = clusterOf(memberOf('a', 'alive'))
  const run = async (how: (writer: EventLogWriter, own: Scope) => Promise<void> | void) => {
    const own = new Scope()
    const writer = await started(own)
    writer.followMembers(serf, own)
    await how(writer, own)
  }
  await run(async (writer, own) => {
    writer.setFinalEvent('stopped')
    await own[Symbol.asyncDispose]()
  })
  await run(async (writer, own) => {
    writer.setFinalEvent('stopped')
    writer.setFinalEvent('handed over')
    await own[Symbol.asyncDispose]()
  })
  await run((_, own) => own[Symbol.asyncDispose]())
  await run(({ eventLog }) => eventLog.close()) // Simulates a killed agent, which writes no final record.
  const last = await started()
  last.followMembers(serf, scope)
  const agents = (await last.eventLog.read({ kinds: ['agent'] })).records as readonly {
    event?: string
    reason?: string
  }[]
  expect(agents.map(({ event, reason }) => [event, reason?.slice(0, 16)])).toEqual([
    ['started', undefined],
    ['stopped', undefined],
    ['started', undefined],
    ['handed over', undefined],
    ['started', undefined],
    ['stopped', 'startup failed o'],
    ['started', undefined],
    ['started', 'the previous age'],
  ])
})

test('the event log records each state change of an instance, and records an adopted service once', async () => {
  const writer = await started()
  let tell: (status: ServiceStatus) => void = () => undefined
  const web = { key: 'web', name: 'web', state: 'ready', pid: 12, adopted: true } as ServiceStatus
  const listening = (listener: typeof tell) => {
    tell = listener
    return () => undefined
  }
  const supervisor = { services: () => [web], onChange: listening }
  writer.followServices(supervisor as unknown as Supervisor, scope)
  tell({ ...web, key: 'web.b', state: 'stopped', pid: undefined, adopted: false })
  tell({ ...web, lastLines: ['more output'] })
  tell({ ...web, state: 'backoff', pid: undefined, reason: { code: 'exited', status: 3 } })
  expect(await recordsOf(writer)).toMatchObject([
    {
      kind: 'service',
      service: 'web',
      before: null,
      after: 'ready',
      pid: 12,
      reason: 'kept running while the agent was down',
    },
    { kind: 'service', service: 'web', before: null, after: 'stopped' },
    { kind: 'service', service: 'web', before: 'ready', after: 'backoff', reason: 'exit status 3' },
  ])
})

test("the event log shows a pool's servers at any past time, and a new agent records the changes that it missed", async () => {
  const first = new Scope()
  const before = await started(first)
  before.recordMissedChanges(foundWith('ready'))
  const found = clock.wallMs()
  clock.advance(1000)
  before.recordReceipt({
    id: 'r1',
    actor: 'muster',
    causes: [],
    method: 'runtime',
    reasons: [],
    commands: [],
    tookMs: 1,
    changes: [
      {
        pool: 'web',
        server: 'web-3',
        address: '10.0.0.3:80',
        before: null,
        reason: { code: 'announced' },
        after: { state: 'ready', weight: 1 },
      },
    ],
  })
  await first[Symbol.asyncDispose]()
  clock.advance(1000)
  const after = await started()
  after.recordMissedChanges(foundWith('down'))
  const serversAt = async (at: number) => {
    const response = await readHistory(after.eventLog, { at })
    return 'servers' in response
      ? response.servers.map(({ server, state }) => `${server} ${state}`)
      : undefined
  }
  expect(await serversAt(found)).toEqual(['web-2 ready'])
  expect(await serversAt(found + 1500)).toEqual(['web-2 ready', 'web-3 ready'])
  expect(await serversAt(clock.wallMs())).toEqual(['web-2 ready'])
  expect((await recordsOf(after)).at(-1)).toMatchObject({
    causes: [{ what: 'found when the agent started' }],
    changes: [
      { server: 'web-3', after: null, reason: 'no longer in HAProxy', why: { code: 'vanished' } },
    ],
  })
  const receipts = (await recordsOf(after)).flatMap(record =>
    record.kind === 'receipt' ? [record.id] : [],
  )
  expect(new Set(receipts).size, 'all agents of a container have one pid').toBe(3)
})

test('a server that is still drained after the agent restarts is not recorded again', async () => {
  const writer = await started()
  writer.recordMissedChanges(foundWith('drain', 3))
  expect(await recordsOf(writer)).toHaveLength(1)
  writer.recordMissedChanges(foundWith('drain', 1))
  expect(await recordsOf(writer)).toHaveLength(1)
  writer.recordMissedChanges(foundWith('ready', 1))
  expect(await recordsOf(writer)).toHaveLength(2)
})

test('the API returns event log records with ISO 8601 timestamps', async () => {
  const { eventLog } = await started()
  eventLog.append({ kind: 'guard', guard: 'minimum', what: 'refused', pool: 'web' })
  const at = new Date(clock.wallMs()).toISOString()
  expect(await readHistory(eventLog, { what: 'web' })).toMatchObject({
    more: false,
    damaged: 0,
    begins: at,
    records: [{ at, kind: 'guard', guard: 'minimum' }],
  })
  expect(await readHistory(eventLog, { at: 0 })).toMatchObject({
    at: '1970-01-01T00:00:00.000Z',
    known: false,
    begins: at,
  })
})

test('`muster history` finds a server by any of its names or addresses', async () => {
  const writer = await started()
  writer.recordMissedChanges(foundWith('ready', 1))
  expect(await recordsOf(writer)).toHaveLength(1)
  for (const subject of ['web-2', 'web/web-2', 'web-2:80', '10.0.0.2:80', '10.0.0.2'])
    expect((await readHistory(writer.eventLog, { what: subject })) as object, subject).toMatchObject({
      records: [{ kind: 'receipt' }],
    })
})
