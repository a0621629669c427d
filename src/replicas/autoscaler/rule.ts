/**
 * The scaling rule: replicas = request rate × measured cost of a request, plus 10 %. The replica count
 * rises immediately and falls slowly. See docs/decisions/0027 for the reasoning.
 */
import { sumOf } from '../../base/tools/index.ts'
import type { Demand, DemandReason, DemandAlert } from './responses.ts'
import { Peaks } from './peaks.ts'

export interface RuleSettings {
  readonly min: number
  readonly max: number
  readonly downAfterMs: number
  /**
   * The minimum time for which the last replica keeps running after the last request. Defaults to 0.
   */
  readonly sleepAfterMs?: number
  /** How many requests a replica can work on at once. Undefined if only the CPU limits a replica. */
  readonly concurrency: number | undefined
}

/** The measurements of one pool during one second, summed over all load balancers and hosts. */
export interface PoolSecond {
  /** The number of new requests. In contrast, `good` and `failed` count the requests that finished. */
  readonly arrived: number
  readonly good: number
  readonly failed: number
  /**
   * The number of requests that don't have a complete response yet. This includes queued requests, but
   * not tunnels.
   */
  readonly inFlight: number
  /**
   * The number of requests in `inFlight` that exceed their replica's `concurrency`. Defaults to 0.
   *
   * These requests don't count as work, because after a surge the old replicas still have long queues
   * while the new replicas are idle. Counting those queues would make all replicas look fully loaded.
   */
  readonly excess?: number
  /** The number of requests that are known to be waiting for a busy replica. Defaults to 0. */
  readonly queued?: number
  /** The number of open WebSockets. They add no cost, but keep the last replica running. Default 0. */
  readonly tunnels?: number
  /** The number of serving replicas. */
  readonly ready: number
  /**
   * The combined CPU use of the serving replicas, where a replica that uses all of its cores counts as 1.
   * Undefined if it wasn't measured.
   */
  readonly cpu: number | undefined
  /**
   * The time that the serving replicas spent waiting for a CPU, in the same unit as `cpu`. Defaults to 0.
   */
  readonly cpuWait?: number
  /**
   * True if every host that could start another replica is so busy that its replicas are waiting for a
   * CPU.
   */
  readonly areHostsBusy?: boolean
  readonly isDeploying?: boolean
}

export type Recommendation = Omit<Demand, 'pool' | 'service'>

/**
 * The request rate is averaged over this many seconds. The rule relies on the request rate because it
 * immediately shows the full size of a surge, whereas CPU use tops out at 100 %.
 */
const RATE_SECONDS = 5
const FULL_SECONDS = 10
/**
 * The cost of a request is averaged over this many seconds. The window is long, because a single sample
 * of the requests in flight is noisy.
 */
const COST_SECONDS = 60
/**
 * The factor that adds 10 % of spare capacity. It can be this small because the rule also keeps the
 * peak of the last `down_after` period, which adds more spare capacity when traffic is bursty.
 */
const HEADROOM_FACTOR = 1.1
/**
 * The margin for scaling down. For example, a pool only shrinks from 4 replicas to 3 once the traffic
 * needs about 5 % less than 3 replicas. Otherwise, traffic that needs about 3.0 replicas would make the
 * pool flap between 3 and 4.
 */
const FALL_MARGIN = 1.05
/** The tolerance for rounding errors: `n / FALL_MARGIN * FALL_MARGIN` can be a little more than `n`. */
const ROUNDING = 1e-9
const FULL_SHARE = 0.9
const IDLE_SHARE = 0.7
/**
 * The limits of a `Trial`, which adds replicas during an overload to see whether that helps. A trial
 * can at most double the replicas. It succeeds once the number of replicas and the rate of good
 * responses have both grown by 50 %.
 */
const TRIAL = { growthMax: 2, gainMin: 1.5 }
/**
 * An overload counts as over once the replicas haven't been fully loaded for this many seconds. The
 * delay gives new replicas time to receive their share of the load and to be measured.
 */
const RECOVERY_SECONDS = 15
const WAIT_SECONDS = 10
/**
 * In a single step, the replica count can rise to at most 4 times the number of serving replicas, or to
 * 8 if that is more. Without this limit, a two-second burst could start `max` machines.
 */
const RISE = { timesMax: 4, always: 8 }

/**
 * The values that the rule keeps for one second. `busy` is the load, where 1 is one fully loaded
 * replica. `idle` is 1 if the measured CPU use shows spare capacity, and 0 otherwise.
 */
