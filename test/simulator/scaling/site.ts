/**
 * A site in virtual time: single requests, two balancers, and replicas with a queue each.
 * Requests come as a Poisson process. Each balancer does `leastconn` on its own requests.
 */
import { type Random, seededRandom } from '../../../src/base/tools/index.ts'
import { sum } from '../statistics.ts'
import { VirtualClock } from '../virtual-clock.ts'
import type { Trace } from './trace.ts'

/** Mean times of one request, in ms. All are gamma distributed, with shape 2. */
export interface Application {
  readonly slots: number
  readonly cpuMs: number
  /** Waits for the database that keep the slot, and that do not. */
  readonly blockedMs: number
  readonly freeMs: number
}

export const APPLICATIONS = {
  node: { slots: 1, cpuMs: 40, blockedMs: 0, freeMs: 40 },
  workers: { slots: 4, cpuMs: 20, blockedMs: 180, freeMs: 0 },
} as const satisfies Record<string, Application>

export const LIMITS = { min: 2, max: 20 } as const

/** One balancer's requests in the last second. `inFlight` is of this moment. */
export interface Counts {
  arrived: number
  good: number
  failed: number
  inFlight: number
}

/** The things that a scaler can measure at the end of a second. */
export interface LoadSample {
  readonly second: number
  readonly balancers: readonly Readonly<Counts>[]
  /** The replicas that start or serve. */
  readonly replicas: readonly Pick<Replica, 'readyAtSecond' | 'cores'>[]
}

/** Is called each second. @returns the wanted number of replicas */
export type Scaler = (sample: LoadSample) => number

export interface SiteRun {
  readonly trace: Trace
  readonly application: Application
  readonly startSeconds: number
  readonly seed: number
}

export interface SiteResult {
  /** The share of requests that took more than a second, or failed. */
  readonly lateShare: number
  /** Starting and draining replicas count, too. */
  readonly meanReplicas: number
  /** How often the number changed its direction. */
  readonly turnsPerHour: number
}

const LATE_MS = 1_000
/** A request fails if it has waited this long when its turn comes. */
const WAIT_MS_MAX = 10_000
const WARM_UP_SECONDS = 300
const IDLE_CORES = 0.02

/** The same seed gives each scaler the same requests. @param scalerFor gets the first number of replicas */
export function runSite(run: SiteRun, scalerFor: (replicas: number) => Scaler): SiteResult {
  const first = withinLimits(Math.ceil(1.25 * run.trace.loadAt(0)))
  const site = new Site(run, first)
  const scaler = scalerFor(first)
  const seconds = run.trace.seconds - WARM_UP_SECONDS
  let number = first
  let direction = 0
  let turns = 0
  let replicaSeconds = 0
  for (let second = 0; second < run.trace.seconds; second++) {
    const wanted = withinLimits(scaler(site.serve(second)))
    site.scaleTo(wanted, second + 1)
    const step = Math.sign(wanted - number)
    if (second >= WARM_UP_SECONDS) {
      replicaSeconds += site.replicaCount()
      if (step * direction < 0) turns++
    }
    direction = step || direction
    number = wanted
  }
  return {
    lateShare: site.late / Math.max(1, site.requests),
    meanReplicas: replicaSeconds / seconds,
    turnsPerHour: (turns / seconds) * 3_600,
  }
}

/** The requests that one replica can serve in a second. */
export function capacityOf({ slots, cpuMs, blockedMs }: Application): number {
  return (slots * 1_000) / (cpuMs + blockedMs)
}

class Replica {
  readonly readyAtSecond: number
  /** Open requests, by balancer. */
  readonly open = [0, 0]
  /** When each slot is free again. */
  readonly freeAtMs: number[]
  readonly cpuMsBySecond = new Map<number, number>()

  constructor(slots: number, readyAtSecond: number) {
    this.readyAtSecond = readyAtSecond
    this.freeAtMs = Array<number>(slots).fill(0)
  }

  get openCount(): number {
    return sum(this.open)
  }

  /** The mean use of CPUs from one second up to another. */
  cores(from: number, to: number): number {
    let cpuMs = 0
    for (let second = from; second < to; second++) cpuMs += this.cpuMsBySecond.get(second) ?? 0
    return IDLE_CORES + cpuMs / 1_000 / (to - from)
  }
}

class Site {
  requests = 0
  late = 0
  readonly #run: SiteRun
  readonly #random: Random
  readonly #clock = new VirtualClock()
  readonly #balancers: Counts[] = [0, 1].map(() => ({ arrived: 0, good: 0, failed: 0, inFlight: 0 }))
  #replicas: Replica[]
  #draining: Replica[] = []

