/**
 * The scaling rule: replicas = request rate × measured cost of a request, plus 10 %. The number rises at
 * once and falls slowly. docs/decisions/0027 has the reasons.
 */
import { sumOf } from '../../base/tools/index.ts'
import type { Demand, DemandReason, DemandAlert } from './responses.ts'
import { Peaks } from './peaks.ts'

export interface RuleSettings {
  readonly min: number
  readonly max: number
  readonly downAfterMs: number
  /** The last replica stays at least this long after the last request. Default 0. */
  readonly sleepAfterMs?: number
  /** How many requests a replica can work on at once. Undefined if only the CPU limits a replica. */
  readonly concurrency: number | undefined
}

/** The measurements of one pool in one second, on all balancers and hosts together. */
export interface Second {
  /** The number of new requests. `good` and `failed` count the requests that have ended. */
  readonly arrived: number
  readonly good: number
  readonly failed: number
  /**
   * The requests that have no complete response yet, including queued requests. Tunnels are not included.
   */
  readonly inFlight: number
  /**
   * The requests in `inFlight` that exceed the `concurrency` of their replica. Default 0. They do not
   * count as work: after a surge, old replicas keep long queues while new replicas are idle. Counting
   * these queues would make all replicas look full.
   */
  readonly excess?: number
  /** Requests that are known to wait for a busy replica. Default 0. */
  readonly queued?: number
  /** The number of open WebSockets. They add no cost, but keep the last replica running. Default 0. */
  readonly tunnels?: number
  /** The replicas that serve. */
  readonly ready: number
  /**
   * The CPU use of the serving replicas together. A replica that uses all its cores adds 1. Undefined if
   * it was not measured.
   */
  readonly cpu: number | undefined
  /** The time that the serving replicas have waited for a CPU, in the same unit as `cpu`. Default 0. */
  readonly cpuWait?: number
  /** True if all hosts that could start another replica are busy: their replicas wait for a CPU. */
  readonly areHostsBusy?: boolean
  readonly isDeploying?: boolean
}

export type Recommendation = Omit<Demand, 'pool' | 'service'>

/**
 * The request rate is averaged over this many seconds. The rule uses this rate, because it shows the
 * full size of a surge at once. CPU use cannot show that, because it stops at 100 %.
 */
const RATE_SECONDS = 5
const FULL_SECONDS = 10
/**
 * The cost of a request is averaged over this many seconds. The window is long, because a single sample
 * of the requests in flight is noisy.
 */
const COST_SECONDS = 60
/**
 * The factor for spare capacity: 10 %. It can be small, because the rule also keeps the peak of the last
 * `down_after`. With bursty traffic, that peak adds more spare capacity.
 */
const SPARE = 1.1
/**
 * The margin for scaling down: the need must be 5 % below a whole number before a replica is removed.
 * Otherwise a need of about 3.0 would flap between 3 and 4 replicas.
 */
const FALL_MARGIN = 1.05
/** The tolerance for rounding errors: `n / FALL_MARGIN * FALL_MARGIN` can be a little more than `n`. */
const ROUNDING = 1e-9
const FULL_SHARE = 0.9
const IDLE_SHARE = 0.7
/**
 * The limits of a `Trial`. It may double the replicas. It has helped if the replicas and the good
 * responses have both grown by 50 %.
 */
const TRIAL = { growthMax: 2, gainMin: 1.5 }
/**
 * An overload counts as over when the replicas have not been full for this many seconds. New replicas
 * need a moment to get their load, and to be measured.
 */
const RECOVERY_SECONDS = 15
const WAIT_SECONDS = 10
/**
 * Limits scaling up to 4 times the serving replicas, but always allows 8 replicas. Otherwise a burst of
 * two seconds could order `max` machines.
 */
const RISE = { timesMax: 4, always: 8 }

/**
 * The values of one second. `busy` is the load, where 1 is one fully used replica. `idle` is 1 if the
 * measured CPU use leaves time to spare, else 0.
 */
type Sample = Record<'arrived' | 'good' | 'failed' | 'inFlight' | 'ready' | 'busy' | 'idle', number>

/**
 * A test during an overload: the rule doubles the replicas once, to see whether more replicas help. The
 * counters alone cannot distinguish heavier requests from an overloaded database.
 */
