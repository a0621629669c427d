/** The faults and the maintenance that a scenario can perform on hosts, replicas and load balancers. */
import { type Clock, sleep } from '../../../../src/base/tools/index.ts'
import type { Machine } from '../../../harness/machine-tier.ts'
import { type ScaleTier, WORKERS } from '../../../harness/scale-tier.ts'
import type { LoadGenerator } from '../../../../src/load/index.ts'
import { inTrafficOn, queuedOn } from './census.ts'

/** A tier under load, and what the acts have done to it. */
export interface Rig {
  readonly tier: ScaleTier
  readonly load: LoadGenerator
  readonly clock: Clock
  readonly replicas: number
  /** The usual requests per second, without WebSocket messages, which need no worker. */
  readonly httpRate: number
  /** The balancer that has the clients. */
  entrance: Machine
}

/** Something that happens to the tier. */
export interface Act {
  readonly name: string
  /** The host that goes or comes. Without one, all hosts stay as they are. */
  readonly host?: Machine
  /** In a planned act, the servers in traffic must never be too few. */
  readonly isPlanned: boolean
  /** The host after the act. `away`: off, frozen or cut off. `drained`: it must run no replica. */
  readonly leaves: 'serving' | 'drained' | 'away'
  /** The host is away at some time of the act, so its own balancer cannot be watched. */
  readonly isInterrupted: boolean
  /** Causes a fault that HAProxy does not show at once. The watch begins after it. */
  readonly prepare?: (rig: Rig, signal: AbortSignal) => Promise<unknown>
  readonly perform: (rig: Rig, signal: AbortSignal) => Promise<unknown>
}

const POLL_MS = 50
/** Longer than the second after which other hosts call an agent silent. */
const AGENT_AWAY_MS = 2000
/** A surge asks for 1.5 times the pool's capacity. So its last request waits 2.5 s, well within `timeouts.queue`. */
const SURGE_LOAD = 1.5
const SURGE_MS = 5000
const SURGE_WORK_MS_MAX = 200
const HOSTS_STAY = { isPlanned: true, leaves: 'serving', isInterrupted: false } as const

/** Each disruption is a fault or a piece of maintenance, and then the host's return if it was away. */
const DISRUPTION_ACTS = {
  'power-loss': host => [powerLoss(host), boot(host)],
  freeze: host => [freeze(host), comeback(host, 'thaws', ({ tier }) => tier.thaw(host))],
  split: host => [
    split(host),
    comeback(host, 'is connected again', ({ tier }) => tier.machines.network.healLink(host.host)),
  ],
  drain: host => [drain(host), reboot(host), undrain(host)],
  shutdown: host => [shutdown(host), boot(host)],
  hang: host => [hang(host)],
  overload: () => [overload()],
  agent: balancer => [killAgent(balancer)],
} satisfies Record<string, (host: Machine) => Act[]>

export type Disruption = keyof typeof DISRUPTION_ACTS

/** Each host is drained, and each balancer loses its agent. The other disruptions go to the hosts in turn. */
export function actsOf(disruptions: readonly Disruption[], { hosts, balancers }: ScaleTier): Act[] {
  return disruptions.flatMap((disruption, index) => {
    if (disruption === 'agent') return balancers.flatMap(DISRUPTION_ACTS.agent)
    const targets = disruption === 'drain' ? hosts : [hosts[index % hosts.length] as Machine]
    return targets.flatMap(DISRUPTION_ACTS[disruption])
  })
}

/** One fault and one planned act. No host returns, so there must be three. */
export function powerLossAndDrain({ hosts: [first, second] }: ScaleTier): Act[] {
  return [powerLoss(first as Machine), drain(second as Machine)]
}

function powerLoss(host: Machine): Act {
  return fault(host, 'loses power', rig => duringKill(rig, host, () => rig.tier.cutPower(host)))
}

/** The kernel of a frozen host accepts requests, until the balancers have its servers down. */
function freeze(host: Machine): Act {
  return fault(host, 'freezes', (rig, signal) =>
    duringKill(rig, host, async () => {
      const { tier } = rig
      await tier.freeze(host)
      const isOut = async (balancer: Machine) =>
        !(await inTrafficOn(balancer)).some(address => address.startsWith(`${tier.ip(host.host)}:`))
      for (const balancer of tier.balancers.filter(balancer => balancer !== host))
        await until(rig, signal, () => isOut(balancer))
    }),
  )
}

