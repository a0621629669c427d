import { expect, test } from 'vitest'
import { silentLog, systemClock } from '../../base/tools/index.ts'
import { decodeTags, type Serf, encodeTags, TagsTooLargeError } from '../../gossip/serf/index.ts'
import { makeServiceSpec, type ServiceStatus } from '../supervisor/index.ts'
import { readEndpoints } from '../../cluster/tags/endpoints.ts'
import { assertTagsFit, NodeTags } from './node-tags.ts'

const endpoint = { pool: 'web', port: 30_000, weight: 200 }
const web = makeServiceSpec('web', ['true'], endpoint)

function tagsWith(state: ServiceStatus['state'], id = 'a'): NodeTags {
  const status = { name: 'web', state, instance: { id }, endpoint } as ServiceStatus
  return new NodeTags({ dc: 'x' }, [web], {
    clock: systemClock,
    log: silentLog,
    supervisor: { services: () => [status] },
    file: undefined,
  })
}

test("a pool's tag is empty until an endpoint is ready", () => {
  expect(tagsWith('starting').computeAllTags()).toEqual({ dc: 'x', 'pool.web': '' })
  expect(tagsWith('ready').computeAllTags()).toEqual({ dc: 'x', 'pool.web': '30000*200' })
})

test.each([
  [{ state: 'ready', difference: 'changed' }, false],
  [{ state: 'stopping', difference: 'changed', failure: {} }, true],
  [{ state: 'stopping', difference: 'gone' }, false],
  [{ state: 'stopped', reason: { code: 'volume-taken' } }, true],
  [{ state: 'stopped', reason: { code: 'exited' } }, false],
  [{ state: 'starting' }, true],
  [{ state: 'starting', failure: {} }, false],
  [{ state: 'starting', wasReady: true }, false],
])(
  'whether a service with data and the status %j is announced as about to become ready: %s',
  (status, isComing) => {
    const spec = { ...web, ownsData: true }
    const supervisor = { services: () => [{ ...status, spec } as never] }
    const tags = new NodeTags({}, [spec], {
      clock: systemClock,
      log: silentLog,
      supervisor,
      file: undefined,
    })
    tags.announce()
    expect(tags.record.record.coming.has('web')).toBe(isComing)
  },
)

test('a node leaves the pool of a removed service as soon as the service has stopped', () => {
  const status = { name: 'web', state: 'stopped', difference: 'gone', endpoint } as ServiceStatus
  const supervisor = { services: () => [status] }
  expect(
    new NodeTags({}, [], {
      clock: systemClock,
      log: silentLog,
      supervisor,
      file: undefined,
    }).computeAllTags(),
  ).toEqual({})
})

test('a node announces only the drained instance as draining, and stops announcing a withdrawn one', () => {
  const tags = tagsWith('stopping')
  tags.drain('web', 'a')
  expect(tags.computeAllTags()).toMatchObject({ 'pool.web': '30000*200!' })
  tags.withdraw('web', 'a')
  expect(tags.computeAllTags()).toMatchObject({ 'pool.web': '' })
  const next = tagsWith('ready', 'b')
  next.drain('web', 'a')
  next.withdraw('web', 'a')
  expect(next.computeAllTags()).toMatchObject({ 'pool.web': '30000*200' })
})

test('a node announces its tags only after a change, and users cannot set the tag of a pool', async () => {
  const told: object[] = []
  const setTags = async (tags: object) => void told.push(tags)
  const serf = {
    members: () => [],
    local: () => ({ name: 'web-1' }),
    setTags,
  } as unknown as Serf
  const tags = tagsWith('ready')
  tags.startAnnouncing(serf, tags.computeAllTags())
  await tags.set({ dc: 'x', 'pool.web': '1' })
  await tags.set({ dc: 'y', 'pool.web': '1' })
  expect(told).toEqual([{ dc: 'y', 'pool.web': '30000*200' }])
})

test('the agent refuses tags that would become too long when all endpoints are ready', () => {
  const own = { note: 'x'.repeat(485) }
  expect(() => assertTagsFit(own, [])).not.toThrow()
  expect(() => assertTagsFit(own, [web])).toThrow(TagsTooLargeError)
})

/**
 * Returns a host with `count` ready servers in the pool `web`.
 * @param step the difference between the ports of consecutive servers
 */
function hostWith(count: number, step: number) {
  const endpoints = Array.from({ length: count }, (_, i) => ({
    pool: 'web',
    port: 20_000 + i * step,
    weight: 1,
  }))
  const specs = endpoints.map((endpoint, i) => makeServiceSpec(`web-${i}`, ['true'], endpoint))
  const services = endpoints.map(
    (endpoint, i) =>
      ({ name: `web-${i}`, state: 'ready', instance: { id: 'a' }, endpoint }) as ServiceStatus,
  )
  const tags = new NodeTags({ dc: 'x' }, specs, {
    clock: systemClock,
    log: silentLog,
    supervisor: { services: () => services },
    file: undefined,
  })
  const portsOf = () => {
    const { tags: received } = decodeTags(encodeTags(tags.computeAllTags()))
    return readEndpoints({ tags: received }, 'web').endpoints.map(({ port }) => port)
  }
  return { tags, specs, portsOf, ports: endpoints.map(({ port }) => port) }
}

test('load balancers learn all 200 servers of a host whose ports are consecutive, even while some are draining', () => {
  const { tags, specs, portsOf, ports } = hostWith(200, 1)
  expect(() => assertTagsFit({ dc: 'x' }, specs)).not.toThrow()
  expect(portsOf()).toEqual(ports)
  for (const service of [3, 50, 51, 120]) tags.drain(`web-${service}`, 'a')
  expect(portsOf()).toEqual(ports)
})

test("the record lists all servers that don't fit in the tags, and the record's tag fits next to the operator's tags", () => {
  const { tags, ports } = hostWith(200, 2)
  tags.setContainers(
    Array.from({ length: 99 }, (_, i) => ({ pool: `site${i}`, port: 4000 + i, weight: 1 })),
  )
  const { endpoints } = readEndpoints(tags.asSeenByOthers(), 'web')
  expect(endpoints.filter(({ pool }) => pool === 'web').map(({ port }) => port)).toEqual(ports)
  expect(endpoints.filter(({ isLabeled }) => isLabeled)).toHaveLength(99)
  expect(Object.keys(decodeTags(encodeTags(tags.computeAllTags())).tags)).toEqual([
    'dc',
    'muster.record',
  ])
})

test('a host whose record is too large is still warned when its tags reach their limit, and each warning appears once', () => {
  const warnings: string[] = []
  const tags = new NodeTags({ note: 'x'.repeat(500) }, [web], {
    clock: systemClock,
    log: { ...silentLog, warn: (_fields, message) => void warnings.push(message) },
    supervisor: { services: () => [] },
    file: undefined,
  })
  const tooMany = Array.from({ length: 20_000 }, (_, i) => [`attachment-${i}`, 'abcdef12'] as const)
  tags.setContainers([], new Map(tooMany))
  tags.setContainers([], new Map(tooMany))
  expect(warnings).toEqual([
    expect.stringContaining('KiB to announce'),
    expect.stringContaining('tags have reached their size limit'),
  ])
})

test("a host with few pools keeps their tags for Serf's tools, even if it also has a record", () => {
  const tags = tagsWith('ready')
  tags.setDeploy('shop', 3)
  expect(tags.computeAllTags()).toEqual({
    dc: 'x',
    'pool.web': '30000*200',
    'muster.record': expect.any(String),
  })
})
