/**
 * Checks that load balancers agree on the desired number of replicas. They add up their traffic, and a
 * load balancer that starts adopts the current number.
 */
// @module-tag slow
import { expect, test } from 'vitest'
import { WORKERS_APP } from '../../harness/programs.ts'
import { loadOn, Tier, type TierAgent } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { wantedOn } from '../../support/wanted.ts'

test("a load balancer without traffic counts the other's traffic toward the desired replicas, and the number survives a restart", async () => {
  await using tier = await Tier.open()
  const first = startSite(tier)
  const frontends = { http: { bind: `${tier.ip(3)}:8080`, pool: 'web' } }
  const second = tier.muster('lb-2', 3, {
    node: { tags: { role: 'balancer' } },
    cluster: { join: [tier.gossip(1)] },
    balancer: { stats: false, frontends },
  })
  await Promise.all([first, second].map(balancer => untilWanted(balancer, 1)))
  // Use one evenly paced stream, so that at least two requests are always open. The default mix comes
  // in bursts that repeat every second, and the load balancer's sample, which is also taken once a
  // second, could always fall between two bursts.
  const rates = { 'keep-alive': 11 }
  await using load = loadOn(tier, { url: `${tier.site}work`, rates, timeoutMs: 60_000 })
  await Promise.all([first, second].map(balancer => untilWanted(balancer, 3)))
  expect(await load.stop()).toMatchObject({ lost: 0 })
  await tier.signal('lb-2', 'TERM')
  await second.process.exited
  await untilWanted(await restart(tier, first), 3)
})

test("a load balancer that starts doesn't adopt a number set with muster scale as its calculated replica count", async () => {
  await using tier = await Tier.open()
  const first = startSite(tier)
  await untilWanted(first, 1)
  await tier.ask(first, 'scale', 'web', '3')
  const next = await restart(tier, first)
  const wanted = await eventually(
    () => wantedOn(next, 'web'),
    number => number !== undefined,
  )
  expect(wanted).toBe(1)
})

function startSite(tier: Tier): TierAgent {
  const env = { HOST: tier.ip(2), SERVER_NAME: 'host', WORKERS: '1', WORK_MS: '200' }
  const scale = { min: 1, max: 3, concurrency: 1 }
  const web = { command: [process.execPath, WORKERS_APP], env, pool: 'web', port: 'auto', scale }
  tier.muster('host', 2, { cluster: { join: [tier.gossip(1)] }, services: { web } })
  return tier.balancer({ join: [tier.gossip(2)] }, {}, { tcp: true })
}

async function restart(tier: Tier, balancer: TierAgent): Promise<TierAgent> {
  await tier.signal('lb', 'TERM')
  await balancer.process.exited
  return tier.startAgain('lb', 1)
}

async function untilWanted(balancer: TierAgent, number: number): Promise<void> {
  await eventually(
    () => wantedOn(balancer, 'web'),
    wanted => wanted === number,
  )
}
