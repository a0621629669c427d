/** Decides how much the users of one balancer are harmed. */
import type { Harm } from '../../api/index.ts'
import { RECENT_READINGS, type Reading, sumOf } from '../balancing/traffic-meter.ts'
import { RECENT_MS } from '../findings/rules.ts'
import type { Warning } from '../sentences/codes.ts'
import { causeOf, type Trouble } from './troubles.ts'

/**
 * What users meet now, the worst first. `unserved`: a pool is empty, and its requests have waited or failed.
 * `idle`: a pool is empty, but no request has come. `unsure`: another balancer is not heard.
 */
export const EFFECTS = [
  ...(['down', 'waiting', 'unserved', 'expired', 'silent'] as const), // these mean `users`
  ...(['failing', 'queue', 'idle', 'no-certificate', 'unsure', 'none'] as const),
] as const
export type Effect = (typeof EFFECTS)[number]

/** What one balancer says of its users. For ten minutes after a trouble, it is about that trouble. */
export interface BalancerHarm {
  readonly harm: Harm
  readonly effect: Effect
  /** For example `web-2 crashed`. Empty if there was no trouble. */
  readonly trouble: string
  readonly detail: string
  /** Wall clock times of the trouble's start and end. */
  readonly sinceMs?: number | undefined
  readonly untilMs?: number | undefined
  /** Sums for the trouble, but for ten minutes at most. */
  readonly failed: number
  readonly waitedSeconds: number
  readonly downSeconds: number
}

export const NO_HARM: BalancerHarm = {
  ...{ harm: 'none', effect: 'none', trouble: '', detail: '' },
  ...{ failed: 0, waitedSeconds: 0, downSeconds: 0 },
}

export interface Observed {
  /** Wall clock time. */
  readonly atMs: number
  readonly node: string
  readonly troubles: readonly Trouble[]
  readonly emptyPools: readonly string[]
  /** Pools for whose first server requests wait at this moment. */
  readonly waitingPools: readonly string[]
  readonly hasUnheardBalancer: boolean
  /** Requests that have failed since the last reading. */
  readonly newFailures: number
}

/** From this share of failed requests in the last 10 s, the harm is `users`. */
const FAILED_SHARE = 0.05
/** Requests queue in every short peak. A queue counts if it lasts for this many readings. */
const QUEUE_READINGS = 3
/** A site is busy with this many requests a second, for a minute, with hardly a pause. */
const BUSY = { rateMin: 10, seconds: 60, activeSecondsMin: 55 }
const SILENT_SECONDS = 5
/** The last second of a trouble is counted up to this long after its end. */
const LATE_MS = 2_000

/** One second in which users were hurt. */
interface Hurt {
  readonly atMs: number
  readonly failed: number
  readonly waitedSeconds: number
  readonly downSeconds: number
}

/** The last known cause of a trouble. `words` are in the past tense. */
interface Cause {
  readonly words: string
  readonly detail: string
}

/** Follows the troubles of one balancer from their start to ten minutes after their end. */
export class HarmTracker {
  /** True from the end of HAProxy until it answers again. */
  isDown = false
  #hurts: Hurt[] = []
  #readings: readonly Reading[] = []
  /** Requests a second, in the last minute and the seconds of a silence. */
  #rates: number[] = []
  /** The rate before the silence began, and the time. */
  #silence: { readonly rate: number; readonly atMs: number } | undefined
  #unservedPools = new Set<string>()
  #current: { readonly sinceMs: number; cause?: Cause } | undefined
  #over = NO_HARM

  /** The last second in which a request failed or waited, or HAProxy was down. */
  get lastHurtMs(): number {
    return this.#hurts.at(-1)?.atMs ?? 0
  }

  /** True if a busy site has had no request for two seconds. Another balancer may have them. */
  get isGettingSilent(): boolean {
    return this.#rateBeforeSilence(2) !== undefined
  }

