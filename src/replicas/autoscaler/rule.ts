/**
 * The rule: replicas = request rate × measured cost of a request, plus 10 %. Up at once, down slowly.
 * docs/decisions/0027 has the reasons.
 */
import { sumOf } from '../../base/tools/index.ts'
import type { Demand, DemandReason, DemandAlert } from './demand.ts'
import { Peaks } from './peaks.ts'

export interface RuleSettings {
  readonly min: number
  readonly max: number
  readonly downAfterMs: number
  /** The last replica stays at least this long after the last request. Default 0. */
  readonly sleepAfterMs?: number
  /** The requests that a replica works on at once. Undefined if only its processor limits it. */
  readonly concurrency: number | undefined
}

/** The measurements of one pool in one second, on all balancers and hosts together. */
export interface Second {
  /** Requests that have begun, have got a good answer, and have failed. */
  readonly arrived: number
  readonly good: number
  readonly failed: number
  /** Requests without a complete answer, also those that wait. Without tunnels. */
  readonly inFlight: number
  /**
   * The part of `inFlight` that is above `concurrency` on its replica. Default 0. After a surge, the old
   * replicas keep their long queues while new ones idle. That must not look as if all were full.
   */
  readonly excess?: number
  /** Requests that are known to wait for a busy replica. Default 0. */
  readonly queued?: number
  /** Open WebSockets. They cost nothing, but keep the last replica. Default 0. */
  readonly tunnels?: number
  /** The replicas that serve. */
  readonly ready: number
  /** Their processor time, in replicas: one that uses all its cores counts as 1. Undefined if not measured. */
  readonly cpu: number | undefined
  /** The time in which they have waited for a processor, in the same unit. Default 0. */
  readonly cpuWait?: number
  /** True if the replicas wait for a processor on every host that could take one more. */
  readonly areHostsBusy?: boolean
  readonly isDeploying?: boolean
}

export type Recommendation = Omit<Demand, 'pool' | 'service'>

/** The window of the arrival rate. Arrivals show a rise and its size at once, but processor time stops at 100 %. */
const RATE_SECONDS = 5
const FULL_SECONDS = 10
/** The window of a request's mean cost. It is long, because one sample of the requests in flight is noisy. */
const COST_SECONDS = 60
/** The factor for spare capacity. It is small, because the highest rate of `down_after` adds more where the traffic is rough. */
const SPARE = 1.1
/** A need must be this far below a whole number before a replica goes. Else a need of about 3.0 would flap. */
const FALL_MARGIN = 1.05
/** The tolerance for rounding errors: `n / FALL_MARGIN * FALL_MARGIN` can be a little more than `n`. */
const ROUNDING = 1e-9
const FULL_SHARE = 0.9
const IDLE_SHARE = 0.7
/** A trial may double the replicas. It has helped if replicas and answers have both grown by half. */
const TRIAL = { growthMax: 2, gainMin: 1.5 }
/** The time without overload after which an overload counts as over. New replicas take a moment to fill, and to be measured. */
const RECOVERY_SECONDS = 15
const WAIT_SECONDS = 10
/** The limit of one rise, until the new replicas serve. A burst of two seconds must not order `max` machines. */
const RISE = { timesMax: 4, always: 8 }

/** `busy` is in replicas. `idle` is 1 if the processors are known to have time to spare, else 0. */
type Sample = Record<'arrived' | 'good' | 'failed' | 'inFlight' | 'ready' | 'busy' | 'idle', number>

/** A trial doubles the replicas once, to see whether more of them help. Counters alone cannot tell heavier requests from a full database. */
interface Trial {
  readonly ready: number
  /** Good answers a second, before more replicas came. */
  good: number
  seconds: number
  /** The time for which more replicas have served without a gain. */
  secondsInVain: number
}

/** The rule for one pool. It has no clock: each call of `step` is one second. */
export class ScalingRule {
  /** The newest is last. */
  #samples: readonly Sample[] = []
  /** A request costs `busy / good` seconds of a replica, and lasts `open / good` seconds. Old seconds fade. */
  readonly #cost = { busy: 0, open: 0, good: 0 }
  #trial: Trial | undefined
  readonly #peaks = new Peaks()
  #wanted = 0
  #secondsNotFull = RECOVERY_SECONDS
  #waitSeconds = 0
  #unusedMs = 0
  /** The requests in flight when they began to pile up. */
  #pileStart: number | undefined

  /** Takes a number as if the traffic had needed it just now. */
  raiseTo(replicas: number): void {
    this.#peaks.add(replicas)
    this.#wanted = Math.max(this.#wanted, replicas)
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

  /** Returns the ready replicas that the rule builds on. It leaves out a surplus, which hosts can run for a moment. */
  #countedOn({ ready }: Second): number {
    return Math.max(1, Math.min(ready, this.#wanted))
  }

  /** True if the requests would need half of the replicas, if they succeeded. A trickle of errors holds no peak. */
  #wouldNeedHalf({ arrived }: Sample): boolean {
    const { busy, good } = this.#cost
    return good === 0 || (2 * SPARE * arrived * busy) / Math.max(1, good) >= this.#wanted
  }

  #wasFull(): boolean {
    const { busy, ready } = meanOf(this.#samples, FULL_SECONDS)
    return this.#samples.length === FULL_SECONDS && busy >= FULL_SHARE * ready
  }

  /** Updates the mean cost of a request. Seconds without requests do not count. Otherwise a quiet night would be the cost of the first request. */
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
    const byAnswers =
      mean.good > 0 ? (SPARE * Math.max(1, mean.ready) * mean.arrived) / mean.good : Number.MAX_VALUE
    // WebSockets and other long connections cause work without arrivals. That work keeps its replicas.
    const areLasting = (second.tunnels ?? 0) > 0 || mean.inFlight > RATE_SECONDS * mean.arrived
    const byWork = areLasting ? Math.min(SPARE * mean.busy, this.#countedOn(second) / FALL_MARGIN) : 0
    const need = Math.max(Math.min(byCost, byAnswers), byWork)
    if (this.#trial === undefined) return need
    const trialMax = TRIAL.growthMax * this.#trial.ready
    const isUsed = mean.arrived > 0 || areLasting
    const byTrial = isFull && isUsed && this.#trial.seconds > RATE_SECONDS ? byAnswers : 0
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
