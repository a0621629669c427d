/**
 * Runs whole deploys on the agent of host `a`. The responses of the hosts `a`, `b` and `c` are
 * scripted, and `c` is the load balancer.
 */
import { setImmediate } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { VirtualClock } from '../../../test/support/index.ts'
import { silentLog } from '../../base/tools/index.ts'
import { PeerUnreachableError, RefusedError } from '../../cluster/api/index.ts'
import { collectReplies } from '../../cluster/peers/index.ts'
import { withBalancerRole } from '../../cluster/tags/tags.ts'
import { DeployJobs } from './jobs.ts'
import type { DeployState } from './record.ts'
import type { ReleaseRequest } from './release-deploy.ts'
import { ReportedDeploys } from './reported-deploys.ts'

type Script = Readonly<Record<string, (node: string) => unknown>>

const HOSTS = ['a', 'b', 'c']
const WEB = {
  name: 'shop_web',
  pool: 'shop_web',
  stage: 'servers',
  isChanged: true,
  hasPreDeploy: true,
  isScheduled: false,
}
const READY = { state: 'done', sentence: 'ready', why: { code: 'rollout-done' }, output: [] }
const STARTING = { ...READY, state: 'running', why: { code: 'rollout-starting' } }
const CRASHED = { ...READY, state: 'failed', sentence: 'exit status 1' }
const HANGS_AT_B: Script = { 'GET /v1/rollout': node => (node === 'b' ? STARTING : READY) }

function standUp(script: Script = {}, saved: { states: DeployState[] | Error } = { states: [] }) {
  const clock = new VirtualClock()
  /**
   * What has happened so far, in order: `migration`, and the name of each host that switched to the new
   * release.
   */
  const steps: string[] = []
  const history: string[] = []
  const responses: Script = {
    'POST /internal/lease': () => ({ services: [WEB] }),
    'POST /internal/pre-deploy': () => ({ id: String(steps.push('migration')) }),
    'GET /internal/pre-deploy': () => ({ state: 'done', lines: [], count: 0 }),
    'GET /v1/rollout': () => READY,
    'GET /internal/pool-traffic': () => ({ servers: [], visits: [] }),
    ...script,
  }
  const ask = async (node: string, endpoint: string, { stage }: { stage?: string }) => {
    const response = responses[endpoint]?.(node)
    if (response === undefined) throw new PeerUnreachableError(`${node} does not respond`)
    if (stage === 'servers' && !steps.includes(node)) steps.push(node)
    return response
  }
  const hosts = {
    ask,
    askEach: (nodes: string[], endpoint: string) =>
      collectReplies(nodes, node => ask(node, endpoint, {})),
    members: () =>
      HOSTS.map(name => ({ name, status: 'alive', tags: name === 'c' ? withBalancerRole({}) : {} })),
  }
  const append = (entry: object) => history.push(Object.values(entry).slice(2, 4).join(': '))
  const reported = new ReportedDeploys({
    clock,
    log: silentLog,
    eventLog: { append },
    applications: { findOffer: () => undefined },
  })
  const file = {
    read: () =>
      saved.states instanceof Error ? Promise.reject(saved.states) : Promise.resolve(saved.states),
    write: async (states: DeployState[]) => void Object.assign(saved, { states }),
  }
  const jobs = new DeployJobs({ node: 'a', hosts, clock, log: silentLog, reported, file } as never)
  const begin = (more: Partial<ReleaseRequest> = {}) => {
    const request = { id: 'own', application: 'shop', number: 1, hosts: HOSTS, skipsPreDeploy: false }
    return jobs.begin({ ...request, ...more }, { number: 1, release: 'r', user: 'ann', atMs: 0 })
  }
  const report = () => jobs.report({ service: 'shop', after: 0 })
  const runUntil = async (isSo: () => boolean | Promise<boolean>) => {
    for (await setImmediate(); !(await isSo()); await setImmediate()) clock.advance(250)
  }
  const untilEnd = () => runUntil(async () => (await report()).end !== undefined).then(report)
  const run = (more?: Partial<ReleaseRequest>) => begin(more).then(untilEnd)
  return { clock, jobs, reported, steps, history, begin, run, runUntil, untilEnd }
}

test('a deploy runs the migration, runs the canary check on the first host, and then switches the other hosts', async () => {
  const { run, clock, steps, history } = standUp()
  const startMs = clock.nowMs()
  expect((await run({ watchFor: 20_000 })).end).toBe('done')
  expect(clock.nowMs() - startMs).toBeGreaterThanOrEqual(20_000)
  expect(steps).toEqual(['migration', 'a', 'b', 'c'])
  expect(history).toEqual(['deploy shop: begun', 'deploy shop: done'])
})

test.each<[string, Script]>([
  ['fails', { 'GET /internal/pre-deploy': () => ({ state: 'failed', lines: [], count: 0 }) }],
  [
    'is refused',
    { 'POST /internal/pre-deploy': () => Promise.reject(new RefusedError('it still runs')) },
  ],
])('if the migration %s, no host switches', async (_, script) => {
  const { run, steps } = standUp(script)
  expect((await run()).end).toBe('failed')
  expect(steps.filter(step => step !== 'migration')).toEqual([])
})

