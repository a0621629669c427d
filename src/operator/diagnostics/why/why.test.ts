import { expect, test } from 'vitest'
import { silentLog } from '../../../base/tools/index.ts'
import type { BalancerStatus } from '../../../balancer/haproxy/index.ts'
import type { SerfMember } from '../../../gossip/serf/index.ts'
import { findLoggedError } from '../../../host/supervisor/failure.ts'
import type { ServiceStatus } from '../../../host/supervisor/index.ts'
import { VirtualClock } from '../../../../test/support/index.ts'
import { buildEvidence } from './evidence.ts'
import { OtherAgents } from './other-agents.ts'
import { buildQuickReport, buildWhyReport } from './why.ts'
import type { Sources } from './sources.ts'
import { SERVER, withFacts, withRandomSentences } from '../../../../test/support/sample-facts.ts'

const member = (name: string, ip: string, tags: Record<string, string>) =>
  ({ name, ip, port: 7946, tags, status: 'alive', goneAtMs: 0 }) as unknown as SerfMember

const LB = member('lb-1', '10.0.0.1', { role: 'balancer', 'pool.web': '3000' })
const APP = {
  name: 'app',
  state: 'ready',
  since: 0,
  restarts: 0,
  pid: undefined,
  reason: undefined,
  lastLines: [],
  spec: { env: {}, ready: {} },
  endpoint: { pool: 'web', port: 3000 },
} as unknown as ServiceStatus
const STATUS = {
  haproxy: { version: '2.6.12', state: 'ready' },
  reloads: 0,
  drifts: [],
  detections: [],
  missingSettings: [],
  pools: [
    {
      name: 'web',
      retries: 0,
      waiting: 0,
      holdMs: 0,
      expects: undefined,
      staticServers: [],
      servers: [
        {
          name: 'lb-1',
          ip: '10.0.0.1',
          port: 3000,
          weight: 1,
          slot: 'slot1',
          state: 'ready',
          liveness: 'alive',
          reason: { code: 'announced' },
        },
      ],
    },
  ],
} as unknown as BalancerStatus

/**
 * Returns the sources of facts for the load balancer lb-1, which also runs the service `app` in the
 * pool `web`.
 */
function sources(...others: SerfMember[]): Sources {
  const clock = new VirtualClock()
  const serf = {
    local: () => LB,
    members: () => [LB, ...others],
    alerts: () => [],
    state: () => 'alive',
  }
  const peers = {
    canAsk: () => true,
    askEach: async () => ({ responses: new Map(), failures: new Map() }),
  }
  return {
    clock,
    log: silentLog,
    overview: { listKnownReplicas: () => [], fetchReplicas: async () => [] },
    hasJoinList: false,
    services: () => [APP],
    raised: () => [],
    reported: () => [],
    ownSinks: () => [],
    undeployed: () => [],
    schedules: () => [],
    sinceOf: () => undefined,
    serf: serf as never,
    eventLog: { read: async () => ({ records: [] }) as never, problem: undefined },
    others: new OtherAgents({ serf: serf as never, clock, peers }),
    drains: async () => [],
    containers: () => [],
    balancer: {
      status: () => STATUS,
      settings: () => ({ pools: [], frontends: {} }) as never,
      providers: () => [],
      poolTitles: () => new Map(),
      unusedPools: () => [],
      serverStatistics: async () => [],
      balancer: {} as never,
      metrics: { serverSeries: () => undefined, backupServers: () => [] } as never,
      drains: { active: () => [] } as never,
    },
    certificates: () => [],
    sinks: () => [],
    keyAlerts: () => [],
    slowChecks: async () => [],
    addresses: () => [],
    askForAddresses: async () => [],
    fileProblem: async () => undefined,
  }
}

