import { expect, test } from 'vitest'
import {
  type Act,
  EDITS,
  type Edit,
  type History,
  type HostState,
  type Ledger,
  type Request,
  STORES,
} from './history.ts'
import { judge } from './judge.ts'

const REQUEST: Request = {
  id: 'r1',
  application: 'shop',
  method: 'POST',
  openedMs: 60_000,
  startMs: 60_000,
  endMs: 64_000,
  balancer: 'lb-1',
  result: 200,
}
const RUN = { id: 'r1', host: 'web-1', pid: 7, version: '1' }
const REPLICA = { application: 'shop', service: 'web', version: '1' }
const LB: HostState = {
  name: 'lb-1',
  holdsAddress: true,
  replicas: [],
  doctor: undefined,
  inventory: ['haproxy'],
}
const WEB = { ...LB, name: 'web-1', holdsAddress: false, replicas: [REPLICA] }
const HOSTS = [LB, WEB, { ...WEB, name: 'web-2' }]
const DEPLOY: Act = {
  kind: 'deploy',
  hosts: [],
  application: 'shop',
  version: '1',
  startMs: 0,
  endMs: 1,
  status: 0,
}
const UPGRADE: Act = { ...DEPLOY, kind: 'upgrade' }
/** The minimum that the judge requires of a soak: one successful deploy and one successful upgrade. */
const WORK = [DEPLOY, UPGRADE]
const usageOf = (...sizes: number[]) =>
  HOSTS.flatMap(({ name }) =>
    sizes.map(memoryMib => ({ host: name, memoryMib, descriptors: 30, diskMib: 1 })),
  )
const EDIT: Edit = { kind: 'rename-database', startMs: 0, endMs: 1, status: 0, refusals: [] }
const ROWS = Array.from({ length: 1_200 }, (_, index) => index)
/** A ledger with enough writes and edits for a soak of 20 minutes. */
const LEDGER: Ledger = {
  writes: STORES.flatMap(store =>
    ROWS.map(number => ({ store, number, atMs: 60_050, isConfirmed: true })),
  ),
  edits: EDITS.map(kind => ({
    ...EDIT,
    kind,
    ...(kind === 'damaging-image' && { status: 1, hasDamaged: true }),
  })),
  rows: { postgres: ROWS, sqlite: ROWS, files: ROWS },
}
const GOOD: History = {
  minutes: 0.002,
  balancers: ['lb-1'],
  services: [{ ...REPLICA, replicas: 2 }],
  requests: [REQUEST],
  executions: [RUN],
  logs: ['service', 'access'].map(dataset => ({
    atMs: 0,
    host: 'web-1',
    dataset,
    id: 'r1',
    server: undefined,
  })),
  acts: WORK,
  ledger: LEDGER,
  moves: [],
  statuses: [],
  usage: usageOf(70, 90, 90),
  before: HOSTS,
  after: HOSTS,
}

const failure = (request: Partial<Request>, fault: Partial<Act> = {}): Partial<History> => ({
  requests: [
    { ...REQUEST, result: 502, ...request },
    { ...REQUEST, startMs: 80_000, endMs: 80_100 },
  ],
  acts: [...WORK, { kind: 'power-loss', hosts: ['web-1'], startMs: 60_050, endMs: 90_000, ...fault }],
})
/**
 * Returns a history in which a deploy runs from second 100 to 130 and fails. By default, the fault
 * lasts from second 60 to 110.
 */
const failedDeploy = (fault: Partial<Act>, skipped: string[] = []): Partial<History> => ({
  acts: [
    ...WORK,
    { kind: 'power-loss', hosts: ['web-1'], startMs: 60_000, endMs: 110_000, ...fault },
    { ...DEPLOY, version: '2', hosts: skipped, startMs: 100_000, endMs: 130_000, status: 1 },
  ],
})
const ending = (...changes: Partial<HostState>[]) => ({
  after: HOSTS.map((host, index) => ({ ...host, ...changes[index] })),
})

