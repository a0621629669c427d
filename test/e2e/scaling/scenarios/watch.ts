/** Monitors the number of replicas during an act, until it is correct and stable. */
import { type Clock, messageOf, sleep } from '../../../../src/base/tools/index.ts'
import type { Machine } from '../../../harness/machine-tier.ts'
import type { ScaleTier } from '../../../harness/scale-tier.ts'
import { type Change, changesIn, inTrafficOn, logOf } from './census.ts'

/** The conditions that must be met during and after an act. */
export interface Promised {
  readonly number: number
  /** The hosts that must share the replicas evenly. */
  readonly serving: readonly Machine[]
  /** The hosts that must not run any replicas. */
  readonly drained: readonly Machine[]
  /** The load balancers that must end up with exactly these replicas in rotation. */
  readonly balancers: readonly Machine[]
  /** The load balancers that stay up during the whole act. */
  readonly witnesses: readonly Machine[]
  /** If false, there may be too few servers at first, but not after `number` has been reached once. */
  readonly isPlanned: boolean
  /** How long all conditions must be met, without any change to the servers. */
  readonly steadyMs: number
}

/** The result of monitoring an act. Times are measured from the start of the act. */
export interface Watched {
  /** The time until all `witnesses` had enough servers from the `serving` hosts in rotation. */
  readonly enoughMs: number | undefined
  /**
   * The problem that remained at the deadline. Undefined if all conditions were met, and stayed that way.
   */
  readonly problem: string | undefined
  /** Describes a moment at which fewer servers were in rotation than allowed, if there was one. */
  readonly shortage: string | undefined
  /** The final number of replicas on each host, except hosts that are off, frozen or disconnected. */
  readonly replicas: Readonly<Record<string, number>>
}

const POLL_MS = 100

/**
 * @param isDone Returns false while the act is in progress, and throws if the act failed.
 * @param signal Stops the monitoring. The result then reports the most recent problem.
 */
export async function watch(
  { tier, clock }: { readonly tier: ScaleTier; readonly clock: Clock },
  promised: Promised,
  isDone: () => boolean,
  signal: AbortSignal,
): Promise<Watched> {
  const startedAtMs = clock.nowMs()
  const elapsedMs = () => clock.nowMs() - startedAtMs
  let binding = promised.isPlanned ? new Counts(promised.witnesses) : undefined
  let enoughMs: number | undefined
  let steady = { servers: '', sinceMs: 0 }
  let doneMs: number | undefined
  let problem: string | undefined
  try {
    for (;;) {
      const traffic = await trafficOn(promised.balancers)
      binding?.add(traffic)
      if (enoughMs === undefined && hasEnough(tier, promised, traffic)) {
        enoughMs = elapsedMs()
        binding ??= new Counts(promised.witnesses)
      }
      problem = problemOf(tier, promised, traffic)
      const servers = problem === undefined ? JSON.stringify([...traffic.values()]) : ''
      if (servers !== steady.servers) steady = { servers, sinceMs: elapsedMs() }
      if (isDone()) doneMs ??= elapsedMs()
      const heldMs = elapsedMs() - Math.max(steady.sinceMs, doneMs ?? Number.POSITIVE_INFINITY)
      if (problem === undefined && heldMs >= promised.steadyMs) break
      problem ??= doneMs === undefined ? 'the act has not ended' : 'the servers change again and again'
      await sleep(clock, POLL_MS, signal)
    }
    problem = await containerProblemOf(tier, promised)
  } catch (failure) {
    problem = signal.aborted ? `${problem}; ${messageOf(signal.reason)}` : messageOf(failure)
  }
  const fewest = binding?.lowest()
  const present = [...promised.serving, ...promised.drained]
  return {
    enoughMs,
    problem,
    shortage: fewest !== undefined && fewest.servers < promised.number ? fewest.line : undefined,
    replicas: Object.fromEntries(present.map(host => [host.name, tier.replicasOn(host)])),
  }
}

/**
 * The addresses that each load balancer has in rotation, or undefined if its HAProxy didn't respond.
 */
