/** `muster prove scale`: hosts share N replicas under load, while they fail and are maintained. */
import { Scope, systemClock, systemRandom } from '../../../../src/base/tools/index.ts'
import { EXIT } from '../../../../src/cli/output/exit.ts'
import { printMessage } from '../../../../src/cli/output/output.ts'
import { withDeadline } from '../../../../src/sandbox/deadline.ts'
import type { Machine } from '../../../harness/machine-tier.ts'
import { SCALE_APP } from '../../../harness/programs.ts'
import { WORKERS } from '../../../harness/scale-app-terms.ts'
import { ScaleTier } from '../../../harness/scale-tier.ts'
import { LONG_TIMEOUT_CHECK } from '../../../harness/tier.ts'
import { findObjections, lagWarning, startLoad } from '../../../../src/load/index.ts'
import type { ScaleOptions } from './options.ts'
import { present, showProgress } from '../../../../src/cli/prove/report.ts'
import { type Act, actsOf, quickActsOf, type Rig, until } from './acts.ts'
import { clientsOf } from './census.ts'
import { hasOwnNetwork, runInOwnNetwork } from '../../../harness/own-network.ts'
import { type ActWatched, objectionsTo, sentenceOf } from './sentences.ts'
import { type Promised, watch } from './watch.ts'

/** Longer than the 5 s without news after which hosts even out their replicas. */
const STEADY_MS = 7000
const QUICK_STEADY_MS = 2000
/** A host that has failed several times may get its replicas only after 2 minutes. */
const ACT_MS_MAX = 180_000
/** All hosts share one machine. While containers start there, a healthy server can miss the default of 500 ms. */
const CHECK = { http: '/', timeout: '2s' }
const INTERRUPTED = 130
const clock = systemClock

/** Starts the hosts, performs the acts under load, and prints the results. @returns the exit code */
export async function runScale(options: ScaleOptions, signal: AbortSignal): Promise<number> {
  if (!hasOwnNetwork()) return await runInOwnNetwork(options.containers, signal)
  await using scope = new Scope()
  const { hosts, replicas, containers, hostsBalance, isQuick, rate, kinds } = options
  printMessage(introOf(options))
  const pool = { check: isQuick ? LONG_TIMEOUT_CHECK : CHECK } // --quick has no freeze
  const scale = { min: replicas, max: replicas, concurrency: WORKERS }
  const tier = scope.use(
    await ScaleTier.start({ hosts, scale, containers, hostsBalance, pool, webapp: SCALE_APP }),
  )
  await untilStarted(tier, options, signal)
  if (signal.aborted) return INTERRUPTED
  const { timeoutMs, socketLifeMs } = options
  const site = { url: tier.site, serverHeader: 'x-backend-name', echo: true, act: 'before' }
  const rates = Object.fromEntries(kinds.map(kind => [kind, rate]))
  const load = scope.use(
    startLoad({ ...site, rates, timeoutMs, socketLifeMs }, { clock, random: systemRandom }),
  )
  const progress = scope.use(showProgress(load, clock))
  const rig = { tier, load, clock, options, entrance: tier.balancers[0] as Machine }
  const results = await performAll(rig, signal)
  // After Ctrl-C, requests on a frozen host would get no response. They are not counted.
  if (!signal.aborted) await load.stop()
  progress[Symbol.dispose]()
  return conclude(rig, results, signal)
}

function introOf({ hosts, replicas, containers, hostsBalance, rate, kinds }: ScaleOptions): string {
  const where = hostsBalance ? 'each is a balancer, too' : 'a balancer has another one'
  return (
    `scale: ${replicas} ${containers ? 'containers' : 'processes'} on ${hosts} hosts; ${where}. ` +
    `${rate} requests a second of each kind (${kinds.join(', ')})`
  )
}

async function untilStarted(
  tier: ScaleTier,
  options: ScaleOptions,
  signal: AbortSignal,
): Promise<void> {
  const promised = { ...promisedOf(tier, new Map(), options), isPlanned: false }
  const { problem } = await withDeadline(clock, ACT_MS_MAX, signal, ended =>
    watch({ tier, clock }, promised, () => true, ended),
  )
  if (problem !== undefined && !signal.aborted)
    throw new Error(`the hosts did not come up: ${problem}. The logs of all agents: ${tier.keepLogs()}`)
}

