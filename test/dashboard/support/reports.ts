/** Hand-written states of a site, which a real cluster shows only with much effort. */
import type {
  ReportPool,
  HealthReport,
  ReportServer,
  ScaleReport,
} from '../../../src/cluster/api/index.ts'

/** The agent's clock. It is years behind that of the browser. */
export const NOW_MS = Date.UTC(2020, 11, 18, 14, 3, 52)
const DAY_MS = 86_400_000
const CRASH = 'Its last error: “connect ECONNREFUSED 10.0.0.31:5432”.'
/** HTML, control characters, a change of the writing direction, and 100 kB without a space. */
export const BAD_TEXT = `<img src=x onerror="document.title='hacked'">\u0007\u001b[31m\u202e${'W'.repeat(100_000)}`

const crashed = {
  state: 'out',
  needsLook: true,
  note: 'keeps crashing',
  errorLine: 'Error: connect ECONNREFUSED 10.0.0.31:5432',
  sentence: `It ended 42 s ago with exit status 1. ${CRASH}`,
} as const
const drained = {
  state: 'drained',
  note: 'drained by anna',
  sentence: 'anna drains it: “new disk”',
} as const

/** @param unusual by the number of the server, which begins at 1 */
function pool(
  name: string,
  count: number,
  unusual: Record<number, Partial<ReportServer>> = {},
): ReportPool {
  const servers = Array.from({ length: count }, (_, index): ReportServer => {
    const member = `${name}-${index + 1}`
    const names = {
      id: `${name}/${member}:3000`,
      name: member,
      member,
      address: `10.0.0.${index + 11}:3000`,
    }
    return { ...names, state: 'ready', needsLook: false, note: '', ...unusual[index + 1] }
  })
  return { name, title: name, servers }
}

/** @param serving the replicas on each host */
function scaled(
  name: string,
  pool: string | undefined,
  words: string,
  serving: readonly number[],
): ScaleReport {
  const desired = serving.reduce((sum, count) => sum + count, 0)
  const hosts = serving.map((count, index) => ({
    name: `host-${index + 1}`,
    serving: count,
    starting: 0,
    isLost: false,
    note: '',
  }))
  return {
    name,
    pool,
    min: 0,
    max: 12,
    desired,
    serving: desired,
    starting: 0,
    isSetByHand: false,
    sentence: `${name}: ${words}`,
    hosts,
  }
}

function change(agoS: number, what: string, why: string, who = '') {
  return { atMs: NOW_MS - agoS * 1000, what, why, who, isFault: what.includes('crashed') }
}

const well: HealthReport = {
  name: 'shop',
  colour: '#6d4bb0',
  node: 'lb-1',
  hears: { alive: 8, all: 8 },
  summary: { status: 'ok', title: 'All is well.', impact: '', detail: '6 of 6 servers take traffic.' },
  alerts: [],
  addresses: [':80', ':443'],
  balancers: [{ name: 'lb-1' }, { name: 'lb-2' }],
  pools: [pool('web', 3), pool('api', 3)],
  routes: [
    { host: 'shop.example', path: '/api', pool: 'api', certificateEndMs: NOW_MS + 61 * DAY_MS },
    { host: 'shop.example', pool: 'web', certificateEndMs: NOW_MS + 61 * DAY_MS },
  ],
  jobs: [],
  changes: [change(2750, 'web was restarted', 'one server after another', 'anna@lb-1')],
}

const crashing: HealthReport = {
  ...well,
  summary: {
    status: 'degraded',
    title: 'web-2 keeps crashing.',
    impact: 'Users are not affected.',
    detail: `${CRASH} web-1 and web-3 carry its traffic.`,
    sinceMs: NOW_MS - 154_000,
    server: 'web/web-2:3000',
  },
  next: { advice: 'Read its log.', command: 'muster logs app --all-hosts' },
  pools: [pool('web', 3, { 2: crashed }), pool('api', 3, { 2: drained })],
  jobs: [
    {
      title: 'Draining api-2',
      note: '3 requests left',
      progress: 0.8,
      stop: {
        label: 'Take it back',
        command: 'muster drain --undo api-2',
        method: 'DELETE',
        path: '/v1/drain?server=api-2',
      },
    },
  ],
  changes: [
    change(42, 'web-2 crashed, 4th time', 'exit status 1'),
    change(81, 'api-2 drained', '“new disk”', 'anna@lb-1'),
    ...well.changes,
  ],
}

