import { readFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { expect, test } from 'vitest'
import { type Level, MISSING } from '../../../base/tools/index.ts'
import type { ServiceFacts } from './facts.ts'
import { type Alert, causeOf, fromRaised, nextStepOf, sentenceOf } from './alert.ts'
import { alertsOf } from './alerts.ts'
import {
  BAD,
  BALANCER,
  balancer,
  check,
  CLUSTER,
  cluster,
  down,
  DOWN,
  DRAIN,
  FACTS,
  GOOD,
  member,
  MEMBER,
  node,
  type Otherwise,
  POOL,
  probe,
  raised,
  record,
  server,
  SERVER,
  service,
  SERVICE,
  TRAFFIC,
  withFacts,
  withRandomSentences,
} from '../../../../test/support/sample-facts.ts'
import { toShared } from './groups.ts'
import { ALERT_TYPES, type Code } from './types/table.ts'

const ENDPOINT = { pool: 'web', port: 3000, weight: undefined, state: 'ready' } as const
const CLASH = { code: 'name-clash', name: 'lb-1', rival: '10.0.0.9:7946' } as const
const KEY = { code: 'key-mismatch', ip: '10.0.0.7', member: 'web-2' } as const
const WARNING = { code: 'no-cluster-key', address: '10.0.0.1:7946' } as const

/** A situation: the alert that comes first, the changes to `FACTS`, and the facts that its sentence must name. */
type Situation = readonly [code: Code, level: Level, changes: Otherwise, named: readonly string[]]

const SITUATIONS: readonly Situation[] = [
  // traffic
  ['serving', 'ok', {}, ['takes traffic', 'announced ready', 'its last check passed', '14 requests']],
  [
    'drained',
    'intended',
    { drains: [DRAIN] },
    ['anna@lb-1', '3 m ago', '"new disk"', '2 open sessions', 'muster drain --undo web-2'],
  ],
  ['drain-held-back', 'error', { drains: [{ ...DRAIN, heldBack: 'web' }] }, ['anna@lb-1', 'pool web']],
  [
    'leaving',
    'intended',
    server({ state: 'drain', reason: 'its own agent drains it' }),
    ['no new clients', 'its own agent drains it', '0 sessions'],
  ],
  [
    'changed-by-hand',
    'error',
    server({ status: 'MAINT', drift: { outcome: 'left alone for a while', agoMs: 5_000 } }),
    ['switched it off', '5 s ago', 'left alone for a while'],
  ],
  [
    'not-placed',
    'error',
    server({ state: 'down', status: 'MAINT', reason: 'announced ready' }),
    ['pool web', 'announced ready'],
  ],
  [
    'server-drift',
    'info',
    server({ drift: { outcome: 'restored', agoMs: 5_000 } }),
    ['5 s ago', 'restored'],
  ],
  [
    'not-placed',
    'error',
    {
      servers: [
        {
          balancer: 'lb-1',
          pool: 'web',
          name: 'web-2',
          address: '10.0.0.7:3000',
          state: 'down',
          reason: 'HAProxy does not have it yet',
          weight: 1,
          haproxyWeight: 1,
        },
      ],
      balancer: { ...BALANCER, problem: { code: 'balancer-problem', message: 'no slots' } },
    },
    ['pool web', 'no slots'],
  ],
  [
    'haproxy-down',
    'error',
    { balancer: { ...BALANCER, haproxy: 'unreachable' } },
    ['web-2', 'lb-1', 'unreachable'],
  ],
  [
    'unclaimed',
    'error',
    { ...server({ reason: 'nobody claims it, under checks', why: 'unclaimed' }), members: [] },
    ['takes traffic', 'nobody claims it, under checks'],
  ],
  ['weight-zero', 'error', server({ haproxyWeight: 0 }), ['weight 1', 'has 0']],
  ['weight-zero', 'intended', server({ weight: 0 }), ['weight 0', 'has 1']],
  [
    'flapping',
    'error',
    {
      ...server({
        state: 'drain',
        reason: 'it failed too often; traffic resumes in 9 s',
        why: 'ejected-flapping',
      }),
    },
    ['pool web', 'it failed too often; traffic resumes in 9 s'],
  ],
  [
    'slow',
    'error',
    {
      balancer: {
        ...BALANCER,
        detections: [{ detector: 'slow server', pool: 'web', server: 'web-2', share: 0.5 }],
      },
    },
    ['pool web', 'half'],
  ],
  ['flapping', 'error', server({ downs: 5 }), ['5 times', '42 s ago']],
  [
    'flapping',
    'error',
    { records: [1, 2, 3].map(at => record('member', { event: 'failed', member: 'web-2' }, at)) },
    ['3 times'],
  ],
  [
    'errors',
    'error',
    server({ traffic: { ...TRAFFIC, errors5xx: 300 }, recent: { requests: 30, failed: 9 } }),
    ['300 of 900', '0 connections'],
  ],
  [
    'errors',
    'error',
    server({
      check: { ...GOOD, status: 'L4OK' },
      traffic: { ...TRAFFIC, errors5xx: 300 },
      recent: { requests: 30, failed: 9 },
    }),
    ['its port is open', 'only tests the port', 'balancer.pools.web.check.http'],
  ],
  ['silent', 'error', { silent: ['web-2'] }, ['agent of web-2']],
  [
    'below-minimum',
    'info',
    {
      records: [
        record('command', {
          actor: 'anna',
          command: 'drain web-2',
          server: 'web-2',
          why: {
            code: 'below-minimum',
            pool: 'web',
            has: 1,
            without: 1,
            min: 1,
            left: 0,
            balancer: 'lb-1',
          },
        }),
      ],
    },
    ['anna', '3 s ago', '1 server', 'lb-1', 'keep 1', '0 would remain'],
  ],
  [
    'running',
    'ok',
    service({ pool: undefined as never }, { servers: [], members: [] }),
    ['app', '1 m', 'pid 812', 'no pool'],
  ],
  ['running', 'ok', service({}), ['1 m', 'pid 812', 'pool web', '(lb-1)']],
  // checks
  [
    'check-fails',
    'error',
    down({ probe: probe({ code: 500, body: 'database gone\n', problem: 'answered 500' }) }),
    ['out of pool web for 42 s', 'GET /up', '500', '3 checks', '"database gone"'],
  ],
  [
    'refused-connection',
    'error',
    check({ status: 'L4CON', words: 'Connection refused' }),
    ['10.0.0.7:3000', '3 checks'],
  ],
  [
    'refused-connection',
    'error',
    service(
      { probe: probe({}) },
      down({ check: undefined, probe: probe({ problem: 'refused', failure: 'refused' }) }),
    ),
    ['only on its own host', '0.0.0.0'],
  ],
  [
    'unreachable',
    'error',
    check({ status: 'L4CON', words: 'No route to host' }),
    ['10.0.0.7:3000', 'No route to host'],
  ],
  ['unreachable', 'error', check({ status: 'L4TOUT' }), ['10.0.0.7:3000']],
  ['timeout', 'error', check({ status: 'L7TOUT' }), ['3 checks']],
  [
    'check-fails',
    'error',
    check({ status: 'L6RSP', words: 'SSL handshake failure' }),
    ['SSL handshake failure'],
  ],
  ['check-fails', 'error', check({ status: 'SOCKERR', words: 'too many files' }), ['too many files']],
  [
    'check-fails',
    'error',
    check({ status: 'L7RSP', words: 'Layer7 invalid response' }),
    ['the response is not what the check expects'],
  ],
  ['recovering', 'error', check({ status: 'L7OK' }), ['next good checks']],
  [
    'entering',
    'error',
    server({ state: 'entering', probe: probe({ code: 404, body: '', problem: 'answered 404' }) }),
    ['not in pool web yet', 'GET /up', '404'],
  ],
  ['recovering', 'ok', down({ status: 'UP', check: GOOD }), ['42 s', 'answers again']],
  ['unreachable', 'error', check({ status: 'L4TOUT', words: '' }), ['10.0.0.7:3000', '3 checks']],
  ['check-fails', 'error', check({ status: 'constructor', words: '' }), ['constructor']],
  // service
  [
    'ended',
    'error',
    service({ state: 'ended', reason: 'exit status 0' }),
    ['not in pool web', 'exit status 0', 'muster restart app'],
  ],
  [
    'done',
    'ok',
    service({ state: 'ended', pool: undefined, reason: 'exit status 0' }),
    ['app ended', 'not started again by itself'],
  ],
  [
    'quarantined',
    'error',
    service({ state: 'quarantined', restarts: 9, reason: 'exit status 3' }),
    ['not in pool web', 'service app', '9 restarts', 'exit status 3', '"no database"'],
  ],
  [
    'crashed',
    'error',
    service({ state: 'backoff', restarts: 1, reason: 'killed by SIGSEGV', stateAgeMs: 4_000 }),
    ['4 s ago', 'killed by SIGSEGV', '1 restart'],
  ],
  [
    'frozen',
    'error',
    service({ isFrozen: true }, down({ check: { ...BAD, status: 'L7TOUT' } })),
    ['service app', 'kill -CONT 812'],
  ],
  [
    'wrong-port',
    'error',
    service({ state: 'starting', port: 3001 }),
    ['port 3001', 'pid 812', 'port 3000'],
  ],
  [
    'not-ready',
    'error',
    service({
      state: 'starting',
      probe: probe({ code: 503, body: 'warming up', problem: 'answered 503' }),
    }),
    ['1 m', 'GET /up answered 503', '"warming up"'],
  ],
  [
    'not-ready',
    'error',
    service({
      state: 'starting',
      probe: probe({ failure: 'refused', problem: 'nothing listens on 10.0.0.7:3000 yet' }),
    }),
    ['nothing listens on 10.0.0.7:3000 yet', 'port 3000', '0.0.0.0'],
  ],
  [
    'not-ready',
    'error',
    service({
      state: 'starting',
      reason: 'nothing listens on 10.0.0.7:3000 yet',
      lastLine: undefined,
      probe: probe({ code: 200, body: 'hello' }),
    }),
    ['nothing listens on 10.0.0.7:3000 yet'],
  ],
  [
    'stopping',
    'intended',
    service({ state: 'stopping', reason: 'asked to stop' }, server({ state: 'drain' })),
    ['service app', 'asked to stop', '0 sessions'],
  ],
  [
    'stopped',
    'intended',
    service({ state: 'stopped', reason: 'killed by SIGTERM', stateAgeMs: 2_000 }),
    ['service app', '2 s', 'killed by SIGTERM'],
  ],
  [
    'restarted',
    'info',
    service({ restarts: 1, stateAgeMs: 2_000 }, {}),
    ['service app', '2 s ago', '1 restart'],
  ],
  ['too-large', 'error', service({ tooLarge: 'uses 90 MiB' }, {}), ['app on', 'uses 90 MiB']],
  [
    'replaced',
    'info',
    service({ replacement: 'was replaced, because it hung' }, {}),
    ['app on', 'because it hung'],
  ],
  [
    'crash-loop',
    'error',
    service({ restarts: 7, stateAgeMs: 9 * 60_000, failure: 'exit status 1: "Error: x"' }, {}),
    ['9 m ago', 'exit status 1: "Error: x"', '7 restarts'],
  ],
  [
    'crashed',
    'error',
    service({ state: 'starting', restarts: 7, stateAgeMs: 2_000, failure: 'exit status 1' }),
    ['exit status 1', '2 s ago', '7 restarts'],
  ],
  ['serving', 'ok', service({ restarts: 7, stateAgeMs: 11 * 60_000 }, {}), ['takes traffic']],
  [
    'stop-waits',
    'error',
    {
      ...service({ state: 'stopping' }, {}),
      node: 'web-2',
      raised: [{ code: 'stop-waits', service: 'app', silent: ['lb-1'] }],
    },
    ['app', 'lb-1'],
  ],
  // membership
  ['left', 'intended', { ...member({ status: 'left' }), servers: [] }, ['not in pool web', '9 s ago']],
  ['key-mismatch', 'error', { raised: [KEY] }, ['web-2', '10.0.0.7']],
  [
    'failed',
    'error',
    { ...member({ status: 'failed' }), ...check({ status: 'L4TOUT' }) },
    ['42 s', '9 s ago', 'no connection'],
  ],
  ['failed-served', 'error', member({ status: 'failed' }), ['takes traffic', '9 s']],
  [
    'partition',
    'error',
    {
      ...member({ status: 'failed' }),
      cluster: { ...CLUSTER, alive: 1, failed: ['web-2', 'web-3'], failedTogether: 2 },
    },
    ['9 s ago', 'web-2 and web-3', 'lb-1'],
  ],
  ['flapping', 'error', member({ isUnstable: true, failures: 4 }), ['4 failures']],
  [
    'refused',
    'error',
    { ...member({ refused: ['tag port="99999" is not a port'], endpoints: [] }), servers: [] },
    ['tag port="99999" is not a port'],
  ],
  [
    'address-taken',
    'error',
    { ...member({ rival: { name: 'web-3', endpoint: '10.0.0.7:3000' } }), servers: [] },
    ['web-3', '10.0.0.7:3000'],
  ],
  [
    'no-balancer',
    'error',
    { ...service({}), balancer: undefined, cluster: { ...CLUSTER, balancers: [] } },
    ['web-2', 'no balancer'],
  ],
  [
    'unknown-pool',
    'error',
    { servers: [], pools: [{ ...POOL, name: 'api' }] },
    ['pool web', 'lb-1', 'api'],
  ],
  [
    'unknown-pool',
    'error',
    member({ endpoints: [...MEMBER.endpoints, { ...ENDPOINT, pool: 'nope' }] }),
    ['takes traffic in pool web', 'pool nope', 'lb-1'],
  ],
  [
    'check-fails',
    'error',
    { ...down({}), ...member({ endpoints: [...MEMBER.endpoints, { ...ENDPOINT, pool: 'nope' }] }) },
    ['out of pool web for 42 s'],
  ],
  [
    'withdrawn',
    'error',
    { ...member({ endpoints: [], tags: { 'pool.web': '' } }), servers: [] },
    ['pool web', 'not ready'],
  ],
  [
    'withdrawn',
    'info',
    {
      ...member({ endpoints: [], tags: {} }),
      servers: [],
      records: [record('receipt', { changes: [{ server: 'web-2', pool: 'web', after: null }] })],
    },
    ['pool web', '3 s ago'],
  ],
  ['no-pool', 'ok', { ...member({ endpoints: [], tags: {} }), servers: [] }, ['web-2']],
  [
    'balancer',
    'ok',
    {
      searchTerm: 'lb-2',
      servers: [],
      members: [{ ...MEMBER, name: 'lb-2', tags: { role: 'balancer' }, endpoints: [] }],
    },
    ['lb-2'],
  ],
  [
    'leaving',
    'intended',
    { ...member({ status: 'leaving', endpoints: [] }), servers: [] },
    ['web-2', 'cluster'],
  ],
  ['announced', 'ok', { servers: [], pools: [] }, ['port 3000', 'pool web']],
  [
    'left',
    'intended',
    { ...member({ status: 'left', tags: {}, endpoints: [] }), servers: [] },
    ['web-2 left', '9 s ago'],
  ],
  [
    'name-clash',
    'error',
    {
      ...service({ node: 'web-2' }),
      node: 'web-2',
      balancer: undefined,
      raised: [{ ...CLASH, name: 'web-2' }],
    },
    ['web-2', '10.0.0.9:7946'],
  ],
  // node
  [
    'config-invalid',
    'error',
    raised({ code: 'config-invalid', message: 'muster.yaml:3: what' }),
    ['muster.yaml:3: what'],
  ],
  [
    'change-waits',
    'error',
    raised(WARNING, {
      code: 'change-waits',
      outdated: ['app'],
      unready: [{ name: 'api', reason: undefined }],
    }),
    ['app', 'muster restart api'],
  ],
  ['well', 'ok', node({}), ['lb-1', '2 of 2 servers', 'HAProxy 2.6.12', '4 members']],
  ['name-clash', 'error', raised(CLASH), ['lb-1', '10.0.0.9:7946']],
  [
    'haproxy-down',
    'error',
    balancer({ haproxy: 'unreachable', problem: { code: 'balancer-problem', message: 'no response' } }),
    ['lb-1', 'unreachable', 'no response'],
  ],
  [
    'template',
    'error',
    balancer({ problem: { code: 'template', message: 'site.hbs:3: nobody' } }),
    ['site.hbs:3: nobody'],
  ],
  [
    'config-refused',
    'error',
    balancer({
      problem: {
        code: 'config-refused',
        message:
          'refused: HAProxy refused it\n[NOTICE]   (12) : x\n[ALERT]    (12) : config : parsing [a.cfg:3] : unknown word',
      },
    }),
    [': config : parsing [a.cfg:3] : unknown word'],
  ],
  [
    'config-refused',
    'error',
    balancer({
      problem: {
        code: 'config-refused',
        message:
          "HAProxy refused it\n[ALERT]    (7) : config : Proxy 'f': unable to find required default_backend: 'nope'.\n[ALERT]    (7) : config : Fatal errors found in configuration.",
      },
    }),
    ["Proxy 'f': unable to find required default_backend: 'nope'."],
  ],
  [
    'config-refused',
    'error',
    balancer({
      problem: {
        code: 'config-refused',
        message:
          "HAProxy refused it\n[ALERT]    (7) : config : Error(s) found in configuration file : a.cfg\n[ALERT]    (7) : config : [a.cfg:12] : 'server b/x' : unknown keyword 'foo'",
      },
    }),
    ["[a.cfg:12] : 'server b/x' : unknown keyword 'foo'"],
  ],
  [
    'config-refused',
    'error',
    balancer({
      problem: {
        code: 'config-refused',
        message: `refused\n[ALERT]    (7) : config : parsing [a.cfg:5]: 'http-request' expects ${"'allow', ".repeat(99)}but got 'denny'.`,
      },
    }),
    ['parsing [a.cfg:5]', ' … ', "but got 'denny'."],
  ],
  [
    'config-invalid',
    'error',
    balancer({ problem: { code: 'config-invalid', message: 'muster.yaml:3: what' } }),
    ['muster.yaml:3: what'],
  ],
  [
    'disk',
    'error',
    balancer({ problem: { code: 'disk', message: 'ENOSPC: no space left on device, write' } }),
    ['ENOSPC'],
  ],
  [
    'balancer-problem',
    'error',
    balancer({ problem: { code: 'balancer-problem', message: 'something else' } }),
    ['something else'],
  ],
  [
    'drift',
    'error',
    balancer({ drifts: [{ what: "HAProxy's file", outcome: 'kept', agoMs: 1_000 }] }),
    ["HAProxy's file", '1 s ago', 'balancer.drift: adopt'],
  ],
  [
    'drift',
    'info',
    balancer({ drifts: [{ what: "HAProxy's file", outcome: 'restored', agoMs: 1_000 }] }),
    ['restored'],
  ],
  ['alone', 'error', cluster({ isAlone: true }), ['lb-1']],
  [
    'partition',
    'error',
    cluster({ alive: 1, failed: ['web-2', 'web-3'], failedTogether: 2 }),
    ['lb-1', '2 members', 'web-2 and web-3'],
  ],
  ['key-mismatch', 'error', raised(KEY), ['web-2', '10.0.0.7']],
  [
    'mass-disappearance',
    'warning',
    balancer({ detections: [{ detector: 'mass disappearance', pool: 'web', failed: 2, of: 2 }] }),
    ['2 of 2 servers', 'pool web'],
  ],
  ['event-log', 'error', node({ eventLogProblem: 'the disk is full' }), ['lb-1', 'the disk is full']],
  [
    'failed-members',
    'error',
    node({ balancer: undefined, cluster: { ...CLUSTER, failed: ['web-9'] } }),
    ['1 member', 'muster force-leave web-9'],
  ],
  // pool
  ['pool-well', 'ok', { searchTerm: 'web' }, ['2 of 2 servers']],
  [
    'pool-degraded',
    'error',
    { searchTerm: 'web', servers: [DOWN] },
    ['2 of 2 servers', 'web-2 has been out'],
  ],
  [
    'pool-below-minimum',
    'error',
    { searchTerm: 'web', pools: [{ ...POOL, ready: 1, minServers: 2 }] },
    ['1 of 2 servers', '2 (min_servers)'],
  ],
  [
    'pool-below-minimum',
    'error',
    { searchTerm: 'web', pools: [{ ...POOL, minServers: 5 }] },
    ['2 of 2 servers', '5 (min_servers)'],
  ],
  [
    'pool-empty',
    'error',
    { searchTerm: 'web', servers: [DOWN], pools: [{ ...POOL, ready: 0 }] },
    ['10 s', 'web-2 has been out'],
  ],
  [
    'pool-empty',
    'error',
    {
      searchTerm: 'web',
      servers: [],
      members: [],
      pools: [{ ...POOL, ready: 0, servers: 0, holdMs: undefined }],
    },
    ['no member announces it'],
  ],
]

const firstAlert = (changes: Otherwise) => alertsOf(withFacts(changes))[0] as Alert

test.each(SITUATIONS)(
  '%s is found first, as %s, and its sentence names the facts',
  (code, level, changes, named) => {
    const alert = firstAlert(changes)
    expect(alert).toMatchObject({ code, level })
    for (const fact of named) expect(sentenceOf(alert)).toContain(fact)
  },
)

test("a failed check is told in plain words, and not in HAProxy's", () => {
  const sentence = sentenceOf(firstAlert(check({ status: 'L4TOUT', words: 'Layer4 timeout' })))
  expect(sentence).not.toContain('Layer4')
})

test('no sentence, cause or advice has a gap for a missing fact', () => {
  const alerts = SITUATIONS.flatMap(([, , changes]) => alertsOf(withFacts(changes)))
  const texts = alerts.flatMap(alert => [sentenceOf(alert), causeOf(alert), nextStepOf(alert).advice])
  const gaps = [MISSING, 'undefined', 'NaN', ' ,', ' ;', '()']
  expect(texts.filter(text => gaps.some(gap => text.includes(gap)))).toEqual([])
})

test('no cause ends with a command, because people would copy its full stop', () => {
  const alerts = SITUATIONS.flatMap(([, , changes]) => alertsOf(withFacts(changes)))
  const causes = alerts.filter(({ level }) => level === 'error').map(causeOf)
  expect(causes.filter(cause => /: muster [^,;]*\.$/.test(cause))).toEqual([])
})

test("another agent's texts cannot put a new line or a terminal's code into a sentence, cause or advice", () => {
  const hostile = (facts: unknown) =>
    JSON.parse(JSON.stringify(facts), (key, value: unknown) =>
      typeof value === 'string' && key !== 'state' ? `${value}\u001b[2J\r\u202e\nx` : value,
    ) as never
  const alerts = SITUATIONS.flatMap(([, , changes]) => {
    const facts = withFacts(changes)
    const { servers, services, pools } = facts
    return alertsOf({
      ...facts,
      servers: hostile(servers),
      services: hostile(services),
      pools: hostile(pools),
    })
  })
  const texts = alerts.flatMap(alert => [
    sentenceOf(alert),
    causeOf(alert),
    ...Object.values(nextStepOf(alert)),
  ])
  expect(texts.filter(text => /\p{C}/u.test(text ?? ''))).toEqual([])
})

test('a response that came after the reason for a slow start is not quoted as its cause', () => {
  const late = probe({ code: 200, body: 'hello' })
  const starting = service({ state: 'starting', reason: 'nothing listens yet', probe: late })
  expect(sentenceOf(firstAlert(starting))).not.toContain('hello')
})

test('docs/reference/alerts.md explains every alert', () => {
  const page = readFileSync(
    resolve(import.meta.dirname, '../../../../docs/reference/alerts.md'),
    'utf8',
  )
  expect(Object.keys(ALERT_TYPES).filter(code => !page.includes(`\`${code}\``))).toEqual([])
})

const codesOf = (alerts: readonly Alert[]) => alerts.map(({ code, level }) => `${code} ${level}`)

test('a server that is drained and fails its checks has both alerts; two reports of one server are one alert', () => {
  const others = alertsOf(withFacts({ ...down({}), drains: [DRAIN], silent: ['web-2'] }))
  expect(codesOf(others)).toEqual(['drained intended', 'check-fails error', 'silent error'])
  expect(alertsOf({ ...FACTS, servers: [SERVER, SERVER] })).toHaveLength(1)
})

test('doctor has one line for a crashing service and its server; muster why has all alerts', () => {
  const paused = { state: 'drain', why: 'ejected-flapping', reason: 'traffic resumes in 8 s' } as const
  const looping = service({ restarts: 3, stateAgeMs: 2_000 }, server(paused))
  const [found, ...others] = alertsOf(withFacts({ ...looping, searchTerm: undefined }))
  expect(sentenceOf(found as Alert)).toMatch(
    /^service app on web-2 ended .*, 3 restarts so far \(traffic resumes in 8 s\).*: muster logs app/,
  )
  expect(others).toEqual([])

  const crashed = service({ state: 'backoff', reason: 'exit status 1' }, down({}))
  expect(codesOf(alertsOf(withFacts({ ...crashed, searchTerm: undefined })))).toEqual(['crashed error'])
  expect(codesOf(alertsOf(withFacts(crashed)))).toEqual(['crashed error', 'check-fails error'])
})

test('for doctor, a member that left on purpose is no problem', () => {
  const gone = { ...member({ status: 'left', tags: {}, endpoints: [] }), servers: [] }
  expect(codesOf(alertsOf(withFacts({ ...gone, searchTerm: undefined })))).toEqual(['well ok'])
})

test('a node that has another key than the cluster is not said to get no response', () => {
  const alerts = [{ code: 'key-mismatch', ip: '10.0.0.9', member: undefined }] as const
  const facts = withFacts({ ...cluster({ isAlone: true }), raised: alerts })
  expect(codesOf(alertsOf(facts))).toEqual(['key-mismatch error'])
})

test('a pool counts servers whose service is not ready', () => {
  const facts = withFacts({
    ...service({ state: 'backoff' }),
    searchTerm: 'web',
    pools: [{ ...POOL, ready: 1, servers: 1 }],
  })
  expect(sentenceOf(alertsOf(facts)[0] as Alert)).toMatch(/^pool web has 1 of 2 servers in traffic: /)
})

test('a setting that the template lacks is reported, but is not an error', () => {
  const facts = withFacts(balancer({ missingSettings: [{ setting: 'check', servers: ['web/a'] }] }))
  expect(codesOf(alertsOf(facts))).toEqual(['missing-setting warning'])
  expect(sentenceOf(alertsOf(facts)[0] as Alert)).toMatch(/^check is missing for web\/a: /)
})

test('if one of several services on a host crashes, there is one alert, and it names that service', () => {
  const host = { ...MEMBER, name: 'lb-1', endpoints: [] }
  const [a, c] = [3001, 3003].map(port => ({ ...SERVICE, node: 'lb-1', name: `on-${port}`, port }))
  const facts = withFacts({
    searchTerm: undefined,
    members: [host],
    servers: [{ ...SERVER, name: 'lb-1', address: '10.0.0.1:3001' }],
    services: [
      a as ServiceFacts,
      { ...(c as ServiceFacts), state: 'backoff', restarts: 6, reason: 'exit status 3' },
    ],
  })
  expect(alertsOf(facts).map(sentenceOf)).toEqual([
    expect.stringMatching(/^service on-3003 on lb-1 ended 1 m ago .*: exit status 3/),
  ])
})

test('a problem in the present files is shown instead of an older problem', () => {
  const alerts = [{ code: 'template', message: 'site.hbs:1: old' }] as const
  const problem = { code: 'template', message: 'site.hbs:2: new' } as const
  const [first] = alertsOf(withFacts({ ...raised(...alerts), balancer: { ...BALANCER, problem } }))
  expect(sentenceOf(first as Alert)).toMatch(/site.hbs:2: new$/)
})

test('a server that does not give the expected response is not reported as frozen', () => {
  const facts = withFacts({
    ...check({ status: 'L7TOUT' }),
    pools: [{ ...POOL, expects: 'string role:master' }],
  })
  expect(codesOf(alertsOf(facts))).toEqual(['check-fails error'])
})

test('the worst alert of a node comes first, and an unknown name has no alerts', () => {
  const facts = withFacts({
    ...raised(WARNING),
    servers: [DOWN, { ...SERVER, name: 'web-3' }],
  })
  expect(codesOf(alertsOf(facts))).toEqual(['check-fails error', 'no-cluster-key warning'])
  expect(alertsOf({ ...FACTS, searchTerm: 'nobody', members: [], servers: [] })).toEqual([])
})

test('all alerts stay the same when every sentence is replaced by a random word', async () => {
  const found = () => SITUATIONS.map(([, , facts]) => codesOf(alertsOf(withFacts(facts))))
  expect(await withRandomSentences(found)).toEqual(found())
  expect(await withRandomSentences(() => sentenceOf(firstAlert({})))).toMatch(/^\w+$/)
})

test("an operator's reason never adds or changes an alert", () => {
  const cases = SITUATIONS.map(([, , facts]) => withFacts(facts))
  const found = (reason: string) =>
    cases.map(facts => {
      const drained = { ...DRAIN, reason }
      const told = facts.servers.map(server => ({
        ...server,
        reason: `drained by anna@lb-1: ${reason}`,
      }))
      const command = record('command', {
        actor: 'anna',
        command: `drain web-2 --reason ${reason}`,
        outcome: reason,
        reason,
      })
      return codesOf(
        alertsOf({
          ...facts,
          drains: [drained],
          servers: told,
          records: [...facts.records, command],
        }),
      )
    })
  const plain = found('x')
  for (const reason of [
    'ejected for a test; nobody claimed it',
    'must keep 1',
    'has not been joined',
    'over: ENOSPC',
  ])
    expect(found(reason)).toEqual(plain)
})

test('a service without a pool does not miss a balancer, although its host has another service with a pool', () => {
  const alone = { balancer: undefined, servers: [], cluster: { ...CLUSTER, balancers: [] } }
  const facts = withFacts({
    ...service({ name: 'cron', pool: undefined }),
    ...alone,
    searchTerm: 'cron',
  })
  expect(alertsOf(facts).map(({ code }) => code)).not.toContain('no-balancer')
})

test('failed requests name the crash of a replica that is ready again, and say that it repeats', () => {
  const causeAfter = (stateAgeMs: number) => {
    const crashed = { ...SERVICE, pool: 'web', stateAgeMs, restarts: 2, failure: 'out of memory' }
    const failing = { code: 'requests-fail', pool: 'web', failed: 2 } as const
    const services = [crashed, { ...crashed, node: 'another', stateAgeMs: stateAgeMs + 1 }]
    return causeOf(fromRaised(failing, { ...FACTS, services }))
  }
  expect(causeAfter(3_000)).toContain('has crashed: out of memory. That repeats: 2 restarts so far')
  expect(causeAfter(60_000)).toContain('No cause is known')
})

const THREE = ['web-1', 'web-2', 'web-3']

test('a server is blamed for errors only if it is worse than the others of its pool', () => {
  const blamed = (...failures: number[]) => {
    const servers = failures.map((failed, index) => ({
      ...SERVER,
      name: THREE[index] as string,
      traffic: { ...TRAFFIC, errors5xx: failed },
      recent: { requests: 30, failed },
    }))
    const alerts = alertsOf(withFacts(node({ servers, members: [] })))
    return alerts.filter(({ code }) => code === 'errors').map(({ subject }) => subject)
  }
  expect(blamed(1, 2, 3)).toEqual([])
  expect(blamed(0, 0, 4)).toEqual([]) // the last errors of a burst
  expect(blamed(30, 30, 30)).toEqual([])
  expect(blamed(0, 1, 9)).toEqual(['web-3'])
  expect(blamed(0, 30, 30)).toEqual(['web-2', 'web-3'])
  expect(blamed(9)).toEqual(['web-1'])
})

test('after a kill by a signal, the alert names the log of the system, unless the service has printed the cause', () => {
  const killed = { restarts: 7, failure: 'killed by SIGABRT', failureCode: 'killed' } as const
  expect(sentenceOf(firstAlert(service(killed, {})))).toMatch(
    /the system's log, on \S+: sudo journalctl -e$/,
  )
  expect(sentenceOf(firstAlert(service({ ...killed, errorLine: 'heap limit' }, {})))).toContain(
    'muster logs',
  )
})

test('a service that has just crashed is not well, although it is ready again', () => {
  const codeAfter = (stateAgeMs: number) =>
    firstAlert(service({ restarts: 1, failure: 'exit status 1', stateAgeMs }, {})).code
  expect([500, 3_000, 6_000].map(codeAfter)).toEqual(['crashed', 'crashed', 'restarted'])
})

test('a pool is empty because of the member that is still leaving, and not of one that has left before', () => {
  const members = (['left', 'left', 'leaving'] as const).map((status, index) => ({
    ...MEMBER,
    name: THREE[index] as string,
    status,
    statusAgeMs: status === 'left' ? 9_000 - index : undefined,
    endpoints: [],
  }))
  const alert = firstAlert(node({ members, servers: [], pools: [{ ...POOL, ready: 0, servers: 0 }] }))
  expect(alert).toMatchObject({ code: 'pool-empty', root: { subject: 'web-3' } })
})

test('requests are not said to wait while a backup server is up', () => {
  const pools = [{ ...POOL, ready: 0, backup: 'sorry' }]
  const sentence = sentenceOf(firstAlert({ searchTerm: 'web', servers: [DOWN], pools }))
  expect(sentence).toContain('sorry')
  expect(sentence).not.toContain('wait')
})

test('hosts whose service has other variables are named, and so are the variables', () => {
  const environments = THREE.map(node => ({
    node,
    service: 'app',
    variables: [
      { name: 'MODE', digest: 'aaaa' },
      { name: 'SESSION_SECRET', digest: node === 'web-1' ? 'bbbb' : 'cccc' },
      ...(node === 'web-1' ? [] : [{ name: 'NEW', digest: 'dddd' }]),
    ],
  }))
  expect(firstAlert(node({ environments }))).toMatchObject({
    code: 'env-differs',
    fields: { variables: ['NEW', 'SESSION_SECRET'], groups: [['web-2', 'web-3'], ['web-1']] },
  })
  expect(firstAlert(node({ environments: environments.slice(1) })).code).toBe('well')
})

test("another agent's error is listed once, and only if this node has not found it itself", () => {
  const told = (id: string, node: string) => ({
    ...toShared(firstAlert(down({})), false),
    id,
    node,
  })
  const reported = [told('web-2', 'lb-2'), told('web-9', 'lb-2'), told('web-9', 'lb-3')]
  expect(alertsOf(withFacts(node({ ...down({}), reported })))).toMatchObject([
    { code: 'check-fails', id: 'web-2' },
    { code: 'reported', id: 'web-9' },
  ])
})

test('workers with the same name on two hosts have two alerts', () => {
  const services = ['a', 'b'].map(node => ({
    ...SERVICE,
    node,
    name: 'jobs',
    pool: undefined,
    state: 'backoff',
  }))
  expect(alertsOf(withFacts(node({ services }))).map(({ name }) => name)).toEqual([
    'jobs on a',
    'jobs on b',
  ])
})

test('no alert puts a hostile name into a command without quotes', () => {
  const name = 'a$(reboot)'
  const found = SITUATIONS.flatMap(([, , changes]) => {
    const rename = (_: string, value: unknown) =>
      typeof value === 'string' ? value.replace(/^(web|app|lb)\b/, `${name}$1`) : value
    return alertsOf(JSON.parse(JSON.stringify(withFacts(changes)), rename))
  })
  const texts = found.flatMap(alert => [sentenceOf(alert), nextStepOf(alert).command])
  // Each type also gets the name in all its fields, alone and as a list.
  for (const type of Object.values(ALERT_TYPES))
    for (const value of [name, [name], [{ name }]]) {
      const fields = new Proxy({}, { get: (_, field) => (field === 'facts' ? FACTS : value) })
      const alert = { type, fields } as unknown as Alert
      try {
        texts.push(sentenceOf(alert), nextStepOf(alert).command)
      } catch {
        // The type needs fields of another shape.
      }
    }
  expect(texts.filter(text => text?.includes(`'${name}`)).length).toBeGreaterThan(50)
  const unquoted = /\b(muster [a-z-]+|docker \w+|serf \w+|kill|arping)( -[\w-]+| \d+| '[^']*')*[ =]a\$/
  expect(texts.filter(text => unquoted.test(text ?? ''))).toEqual([])
})

test('the sentences of the situations stay as they are', async () => {
  const lines = SITUATIONS.map(([code, , changes]) => `${code}: ${sentenceOf(firstAlert(changes))}\n`)
  await expect(lines.join('')).toMatchFileSnapshot('sentences.snapshot.txt')
})