test("failing requests are attributed to their service, and the alert quotes the service's log (O41)", async () => {
  const cause = { code: 'error-response', pool: 'web', requests: ['GET /'], tookMs: 5 } as const
  const failing = {
    code: 'requests-fail',
    pool: 'web',
    requests: 20,
    failed: 20,
    isWidespread: true,
    cause,
  } as const
  const lines = [
    'Error: connect ECONNREFUSED 10.0.0.31:5432',
    '    at connect (net.js:1:1)',
    'GET / 500',
  ]
  const app = {
    ...APP,
    spec: { env: {}, port: 3000, ready: { http: '/up' } },
    findLoggedError: () => findLoggedError(lines),
  } as unknown as ServiceStatus
  const own = await buildWhyReport(
    { ...sources(), services: () => [app], raised: () => [failing] },
    'app',
  )
  expect(own.alerts).toMatchObject([
    { code: 'requests-fail', description: expect.stringContaining('ECONNREFUSED 10.0.0.31:5432') },
  ])
  // A standby load balancer sees no requests itself.
  const standby = await buildWhyReport({ ...sources(), reported: () => own.alerts }, 'app')
  expect(standby.alerts).toMatchObject([{ code: 'requests-fail' }])
})

test('muster why finds a service that runs on the load balancer itself, and says that it is in rotation', async () => {
  expect(await buildWhyReport(sources(), 'app')).toMatchObject({
    alerts: [],
    states: [expect.stringContaining('is in rotation')],
  })
})

test('muster why, doctor and status show the same alerts for an unknown pool and for a service that is not ready', async () => {
  const cluster = [
    member('shop-1', '10.0.0.3', { 'pool.shop': '3000' }),
    member('web-2', '10.0.0.2', { 'pool.web': '' }),
  ]
  const codes = ['no-route', 'not-ready']
  const inStatus = async () =>
    (await buildQuickReport(sources(...cluster))).alerts.map(({ code }) => code)
  const inWhy = async () =>
    (await buildWhyReport(sources(...cluster), undefined)).alerts.map(({ code }) => code)
  expect([await inStatus(), await inWhy()]).toEqual([codes, codes])
  expect(await withRandomSentences(async () => [await inStatus(), await inWhy()])).toEqual([
    codes,
    codes,
  ])
})

test.each([
  ['a load balancer', sources()],
  ['a host that is not a load balancer', { ...sources(), balancer: undefined }],
])('the status of %s stops showing a configuration error once the files are fixed', async (_, host) => {
  let raised: ReturnType<Sources['raised']> = [{ code: 'config-invalid', message: 'a typo' }]
  const fileProblem = async () => {
    raised = [] // as `ConfigManager` does when the files match the active configuration
    return undefined
  }
  const { alerts } = await buildQuickReport({ ...host, raised: () => raised, fileProblem })
  expect(alerts.map(({ code }) => code)).not.toContain('config-invalid')
})

test('muster status lists a member whose service is not ready as a server that is down', async () => {
  const { missing } = await buildQuickReport(sources(member('web-2', '10.0.0.2', { 'pool.web': '' })))
  const server = { name: 'web-2', address: '-', state: 'down', reason: 'its service is not ready' }
  expect(missing).toEqual([{ pool: 'web', server }])
})

test("the evidence shows a server's response on one line", () => {
  const probe = {
    request: 'GET /',
    problem: 'answered 500',
    code: 500,
    body: 'health\r\nbad\n',
    tookMs: 1,
  }
  const evidence = buildEvidence(withFacts({ servers: [{ ...SERVER, probe }] }), false)
  expect(evidence.find(({ from }) => from === 'readiness')?.facts['body']).toBe('health bad')
})

test('the evidence omits per-server details for a healthy host, but shows a single server once per load balancer', () => {
  const pages = (other: Partial<typeof SERVER>, isWell: boolean) =>
    buildEvidence(withFacts({ servers: [SERVER, { ...SERVER, ...other }] }), isWell).filter(
      ({ from }) => from === 'haproxy',
    )
  expect(pages({ address: '10.0.0.7:3001' }, true)).toHaveLength(0)
  expect(pages({ address: '10.0.0.7:3001' }, false)).toHaveLength(2)
  expect(pages({ balancer: 'lb-2' }, true)).toHaveLength(2)
})
