/** Tests `balancer.extra`, with which users add their own lines to HAProxy's configuration. */
// @module-tag system
import { readFile } from 'node:fs/promises'
import { afterEach, expect, test } from 'vitest'
import { endAll, get, rig, web } from '../../../test/support/index.ts'
import { until } from '../../../test/harness/wait.ts'

afterEach(endAll)

const ORDER = { actor: 'a test', causes: [] }

test("extra lines work without a custom template, and HAProxy's error about such a line names the setting", async () => {
  const spare = await web('127.0.21.9')
  const { start, config, port } = await rig({ reloadSpacingMs: 1 })
  const first = await start()
  const none = config.extra
  const pools = { web: [`server spare 127.0.21.9:${spare.server.port} backup`] }
  const frontends = { www: ['http-request return status 418 if METH_DELETE'] }
  await first.apply({ ...config, extra: { ...none, frontends, pools } }, ORDER)
  expect((await get(port, 'DELETE')).status).toBe(418)
  expect((await get(port)).body).toBe('127.0.21.9')
  expect((await get(port, 'POST')).body).toBe('127.0.21.9')

  const wrong = { ...none, defaults: ['option httplog', 'optoin dontlognull'] }
  const { refusal } = await first.plan({ ...config, extra: wrong })
  expect(refusal).toMatch(/:\d+\] : balancer\.extra\.defaults : unknown keyword 'optoin'/)
  await expect(first.apply({ ...config, extra: wrong }, ORDER)).rejects.toThrow(
    'balancer.extra.defaults',
  )
})

test('after a handover, the new agent leaves servers from `balancer.extra` alone', async () => {
  const spare = await web('127.0.21.9')
  const pools = { web: [`server spare 127.0.21.9:${spare.server.port} backup`] }
  const extra = { global: [], defaults: [], stats: [], frontends: {}, pools }
  const { start, config, port } = await rig({ extra })
  await (await start()).stop({ keepHaproxy: true })
  const next = await start()
  next.setServers([], { joinedAtMs: 0 })
  await until(() => next.status().problem === undefined)
  await next.whenIdle()
  expect(next.status()).toMatchObject({ pools: [{ servers: [] }], reloads: 0, runtimeCommands: 0 })
  expect((await get(port)).body).toBe('127.0.21.9')
  expect(await readFile(config.configPath, 'utf8')).toContain('# balancer.extra.pools.web')
})
