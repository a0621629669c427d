/** Handwritten reports for states of a site that are hard to produce on a real cluster. */
import type {
  Alert,
  ReportDeploy,
  ReportPool,
  HealthReport,
  ReportServer,
  ScaleReport,
} from '../../../src/cluster/api/index.ts'

/** The time on the agent's clock, which is years behind the browser's. */
export const NOW_MS = Date.UTC(2020, 11, 18, 14, 3, 52)
const DAY_MS = 86_400_000
const CRASH = 'Its last error: “connect ECONNREFUSED 10.0.0.31:5432”.'
/** Hostile text: HTML, control characters, a right-to-left override, and 100 kB without a space. */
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

/** @param unusual Overrides for individual servers, keyed by server number (starting at 1). */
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

/** @param serving The number of replicas on each host. */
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

function alert(summary: string, labels: Partial<Alert['labels']>, more: Partial<Alert> = {}): Alert {
  return {
    id: summary,
    code: 'crashed',
    severity: 'warning',
    labels: { subject: 'web', pools: [], applications: [], ...labels },
    summary,
    description: 'It has ended 13 times in 3 minutes.',
    next: { advice: 'Read its log', command: 'muster logs app --all-hosts' },
    sinceMs: NOW_MS - 154_000,
    ...more,
  }
}

const crashLoop = alert(
  'web keeps crashing on web-2',
  { pools: ['web'], server: 'web/web-2:3000' },
  { errorLine: crashed.errorLine },
)