interface Trial {
  readonly ready: number
  /** The good responses per second before the trial added replicas. */
  good: number
  seconds: number
  /**
   * Counts the seconds in which the replicas were doubled, but the good responses had not grown enough.
   */
  secondsInVain: number
}

/** The rule for one pool. It has no clock: each call of `step` is one second. */
export class ScalingRule {
  /** The samples of the last `FULL_SECONDS` seconds, oldest first. */
  #samples: readonly Sample[] = []
  /**
   * Moving sums for the cost of a request, in which old seconds lose weight. A request uses a replica
   * for `busy / good` seconds, and stays open for `open / good` seconds.
   */
  readonly #cost = { busy: 0, open: 0, good: 0 }
  #trial: Trial | undefined
  readonly #peaks = new Peaks()
  #wanted = 0
  #secondsNotFull = RECOVERY_SECONDS
  #waitSeconds = 0
  #unusedMs = 0
  /** The requests in flight when they began to pile up. */
  #pileStart: number | undefined

  /** Raises the wanted replicas to this number, as if the traffic had needed so many just now. */
  raiseTo(replicas: number): void {
    this.#peaks.add(replicas)
    this.#wanted = Math.max(this.#wanted, replicas)
  }

  /** Lets one second pass in which the pool is unused. */
  age({ downAfterMs }: RuleSettings): void {
    this.#peaks.age(downAfterMs)
    this.#unusedMs += 1_000
  }

