import { expect, test } from 'vitest'
import {
  alertWith,
  CLUSTER,
  codesOf,
  DOWN,
  linesOf,
  MEMBER,
  type Otherwise,
  POOL,
  SERVER,
  SERVICE,
  withFacts,
} from '../../../../test/support/sample-facts.ts'
import { alertText, MISSING } from '../../../base/tools/index.ts'
import {
  emptyLocalReplicas,
  type Peer,
  type LocalReplicas,
} from '../../../cluster/tags/local-replicas.ts'
import type { Demand } from '../../../replicas/autoscaler/index.ts'
import { listReplicas } from '../../../replicas/autoscaler/replicas.ts'
import { findAlerts } from './alerts.ts'
import { buildWhyResult } from './states.ts'
import { recordTags } from '../../../../test/simulator/record-tags.ts'

const LOCAL = emptyLocalReplicas({ min: 3, max: 12, pool: 'web', desired: 5, capacity: 1 })
const DEMAND: Demand = {
  pool: 'web',
  service: 'web',
  min: 3,
  max: 12,
  wanted: 5,
  need: 4.56,
  ready: 5,
  requestsPerSecond: 140.2,
  reason: { code: 'traffic' },
  alerts: [],
}

interface Cluster {
  readonly a?: Partial<LocalReplicas>
  readonly b?: Partial<LocalReplicas> & { readonly status?: 'failed' }
  readonly both?: Partial<LocalReplicas>
  /** Null means that no load balancer is alive. */
  readonly demand?: Partial<Demand> | null
  readonly override?: number
  readonly facts?: Otherwise
}

/**
 * Returns the facts for `muster why web` on lb-1. By default, host `a` runs three replicas and host `b`
 * runs two.
 */
function factsOf(cluster: Cluster) {
  const demands = cluster.demand === null ? [] : [{ ...DEMAND, ...cluster.demand }]
  const host = (name: string, local: LocalReplicas, status: Peer['status'] = 'alive') => ({
    name,
    status,
    locals: new Map([['web', local]]),
    balancer: undefined,
    tags: recordTags({ pools: { web: '' }, replicas: { web: local } }),
  })
  const hosts = [
    host('a', { ...LOCAL, serving: 3, ...cluster.both, ...cluster.a }),
    host('b', { ...LOCAL, serving: 2, ...cluster.both, ...cluster.b }, cluster.b?.status),
  ]
  const balancers = demands.map(({ wanted }): Peer => {
    const balancer = { wanted: new Map([['web', wanted]]), isDown: () => false }
    return { name: 'lb-1', status: 'alive', locals: new Map(), balancer }
  })
  return withFacts({
    searchTerm: 'web',
    members: hosts.map(({ name, status, tags }) => ({ ...MEMBER, name, status, tags, endpoints: [] })),
    servers: [],
    cluster: { ...CLUSTER, balancers: balancers.map(({ name }) => name) },
    scaled: listReplicas({
      members: [...hosts, ...balancers],
      demands,
      overrideOf: () => cluster.override,
      detailOf: () => 'its own words',
    }),
    ...cluster.facts,
  })
}

const doctorOn = (cluster: Cluster) => findAlerts({ ...factsOf(cluster), searchTerm: undefined })
const without = (unschedulable: LocalReplicas['unschedulable']) => ({ capacity: 0, unschedulable })
const EMPTY_POOL = { pools: [{ ...POOL, ready: 0, servers: 0 }] }
const ASLEEP = { min: 0, wanted: 0, reason: { code: 'asleep' } } as const