/**
 * Returns a history in which clients send requests throughout minutes 1 to 3, and the scheduled service
 * starts at the given seconds.
 */
const runsAt = (...seconds: number[]): Partial<History> => ({
  monotonicZeroMs: 0,
  requests: [REQUEST, { ...REQUEST, method: 'GET', startMs: 270_000 }],
  executions: [RUN, ...seconds.map(second => ({ ...RUN, id: 'tick', monotonicMs: second * 1_000 }))],
})
const SPLIT: Act = { kind: 'split', hosts: ['web-1'], startMs: 110_000, endMs: 140_000 }

const THAW = {
  ...failure(
    { result: 'ECONNRESET' },
    { kind: 'freeze', hosts: ['lb-2'], startMs: 40_000, endMs: 64_000 },
  ),
  balancers: ['lb-1', 'lb-2'],
}

test.each<[string, Partial<History>]>([
  ['one job run per minute', runsAt(60, 125, 180)],
  [
    'a job run on each side of a network partition',
    { ...runsAt(60, 120, 125, 180), acts: [...WORK, SPLIT] },
  ],
  ['a soak without faults', {}],
  ['a failed deploy to a host without power', failedDeploy({})],
  ['a failed deploy to a full disk', failedDeploy({ kind: 'full-disk' })],
  ['a POST that was in flight during a power loss', failure({})],
  ['a 504 from a frozen host', failure({ method: 'GET', result: 504 }, { kind: 'freeze' })],
  [
    'a broken connection to a load balancer without power',
    failure({ result: 'ECONNRESET' }, { hosts: ['lb-1'] }),
  ],
  [
    'a broken connection when an unfrozen standby takes the virtual IP',
    { ...THAW, moves: [{ atMs: 64_000, balancer: 'lb-2' }] },
  ],
])('the judge accepts %s', (_, change) => {
  expect(judge({ ...GOOD, ...change }).violations).toEqual([])
})

