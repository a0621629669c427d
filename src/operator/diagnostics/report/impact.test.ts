import { expect, test } from 'vitest'
import {
  BAD,
  BALANCER,
  CLUSTER,
  DRAIN,
  FACTS,
  MEMBER,
  POOL,
  SERVER,
  SERVICE,
} from '../../../../test/support/sample-facts.ts'
import { summaryLine } from '../../../cluster/api/index.ts'
import type { Facts, RaisedAlert, ServerFacts, ServiceFacts } from '../alerts/facts.ts'
import { makeAlert, nextStepOf } from '../alerts/alert.ts'
import { alertsOf } from '../alerts/alerts.ts'
import { sampleOf } from '../../../../test/support/sample-traffic.ts'
import { ImpactTracker, NO_IMPACT } from './impact.ts'
import { poolsFor, serversSummary } from './parts.ts'
import { type NamedImpact, summaryOf } from './summary.ts'

interface Traffic {
  readonly requests?: number
  readonly failed?: number
  readonly waiting?: number
  readonly isAsleep?: boolean
  readonly backup?: number
  readonly hangs?: boolean
  readonly status?: number
}

/** One second of a balancer. `web` has the servers web-1 to web-3, and `blog` has blog-1. */
interface Second extends Traffic {
  readonly blog?: Traffic
  readonly servers?: Readonly<Record<string, Partial<ServerFacts>>>
  readonly facts?: Partial<Facts>
  readonly raised?: readonly RaisedAlert[]
  readonly haproxy?: 'halted' | 'silent'
  readonly unheard?: readonly string[]
  readonly addresses?: number
  readonly otherRate?: number
}

const HANGS = { state: 'down', status: 'DOWN', check: { ...BAD, status: 'L7TOUT' } } as const
const REFUSES = { ...HANGS, check: { ...BAD, status: 'L4CON', words: 'Connection refused' } }
const ALL_DOWN = { 'web-1': REFUSES, 'web-2': REFUSES, 'web-3': REFUSES }
const ERRS = {
  traffic: { ...SERVER.traffic, errors5xx: 30 },
  recent: { requests: 30, failed: 30 },
} as ServerFacts

function factsOf(second: Second, raised: readonly RaisedAlert[] = []): Facts {
  const names = ['web-1', 'web-2', 'web-3', ...(second.blog ? ['blog-1'] : [])]
  const servers = names.map(name => ({
    ...SERVER,
    name,
    pool: name.slice(0, -2),
    ...second.servers?.[name],
  }))
  const pools = [...new Set(servers.map(({ pool }) => pool))].map(name => {
    const own = servers.filter(({ pool }) => pool === name)
    return {
      ...POOL,
      name,
      servers: own.length,
      ready: own.filter(({ state }) => state === 'ready').length,
    }
  })
  const members = servers.map(({ name, pool }) => ({
    ...MEMBER,
    name,
    tags: { [`pool.${pool}`]: '3000' },
    endpoints: [],
  }))
  const all = [...raised, ...(second.raised ?? [])]
  return { ...FACTS, searchTerm: undefined, servers, pools, members, ...second.facts, raised: all }
}

function poolSampleOf({ requests = 100, failed = 0, waiting = 0, hangs = false, status }: Traffic) {
  const responses = waiting === 0 && !hangs ? requests : 0
  const failures =
    status === undefined
      ? []
      : [{ code: 'server-error', status, method: 'GET', path: '/report', count: failed } as never]
  return { requests, failed, waiting, failures, responses, hasWaited: waiting > 0 }
}

