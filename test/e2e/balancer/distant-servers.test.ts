/** Tests servers at the other end of a long link, with default settings. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { Machines } from '../../harness/machines.ts'
import { ask, loadOn, Tier, type TierAgent, untilReady, verdictOn } from '../../harness/tier.ts'

/** Returns the connect timeout of each pool in HAProxy's configuration. */
function connectTimeouts({ directory }: TierAgent) {
  const file = readFileSync(join(directory, 's/haproxy.cfg'), 'utf8')
  const found = file.matchAll(/^backend (web|near|fixed)\n[^]*?timeout connect (\w+)/gm)
  return Object.fromEntries(found.map(([, pool, timeout]) => [pool, timeout]))
}

test('a server 300 ms away serves, also through a restart of the agent, and other pools keep their timeouts', async () => {
  const machines = await Machines.open([1, 2, 3])
  await using tier = await Tier.open(machines)
  await machines.network.delay(2, 300)
  const start = () =>
    tier.balancer({}, {}, undefined, {
      pools: { web: { check: { http: '/' } }, near: {}, fixed: { timeouts: { connect: '250ms' } } },
    })
  const first = start()
  for (const [host, pools] of [
    [2, ['web', 'fixed']],
    [3, ['near']],
  ] as const) {
    const { web } = tier.services(`web-${host}`, host) as { web: { env: object } }
    const services = Object.fromEntries(
      pools.map(pool => [pool, { ...web, env: { ...web.env, PORT: undefined }, pool, port: 'auto' }]),
    )
    tier.muster(`web-${host}`, host, { services, cluster: { join: [tier.gossip(1)] } })
  }
  await untilReady(first, ['web-2'])
  expect(await ask(tier.site)).toBe('web-2')
  expect(connectTimeouts(first)).toEqual({ web: '1000ms', near: '250ms', fixed: '250ms' })

  await using load = loadOn(tier)
  await load.waitForResponseFrom('web-2')
  await tier.signal('lb', 'KILL')
  await first.process.exited
  const next = start()
  await untilReady(next, ['web-2'])
  await load.waitForResponseFrom('web-2')
  expect((await next.status()).balancer?.haproxy.reloads).toBe(0)
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0, unknown: 0 })
})
