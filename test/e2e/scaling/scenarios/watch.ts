/** Watches the number of replicas during an act, until it is right and stays so. */
import { type Clock, messageOf, sleep } from '../../../../src/base/tools/index.ts'
import type { Machine } from '../../../harness/machine-tier.ts'
import type { ScaleTier } from '../../../harness/scale-tier.ts'
import { type Change, changesIn, inTrafficOn, logOf } from './census.ts'

/** The promise that must hold during an act, and after it. */
export interface Promised {
  readonly number: number
  /** The hosts that must share the replicas evenly. */
  readonly serving: readonly Machine[]
  /** The hosts that must run none. */
  readonly drained: readonly Machine[]
  /** The balancers that must have exactly these replicas in traffic in the end. */
  readonly balancers: readonly Machine[]
  /** The balancers that work during the whole act. */
  readonly witnesses: readonly Machine[]
  /** False: the servers may be too few at first. Once the number is reached, they may not. */
  readonly isPlanned: boolean
  /** All must be right for this long, with the same servers. */
  readonly steadyMs: number
}

/** The result of watching. Times count from the start of the act. */
export interface Watched {
  /** The time until enough servers of serving hosts were in traffic on all witnesses. */
  readonly enoughMs: number | undefined
  /** What was still wrong at the deadline. Undefined if all became right, and stayed so. */
  readonly problem: string | undefined
  /** A moment with too few servers that breaks the promise. */
  readonly shortage: string | undefined
  /** The replicas in the end, by host. Hosts that are off, frozen or cut off are left out. */
  readonly replicas: Readonly<Record<string, number>>
}

const POLL_MS = 100

/**
 * @param isDone false while the act is being performed. It throws if the act has failed
 * @param signal ends the watch. The result then says what was wrong last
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

/** The addresses in traffic, by balancer. Undefined: HAProxy does not answer. */
type Traffic = ReadonlyMap<Machine, readonly string[] | undefined>

async function trafficOn(balancers: readonly Machine[]): Promise<Traffic> {
  const all = await Promise.all(balancers.map(balancer => inTrafficOn(balancer).catch(() => undefined)))
  return new Map(balancers.map((balancer, index) => [balancer, all[index]]))
}

/** The lowest number in traffic from now on: by asking, and by HAProxy's log. */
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
  // A hung replica is in traffic at first, but `replicasOn` does not count it.
  const countOn = (balancer: Machine) =>
    sumOf(
      serving.map(host =>
        Math.min(tier.replicasOn(host), serversOf(tier, host, traffic.get(balancer) ?? [])),
      ),
    )
  return witnesses.every(balancer => countOn(balancer) >= number)
}

/** Says what is not as it must be in the end. Undefined: all is right. */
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