  /**
   * Call this each second.
   * @param reading undefined if HAProxy has not answered
   * @param otherRate requests a second on other balancers
   */
  addSecond(atMs: number, reading: Reading | undefined, otherRate: number): void {
    const pools = Object.values(reading?.pools ?? {})
    const failed = sumOf(pools, 'failedCount')
    const waitedSeconds = Number(pools.some(({ hasWaited }) => hasWaited))
    const hurt = { atMs, failed, waitedSeconds, downSeconds: Number(this.isDown) }
    this.#hurts = this.#hurts.filter(one => atMs - one.atMs < RECENT_MS)
    if (failed + waitedSeconds + hurt.downSeconds > 0) this.#hurts.push(hurt)
    if (reading === undefined) return
    this.#readings = [...this.#readings, reading].slice(-RECENT_READINGS)
    this.#rates = [...this.#rates, reading.site.requests].slice(-BUSY.seconds - SILENT_SECONDS)
    const rate = this.#rateBeforeSilence(SILENT_SECONDS)
    if (rate !== undefined) this.#silence ??= { rate, atMs }
    const isOld = atMs - (this.#silence?.atMs ?? atMs) >= RECENT_MS
    if (reading.site.requests > 0 || otherRate > 0 || isOld) this.#silence = undefined
  }

  /** Returns what the traffic shows. These warnings become findings. */
  warnings(): Warning[] {
    const newest = Object.entries(this.#readings.at(-1)?.pools ?? {})
    const ofPools = newest.flatMap(([pool, { queued }]): Warning[] => {
      const readings = this.#readings.flatMap(({ pools }) => pools[pool] ?? [])
      const failed = sumOf(readings, 'failedCount')
      const queues = readings.slice(-QUEUE_READINGS).filter(one => one.queued > 0)
      return [
        ...(queues.length === QUEUE_READINGS
          ? [{ code: 'requests-queue', pool, queued } as const]
          : []),
        ...(failed > 0 ? [{ code: 'requests-fail', pool, failed } as const] : []),
      ]
    })
    const rate = this.#silence?.rate
    return rate === undefined ? ofPools : [...ofPools, { code: 'no-requests', rate }]
  }

  judge(observed: Observed): BalancerHarm {
    const { atMs, node, troubles } = observed
    if (troubles.length === 0 && !this.isDown) return this.#endTrouble(atMs)
    const current = (this.#current ??= { sinceMs: atMs })
    const cause = troubles.find(({ isVague }) => !isVague)
    // A server that crashes also has errors for some seconds.
    if (cause !== undefined && (current.cause === undefined || cause.first.code !== 'errors'))
      current.cause = { words: cause.pastWords, detail: causeOf(cause.first) }
    if (this.isDown) current.cause = { words: `HAProxy on ${node} was down`, detail: '' }
    const effect = this.#effectOf(observed)
    const isHurting = EFFECTS.indexOf(effect) < EFFECTS.indexOf('failing') || this.#failsOften()
    const harm = isHurting ? 'users' : 'reserve'
    const { sinceMs } = current
    const hurt = this.#hurtSince(sinceMs)
    const failed = hurt.failed + observed.newFailures
    return { harm, effect, ...this.#describe(observed), sinceMs, ...hurt, failed }
  }

  #describe({ node, troubles }: Observed): Pick<BalancerHarm, 'trouble' | 'detail'> {
    // Failed requests are mostly the effect of another trouble, which can be over already.
    const [first, second] = troubles.filter(one => one.first.code !== 'requests-fail')
    const cause = this.#current?.cause
    if (this.isDown) {
      const detail = first?.first.code === 'haproxy-down' ? causeOf(first.first) : ''
      return { trouble: `HAProxy on ${node} is down`, detail }
    }
    if (first === undefined && cause !== undefined)
      return { trouble: cause.words, detail: cause.detail }
    const main = first ?? (troubles[0] as Trouble)
    const isCutOff = main.first.code === 'partition' // then the other troubles may not be real
    const more = second === undefined || isCutOff ? '' : `, and ${inSentence(second.words)}`
    return { trouble: `${main.words}${more}`, detail: causeOf(main.first) }
  }

  #endTrouble(atMs: number): BalancerHarm {
    const ended = this.#current
    const { sinceMs = 0, untilMs = 0 } = this.#over
    this.#current = undefined
    if (ended !== undefined) this.#remember(ended.sinceMs, atMs, ended.cause)
    // A trouble can also begin and end between two passes.
    else if (this.lastHurtMs - untilMs >= LATE_MS)
      this.#remember(this.lastHurtMs, this.lastHurtMs, undefined)
    else if (atMs - untilMs < 2 * LATE_MS) this.#over = { ...this.#over, ...this.#hurtSince(sinceMs) }
    return atMs - (this.#over.untilMs ?? 0) < RECENT_MS ? this.#over : NO_HARM
  }

  /** A trouble that has hurt nobody does not hide an earlier one that has. */
  #remember(sinceMs: number, untilMs: number, cause: Cause | undefined): void {
    const hurt = this.#hurtSince(sinceMs)
    const hidesHurt = isHurt(this.#over) && untilMs - (this.#over.untilMs ?? 0) < RECENT_MS
    if (!isHurt(hurt) && (cause === undefined || hidesHurt)) return
    const { words: trouble = '', detail = '' } = cause ?? {}
    this.#over = { ...NO_HARM, trouble, detail, sinceMs, untilMs, ...hurt }
  }

  #effectOf({ troubles, emptyPools, waitingPools, hasUnheardBalancer, newFailures }: Observed): Effect {
    const newest = this.#readings.at(-1)?.pools ?? {}
    const isUnserved = (pool: string) =>
      this.#unservedPools.has(pool) || waitingPools.includes(pool) || (newest[pool]?.failed ?? 0) > 0
    this.#unservedPools = new Set(emptyPools.filter(isUnserved))
    const has = (code: Warning['code']) =>
      troubles.some(({ first }) => first.about.warning?.code === code)
    const conditions: Readonly<Record<Effect, boolean>> = {
      down: this.isDown,
      waiting: waitingPools.length > 0,
      unserved: this.#unservedPools.size > 0,
      expired: has('certificate-expired'),
      silent: has('no-requests'),
      failing: has('requests-fail') || newFailures > 0,
      queue: has('requests-queue'),
      idle: emptyPools.length > 0,
      'no-certificate': has('certificate-missing'),
      unsure: hasUnheardBalancer,
      none: true,
    }
    return EFFECTS.find(effect => conditions[effect]) ?? 'none'
  }

  #failsOften(): boolean {
    const pools = this.#readings.flatMap(reading => Object.values(reading.pools))
    const failed = sumOf(pools, 'failedCount')
    return failed > 0 && failed >= FAILED_SHARE * sumOf(pools, 'requestCount')
  }

  #hurtSince(sinceMs: number): Omit<Hurt, 'atMs'> {
    const hurts = this.#hurts.filter(({ atMs }) => atMs >= sinceMs - 1_000)
    return {
      failed: sumOf(hurts, 'failed'),
      waitedSeconds: sumOf(hurts, 'waitedSeconds'),
      downSeconds: sumOf(hurts, 'downSeconds'),
    }
  }

  /** Returns the mean rate of a busy minute, if the last `seconds` after it had no request. */
  #rateBeforeSilence(seconds: number): number | undefined {
    const before = this.#rates.slice(-BUSY.seconds - seconds, -seconds)
    const rate = Math.round(before.reduce((sum, one) => sum + one, 0) / BUSY.seconds)
    const wasBusy = rate >= BUSY.rateMin && before.filter(Boolean).length >= BUSY.activeSecondsMin
    return wasBusy && !this.#rates.slice(-seconds).some(Boolean) ? rate : undefined
  }
}

export function isHurt(harm: Pick<BalancerHarm, 'failed' | 'waitedSeconds' | 'downSeconds'>): boolean {
  return harm.failed + harm.waitedSeconds + harm.downSeconds > 0
}

export function rankOf({ harm }: { readonly harm: Harm }): number {
  return ['none', 'reserve', 'users'].indexOf(harm)
}

export function inSentence(words: string): string {
  return words.replace(/^(The|Pools?) /, start => start.toLowerCase())
}