/** `after` lets seconds pass, and returns the status and the summary. */
function balancer(name = 'lb-1') {
  const tracker = new ImpactTracker()
  let atMs = 1e12
  let status: NamedImpact = { ...NO_IMPACT, balancer: name }
  const after = (seconds: number, second: Second = {}) => {
    for (let i = 0; i < seconds; i++) {
      atMs += 1_000
      const pools = {
        web: poolSampleOf(second),
        ...(second.blog && { blog: poolSampleOf(second.blog) }),
      }
      const visitors = { full: undefined, proxies: [], addressCount: second.addresses ?? 1 }
      const sample = sampleOf(pools, { visitors })
      tracker.addSecond(atMs, second.haproxy ?? sample, second.otherRate ?? 0)
      const fallback = { pool: 'web', name: 'fallback', address: undefined, isUp: true }
      tracker.addBackups(
        atMs,
        second.backup === undefined ? [] : [{ ...fallback, requests: second.backup }],
      )
      const facts = factsOf(second, tracker.traffic.alerts())
      const waitingPools = second.waiting ? ['web'] : []
      const state = {
        sleepingPools: second.isAsleep ? ['web'] : [],
        waitingPools,
        unheard: second.unheard ?? [],
        newFailures: 0,
      }
      status = {
        ...tracker.judge({ atMs, facts, alerts: alertsOf(facts), ...state }),
        balancer: name,
      }
    }
    const summary = summaryOf([status])
    return `${summary.status}: ${summaryLine(summary)}`
  }
  return { after, tracker, status: () => status, detail: () => summaryOf([status]).detail }
}

test('"All is well" needs an answered request, and an idle site raises no alarm', () => {
  const { after } = balancer()
  const idle = 'ok: No trouble is known. No response was counted in the last minute.'
  expect(after(5, { requests: 0 })).toBe(idle)
  expect(after(1, { requests: 1 })).toBe('ok: All is well.')
  expect(after(60, { requests: 0 })).toBe(idle)
  expect(after(1, { requests: 0, servers: { 'web-2': HANGS } })).not.toContain('not affected')
})

test('a short wait does not stand for a long failure', () => {
  const { after } = balancer()
  after(30, { failed: 100, hangs: true })
  after(1, { requests: 0, waiting: 1, servers: ALL_DOWN })
  expect(after(20)).toMatch(/^ok: 3,000 requests failed in 30 s/)
})

test('the wait for a first replica is no outage, but all of it counts if the start takes too long', () => {
  const { after } = balancer()
  const waking = { requests: 0, waiting: 1, isAsleep: true }
  after(1, { requests: 0, isAsleep: true })
  after(10, waking)
  expect(after(1, { requests: 1 })).toBe('ok: All is well.')
  after(1, { requests: 0, isAsleep: true })
  after(10, waking)
  after(2, { requests: 0, waiting: 1, servers: ALL_DOWN })
  expect(after(20, { requests: 1 })).toMatch(/waited for 12 s/)
})

test('the summary does not say that users are not affected while a site of labels gets a 503', () => {
  const container = { name: 'notes', host: 'host-a', notes: [] }
  const reason = { code: 'container-unpublished', port: 7300 } as const
  const facts = { containers: [{ container, routes: ['notes.test'], reason, isBlocked: true }] }
  const { after } = balancer()
  expect(after(5, { facts })).toBe(
    'degraded: notes has no published port. Visitors cannot reach that site.',
  )
  expect(after(5, { facts, servers: { 'web-2': HANGS } })).toMatch(/^degraded: web-2 /)
})

test('requests that hang end "All is well" before the first one has failed', () => {
  const { after } = balancer()
  after(5)
  expect(after(4, { hangs: true })).toBe(
    'ok: No trouble is known. Requests come in, but are not answered yet.',
  )
})

test('users wait while a whole pool answers nothing, and Muster does not claim that its servers hang', () => {
  const { after, detail } = balancer()
  const hung = {
    detector: 'outlier',
    pool: 'web',
    cause: 'hung',
    isEjected: false,
    isConfirmed: false,
  } as const
  const silent = { detector: 'silent pool', pool: 'web', hasOpenRequests: true } as const
  const facts = { balancer: { ...BALANCER, detections: [{ ...hung, server: 'web-1' }, silent] } }
  expect(after(1, { hangs: true, facts })).toBe(
    'outage: Users are waiting. web-1, web-2 and web-3 answer nothing.',
  )
  expect(detail()).toMatch(/they hang, or are overloaded, .* set scale\.concurrency/)
  after(1, { hangs: true, facts: { ...facts, pools: [{ ...POOL, hasLimit: true }] } })
  expect(detail()).toMatch(/such as a database\.$/)
})

