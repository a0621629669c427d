import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { type AddressInfo, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, beforeEach, expect, test, vi } from 'vitest'
import type * as z from 'zod'
import { type Log, seededRandom, systemClock } from '../../base/tools/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import {
  type ServiceSpec,
  buildServiceSpec,
  startSupervisor,
  type Supervisor,
} from '../../host/supervisor/index.ts'
import { service as schema } from '../../host/supervisor/schema.ts'
import { POOL_CALL, SERVICE_CALL } from '../../balancer/drain/queries.ts'
import { NodeTags } from '../../host/announce/node-tags.ts'
import type { EventLog } from '../../base/event-log/index.ts'
import { HostServices } from './services.ts'
import type { PeerQueries } from '../../cluster/peers/index.ts'

// These tests run real processes under a real supervisor. The cluster is faked, and has one load
// balancer that reports how many requests are still open.

const LONG_TIMEOUT = { timeout: 50_000, interval: 20 }

/** A port on 127.0.0.1 that is always open, so that a service is ready as soon as it starts. */
let openPort: number
const listener = createServer()

beforeAll(async () => {
  await new Promise<void>(resolve => void listener.listen(0, '127.0.0.1', resolve))
  openPort = (listener.address() as AddressInfo).port
})
afterAll(() => listener.close())

let directory: string
let supervisor: Supervisor | undefined
/**
 * The number of open sessions that the fake load balancer reports for each endpoint, until the endpoint
 * is withdrawn.
 */
let left: number
/** How many times the fake load balancer was asked about a service's sessions. */
let asked: number
let logged: string[]
let isEjected: boolean

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'services-'))
  left = 0
  asked = 0
  logged = []
  isEjected = false
})

afterEach(async () => {
  await supervisor?.stop({ timeoutMs: 0 })
  supervisor = undefined
  rmSync(directory, { recursive: true, force: true })
})

const log: Log = {
  debug: () => undefined,
  info: (_, sentence) => void logged.push(sentence),
  warn: (_, sentence) => void logged.push(sentence),
  error: (_, sentence) => void logged.push(sentence),
  child: () => log,
}

function fakeCluster(): { serf: Serf; peers: PeerQueries } {
  const local = { name: 'web-1', ip: '127.0.0.1', port: 7946, status: 'alive', tags: {} }
  const responseTo = (call: { name: string }, { phase }: { phase?: string }) => {
    if (call.name === POOL_CALL.name)
      return { hasPool: true, isInTraffic: !isEjected, isEjected, isDrained: false }
    if (call.name !== SERVICE_CALL.name)
      return { servers: 1, sessions: 0, getsNewClients: true, hasStickyClients: false }
    asked++
    return { sessions: phase === 'out' ? 0 : left, hasStickyClients: false }
  }
  const serf = {
    local: () => local,
    members: () => [local, { ...local, name: 'lb', tags: { role: 'balancer' } }],
  }
  const askBalancers = async (call: { name: string }, request: object) =>
    new Map([['lb', responseTo(call, request)]])
  return { serf, peers: { askBalancers } } as never
}

/**
 * Reads the lines that the services wrote. Each service writes its name and version when it starts, and
 * again when it receives SIGTERM.
 */
const lines = () => {
  const path = join(directory, 'lines')
  return existsSync(path) ? readFileSync(path, 'utf8').split('\n').filter(Boolean) : []
}

/**
 * Returns a service in the pool `web` that logs its start and stop to a file. It exits by itself after
 * about a minute.
 */
function service(
  name: string,
  version: string,
  more: Partial<z.input<typeof schema>> = {},
): ServiceSpec {
  const write = (what: string) => `echo ${name} ${what} >> ${directory}/lines`
  const script = `trap '${write(`${version} ends`)}; exit' TERM; ${write(`${version} starts`)}; i=0
    while [ $i -lt 1200 ]; do i=$((i+1)); sleep 0.05; done`
  const settings = schema.parse({
    command: ['sh', '-c', script],
    env: { VERSION: version },
    pool: 'web',
    port: name.endsWith('1') ? 3001 : 3002,
    ready: { tcp: openPort },
    restart: { max: '1s', quarantine_after: 3 },
    ...more,
  })
  return buildServiceSpec(name, settings, '127.0.0.1')
}

async function host(
  ...services: ServiceSpec[]
): Promise<{ host: HostServices; supervisor: Supervisor; tags: NodeTags }> {
  const paths = { stateDir: join(directory, 's'), runDir: join(directory, 'r') }
  const deps = { clock: systemClock, random: seededRandom(1), log }
  const started = await startSupervisor(paths, deps)
  supervisor = started
  await started.setServices('configuration', services)
  const eventLog = { append: () => 0 } as unknown as EventLog
  const tags = new NodeTags({}, services, { ...deps, log, supervisor: started, file: undefined })
  const parts = { ...deps, ...fakeCluster(), supervisor: started, tags, eventLog }
  const unready = () => started.services().filter(({ state }) => state !== 'ready')
  await vi.waitFor(
    () => expect([lines().length, unready()]).toEqual([services.length, []]),
    LONG_TIMEOUT,
  )
  const host = new HostServices({
    ...parts,
    allowed: parts.serf,
    overrides: { get: () => undefined },
    applications: { isTesting: () => false, isRollingBack: () => false },
    scheduler: { localReplicasOf: () => undefined, getDeployTestState: () => undefined } as never,
  })
  host.allowReplacingServices()
  return { host, supervisor: started, tags }
}

