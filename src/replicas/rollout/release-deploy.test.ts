import { setImmediate } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { VirtualClock } from '../../../test/support/index.ts'
import type { DeployEvent } from './responses.ts'
import { DeployRecord } from './record.ts'
import { ReleaseDeploy } from './release-deploy.ts'

const STAGE_OF = { web: 'servers', api: 'servers', jobs: 'all' }

/**
 * Runs a deploy against fake hosts, and returns its events.
 * @param running for each host, the service name of every replica that it runs
 */
async function eventsOf(running: Record<string, string[]>, unchangedHost = ''): Promise<DeployEvent[]> {
  const clock = new VirtualClock()
  const hosts = Object.keys(running)
  const never = new AbortController().signal
  const state = { id: 'id', service: 'shop', user: 'ann', since: '' }
  const record = new DeployRecord({ ...state, hosts: [], unchanged: hosts, missed: [] })
  const tried = new Map<string, string[]>()
  const ask = async (node: string, endpoint: string, asked: { service: string; tries: string[] }) => {
    const { service, tries } = asked
    const own = running[node] ?? []
    const services = Object.entries(STAGE_OF).map(([name, stage]) => ({
      name,
      stage,
      isChanged: node !== unchangedHost,
      replicas: own.filter(replica => replica === name).length,
    }))
    if (endpoint === 'POST /internal/lease') tried.set(node, tries)
    const runs = own.includes(service) || tried.get(node)?.includes(service)
    const code = runs ? 'rollout-ready' : 'rollout-no-replica'
    return endpoint === 'POST /internal/lease'
      ? { services }
      : { service, state: 'done', why: { code }, output: [] }
  }
  const events: DeployEvent[] = []
  record.add = event => void events.push(event)
  const request = { id: 'id', application: 'shop', number: 1, hosts, skipsPreDeploy: true }
  void new ReleaseDeploy(request, { number: 1, release: 'release' } as never, {
    node: 'a',
    hosts: { ask } as never,
    clock,
    record,
    reporter: { report: async () => undefined, stoppedBy: undefined },
    save: async () => undefined,
    interrupt: never,
    agentStop: never,
  }).run()
  for (; record.state.end === undefined; clock.step(3_600_000)) await setImmediate()
  expect(record.state.end).toBe('done')
  return events
}

async function watchedHosts(running: Record<string, string[]>): Promise<string[]> {
  return (await eventsOf(running)).flatMap(event => (event.code === 'host-watched' ? event.node : []))
}

/**
 * Returns the host and service of each replica that ran the new release, in the order in which they
 * switched.
 */
async function switchesOf(...args: Parameters<typeof eventsOf>): Promise<string[]> {
  return (await eventsOf(...args)).flatMap(event =>
    event.code === 'host-ended' && event.host.why.code !== 'rollout-no-replica'
      ? `${event.host.node} ${event.host.service}`
      : [],
  )
}

test('a deploy wakes one replica of each sleeping service', async () => {
  expect(await switchesOf({ a: [], b: ['web', 'jobs'] })).toEqual(['b jobs', 'a api', 'b web'])
})

test('a worker is first tried on the host with the fewest replicas, before any server, and the other workers switch last', async () => {
  const switches = await switchesOf({ a: ['web', 'api', 'jobs', 'jobs'], b: [], c: ['jobs'] })
  expect(switches).toEqual(['c jobs', 'a web', 'a api', 'a jobs'])
})

test('a deploy that only adds a host wakes no service', async () => {
  expect(await switchesOf({ a: [], b: [] }, 'a')).toEqual([])
})

test("each server's canary check runs on the first host that runs that server", async () => {
  expect(await watchedHosts({ a: ['web', 'api'], b: ['web', 'api'] })).toEqual(['a'])
  expect(await watchedHosts({ a: [], b: ['web', 'api'], c: ['web'] })).toEqual(['b'])
  expect(await watchedHosts({ a: ['web'], b: ['web'], c: ['api'] })).toEqual(['a', 'c'])
})