test('for ten minutes after a fault, the summary says how long users have waited', () => {
  const { after } = balancer()
  expect(after(4, { waiting: 9, servers: ALL_DOWN })).toBe(
    'outage: Users are waiting. Pool web has no server.',
  )
  expect(after(599)).toBe('ok: Users waited for 4 s. It is over.')
  expect(after(2)).toBe('ok: All is well.')
})

test('visitors who get the backup server are affected, and the summary names it', () => {
  const { after } = balancer()
  expect(after(1, { requests: 0, backup: 0, servers: ALL_DOWN })).toBe(
    'degraded: Pool web has no server. The next request goes to the backup server fallback.',
  )
  expect(after(5, { backup: 100, servers: ALL_DOWN })).toBe(
    'outage: Visitors get the backup server fallback. All 3 servers of web are out.',
  )
  expect(after(10)).toBe('ok: The backup server fallback got 500 requests. It is over.')
})

test('`outage` ends 10 s after the last failed request, although the pool stays empty', () => {
  const { after } = balancer()
  expect(after(1, { requests: 6, failed: 6, servers: ALL_DOWN })).toMatch(
    /^outage: Users get no response/,
  )
  expect(after(10, { requests: 0, servers: ALL_DOWN })).toMatch(
    /^degraded: .* The next request will wait/,
  )
})

test('a small pool that fails is `outage`, also beside a large one that is well', () => {
  const { after } = balancer()
  const second = { requests: 1_000, blog: { requests: 1, failed: 1 } }
  expect(after(3, second)).toBe('outage: 3 requests failed. Pool blog has errors.')
  // The fault of the other pool is not its cause.
  expect(after(30, { ...second, servers: { 'web-2': HANGS, 'blog-1': ERRS } })).toBe(
    'outage: 33 requests for blog failed. blog-1 answers with errors.',
  )
})

test('the status is `outage` from 5 % of failed requests, but not for the two of a scanner', () => {
  const { after } = balancer()
  expect(after(10, { failed: 4 })).toBe('degraded: Pool web has errors. 40 requests failed.')
  expect(after(1, { failed: 14 })).toBe('outage: 54 requests failed. Pool web has errors.')
  expect(after(10)).toBe('ok: 54 requests failed in 11 s. It is over.')
  expect(balancer().after(1, { requests: 30, failed: 2 })).toMatch(/^degraded/)
})

test('afterwards, the summary has the duration and the status of failed requests', () => {
  const { after } = balancer()
  after(20, { requests: 15, failed: 15, status: 502 })
  expect(after(10)).toBe('ok: 300 requests failed in 20 s, with status 502. It is over.')
})

test('pools that recover one by one are all named afterwards, because the count is that of all', () => {
  const { after, detail } = balancer()
  const blog = { requests: 1, failed: 1 }
  after(3, { failed: 100, blog, servers: { ...ALL_DOWN, 'blog-1': REFUSES } })
  after(3, { blog, servers: { 'blog-1': REFUSES } })
  after(20, { blog: {} })
  expect(detail()).toBe('Earlier, pools blog and web had no server.')
})

test('a fault is not called over before a request is answered', () => {
  const { after } = balancer()
  after(1, { requests: 4, failed: 4 })
  expect(after(30, { requests: 0 })).toBe('ok: 4 requests failed. None was answered since.')
  expect(after(1)).toBe('ok: 4 requests failed. It is over.')
})

test('the numbers and the cause in a summary belong to the same fault', () => {
  const { after, detail } = balancer()
  after(5, { waiting: 9, servers: ALL_DOWN })
  after(30)
  after(1, { failed: 1, servers: { 'web-2': HANGS } })
  expect(after(1)).toBe('degraded: web-2 did not answer. 1 request failed.')
  after(30)
  expect(after(5, { servers: { 'web-1': HANGS } })).toBe(
    'degraded: web-1 does not answer. Users are not affected.',
  )
  expect(after(1)).toBe('ok: 1 request failed. It is over.')
  expect(detail()).toBe('Earlier, web-2 did not answer. Before that, 1 other fault affected users.')
})

