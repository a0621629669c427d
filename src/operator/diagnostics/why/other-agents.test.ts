import { expect, test } from 'vitest'
import { VirtualClock } from '../../../../test/simulator/index.ts'
import { SERVICE } from '../../../../test/support/sample-facts.ts'
import type { HostFacts } from '../responses.ts'
import type { SerfMember } from '../../../gossip/serf/index.ts'
import { OtherAgents } from './other-agents.ts'

const WELL: HostFacts = {
  services: [SERVICE],
  environments: [],
  sinks: [],
  alerts: [],
  pools: [],
  servers: [],
}

/**
 * Creates a fake cluster of `size` members that all have the given tags.
 * @param responseOf returns a member's response, or undefined if the member doesn't respond
 */
function clusterOf(
  size: number,
  tags: Record<string, string>,
  responseOf: () => HostFacts | undefined,
) {
  const clock = new VirtualClock()
  const members = Array.from(
    { length: size },
    (_, index) => ({ name: `m${index}`, status: 'alive', tags }) as SerfMember,
  )
  const asked: string[] = []
  const askEach = async (
    names: string[],
    _: string,
    __: object,
    options: { onResponse(name: string, facts: HostFacts): void },
  ) => {
    asked.push(...names)
    const response = responseOf()
    if (response !== undefined) for (const name of names) options.onResponse(name, response)
    return { responses: new Map(), failures: new Map() }
  }
  const serf = { local: () => ({ name: 'lb' }) as SerfMember, members: () => members }
  const others = new OtherAgents({
    serf,
    clock,
    peers: { canAsk: () => true, askEach: askEach as never },
  })
  /** Lets `seconds` pass, and returns in how many of them a response contained something new. */
  const stay = async (seconds: number) => {
    let news = 0
    for (let i = 0; i < seconds; i++) {
      clock.advance(1_000)
      news += Number(await others.askMembersIfDue(new Set(), 10_000))
    }
    return news
  }
  return { members, others, asked, stay }
}

test('a quiet cluster of 200 members costs two requests per second, and never triggers a new report', async () => {
  const { asked, stay } = clusterOf(200, { 'pool.web': '3000' }, () => WELL)
  await stay(20)
  asked.length = 0
  expect(await stay(300)).toBe(0)
  expect(asked).toHaveLength(600)
})

test("a worker's crash is detected even though none of its host's tags change", async () => {
  let response = WELL
  const { others, stay } = clusterOf(6, {}, () => response)
  await stay(10)
  response = { ...WELL, services: [{ ...SERVICE, pool: undefined, state: 'backoff' }] }
  expect(await stay(5)).toBeGreaterThan(0)
  expect(others.lastResponses().get('m5')?.services).toMatchObject([{ state: 'backoff' }])
})

test("a service's uptime after a crash only advances when its host reports it", async () => {
  const services = [{ ...SERVICE, failure: 'exit status 1', stateAgeMs: 2_000 }]
  const { others, stay } = clusterOf(1, {}, () => ({ ...WELL, services }))
  await stay(5)
  expect(others.lastResponses().get('m0')?.services).toMatchObject([{ stateAgeMs: 2_000 }])
})

test('a plain Serf member is asked less and less often', async () => {
  const { asked, stay } = clusterOf(1, { role: 'backend' }, () => undefined)
  await stay(3_600)
  expect(asked.length).toBeLessThan(20)
})

test("an old response cannot show a service as ready after its host's tags have withdrawn it", async () => {
  const { members, others, stay } = clusterOf(1, { 'pool.web': '3000' }, () => WELL)
  await stay(1)
  expect(others.lastResponses().get('m0')?.services).toHaveLength(1)
  Object.assign(members[0] ?? {}, { tags: { 'pool.web': '' } })
  expect(others.lastResponses().get('m0')?.services).toEqual([])
})

test('only a limited amount of large responses from fake members is kept', async () => {
  const services = [{ ...SERVICE, reason: 'x'.repeat(400_000) }]
  const { others, stay } = clusterOf(100, {}, () => ({ ...WELL, services }))
  await stay(10)
  expect(others.lastResponses().size).toBe(2)
})