test.each<[string, Partial<History>, string]>([
  ['a GET that fails during a power loss', failure({ method: 'GET' }), 'lost'],
  [
    'a failure on a different host from the one with the fault',
    failure({}, { hosts: ['web-2'] }),
    'lost',
  ],
  ['a failure long after the power loss', failure({}, { startMs: 10_000 }), 'lost'],
  ['a broken connection when a host is unfrozen but the virtual IP does not move', THAW, 'lost'],
  ['a broken connection to a healthy load balancer', failure({ result: 'ECONNRESET' }), 'lost'],
  [
    'a 503 from a load balancer that was partitioned long ago',
    failure({ result: 503 }, { kind: 'split', hosts: ['lb-1'], startMs: 40_000 }),
    'lost',
  ],
  ['a POST that ran twice', { executions: [RUN, RUN] }, 'twice'],
  [
    'the status `ok` after five failed requests',
    {
      ...failure({}),
      requests: Array(5).fill({ ...REQUEST, result: 502 }),
      statuses: [{ atMs: 75_000, balancer: 'lb-1', status: 'ok' }],
    },
    'status was ok',
  ],
  ['a missing log line', { logs: GOOD.logs.slice(1) }, 'missing'],
  ['two holders of the virtual IP', ending({}, { holdsAddress: true }), '2 holders'],
  [
    'two versions running at the end',
    ending({}, { replicas: [{ ...REPLICA, version: '2' }] }),
    'runs 2 and 1',
  ],
  ['a deploy that changed nothing', { acts: [...WORK, { ...DEPLOY, version: '2' }] }, 'runs 1'],
  ['unevenly spread replicas', ending({}, { replicas: [] }, { replicas: [REPLICA, REPLICA] }), '0+2'],
  ['an alert that remains at the end', ending({ doctor: 'the disk is full' }), 'doctor'],
  ['a leftover process', ending({ inventory: ['haproxy', 'haproxy'] }), 'left over'],
  ['a minute without a job run', { ...runsAt(60, 180), acts: [...WORK, SPLIT] }, 'not one run'],
  ['two job runs in one minute without a fault', runsAt(60, 120, 125, 180), 'not one run'],
  [
    'three failovers during one network partition',
    {
      ...runsAt(60, 120, 180),
      acts: [...WORK, SPLIT],
      moves: [115_000, 120_000, 125_000].map(atMs => ({ atMs, balancer: 'lb-1' })),
    },
    'back and forth',
  ],
  ['a history without requests', { requests: [] }, 'too few good requests'],
  ['one request in a whole minute', { minutes: 1 }, 'too few good requests'],
  ['a history without an upgrade', { acts: [DEPLOY, { ...DEPLOY }] }, 'too few good upgrades'],
  [
    'a deploy that fails because of packet loss',
    failedDeploy({ kind: 'packet-loss' }),
    'without a fault',
  ],
  [
    'a deploy that fails because an old replica hangs',
    failedDeploy({ kind: 'hang', pid: 7 }),
    'without a fault',
  ],
  [
    'a deploy that fails because of a host that it skips',
    failedDeploy({}, ['web-1']),
    'without a fault',
  ],
  ['a deploy that fails 20 s after a fault', failedDeploy({ endMs: 80_000 }), 'without a fault'],
  [
    'a 500 from a good version during its deploy',
    failure({ result: 500 }, { ...DEPLOY, endMs: 90_000 }),
    'lost',
  ],
  [
    'more failed POSTs than one power loss can explain',
    {
      ...failure({}),
      requests: [REQUEST, ...Array(4).fill({ ...REQUEST, startMs: 61_000, result: 502 })],
    },
    'over its budget: POST open on a failed server, 4 of 1',
  ],
  [
    'a log line that went missing long before the disk was full',
    {
      acts: [...WORK, { ...SPLIT, kind: 'full-disk' }],
      logs: [
        ...GOOD.logs.slice(1),
        { atMs: 150_000, host: 'web-1', dataset: 'gap', id: undefined, server: undefined },
      ],
    },
    'missing',
  ],
  ['a resource leak', { usage: usageOf(70, 100, 130) }, 'not flat'],
])('the judge refuses %s', (_, change, words) => {
  expect(judge({ ...GOOD, ...change }).violations[0]).toContain(words)
})

test.for([
  ['its clock jumps', 'web-1', 'dropped', 0],
  ["another host's clock jumps", 'web-2', 'dropped', 1],
  ['its clock jumps, but it reports no drop', 'web-1', 'agent', 1],
] as const)(
  'a missing log line is excused only if its host reported a drop after its own clock jumped two hours: %s',
  ([, host, dataset, count]) => {
    const { violations } = judge({
      ...GOOD,
      acts: [...WORK, { kind: 'clock-jump', hosts: [host], startMs: 55_000, endMs: 70_000 }],
      logs: [
        ...GOOD.logs.slice(1),
        { atMs: 7_265_000, host: 'web-1', dataset, id: undefined, server: undefined },
      ],
    })
    expect(violations).toHaveLength(count)
  },
)

test('the judge refuses a soak in which every later deploy fails, even if each one was hit by a fault', () => {
  const later = [2, 3, 4, 5, 6, 7, 8].flatMap((number): Act[] => {
    const span = { startMs: number * 120_000, endMs: number * 120_000 + 30_000 }
    return [
      { ...SPLIT, ...span },
      { ...DEPLOY, ...span, version: String(number), status: 1 },
    ]
  })
  const requests = Array(24_000).fill(REQUEST)
  expect(judge({ ...GOOD, minutes: 20, requests, acts: [DEPLOY, ...later] }).violations).toEqual([
    'an excuse is over its budget: command hit by a fault, 7 of 4',
    'too few good deploys: 0 of at least 3',
    'too few good upgrades: 0 of at least 1',
  ])
})

const withRows = (rows: Ledger['rows']) => ({ rows: { ...LEDGER.rows, ...rows } })
const withEdit = (kind: Edit['kind'], change: Partial<Edit>) => ({
  edits: LEDGER.edits.map(edit => (edit.kind === kind ? { ...edit, ...change } : edit)),
})
const REFUSED = { status: 2, refusals: ['volume-left'] }