const stateOf = (supervised: Supervisor, name: string) =>
  supervised.services().find(status => status.name === name)?.state

const NEVER = new AbortController().signal

test('when the agent stops, a drain in progress continues, and the replacement is not started', async () => {
  const { host: services, supervisor: supervised } = await host(service('w1', 'a'))
  left = 1
  services.applySpecs([service('w1', 'b')], {})
  await vi.waitFor(() => expect(stateOf(supervised, 'w1')).toBe('stopping'), LONG_TIMEOUT)
  let isOver = false
  const before = asked
  const stopped = services.stopAll({ drain: true, forceStop: NEVER }).then(() => (isOver = true))
  await vi.waitFor(() => expect(asked).toBeGreaterThan(before + 1), LONG_TIMEOUT)
  expect([isOver, stateOf(supervised, 'w1'), lines()]).toEqual([false, 'stopping', ['w1 a starts']])
  left = 0
  await stopped
  services.applySpecs([service('w1', 'c')], {})
  await supervised.setServices('balancer', []) // Wait for one more pass of the supervisor's loop.
  expect(supervised.services()).toMatchObject([{ name: 'w1', state: 'stopped' }])
  expect(lines()).toEqual(['w1 a starts', 'w1 a ends'])
})

test('after one second, a stopping agent logs what it is waiting for and how to stop it immediately', async () => {
  const { host: services } = await host(service('w1', 'a'))
  left = 1
  const stopped = services.stopAll({ drain: true, forceStop: NEVER, drainMsMax: 20_000 })
  const progress = /^waiting at most 1?\ds for 1 open request on lb; to stop now, press Ctrl-C again/
  await vi.waitFor(() => expect(logged).toContainEqual(expect.stringMatching(progress)), LONG_TIMEOUT)
  left = 0
  await stopped
})

test('a rollout fails if a load balancer ejects the new instance', async () => {
  const { host: services } = await host(service('w1', 'a'))
  services.restart('w1')
  await vi.waitFor(
    async () => expect((await services.reportRollout('w1')).state).toBe('done'),
    LONG_TIMEOUT,
  )
  isEjected = true
  expect(await services.reportRollout('w1')).toMatchObject({
    state: 'failed',
    why: { code: 'rollout-ejected' },
  })
})

test('a second stop waits for the first one, and kills the services only on request', async () => {
  const { host: services, supervisor: supervised } = await host(service('w1', 'a'))
  left = 1
  const leaving = services.stopAll({ drain: true, forceStop: NEVER })
  await vi.waitFor(() => expect(asked).toBeGreaterThan(0), LONG_TIMEOUT)
  const forceStop = new AbortController()
  const ending = services.stopAll({ drain: true, forceStop: forceStop.signal })
  const before = asked
  await vi.waitFor(() => expect(asked).toBeGreaterThan(before + 1), LONG_TIMEOUT)
  expect(stateOf(supervised, 'w1')).toBe('stopping')
  forceStop.abort()
  await Promise.all([leaving, ending])
  expect(stateOf(supervised, 'w1')).toBe('stopped')
})

/** Returns a service that exits with status 1 immediately, so it never passes its readiness check. */
function broken(name: string): ServiceSpec {
  return service(name, 'broken', { command: ['sh', '-c', 'exit 1'], ready: { tcp: 1 } })
}

test('if a replacement fails, the remaining old services keep running, with an alert, until a working configuration arrives', async () => {
  const { host: services, supervisor: supervised } = await host(service('w1', 'a'), service('w2', 'a'))
  const other = supervised.services().find(({ name }) => name === 'w2')?.pid
  services.applySpecs([broken('w1'), broken('w2')], {})
  const isQuarantined = (name: string) => expect(stateOf(supervised, name)).toBe('quarantined')
  await vi.waitFor(() => isQuarantined('w1'), LONG_TIMEOUT)
  const alert = {
    code: 'change-waits',
    outdated: ['w2'],
    unready: [{ name: 'w1', reason: 'exit status 1' }],
  }
  expect(services.alerts()).toEqual([alert])
  expect(logged).toContain('new services are not ready; the old ones keep running until they are')

  services.applySpecs([broken('w1'), service('w2', 'b'), service('w3', 'b', { port: 3003 })], {})
  await vi.waitFor(() => expect(stateOf(supervised, 'w3')).toBe('ready'), LONG_TIMEOUT)
  await vi.waitFor(() => expect(services.alerts()).toEqual([alert]), LONG_TIMEOUT)
  expect(supervised.services().find(({ name }) => name === 'w2')).toMatchObject({
    pid: other,
    state: 'ready',
  })

  services.applySpecs([service('w1', 'c'), service('w2', 'c')], {})
  await vi.waitFor(() => expect(lines()).toContain('w2 c starts'), LONG_TIMEOUT)
  await vi.waitFor(
    () => expect(supervised.services().map(({ state }) => state)).toEqual(['ready', 'ready']),
    LONG_TIMEOUT,
  )
  const order = lines().filter(line => !line.startsWith('w3') && !line.endsWith(' a starts'))
  expect(order).toEqual(['w1 a ends', 'w1 c starts', 'w2 a ends', 'w2 c starts'])
  expect(services.alerts()).toEqual([])
})

