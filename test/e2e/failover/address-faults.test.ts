/**
 * Three load balancers share a virtual IP, and each fault hits the active one. Moves of the virtual IP
 * are counted as the hosts' kernels report them.
 *
 * These tests need an otherwise idle machine, because the virtual IP moves if keepalived gets no CPU
 * time for 0.3 s.
 */
// @module-tag slow
import { expect, test } from 'vitest'
import { sleep, systemClock } from '../../../src/base/tools/index.ts'
import type { AddressTier, Victim } from '../../harness/address-tier.ts'
import { GapMeter } from '../../harness/gap-meter.ts'
import type { Machine } from '../../harness/machine-tier.ts'
import { eventually, until } from '../../harness/wait.ts'
import { withThreeBalancers } from './three-balancers.ts'

const ASK_EVERY_MS = 10
/**
 * How long a killed agent stays down. This is longer than the one second after which the other load
 * balancers consider an agent unresponsive.
 */
const AGENT_AWAY_MS = 2000
/**
 * How long to wait for a late move of the virtual IP. The longest hold-down time for a load balancer's
 * health is 10 s.
 */
const LATE_MOVE_MS = 11_000
/**
 * How long two load balancers stay active at the same time. The cluster needs one second to notice
 * this.
 */
const SPLIT_MS = 3000

interface Fault {
  readonly name: string
  readonly movesMax: number
  /** Causes the fault, and then repairs whatever doesn't recover by itself. */
  readonly perform: (tier: AddressTier, active: Machine, meter: GapMeter) => Promise<void>
}

const FAULTS: readonly Fault[] = [
  killing('haproxy', 1),
  {
    name: 'a power loss',
    movesMax: 1,
    async perform(tier, active, meter) {
      await tier.cutPower(active)
      await untilReplaced(tier, active, meter)
      await tier.boot(active)
    },
  },
  killing('keepalived', 1),
  {
    name: 'kill -9 of the agent',
    movesMax: 1,
    async perform(tier, active) {
      await tier.kill(active, 'agent')
      await sleep(systemClock, AGENT_AWAY_MS)
      active.agent = tier.startAgain(active.name, active.host)
    },
  },
  killing('keepalived-child', 2), // The restarted keepalived may take the virtual IP back.
  {
    name: 'the loss of all servers',
    movesMax: 1,
    async perform(tier, active, meter) {
      await tier.cutServers(active)
      await untilReplaced(tier, active, meter)
      await tier.heal()
    },
  },
  killing('keepalived-parent', 1),
]

test('no kind of fault moves the virtual IP more often than necessary, and each leaves one active load balancer', () =>
  withThreeBalancers(async tier => {
    using meter = new GapMeter(tier.site, ASK_EVERY_MS)
    // Each move is attributed to the most recent fault, so that a late move back isn't missed.
    for (const fault of FAULTS) {
      const active = await tier.untilActive()
      const movesBefore = tier.moves.length
      await fault.perform(tier, active, meter)
      await untilAnswering(meter)
      await tier.untilSteady()
      await expectOneArpReply(tier)
      if (fault === FAULTS.at(-1)) await sleep(systemClock, LATE_MOVE_MS)
      const moves = tier.moves.slice(movesBefore).map(move => move.to)
      const description = `after ${fault.name} on ${active.name}, the moves to ${moves.join(', ')}`
      expect(moves.length, description).toBeLessThanOrEqual(fault.movesMax)
    }
  }))

type Step = (tier: AddressTier, active: Machine) => Promise<void>

// Each case gets new hosts, because the alert about two active load balancers lasts ten minutes.
test.for<[string, Step, Step]>([
  [
    'a freeze of the active host',
    (tier, active) => tier.freeze(active),
    (tier, active) => tier.thaw(active),
  ],
  ['a loss of all VRRP packets', tier => tier.cutVrrp(), tier => tier.heal()],
  ['a network partition', tier => tier.cutBalancers(), tier => tier.heal()],
])(
  'after %s, only one load balancer is active again, and an alert lists those that were active at the same time',
  ([, begin, end]) =>
    withThreeBalancers(async tier => {
      using meter = new GapMeter(tier.site, ASK_EVERY_MS)
      const first = await tier.untilActive()
      const movesBefore = tier.moves.length
      await begin(tier, first)
      await until(() => tier.moves.length > movesBefore, 'a second load balancer takes the virtual IP')
      await sleep(systemClock, SPLIT_MS)
      const allActive = new Set([first.name, ...tier.moves.slice(movesBefore).map(move => move.to)])
      await end(tier, first)

      const last = await tier.untilSteady()
      await untilAnswering(meter)
      await expectOneArpReply(tier)
      await eventually(
        async () => (await last.agent.status()).alerts?.find(({ code }) => code === 'vip-two-active'),
        alert => [...allActive].filter(name => alert?.description.includes(name)).length >= 2,
      )
    }),
)

/**
 * Returns a fault that kills `victim`, and waits for the supervisor or keepalived's parent process to
 * restart it.
 */
function killing(victim: Victim, movesMax: number): Fault {
  async function perform(tier: AddressTier, active: Machine): Promise<void> {
    const working = () => tier.pidsOf(active, victim === 'haproxy' ? victim : 'keepalived-child')
    const before = working()
    await tier.kill(active, victim)
    await eventually(working, pids => pids.some(pid => !before.includes(pid)))
  }
  return { name: `kill -9 of ${victim}`, movesMax, perform }
}

async function untilReplaced(tier: AddressTier, active: Machine, meter: GapMeter): Promise<void> {
  await tier.untilActive(tier.address, active)
  await untilAnswering(meter)
}

async function untilAnswering(meter: GapMeter): Promise<void> {
  const sinceMs = systemClock.nowMs()
  await until(() => meter.isAnswering(sinceMs), 'the site answers')
}

async function expectOneArpReply(tier: AddressTier): Promise<void> {
  expect(await tier.arping(), 'the hosts that answer ARP').toEqual([(await tier.untilActive()).name])
}