/** The scripted agent lets all requests of a server with this note fail. */
export const erring = { needsLook: true, note: 'answers with errors' } as const
const stopped = { state: 'out', needsLook: true, note: 'is stopped', address: undefined } as const

/** Returns the pool of a Compose project with labels. */
function labelPool(
  project: string,
  count: number,
  unusual: Record<number, Partial<ReportServer>> = {},
): ReportPool {
  const name = `site_${project}_example_org`
  const servers = pool(name, count).servers.map((server, index) => {
    const host = `host-${1 + (index % 4)}`
    const service = project === 'git' ? 'gitea' : 'web'
    const container = {
      name: `${project}-web-${index + 1}`,
      host,
      project,
      service,
      image: `${project}:2.4.1`,
      health: 'healthy' as const,
      notes: [],
    }
    return {
      ...server,
      name: `${host}:${32_768 + index}`,
      member: host,
      container,
      ...unusual[index + 1],
    }
  })
  return { name, title: `${project}.example.org`, servers }
}

const PROJECTS =
  'analytics api billing blog calendar careers chat crm docs files forum git grafana help images jobs login mail maps news partners photos search shop status support tickets video wiki www'
const manyPools: HealthReport = {
  ...well,
  summary: { ...well.summary, detail: '100 of 100 servers take traffic.' },
  pools: PROJECTS.split(' ').map((project, index) =>
    labelPool(project, index < 2 ? 8 : 2 + (index % 3) + Number(index === 3)),
  ),
  routes: PROJECTS.split(' ').map(project => ({
    host: `${project}.example.org`,
    pool: `site_${project}_example_org`,
  })),
  providers: [{ name: 'docker', state: 'ok', servers: 100, note: '' }],
  sharedAddresses: [{ ip: '10.0.0.50', active: ['lb-1'], moves: 0, balancers: [], notes: [] }],
}

