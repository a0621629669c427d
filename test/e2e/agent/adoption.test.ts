/**
 * A restarted agent finds HAProxy still running, but the files that the previous agent left have
 * changed. No request may be lost because of that.
 */
// @module-tag slow
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { apiRequest } from '../../../src/cluster/api/index.ts'
import {
  LONG_TIMEOUT_CHECK,
  type MusterConfig,
  loadOn,
  poolOf,
  readyIn,
  Tier,
  type TierAgent,
  untilReady,
  verdictOn,
} from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

test('no request is lost when balancer.config changes, the state directory is lost or the run directory is emptied', async () => {
  await using tier = await Tier.open()
  const start = (more: object = {}): TierAgent =>
    tier.muster('lb', 1, {
      node: { tags: { role: 'balancer' } },
      balancer: {
        stats: `${tier.ip(1)}:1936`,
        frontends: { http: { bind: `${tier.ip(1)}:8080`, pool: 'web' } },
        pools: { web: { check: LONG_TIMEOUT_CHECK } },
        ...more,
      },
    } satisfies MusterConfig)
  let lb = start()
  const names = ['web-1', 'web-2']
  for (const [at, name] of names.entries()) tier.backend(name, at + 2)
  await untilReady(lb, names)
  const { haproxy } = (await lb.status()).balancer ?? {}
  const load = loadOn(tier)
  for (const change of ['config', 'state', 'run'] as const) {
    // Wait for the reload that the previous change requires, because HAProxy dies if it loses its
    // directory during a reload.
    await apiRequest(join(lb.directory, 'a.sock'), 'POST /v1/apply')
    await lb.process.killAndWait('SIGKILL')
    if (change !== 'config')
      rmSync(join(lb.directory, change[0] as string), { recursive: true, force: true })
    lb = start(change === 'config' ? { config: join(lb.directory, 'other.cfg') } : {})
    await untilReady(lb, names)
    await eventually(
      () => poolOf(lb),
      servers => servers.every(server => server.why?.code === 'announced'),
    )
    const found = await eventually(
      async () => (await lb.status()).balancer?.haproxy,
      now => now?.state === 'ready', // its sockets and configuration file may have to be recreated first
    )
    expect(found?.pid).toBe(haproxy?.pid)
  }
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0 })
  expect(await readyIn(lb)).toEqual(names)
})