test.each<[Cluster, string]>([
  [{}, 'web: 5 replicas (3 to 12). 140 requests/s would need 4.6 replicas.'],
  [
    { b: { serving: 0, starting: 2 } },
    'web: 5 replicas (3 to 12), 3 serving, 2 starting. 140 requests/s would need 4.6 replicas.',
  ],
  [{ both: { min: 5, max: 5 } }, 'web: 5 replicas. The replica count is fixed.'],
  [
    { override: 20 },
    'web: 20 replicas (3 to 12), 5 serving. Set manually. To undo: muster scale web --auto.',
  ],
  [
    {
      demand: {
        need: 0,
        requestsPerSecond: 0,
        reason: { code: 'earlier-peak', agoMs: 60_000, fallsInMs: 540_000 },
      },
    },
    'web: 5 replicas (3 to 12). There are no requests. More replicas were needed 1 m ago; scaling down in 9 m.',
  ],
  [
    { demand: null },
    'web: 5 replicas (3 to 12). No load balancer is measuring its traffic, so the replica count stays the same.',
  ],
  [
    { both: { min: 0, serving: 0 }, demand: ASLEEP, facts: EMPTY_POOL },
    'web: 0 replicas (0 to 12). There were no recent requests; the next request starts a replica.',
  ],
])('muster why says how many replicas there are, and why: %#', (cluster, sentence) => {
  expect(linesOf(factsOf(cluster))[0]).toBe(sentence)
})

test.each<[string, Cluster, string]>([
  ['at-max', { demand: { alerts: ['at-max'] } }, 'requests are queuing. Raise services.web.scale.max'],
  [
    'needs-concurrency',
    { demand: { alerts: ['needs-concurrency'] } },
    'Add `concurrency: N` to services.web.scale',
  ],
  ['replicas-no-help', { demand: { alerts: ['no-help'] } }, 'the replica count stays at 5'],
  ['hosts-busy', { demand: { alerts: ['hosts-busy'] } }, 'Add a host'],
  [
    'too-few-replicas',
    { a: without('full'), b: { serving: 0, ...without('no-memory') } },
    'web has 3 of 5 replicas: no more replicas can start on a (at its limit), b (not enough memory). Add a host, or free some memory',
  ],
  [
    'no-image',
    { b: without('no-image') },
    'b cannot get the image of web, so no replica can start there: its own words',
  ],
  ['starts-fail', { b: without('starts-fail') }, 'replicas of web keep failing on b: its own words'],
  ['starts-fail', { both: without('starts-fail') }, 'keep failing on every host'],
  [
    'scale-differs',
    { b: { min: 4, max: 6 } },
    '(3 to 12 on a; 4 to 6 on b). The highest limits apply: 4 to 12',
  ],
  [
    'no-other-place',
    { a: without('full'), b: { isDrained: true } },
    'no other host can run web, so its replicas stay on b despite the drain',
  ],
  ['missed-deploy', { b: { isOutdated: true } }, 'b missed a deploy of web'],
  ['number-stays', { demand: null }, 'no load balancer is alive, so web stays at 5 replicas'],
  ['scale-overridden', { override: 5 }, 'To undo: muster scale web --auto'],
  ['host-failed', { b: { status: 'failed' } }, 'without it, web has 3 of 5 replicas'],
  [
    'host-failed',
    {
      a: { serving: 5 },
      b: { status: 'failed' },
      facts: {
        servers: ['b:1', 'b:2'].map(name => ({ ...DOWN, name, address: `10.0.0.7${name.slice(1)}` })),
      },
    },
    'b failed 9 s ago (its agent or host is not responding); other hosts have replaced it: web has 5 of 5 replicas',
  ],
])('muster doctor shows the single alert %s, which explains the problem', (code, cluster, words) => {
  const alerts = doctorOn(cluster)
  expect(alerts.map(({ code, labels }) => labels.reason ?? code)).toEqual([code])
  expect(alerts.map(alertText)[0]).toContain(words)
  expect(alerts.map(alert => alert.summary + alertText(alert)).join()).not.toContain(MISSING)
})

const STARTING = { ...SERVICE, node: 'b', name: 'web.2', state: 'starting', stateAgeMs: 40_000 }