/** Lasts until the host holds all others for failed. Then it starts replicas, too. */
function split(host: Machine): Act {
  return fault(host, 'is cut off', async (rig, signal) => {
    await duringKill(rig, host, () => rig.tier.machines.network.cutLink(host.host))
    await until(rig, signal, async () => (await host.agent.status()).members.alive === 1)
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
    tier.askOn(host, 'drain', host.name, '--timeout', '2m', '--reason', 'a test')
  const name = `muster drain ${host.name}`
  return { name, host, isPlanned: true, leaves: 'drained', isInterrupted: false, perform }
}

function reboot(host: Machine): Act {
  const perform: Act['perform'] = async (rig, signal) => {
    const { tier } = rig
    await tier.shutDown(host)
    signal.throwIfAborted()
    await tier.boot(host)
    await untilJoined(rig, host, signal)
  }
  return { ...comeback(host, 'reboots', perform), leaves: 'drained' }
}

function undrain(host: Machine): Act {
  const perform: Act['perform'] = ({ tier }) => tier.askOn(host, 'drain', '--undo', host.name)
  return { ...drain(host), name: `muster drain --undo ${host.name}`, leaves: 'serving', perform }
}

/** The act itself does nothing more. The watch ends when the hung replica is gone and replaced. */
function hang(host: Machine): Act {
  const prepare: Act['prepare'] = async (rig, signal) => {
    await rig.tier.hangReplica(host)
    await until(rig, signal, async () => rig.tier.hasHungReplica(host))
  }
  const name = `a replica on ${host.name} hangs`
  return { ...HOSTS_STAY, name, isPlanned: false, prepare, perform: async () => {} }
}

/** Asks for more pages than the workers can make. Lasts until the balancer's queue is empty again. */
function overload(): Act {
  const perform: Act['perform'] = async (rig, signal) => {
    const { tier, load, clock, replicas, httpRate, entrance } = rig
    const workMsPerSecond = SURGE_LOAD * replicas * WORKERS * 1000
    const rate = Math.max(httpRate, workMsPerSecond / SURGE_WORK_MS_MAX)
    load.setTargetUrl(`${tier.siteOf(entrance)}?work=${Math.ceil(workMsPerSecond / rate)}`)
    load.rateFactor = rate / httpRate
    let hasQueued = false
    try {
      for (const endMs = clock.nowMs() + SURGE_MS; clock.nowMs() < endMs; ) {
        hasQueued ||= (await queuedOn(entrance)) > 0
        await sleep(clock, POLL_MS, signal)
      }
    } finally {
      load.rateFactor = 1
      load.setTargetUrl(tier.siteOf(entrance))
    }
    if (!hasQueued) throw new Error(`no request has waited in the queue of ${entrance.name}`)
    await until(rig, signal, async () => (await queuedOn(entrance)) === 0)
  }
  return { ...HOSTS_STAY, name: 'the pool is overloaded', perform }
}

/** HAProxy must serve on, so the clients stay, and no request is excused. */
function killAgent(balancer: Machine): Act {
  const perform: Act['perform'] = async (rig, signal) => {
    const { name, host, agent } = balancer
    await rig.tier.signal(name, 'KILL', host)
    await agent.process.exited
    await sleep(rig.clock, AGENT_AWAY_MS, signal)
    balancer.agent = rig.tier.startAgain(name, host)
    await untilJoined(rig, balancer, signal)
  }
  return { ...HOSTS_STAY, name: `kill -9 the agent of ${balancer.name}`, perform }
}

function fault(host: Machine, words: string, perform: Act['perform']): Act {
  const name = `${host.name} ${words}`
  return { name, host, isPlanned: false, leaves: 'away', isInterrupted: true, perform }
}

function comeback(host: Machine, words: string, perform: Act['perform']): Act {
  return { ...fault(host, words, perform), isPlanned: true, leaves: 'serving' }
}

/** POSTs and WebSocket messages that are in flight meanwhile may end as unknown. */
async function duringKill({ load }: Rig, host: Machine, kill: () => Promise<void>): Promise<void> {
  load.recordKillStart(host.name)
  try {
    await kill()
  } finally {
    load.recordKillEnd(host.name)
  }
}

async function untilJoined(rig: Rig, machine: Machine, signal: AbortSignal): Promise<void> {
  const all = new Set([...rig.tier.hosts, ...rig.tier.balancers]).size
  await until(rig, signal, async () => (await machine.agent.status()).members.alive === all)
}

/** Waits until `isSo` returns true. An error counts as false. */
async function until(
  { clock }: Pick<Rig, 'clock'>,
  signal: AbortSignal,
  isSo: () => Promise<boolean>,
): Promise<void> {
  while (!(await isSo().catch(() => false))) await sleep(clock, POLL_MS, signal)
}