  step(second: Second, settings: RuleSettings): Recommendation {
    const sample = sampleOf(second, settings)
    this.#samples = [...this.#samples, sample].slice(-FULL_SECONDS)
    const mean = meanOf(this.#samples, RATE_SECONDS)
    const isFull = second.ready > 0 && this.#wasFull()
    const isFailing = mean.failed > mean.good
    const isDeploying = second.isDeploying === true
    const isMeasured = second.cpu !== undefined || settings.concurrency !== undefined
    const isStrained = isFull || second.areHostsBusy === true
    this.#secondsNotFull = isFull ? 0 : this.#secondsNotFull + 1
    const isOverloaded = this.#secondsNotFull < RECOVERY_SECONDS
    // An overload, an outage or a deploy must not change the cost.
    if (isMeasured && !isOverloaded && !isFailing && !isDeploying) this.#learnCost(sample, second)
    if (isDeploying || (!isStrained && !isOverloaded && !isFailing)) this.#trial = undefined
    else if (isStrained) this.#continueTrial(mean, this.#countedOn(second))

    const need = this.#needOf(mean, second, settings, isFull)
    const reachable = Math.min(
      need,
      Math.max(RISE.always, RISE.timesMax * this.#countedOn(second), this.#wanted),
    )
    const isOutage = isFailing && this.#wouldNeedHalf(mean)
    const inUse = second.arrived + second.inFlight + (second.tunnels ?? 0) > 0 ? 1 : 0
    if (!isOutage && !isDeploying) this.#peaks.age(settings.downAfterMs)
    // In a deploy, only an overload raises the number.
    const rise = isDeploying && !isFull ? 0 : Math.ceil(reachable)
    this.#peaks.add(
      Math.max(inUse, Math.min(settings.max, Math.ceil(reachable * FALL_MARGIN - ROUNDING))),
    )
    this.#unusedMs = inUse ? 0 : this.#unusedMs + 1_000
    const awake = this.#unusedMs < (settings.sleepAfterMs ?? 0) ? 1 : 0
    const kept = Math.min(this.#wanted, Math.max(awake, this.#peaks.highest()))
    const { min, max } = settings
    this.#wanted = Math.min(max, Math.max(min, inUse, rise, kept))

    this.#waitSeconds = this.#doRequestsWait(mean, second, settings) ? this.#waitSeconds + 1 : 0
    const alerts = this.#alerts(second, settings, isFull)
    const reason = this.#reason(Math.max(need, inUse), settings, isOutage, alerts)
    const metrics = { need, ready: second.ready, requestsPerSecond: mean.arrived }
    return { min, max, wanted: this.#wanted, ...metrics, reason, alerts }
  }

  /**
   * Returns the number of ready replicas, but at most the wanted number, and at least 1. Hosts can run
   * extra replicas for a moment, and the rule must ignore those.
   */
  #countedOn({ ready }: Second): number {
    return Math.max(1, Math.min(ready, this.#wanted))
  }

  /**
   * True if the arriving requests, including those that fail, need at least half of the wanted replicas.
   * Only then do failures count as an outage. So a few errors do not prevent scaling down.
   */
  #wouldNeedHalf({ arrived }: Sample): boolean {
    const { busy, good } = this.#cost
    return good === 0 || (2 * SPARE * arrived * busy) / Math.max(1, good) >= this.#wanted
  }

  #wasFull(): boolean {
    const { busy, ready } = meanOf(this.#samples, FULL_SECONDS)
    return this.#samples.length === FULL_SECONDS && busy >= FULL_SHARE * ready
  }

  /**
   * Updates the mean cost of a request. Skips seconds without requests. Otherwise the idle load of a
   * quiet night would be charged to the first request.
   */
  #learnCost({ busy }: Sample, { good, inFlight, tunnels = 0, ready }: Second): void {
    if (ready === 0 || good + inFlight + tunnels === 0) return
    this.#cost.open += inFlight + tunnels - this.#cost.open / COST_SECONDS
    this.#cost.busy += busy - this.#cost.busy / COST_SECONDS
    this.#cost.good += good - this.#cost.good / COST_SECONDS
  }

  #continueTrial(mean: Sample, ready: number): void {
    const last = this.#trial
    const hasGrown = last !== undefined && mean.ready >= TRIAL.gainMin * last.ready
    const hasHelped = hasGrown && mean.good > mean.arrived / 2 && mean.good >= TRIAL.gainMin * last.good
    const trial =
      last === undefined || hasHelped ? { ready, good: 1, seconds: 0, secondsInVain: 0 } : last
    if (++trial.seconds <= RATE_SECONDS) trial.good = Math.max(1, mean.good)
    if (trial === last && mean.ready >= TRIAL.growthMax * trial.ready) trial.secondsInVain++
    this.#trial = trial
  }

  #needByCost(mean: Sample, second: Second, { concurrency }: RuleSettings): number {
    // A failed request may come again. Retries are no demand.
    const rate = Math.max(0, mean.arrived - mean.failed)
    const good = Math.max(1, this.#cost.good)
    const need = (SPARE * rate * this.#cost.busy) / good
    const cpu = cpuOf(second)
    if (this.#cost.open / good <= RATE_SECONDS || cpu >= FULL_SHARE * Math.max(1, second.ready))
      return need
    // Streams hardly ever end, so each seems to cost without limit. All that have come are still open.
    return Math.min(
      need,
      SPARE * Math.max(cpu, second.inFlight / (concurrency ?? Number.POSITIVE_INFINITY)),
    )
  }

  #needOf(mean: Sample, second: Second, settings: RuleSettings, isFull: boolean): number {
    const byCost = this.#needByCost(mean, second, settings)
    // The replicas can do at least what they are doing. In thin traffic the cost is mostly their idle time.
    const byResponses =
      mean.good > 0 ? (SPARE * Math.max(1, mean.ready) * mean.arrived) / mean.good : Number.MAX_VALUE
    // WebSockets and other long connections cause work without arrivals. That work keeps its replicas.
    const areLasting = (second.tunnels ?? 0) > 0 || mean.inFlight > RATE_SECONDS * mean.arrived
    const byWork = areLasting ? Math.min(SPARE * mean.busy, this.#countedOn(second) / FALL_MARGIN) : 0
    const need = Math.max(Math.min(byCost, byResponses), byWork)
    if (this.#trial === undefined) return need
    const trialMax = TRIAL.growthMax * this.#trial.ready
    const isUsed = mean.arrived > 0 || areLasting
    const byTrial = isFull && isUsed && this.#trial.seconds > RATE_SECONDS ? byResponses : 0
    // On busy hosts each new replica makes the others wait longer, which would raise the cost without end.
    const needMax = second.areHostsBusy === true ? Math.max(trialMax, this.#wanted / FALL_MARGIN) : need
    return Math.max(Math.min(need, needMax), Math.min(byTrial, trialMax))
  }

  #doRequestsWait(mean: Sample, second: Second, { min, max, concurrency }: RuleSettings): boolean {
    const isCrowded = second.ready > 0 && mean.inFlight > (concurrency ?? 2) * mean.ready
    // A queue inside a server shows when more requests come than end. It lasts until the pile is gone.
    if (!isCrowded || mean.inFlight < (this.#pileStart ?? 0)) this.#pileStart = undefined
    else if (mean.arrived > 1.05 * (mean.good + mean.failed)) this.#pileStart ??= mean.inFlight
    else if (this.#waitSeconds < WAIT_SECONDS) this.#pileStart = undefined
    if (second.ready > 0 && (second.queued ?? 0) > 0) return true
    const isLimitKnown = concurrency !== undefined || mean.busy >= FULL_SHARE * mean.ready
    // Event streams pile up, too. So a pile only explains why a number that may rise does not.
    return isCrowded && (isLimitKnown || (min < max && this.#pileStart !== undefined))
  }

  #alerts(second: Second, settings: RuleSettings, isFull: boolean): DemandAlert[] {
    const doWait = this.#waitSeconds >= WAIT_SECONDS
    const isIdle = meanOf(this.#samples, WAIT_SECONDS).idle === 1
    if (doWait && second.areHostsBusy === true) return ['hosts-busy']
    if (isFull && settings.min < settings.max && (this.#trial?.secondsInVain ?? 0) >= FULL_SECONDS)
      return ['no-help']
    if (doWait && second.ready >= settings.max && this.#wanted === settings.max) return ['at-max']
    return doWait && isIdle && settings.concurrency === undefined ? ['needs-concurrency'] : []
  }

  #reason(
    need: number,
    { min, max, downAfterMs, sleepAfterMs = 0 }: RuleSettings,
    isOutage: boolean,
    alerts: readonly DemandAlert[],
  ): DemandReason {
    if (min === max) return { code: 'fixed' }
    if (this.#wanted === 0) return { code: 'asleep' }
    if (isOutage) return { code: 'failing' }
    if (alerts.includes('no-help')) return { code: 'no-help' }
    if (need > max) return { code: 'max' }
    if (this.#wanted <= Math.ceil(need)) return { code: 'traffic' }
    if (this.#wanted === min) return { code: 'min' }
    if (this.#wanted <= Math.ceil(need * FALL_MARGIN)) return { code: 'traffic' }
    if (this.#wanted === 1 && sleepAfterMs > Math.max(downAfterMs, this.#unusedMs))
      return { code: 'earlier-peak', agoMs: this.#unusedMs, fallsInMs: sleepAfterMs - this.#unusedMs }
    const agoMs = this.#peaks.ageMsOf(this.#wanted)
    return { code: 'earlier-peak', agoMs, fallsInMs: Math.max(0, downAfterMs - agoMs) }
  }
}

function sampleOf(second: Second, { concurrency }: RuleSettings): Sample {
  const { arrived, good, failed, inFlight, ready } = second
  const cpu = cpuOf(second)
  const working = Math.max(0, inFlight - (second.excess ?? 0))
  const busy = Math.min(ready, Math.max(cpu, concurrency === undefined ? 0 : working / concurrency))
  const idle = second.cpu !== undefined && cpu < IDLE_SHARE * ready ? 1 : 0
  return { arrived, good, failed, inFlight, ready, busy, idle }
}

function cpuOf({ cpu = 0, cpuWait = 0 }: Second): number {
  return cpu + cpuWait
}

function meanOf(samples: readonly Sample[], seconds: number): Sample {
  const last = samples.slice(-seconds)
  const mean = (name: keyof Sample) => sumOf(last, name) / last.length
  return {
    arrived: mean('arrived'),
    good: mean('good'),
    failed: mean('failed'),
    inFlight: mean('inFlight'),
    ready: mean('ready'),
    idle: mean('idle'),
    busy: mean('busy'),
  }
}

/**
 * Returns the demand with the reason `deploy`. Call it while a deploy runs. The rule does not set this
 * reason itself, because the deploy may have ended since the rule's last step.
 */
export function duringDeploy<T extends Pick<Demand, 'reason'>>(demand: T): T {
  const { code } = demand.reason
  return code === 'fixed' || code === 'asleep' ? demand : { ...demand, reason: { code: 'deploy' } }
}
