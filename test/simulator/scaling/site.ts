/**
 * Simulates a site in virtual time, one request at a time. The site has two load balancers, and each
 * replica has a queue. Requests arrive as a Poisson process. Each load balancer uses `leastconn`,
 * counting only the requests that it sent itself.
 */
import { type Random, seededRandom } from '../../../src/base/tools/index.ts'
import { sum } from '../statistics.ts'
import { VirtualClock } from '../virtual-clock.ts'
import type { Trace } from './trace.ts'

/** The mean durations of a request's phases in ms. Each has a gamma distribution with shape 2. */
export interface Application {
  readonly slots: number
  readonly cpuMs: number
  /** Time spent waiting for the database. `blockedMs` occupies the slot, whereas `freeMs` doesn't. */
  readonly blockedMs: number
  readonly freeMs: number
}

export const APPLICATIONS = {
  node: { slots: 1, cpuMs: 40, blockedMs: 0, freeMs: 40 },
  workers: { slots: 4, cpuMs: 20, blockedMs: 180, freeMs: 0 },
} as const satisfies Record<string, Application>

export const LIMITS = { min: 2, max: 20 } as const

/**
 * One load balancer's request counts for the last second, except that `inFlight` is the current value.
 */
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
  /** The replicas that are starting or serving. */
  readonly replicas: readonly Pick<Replica, 'readyAtSecond' | 'cores'>[]
}

/** An autoscaler. It is called once per second, and returns the desired number of replicas. */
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
  /** The mean number of replicas, including those that are starting or draining. */
  readonly meanReplicas: number
  /** How many times per hour the autoscaler switched between scaling up and scaling down. */
  readonly turnsPerHour: number
}

const LATE_MS = 1_000
/** A request fails if it has waited longer than this by the time it reaches the front of the queue. */
const WAIT_MS_MAX = 10_000
const WARM_UP_SECONDS = 300
const IDLE_CORES = 0.02

/**
 * Simulates a site with one autoscaler. Given the same seed, every autoscaler gets the same requests.
 * @param scalerFor creates the autoscaler, given the initial number of replicas
 */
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

/** Returns the number of requests per second that one replica can serve. */
export function capacityOf({ slots, cpuMs, blockedMs }: Application): number {
  return (slots * 1_000) / (cpuMs + blockedMs)
}

class Replica {
  readonly readyAtSecond: number
  /** The number of open requests from each load balancer. */
  readonly open = [0, 0]
  /** The time at which each slot becomes free. */
  readonly freeAtMs: number[]
  readonly cpuMsBySecond = new Map<number, number>()

  constructor(slots: number, readyAtSecond: number) {
    this.readyAtSecond = readyAtSecond
    this.freeAtMs = Array<number>(slots).fill(0)
  }

  get openCount(): number {
    return sum(this.open)
  }

  /** Returns the mean number of CPU cores in use between the seconds `from` and `to`. */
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

  /** Simulates one second of traffic. */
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

  /**
   * Adds or removes replicas. When scaling down, it first removes replicas that are still starting,
   * newest first, and then drains the replicas with the fewest open requests.
   */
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

  /** Queues a request. The queue is first in, first out, so the end time is known on arrival. */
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

/** @param chance a random number from 0 to 1, which breaks ties */
function leastUsed(replicas: readonly Replica[], balancer: number, chance: number): Replica {
  const openOf = (replica: Replica) => replica.open[balancer] ?? 0
  const least = replicas.reduce((lowest, replica) => Math.min(lowest, openOf(replica)), Infinity)
  const equals = replicas.filter(replica => openOf(replica) === least)
  return equals[Math.floor(chance * equals.length)] as Replica
}

function withinLimits(number: number): number {
  return Math.min(Math.max(number, LIMITS.min), LIMITS.max)
}