  constructor(run: SiteRun, replicas: number) {
    this.#run = run
    this.#random = seededRandom(run.seed)
    this.#replicas = Array.from(
      { length: replicas },
      () => new Replica(run.application.slots, -Infinity),
    )
  }

  /** Lets one second pass. */
  serve(second: number): LoadSample {
    const rate = this.#run.trace.loadAt(second + 0.5) * capacityOf(this.#run.application)
    const serving = this.#replicas.filter(({ readyAtSecond }) => readyAtSecond <= second)
    const endMs = (second + 1) * 1_000
    const pauseMs = () => this.#exponential(1_000 / rate)
    for (let atMs = second * 1_000 + pauseMs(); atMs < endMs; atMs += pauseMs()) {
      this.#clock.advance(atMs - this.#clock.nowMs())
      this.#request(serving, atMs)
    }
    this.#clock.advance(endMs - this.#clock.nowMs())
    const balancers = this.#balancers.map(counts => ({ ...counts }))
    for (const counts of this.#balancers) Object.assign(counts, { arrived: 0, good: 0, failed: 0 })
    return { second: second + 1, balancers, replicas: this.#replicas }
  }

  /** Starting replicas go first, the newest before the others. Then the emptiest drain. */
  scaleTo(number: number, second: number): void {
    const { application, startSeconds } = this.#run
    const added = Array.from(
      { length: number - this.#replicas.length },
      () => new Replica(application.slots, second + startSeconds),
    )
    const readyAt = ({ readyAtSecond }: Replica) => Math.max(second, readyAtSecond)
    const all = [...this.#replicas, ...added].sort(
      (a, b) => readyAt(a) - readyAt(b) || b.openCount - a.openCount,
    )
    this.#replicas = all.slice(0, number)
    this.#draining = [...this.#draining, ...all.slice(number)].filter(({ openCount }) => openCount > 0)
  }

  replicaCount(): number {
    return this.#replicas.length + this.#draining.length
  }

  #request(serving: readonly Replica[], nowMs: number): void {
    const balancer = this.#random.below(2)
    const counts = this.#balancers[balancer] as Counts
    const replica = leastUsed(serving, balancer, this.#random.float())
    const { endMs, isGood } = this.#queue(replica, nowMs)
    const addOpen = (step: number) => {
      counts.inFlight += step
      replica.open[balancer] = (replica.open[balancer] ?? 0) + step
    }
    counts.arrived++
    addOpen(1)
    this.#clock.at(endMs, () => {
      addOpen(-1)
      counts[isGood ? 'good' : 'failed']++
    })
    if (nowMs < WARM_UP_SECONDS * 1_000) return
    this.requests++
    if (!isGood || endMs - nowMs > LATE_MS) this.late++
  }

  /** A queue is first in, first out. So a request's end is known when it comes. */
  #queue({ freeAtMs, cpuMsBySecond }: Replica, nowMs: number) {
    const { application } = this.#run
    const cpuMs = this.#gamma(application.cpuMs)
    const blockedMs = this.#gamma(application.blockedMs)
    const freeMs = this.#gamma(application.freeMs)
    const firstFreeMs = Math.min(...freeAtMs)
    const startMs = Math.max(nowMs, firstFreeMs)
    if (startMs - nowMs > WAIT_MS_MAX) return { endMs: startMs, isGood: false }
    freeAtMs[freeAtMs.indexOf(firstFreeMs)] = startMs + cpuMs + blockedMs
    const second = Math.floor(startMs / 1_000)
    cpuMsBySecond.set(second, (cpuMsBySecond.get(second) ?? 0) + cpuMs)
    return { endMs: startMs + cpuMs + blockedMs + freeMs, isGood: true }
  }

  #exponential(mean: number): number {
    return -mean * Math.log(1 - this.#random.float())
  }

  #gamma(mean: number): number {
    return mean === 0 ? 0 : this.#exponential(mean / 2) + this.#exponential(mean / 2)
  }
}

/** @param chance 0 to 1. It chooses among equals */
function leastUsed(replicas: readonly Replica[], balancer: number, chance: number): Replica {
  const openOf = (replica: Replica) => replica.open[balancer] ?? 0
  const least = replicas.reduce((lowest, replica) => Math.min(lowest, openOf(replica)), Infinity)
  const equals = replicas.filter(replica => openOf(replica) === least)
  return equals[Math.floor(chance * equals.length)] as Replica
}

function withinLimits(number: number): number {
  return Math.min(Math.max(number, LIMITS.min), LIMITS.max)
}