/**
 * Returns the violations of a 20-minute soak with this change to its ledger. Every write happens at the
 * moment when the host with the data loses power.
 */
function violationsOf(change: Partial<Ledger>): string[] {
  const acts = [...(failure({}).acts ?? []), { ...DEPLOY }, { ...DEPLOY }]
  const requests = Array(12_000).fill(REQUEST)
  return judge({ ...GOOD, minutes: 20, requests, acts, ledger: { ...LEDGER, ...change } }).violations
}

test.each<[string, Partial<Ledger>]>([
  ['a refused edit', withEdit('rename-volume', REFUSED)],
  [
    'a missing row whose write was never confirmed',
    { writes: [...LEDGER.writes, { store: 'files', number: 5_000, atMs: 0, isConfirmed: false }] },
  ],
])('the judge accepts a ledger with %s', (_, change) => {
  expect(violationsOf(change)).toEqual([])
})

test.each<[string, Partial<Ledger>, string]>([
  ['a row that PostgreSQL has lost', withRows({ postgres: ROWS.slice(1) }), 'lost: 0 in postgres'],
  ['a row that SQLite has lost', withRows({ sqlite: ROWS.slice(0, -1) }), 'lost: 1199 in sqlite'],
  [
    'a different row in place of a lost one',
    withRows({ files: ROWS.with(7, 5_000) }),
    'lost: 7 in files',
  ],
  ['a duplicated row', withRows({ files: [...ROWS, 7] }), 'twice'],
  ['stores that were never read', { rows: undefined }, 'not read'],
  [
    'a store that was always down',
    { writes: LEDGER.writes.map(write => ({ ...write, isConfirmed: write.store !== 'sqlite' })) },
    'too few confirmed rows in sqlite',
  ],
  [
    'only refused edits',
    { edits: LEDGER.edits.map(edit => ({ ...edit, ...REFUSED })) },
    'too few complete edits',
  ],
  [
    'an edit that was only stopped by a full disk',
    withEdit('rename-path', { status: 2, refusals: ['disk-full'] }),
    'never run: rename-path',
  ],
  ['a damaging image that never ran', withEdit('damaging-image', { hasDamaged: false }), 'never run'],
  ['a damaging image whose deploy succeeded', withEdit('damaging-image', { status: 0 }), 'accepted'],
])('the judge refuses a ledger with %s', (_, change, words) => {
  expect(violationsOf(change)).toEqual([expect.stringContaining(words)])
})

test.for([
  ['ok', 'shop', 95_000, 1],
  ['ok', 'shop', 90_000, 0],
  ['ok', 'blog', 95_000, 0],
  ['outage', 'shop', 95_000, 0],
] as const)(
  "after shop's last good response at 64 s, the status %s for %s at %i ms counts as %i violations",
  ([status, application, atMs, count]) => {
    const requests = [REQUEST, { ...REQUEST, startMs: 80_000, endMs: 85_000, result: 'ETIMEDOUT' }]
    const { violations } = judge({
      ...GOOD,
      requests,
      statuses: [{ atMs, balancer: 'laptop', application, status }],
    })
    expect(violations.filter(text => text.includes('ok in an outage'))).toHaveLength(count)
  },
)

test.for([
  [504, 64_001, 0],
  [504, 64_500, 1],
  [200, 64_001, 1],
] as const)(
  'a 503 during a clock jump, next to a %i response at %i ms, counts as %i lost requests',
  ([result, endMs, lost]) => {
    const { violations } = judge({
      ...GOOD,
      requests: [
        { ...REQUEST, result, endMs },
        { ...REQUEST, id: 'r2', result: 503 },
      ],
      acts: [...WORK, { kind: 'clock-jump', hosts: ['lb-1'], startMs: 63_900, endMs: 90_000 }],
    })
    expect(violations.filter(text => text.includes('r2 by lb-1 got 503'))).toHaveLength(lost)
  },
)