const bad = BAD_TEXT
export const REPORTS = {
  well,
  crashing,
  hurt: {
    ...crashing,
    summary: {
      status: 'outage',
      title: 'web has no server left.',
      impact: 'Users are waiting.',
      detail: `${CRASH} api is not affected.`,
      sinceMs: NOW_MS - 20_000,
    },
    pools: [pool('web', 3, { 1: crashed, 2: crashed, 3: crashed }), pool('api', 1)],
  },
  faults: {
    ...crashing,
    alerts: [
      {
        title: 'A certificate ends soon.',
        sentence: 'the certificate of shop.example ends in 3 days',
      },
      { title: 'api-1 is slow.', sentence: 'api-1 answers slowly', server: 'api/api-1:3000' },
    ],
    balancers: [{ name: 'lb-1' }, { name: 'lb-2', problem: 'does not answer' }, { name: 'lb-3' }],
    sinks: ['lb-1', 'web-2'].map((host, index) => ({
      host,
      sink: 'otlp',
      behindBytes: index * 2 ** 20,
      behindMs: index * 120_000,
      shippedRecords: 900,
      lostBytes: 0,
      needsLook: index > 0,
      note: index > 0 ? '2 m behind (1 MiB)' : 'up to date',
    })),
    sharedAddresses: [
      {
        ip: '10.0.0.50',
        active: ['lb-1', 'lb-3'],
        moves: 2,
        balancers: [
          { name: 'lb-1', role: 'active', note: 'ready', needsLook: false },
          { name: 'lb-2', role: 'backup', note: 'its agent does not answer', needsLook: true },
          { name: 'lb-3', role: 'active', note: 'ready', needsLook: false },
        ],
        notes: ['the address can move, but a planned move would break open connections'],
      },
    ],
    pools: [
      pool('web', 3, { 2: { ...crashed, unreachable: 'the cluster has no key' } }),
      pool('api', 2, { 1: { needsLook: true, note: 'slow' }, 2: { member: undefined } }),
    ],
    routes: [
      { host: 'shop.example', pool: 'web', certificateEndMs: NOW_MS + 3.5 * DAY_MS },
      { pool: 'api' },
    ],
  },
  large: {
    ...crashing,
    pools: [pool('web', 200, { 2: crashed, 77: drained }), pool('api', 1), pool('new', 0)],
  },
  manyPools,
  'pools in trouble': {
    ...manyPools,
    summary: {
      status: 'outage',
      title: 'shop.example.org answers with errors.',
      impact: '1,204 requests failed.',
      detail: '1 in 10 requests fails now.',
      sinceMs: NOW_MS - 100_000,
    },
    next: { advice: 'Read its log.', command: 'docker logs shop-web-2' },
    pools: manyPools.pools.map(
      usual =>
        [
          labelPool('shop', 8, { 2: { ...erring, weight: 50, isBackup: true } }),
          labelPool('wiki', 2, { 1: stopped, 2: stopped }),
        ].find(({ name }) => name === usual.name) ?? usual,
    ),
    alerts: [{ title: 'vault is refused.', sentence: 'vault is refused', isRefusal: true }],
    refusals: [
      {
        container: { name: 'vault', host: 'host-2', notes: [] },
        routes: ['vault.example.org'],
        code: 'middleware',
        sentence:
          'container vault on host-2: the middleware sso@file may protect it, and Muster cannot run it',
      },
    ],
  },
  'bad pools': {
    ...manyPools,
    pools: [1, 2, 3, 4, 5, 6].map(desired => {
      const container = { name: bad, host: bad, project: bad, image: bad, notes: [bad] }
      const unusual = { 1: { ...erring, note: bad, container } }
      return { ...labelPool(`s${desired}`, 2, unusual), title: bad }
    }),
    refusals: [
      { container: { name: bad, host: bad, notes: [] }, routes: [bad], code: '', sentence: bad },
    ],
    providers: [{ name: bad, list: bad, state: 'unknown', servers: 0, note: bad }],
  },
  scale: {
    ...well,
    pools: [pool('web', 5), pool('api', 0)],
    scale: [
      scaled('web', 'web', '5 replicas (3 to 12). 140 requests/s need 4.6.', [3, 2, 0]),
      scaled(
        'api',
        'api',
        '0 replicas (0 to 4). No request has come lately; the next one starts a replica.',
        [0, 0],
      ),
      scaled(
        'jobs',
        undefined,
        '12 replicas. The number is fixed.',
        Array.from({ length: 12 }, () => 1),
      ),
    ],
  },
  first: {
    ...well,
    name: undefined,
    colour: undefined,
    hears: { alive: 1, all: 1 },
    summary: {
      status: 'degraded',
      title: 'web has no server yet.',
      impact: 'No requests come.',
      detail: '',
    },
    balancers: [{ name: 'lb-1' }],
    pools: [pool('web', 0)],
    routes: [{ pool: 'web' }],
    changes: [],
  },
  bad: {
    ...crashing,
    name: bad,
    colour: bad,
    node: bad,
    summary: { ...crashing.summary, title: bad, detail: bad },
    alerts: Array.from({ length: 20 }, (_, index) => ({ title: bad, sentence: index + bad })),
    next: { advice: bad, command: bad },
    addresses: [bad, ':1', ':2'],
    sharedAddresses: [
      {
        ip: bad,
        active: [bad],
        moves: 0,
        balancers: [{ name: bad, role: bad, note: bad, needsLook: true }],
        notes: [bad],
      },
    ],
    balancers: [{ name: bad, problem: bad }],
    pools: [
      {
        ...pool('web', 3, { 2: { ...crashed, name: bad, note: bad, sentence: bad } }),
        name: bad,
        title: bad,
      },
    ],
    routes: [{ host: bad, path: bad, pool: bad, certificateEndMs: 0 }],
    scale: [scaled(bad, undefined, bad, [1])],
    jobs: [{ title: bad, note: bad }],
    changes: [change(5, bad, bad, bad)],
  },
} satisfies Record<string, HealthReport>
