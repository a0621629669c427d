// @module-tag system
import { createServer } from 'node:http2'
import { afterEach, expect, test } from 'vitest'
import { endAll, endings, freshPort, web } from '../../../test/support/drivers/haproxy-rig.ts'
import { curl, serversWith, siteWith } from '../../../test/support/drivers/site.ts'
import { until } from '../../../test/harness/wait.ts'
import { sumOf } from '../../base/tools/index.ts'

afterEach(endAll)

const PAGE = { pool: 'web', host: 'shop.test', path: '/', isHttps: true }

test("Muster's own request bypasses the pool's rules to reach its server, and is neither counted nor logged", async () => {
  const servers = await serversWith(1, (_, response) => response.end('for visitors'))
  const seen: object[] = []
  const { server: chosen } = await web('::1', freshPort(), ({ headers }, response) => {
    seen.push(headers)
    response.writeHead(500).end()
  })
  const extra = { pools: { web: ['http-request deny if { req.hdr(host) shop.test }'] } }
  const { balancer, http, requests } = await siteWith(servers, {
    pools: { web: { domains: [] } },
    extra,
  })

  expect(await balancer.sendOwnRequest({ ...chosen, ...PAGE })).toMatchObject({ status: 500 })
  expect(await curl('-H', `x-muster-server: web,::1,${chosen.port}`, http)).toBe('for visitors')

  expect(seen).toMatchObject([{ host: 'shop.test', 'x-forwarded-proto': 'https' }])
  await until(() => requests().length > 0)
  expect(requests().map(({ status }) => status)).toEqual([200])
  const counted = (await balancer.readCounters()).filter(({ backend }) =>
    balancer.resolveBackendPool(backend),
  )
  expect(sumOf(counted, 'errors')).toBe(0)
  expect(balancer.status()).toMatchObject({ drifts: [], missingSettings: [] })
})

test("Muster's own request uses its pool's protocol, and is not sent for a pool without a `domains` setting", async () => {
  const address = { ip: '127.0.21.2', port: freshPort() }
  const server = createServer((_, response) => response.writeHead(204).end())
  await new Promise<void>(resolve => server.listen(address.port, address.ip, resolve))
  endings.push(async () => void server.close())
  const pools = { web: {}, other: { domains: [] }, grpc: { domains: [], protocol: 'h2' as const } }
  const { balancer } = await siteWith([], { pools })
  expect(await balancer.sendOwnRequest({ ...address, ...PAGE, pool: 'grpc' })).toMatchObject({
    status: 204,
  })
  expect(await balancer.sendOwnRequest({ ...address, ...PAGE })).toBeUndefined()
})
