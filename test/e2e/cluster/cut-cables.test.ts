/**
 * Cuts and restores the network links of hosts while requests are being served. Clients must not notice
 * anything as long as the servers can still be reached.
 */
import { expect, test } from 'vitest'
import { Machines } from '../../harness/machines.ts'
import {
  loadOn,
  LONG_TIMEOUT_CHECK,
  readyIn,
  Tier,
  type TierAgent,
  untilReady,
  verdictOn,
} from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

/**
 * How long a link stays cut. This is longer than failure detection takes, and longer than the network
 * partition that once emptied a pool.
 */
const CUT_MS = 12_000

/** A client timeout that is long enough to wait until the link is restored. */
const CLIENT_TIMEOUT_MS = 60_000

/**
 * Watches the pool for at least `CUT_MS`, and until `failed` members have failed.
 * @returns Every set of servers that was seen in rotation, each as a comma-separated list.
 */
async function watchPool(balancer: TierAgent, failed: number): Promise<string[]> {
  const pools = new Set<string>()
  const untilMs = performance.now() + CUT_MS
  await eventually(
    async () => {
      pools.add((await readyIn(balancer)).join())
      return (await balancer.status()).members.failed
    },
    found => found === failed && performance.now() > untilMs,
    100,
  )
  return [...pools]
}

test.concurrent("a load balancer that can't gossip for 12 s keeps using every server it can reach, even though their members have failed", {
  tags: 'slow',
}, async () => {
  // Only three hosts, because in a larger cluster with one load balancer, the suspicion timeout is
  // longer than the partition.
  const hosts = await Machines.open([1, 2, 3])
  await using tier = await Tier.open(hosts)
  const names = ['plain-3', 'web-2']
  const balancer = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  tier.backend('web-2', 2)
  tier.web('plain-3', 3)
  await untilReady(balancer, ['web-2'])
  await tier.serf('plain-3', 3, ['-tag', 'role=backend', '-join', tier.gossip(1)])
  await untilReady(balancer, names)
  await using load = loadOn(tier, { timeoutMs: CLIENT_TIMEOUT_MS })
  await load.waitForResponseFrom('web-2')
  await hosts.network.cutLink(1, ['gossip'])
  expect(await watchPool(balancer, 2)).toEqual([names.join()])
  await hosts.network.healLink(1, ['gossip'])
  const healedAtMs = performance.now()
  await eventually(
    () => balancer.status(),
    ({ members }) => members.alive === 3,
  )
  console.log(`the cluster was whole ${Math.round(performance.now() - healedAtMs)} ms after the cable`)
  for (const name of names) await load.waitForResponseFrom(name)
  expect(await readyIn(balancer)).toEqual(names)
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0, unknown: 0, failures: [] })
})

test.concurrent('a load balancer that loses its network for 12 s uses the server on its own host, and the others once the network is back', {
  tags: 'slow',
}, async () => {
  const hosts = await Machines.open([1, 2, 3])
  await using tier = await Tier.open(hosts)
  const names = ['lb', 'web-2', 'web-3']
  const balancer = tier.balancer({}, { services: tier.services('lb', 1) })
  for (const host of [2, 3]) tier.backend(`web-${host}`, host)
  await untilReady(balancer, names)
  await using load = loadOn(tier, { timeoutMs: CLIENT_TIMEOUT_MS })
  await load.waitForResponseFrom('web-2')
  load.recordKillStart()
  await hosts.network.cutLink(1)
  const seen = await watchPool(balancer, 2)
  await hosts.network.healLink(1)
  load.recordKillEnd()
  const healedAtMs = performance.now()
  expect(seen.filter(pool => !pool.split(',').includes('lb'))).toEqual([])
  await Promise.all(['web-2', 'web-3'].map(name => load.waitForResponseFrom(name)))
  console.log(
    `both were in traffic again ${Math.round(performance.now() - healedAtMs)} ms after the cable`,
  )
  await untilReady(balancer, names)
  const verdict = await verdictOn(tier, load)
  expect(verdict).toMatchObject({ lost: 0, doubled: 0 })
  expect(verdict.unknown).toBeLessThanOrEqual(verdict.postsAtKills)
})

test.concurrent('a host whose network links are cut gets no traffic until they are restored, and no GET request is lost', async () => {
  const hosts = await Machines.open([1, 2, 3])
  await using tier = await Tier.open(hosts)
  const balancer = tier.balancer()
  for (const host of [2, 3]) tier.backend(`web-${host}`, host)
  await untilReady(balancer, ['web-2', 'web-3'])
  // The default client timeout of 15 s is half the time that HAProxy waits for a hung server.
  await using load = loadOn(tier)
  await load.waitForResponseFrom('web-2')
  load.recordKillStart()
  await hosts.network.cutLink(2)
  await untilReady(balancer, ['web-3'])
  // The load keeps running, so wait only for the requests that were sent before this point.
  load.beginAct('after the cut')
  await eventually(
    () => load.stats().acts[0],
    act => act !== undefined && act.good + act.lost + act.unknown === act.sent,
  )
  load.recordKillEnd()
  await eventually(
    () => balancer.status(),
    ({ members }) => members.failed === 1,
  )
  await hosts.network.healLink(2)
  const healedAtMs = performance.now()
  await load.waitForResponseFrom('web-2')
  console.log(`in traffic again ${Math.round(performance.now() - healedAtMs)} ms after the cable`)
  const verdict = await verdictOn(tier, load)
  expect(verdict).toMatchObject({ lost: 0, doubled: 0 })
  expect(verdict.unknown).toBeLessThanOrEqual(verdict.postsAtKills)
})
