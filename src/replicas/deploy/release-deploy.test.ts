import { setImmediate } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { VirtualClock } from '../../../test/support/index.ts'
import type { DeployEvent } from './responses.ts'
import { DeployRecord } from './record.ts'
import { ReleaseDeploy } from './release-deploy.ts'

/** @param running for each host, the services of which it runs a replica */
async function eventsOf(running: Record<string, string[]>, unchangedHost = ''): Promise<DeployEvent[]> {
  const [clock, hosts, never] = [new VirtualClock(), Object.keys(running), new AbortController().signal]
  const state = { id: 'id', service: 'shop', user: 'ann', since: '' }
  const record = new DeployRecord({ ...state, hosts: [], unchanged: hosts, missed: [] })
  const ask = async (node: string, endpoint: string, { service }: { service: string }) => {
    const services = ['web', 'api'].map(name => ({
      name,
      stage: 'servers',
      isChanged: node !== unchangedHost,
    }))
    const code = running[node]?.includes(service) ? 'rollout-ready' : 'rollout-no-replica'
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

test('a deploy names each service of which no replica has tried the release', async () => {
  const events = await eventsOf({ a: [], b: ['web'] })
  expect(events.filter(({ code }) => code === 'not-tried')).toEqual([
    { code: 'not-tried', service: 'api' },
  ])
})

test('a deploy that only adds a host does not call the running version untried', async () => {
  const events = await eventsOf({ a: ['web', 'api'], b: [] }, 'a')
  expect(events.filter(({ code }) => code === 'not-tried')).toEqual([])
})

test('each server is watched on the first host that runs it', async () => {
  expect(await watchedHosts({ a: ['web', 'api'], b: ['web', 'api'] })).toEqual(['a'])
  expect(await watchedHosts({ a: [], b: ['web', 'api'], c: ['web'] })).toEqual(['b'])
  expect(await watchedHosts({ a: ['web'], b: ['web'], c: ['api'] })).toEqual(['a', 'c'])
})
