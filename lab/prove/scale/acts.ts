/** The acts of `muster prove scale`. */
import { type Clock, sleep } from '../../../src/base/index.ts'
import type { Machine } from '../../harness/machine-tier.ts'
import type { ScaleTier } from '../../harness/scale-tier.ts'
import type { Load } from '../../load/index.ts'
import type { Trouble } from '../options.ts'
import { inTrafficOn } from './census.ts'

/** A tier under load, and what the acts have done to it. */
export interface Stage {
  readonly tier: ScaleTier
  readonly load: Load
  readonly clock: Clock
}

/** Something that happens to one host. */
export interface Act {
  readonly name: string
  readonly host: Machine
  /** In a planned act, the servers in traffic must never be too few. */
  readonly isPlanned: boolean
  /** The host after the act. `away`: off, frozen or cut off. `drained`: it must run no replica. */
  readonly leaves: 'serving' | 'drained' | 'away'
  /** The host is away at some time of the act, so its own balancer cannot be watched. */
  readonly isInterrupted: boolean
  readonly perform: (stage: Stage, signal: AbortSignal) => Promise<unknown>
}

const POLL_MS = 50

/** Each trouble is a fault or a piece of maintenance, and then the host's return. */
const TROUBLE_ACTS = {
  'power-cut': host => [powerCut(host), boot(host)],
  freeze: host => [freeze(host), comeback(host, 'thaws', ({ tier }) => tier.thaw(host))],
  split: host => [
    split(host),
    comeback(host, 'is connected again', ({ tier }) => tier.machines.network.healLink(host.host)),
  ],
  drain: host => [drain(host), reboot(host), undrain(host)],
  shutdown: host => [shutdown(host), boot(host)],
} satisfies Record<Trouble, (host: Machine) => Act[]>

/** Each host is drained. The other troubles go to the hosts in turn. */
export function actsOf(troubles: readonly Trouble[], hosts: readonly Machine[]): Act[] {
  return troubles.flatMap((trouble, index) => {
    const targets = trouble === 'drain' ? hosts : [hosts[index % hosts.length] as Machine]
    return targets.flatMap(TROUBLE_ACTS[trouble])
  })
}

/** One fault and one planned act. No host returns, so there must be three. */
export function quickActsOf([first, second]: readonly Machine[]): Act[] {
  return [powerCut(first as Machine), drain(second as Machine)]
}

function powerCut(host: Machine): Act {
  return fault(host, 'loses power', stage => duringKill(stage, host, () => stage.tier.cutPower(host)))
}

/** The kernel of a frozen host accepts requests, until the balancers have its servers down. */
function freeze(host: Machine): Act {
  return fault(host, 'freezes', (stage, signal) =>
    duringKill(stage, host, async () => {
      const { tier } = stage
      await tier.freeze(host)
      const isOut = async (balancer: Machine) =>
        !(await inTrafficOn(balancer)).some(address => address.startsWith(`${tier.ip(host.host)}:`))
      for (const balancer of tier.balancers.filter(balancer => balancer !== host))
        await until(stage, signal, () => isOut(balancer))
    }),
  )
}

/** Lasts until the host holds all others for failed. Then it starts replicas, too. */
function split(host: Machine): Act {
  return fault(host, 'is cut off', async (stage, signal) => {
    await duringKill(stage, host, () => stage.tier.machines.network.cutLink(host.host))
    await until(stage, signal, async () => (await host.agent.status()).members.alive === 1)
  })
}

function boot(host: Machine): Act {
  return comeback(host, 'boots', ({ tier }) => tier.boot(host))
}

function shutdown(host: Machine): Act {
  const perform: Act['perform'] = ({ tier }) => tier.shutDown(host)
  return { ...fault(host, 'shuts down', perform), isPlanned: true }
}

function drain(host: Machine): Act {
  const perform: Act['perform'] = ({ tier }) =>
    tier.askOn(host, 'drain', host.name, '--timeout', '2m', '--reason', 'muster prove')
  const name = `muster drain ${host.name}`
  return { name, host, isPlanned: true, leaves: 'drained', isInterrupted: false, perform }
}

function reboot(host: Machine): Act {
  const perform: Act['perform'] = async (stage, signal) => {
    const { tier } = stage
    await tier.shutDown(host)
    signal.throwIfAborted()
    await tier.boot(host)
    const all = new Set([...tier.hosts, ...tier.balancers]).size
    await until(stage, signal, async () => (await host.agent.status()).members.alive === all)
  }
  return { ...comeback(host, 'reboots', perform), leaves: 'drained' }
}

function undrain(host: Machine): Act {
  const perform: Act['perform'] = ({ tier }) => tier.askOn(host, 'drain', '--undo', host.name)
  return { ...drain(host), name: `muster drain --undo ${host.name}`, leaves: 'serving', perform }
}

function fault(host: Machine, words: string, perform: Act['perform']): Act {
  const name = `${host.name} ${words}`
  return { name, host, isPlanned: false, leaves: 'away', isInterrupted: true, perform }
}

function comeback(host: Machine, words: string, perform: Act['perform']): Act {
  return { ...fault(host, words, perform), isPlanned: true, leaves: 'serving' }
}

/** POSTs and WebSocket messages that are in flight meanwhile may end as unknown. */
async function duringKill({ load }: Stage, host: Machine, kill: () => Promise<void>): Promise<void> {
  load.killBegins(host.name)
  try {
    await kill()
  } finally {
    load.killEnds(host.name)
  }
}

/** Waits until `isSo` returns true. An error counts as false. */
export async function until(
  { clock }: Pick<Stage, 'clock'>,
  signal: AbortSignal,
  isSo: () => Promise<boolean>,
): Promise<void> {
  while (!(await isSo().catch(() => false))) await sleep(clock, POLL_MS, signal)
}