const well: HealthReport = {
  name: 'shop',
  colour: '#6d4bb0',
  node: 'lb-1',
  hears: { alive: 8, all: 8 },
  status: 'ok',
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
  status: 'degraded',
  alerts: [crashLoop],
  pools: [pool('web', 3, { 2: crashed }), pool('api', 3, { 2: drained })],
  jobs: [
    {
      title: 'Draining api-2',
      note: '3 requests left',
      progress: 0.8,
      stop: {
        label: 'Undo drain',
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

/** The scripted agent reports every request to a server with this note as failed. */
export const erring = { needsLook: true, note: 'answers with errors' } as const
const stopped = { state: 'out', needsLook: true, note: 'is stopped', address: undefined } as const

/** Returns the pool for a Compose project whose containers were discovered by their labels. */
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

const SUBJECTS = [
  'Show the delivery date in the cart',
  'Limit the size of uploads',
  'Merge pull request #1482 from example/replace-the-old-search-index-with-one-that-knows-synonyms',
  'Repair the feed',
]

function deploy(index: number, more: Partial<ReportDeploy> = {}): ReportDeploy {
  return {
    number: 100 - index,
    release: '4f2a9c1d03be',
    commit: (0x3f9c2a7 + index * 0x1234567).toString(16).slice(0, 7),
    subject: SUBJECTS[index % SUBJECTS.length],
    user: ['anna', 'ben', 'dependabot[bot]'][index % 3] as string,
    atMs: NOW_MS - 400_000 * 3 ** (index % 8),
    outcome: 'complete',
    ...more,
  }
}

/** The older deploys that the scripted agent lists after an application's active deploy. */
export const EARLIER_DEPLOYS = [deploy(61, { outcome: 'rolled back' }), deploy(62)]

/** Returns a site with `count` applications. The first one is the shop, which has two pools. */
export function withApplications(count: number): HealthReport {
  const others = PROJECTS.split(' ').filter(name => name !== 'shop')
  const names = ['shop', ...others, ...others.map(name => `${name}-staging`)].slice(0, count)
  const applications = names.map((name, index) => ({
    name,
    domains: [
      `https://${name}.example.org`,
      ...(index === 0 ? ['https://example.org', 'http://*.example.org'] : []),
    ],
    pools: [`${name}_web`, ...(index === 0 ? ['shop_api'] : [])],
    active: deploy(index),
  }))
  const pools = applications.flatMap(application => application.pools)
  return {
    ...well,
    applications,
    pools: pools.map((name, index) => onHosts(name, index === 5 ? 14 : 3 - (index % 3))),
    routes: names.map(name => ({ host: `${name}.example.org`, pool: `${name}_web` })),
  }
}

function onHosts(
  name: string,
  count: number,
  unusual: Record<number, Partial<ReportServer>> = {},
): ReportPool {
  const servers = pool('web', count, unusual).servers.map(server => ({
    ...server,
    id: `${name}/${server.name}:3000`,
  }))
  return { name, title: name, servers }
}

/**
 * Adds three problems to a report: a deploy of the shop failed, one of the shop's replicas keeps
 * crashing, and requests to the last application are failing.
 */
export function inTrouble(report: HealthReport): HealthReport {
  const [shop, ...others] = report.applications ?? []
  const last = others.at(-1)?.pools ?? []
  const reason = 'shop_web does not work on web-1: exit status 1: "Error: COUPON_KEY is not set"'
  const newer = deploy(0, {
    number: 101,
    subject: 'Take coupons',
    atMs: NOW_MS - 200_000,
    outcome: 'failed',
    reason,
  })
  const crash = {
    ...crashLoop,
    labels: { ...crashLoop.labels, pools: ['shop_web'], server: 'shop_web/web-2:3000' },
  }
  const failing = last.map(name =>
    alert(`Requests to ${name} fail`, { pools: [name] }, { severity: 'critical' }),
  )
  return {
    ...report,
    status: failing.length > 0 ? 'outage' : 'degraded',
    alerts: [...failing, crash],
    applications: shop && [{ ...shop, newer }, ...others],
    pools: report.pools.map(usual =>
      usual.name === 'shop_web'
        ? onHosts(usual.name, 3, { 2: crashed })
        : last.includes(usual.name)
          ? onHosts(usual.name, 2, { 1: erring })
          : usual,
    ),
  }
}

const bad = BAD_TEXT
export const REPORTS = {
  well,
  crashing,
  hurt: {
    ...crashing,
    status: 'outage',
    alerts: [
      alert(
        'web has no server',
        { pools: ['web'] },
        { severity: 'critical', sinceMs: NOW_MS - 20_000 },
      ),
    ],
    pools: [pool('web', 3, { 1: crashed, 2: crashed, 3: crashed }), pool('api', 1)],
  },
  faults: {
    ...crashing,
    alerts: [
      crashLoop,
      alert('The certificate of shop.example ends in 3 days', {}),
      alert('api-1 is slow', { pools: ['api'], server: 'api/api-1:3000' }),
      alert(
        'web-2 fails the health check',
        { pools: ['web'] },
        { cause: crashLoop.id, isInhibited: true },
      ),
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
          { name: 'lb-2', role: 'standby', note: 'its agent does not answer', needsLook: true },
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
  'one application': withApplications(1),
  'applications in trouble': inTrouble(withApplications(50)),
  manyPools,
  'pools in trouble': {
    ...manyPools,
    status: 'outage',
    alerts: [
      alert(
        'wiki.example.org has no server',
        { pools: ['site_wiki_example_org'] },
        { severity: 'critical' },
      ),
      alert('Requests to shop.example.org fail', { pools: ['site_shop_example_org'] }),
    ],
    pools: manyPools.pools.map(
      usual =>
        [
          labelPool('shop', 8, { 2: { ...erring, weight: 50, isBackup: true } }),
          labelPool('wiki', 2, { 1: stopped, 2: stopped }),
        ].find(({ name }) => name === usual.name) ?? usual,
    ),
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
    pools: [pool('web', 5), pool('wiki', 0)],
    scale: [
      scaled('web', 'web', '5 replicas (3 to 12). 140 requests/s would need 4.6 replicas.', [3, 2, 0]),
      scaled(
        'wiki',
        'wiki',
        '0 replicas (0 to 4). There were no recent requests; the next request starts a replica.',
        [0, 0],
      ),
      scaled(
        'jobs',
        undefined,
        '12 replicas. The replica count is fixed.',
        Array.from({ length: 12 }, () => 1),
      ),
    ],
  },
  first: {
    ...well,
    name: undefined,
    colour: undefined,
    hears: { alive: 1, all: 1 },
    status: 'degraded',
    alerts: [alert('web has no server yet', { pools: ['web'] })],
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
    alerts: Array.from({ length: 20 }, (_, index) =>
      alert(
        bad,
        { pools: [bad] },
        { id: String(index), description: bad, next: { advice: bad, command: bad } },
      ),
    ),
    applications: [
      {
        name: bad,
        domains: [bad, 'javascript:alert(1)'],
        pools: [bad],
        active: deploy(0, { subject: bad, user: bad, commit: bad }),
        newer: deploy(1, { subject: bad, outcome: 'failed', reason: bad }),
      },
    ],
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