test.each<[string, Cluster]>([
  ['a host runs no replica', { a: { serving: 5 }, b: { serving: 0 } }],
  ['a replica starts slowly', { b: { serving: 0, starting: 2 }, facts: { services: [STARTING] } }],
  [
    'the load balancer is putting a new replica into rotation',
    {
      b: { serving: 1, starting: 1 },
      facts: { servers: [{ ...SERVER, name: 'b', state: 'entering' }] },
    },
  ],
  ['a drained host is waiting for its replacement replicas', { b: { isDrained: true } }],
  [
    'the only host with capacity is still pulling its image',
    { a: without('full'), b: { serving: 0, capacity: 0 } },
  ],
  ['all hosts are full, but no replica is missing', { both: without('full') }],
  ['the pool is scaled to zero', { both: { min: 0, serving: 0 }, demand: ASLEEP, facts: EMPTY_POOL }],
  [
    'the pool is scaling up from zero',
    {
      both: { min: 0, serving: 0 },
      b: { starting: 1 },
      demand: { min: 0, wanted: 1 },
      facts: EMPTY_POOL,
    },
  ],
])('no alert is raised if %s', (_, cluster) => {
  expect(doctorOn(cluster)).toEqual([])
  expect(buildWhyResult(factsOf(cluster)).alerts).toEqual([])
})

test('a pool with min: 0 is not treated as asleep if its replica crashes', () => {
  const crashed = { ...STARTING, state: 'backoff', reason: 'exit status 1' }
  const waking = { both: { min: 0, serving: 0 }, demand: { min: 0, wanted: 1 } }
  expect(codesOf(doctorOn({ ...waking, facts: { ...EMPTY_POOL, services: [crashed] } }))).toEqual([
    'pool-empty critical',
    'crashed warning',
  ])
})

test('a lost host does not count as replaced if it also served a pool without `scale`', () => {
  const servers = [{ ...DOWN, name: 'b:1', address: '10.0.0.7:1' }]
  const facts = factsOf({ a: { serving: 5 }, b: { status: 'failed' }, facts: { servers } })
  const tags = recordTags({ pools: { web: '', blog: '3000' }, replicas: { web: LOCAL } })
  const members = facts.members.map(host => ({ ...host, tags }))
  const pools = [POOL, { ...POOL, name: 'blog', ready: 0 }]
  expect(
    findAlerts({ ...facts, members, pools, searchTerm: undefined })
      .map(alertText)
      .join(),
  ).toContain('without it, web has 5 of 5 replicas and pool blog has 0 servers left')
})

test.each([
  ['with scale', { 'pool.web': '3000', 'pool.blog': '3001' }, {}],
  ['without scale', { 'pool.shop': '3000', 'pool.blog': '3001' }, { scaled: [] }],
])(
  'muster doctor reports a failed host with two applications once, and says how to remove it: %s',
  (_, tags, more) => {
    const pools = Object.keys(tags).map(tag => tag.slice('pool.'.length))
    const alerts = doctorOn({
      b: { status: 'failed' },
      facts: {
        members: [{ ...MEMBER, name: 'b', status: 'failed', tags, endpoints: [] }],
        servers: pools.map(pool => ({ ...DOWN, pool, name: 'b', state: 'maint', why: 'failed-down' })),
        cluster: { ...CLUSTER, balancers: ['lb-1'], failed: ['b'] },
        ...more,
      },
    })
    expect(alerts).toMatchObject([{ code: 'host-failed', labels: { pools } }])
    expect(alerts.map(alertText)[0]).toContain('If it does not come back: muster force-leave b')
  },
)

test('muster doctor reports a missed deploy exactly once, whether or not the host reports it too', () => {
  const facts = { ...factsOf({ b: { isOutdated: true } }), searchTerm: undefined }
  const scaled = facts.scaled.map(replicas => ({ ...replicas, name: 'shop_web' }))
  const labels = { subject: 'b', pools: [], applications: ['shop'] }
  const report = alertWith('b', { code: 'release-outdated', labels })
  expect(findAlerts({ ...facts, scaled })).toMatchObject([{ labels: { reason: 'missed-deploy' } }])
  expect(findAlerts({ ...facts, scaled, reported: [report] })).toEqual([report])
})

test('a worker that is about to start for the first time has no alert', () => {
  const severityAfter = (stateAgeMs: number) => {
    const worker = { ...SERVICE, name: 'jobs', pool: undefined, state: 'stopped', stateAgeMs }
    return doctorOn({ facts: { services: [worker] } })[0]?.severity
  }
  expect([severityAfter(100), severityAfter(60_000)]).toEqual([undefined, 'warning'])
})