type Traffic = ReadonlyMap<Machine, readonly string[] | undefined>

async function trafficOn(balancers: readonly Machine[]): Promise<Traffic> {
  const all = await Promise.all(balancers.map(balancer => inTrafficOn(balancer).catch(() => undefined)))
  return new Map(balancers.map((balancer, index) => [balancer, all[index]]))
}

/** Tracks the lowest number of servers in rotation from now on, using both polls and HAProxy's log. */
class Counts {
  #lowestAsked: Change | undefined
  readonly #logLengths: ReadonlyMap<Machine, number>

  constructor(balancers: readonly Machine[]) {
    this.#logLengths = new Map(balancers.map(balancer => [balancer, logOf(balancer).length]))
  }

  add(traffic: Traffic): void {
    for (const balancer of this.#logLengths.keys()) {
      const servers = traffic.get(balancer)?.length
      if (servers === undefined) continue
      if (servers < (this.#lowestAsked?.servers ?? Number.POSITIVE_INFINITY))
        this.#lowestAsked = { servers, line: `${balancer.name} had ${servers} in traffic` }
    }
  }

  lowest(): Change | undefined {
    const logged = [...this.#logLengths].flatMap(([balancer, length]) =>
      changesIn(logOf(balancer).slice(length)).map(({ servers, line }) => {
        return { servers, line: `HAProxy on ${balancer.name} wrote: ${line}` }
      }),
    )
    return [...logged, ...(this.#lowestAsked ? [this.#lowestAsked] : [])].sort(
      (a, b) => a.servers - b.servers,
    )[0]
  }
}

function hasEnough(
  tier: ScaleTier,
  { number, serving, witnesses }: Promised,
  traffic: Traffic,
): boolean {
  // A hung replica stays in rotation at first, but `replicasOn` doesn't count it.
  const countOn = (balancer: Machine) =>
    sumOf(
      serving.map(host =>
        Math.min(tier.replicasOn(host), serversOf(tier, host, traffic.get(balancer) ?? [])),
      ),
    )
  return witnesses.every(balancer => countOn(balancer) >= number)
}

/** Describes how the current state differs from the expected final state, or returns undefined. */
function problemOf(tier: ScaleTier, promised: Promised, traffic: Traffic): string | undefined {
  const { number, serving, drained } = promised
  const counts = serving.map(host => tier.replicasOn(host))
  const countsText = serving.map((host, index) => `${counts[index]} on ${host.name}`).join(', ')
  const busy = drained.find(host => tier.replicasOn(host) > 0)
  if (busy !== undefined) return `${busy.name} is drained, but still runs replicas`
  const hung = serving.find(host => tier.hasHungReplica(host))
  if (hung !== undefined) return `the hung replica on ${hung.name} still runs`
  if (sumOf(counts) !== number) return `${sumOf(counts)} replicas run: ${countsText}`
  for (const [{ name }, addresses] of traffic) {
    if (addresses === undefined) return `HAProxy on ${name} does not answer`
    const areTheSame = serving.every(
      (host, index) => serversOf(tier, host, addresses) === counts[index],
    )
    if (addresses.length !== number || !areTheSame)
      return `${name} has in traffic: ${addresses.join(', ') || 'nothing'}; replicas run: ${countsText}`
  }
  return Math.max(...counts) - Math.min(...counts) > 1
    ? `the replicas are uneven: ${countsText}`
    : undefined
}

async function containerProblemOf(tier: ScaleTier, promised: Promised): Promise<string | undefined> {
  for (const host of [...promised.serving, ...promised.drained]) {
    const containers = await tier.containersOn(host)
    if (containers !== undefined && containers !== tier.replicasOn(host))
      return `${host.name} has ${containers} containers, but ${tier.replicasOn(host)} replicas`
  }
  return undefined
}

function serversOf(tier: ScaleTier, { host }: Machine, addresses: readonly string[]): number {
  return addresses.filter(address => address.startsWith(`${tier.ip(host)}:`)).length
}

function sumOf(numbers: readonly number[]): number {
  return numbers.reduce((sum, number) => sum + number, 0)
}
