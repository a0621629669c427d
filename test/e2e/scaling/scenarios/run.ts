/** Starts hosts that share a fixed number of replicas, and disrupts them under load. */
import { expect } from 'vitest'
import { systemClock, systemRandom } from '../../../../src/base/tools/index.ts'
import {
  listFailureReasons,
  type RequestKind,
  KINDS,
  type LoadStats,
  startLoad,
} from '../../../../src/load/index.ts'
import { withDeadline } from '../../../../src/sandbox/index.ts'
import type { Machine } from '../../../harness/machine-tier.ts'
import { SCALE_APP } from '../../../harness/programs.ts'
import { SCALE_APP_ENV, ScaleTier, type ScaleTierConfig, WORKERS } from '../../../harness/scale-tier.ts'
import { until } from '../../../harness/wait.ts'
import type { Act, Rig } from './acts.ts'
import { clientsOf } from './census.ts'
import { type Promised, watch, type Watched } from './watch.ts'

export interface Scenario extends Pick<ScaleTierConfig, 'hosts' | 'containers' | 'hostsBalance'> {
  readonly replicas: number
  readonly acts: (tier: ScaleTier) => Act[]
  /** Requests per second of each kind. Default 20. */
  readonly rate?: number
  /** Default: all kinds. */
  readonly kinds?: readonly RequestKind[]
  /** The pool's health check. */
  readonly check?: object
  /** How long the replicas must stay unchanged after each act. */
  readonly steadyMs?: number
}

interface Outcome {
  readonly acts: readonly (Watched & { readonly name: string })[]
  readonly stats: LoadStats
}

type HostStates = ReadonlyMap<Machine, Act['leaves']>

/** Longer than the 5 s without changes after which hosts rebalance their replicas. */
const STEADY_MS = 7000
/** A host that has failed several times may have to wait 2 minutes before it gets replicas again. */
const ACT_MS_MAX = 180_000
/**
 * The timeout is longer than the default of 500 ms because all hosts share one machine, where a healthy
 * server can respond slowly while containers are starting.
 */
const CHECK = { http: '/', timeout: '2s' }
/**
 * The timeout is long because requests on a frozen host wait until it thaws. WebSockets are short-lived
 * because a drain waits for them to close.
 */
const CLIENTS = { serverHeader: 'x-backend-name', echo: true, timeoutMs: 30_000, socketLifeMs: 2000 }
const NEVER_ABORTED = new AbortController().signal
const clock = systemClock

/**
 * Performs the acts, and fails the test unless all of the following are true:
 * - After each act, exactly the desired number of replicas is running, they are spread evenly, and each
 *   load balancer has only these replicas in rotation.
 * - There are never fewer replicas in rotation, except between a fault and the recovery from it.
 * - No request is executed twice, and none is lost unless a hung replica was holding it.
 */
export async function runScenario(scenario: Scenario): Promise<Outcome> {
  const { replicas, rate = 20, kinds = KINDS, check = CHECK } = scenario
  await using tier = await ScaleTier.start({
    ...scenario,
    scale: { min: replicas, max: replicas, concurrency: WORKERS },
    pool: { check },
    webapp: SCALE_APP,
    env: SCALE_APP_ENV,
  })
  return await tier.keepLogsOnFailure(async () => {
    await untilStarted(tier, scenario)
    const rates = Object.fromEntries(kinds.map(kind => [kind, rate]))
    await using load = startLoad({ ...CLIENTS, url: tier.site, rates }, { clock, random: systemRandom })
    const httpRate = rate * kinds.filter(kind => kind !== 'websocket').length
    const entrance = tier.balancers[0] as Machine
    const acts = await performAll({ tier, load, clock, replicas, httpRate, entrance }, scenario)
    await load.stop()
    load.reconcileWithLedgers(tier.executed())
    load.recordHeldRequests(tier.held())
    const stats = load.stats()
    expect(listFailureReasons(stats), JSON.stringify(stats.failures)).toEqual([])
    return { acts, stats }
  })
}

async function untilStarted(tier: ScaleTier, scenario: Scenario): Promise<void> {
  const promised = { ...promisedOf(tier, new Map(), scenario), isPlanned: false }
  const { problem } = await withDeadline(clock, ACT_MS_MAX, NEVER_ABORTED, deadline =>
    watch({ tier, clock }, promised, () => true, deadline),
  )
  expect(problem, 'the start of the hosts').toBeUndefined()
}

async function performAll(rig: Rig, scenario: Scenario): Promise<Outcome['acts']> {
  const states = new Map<Machine, Act['leaves']>()
  const results = []
  for (const act of scenario.acts(rig.tier)) {
    if (act.host === rig.entrance) await moveClients(rig, states)
    rig.load.beginAct(act.name)
    if (act.host !== undefined) states.set(act.host, act.leaves)
    const watched = await perform(rig, act, promisedOf(rig.tier, states, scenario))
    expect(watched.problem, `the replicas after "${act.name}"`).toBeUndefined()
    expect(watched.shortage, `too few replicas in rotation during "${act.name}"`).toBeUndefined()
    results.push({ name: act.name, ...watched })
  }
  return results
}

function promisedOf(
  { hosts, balancers }: ScaleTier,
  states: HostStates,
  { replicas, steadyMs = STEADY_MS }: Scenario,
): Omit<Promised, 'isPlanned'> {
  const present = balancers.filter(balancer => states.get(balancer) !== 'away')
  return {
    number: replicas,
    serving: hosts.filter(host => (states.get(host) ?? 'serving') === 'serving'),
    drained: hosts.filter(host => states.get(host) === 'drained'),
    balancers: present,
    witnesses: present,
    steadyMs,
  }
}

function perform(rig: Rig, act: Act, promised: Omit<Promised, 'isPlanned'>): Promise<Watched> {
  const { host, isPlanned, isInterrupted } = act
  const witnesses = promised.witnesses.filter(balancer => !isInterrupted || balancer !== host)
  return withDeadline(clock, ACT_MS_MAX, NEVER_ABORTED, async deadline => {
    await act.prepare?.(rig, deadline)
    let isDone = () => false
    const watching = watch(rig, { ...promised, witnesses, isPlanned }, () => isDone(), deadline)
    act.perform(rig, deadline).then(
      () => {
        isDone = () => true
      },
      (failure: unknown) => {
        isDone = () => {
          throw failure
        }
      },
    )
    return await watching
  })
}

/**
 * Moves the clients to another load balancer, as DNS or keepalived would. This happens before the act,
 * because nothing can save the requests that are open on a load balancer when it dies.
 */
async function moveClients(rig: Rig, states: HostStates): Promise<void> {
  const { tier, load, entrance: from } = rig
  const to = tier.balancers.find(other => other !== from && states.get(other) !== 'away') as Machine
  rig.entrance = to
  load.setTargetUrl(tier.siteOf(to))
  await until(async () => (await clientsOf(from)) === 0, `all clients have left ${from.name}`)
}