test('failed requests are not forgotten during a long fault', () => {
  const { after } = balancer()
  const servers = { 'web-2': HANGS }
  after(1, { failed: 50, servers })
  expect(after(700, { servers })).toBe(
    'degraded: web-2 does not answer. 50 requests failed, but that is over.',
  )
  expect(after(1)).toBe('ok: 50 requests failed. It is over.')
})

test('a server that has long been out is not the cause of new errors', () => {
  const { after } = balancer()
  const servers = { 'web-2': HANGS }
  after(60, { servers })
  expect(after(2, { failed: 50, servers })).toBe('outage: 100 requests failed. Pool web has errors.')
})

test('the cause of an empty pool is the server that has left it last', () => {
  const { after, detail } = balancer()
  const out = (address: string, statusAgeMs: number) => ({ ...REFUSES, address, statusAgeMs })
  after(1, {
    servers: { 'web-1': out('a:1', 9_000), 'web-2': out('b:1', 1_000), 'web-3': out('c:1', 5_000) },
  })
  expect(detail()).toBe('Nothing listens on b:1.')
})

test('the last server is the cause of an empty pool, even if it has long waited to stop', () => {
  const { after, detail } = balancer()
  const members = [
    { ...MEMBER, name: 'web-2', status: 'left', statusAgeMs: 59_000 },
    { ...MEMBER, name: 'web-3', endpoints: [] },
  ] as const
  const services = [{ ...SERVICE, node: 'web-3', state: 'stopping', stateAgeMs: 60_000 }] as const
  after(1, { facts: { members, services, servers: [], pools: [{ ...POOL, servers: 0, ready: 0 }] } })
  expect(detail()).toMatch(/^web-3:/)
})

test('the end of a load test is no outage, and the silence of real visitors is `degraded`', () => {
  const [loadTest, visited, moved] = [balancer(), balancer(), balancer()]
  loadTest.after(69)
  expect(loadTest.after(30, { requests: 0 })).toBe('ok: All is well.')
  expect(loadTest.tracker.traffic.silence.takeNews()).toMatchObject({ rate: 100, addresses: 1 })
  for (const { after } of [visited, moved]) after(900, { addresses: 10 })
  expect(moved.after(6, { requests: 0, otherRate: 100 })).toBe('ok: All is well.')
  expect(visited.after(30, { requests: 0 })).toBe(
    'degraded: lb-1 gets no requests. Users may not reach the site.',
  )
  visited.after(1, { requests: 1 }) // a scanner
  expect(visited.after(30, { requests: 0 })).toMatch(/^degraded/)
  for (let i = 0; i < 3; i++) for (const requests of [0, 0, 1]) visited.after(1, { requests })
  expect(visited.after(1)).toBe('ok: lb-1 got no requests. It is over.')
})

test('the summary names one fault, and the others are listed beside it', () => {
  const second = { servers: { 'web-1': HANGS, 'web-2': HANGS }, facts: { eventLogProblem: 'ENOSPC' } }
  const { after, tracker } = balancer()
  expect(after(1, second)).toBe(
    'degraded: The disk of lb-1 is full or read-only. Users are not affected.',
  )
  expect(tracker.named?.code).toBe('event-log')
  const codes = () => new Set(tracker.firing.groupsOf(tracker.firing.alerts).map(({ code }) => code))
  after(1, { ...second, servers: ALL_DOWN, failed: 5 })
  expect(codes()).toEqual(new Set(['event-log', 'pool-empty', 'refused-connection']))
  after(3, { ...second, servers: ALL_DOWN, haproxy: 'halted' })
  expect(codes()).toEqual(new Set(['haproxy-halted', 'event-log']))
})

test('a drained host that is switched off is no outage', () => {
  const members = [{ ...MEMBER, status: 'failed' as const }]
  const facts = { members, drains: [DRAIN], cluster: { ...CLUSTER, failed: ['web-2'] } }
  const second = { facts, servers: { 'web-2': REFUSES } }
  expect(balancer().after(1, second)).toBe('ok: All is well.')
  expect(alertsOf(factsOf(second)).filter(({ level }) => level === 'error')).toEqual([])
  expect(serversSummary([], factsOf(second))).toContain(
    'web-2 is drained by anna@lb-1 (new disk) and is off.',
  )
})