test('if the release crashes during the canary check, all other hosts keep their current release', async () => {
  const rollouts = [READY, READY, CRASHED]
  const { run, steps, history } = standUp({ 'GET /v1/rollout': () => rollouts.shift() ?? READY })
  expect((await run()).end).toBe('failed')
  expect(steps).toEqual(['migration', 'a'])
  expect(history.at(-1)).toContain('failed; 0 of 3 hosts done; web does not work on a')
})

test('the canary check continues until there are five errors if the first host fails the few requests that it gets', async () => {
  let visitors = 0
  const { run, clock, steps } = standUp({
    'GET /internal/pool-traffic': (): object => {
      if (!steps.includes('a')) return { servers: [], visits: [], position: 0 }
      const isDue = clock.nowMs() >= startMs + (visitors - 1) * 8_000
      const visit = { server: 'shop_web new', page: 'POST /pay', status: 500, count: 1 }
      const visits = isDue ? [{ ...visit, visitor: String(visitors++) }] : []
      const servers = [{ pool: 'shop_web', node: 'a', address: 'new', isReady: true }]
      return { servers, visits, position: 0 }
    },
  })
  const startMs = clock.nowMs()
  expect((await run({ watchFor: 2_000 })).error?.message).toContain('5 errors for 5 client addresses')
  expect(steps).toEqual(['migration', 'a'])
})

test('neither an ejected server nor a missing access log stops a deploy', async () => {
  const ejected = { ...CRASHED, why: { code: 'rollout-ejected' } }
  const { end, events } = await standUp({ 'GET /v1/rollout': () => ejected }).run()
  expect(end).toBe('done')
  expect(events.at(-1)).toMatchObject({ code: 'judged', traffic: 'unread' })
})

test('the hosts in a group switch together, even if one of them fails', async () => {
  const { run, steps } = standUp({ 'GET /v1/rollout': node => (node === 'b' ? CRASHED : READY) })
  expect((await run({ atOnce: 2 })).end).toBe('failed')
  expect(steps).toEqual(['migration', 'a', 'b', 'c'])
})

test.each([
  ['a', 'failed', ['migration', 'a']],
  ['b', 'done', ['migration', 'a', 'b', 'c']],
])('if host %s is lost after its switch, the deploy is %s', async (lost, end, expected) => {
  const isLost = (node: string): boolean => node === lost && steps.includes(lost)
  const { run, steps } = standUp({
    'POST /internal/lease': node => (isLost(node) ? undefined : { services: [WEB] }),
    'GET /v1/rollout': node => (isLost(node) ? undefined : READY),
  })
  expect(await run()).toMatchObject({ end, missed: [{ node: lost }] })
  expect(steps).toEqual(expected)
})

test('a host is asked again if its agent does not respond', async () => {
  let silences = 10
  const { run } = standUp({
    'GET /v1/rollout': node => (node === 'b' && silences-- > 0 ? undefined : READY),
  })
  expect(await run()).toMatchObject({ end: 'done', missed: [] })
})

test.each(['interrupted', 'stopped', 'agent-stopped'])(
  'a deploy that ends as %s does not switch any more hosts',
  async end => {
    let hangs = true
    const { begin, jobs, reported, runUntil, untilEnd, steps } = standUp({
      'GET /v1/rollout': node => (node === 'b' && hangs ? STARTING : READY),
    })
    await begin()
    await runUntil(() => steps.includes('b'))
    if (end === 'interrupted') jobs.interrupt('own')
    else if (end === 'stopped') reported.stop('shop', 'ben')
    else void jobs.stop()
    hangs = false
    expect((await untilEnd()).end).toBe(end)
    expect(steps).toEqual(['migration', 'a', 'b'])
  },
)

test('a second deploy finds the running deploy, whether it runs on this host or on another', async () => {
  const here = standUp(HANGS_AT_B)
  await here.begin()
  expect(await here.begin({ id: 'second' })).toEqual({ id: 'own', node: 'a' })
  const elsewhere = standUp({
    'GET /internal/deploy': node => (node === 'b' ? { id: 'other' } : undefined),
  })
  expect(await elsewhere.begin()).toEqual({ id: 'other', node: 'b' })
  expect(elsewhere.steps).toEqual([])
})

test('after an agent is killed, the next agent records the end of its deploy exactly once', async () => {
  const saved = { states: [] }
  const killed = standUp(HANGS_AT_B, saved)
  await killed.begin()
  await killed.runUntil(() => killed.steps.includes('b'))
  const next = standUp({}, saved)
  const later = standUp({}, saved)
  await next.jobs.load()
  await later.jobs.load()
  expect([...next.history, ...later.history]).toEqual([expect.stringContaining('its agent was killed')])
  expect(next.steps).toEqual([])
})

test('a deploy runs even if the file of earlier deploys is damaged', async () => {
  const { jobs, run } = standUp({}, { states: new Error('damaged') })
  await jobs.load()
  expect((await run()).end).toBe('done')
})
