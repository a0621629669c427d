/** The faults of `muster prove address --faults`. Each hits the active balancer of the address, and is repaired afterwards. */
import { systemClock } from '../../../../src/base/tools/index.ts'
import type { Victim } from '../../../harness/address-tier.ts'
import type { Machine } from '../../../harness/machine-tier.ts'
import type { Fault, Split } from './options.ts'
import type { GapMeter } from '../../../harness/gap-meter.ts'
import type { Rig } from './rig.ts'

/** Longer than the second after which the other balancers call an agent silent. */
const AGENT_AWAY_MS = 2000

export interface FaultRow {
  readonly name: string
  readonly movesMax: number
  /** Causes the fault, waits until the site answers again, and repairs what does not repair itself. */
  readonly perform: (rig: Rig, active: Machine, meter: GapMeter) => Promise<void>
}

export const FAULT_TABLE: Readonly<Record<Fault, FaultRow>> = {
  'power-loss': {
    name: 'power loss',
    movesMax: 1,
    async perform(rig, active, meter) {
      await rig.tier.cutPower(active)
      await untilReplaced(rig, active, meter)
      await rig.step(`${active.name} boots`, rig.tier.boot(active))
    },
  },
  haproxy: killing('haproxy', 'HAProxy killed', 1),
  agent: {
    name: 'agent killed',
    movesMax: 1,
    async perform(rig, active) {
      await rig.tier.kill(active, 'agent')
      await rig.pause(AGENT_AWAY_MS)
      active.agent = rig.tier.startAgain(active.name, active.host)
    },
  },
  keepalived: killing('keepalived', 'keepalived killed', 1),
  'keepalived-parent': killing('keepalived-parent', "keepalived's parent killed", 1),
  // The next keepalived may take the address back.
  'keepalived-child': killing('keepalived-child', "keepalived's child killed", 2),
  servers: {
    name: 'all servers unreachable',
    movesMax: 1,
    async perform(rig, active, meter) {
      await rig.tier.cutServers(active)
      await untilReplaced(rig, active, meter)
      await rig.tier.heal()
    },
  },
}

export interface SplitRow {
  readonly name: string
  readonly begin: (rig: Rig, active: Machine) => Promise<void>
  readonly end: (rig: Rig, active: Machine) => Promise<void>
}

export const SPLIT_TABLE: Readonly<Record<Split, SplitRow>> = {
  freeze: {
    name: 'the active balancer freezes',
    begin: ({ tier }, active) => tier.freeze(active),
    end: ({ tier }, active) => tier.thaw(active),
  },
  'vrrp-cut': {
    name: 'no VRRP between the balancers',
    begin: ({ tier }) => tier.cutVrrp(),
    end: ({ tier }) => tier.heal(),
  },
  split: {
    name: 'no packet between the balancers',
    begin: ({ tier }) => tier.cutBalancers(),
    end: ({ tier }) => tier.heal(),
  },
}

/** The supervisor, or keepalived's parent, starts the victim again. */
function killing(victim: Victim, name: string, movesMax: number): FaultRow {
  async function perform(rig: Rig, active: Machine): Promise<void> {
    const { tier } = rig
    const working = () => tier.pidsOf(active, victim === 'haproxy' ? victim : 'keepalived-child')
    const before = working()
    await tier.kill(active, victim)
    await rig.untilNo(() =>
      working().some(pid => !before.includes(pid)) ? undefined : `${victim} does not run again`,
    )
  }
  return { name, movesMax, perform }
}

async function untilReplaced(rig: Rig, active: Machine, meter: GapMeter): Promise<void> {
  await rig.untilActive(active)
  await untilAnswering(rig, meter)
}

export async function untilAnswering(rig: Rig, meter: GapMeter): Promise<void> {
  const sinceMs = systemClock.nowMs()
  await rig.untilNo(() => (meter.isAnswering(sinceMs) ? undefined : 'the site does not answer'))
}