test('the summary says why a server takes no traffic during a deploy', () => {
  const server = { id: '', needsLook: false, note: '' }
  const servers = [
    { ...server, name: 'web-1', state: 'ready' },
    { ...server, name: 'web-2:2001', state: 'draining' },
    { ...server, name: 'web-2:2002', state: 'out', note: 'starting' },
  ] as const
  expect(serversSummary([{ name: 'web', title: 'web', servers }], factsOf({}))).toBe(
    '1 of 3 servers takes traffic. web-2:2001 is draining. web-2:2002 is starting.',
  )
})

test('while a new instance replaces one that is ready, the site is well, and no server is missing', () => {
  const beside = (other: Partial<ServiceFacts>) => ({
    ...FACTS,
    searchTerm: undefined,
    servers: [SERVER],
    services: [SERVICE, { ...SERVICE, port: 3001, listens: [], stateAgeMs: 500, ...other }],
  })
  const errorsOf = (facts: Facts) => alertsOf(facts).filter(({ level }) => level === 'error')
  expect(errorsOf(beside({ state: 'starting' }))).toEqual([])
  expect(errorsOf(beside({ state: 'starting', stateAgeMs: 120_000 }))).toMatchObject([
    { code: 'not-ready' },
  ])
  const stopping = beside({ state: 'stopping' })
  const pools = poolsFor(stopping, { pools: [{ name: 'web', staticServers: [] }] } as never, [], true)
  expect(serversSummary(pools, stopping)).toBe('1 of 1 server takes traffic.')
})

test('the summary names a host that has left, as for a reboot', () => {
  const facts = factsOf({ facts: { members: [{ ...MEMBER, status: 'left' }] } })
  expect(serversSummary([], facts)).toContain('traffic. web-2 has left the cluster.')
})

test('a refused connection or a heard balancer rules out that this balancer is cut off', () => {
  const codesWith = (alive: number, server: Partial<ServerFacts>) => {
    const cluster = { ...CLUSTER, alive, failed: ['web-1', 'web-2', 'web-3'], failedTogether: 3 }
    return alertsOf(factsOf({ facts: { cluster }, servers: { 'web-1': server } })).map(
      ({ code }) => code,
    )
  }
  expect(codesWith(1, HANGS)).toContain('partition')
  expect(codesWith(2, HANGS)).not.toContain('partition')
  expect(codesWith(1, REFUSES)).not.toContain('partition')
})

test('a link that is down proves that users cannot arrive', () => {
  const { after } = balancer()
  const raised = [{ code: 'cut-off', isLinkDown: true }] as const
  expect(after(20, { requests: 0, servers: ALL_DOWN, raised })).toBe(
    'outage: No request gets through. lb-1 is cut off from the network.',
  )
  expect(after(1)).toBe('ok: No request got through for 19 s. It is over.')
})

test('a HAProxy that is frozen is down, and one that is too busy for its metrics is not', () => {
  const [frozen, busy] = [balancer(), balancer()]
  for (const { after } of [frozen, busy]) after(1)
  expect(frozen.after(24, { haproxy: 'halted' })).toBe(
    'outage: No request gets through. HAProxy on lb-1 is down.',
  )
  expect(frozen.after(1)).toBe('ok: No request got through for 25 s. It is over.')
  expect(busy.after(24, { haproxy: 'silent' })).toBe(
    'degraded: HAProxy on lb-1 reports no metrics. Nothing is known of the users of lb-1.',
  )
})

test('a dead HAProxy on the backup of a shared address is `outage` only if it had requests of its own', () => {
  const facts = { addresses: [{ ip: '10.0.0.50', active: ['lb-2'], balancers: [] }] }
  const [backup, used] = [balancer(), balancer()]
  backup.after(5, { requests: 0, facts })
  used.after(5, { facts })
  expect(backup.after(5, { haproxy: 'halted', facts })).toMatch(/^degraded: HAProxy on lb-1 is down/)
  expect(used.after(5, { haproxy: 'halted', facts })).toMatch(/^outage/)
})

