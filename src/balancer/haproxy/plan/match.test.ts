// @module-tag haproxy
import { afterEach, expect, test } from 'vitest'
import { poolsOf } from '../../../../test/support/balancer-settings.ts'
import { endAll, get, rig, web } from '../../../../test/support/index.ts'
import { until } from '../../../../test/harness/wait.ts'

afterEach(endAll)

test('a server in two pools can be up in one and down in the other, if the pools check it in different ways', async () => {
  const check = { interval: '100ms', timeout: '10s' }
  const { start, port } = await rig({
    template: 'named',
    pools: poolsOf({ web: { check }, api: { check: { ...check, http: '/api' } } }),
  })
  const balancer = await start()
  const checks: string[] = []
  balancer.onHealthChange(({ pool, before, after }) => checks.push(`${pool}: ${before} → ${after}`))
  const a = await web('127.0.21.2')
  let isApiWell = true
  a.http.removeAllListeners('request')
  a.http.on('request', (asked, response) => {
    response.statusCode = asked.url === '/api' && !isApiWell ? 500 : 200
    response.end('here')
  })
  balancer.setServers([a.server, { ...a.server, pool: 'api' }])
  const states = () =>
    balancer.status().pools.map(({ name, servers }) => `${name} ${servers[0]?.state}`)
  await until(() => states().join() === 'web ready,api ready')
  isApiWell = false
  await until(() => {
    balancer.wake()
    return states().includes('api down')
  })
  await balancer.whenIdle()
  expect(states()).toEqual(['web ready', 'api down'])
  expect(checks).toEqual(['api: ready → down'])
  expect((await get(port)).body).toBe('here')
})