/** Ends after an act that has not ended well, because the next one would prove nothing. */
async function performAll(rig: Rig, signal: AbortSignal): Promise<ActWatched[]> {
  const { tier, load, options } = rig
  const acts = options.isQuick ? quickActsOf(tier.hosts) : actsOf(options.disruptions, tier)
  const states = new Map<Machine, Act['leaves']>()
  const results: ActWatched[] = []
  for (const [index, act] of acts.entries()) {
    const name = `${index + 1} ${act.name}`
    if (act.host === rig.entrance) await moveClients(rig, states, signal)
    if (signal.aborted) break
    load.beginAct(name)
    if (act.host !== undefined) states.set(act.host, act.leaves)
    const result = { name, ...(await perform(rig, act, promisedOf(tier, states, options), signal)) }
    if (signal.aborted) break
    results.push(result)
    printMessage(sentenceOf(result, options.replicas))
    if (result.problem !== undefined) break
  }
  return results
}

function promisedOf(
  { hosts, balancers }: ScaleTier,
  states: ReadonlyMap<Machine, Act['leaves']>,
  { replicas, isQuick }: ScaleOptions,
): Omit<Promised, 'isPlanned'> {
  const present = balancers.filter(balancer => states.get(balancer) !== 'away')
  return {
    number: replicas,
    serving: hosts.filter(host => (states.get(host) ?? 'serving') === 'serving'),
    drained: hosts.filter(host => states.get(host) === 'drained'),
    balancers: present,
    witnesses: present,
    steadyMs: isQuick ? QUICK_STEADY_MS : STEADY_MS,
  }
}

async function perform(
  rig: Rig,
  act: Act,
  promised: Omit<Promised, 'isPlanned'>,
  signal: AbortSignal,
): Promise<Omit<ActWatched, 'name'>> {
  const { host, isPlanned, isInterrupted } = act
  const witnesses = promised.witnesses.filter(balancer => !isInterrupted || balancer !== host)
  const watched = await withDeadline(clock, ACT_MS_MAX, signal, async ended => {
    await act.prepare?.(rig, ended).catch((failure: unknown) => {
      if (!signal.aborted) throw failure
    })
    let isDone = () => false
    const watching = watch(rig, { ...promised, witnesses, isPlanned }, () => isDone(), ended)
    act.perform(rig, ended).then(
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
  return { ...watched, isPlanned }
}

/**
 * Sends the clients to another balancer, as DNS or keepalived would. Nobody can save the requests
 * in a balancer that dies, so this comes before the act.
 */
async function moveClients(
  rig: Rig,
  states: ReadonlyMap<Machine, Act['leaves']>,
  signal: AbortSignal,
): Promise<void> {
  const { tier, load, entrance: from } = rig
  const to = tier.balancers.find(other => other !== from && states.get(other) !== 'away') as Machine
  rig.entrance = to
  load.moveTo(tier.siteOf(to))
  await withDeadline(clock, ACT_MS_MAX, signal, ended =>
    until(rig, ended, async () => (await clientsOf(from)) === 0),
  ).catch(() => {}) // aborted. After the deadline, the act shows what becomes of these clients
}

function conclude(
  { tier, load, options }: Rig,
  results: readonly ActWatched[],
  signal: AbortSignal,
): number {
  const reconciliation = load.reconcile(tier.executed())
  load.recordHeld(tier.held())
  const stats = load.stats()
  const ownLag = load.processLag()
  const objections = [
    ...findObjections(stats),
    ...results.flatMap(result => objectionsTo(result, options.replicas)),
  ]
  const notes = [lagWarning(stats, ownLag) ?? []].flat()
  const acts = results.map(({ name, isPlanned, enoughMs, settledMs, ...others }) => {
    return { ...others, name, isPlanned, settledMs, followedMs: isPlanned ? settledMs : enoughMs }
  })
  const more = { scenario: 'scale', replicas: options.replicas, ...reconciliation }
  present({ stats, ownLag, objections, notes, acts, interrupted: signal.aborted, more }, options.output)
  if (signal.aborted) return INTERRUPTED
  if (objections.length > 0) printMessage(`the logs of all agents: ${tier.keepLogs()}`)
  return objections.length === 0 ? EXIT.ok : EXIT.failed
}
