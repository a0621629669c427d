import { readFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { expect, test } from 'vitest'
import type { ServiceFacts } from './facts.ts'
import type { Finding } from './cases.ts'
import { findingsOf } from './findings.ts'
import {
  BAD,
  BALANCER,
  balancer,
  check,
  DOWN,
  down,
  DRAIN,
  FACTS,
  type FoundCase,
  GOOD,
  probe,
  MEMBER,
  member,
  node,
  POOL,
  record,
  CLUSTER,
  cluster,
  SERVER,
  server,
  SERVICE,
  service,
  TRAFFIC,
  withFacts,
  withRandomSentences,
} from '../../../test/support/sample-facts.ts'
import { FINDINGS } from '../../messages/sentences.ts'
import { sentenceOf } from './sentence.ts'

const ENDPOINT = { pool: 'web', port: 3000, weight: undefined, state: 'ready' } as const
const CLASH = { code: 'name-clash', name: 'lb-1', rival: '10.0.0.9:7946' } as const
const KEY = { code: 'key-mismatch', ip: '10.0.0.7', member: 'web-2' } as const
const BACK = { code: 'rolled-back', generation: 3 } as const

const CASES: readonly FoundCase[] = [
  // traffic
  [
    'serving',
    'ok',
    {},
    /^web-2 takes traffic in pool web: announced ready, HAProxy says UP \(L7OK\), 14 requests per second, last request 0 s ago$/,
  ],
  [
    'drained',
    'wished',
    { drains: [DRAIN] },
    /^web-2 was drained by anna@lb-1 3 m ago \("new disk"\): 2 open sessions; to undo: muster drain --undo web-2$/,
  ],
  [
    'drain-held-back',
    'wrong',
    { drains: [{ ...DRAIN, heldBack: 'web' }] },
    /but still gets traffic, because pool web has no other live server$/,
  ],
  [
    'leaving',
    'wished',
    server({ state: 'drain', reason: 'its own agent drains it' }),
    /^web-2 takes no new clients in pool web: its own agent drains it; 0 sessions left$/,
  ],
  [
    'changed-by-hand',
    'wrong',
    server({ status: 'MAINT', drift: { outcome: 'left alone for a while', agoMs: 5_000 } }),
    /somebody set it to MAINT in HAProxy by hand, 5 s ago, left alone/,
  ],
  [
    'not-placed',
    'wrong',
    server({ state: 'down', status: 'MAINT', reason: 'announced ready' }),
    /^web-2 is not in HAProxy yet for pool web/,
  ],
  [
    'drift',
    'ok',
    server({ drift: { outcome: 'restored', agoMs: 5_000 } }),
    /^web-2 takes traffic in pool web: somebody changed it in HAProxy by hand 5 s ago, restored$/,
  ],
  [
    'not-placed',
    'wrong',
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
    /^web-2 is not in HAProxy yet for pool web: no slots$/,
  ],
  [
    'haproxy-down',
    'wrong',
    { balancer: { ...BALANCER, haproxy: 'unreachable' } },
    /^web-2 may get no traffic: HAProxy on lb-1 is unreachable$/,
  ],
  [
    'unclaimed',
    'wrong',
    { ...server({ reason: 'nobody claims it, under checks', why: 'unclaimed' }), members: [] },
    /^web-2 takes traffic in pool web, and no member announces it: nobody claims it, under checks$/,
  ],
  ['weight-zero', 'wrong', server({ haproxyWeight: 0 }), /: its tag gives it weight 1, HAProxy has 0$/],
  [
    'weight-zero',
    'wished',
    server({ weight: 0 }),
    /^web-2 gets no new clients in pool web: its tag gives it weight 0, HAProxy has 1$/,
  ],
  [
    'flapping',
    'wrong',
    {
      ...server({
        state: 'drain',
        reason: 'it failed too often; traffic resumes in 9 s',
        why: 'held-out',
      }),
    },
    /^web-2 is kept out of pool web: it failed too often/,
  ],
  [
    'slow',
    'wrong',
    {
      balancer: {
        ...BALANCER,
        guards: [{ guard: 'slow server', pool: 'web', server: 'web-2', share: 0.5 }],
      },
    },
    /but less than its share: web-2 answers much slower/,
  ],
  [
    'flapping',
    'wrong',
    server({ downs: 5 }),
    /but it flaps: HAProxy's checks failed and passed again 5 times, last 42 s ago$/,
  ],
  [
    'flapping',
    'wrong',
    { records: [1, 2, 3].map(at => record('member', { event: 'failed', member: 'web-2' }, at)) },
    /its member failed and came back 3 times/,
  ],
  [
    'errors',
    'wrong',
    server({ traffic: { ...TRAFFIC, errors5xx: 300 } }),
    /its checks pass, but 300 of 900 requests since its start or HAProxy's last reload were answered with 5xx, and 0 connections failed$/,
  ],
  ['silent', 'wrong', { silent: ['web-2'] }, /but the agent of web-2 does not answer/],
  [
    'below-minimum',
    'ok',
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
    /a drain by anna was refused 3 s ago: pool web has 1 server in traffic on lb-1 and must keep 1; 0 would remain$/,
  ],
  [
    'running',
    'ok',
    service({ pool: undefined as never }, { servers: [], members: [] }),
    /^app has been running for 1 m \(pid 812\); it serves no pool$/,
  ],
  [
    'running',
    'ok',
    service({}),
    /^web-2 has been ready for 1 m \(pid 812\) and is announced for pool web; no balancer \(lb-1\) has confirmed that it has this server$/,
  ],
  // checks
  [
    'check-status',
    'wrong',
    down({ probe: probe({ code: 500, body: 'database gone\n', problem: 'answered 500' }) }),
    /^web-2 has been out of pool web for 42 s: GET \/up answered 500, 3 checks failed; last body "database gone"$/,
  ],
  [
    'refused-connection',
    'wrong',
    check({ status: 'L4CON', words: 'Connection refused' }),
    /nothing listens on 10\.0\.0\.7:3000: connection refused, 3 checks failed$/,
  ],
  [
    'unreachable',
    'wrong',
    check({ status: 'L4CON', words: 'No route to host' }),
    /no connection to 10\.0\.0\.7:3000: No route to host/,
  ],
  [
    'unreachable',
    'wrong',
    check({ status: 'L4TOUT' }),
    /its host is off, disconnected, or drops packets$/,
  ],
  [
    'timeout',
    'wrong',
    check({ status: 'L7TOUT' }),
    /not answered within the check's timeout.*frozen or overloaded/,
  ],
  [
    'check-tls',
    'wrong',
    check({ status: 'L6RSP', words: 'SSL handshake failure' }),
    /TLS fails: SSL handshake failure/,
  ],
  [
    'check-socket',
    'wrong',
    check({ status: 'SOCKERR', words: 'too many files' }),
    /HAProxy cannot make a connection: too many files/,
  ],
  [
    'check-answer',
    'wrong',
    check({ status: 'L7RSP', words: 'Layer7 invalid response' }),
    /HAProxy reports: Layer7 invalid response/,
  ],
  [
    'recovering',
    'wrong',
    check({ status: 'L7OK' }),
    /HAProxy's next good checks \(HAProxy says DOWN\)$/,
  ],
  [
    'entering',
    'wrong',
    server({ state: 'entering', probe: probe({ code: 404, body: '', problem: 'answered 404' }) }),
    /^web-2 is not in pool web yet: it is announced, but its first probe fails: GET \/up answered 404$/,
  ],
  [
    'recovering',
    'ok',
    down({ status: 'UP', check: GOOD }),
    /^web-2 has been out of pool web for 42 s: it answers again, .*\(HAProxy says UP\)$/,
  ],
  // service
  [
    'quarantined',
    'wrong',
    service({ state: 'quarantined', restarts: 9, reason: 'exit status 3' }),
    /^web-2 is not in pool web: its service app was given up after 9 restarts: exit status 3; its last output: "no database"$/,
  ],
  [
    'crashed',
    'wrong',
    service({ state: 'backoff', restarts: 1, reason: 'killed by SIGSEGV', stateAgeMs: 4_000 }),
    /ended 4 s ago: killed by SIGSEGV; it is started again \(1 restart so far\)/,
  ],
  [
    'frozen',
    'wrong',
    service({ isFrozen: true }, down({ check: { ...BAD, status: 'L7TOUT' } })),
    /^web-2 has been out of pool web for 42 s: the process of its service app \(pid 812\) is stopped by a signal or a debugger/,
  ],
  [
    'wrong-port',
    'wrong',
    service({ state: 'starting', port: 3001 }),
    /its service app is configured for port 3001, and its process \(pid 812\) listens on port 3000$/,
  ],
  [
    'not-ready',
    'wrong',
    service({
      state: 'starting',
      probe: probe({ code: 503, body: 'warming up', problem: 'answered 503' }),
    }),
    /has run for 1 m and is not ready: GET \/up answered 503, body "warming up"/,
  ],
  [
    'not-ready',
    'wrong',
    service({
      state: 'starting',
      probe: probe({ failure: 'refused', problem: 'nothing listens on 10.0.0.7:3000 yet' }),
    }),
    /is not ready: nothing listens on 10\.0\.0\.7:3000 yet; it listens on port 3000 only for this host, so let it listen on 0\.0\.0\.0/,
  ],
  [
    'not-ready',
    'wrong',
    service({
      ...{ state: 'starting', reason: 'nothing listens on 10.0.0.7:3000 yet', lastLine: undefined },
      probe: probe({ code: 200, body: 'hello' }),
    }),
    /and is not ready: nothing listens on 10\.0\.0\.7:3000 yet$/,
  ],
  [
    'stopping',
    'wished',
    service({ state: 'stopping', reason: 'asked to stop' }, server({ state: 'drain' })),
    /^web-2 takes no new clients in pool web: its service app is being drained and stopped \(asked to stop\), 0 sessions left$/,
  ],
  [
    'stopped',
    'wrong',
    service({ state: 'stopped', reason: 'asked to stop' }),
    /its service app has been stopped for 1 m: asked to stop$/,
  ],
  [
    'restarted',
    'ok',
    service({ restarts: 1, stateAgeMs: 2_000 }, {}),
    /^web-2 takes traffic in pool web: its service app ended and was started again 2 s ago, 1 restart so far$/,
  ],
  [
    'crash-loop',
    'wrong',
    service({ restarts: 7, stateAgeMs: 9 * 60_000, failure: 'exit status 1: "Error: x"' }, {}),
    /ended and was started again 9 m ago: exit status 1: "Error: x", 7 restarts so far$/,
  ],
  [
    'crashed',
    'wrong',
    service({ state: 'starting', restarts: 7, stateAgeMs: 2_000, failure: 'exit status 1' }),
    /its service app ended: exit status 1; it was started again 2 s ago and is not ready yet \(7 restarts so far\)$/,
  ],
  ['serving', 'ok', service({ restarts: 7, stateAgeMs: 11 * 60_000 }, {}), /^web-2 takes traffic/],
  [
    'stop-waits',
    'wrong',
    {
      ...service({ state: 'stopping' }, {}),
      node: 'web-2',
      cluster: { ...CLUSTER, warnings: [{ code: 'stop-waits', service: 'app', silent: ['lb-1'] }] },
    },
    /^app is being stopped and waits for an answer from lb-1$/,
  ],
  [
    'warning',
    'wrong',
    {
      ...service({}, server({ state: 'drain', reason: 'its own agent drains it' })),
      node: 'web-2',
      cluster: { ...CLUSTER, warnings: [{ code: 'service-rejected', service: 'app' }] },
    },
    /^app gets no requests until its next restart, because its version answered with errors$/,
  ],
  // membership
  [
    'left',
    'wished',
    { ...member({ status: 'left' }), servers: [] },
    /^web-2 is not in pool web: its member left the cluster on purpose 9 s ago$/,
  ],
  [
    'key-mismatch',
    'wrong',
    { cluster: { ...CLUSTER, warnings: [KEY] } },
    /^web-2 \(10\.0\.0\.7\) uses a ring key that this node does not have/,
  ],
  [
    'failed',
    'wrong',
    { ...member({ status: 'failed' }), ...check({ status: 'L4TOUT' }) },
    /^web-2 has been out of pool web for 42 s: its member failed 9 s ago, its agent or host does not respond, and HAProxy's checks fail: no connection/,
  ],
  [
    'failed-served',
    'wrong',
    member({ status: 'failed' }),
    /^web-2 takes traffic in pool web: .*; its agent has not responded for 9 s$/,
  ],
  [
    'partition',
    'wrong',
    {
      ...member({ status: 'failed' }),
      cluster: { ...CLUSTER, alive: 1, failed: ['web-2', 'web-3'], failedTogether: 2 },
    },
    /^web-2 failed 9 s ago, one of 2 members that failed together \(web-2 and web-3\): lb-1 is likely cut off/,
  ],
  [
    'flapping',
    'wrong',
    member({ isUnstable: true, failures: 4 }),
    /its member had 4 failures recently/,
  ],
  [
    'refused',
    'wrong',
    { ...member({ refused: ['tag port="99999" is not a port'], endpoints: [] }), servers: [] },
    /^web-2 is in no pool: balancers refuse its announcement: tag port="99999" is not a port$/,
  ],
  [
    'address-taken',
    'wrong',
    { ...member({ rival: { name: 'web-3', endpoint: '10.0.0.7:3000' } }), servers: [] },
    /web-3 already has 10\.0\.0\.7:3000/,
  ],
  [
    'no-balancer',
    'wrong',
    { ...service({}), balancer: undefined, cluster: { ...CLUSTER, balancers: [] } },
    /^web-2 gets no traffic: no balancer is alive in the cluster$/,
  ],
  [
    'unknown-pool',
    'wrong',
    { servers: [], pools: [{ ...POOL, name: 'api' }] },
    /^web-2 gets no requests for pool web, because lb-1 does not have it; its pools are api$/,
  ],
  [
    'unknown-pool',
    'wrong',
    member({ endpoints: [...MEMBER.endpoints, { ...ENDPOINT, pool: 'nope' }] }),
    /^web-2 takes traffic in pool web, but it also serves pool nope, which lb-1 does not have; its pools are web$/,
  ],
  [
    'check-status',
    'wrong',
    { ...down({}), ...member({ endpoints: [...MEMBER.endpoints, { ...ENDPOINT, pool: 'nope' }] }) },
    /^web-2 has been out of pool web for 42 s/,
  ],
  [
    'withdrawn',
    'wrong',
    { ...member({ endpoints: [], tags: { 'pool.web': '' } }), servers: [] },
    /^web-2 is not in pool web: its service is not ready/,
  ],
  [
    'withdrawn',
    'wrong',
    {
      ...member({ endpoints: [], tags: {} }),
      servers: [],
      records: [record('receipt', { changes: [{ server: 'web-2', pool: 'web', after: null }] })],
    },
    /^web-2 is not in pool web: its member withdrew it 3 s ago/,
  ],
  [
    'no-pool',
    'ok',
    { ...member({ endpoints: [], tags: {} }), servers: [] },
    /serves no pool: it has no tag for a pool$/,
  ],
  [
    'balancer',
    'ok',
    {
      searchTerm: 'lb-2',
      servers: [],
      members: [{ ...MEMBER, name: 'lb-2', tags: { role: 'balancer' }, endpoints: [] }],
    },
    /^lb-2 is alive and is a balancer/,
  ],
  [
    'leaving',
    'wished',
    { ...member({ status: 'leaving', endpoints: [] }), servers: [] },
    /^web-2 is leaving the cluster$/,
  ],
  [
    'announced',
    'ok',
    { servers: [], pools: [] },
    /^web-2 is alive and announces port 3000 for pool web$/,
  ],
  [
    'left',
    'wished',
    { ...member({ status: 'left', tags: {}, endpoints: [] }), servers: [] },
    /^web-2 left the cluster on purpose 9 s ago$/,
  ],
  [
    'name-clash',
    'wrong',
    {
      ...service({ node: 'web-2' }),
      node: 'web-2',
      balancer: undefined,
      cluster: { ...CLUSTER, warnings: [{ ...CLASH, name: 'web-2' }] },
    },
    /^web-2 has lost its name/,
  ],
  // node
  [
    'config-invalid',
    'wrong',
    cluster({ warnings: [{ code: 'config-invalid', message: 'muster.yaml:3: what' }] }),
    /^the configuration was not applied; the previous one stays in force: muster\.yaml:3: what$/,
  ],
  [
    'warning',
    'wrong',
    cluster({
      warnings: [
        BACK,
        { code: 'change-waits', outdated: ['app'], unready: [{ name: 'api', reason: undefined }] },
      ],
    }),
    /^the change of app waits until api is ready;/,
  ],
  [
    'well',
    'ok',
    node({}),
    /^nothing is wrong on lb-1: pool web has 2 of 2 servers in traffic, HAProxy 2\.6\.12 is ready, 4 members alive$/,
  ],
  ['name-clash', 'wrong', cluster({ warnings: [CLASH] }), /^lb-1 has lost its name/],
  [
    'haproxy-down',
    'wrong',
    balancer({ haproxy: 'unreachable', problem: { code: 'balancer-problem', message: 'no answer' } }),
    /^HAProxy on lb-1 is unreachable: no answer$/,
  ],
  [
    'template',
    'wrong',
    balancer({ problem: { code: 'template', message: 'site.hbs:3: nobody' } }),
    /^the template is invalid; the previous one stays in force: site\.hbs:3: nobody$/,
  ],
  [
    'config-refused',
    'wrong',
    balancer({
      problem: {
        code: 'config-refused',
        message:
          'refused: HAProxy refused it\n[NOTICE]   (12) : x\n[ALERT]    (12) : config : parsing [a.cfg:3] : unknown word',
      },
    }),
    /^HAProxy refuses the newest configuration; the previous one stays in force: config : parsing \[a\.cfg:3\] : unknown word$/,
  ],
  [
    'config-refused',
    'wrong',
    balancer({
      problem: {
        code: 'config-refused',
        message:
          "HAProxy refused it\n[ALERT]    (7) : config : Proxy 'f': unable to find required default_backend: 'nope'.\n[ALERT]    (7) : config : Fatal errors found in configuration.",
      },
    }),
    /the previous one stays in force: config : Proxy 'f': unable to find required default_backend: 'nope'\.$/,
  ],
  [
    'config-refused',
    'wrong',
    balancer({
      problem: {
        code: 'config-refused',
        message:
          "HAProxy refused it\n[ALERT]    (7) : config : Error(s) found in configuration file : a.cfg\n[ALERT]    (7) : config : [a.cfg:12] : 'server b/x' : unknown keyword 'foo'",
      },
    }),
    /the previous one stays in force: config : \[a\.cfg:12\] : 'server b\/x' : unknown keyword 'foo'$/,
  ],
  [
    'config-refused',
    'wrong',
    balancer({
      problem: {
        code: 'config-refused',
        message: `refused\n[ALERT]    (7) : config : parsing [a.cfg:5]: 'http-request' expects ${"'allow', ".repeat(99)}but got 'denny'.`,
      },
    }),
    /in force: config : parsing \[a\.cfg:5\]: 'http-request' expects 'allow', .* … .*, but got 'denny'\.$/,
  ],
  [
    'config-invalid',
    'wrong',
    balancer({ problem: { code: 'config-invalid', message: 'muster.yaml:3: what' } }),
    /^the configuration was not applied; the previous one stays in force: muster\.yaml:3: what$/,
  ],
  [
    'disk',
    'wrong',
    balancer({ problem: { code: 'disk', message: 'ENOSPC: no space left on device, write' } }),
    /^HAProxy keeps running, but this node cannot write files: ENOSPC/,
  ],
  [
    'balancer-problem',
    'wrong',
    balancer({ problem: { code: 'balancer-problem', message: 'something else' } }),
    /^HAProxy cannot be updated: something else$/,
  ],
  [
    'drift',
    'wrong',
    balancer({ drifts: [{ what: "HAProxy's file", outcome: 'kept', agoMs: 1_000 }] }),
    /^somebody changed HAProxy's file by hand 1 s ago: kept by balancer.drift: adopt, until somebody runs muster apply$/,
  ],
  [
    'drift',
    'ok',
    balancer({ drifts: [{ what: "HAProxy's file", outcome: 'restored', agoMs: 1_000 }] }),
    /restored$/,
  ],
  [
    'rolled-back',
    'wished',
    cluster({ warnings: [BACK] }),
    /^an operator went back to generation 3 of the configuration/,
  ],
  ['alone', 'wrong', cluster({ isAlone: true }), /^lb-1 is alone/],
  [
    'partition',
    'wrong',
    cluster({ alive: 1, failed: ['web-2', 'web-3'], failedTogether: 2 }),
    /^lb-1 is likely cut off by the network: 2 members failed together \(web-2 and web-3\)$/,
  ],
  ['key-mismatch', 'wrong', cluster({ warnings: [KEY] }), /^web-2 \(10\.0\.0\.7\) uses a ring key/],
  [
    'mass-disappearance',
    'wrong',
    balancer({ guards: [{ guard: 'mass disappearance', pool: 'web', failed: 2, of: 2 }] }),
    /^2 of 2 servers/,
  ],
  [
    'journal',
    'wrong',
    node({ journalProblem: 'the disk is full' }),
    /^the journal of lb-1 cannot be written: the disk is full$/,
  ],
  [
    'failed-members',
    'wrong',
    node({ cluster: { ...CLUSTER, failed: ['web-9'] } }),
    /^1 member of the cluster failed: web-9\./,
  ],
  // pool
  ['pool-well', 'ok', { searchTerm: 'web' }, /^pool web has 2 of 2 servers in traffic$/],
  [
    'pool-degraded',
    'wrong',
    { searchTerm: 'web', servers: [DOWN] },
    /^pool web has 2 of 2 servers in traffic: web-2 has been out of pool web/,
  ],
  [
    'pool-below-minimum',
    'wrong',
    { searchTerm: 'web', pools: [{ ...POOL, ready: 1, minServers: 2 }] },
    /^pool web has 1 of 2 servers in traffic and should have 2 \(min_servers\)$/,
  ],
  [
    'pool-below-minimum',
    'wrong',
    { searchTerm: 'web', pools: [{ ...POOL, minServers: 5 }] },
    /^pool web has 2 of 2 servers in traffic and should have 5 \(min_servers\)$/,
  ],
  [
    'pool-empty',
    'wrong',
    { searchTerm: 'web', servers: [DOWN], pools: [{ ...POOL, ready: 0 }] },
    /^pool web has no server in traffic, requests wait up to 10 s: web-2 has been out of pool web for 42 s: /,
  ],
  [
    'pool-empty',
    'wrong',
    {
      searchTerm: 'web',
      servers: [],
      members: [],
      pools: [{ ...POOL, ready: 0, servers: 0, holdMs: undefined }],
    },
    /^pool web has no server in traffic: no member announces it$/,
  ],
]

const verdictOf = ([, , facts]: FoundCase) => findingsOf(withFacts(facts))[0] as Finding

test.each(CASES)('%s is found first, as %s', (code, severity, facts) => {
  expect(findingsOf(withFacts(facts))[0]).toMatchObject({ code, severity })
})

test('each finding has the expected sentence', () => {
  const wrong = CASES.filter(one => !one[3].test(sentenceOf(verdictOf(one))))
  expect(wrong.map(one => `${sentenceOf(verdictOf(one))} is not ${String(one[3])}`)).toEqual([])
})

test('docs/why.md explains every finding', () => {
  const page = readFileSync(resolve(import.meta.dirname, '../../../docs/why.md'), 'utf8')
  expect(Object.keys(FINDINGS).filter(code => !page.includes(`\`${code}\``))).toEqual([])
})

const codesOf = (findings: readonly Finding[]) =>
  findings.map(({ code, severity }) => `${code} ${severity}`)

test('a server that is drained and fails its checks has both findings; two reports of one server are one finding', () => {
  const others = findingsOf(withFacts({ ...down({}), drains: [DRAIN], silent: ['web-2'] }))
  expect(codesOf(others)).toEqual(['drained wished', 'check-status wrong', 'silent wrong'])
  expect(findingsOf({ ...FACTS, servers: [SERVER, SERVER] })).toHaveLength(1)
})

test('doctor has one line for a crashing service and its server; muster why has all findings', () => {
  const paused = { state: 'drain', why: 'held-out', reason: 'traffic resumes in 8 s' } as const
  const looping = service({ restarts: 3, stateAgeMs: 2_000 }, server(paused))
  const [found, ...others] = findingsOf(withFacts({ ...looping, searchTerm: undefined }))
  expect(sentenceOf(found as Finding)).toMatch(/, 3 restarts so far \(traffic resumes in 8 s\)$/)
  expect(others).toEqual([])

  const crashed = service({ state: 'backoff', reason: 'exit status 1' }, down({}))
  expect(codesOf(findingsOf(withFacts({ ...crashed, searchTerm: undefined })))).toEqual([
    'crashed wrong',
  ])
  expect(codesOf(findingsOf(withFacts(crashed)))).toEqual(['crashed wrong', 'check-status wrong'])
})

test('for doctor, a member that left on purpose is no problem', () => {
  const gone = { ...member({ status: 'left', tags: {}, endpoints: [] }), servers: [] }
  expect(codesOf(findingsOf(withFacts({ ...gone, searchTerm: undefined })))).toEqual(['well ok'])
})

test('doctor has one line for a service whose version was rejected', () => {
  const warnings = [{ code: 'service-rejected', service: 'app' }] as const
  const own = { node: 'web-2', searchTerm: undefined, cluster: { ...CLUSTER, warnings } }
  const facts = withFacts({ ...service({}, server({ state: 'drain' })), ...own })
  expect(codesOf(findingsOf(facts))).toEqual(['warning wrong', 'leaving wished'])
})

test('a node that has another key than the cluster is not said to get no answer', () => {
  const warnings = [{ code: 'key-mismatch', ip: '10.0.0.9' }] as const
  const facts = withFacts(cluster({ isAlone: true, warnings }))
  expect(codesOf(findingsOf(facts))).toEqual(['key-mismatch wrong'])
})

test('a pool counts servers whose service is not ready', () => {
  const facts = withFacts({
    ...service({ state: 'backoff' }),
    searchTerm: 'web',
    pools: [{ ...POOL, ready: 1, servers: 1 }],
  })
  expect(sentenceOf(findingsOf(facts)[0] as Finding)).toMatch(
    /^pool web has 1 of 2 servers in traffic: /,
  )
})

test('a setting that the template lacks is reported, but is not an error', () => {
  const facts = withFacts(balancer({ missingSettings: [{ setting: 'check', servers: ['web/a'] }] }))
  expect(codesOf(findingsOf(facts))).toEqual(['well ok', 'missing-setting ok'])
  expect(sentenceOf(findingsOf(facts)[1] as Finding)).toMatch(/^check is missing for web\/a: /)
})

test('if one of several services on a host crashes, there is one finding, and it names that service', () => {
  const host = { ...MEMBER, name: 'lb-1', endpoints: [] }
  const [a, c] = [3001, 3003].map(port => ({ ...SERVICE, node: 'lb-1', name: `on-${port}`, port }))
  const facts = withFacts({
    ...{
      searchTerm: undefined,
      members: [host],
      servers: [{ ...SERVER, name: 'lb-1', address: '10.0.0.1:3001' }],
    },
    services: [
      a as ServiceFacts,
      { ...(c as ServiceFacts), state: 'backoff', restarts: 6, reason: 'exit status 3' },
    ],
  })
  expect(findingsOf(facts).map(sentenceOf)).toEqual([
    expect.stringMatching(
      /^lb-1:3003 is not in pool web: its service on-3003 ended 1 m ago: exit status 3/,
    ),
  ])
})

test('a problem in the present files is shown instead of an older problem', () => {
  const warnings = [{ code: 'template', message: 'site.hbs:1: old' }] as const
  const problem = { code: 'template', message: 'site.hbs:2: new' } as const
  const [first] = findingsOf(
    withFacts({ ...cluster({ warnings }), balancer: { ...BALANCER, problem } }),
  )
  expect(sentenceOf(first as Finding)).toMatch(/site.hbs:2: new$/)
})

test('a server that does not give the expected answer is not reported as frozen', () => {
  const facts = withFacts({
    ...check({ status: 'L7TOUT' }),
    pools: [{ ...POOL, expects: 'string role:master' }],
  })
  expect(codesOf(findingsOf(facts))).toEqual(['check-answer wrong'])
})

test('the worst finding of a node comes first, and an unknown name has no findings', () => {
  const facts = withFacts({
    ...cluster({ warnings: [BACK] }),
    servers: [DOWN, { ...SERVER, name: 'web-3' }],
  })
  expect(codesOf(findingsOf(facts))).toEqual(['check-status wrong', 'rolled-back wished'])
  expect(findingsOf({ ...FACTS, searchTerm: 'nobody', members: [], servers: [] })).toEqual([])
})

test('all findings stay the same when every sentence is replaced by a random word', async () => {
  const found = () => CASES.map(([, , facts]) => codesOf(findingsOf(withFacts(facts))))
  expect(await withRandomSentences(found)).toEqual(found())
  expect(await withRandomSentences(() => sentenceOf(verdictOf(CASES[0] as FoundCase)))).toMatch(/^\w+$/)
})

test("an operator's reason never adds or changes a finding", () => {
  const cases = CASES.map(([, , facts]) => withFacts(facts))
  const found = (reason: string) =>
    cases.map(facts => {
      const drained = { ...DRAIN, reason }
      const told = facts.servers.map(one => ({ ...one, reason: `drained by anna@lb-1: ${reason}` }))
      const command = record('command', {
        actor: 'anna',
        command: `drain web-2 --reason ${reason}`,
        outcome: reason,
        reason,
      })
      return codesOf(
        findingsOf({
          ...facts,
          drains: [drained],
          servers: told,
          records: [...facts.records, command],
        }),
      )
    })
  const plain = found('x')
  for (const reason of [
    'held out for a test; nobody claimed it',
    'must keep 1',
    'has not been joined',
    'over: ENOSPC',
  ])
    expect(found(reason)).toEqual(plain)
})
