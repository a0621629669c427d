/**
 * Three load balancers share a virtual IP while an operator performs maintenance on them. Besides short
 * requests, four downloads, four uploads and four WebSockets are always open. Each of these lasts 2 to
 * 4 s, and every byte is verified.
 */
// @module-tag slow
import { expect, test } from 'vitest'
import { systemClock, systemRandom } from '../../../src/base/tools/index.ts'
import { listFailureReasons, KINDS, type LoadGenerator, startLoad } from '../../../src/load/index.ts'
import type { AddressTier } from '../../harness/address-tier.ts'
import type { Machine } from '../../harness/machine-tier.ts'
import { Transfers } from '../../harness/transfers.ts'
import { eventually } from '../../harness/wait.ts'
import { DRAIN_MS, withThreeBalancers } from './three-balancers.ts'

const TIMEOUT_MS = 15_000
/** A tolerance, because a WebSocket's last echo can come slightly before the connection closes. */
const ECHO_SLACK_MS = 1000

test('each load balancer is drained, stopped and started again, and no connection breaks', () =>
  withThreeBalancers(async tier => {
    await using load = loadOn(tier)
    await using transfers = new Transfers(tier.site, TIMEOUT_MS)
    const startedAtMove = tier.moves.length
    const step = async (name: string, movesMax: number, perform: () => Promise<void>) => {
      const movesBefore = tier.moves.length
      load.beginAct(name)
      await perform()
      expect(tier.moves.length - movesBefore, `the moves during "${name}"`).toBeLessThanOrEqual(
        movesMax,
      )
    }

    for (const balancer of tier.balancers) {
      const { name } = balancer
      if ((await tier.untilActive()) !== balancer)
        await step(`move to ${name}`, 1, () => moveTo(tier, balancer))
      await step(`drain ${name}`, 1, () => drain(tier, balancer))
      await step(`reboot ${name}`, 0, () => rebootDrained(tier, balancer))
    }
    for (const way of ['SIGTERM', 'muster leave'] as const) {
      const active = await tier.untilActive()
      await step(`${way} on ${active.name}`, 1, () => stop(tier, active, way))
      await step(`boot ${active.name}`, 0, () => boot(tier, active))
    }
    await step('SIGTERM with an endless WebSocket', 1, async () => {
      const { broken } = await transfers.openEndless()
      const stoppedAtMs = systemClock.nowMs()
      await stop(tier, await tier.untilActive(), 'SIGTERM')
      const livedMs = (await broken) - stoppedAtMs
      expect(livedMs, 'it must work until failover.drain').toBeGreaterThanOrEqual(
        DRAIN_MS - ECHO_SLACK_MS,
      )
    })
    await Promise.all([load.stop(), transfers.stop()])

    const executed = tier.executed()
    load.reconcileWithLedgers(executed)
    const stats = load.stats()
    expect(listFailureReasons(stats), JSON.stringify(stats.failures)).toEqual([])
    expect(transfers.ended.filter(({ error }) => error !== undefined)).toEqual([])
    const uploads = executed.filter(id => id.startsWith('upload-'))
    expect(uploads, 'no upload runs twice').toEqual([...new Set(uploads)])
    const moves = tier.moves.slice(startedAtMove)
    const downloadsDuringMoves = transfers.ended.filter(
      ({ kind, startedAtMs, endedAtMs }) =>
        kind === 'download' && moves.some(({ atMs }) => startedAtMs < atMs && atMs < endedAtMs),
    )
    expect(downloadsDuringMoves).not.toEqual([])
  }))

function loadOn({ site }: AddressTier): LoadGenerator {
  const config = {
    url: site,
    serverHeader: 'x-backend-name',
    echo: true,
    rates: Object.fromEntries(KINDS.map(kind => [kind, 20])),
    timeoutMs: TIMEOUT_MS,
    socketLifeMs: 3000, // Keep WebSockets short, because a load balancer waits for them when it stops.
  }
  return startLoad(config, { clock: systemClock, random: systemRandom })
}

async function moveTo(tier: AddressTier, balancer: Machine): Promise<void> {
  const former = await tier.untilActive()
  await tier.askOn(balancer, 'move-address', balancer.name)
  await tier.untilActive(tier.address, former)
}

async function drain(tier: AddressTier, balancer: Machine): Promise<void> {
  await tier.askOn(balancer, 'drain', balancer.name)
  await tier.untilActive(tier.address, balancer)
}

async function rebootDrained(tier: AddressTier, balancer: Machine): Promise<void> {
  await stop(tier, balancer, 'SIGTERM')
  await tier.boot(balancer)
  await eventually(
    () => tier.unsteadiness(balancer),
    problem => problem === undefined,
  )
  await tier.askOn(balancer, 'drain', '--undo', balancer.name)
  await tier.untilSteady()
}

async function boot(tier: AddressTier, balancer: Machine): Promise<void> {
  await tier.boot(balancer)
  await tier.untilSteady()
}

/** Stops the load balancer's agent, and cuts the host's power as soon as the agent has exited. */
async function stop(
  tier: AddressTier,
  balancer: Machine,
  way: 'SIGTERM' | 'muster leave',
): Promise<void> {
  if (way === 'SIGTERM') await tier.signal(balancer.name, 'TERM', balancer.host)
  else await tier.askOn(balancer, 'leave')
  await balancer.agent.process.exited
  await tier.cutPower(balancer)
  await tier.untilActive()
}