type Sample = Record<'arrived' | 'good' | 'failed' | 'inFlight' | 'ready' | 'busy' | 'idle', number>

/**
 * An experiment during an overload, in which the rule doubles the replicas once to see whether that
 * helps. It is needed because the counters alone can't distinguish heavier requests from an overloaded
 * database.
 */
interface Trial {
  readonly ready: number
  /** The good responses per second before the trial added replicas. */
  good: number
  seconds: number
  /**
   * How many seconds the trial has run with twice the replicas, but without a sufficient increase in
   * good responses.
   */
  secondsInVain: number
}

/**
 * The scaling rule for one pool. It has no clock, because each call to `step` represents one second.
 */
export class ScalingRule {
  /** The samples of the last `FULL_SECONDS` seconds, oldest first. */
  #samples: readonly Sample[] = []
  /**
   * Exponentially decaying sums from which the cost of a request is derived. A request occupies a
   * replica for `busy / good` seconds, and stays open for `open / good` seconds.
   */
  readonly #cost = { busy: 0, open: 0, good: 0 }
  #trial: Trial | undefined
  readonly #peaks = new Peaks()
  #wanted = 0
  #secondsNotFull = RECOVERY_SECONDS
  #waitSeconds = 0
  #unusedMs = 0
  /**
   * The number of requests that were in flight when requests began to pile up. Undefined if they aren't
   * piling up.
   */
  #pileStart: number | undefined

  /**
   * Raises the desired replica count to at least `replicas`, as if the traffic had just needed that
   * many.
   */
  raiseReplicasTo(replicas: number): void {
    this.#peaks.add(replicas)
    this.#wanted = Math.max(this.#wanted, replicas)
  }

  /** Advances the time by one second during which the pool had no traffic. */
  skipIdleSecond({ downAfterMs }: RuleSettings): void {
    this.#peaks.advanceOneSecond(downAfterMs)
    this.#unusedMs += 1_000
  }

