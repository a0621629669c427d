/** Tests a host that runs more services than fit into Serf's tags. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { TINY_APP } from '../../harness/programs.ts'
import { LONG_TIMEOUT_CHECK, Tier } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

/** The record of these services has 40 entries, and a tag carries at most 32. */
const POOLS = Array.from({ length: 20 }, (_, index) => `shop${index}`)

test('a load balancer that joins later finds all 20 scaled services of a host, and notices when one is scaled up', async () => {
  await using tier = await Tier.open()
  writeFileSync(join(tier.directory, 'version'), '1')
  const common = { command: ['perl', TINY_APP, 'web'], cwd: tier.directory, port: 'auto', scale: 1 }
  const services = Object.fromEntries(POOLS.map(pool => [pool, { ...common, pool }]))
  const host = tier.muster('host-2', 2, { services })
  await eventually(
    () => host.status(),
    status => status.services.filter(({ state }) => state === 'ready').length === POOLS.length,
  )
  const pools = Object.fromEntries(POOLS.map(pool => [pool, { check: LONG_TIMEOUT_CHECK }]))
  const frontends = { http: { bind: `${tier.ip(1)}:${tier.ports.site}`, pool: 'shop0' } }
  const balancer = tier.muster('lb', 1, {
    cluster: { join: [tier.gossip(2)] },
    balancer: { stats: false, frontends, pools },
  })
  const untilServing = (counts: readonly number[]) =>
    eventually(
      async () => (await balancer.status()).balancer?.pools ?? [],
      all =>
        POOLS.every((pool, index) => readyIn(all.find(({ name }) => name === pool)) === counts[index]),
    )
  await untilServing(POOLS.map(() => 1))

  await tier.ask(balancer, 'scale', 'shop7', '2')

  await untilServing(POOLS.map(pool => (pool === 'shop7' ? 2 : 1)))
  expect(await tier.ask(balancer, 'scale')).toContain('shop19: 1 replica')
})

function readyIn(pool: { readonly servers: readonly { readonly state: string }[] } | undefined) {
  return pool?.servers.filter(({ state }) => state === 'ready').length
}
