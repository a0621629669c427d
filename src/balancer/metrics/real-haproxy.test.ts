// @module-tag haproxy
import { afterEach, expect, test } from 'vitest'
import { until } from '../../../test/harness/wait.ts'
import { endAll, endings, get, rig, web } from '../../../test/support/index.ts'
import { curl, serversWith, siteWith, STATUS } from '../../../test/support/drivers/site.ts'
import { formatAddress, Scope, silentLog, sumOf, systemClock } from '../../base/tools/index.ts'
import {
  readLongSessions,
  readNotableClients,
  readServerCounters,
  socketPaths,
} from '../haproxy/index.ts'
import { Metrics } from './metrics.ts'
import { PoolSampler } from './pool-sampler.ts'
import type { Sample } from './sample.ts'
import { ServerSampler } from './server-sampler.ts'

afterEach(endAll)

test('a sample sums both backends of a server, and distinguishes a stream from a request that has no response yet', async () => {
  const { start, config, port } = await rig()
  const balancer = await start()
  let count = 0
  const { server } = await web('127.0.21.2', undefined, (_, response) => {
    count++
    if (count <= 2) response.writeHead(count === 1 ? 200 : 500).end()
    if (count === 3) response.write('data: 1\n\n')
  })
  balancer.setServers([server])
  await until(() => balancer.status().pools[0]?.servers[0]?.state === 'ready')
  const paths = socketPaths(config)
  const metrics = new Metrics({
    clock: systemClock,
    log: silentLog,
    balancer,
    accessLog: { read: () => undefined },
    notableClients: () => readNotableClients(paths, systemClock),
    serverCounters: (...rest) => readServerCounters(paths, systemClock, () => undefined, ...rest),
    longSessions: () => readLongSessions(paths, systemClock),
  })
  const scope = new Scope()
  endings.push(() => scope[Symbol.asyncDispose]())
  const samples: Sample[] = []
  metrics.onSample(sample => samples.push(sample))
  await metrics.start(scope)

  await get(port)
  await get(port, 'POST')
  for (const method of ['GET', 'POST']) get(port, method).catch(() => undefined)
  const servers = () => samples.flatMap(sample => sample.servers)
  await until(() => servers().at(-1)?.open === 2 && servers().at(-1)?.long === 1)

  expect(samples.at(-1)?.servers).toMatchObject([
    {
      pool: 'web',
      address: formatAddress(server),
      tunnels: 0,
      backends: [
        { backend: 'web', open: 1 },
        { backend: 'web.unsafe', open: 1 },
      ],
    },
  ])
  const sums = (['requests', 'responses', 'errors'] as const).map(name => sumOf(servers(), name))
  expect(sums).toEqual([4, 3, 1])
})

test.for(['GET', 'POST'])('a %s that times out counts once against its server', async method => {
  const servers = await serversWith(1, request => void request.resume())
  const site = await siteWith(servers, { pools: { web: { timeouts: { server: '1s' } } } })
  const paths = socketPaths(site.config)
  const sampler = new ServerSampler({
    balancer: site.balancer,
    serverCounters: (...rest) => readServerCounters(paths, systemClock, () => undefined, ...rest),
    longSessions: () => readLongSessions(paths, systemClock),
  })
  const backends = (await site.balancer.readCounters()).map(({ id }) => id)
  await sampler.read(0, backends, [])

  expect(await curl(...STATUS, '--request', method, '--data', 'x', site.http)).toContain('504')
  await until(() => site.requests().length === 1)

  const sample = await sampler.read(1_000, backends, site.requests())
  expect(sample.servers).toMatchObject([{ requests: 1, broken: 1 }])
})

test('while one pool has traffic, the servers of idle pools are not read, and their samples are reused', async () => {
  const servers = await serversWith(1, (_, response) => void response.end())
  const site = await siteWith(servers, { pools: { web: {}, idle: {} } })
  const pools = new PoolSampler({
    clock: systemClock,
    balancer: site.balancer,
    accessLog: { read: () => undefined },
  })
  const readBackends = new Set<string>()
  const sampler = new ServerSampler({
    balancer: site.balancer,
    serverCounters: async (...rest) => {
      const read = await readServerCounters(
        socketPaths(site.config),
        systemClock,
        () => undefined,
        ...rest,
      )
      for (const { backend } of read.servers) readBackends.add(backend)
      return read
    },
    longSessions: async () => new Map(),
  })
  await sampler.read(0, (await pools.read()).busyBackends)
  const before = await pools.read()
  readBackends.clear()

  await curl(site.http)
  const after = await pools.read()
  const sample = await sampler.read(1_000, after.busyBackends)

  expect(after.pools.get('web')).toMatchObject({ requests: 1 })
  expect(sample.servers).toMatchObject([{ pool: 'web', requests: 1 }])
  expect([...readBackends]).toEqual(['web', 'web.unsafe'])
  expect(after.pools.get('idle')).toMatchObject({ requests: 0 })
  expect(after.pools.get('idle')).toBe(before.pools.get('idle'))
  expect((await pools.read()).pools.get('web')).toMatchObject({ requests: 0, ready: 1 })
})
