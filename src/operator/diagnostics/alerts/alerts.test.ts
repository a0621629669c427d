import { readFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { expect, test } from 'vitest'
import { alertText, type AlertType, MISSING, renderAlertTexts } from '../../../base/tools/index.ts'
import type { ServiceFacts } from './facts.ts'
import { type ActiveAlert, fromSharedAlert, toSharedAlert } from './alert.ts'
import { findAlerts } from './alerts.ts'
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
  codesOf,
  FACTS,
  GOOD,
  linesOf,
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
import { withCauses } from './inhibition.ts'
import { ALERT_TYPES } from './rules/table.ts'
import { buildWhyResult } from './states.ts'
import { recordTags } from '../../../../test/simulator/record-tags.ts'

const ENDPOINT = { pool: 'web', port: 3000, weight: undefined, state: 'ready' } as const
const CLASH = { code: 'name-clash', name: 'lb-1', rival: '10.0.0.9:7946' } as const
const KEY = { code: 'key-mismatch', ip: '10.0.0.7', member: 'web-2' } as const
const WARNING = { code: 'no-cluster-key', address: '10.0.0.1:7946' } as const

/**
 * A test case: the code and severity of the first alert, the changes to apply to `FACTS`, and the
 * details that the output of `muster why` must mention.
 */
type Situation = readonly [found: string, changes: Otherwise, named: readonly string[]]

const SITUATIONS: readonly Situation[] = [
  // Whether a server gets traffic
  ['no alert', {}, ['is in rotation', 'announced ready', 'its last check passed', '14 requests']],
  [
    'drained info',
    { drains: [DRAIN] },
    ['anna@lb-1', '3 m ago', '"new disk"', '2 open sessions', 'muster drain --undo web-2'],
  ],
  ['drain-held-back warning', { drains: [{ ...DRAIN, heldBack: 'web' }] }, ['anna@lb-1', 'pool web']],
  [
    'no alert',
    server({ state: 'drain', reason: 'its own agent drains it' }),
    ['no new clients', 'its own agent drains it'],
  ],
  [
    'drift warning',
    server({ status: 'MAINT', drift: { outcome: 'left alone for a while', agoMs: 5_000 } }),
    ['disabled it', '5 s ago', 'left alone for a while'],
  ],
  [
    'not-ready warning',
    server({ state: 'down', status: 'MAINT', reason: 'announced ready' }),
    ['pool web', 'announced ready'],
  ],
  ['drift info', server({ drift: { outcome: 'restored', agoMs: 5_000 } }), ['5 s ago', 'restored']],
  [
    'not-ready warning',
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
    'haproxy-down warning',
    { balancer: { ...BALANCER, haproxy: 'unreachable' } },
    ['lb-1', 'unreachable'],
  ],
  [
    'agent-silent warning',
    { ...server({ reason: 'nobody claims it, under checks', why: 'unclaimed' }), members: [] },
    ['is in rotation', 'nobody claims it, under checks'],
  ],
  ['drift warning', server({ haproxyWeight: 0 }), ['gets no traffic', 'manually']],
  ['no alert', server({ weight: 0 }), ['weight 0']],
  [
    'flapping warning',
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
    'outlier warning',
    {
      balancer: {
        ...BALANCER,
        detections: [{ detector: 'slow server', pool: 'web', server: 'web-2', share: 0.5 }],
      },
    },
    ['pool web', 'half'],
  ],
  ['flapping warning', server({ downs: 5 }), ['5 times', '42 s ago']],
  [
    'flapping warning',
    { records: [1, 2, 3].map(at => record('member', { event: 'failed', member: 'web-2' }, at)) },
    ['3 times'],
  ],
  [
    'outlier warning',
    server({ traffic: { ...TRAFFIC, errors5xx: 300 }, recent: { requests: 30, failed: 9 } }),
    ['300 of 900', '0 connections'],
  ],
  [
    'outlier warning',
    server({
      check: { ...GOOD, status: 'L4OK' },
      traffic: { ...TRAFFIC, errors5xx: 300 },
      recent: { requests: 30, failed: 9 },
    }),
    ['its port is open', 'only tests the port', 'balancer.pools.web.check.http'],
  ],
  [
    'outlier warning',
    {
      ...server({
        check: { ...GOOD, status: 'L4OK' },
        traffic: { ...TRAFFIC, errors5xx: 300 },
        recent: { requests: 30, failed: 9 },
      }),
      services: service({ state: 'ready', restarts: 0, checksPage: true }).services,
    },
    ['its health checks pass'], // its agent runs an HTTP readiness check (O41)
  ],
  ['agent-silent warning', { silent: ['web-2'] }, ['agent on web-2']],
  [
    'no alert',
    service({ pool: undefined as never }, { servers: [], members: [] }),
    ['app', '1 m', 'pid 812', 'does not serve a pool'],
  ],
  ['no alert', service({}), ['1 m', 'pid 812', 'pool web', '(lb-1)']],
  // Failing health checks
  [
    'check-fails warning',
    down({ probe: probe({ code: 500, body: 'database gone\n', problem: 'answered 500' }) }),
    ['out of pool web for 42 s', 'GET /up', '500', '3 checks', '"database gone"'],
  ],
  [
    'check-fails warning',
    check({ status: 'L4CON', words: 'Connection refused' }),
    ['10.0.0.7:3000', '3 checks'],
  ],
  [
    'check-fails warning',
    service(
      { probe: probe({}) },
      down({ check: undefined, probe: probe({ problem: 'refused', failure: 'refused' }) }),
    ),
    ['only answers local connections', '0.0.0.0'],
  ],
  [
    'check-fails warning',
    check({ status: 'L4CON', words: 'No route to host' }),
    ['10.0.0.7:3000', 'No route to host'],
  ],
  ['check-fails warning', check({ status: 'L4TOUT' }), ['10.0.0.7:3000']],
  ['check-fails warning', check({ status: 'L7TOUT' }), ['3 checks']],
  [
    'check-fails warning',
    check({ status: 'L6RSP', words: 'SSL handshake failure' }),
    ['SSL handshake failure'],
  ],
  ['check-fails warning', check({ status: 'SOCKERR', words: 'too many files' }), ['too many files']],
  [
    'check-fails warning',
    check({ status: 'L7RSP', words: 'Layer7 invalid response' }),
    ['the response is not what the check expects'],
  ],
  ['not-ready warning', check({ status: 'L7OK' }), ['next health checks']],
  [
    'not-ready warning',
    server({ state: 'entering', probe: probe({ code: 404, body: '', problem: 'answered 404' }) }),
    ['not in pool web yet', 'GET /up', '404'],
  ],
  ['no alert', down({ status: 'UP', check: GOOD }), ['42 s']],
  ['check-fails warning', check({ status: 'L4TOUT', words: '' }), ['10.0.0.7:3000', '3 checks']],
  ['check-fails warning', check({ status: 'constructor', words: '' }), ['constructor']],
  // The state of a service
  [
    'exited warning',
    service({ state: 'exited', reason: 'exit status 0' }),
    ['not in pool web', 'exit status 0', 'muster restart app'],
  ],
  [
    'no alert',
    service({ state: 'exited', pool: undefined, reason: 'exit status 0' }),
    ['app exited', 'not be restarted automatically'],
  ],
  [
    'exited warning',
    service({ state: 'quarantined', restarts: 9, reason: 'exit status 3' }),
    ['not in pool web', 'service app', '9 restarts', 'exit status 3', '"no database"'],
  ],
  [
    'crashed warning',
    service({ state: 'backoff', restarts: 1, reason: 'killed by SIGSEGV', stateAgeMs: 4_000 }),
    ['4 s ago', 'killed by SIGSEGV', '1 restart'],
  ],
  [
    'frozen warning',
    service({ isFrozen: true }, down({ check: { ...BAD, status: 'L7TOUT' } })),
    ['service app', 'kill -CONT 812'],
  ],
  [
    'wrong-port warning',
    service({ state: 'starting', port: 3001 }),
    ['port 3001', 'pid 812', 'port 3000'],
  ],
  [
    'not-ready warning',
    service({
      state: 'starting',
      probe: probe({ code: 503, body: 'warming up', problem: 'answered 503' }),
    }),
    ['1 m', 'GET /up answered 503', '"warming up"'],
  ],
  [
    'not-ready warning',
    service({
      state: 'starting',
      probe: probe({ failure: 'refused', problem: 'nothing is listening on 10.0.0.7:3000 yet' }),
    }),
    ['nothing is listening on 10.0.0.7:3000 yet', 'port 3000', '0.0.0.0'],
  ],
  [
    'not-ready warning',
    service({
      state: 'starting',
      reason: 'nothing is listening on 10.0.0.7:3000 yet',
      lastLine: undefined,
      probe: probe({ code: 200, body: 'hello' }),
    }),
    ['nothing is listening on 10.0.0.7:3000 yet'],
  ],
  [
    'no alert',
    service({ state: 'stopping', reason: 'asked to stop' }, server({ state: 'drain' })),
    ['service app', 'asked to stop', '0 sessions'],
  ],
  [
    'no alert',
    service({ state: 'stopped', reason: 'killed by SIGTERM', stateAgeMs: 2_000 }),
    ['service app', '2 s', 'killed by SIGTERM'],
  ],
  [
    'crashed info',
    service({ restarts: 1, stateAgeMs: 2_000 }, {}),
    ['service app', '2 s ago', '1 restart'],
  ],
  ['memory-limit warning', service({ tooLarge: 'uses 90 MiB' }, {}), ['app on', 'uses 90 MiB']],
  [
    'replaced info',
    service({ replacement: 'was replaced, because it hung' }, {}),
    ['app on', 'because it hung'],
  ],
  [
    'crashed warning',
    service({ restarts: 7, stateAgeMs: 9 * 60_000, failure: 'exit status 1: "Error: x"' }, {}),
    ['9 m ago', 'exit status 1: "Error: x"', '7 restarts'],
  ],
  [
    'crashed warning',
    service({ state: 'starting', restarts: 7, stateAgeMs: 2_000, failure: 'exit status 1' }),
    ['exit status 1', '2 s ago', '7 restarts'],
  ],
  ['no alert', service({ restarts: 7, stateAgeMs: 11 * 60_000 }, {}), ['is in rotation']],
  [
    'stop-waits warning',
    {
      ...service({ state: 'stopping' }, {}),
      node: 'web-2',
      raised: [{ code: 'stop-waits', service: 'app', silent: ['lb-1'] }],
    },
    ['app', 'lb-1'],
  ],
  [
    'maintenance info',
    { searchTerm: 'web', raised: [{ code: 'maintenance', pool: 'web', by: 'ann' }] },
    ['ann', '503'],
  ],
  // Cluster membership
  ['no alert', { ...member({ status: 'left' }), servers: [] }, ['left', '9 s ago']],
  [
    'limit-reached warning',
    raised({ code: 'tasks-limit', application: 'blog' }),
    ['blog', 'pids_limit'],
  ],
  [
    'limit-reached warning',
    raised({ code: 'shm-limit', application: 'blog', service: 'blog_web', bytes: 2 ** 28 }),
    ['blog_web', '256 MiB'],
  ],
  [
    'no-limits info',
    raised({ code: 'no-limits', cause: 'no-systemd', services: ['blog_web'] }),
    ['blog_web', 'systemd'],
  ],
  ['metadata-refused info', raised({ code: 'metadata-refused', application: 'blog' }), ['blog']],
  [
    'disk-low warning',
    raised({
      code: 'disk-low',
      path: '/s',
      percent: 91,
      unit: 'bytes',
      users: [
        { name: 'blog', amount: Infinity },
        { name: '/var/log', amount: 2 ** 28 },
      ],
    }),
    ['91%', 'blog (too many files to count) and /var/log (256 MiB)'],
  ],
  ['key-mismatch warning', { raised: [KEY] }, ['web-2', '10.0.0.7']],
  [
    'host-failed warning',
    { ...member({ status: 'failed' }), ...check({ status: 'L4TOUT' }) },
    ['42 s', '9 s ago', 'cannot connect'],
  ],
  ['agent-silent warning', member({ status: 'failed' }), ['is in rotation', '9 s']],
  [
    'partitioned warning',
    {
      ...member({ status: 'failed' }),
      cluster: { ...CLUSTER, alive: 1, failed: ['web-2', 'web-3'], failedTogether: 2 },
    },
    ['web-2 and web-3', 'lb-1'],
  ],
  ['flapping warning', member({ isUnstable: true, failures: 4 }), ['4 failures']],
  [
    'refused warning',
    { ...member({ refused: ['tag port="99999" is not a port'], endpoints: [] }), servers: [] },
    ['tag port="99999" is not a port'],
  ],
  [
    'refused warning',
    { ...member({ rival: { name: 'web-3', endpoint: '10.0.0.7:3000' } }), servers: [] },
    ['web-3', '10.0.0.7:3000'],
  ],
  [
    'no-balancer warning',
    { ...service({}), balancer: undefined, cluster: { ...CLUSTER, balancers: [] } },
    ['web-2', 'no load balancer'],
  ],
  ['no-route warning', { servers: [], pools: [{ ...POOL, name: 'api' }] }, ['pool web', 'lb-1', 'api']],
  [
    'no-route warning',
    member({ endpoints: [...MEMBER.endpoints, { ...ENDPOINT, pool: 'nope' }] }),
    ['pool nope', 'lb-1'],
  ],
  [
    'check-fails warning',
    { ...down({}), ...member({ endpoints: [...MEMBER.endpoints, { ...ENDPOINT, pool: 'nope' }] }) },
    ['out of pool web for 42 s'],
  ],
  [
    'not-ready warning',
    { ...member({ endpoints: [], tags: { 'pool.web': '' } }), servers: [] },
    ['pool web', 'not ready'],
  ],
  [
    'no alert',
    {
      ...member({ endpoints: [], tags: {} }),
      servers: [],
      records: [record('receipt', { changes: [{ server: 'web-2', pool: 'web', after: null }] })],
    },
    ['pool web', '3 s ago'],
  ],
  ['no alert', { ...member({ endpoints: [], tags: {} }), servers: [] }, ['web-2']],
  [
    'no alert',
    {
      searchTerm: 'lb-2',
      servers: [],
      members: [{ ...MEMBER, name: 'lb-2', tags: { role: 'balancer' }, endpoints: [] }],
    },
    ['lb-2'],
  ],
  ['no alert', { ...member({ status: 'leaving', endpoints: [] }), servers: [] }, ['web-2', 'cluster']],
  ['no-route warning', { servers: [], pools: [] }, ['pool web', 'lb-1']],
  [
    'no alert',
    { ...member({ status: 'left', tags: {}, endpoints: [] }), servers: [] },
    ['web-2 left', '9 s ago'],
  ],
  [
    'name-clash warning',
    {
      ...service({ node: 'web-2' }),
      node: 'web-2',
      balancer: undefined,
      raised: [{ ...CLASH, name: 'web-2' }],
    },
    ['web-2', '10.0.0.9:7946'],
  ],
  [
    'client-limited warning',
    raised({
      code: 'client-limited',
      address: '203.0.113.7',
      pool: 'web',
      offence: 'blocked',
      others: ['203.0.113.8'],
    }),
    ['203.0.113.7', '203.0.113.8', 'pool web', 'trusted_proxies', 'client_limits'],
  ],
  // Problems of the local node
  [
    'config-invalid warning',
    raised({ code: 'config-invalid', message: 'muster.yaml:3: what' }),
    ['muster.yaml:3: what'],
  ],
  [
    'change-waits warning',
    raised({
      code: 'change-waits',
      outdated: ['app'],
      unready: [{ name: 'api', reason: undefined }],
    }),
    ['app', 'muster restart api'],
  ],
  [
    'foreign-listener warning',
    raised({ code: 'foreign-listener', service: 'app', port: 3000, holder: 'nc (pid 812)' }),
    ['app', 'nc (pid 812)', 'port 3000'],
  ],
  [
    'run-failed warning',
    raised({
      code: 'run-failed',
      service: 'backup',
      kind: 'failed',
      atMs: 0,
      host: 'web-2',
      result: 'exit status 3',
      line: 'no space left',
    }),
    ['backup', 'web-2', 'exit status 3', 'no space left', 'muster logs backup'],
  ],
  [
    'run-failed warning',
    raised({ code: 'run-failed', service: 'backup', kind: 'missed', atMs: 0 }),
    ['1970-01-01 00:00:00 UTC', 'muster run backup'],
  ],
  [
    'fenced warning',
    raised({ code: 'fenced', application: 'shop' }),
    ['shop', 'files are still on that host'],
  ],
  [
    'copies-differ warning',
    raised({ code: 'copies-differ', application: 'shop' }),
    ['copies of its data differ', 'muster volumes shop'],
  ],
  [
    'backup-late warning',
    raised({ code: 'backup-late', application: 'shop', volume: 'data', place: 'web-2', atMs: 1_000 }),
    ['web-2 since 1970', 'muster backup shop'],
  ],
  [
    'backup-failed warning',
    raised({ code: 'backup-failed', application: 'shop', task: 'snapshot of data', problem: 'denied' }),
    ['snapshot of data', 'denied'],
  ],
  [
    'backup-no-room warning',
    raised({ code: 'backup-no-room', application: 'shop' }),
    ['half of the free space', 'backup.exclude'],
  ],
  [
    'backup-damaged warning',
    raised({ code: 'backup-damaged', application: 'shop', problem: 'bad pack' }),
    ['bad pack', 'volumes delete shop/backups/restic'],
  ],
  [
    'data-host-silent warning',
    raised({ code: 'data-host-silent', application: 'shop', host: 'db-1', atMs: 1_000 }),
    ['a copy from 1970', 'muster restore shop --from db-1'],
  ],
  ['no alert', node({}), ['lb-1', '2 of 2 servers', 'HAProxy 2.6.12', '4 members']],
  ['name-clash warning', raised(CLASH), ['lb-1', '10.0.0.9:7946']],
  [
    'haproxy-down warning',
    balancer({ haproxy: 'unreachable', problem: { code: 'balancer-problem', message: 'no response' } }),
    ['lb-1', 'unreachable', 'no response'],
  ],
  [
    'config-invalid warning',
    balancer({ problem: { code: 'template', message: 'site.hbs:3: nobody' } }),
    ['site.hbs:3: nobody'],
  ],
  [
    'config-invalid warning',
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
    'config-invalid warning',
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
    'config-invalid warning',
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
    'config-invalid warning',
    balancer({
      problem: {
        code: 'config-refused',
        message: `refused\n[ALERT]    (7) : config : parsing [a.cfg:5]: 'http-request' expects ${"'allow', ".repeat(99)}but got 'denny'.`,
      },
    }),
    ['parsing [a.cfg:5]', ' … ', "but got 'denny'."],
  ],
  [
    'config-invalid warning',
    balancer({ problem: { code: 'config-invalid', message: 'muster.yaml:3: what' } }),
    ['muster.yaml:3: what'],
  ],
  [
    'disk-full warning',
    balancer({ problem: { code: 'disk', message: 'ENOSPC: no space left on device, write' } }),
    ['ENOSPC'],
  ],
  [
    'balancer-problem warning',
    balancer({ problem: { code: 'balancer-problem', message: 'something else' } }),
    ['something else'],
  ],
  [
    'drift warning',
    balancer({ drifts: [{ what: "HAProxy's file", outcome: 'kept', agoMs: 1_000 }] }),
    ["HAProxy's file", '1 s ago', 'balancer.drift is set to adopt'],
  ],
  [
    'drift info',
    balancer({ drifts: [{ what: "HAProxy's file", outcome: 'restored', agoMs: 1_000 }] }),
    ['restored'],
  ],
  ['alone warning', cluster({ isAlone: true }), ['lb-1']],
  [
    'partitioned warning',
    cluster({ alive: 1, failed: ['web-2', 'web-3'], failedTogether: 2 }),
    ['lb-1', '2 members', 'web-2 and web-3'],
  ],
  ['key-mismatch warning', raised(KEY), ['web-2', '10.0.0.7']],
  ['disk-full warning', node({ eventLogProblem: 'the disk is full' }), ['lb-1', 'the disk is full']],
  [
    'host-failed warning',
    node({ balancer: undefined, servers: [], ...member({ name: 'web-9', status: 'failed' }) }),
    ['9 s ago', 'muster force-leave web-9'],
  ],
  // The state of a pool
  ['no alert', { searchTerm: 'web' }, ['2 of 2 servers']],
  [
    'check-fails warning',
    { searchTerm: 'web', servers: [DOWN] },
    ['2 of 2 servers', 'web-2 has been out'],
  ],
  [
    'too-few-servers warning',
    { searchTerm: 'web', pools: [{ ...POOL, ready: 1, minServers: 2 }] },
    ['1 of 2 servers', '2 (min_servers)'],
  ],
  [
    'too-few-servers warning',
    { searchTerm: 'web', pools: [{ ...POOL, minServers: 5 }] },
    ['2 of 2 servers', '5 (min_servers)'],
  ],
  [
    'pool-empty critical',
    { searchTerm: 'web', servers: [DOWN], pools: [{ ...POOL, ready: 0 }] },
    ['10 s', 'web-2 has been out'],
  ],
  [
    'pool-empty critical',
    {
      searchTerm: 'web',
      servers: [],
      members: [],
      pools: [{ ...POOL, ready: 0, servers: 0, holdMs: undefined }],
    },
    ['no member announces it'],
  ],
]

const alertsIn = (changes: Otherwise) => buildWhyResult(withFacts(changes)).alerts
const firstAlert = (changes: Otherwise) => alertsIn(changes)[0] as ActiveAlert
const answerTo = (changes: Otherwise) => linesOf(withFacts(changes)).join('\n')
const textsIn = (alert: ActiveAlert) => [alert.summary, alertText(alert)]

test.each(SITUATIONS)(
  'muster why puts %s first, and mentions the relevant facts',
  (found, changes, named) => {
    expect(codesOf(alertsIn(changes))[0] ?? 'no alert').toBe(found)
    for (const fact of named) expect(answerTo(changes)).toContain(fact)
  },
)

test("a failed health check is described in plain words rather than in HAProxy's terms", () => {
  const sentence = alertText(firstAlert(check({ status: 'L4TOUT', words: 'Layer4 timeout' })))
  expect(sentence).not.toContain('Layer4')
})

test('no alert text has a gap where a fact is missing, or claims that users are affected', () => {
  const texts = SITUATIONS.flatMap(([, changes]) => [
    answerTo(changes),
    ...alertsIn(changes).flatMap(textsIn),
  ])
  const gaps = [MISSING, 'undefined', 'NaN', ' ,', ' ;', '()', 'affected']
  expect(texts.filter(text => gaps.some(gap => text.includes(gap)))).toEqual([])
})

test('strings from another agent cannot inject newlines or terminal escape codes into alerts', () => {
  const hostile = (facts: unknown) =>
    JSON.parse(JSON.stringify(facts), (key, value: unknown) =>
      typeof value === 'string' && key !== 'state' ? `${value}\u001b[2J\r\u202e\nx` : value,
    ) as never
  const texts = SITUATIONS.flatMap(([, changes]) => {
    const facts = withFacts(changes)
    const { servers, services, pools } = facts
    const changed = {
      ...facts,
      servers: hostile(servers),
      services: hostile(services),
      pools: hostile(pools),
    }
    return [...linesOf(changed), ...findAlerts(changed).flatMap(textsIn)]
  })
  expect(texts.filter(text => /\p{C}/u.test(text ?? ''))).toEqual([])
})

test('a response that arrived after the reason for a slow start was recorded is not quoted as the cause', () => {
  const late = probe({ code: 200, body: 'hello' })
  const starting = service({ state: 'starting', reason: 'nothing listens yet', probe: late })
  expect(alertText(firstAlert(starting))).not.toContain('hello')
})

test('docs/reference/alerts.md lists exactly the alert codes that exist', () => {
  const page = readFileSync(
    resolve(import.meta.dirname, '../../../../docs/reference/alerts.md'),
    'utf8',
  )
  const codes = Object.entries(ALERT_TYPES).map(([key, { code = key }]) => code)
  const listed = [...page.matchAll(/^\| `([a-z-]+)` \| (?:critical|warning|info)/gm)].map(
    ([, code]) => code,
  )
  expect(new Set(listed)).toEqual(new Set(codes))
})

test('a drained server that fails its health checks gets both alerts, but a server reported twice gets only one', () => {
  const others = alertsIn({ ...down({}), drains: [DRAIN], silent: ['web-2'] })
  expect(codesOf(others)).toEqual(['drained info', 'check-fails warning', 'agent-silent warning'])
  expect(findAlerts({ ...FACTS, servers: [DOWN, DOWN] })).toHaveLength(1)
})

test('muster doctor shows one line for a crashing service and its server, while muster why shows every alert', () => {
  const paused = { state: 'drain', why: 'ejected-flapping', reason: 'traffic resumes in 8 s' } as const
  const looping = service({ restarts: 3, stateAgeMs: 2_000 }, server(paused))
  const [found, ...others] = findAlerts(withFacts({ ...looping, searchTerm: undefined }))
  expect(alertText(found as ActiveAlert)).toMatch(
    /^service app on web-2 exited .*, 3 restarts so far \(traffic resumes in 8 s\).*: muster logs app/,
  )
  expect(others).toEqual([])

  const crashed = service({ state: 'backoff', reason: 'exit status 1' }, down({}))
  expect(codesOf(findAlerts(withFacts({ ...crashed, searchTerm: undefined })))).toEqual([
    'crashed warning',
  ])
  expect(codesOf(alertsIn(crashed))).toEqual(['crashed warning', 'check-fails warning'])
})

test('muster doctor does not report a member that left on purpose', () => {
  const gone = { ...member({ status: 'left', tags: {}, endpoints: [] }), servers: [] }
  expect(codesOf(findAlerts(withFacts({ ...gone, searchTerm: undefined })))).toEqual([])
})

test('a node with the wrong cluster key is reported as a key mismatch, not as being alone', () => {
  const alerts = [{ code: 'key-mismatch', ip: '10.0.0.9', member: undefined }] as const
  const facts = withFacts({ ...cluster({ isAlone: true }), raised: alerts })
  expect(codesOf(findAlerts(facts))).toEqual(['key-mismatch warning'])
})

test("a pool's total includes servers whose service is not ready", () => {
  const facts = withFacts({
    ...service({ state: 'backoff' }),
    searchTerm: 'web',
    pools: [{ ...POOL, ready: 1, servers: 1 }],
  })
  expect(linesOf(facts)).toContain('pool web has 1 of 2 servers in rotation')
})

test('a setting that is missing from the template is reported as a warning that names the servers', () => {
  const facts = withFacts(balancer({ missingSettings: [{ setting: 'check', servers: ['web/a'] }] }))
  expect(codesOf(findAlerts(facts))).toEqual(['missing-setting warning'])
  expect(alertText(findAlerts(facts)[0] as ActiveAlert)).toMatch(/^check is missing for web\/a: /)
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
  expect(findAlerts(facts).map(alertText)).toEqual([
    expect.stringMatching(/^service on-3003 on lb-1 exited 1 m ago .*: exit status 3/),
  ])
})

test('a problem in the current files is shown instead of an older problem', () => {
  const alerts = [{ code: 'template', message: 'site.hbs:1: old' }] as const
  const problem = { code: 'template', message: 'site.hbs:2: new' } as const
  const [first] = findAlerts(withFacts({ ...raised(...alerts), balancer: { ...BALANCER, problem } }))
  expect(alertText(first as ActiveAlert)).toMatch(/site.hbs:2: new\./)
})

test('a server that does not give the expected response is not reported as frozen', () => {
  const facts = withFacts({
    ...check({ status: 'L7TOUT' }),
    pools: [{ ...POOL, expects: 'string role:master' }],
  })
  expect(codesOf(findAlerts(facts))).toEqual(['check-fails warning'])
})

test("a node's worst alert comes first, and muster why finds nothing for an unknown name", () => {
  const facts = withFacts({
    ...raised(WARNING),
    servers: [DOWN, { ...SERVER, name: 'web-3' }],
  })
  expect(codesOf(findAlerts(facts))).toEqual(['check-fails warning', 'no-cluster-key warning'])
  expect(linesOf({ ...FACTS, searchTerm: 'nobody', members: [], servers: [] })).toEqual([])
})

test('all alerts stay the same when every sentence is replaced by a random word', async () => {
  const found = () => SITUATIONS.map(([, facts]) => codesOf(findAlerts(withFacts(facts))))
  expect(await withRandomSentences(found)).toEqual(found())
  expect(await withRandomSentences(() => firstAlert(down({})).description)).toMatch(/^\w+$/)
})

test('the reason that an operator gives for a drain never adds or changes an alert', () => {
  const cases = SITUATIONS.map(([, facts]) => withFacts(facts))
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
        findAlerts({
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
    'must keep at least 1',
    'has not been joined',
    'over: ENOSPC',
  ])
    expect(found(reason)).toEqual(plain)
})

test('a service without a pool gets no alert about a missing load balancer, even if another service on its host has a pool', () => {
  const alone = { balancer: undefined, servers: [], cluster: { ...CLUSTER, balancers: [] } }
  const facts = withFacts({
    ...service({ name: 'cron', pool: undefined }),
    ...alone,
    searchTerm: 'cron',
  })
  expect(findAlerts(facts).map(({ code }) => code)).not.toContain('no-balancer')
})

test('a second crash raises a warning for ten minutes, even though the service is ready again', () => {
  const crashed = { stateAgeMs: 60_000, failure: 'exit status 134', errorLine: 'heap out of memory' }
  expect(firstAlert(service({ ...crashed, restarts: 1 }, {})).severity).toBe('info')
  expect(firstAlert(service({ ...crashed, restarts: 2 }, {}))).toMatchObject({
    severity: 'warning',
    summary: 'app keeps crashing on web-2',
    errorLine: 'heap out of memory',
  })
})

test('an application that no live load balancer routes to raises a critical alert, unless a deploy is running', () => {
  const found = (tried: number | undefined, routedApplications: string[]) => {
    const members = [
      {
        ...MEMBER,
        tags: recordTags({ deploys: { blog: { complete: 7, tried } } }),
        endpoints: [{ ...ENDPOINT, pool: 'blog_web' }],
      },
    ]
    const applications = ['blog']
    return alertsIn(
      node({ members, servers: [], cluster: { ...CLUSTER, applications, routedApplications } }),
    )
  }
  expect(found(undefined, [])).toMatchObject([
    { severity: 'critical', summary: 'blog has no route on lb-1', labels: { applications: ['blog'] } },
  ])
  expect(codesOf(found(undefined, ['blog']))).toEqual(['no-route warning'])
  expect(found(8, [])).toEqual([])
})

test("if the open file limit caps HAProxy's connections, the advice names that limit instead of max_connections", () => {
  const full = { used: 1_300, max: 1_361, largest: undefined, filesMax: 4_096 }
  const { next } = firstAlert(raised({ code: 'connections-full', full, refused: 9 }))
  expect(next.advice).toContain('open file limit, currently 4096')
  expect(next.advice).not.toContain('max_connections')
})

test('a dead HAProxy is only a warning while another load balancer holds the virtual IP', () => {
  const found = (active: string) =>
    codesOf(
      alertsIn({
        ...raised({ code: 'haproxy-down', isHalted: true }),
        addresses: [{ ip: '10.0.0.50', active: [active], balancers: [] }],
      }),
    )
  expect([found('lb-1'), found('lb-2')]).toEqual([['haproxy-down critical'], ['haproxy-down warning']])
})

const THREE = ['web-1', 'web-2', 'web-3']

test('a server is blamed for errors only if it does worse than the other servers in its pool', () => {
  const blamed = (...failures: number[]) => {
    const servers = failures.map((failed, index) => ({
      ...SERVER,
      name: THREE[index] as string,
      traffic: { ...TRAFFIC, errors5xx: failed },
      recent: { requests: 30, failed },
    }))
    const alerts = findAlerts(withFacts(node({ servers, members: [] })))
    return alerts.filter(({ code }) => code === 'outlier').map(({ labels }) => labels.subject)
  }
  expect(blamed(1, 2, 3)).toEqual([])
  expect(blamed(0, 0, 4)).toEqual([]) // the last errors of a burst
  expect(blamed(30, 30, 30)).toEqual([])
  expect(blamed(0, 1, 9)).toEqual(['web-3'])
  expect(blamed(0, 30, 30)).toEqual(['web-2', 'web-3'])
  expect(blamed(9)).toEqual(['web-1'])
})

test('if a service was killed by a signal, the alert points to the system log, unless the service printed the cause', () => {
  const killed = { restarts: 7, failure: 'killed by SIGABRT', failureCode: 'killed' } as const
  expect(alertText(firstAlert(service(killed, {})))).toMatch(
    /the system log, run this on \S+: sudo journalctl -e$/,
  )
  expect(alertText(firstAlert(service({ ...killed, errorLine: 'heap limit' }, {})))).toContain(
    'muster logs',
  )
})

test('a single crash is a warning for the first few seconds, even though the service is ready again', () => {
  const severityAfter = (stateAgeMs: number) =>
    firstAlert(service({ restarts: 1, failure: 'exit status 1', stateAgeMs }, {})).severity
  expect([500, 3_000, 6_000].map(severityAfter)).toEqual(['warning', 'warning', 'info'])
})

test('a crash is the cause of an empty pool and its failed requests, but an alert never inhibits a more severe one', () => {
  const failing = {
    code: 'requests-fail',
    pool: 'web',
    requests: 20,
    failed: 9,
    isWidespread: false,
  } as const
  const changes = {
    ...service({ state: 'backoff' }),
    ...raised(failing),
    pools: [{ ...POOL, ready: 0 }],
  }
  const [empty, crashed, failed] = withCauses(alertsIn(changes))
  expect(empty).toMatchObject({ code: 'pool-empty', cause: crashed?.id, isInhibited: undefined })
  expect(failed).toMatchObject({ code: 'requests-fail', cause: empty?.id, isInhibited: true })
})

test('a host that failed long ago does not explain requests that fail now', () => {
  const failing = {
    code: 'requests-fail',
    pool: 'web',
    requests: 20,
    failed: 9,
    isWidespread: false,
  } as const
  const alerts = alertsIn({ ...member({ status: 'failed' }), ...down({}), ...raised(failing) })
  const causeAfter = (laterMs: number) =>
    withCauses(alerts.map((alert, index) => ({ ...alert, sinceMs: index * laterMs })))[1]?.cause
  expect([causeAfter(5_000), causeAfter(600_000)]).toEqual([alerts[0]?.id, undefined])
})

test("an application's pool is not reported as empty while its first deploy is running migrations", () => {
  const empty = { servers: [], members: [], pools: [{ ...POOL, name: 'shop_web', ready: 0 }] }
  const codesWith = (undeployed: string[]) =>
    codesOf(alertsIn({ ...empty, searchTerm: 'shop_web', undeployed }))
  expect([codesWith([]), codesWith(['shop'])]).toEqual([['pool-empty critical'], []])
})

test("the alert does not say that requests are waiting while HAProxy's backup server is up", () => {
  const pools = [{ ...POOL, ready: 0, backup: 'sorry' }]
  const sentence = alertText(firstAlert({ searchTerm: 'web', servers: [DOWN], pools }))
  expect(sentence).toContain('sorry')
  expect(sentence).not.toContain('wait')
})

test("if a service's environment variables differ between hosts, the alert names the hosts and the variables", () => {
  const environments = THREE.map(node => ({
    node,
    service: 'app',
    variables: [
      { name: 'MODE', digest: 'aaaa' },
      { name: 'SESSION_SECRET', digest: node === 'web-1' ? 'bbbb' : 'cccc' },
      ...(node === 'web-1' ? [] : [{ name: 'NEW', digest: 'dddd' }]),
    ],
  }))
  expect(firstAlert(node({ environments })).description).toBe(
    'app runs with different values of NEW and SESSION_SECRET: one set on web-2 and web-3 and one set on web-1',
  )
  expect(alertsIn(node({ environments: environments.slice(1) }))).toEqual([])
})

test('a deploy that has reached only some hosts raises no alert about environment variables', () => {
  const environments = THREE.map(node => ({
    node,
    service: 'app',
    variables: [{ name: 'SOURCE_COMMIT', digest: node === 'web-1' ? 'bbbb' : 'cccc' }],
  }))
  expect(alertsIn(node({ environments }))).toEqual([])
})

test("another agent's alert is listed once, and its next step is never a command", () => {
  const own = firstAlert(down({}))
  const told = (id: string) => fromSharedAlert({ ...toSharedAlert(own, 0), id }, 0)
  const alerts = alertsIn(node({ ...down({}), reported: [told(own.id), told('other'), told('other')] }))
  expect(alerts.map(({ id, next }) => [id, next.command])).toEqual([
    [own.id, 'muster why web-2'],
    ['other', undefined],
  ])
})

test('a member that is not allowed to read logs gets no log lines in shared alerts', () => {
  const alert = firstAlert(service({ state: 'backoff', reason: 'token=1', errorLine: 'token=1' }))
  expect(JSON.stringify(toSharedAlert(alert, 0, true))).not.toMatch(/token|no database/)
})

test('workers with the same name on two hosts get separate alerts', () => {
  const services = ['a', 'b'].map(node => ({
    ...SERVICE,
    node,
    name: 'jobs',
    pool: undefined,
    state: 'backoff',
  }))
  expect(findAlerts(withFacts(node({ services }))).map(({ summary }) => summary)).toEqual([
    'jobs crashed on a',
    'jobs crashed on b',
  ])
})

test('a disk-full alert is labeled with each application that runs on the host', () => {
  const services = [{ ...SERVICE, name: 'shop_web' }]
  const cluster = { ...CLUSTER, applications: ['blog', 'shop'], routedApplications: ['blog', 'shop'] }
  const alerts = findAlerts(withFacts(node({ services, cluster, eventLogProblem: 'the disk is full' })))
  expect(alerts.find(({ code }) => code === 'disk-full')?.labels.applications).toEqual(['shop'])
})

test('no alert puts a hostile name into a command without quoting it', () => {
  const name = 'a$(reboot)'
  const texts = SITUATIONS.flatMap(([, changes]) => {
    const rename = (_: string, value: unknown) =>
      typeof value === 'string' ? value.replace(/^(web|app|lb)\b/, `${name}$1`) : value
    return linesOf(JSON.parse(JSON.stringify(withFacts(changes)), rename))
  })
  // Also render each alert type with the hostile name in all of its fields, both as a string and in a
  // list.
  for (const type of Object.values(ALERT_TYPES))
    for (const value of [name, [name], [{ name }]]) {
      const fields = new Proxy({}, { get: (_, field) => (field === 'facts' ? FACTS : value) })
      try {
        texts.push(alertText(renderAlertTexts(type as AlertType<unknown>, fields)))
      } catch {
        // This alert type needs fields of a different shape.
      }
    }
  expect(texts.filter(text => text?.includes(`'${name}`)).length).toBeGreaterThan(50)
  const unquoted = /\b(muster [a-z-]+|docker \w+|serf \w+|kill|arping)( -[\w-]+| \d+| '[^']*')*[ =]a\$/
  expect(texts.filter(text => unquoted.test(text ?? ''))).toEqual([])
})

test('the alert texts for all situations match the snapshot', async () => {
  const lines = SITUATIONS.map(([found, changes]) => {
    const [alert] = alertsIn(changes)
    return `${found}: ${alert ? textsIn(alert).join(' | ') : linesOf(withFacts(changes))[0]}\n`
  })
  await expect(lines.join('')).toMatchFileSnapshot('sentences.snapshot.txt')
})

test('the alert about a failed host that has data suggests muster restore instead of force-leave', () => {
  const data = {
    code: 'data-host-silent',
    application: 'shop',
    host: 'db-1',
    ip: '10.0.0.7',
    atMs: 1,
  } as const
  const { next } = firstAlert({ ...member({ status: 'failed' }), servers: [], raised: [data] })
  expect(next.command).toBe('muster restore shop --from db-1')
})

test('a lost volume is reported instead of the crashes that it causes', () => {
  const facts = withFacts({
    ...service({ name: 'shop_db', state: 'backoff', restarts: 5 }),
    searchTerm: undefined,
    cluster: { ...CLUSTER, applications: ['shop'] },
    raised: [{ code: 'volume-lost', application: 'shop', volume: 'data' }],
  })
  const shown = withCauses(findAlerts(facts)).filter(({ isInhibited }) => !isInhibited)
  expect(codesOf(shown)).toEqual(['volume-lost warning'])
})