  step(second: PoolSecond, settings: RuleSettings): Recommendation {
    const sample = toSample(second, settings)
    this.#samples = [...this.#samples, sample].slice(-FULL_SECONDS)
    const mean = averageSamples(this.#samples, RATE_SECONDS)
    const isFull = second.ready > 0 && this.#wereReplicasSaturated()
    const isFailing = mean.failed > mean.good
    const isDeploying = second.isDeploying === true
    const isMeasured = second.cpu !== undefined || settings.concurrency !== undefined
    const isStrained = isFull || second.areHostsBusy === true
    this.#secondsNotFull = isFull ? 0 : this.#secondsNotFull + 1
    const isOverloaded = this.#secondsNotFull < RECOVERY_SECONDS
    // Don't update the cost of a request during an overload, an outage or a deploy, because it would be
    // distorted.
    if (isMeasured && !isOverloaded && !isFailing && !isDeploying)
      this.#updateRequestCost(sample, second)
    if (isDeploying || (!isStrained && !isOverloaded && !isFailing)) this.#trial = undefined
    else if (isStrained) this.#trackWhetherScalingHelps(mean, this.#countEffectiveReplicas(second))

    const need = this.#computeNeededReplicas(mean, second, settings, isFull)
    const reachable = Math.min(
      need,
      Math.max(RISE.always, RISE.timesMax * this.#countEffectiveReplicas(second), this.#wanted),
    )
    const isOutage = isFailing && this.#needsHalfOfReplicas(mean)
    const inUse = second.arrived + second.inFlight + (second.tunnels ?? 0) > 0 ? 1 : 0
    if (!isOutage && !isDeploying) this.#peaks.advanceOneSecond(settings.downAfterMs)
    // During a deploy, only scale up if the replicas are fully loaded.
    const rise = isDeploying && !isFull ? 0 : Math.ceil(reachable)
    this.#peaks.add(
      Math.max(inUse, Math.min(settings.max, Math.ceil(reachable * FALL_MARGIN - ROUNDING))),
    )
    this.#unusedMs = inUse ? 0 : this.#unusedMs + 1_000
    const awake = this.#unusedMs < (settings.sleepAfterMs ?? 0) ? 1 : 0
    const kept = Math.min(this.#wanted, Math.max(awake, this.#peaks.highest()))
    const { min, max } = settings
    this.#wanted = Math.min(max, Math.max(min, inUse, rise, kept))

    this.#waitSeconds = this.#detectQueuing(mean, second, settings) ? this.#waitSeconds + 1 : 0
    const alerts = this.#listAlerts(second, settings, isFull)
    const reason = this.#chooseReason(Math.max(need, inUse), settings, isOutage, alerts)
    const metrics = { need, ready: second.ready, requestsPerSecond: mean.arrived }
    return { min, max, wanted: this.#wanted, ...metrics, reason, alerts }
  }

  /**
   * Returns the number of ready replicas, capped at the desired count and at least 1. The cap ignores
   * the extra replicas that hosts can briefly run.
   */
  #countEffectiveReplicas({ ready }: PoolSecond): number {
    return Math.max(1, Math.min(ready, this.#wanted))
  }

  /**
   * Returns true if the arriving requests, including those that fail, would need at least half of the
   * desired replicas. Failures only count as an outage in that case, so that a few errors don't prevent
   * scaling down.
   */
  #needsHalfOfReplicas({ arrived }: Sample): boolean {
    const { busy, good } = this.#cost
    return good === 0 || (2 * HEADROOM_FACTOR * arrived * busy) / Math.max(1, good) >= this.#wanted
  }

  #wereReplicasSaturated(): boolean {
    const { busy, ready } = averageSamples(this.#samples, FULL_SECONDS)
    return this.#samples.length === FULL_SECONDS && busy >= FULL_SHARE * ready
  }

  /**
   * Updates the average cost of a request. Seconds without requests are skipped, because the idle load
   * of a quiet night would otherwise be attributed to the first request.
   */
  #updateRequestCost({ busy }: Sample, { good, inFlight, tunnels = 0, ready }: PoolSecond): void {
    if (ready === 0 || good + inFlight + tunnels === 0) return
    this.#cost.open += inFlight + tunnels - this.#cost.open / COST_SECONDS
    this.#cost.busy += busy - this.#cost.busy / COST_SECONDS
    this.#cost.good += good - this.#cost.good / COST_SECONDS
  }

  #trackWhetherScalingHelps(mean: Sample, ready: number): void {
    const last = this.#trial
    const hasGrown = last !== undefined && mean.ready >= TRIAL.gainMin * last.ready
    const hasHelped = hasGrown && mean.good > mean.arrived / 2 && mean.good >= TRIAL.gainMin * last.good
    // Start over if a replica is added while the baseline is being measured. Its responses would
    // otherwise count toward the baseline, and it would seem not to have helped.
    const isBaselineSpoiled = last !== undefined && last.seconds < RATE_SECONDS && ready > last.ready
    const startsOver = last === undefined || hasHelped || isBaselineSpoiled
    const trial = startsOver ? { ready, good: 1, seconds: 0, secondsInVain: 0 } : last
    if (++trial.seconds <= RATE_SECONDS) trial.good = Math.max(1, mean.good)
    if (trial === last && mean.ready >= TRIAL.growthMax * trial.ready) trial.secondsInVain++
    this.#trial = trial
  }

  #computeNeedFromRequestCost(mean: Sample, second: PoolSecond, { concurrency }: RuleSettings): number {
    // Subtract the failed requests, because clients may retry them, and retries aren't additional
    // demand.
    const rate = Math.max(0, mean.arrived - mean.failed)
    const good = Math.max(1, this.#cost.good)
    const need = (HEADROOM_FACTOR * rate * this.#cost.busy) / good
    const cpu = totalCpuLoad(second)
    if (this.#cost.open / good <= RATE_SECONDS || cpu >= FULL_SHARE * Math.max(1, second.ready))
      return need
    // At this point, the requests are long-lived streams. Few of them finish, so the cost per finished
    // request is far too high. Limit the needed replicas to what the current load requires, because
    // that load already includes all open streams.
    return Math.min(
      need,
      HEADROOM_FACTOR * Math.max(cpu, second.inFlight / (concurrency ?? Number.POSITIVE_INFINITY)),
    )
  }

  #computeNeededReplicas(
    mean: Sample,
    second: PoolSecond,
    settings: RuleSettings,
    isFull: boolean,
  ): number {
    const byCost = this.#computeNeedFromRequestCost(mean, second, settings)
    // The replicas can handle at least their current throughput, which gives an upper bound for how
    // many are needed. The bound matters in light traffic, where `byCost` is too high because it mostly
    // measures the replicas' idle load.
    const byResponses =
      mean.good > 0
        ? (HEADROOM_FACTOR * Math.max(1, mean.ready) * mean.arrived) / mean.good
        : Number.MAX_VALUE
    // WebSockets and other long-lived connections cause work even when no new requests arrive. Keep the
    // replicas that this work needs.
    const areLasting = (second.tunnels ?? 0) > 0 || mean.inFlight > RATE_SECONDS * mean.arrived
    const byWork = areLasting
      ? Math.min(HEADROOM_FACTOR * mean.busy, this.#countEffectiveReplicas(second) / FALL_MARGIN)
      : 0
    const need = Math.max(Math.min(byCost, byResponses), byWork)
    if (this.#trial === undefined) return need
    const trialMax = TRIAL.growthMax * this.#trial.ready
    const isUsed = mean.arrived > 0 || areLasting
    const byTrial = isFull && isUsed && this.#trial.seconds > RATE_SECONDS ? byResponses : 0
    // Cap the number of needed replicas if the hosts are short of CPU. Each new replica makes the
    // others wait longer for a CPU, which raises the measured cost of a request and so calls for even
    // more replicas.
    const needMax = second.areHostsBusy === true ? Math.max(trialMax, this.#wanted / FALL_MARGIN) : need
    return Math.max(Math.min(need, needMax), Math.min(byTrial, trialMax))
  }

  #detectQueuing(mean: Sample, second: PoolSecond, { min, max, concurrency }: RuleSettings): boolean {
    const isCrowded = second.ready > 0 && mean.inFlight > (concurrency ?? 2) * mean.ready
    // Requests are queuing inside a server if more of them arrive than finish. The queue lasts until
    // the number in flight drops below the level at which it started.
    if (!isCrowded || mean.inFlight < (this.#pileStart ?? 0)) this.#pileStart = undefined
    else if (mean.arrived > 1.05 * (mean.good + mean.failed)) this.#pileStart ??= mean.inFlight
    else if (this.#waitSeconds < WAIT_SECONDS) this.#pileStart = undefined
    if (second.ready > 0 && (second.queued ?? 0) > 0) return true
    const isLimitKnown = concurrency !== undefined || mean.busy >= FULL_SHARE * mean.ready
    // A growing number of open requests is weak evidence of queuing, because event streams cause that
    // too. It is only accepted as evidence for a pool that can scale, where the resulting alert
    // explains why the replica count isn't rising.
    return isCrowded && (isLimitKnown || (min < max && this.#pileStart !== undefined))
  }

  #listAlerts(second: PoolSecond, settings: RuleSettings, isFull: boolean): DemandAlert[] {
    const doWait = this.#waitSeconds >= WAIT_SECONDS
    const isIdle = averageSamples(this.#samples, WAIT_SECONDS).idle === 1
    if (doWait && second.areHostsBusy === true) return ['hosts-busy']
    if (isFull && settings.min < settings.max && (this.#trial?.secondsInVain ?? 0) >= FULL_SECONDS)
      return ['no-help']
    if (doWait && second.ready >= settings.max && this.#wanted === settings.max) return ['at-max']
    return doWait && isIdle && settings.concurrency === undefined ? ['needs-concurrency'] : []
  }

  #chooseReason(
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
    const agoMs = this.#peaks.timeSinceNeededMs(this.#wanted)
    return { code: 'earlier-peak', agoMs, fallsInMs: Math.max(0, downAfterMs - agoMs) }
  }
}

function toSample(second: PoolSecond, { concurrency }: RuleSettings): Sample {
  const { arrived, good, failed, inFlight, ready } = second
  const cpu = totalCpuLoad(second)
  const working = Math.max(0, inFlight - (second.excess ?? 0))
  const busy = Math.min(ready, Math.max(cpu, concurrency === undefined ? 0 : working / concurrency))
  const idle = second.cpu !== undefined && cpu < IDLE_SHARE * ready ? 1 : 0
  return { arrived, good, failed, inFlight, ready, busy, idle }
}

function totalCpuLoad({ cpu = 0, cpuWait = 0 }: PoolSecond): number {
  return cpu + cpuWait
}

function averageSamples(samples: readonly Sample[], seconds: number): Sample {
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
 * Returns the demand with its reason replaced by `deploy`, unless the pool is fixed or scaled to zero.
 * Call this while a deploy is in progress. The rule doesn't set this reason itself, because the deploy
 * may have finished since the rule's last step.
 */
export function withDeployReason<T extends Pick<Demand, 'reason'>>(demand: T): T {
  const { code } = demand.reason
  return code === 'fixed' || code === 'asleep' ? demand : { ...demand, reason: { code: 'deploy' } }
}
