/**
 * In these tests, the load balancer lb-1 observes web-2, which is one of the hosts of the application
 * `shop`.
 */
import { expect, test } from 'vitest'
import {
  CLUSTER,
  codesOf,
  DOWN,
  member,
  type Otherwise,
  SERVER,
  service,
  withFacts,
} from '../../../../test/support/sample-facts.ts'
import { alertText } from '../../../base/tools/index.ts'
import { UnobservedAlerts } from '../report/unobserved.ts'
import { findAlerts } from './alerts.ts'
import type { ConditionFacts, Facts } from './facts.ts'

const IP = '10.0.0.7'
const CANNOT_ASK = {
  code: 'cannot-ask',
  purpose: 'state',
  node: 'web-2',
  problem: 'it is starting',
} as const
const DATA = { code: 'data-host-silent', application: 'shop', host: 'db', ip: IP, atMs: 1 } as const
const LEFT = { ...member({ status: 'left', endpoints: [] }), servers: [] }
const FAILED = (statusAgeMs: number) => ({ ...member({ status: 'failed', statusAgeMs }), servers: [] })

function factsWith(host: Partial<ConditionFacts> | undefined, changes: Otherwise): Facts {
  const usual = { name: 'web-2', ip: IP, status: 'alive', goneMs: 0, applications: ['shop'] }
  const conditions = host ? [{ ...usual, condition: 'stopping' as const, ...host }] : []
  const cluster = { ...CLUSTER, applications: ['shop'], conditions }
  return withFacts({ ...changes, searchTerm: undefined, cluster })
}

test.for<[string, Partial<ConditionFacts>, Otherwise, string[]]>([
  [
    'a stopping host does not alert about the services that it stopped (O31)',
    {},
    service({ state: 'stopped' }),
    ['exited info'],
  ],
  [
    'nobody is told to open ports for a host that is starting (O31)',
    { condition: 'starting' },
    { raised: [CANNOT_ASK] },
    ['cannot-ask info'],
  ],
  [
    'nobody is told to restore the data of a host that reboots (O31)',
    { status: 'left', goneMs: 60_000 },
    { ...LEFT, raised: [DATA] },
    ['data-host-silent info'],
  ],
  [
    'a host that stays down raises real alerts (O31)',
    { status: 'left', goneMs: 200_000 },
    { ...LEFT, raised: [DATA] },
    ['host-failed warning', 'data-host-silent warning'],
  ],
  [
    'a host without applications can stay down without an alert',
    { status: 'left', goneMs: 200_000, applications: [] },
    LEFT,
    [],
  ],
  [
    'a host that fails while it is stopping is reported as failed',
    { status: 'failed', goneMs: 1_000 },
    FAILED(1_000),
    ['host-failed warning'],
  ],
  [
    "another host's restart does not hide a failure",
    { name: 'web-3' },
    FAILED(1_000),
    ['host-failed warning'],
  ],
  [
    'a restart does not hide a lost volume',
    {},
    { raised: [{ code: 'volume-lost', application: 'shop', volume: 'data' }] },
    ['volume-lost warning'],
  ],
  [
    'a slow host raises a single warning, which says that it is overloaded (O33)',
    { condition: 'overloaded' },
    { silent: ['web-2'], raised: [CANNOT_ASK, { code: 'queries-unanswered' }] },
    ['overloaded warning', 'agent-silent info', 'cannot-ask info', 'queries-unanswered info'],
  ],
  [
    'overload does not hide a crash',
    { condition: 'overloaded' },
    service({ state: 'backoff' }),
    ['overloaded warning', 'crashed warning'],
  ],
  [
    'an overloaded load balancer still reports a host that has failed permanently',
    { name: 'lb-1', condition: 'overloaded' },
    FAILED(90_000),
    ['overloaded warning', 'host-failed warning'],
  ],
  [
    'an overloaded load balancer at once reports a failed host whose server is down (D2)',
    { name: 'lb-1', condition: 'overloaded' },
    { ...FAILED(1_000), servers: [DOWN] },
    ['overloaded warning', 'host-failed warning'],
  ],
  [
    'a host that was overloaded before it failed is reported at once if its server is gone (D2)',
    { condition: 'overloaded', status: 'failed', goneMs: 1_000 },
    FAILED(1_000),
    ['overloaded warning', 'host-failed warning'],
  ],
  [
    'overload explains a failed agent whose server still passes its health check',
    { name: 'lb-1', condition: 'overloaded' },
    { ...FAILED(1_000), servers: [SERVER] },
    ['overloaded warning', 'agent-silent info'],
  ],
  [
    'overload explains a recent failure that no health check can confirm',
    { name: 'lb-1', condition: 'overloaded' },
    { ...member({ status: 'failed', statusAgeMs: 1_000, tags: {}, endpoints: [] }), servers: [] },
    ['overloaded warning', 'host-failed info'],
  ],
])('%s', ([, host, changes, codes]) => {
  expect(codesOf(findAlerts(factsWith(host, changes)))).toEqual(codes)
})

test('requests that fail during a restart still raise an alert, but the advice is to wait (O31)', () => {
  const fail = {
    code: 'requests-fail',
    pool: 'shop_web',
    requests: 9,
    failed: 9,
    isWidespread: true,
    cause: undefined,
  } as const
  const [alert] = findAlerts(factsWith({}, { raised: [fail] }))
  expect(alert?.severity).toBe('critical')
  expect(alert && alertText(alert)).toMatch(/web-2 is restarting.*Wait/)
})

test.for([
  [2_000, 20_000, 'crashed warning'],
  [2_000, 40_000, 'crashed info'],
  [240_000, 300_000, 'crashed warning'],
] as const)(
  'after crashes %i ms apart and then %i ms without a crash, the alert is "%s" (O32)',
  ([ranMs, stateAgeMs, code]) => {
    const crashed = service({ restarts: 2, ranMs, stateAgeMs, failure: 'exit status 1' })
    expect(codesOf(findAlerts(factsWith(undefined, crashed)))).toEqual([code])
  },
)

test("a host's alerts are not resolved while that host is gone (O33)", () => {
  const unobserved = new UnobservedAlerts()
  const crashing = factsWith(undefined, service({ state: 'backoff' }))
  unobserved.update(findAlerts(crashing), crashing)
  unobserved.update([], { ...crashing, cluster: { ...CLUSTER, failed: ['web-2'] } })
  expect(unobserved.ids).toEqual(['fault app web-2'])
  unobserved.update([], crashing)
  expect(unobserved.ids).toEqual([])
})