test('a count without the requests of a balancer says so', () => {
  const [heard, deaf] = [balancer(), balancer()]
  expect(deaf.after(3, { failed: 100, unheard: ['lb-2'] })).toMatch(
    /^outage: At least 300 requests failed/,
  )
  expect(deaf.after(20)).toBe('ok: At least 300 requests failed in 3 s. It is over.')
  heard.after(3, { failed: 100 })
  const restarted = { ...NO_IMPACT, balancer: 'lb-2', gapSinceMs: 1e12, gapUntilMs: 1e12 + 36_000 }
  heard.after(60)
  expect(summaryOf([restarted, heard.status()])).toMatchObject({
    title: 'At least 300 requests failed in 3 s.',
    detail: expect.stringContaining(
      'The agent of lb-2 did not run from about 01:46:40 to 01:47:16 UTC. Requests of that time were not counted.',
    ) as string,
  })
})

test('the summary adds the requests that have failed on two balancers at the same time, and no others', () => {
  const [first, second] = [balancer(), balancer('lb-2')]
  for (const { after } of [first, second]) after(2, { failed: 50 })
  const sum = () => summaryOf([first.status(), second.status()]).title
  for (const { after } of [first, second]) after(30)
  expect(sum()).toBe('200 requests failed.')
  second.after(1, { failed: 1 })
  second.after(30)
  expect(sum()).toBe('1 request failed.')
})

test('a balancer that does not answer is not called well', () => {
  const raised = [{ code: 'vip-balancer-silent', balancer: 'lb-2', detail: '' }] as const
  expect(balancer().after(1, { raised })).toBe(
    'degraded: lb-2 does not answer. Nothing is known of the users of lb-2.',
  )
})

test('the wait of a new site for its first certificate is no incident, unless it is overdue', () => {
  const { after, status } = balancer()
  const missing = {
    code: 'certificate-missing',
    name: 'example.org',
    balancers: [],
    also: undefined,
  } as const
  expect(after(5, { raised: [{ ...missing, isNew: true }] })).toBe('ok: All is well.')
  after(1)
  expect(summaryOf([status()]).detail).toBe('')
  expect(after(5, { raised: [missing] })).toContain('Browsers refuse that name.')
  expect(after(1)).toBe('ok: The certificate for example.org was missing. It is over.')
})

test('the advised command never has a name that a shell would run', () => {
  const commandFor = (name: string) =>
    nextStepOf(makeAlert('outlier', { facts: FACTS, name, server: SERVER })).command
  expect(commandFor('web-2')).toBe('muster why web-2')
  expect(commandFor('a;reboot')).toBe("muster why 'a;reboot'")
})

test("another balancer's words cannot put a terminal's code into the summary", () => {
  const code = 'a\u001b[2J\u202e'
  const texts = { balancer: code, title: code, detail: code, pool: code, backup: code, unseen: code }
  for (const impact of ['down', 'backup', 'unsure', 'failing', 'none'] as const) {
    const hostile = { ...NO_IMPACT, ...texts, impact, failed: 1, didUsersNotice: true }
    const { title, impact: users, detail } = summaryOf([{ ...NO_IMPACT, balancer: 'lb' }, hostile])
    expect(`${title} ${users} ${detail}`).not.toMatch(/\p{C}/u)
  }
})

test('a path that fails on all servers is named, and no server is', () => {
  const { after, detail } = balancer()
  const failing = (failed: number) => ({ ...ERRS, recent: { requests: 30, failed } })
  const servers = { 'web-1': failing(1), 'web-2': failing(2), 'web-3': failing(3) }
  expect(after(1, { failed: 6, status: 500, servers })).not.toContain('web-3')
  expect(detail()).toContain('GET /report')
})

test('when a server is back, the cause of its absence is not told any more', () => {
  const { after, detail } = balancer()
  after(2, { failed: 100, servers: ALL_DOWN })
  expect(detail()).toContain(SERVER.address)
  after(1)
  expect(detail()).not.toContain(SERVER.address)
})

test('an incident does not keep the facts of the whole cluster', () => {
  const { after, tracker } = balancer()
  after(1, { servers: ALL_DOWN, failed: 5 })
  expect(tracker.named?.code).toBe('pool-empty')
  expect(JSON.stringify(tracker.named)).not.toContain('"members"')
})