test('a change continues if a replacement only becomes ready on its second start', async () => {
  const { host: services, supervisor: supervised } = await host(service('w1', 'a'), service('w2', 'a'))
  const at = { ip: '127.0.201.1', ready: { tcp: 3001 } }
  const listens = `net.createServer().listen(3001, '127.0.201.1'); setTimeout(process.exit, 60_000)`
  const once = `test -e ${directory}/once || { touch ${directory}/once; exit 1; }; exec "$0" -e "$1"`
  const flaky = service('w1', 'b', { command: ['sh', '-c', once, process.execPath, listens], ...at })
  services.applySpecs([flaky, service('w2', 'b')], {})
  const both = [
    { name: 'w1', state: 'ready', restarts: 1 },
    { name: 'w2', state: 'ready' },
  ]
  await vi.waitFor(() => expect(lines()).toContain('w2 b starts'), LONG_TIMEOUT)
  await vi.waitFor(() => expect(supervised.services()).toMatchObject(both), LONG_TIMEOUT)
})

test('an outdated service adopted from the previous agent is not replaced while a new service is not ready', async () => {
  const first = await host(service('w1', 'a'), service('w2', 'a'))
  await first.supervisor.detach()
  const { host: services, supervisor: supervised } = await host(broken('w1'), service('w2', 'b'))
  await vi.waitFor(() => expect(stateOf(supervised, 'w1')).toBe('quarantined'), LONG_TIMEOUT)
  await vi.waitFor(() => expect(services.alerts()).toHaveLength(1), LONG_TIMEOUT)
  expect([stateOf(supervised, 'w2'), lines().includes('w2 a ends')]).toEqual(['ready', false])
  services.applySpecs([service('w1', 'b'), service('w2', 'b')], {})
  await vi.waitFor(() => expect(lines()).toContain('w2 b starts'), LONG_TIMEOUT)
  expect(lines()).toEqual(expect.arrayContaining(['w1 b starts', 'w2 a ends']))
})

test('a service that was deleted from the configuration is drained for its configured time', async () => {
  const { host: services, supervisor: supervised } = await host(
    service('w1', 'a', { stop: { drain: '400ms' } }),
  )
  left = 1
  services.applySpecs([], {})
  await vi.waitFor(() => expect(supervised.services()).toEqual([]), LONG_TIMEOUT)
  expect(logged).toContain('stopping the service even though load balancers are still using it')
})

test('a new drain time also applies to the running process, which is not restarted', async () => {
  const { host: services, supervisor: supervised } = await host(
    service('w1', 'a', { stop: { drain: '400ms' } }),
  )
  left = 1
  services.applySpecs([service('w1', 'a', { stop: { drain: '60s' } })], {})
  services.applySpecs([], {})
  // The agent asks after 0, 250 and 750 ms.
  await vi.waitFor(() => expect(asked).toBeGreaterThan(2), LONG_TIMEOUT)
  expect([stateOf(supervised, 'w1'), lines()]).toEqual(['stopping', ['w1 a starts']])
})

test('a forced stop does not drain services', async () => {
  const { host: services, supervisor: supervised } = await host(
    service('w1', 'a', { stop: { drain: '10m' } }),
  )
  left = 1
  await services.stopAll({ drain: true, forceStop: AbortSignal.abort() })
  expect(stateOf(supervised, 'w1')).toBe('stopped')
})

test('a database stops only after the application has drained and the virtual IP has moved (O30)', async () => {
  const database = service('db', 'a', { pool: undefined, stop: { first: true } })
  const { host: services } = await host(service('w1', 'a'), database)
  left = 1
  let beforeDatabases: string[] = []
  const stopped = services.stopAll({
    drain: true,
    forceStop: NEVER,
    beforeDatabases: async () => void (beforeDatabases = lines().slice(2)),
  })
  await vi.waitFor(() => expect(asked).toBeGreaterThan(2), LONG_TIMEOUT)
  expect(lines().slice(2)).toEqual([])
  left = 0
  await stopped
  expect([beforeDatabases, lines().slice(2)]).toEqual([['w1 a ends'], ['w1 a ends', 'db a ends']])
})
