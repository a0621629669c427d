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
  /** The normal number of requests per second. It excludes WebSocket messages, which need no worker. */
  readonly httpRate: number
  /** The load balancer that the clients currently connect to. */
  entrance: Machine
}

/** One step of a scenario, such as a fault or a maintenance task. */
export interface Act {
  readonly name: string
  /** The host that leaves or returns. If omitted, the act doesn't change the state of any host. */
  readonly host?: Machine
  /**
   * During a planned act, the number of servers in rotation must never fall below the desired number.
   */
  readonly isPlanned: boolean
  /**
   * The host's state after the act. `away` means powered off, frozen or disconnected. A `drained` host
   * must not run any replicas.
   */
  readonly leaves: 'serving' | 'drained' | 'away'
  /** True if the host is away for part of the act, so its own load balancer can't be monitored. */
  readonly isInterrupted: boolean
  /** Causes a fault that HAProxy doesn't show immediately. Monitoring begins once this has finished. */
  readonly prepare?: (rig: Rig, signal: AbortSignal) => Promise<unknown>
  readonly perform: (rig: Rig, signal: AbortSignal) => Promise<unknown>
}

const POLL_MS = 50
/** Longer than the 1 s after which other hosts consider an agent unresponsive. */
const AGENT_AWAY_MS = 2000
/**
 * A surge demands 1.5 times the pool's capacity, so its last request waits for 2.5 s, which is well
 * within `timeouts.queue`.
 */
const SURGE_LOAD = 1.5
const SURGE_MS = 5000
const SURGE_WORK_MS_MAX = 200
const HOSTS_STAY = { isPlanned: true, leaves: 'serving', isInterrupted: false } as const

/**
 * The acts of each disruption: a fault or a maintenance task, then the host's return if it was away.
 */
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

/**
 * Returns the acts for these disruptions. `drain` applies to every host, and `agent` to every load
 * balancer. The other disruptions are assigned to the hosts in turn.
 */
export function actsOf(disruptions: readonly Disruption[], { hosts, balancers }: ScaleTier): Act[] {
  return disruptions.flatMap((disruption, index) => {
    if (disruption === 'agent') return balancers.flatMap(DISRUPTION_ACTS.agent)
    const targets = disruption === 'drain' ? hosts : [hosts[index % hosts.length] as Machine]
    return targets.flatMap(DISRUPTION_ACTS[disruption])
  })
}

/** Returns one fault and one planned act. Neither host comes back, so the tier needs three hosts. */
export function powerLossAndDrain({ hosts: [first, second] }: ScaleTier): Act[] {
  return [powerLoss(first as Machine), drain(second as Machine)]
}

function powerLoss(host: Machine): Act {
  return fault(host, 'loses power', rig => duringKill(rig, host, () => rig.tier.cutPower(host)))
}

/**
 * A frozen host's kernel still accepts connections, so the kill lasts until the load balancers have
 * taken the host's servers out of rotation.
 */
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

/**
 * Disconnects a host, and waits until it considers all other hosts failed. From then on, the isolated
 * host starts replicas too.
 */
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

/** `prepare` does all the work. Monitoring ends once the hung replica has been stopped and replaced. */
function hang(host: Machine): Act {
  const prepare: Act['prepare'] = async (rig, signal) => {
    await rig.tier.hangReplica(host)
    await until(rig, signal, async () => rig.tier.hasHungReplica(host))
  }
  const name = `a replica on ${host.name} hangs`
  return { ...HOSTS_STAY, name, isPlanned: false, prepare, perform: async () => {} }
}

/**
 * Sends more requests than the workers can handle, then waits for the load balancer's queue to empty.
 */
function overload(): Act {
  const perform: Act['perform'] = async (rig, signal) => {
    const { tier, load, clock, replicas, httpRate, entrance } = rig
    const workMsPerSecond = SURGE_LOAD * replicas * WORKERS * 1000
    const rate = Math.max(httpRate, workMsPerSecond / SURGE_WORK_MS_MAX)
    load.setTargetUrl(`${tier.siteOf(entrance)}?work=${Math.ceil(workMsPerSecond / rate)}`)
    load.rateFactor = rate / httpRate
    let hasQueued = false
    try {
      for (const endMs = clock.nowMs() + SURGE_MS; clock.nowMs() < endMs;) {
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

/**
 * HAProxy must keep serving without its agent, so the clients stay, and no request is allowed to fail.
 */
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

/** Runs `kill`. POSTs and WebSocket messages that are in flight during it may count as unknown. */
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
