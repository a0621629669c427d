/**
 * Finds the impact on the users of one balancer. The outcome of requests determines the impact. Alerts
 * only explain it, unless an alert proves that requests cannot arrive.
 */
import type { Status } from '../../../cluster/api/index.ts'
import { formatCount } from '../../../base/tools/index.ts'
import { assumedAlert } from '../alerts/alerts.ts'
import { RECENT_MS, titleOf } from '../alerts/cases.ts'
import { byImpact, type Impact, IMPACTS } from '../alerts/impacts.ts'
import type { Facts } from '../alerts/facts.ts'
import { type Alert, impactOf, makeAlert } from '../alerts/alert.ts'
import { type BackupServer, rateOf, type Sample } from '../../../balancer/metrics/index.ts'
import { requestCauseText } from '../alerts/types/requests.ts'
import { type Evidence, type PoolOutcome, TrafficWatch } from '../traffic/traffic-watch.ts'
import { type AlertGroup, type Cause, Firing, toCause } from './firing.ts'
import { explain, type Incident, Incidents, type ImpactTally, tallyOf } from './incidents.ts'

/**
 * The impact on the users of one balancer. The counts refer to the fault that `title` names. If `impact`
 * is `none`, that fault is over.
 */
export interface BalancerImpact extends ImpactTally {
  readonly impact: Impact
  /** For example `web-2 crashed`. Empty if there was no fault in the last ten minutes. */
  readonly title: string
  readonly detail: string
  /**
   * The display name of the pool whose requests are counted. Empty if `title` already names that pool,
   * or if the balancer has only one pool.
   */
  readonly pool: string
  /** The name of the backup server that stands in for the pool's servers. Empty if there is none. */
  readonly backup: string
  /**
   * The name of a balancer whose traffic is unknown now, or was unknown while users were affected. Empty
   * if there is no such balancer.
   */
  readonly unseen: string
  readonly evidence: Evidence
  /** True if no request has been answered since the last one that failed. */
  readonly hasFailedLast: boolean
  /** Wall clock times: the start of the fault, and its last sign. */
  readonly sinceMs?: number | undefined
  readonly untilMs?: number | undefined
}

export const NO_IMPACT: BalancerImpact = {
  impact: 'none',
  title: '',
  detail: '',
  pool: '',
  backup: '',
  unseen: '',
  evidence: 'nothing',
  hasFailedLast: false,
  ...tallyOf([]),
}

/** The state of a balancer at one time. */
export interface Observed {
  /** Wall clock time. */
  readonly atMs: number
  readonly facts: Facts
  readonly alerts: readonly Alert[]
  /**
   * Pools that are empty on purpose. A request that waits for their first replica is not counted as a
   * fault.
   */
  readonly sleepingPools: readonly string[]
  /** Pools in which requests wait now, because no server is up. */
  readonly waitingPools: readonly string[]
  /** Other balancers that have failed, or do not answer requests for their view. */
  readonly unheard: readonly string[]
  /** Requests that have failed since the last sample. */
  readonly newFailures: number
}

/** A group of alerts that the summary can name, with its impact. */
interface Candidate {
  readonly impact: Impact
  readonly cause: Cause
  /** The incident, if failed or waiting requests prove the impact. */
  readonly incident?: Incident
  readonly outcome?: PoolOutcome | undefined
}

const UNCOUNTED = 'The metrics do not count the visits that browsers refuse.'
/** After HAProxy has missed this many samples in a row, the traffic counts as unknown. */
const MISSED_SAMPLES_MAX = 3
/**
 * A balancer that holds no shared address can still get requests at another address. It counts as a pure
 * backup only after this long without such a request.
 */
const OWN_REQUESTS_MS = 60_000

/** Follows the faults of one balancer from their start to ten minutes after their end. */
export class ImpactTracker {
  readonly traffic = new TrafficWatch()
  readonly firing = new Firing()
  readonly #incidents = new Incidents()
  /**
   * The current downtime of HAProxy, from its exit until it answers again. `isJudged` is true once
   * `judge` has processed the downtime.
   */
  #down: { readonly sinceMs: number; untilMs?: number; isJudged?: boolean } | undefined
  #missedSamples = 0
  #sampleAtMs: number | undefined
  /** True while other balancers hold all shared addresses. */
  #holdsNothing = false
  #ownRequestAtMs = Number.NEGATIVE_INFINITY
  #backups: readonly BackupServer[] = []
  #emptyPools: readonly string[] = []
  #sleepingPools: readonly string[] = []
  /**
   * Pools whose waiting requests are not a fault, because the pool sleeps or has just woken up. A woken
   * pool stays here briefly, because a sample can report a wait up to a second after its end.
   */
  #excusedPools = new Set<string>()
  /**
   * For each sleeping pool, the seconds that requests have waited for its first replica. These seconds
   * are added to the incident only if the replica's start goes wrong.
   */
  readonly #excusedSeconds = new Map<string, number>()
  /** The last fault with a known cause that users have not noticed. */
  #unnoticed: { readonly result: BalancerImpact; readonly untilMs: number } | undefined
  #named: Cause | undefined

  /** True from the end of HAProxy until it answers again. */
  get isDown(): boolean {
    return this.#down !== undefined && this.#down.untilMs === undefined
  }

  /** True if HAProxy has answered the last sample. Otherwise a query would only wait for its timeout. */
  get isReadable(): boolean {
    return !this.isDown && this.#missedSamples === 0
  }

  /** The alert that the last result of `judge` is about, if it still holds. */
  get named(): Cause | undefined {
    return this.#named
  }

  haproxyEnded(atMs: number): void {
    if (!this.isDown) this.#down = { sinceMs: atMs }
  }

  /**
   * Adds the traffic of one second. Call this each second.
   * @param sample the sample, or why HAProxy has not answered. `halted`: its process is gone or frozen.
   * `silent`: its process runs
   * @param otherRate requests a second on other balancers
   * @returns true if this second can change the summary
   */
  addSecond(atMs: number, sample: Sample | 'halted' | 'silent', otherRate: number): boolean {
    const isRead = typeof sample !== 'string'
    const wasMissing = this.#missedSamples >= MISSED_SAMPLES_MAX
    this.#missedSamples = isRead ? 0 : this.#missedSamples + 1
    const hasChanged = this.traffic.add(atMs, isRead ? sample : undefined, otherRate)
    if (sample === 'halted' && this.#missedSamples >= MISSED_SAMPLES_MAX - 1)
      this.haproxyEnded(this.#sampleAtMs ?? atMs)
    if (!isRead) return true
    this.#sampleAtMs = atMs
    if (this.#down !== undefined) this.#down.untilMs ??= atMs
    if (this.#holdsNothing && rateOf(sample) > 0) this.#ownRequestAtMs = atMs
    return this.#count(atMs, sample) || hasChanged || wasMissing || this.#down !== undefined
  }

  /**
   * Records the state and the requests of the backup servers. Call this after each sample.
   * @returns true if the report may have changed
   */
  addBackups(atMs: number, backups: readonly BackupServer[]): boolean {
    const before = this.#backups
    this.#backups = backups
    this.traffic.addBackups(atMs, backups)
    const used = backups.filter(({ requests }) => requests > 0)
    for (const { pool, name, requests } of used) {
      const incident = this.#incidents.ofPool(pool, atMs)
      incident.backupCount += requests
      incident.backup = name
    }
    const states = (all: readonly BackupServer[]) => all.map(({ isUp }) => isUp).join()
    return used.length > 0 || states(before) !== states(backups)
  }

  judge(observed: Observed): BalancerImpact {
    const { atMs, facts, unheard } = observed
    this.#notePools(observed)
    const wasActive = !this.#holdsNothing
    this.#holdsNothing =
      facts.addresses.length > 0 && facts.addresses.every(({ active }) => !active.includes(facts.node))
    if (wasActive) this.#ownRequestAtMs = Number.NEGATIVE_INFINITY
    this.firing.update(atMs, this.#withHaproxy(observed), facts.cluster.balancers)
    this.#incidents.expire(atMs, key => this.firing.holds(key))
    const candidates = [...this.#ofRequests(observed), ...this.#ofAlerts(observed)]
    for (const incident of this.#incidents.all()) incident.unseen ??= unheard[0]
    const [worst] = candidates.toSorted(byImpact)
    const state = { evidence: this.traffic.evidence(atMs), unseen: unheard[0] ?? '' }
    this.#named = worst?.cause
    if (worst === undefined) return this.#afterErrors(observed, state)
    const result = this.#during(worst, observed, state)
    const isUnnoticed = !result.didUsersNotice && !worst.cause.isSymptom
    if (isUnnoticed) this.#unnoticed = { result: { ...result, title: worst.cause.past }, untilMs: atMs }
    return result
  }

  /**
   * Adds a sample's failed and waiting requests to the incidents of their pools.
   * @returns true if a request has failed or waited
   */
  #count(atMs: number, { pools }: Sample): boolean {
    const waited = [...pools.keys()].filter(pool => pools.get(pool)?.hasWaited)
    const excused = this.#excusedPools
    this.#excusedPools = new Set([...this.#sleepingPools, ...waited.filter(pool => excused.has(pool))])
    const hurt = [...pools].filter(
      ([pool, { failed, hasWaited }]) => failed > 0 || (hasWaited && !excused.has(pool)),
    )
    for (const [pool, { failed, hasWaited }] of hurt) {
      const incident = this.#incidents.ofPool(pool, atMs)
      if (hasWaited && !excused.has(pool))
        incident.waitedSeconds += 1 + (this.#excusedSeconds.get(pool) ?? 0)
      incident.failed += failed
      if (failed > 0) incident.failedMs = { first: incident.failedMs?.first ?? atMs, last: atMs }
    }
    for (const pool of new Set([...waited, ...this.#excusedSeconds.keys()]))
      if (waited.includes(pool) && excused.has(pool))
        this.#excusedSeconds.set(pool, 1 + (this.#excusedSeconds.get(pool) ?? 0))
      else this.#excusedSeconds.delete(pool)
    // The log can have a request a second after the counters.
    for (const [pool, { failures }] of pools)
      for (const { status, count } of failures) {
        const statuses = this.#incidents.latestOf(pool)?.statuses
        // A response can fail after its status 200.
        if (status !== undefined && status >= 500)
          statuses?.set(status, (statuses.get(status) ?? 0) + count)
      }
    return hurt.length > 0
  }

  #notePools({ facts, sleepingPools }: Observed): void {
    const empty = facts.pools.filter(({ name, ready }) => ready === 0 && !sleepingPools.includes(name))
    const names = empty.map(({ name }) => name)
    for (const pool of this.#emptyPools) if (!names.includes(pool)) this.traffic.forgetFailure(pool)
    this.#emptyPools = names
    this.#sleepingPools = sleepingPools
    this.#excusedPools = new Set(
      [...this.#excusedPools, ...sleepingPools].filter(pool => !names.includes(pool)),
    )
  }

  /**
   * Returns the alerts, plus `haproxy-halted` or `haproxy-busy` if HAProxy has ended or misses samples.
   * The samples show this more reliably than the facts.
   */
  #withHaproxy({ facts, alerts }: Observed): readonly Alert[] {
    const isGone = this.isDown || (this.#down !== undefined && !this.#down.isJudged)
    if (!isGone && this.#missedSamples < MISSED_SAMPLES_MAX) return alerts
    return [
      makeAlert(isGone ? 'haproxy-halted' : 'haproxy-busy', { facts, name: facts.node }),
      ...alerts,
    ]
  }

  /**
   * Returns a candidate for each pool whose requests are affected, the pool with most failures first.
   */
  #ofRequests({ atMs, facts, waitingPools }: Observed): Candidate[] {
    const outcomes = new Map(this.traffic.outcomes().map(outcome => [outcome.pool, outcome]))
    const waiting = waitingPools.filter(pool => !this.#excusedPools.has(pool))
    for (const pool of waiting) this.#incidents.ofPool(pool, atMs)
    const hurt = [...new Set([...waiting, ...outcomes.keys()])].flatMap(pool => {
      const outcome = outcomes.get(pool)
      const isEmpty = this.#emptyPools.includes(pool)
      const impact = waiting.includes(pool) ? 'waiting' : outcome && impactOfRequests(outcome, isEmpty)
      const incident = this.#incidents.latestOf(pool)
      return incident === undefined ? [] : [{ pool, impact, outcome, incident }]
    })
    const causes = this.firing.ofPools(
      new Map(hurt.map(({ pool, incident }) => [pool, incident.sinceMs])),
    )
    const candidates = hurt.flatMap(({ pool, impact, outcome, incident }) => {
      explain(incident, causes.get(pool) ?? [], atMs)
      // A server can be back before any alert has named it.
      const cause = (incident.cause ??= this.firing.assume(
        assumedAlert(facts, pool, incident.failed),
        atMs,
      ))
      return impact === undefined ? [] : [{ impact, cause, incident, outcome }]
    })
    return candidates.toSorted((a, b) => (b.outcome?.failed ?? 0) - (a.outcome?.failed ?? 0))
  }

  /**
   * Returns a candidate for each group of errors. If an error proves that users are affected, also
   * begins or continues an incident for it.
   */
  #ofAlerts({ atMs }: Observed): Candidate[] {
    // Failed requests are an impact, and `#ofRequests` has them.
    const all = this.firing.groupsOf(this.firing.own.filter(({ code }) => code !== 'requests-fail'))
    // With a wrong clock, nobody knows whether a certificate had expired.
    if (all.some(({ code }) => code === 'clock-differs'))
      this.#incidents.forget(({ cause }) => cause?.code === 'certificate-expired')
    const candidates = all.map(group => ({
      impact: this.#impactOf(group, atMs),
      cause: toCause(group),
    }))
    for (const { impact, cause } of candidates.filter(({ impact }) => !IMPACTS[impact].isUnnoticed)) {
      const down = impact === 'down' ? this.#down : undefined
      const incident = this.#incidents.ofCause(cause, atMs, down?.sinceMs)
      if (IMPACTS[impact].isOutage) incident.downSeconds = secondsFrom(incident.sinceMs, atMs)
    }
    if (this.#down?.isJudged && !this.isDown) this.#endOfDown(this.#down.untilMs ?? atMs)
    else if (this.#down !== undefined) this.#down.isJudged = true
    return candidates
  }

  /**
   * Records that HAProxy is up again, and adds the downtime to the incident.
   * @param untilMs the time of the first sample that HAProxy has answered again
   */
  #endOfDown(untilMs: number): void {
    const incident = this.#incidents.all().findLast(({ cause }) => cause?.code === 'haproxy-halted')
    const isUnbroken = incident !== undefined && incident.sinceMs >= (this.#down?.sinceMs ?? 0)
    if (isUnbroken && !this.#holdsNothing) incident.downSeconds = secondsFrom(incident.sinceMs, untilMs)
    this.#down = undefined
  }

  #impactOf(group: AlertGroup, atMs: number): Impact {
    const impact = impactOf(group.alerts[0]) ?? 'unaffected'
    const sinceMs = this.#down?.sinceMs ?? atMs
    const getsNoRequests = this.#holdsNothing && sinceMs - this.#ownRequestAtMs > OWN_REQUESTS_MS
    if (impact === 'down' && getsNoRequests) return 'backup-down'
    // Visitors can have another cable than the cluster.
    if (impact === 'cut-off' && (getsNoRequests || this.traffic.isAnswering(atMs))) return 'unsure'
    return impact
  }

  #during(candidate: Candidate, { atMs, newFailures, facts }: Observed, state: State): BalancerImpact {
    const { cause, incident, outcome } = candidate
    const incidents = this.#incidents.ofFault(cause, incident)
    const counted = this.#counted(incidents, cause, state, facts)
    const isUnaffected = IMPACTS[candidate.impact].isUnnoticed === true
    const isUnsure = state.unseen !== '' && byImpact(candidate, { impact: 'unsure' }) > 0
    const impact = isUnaffected && newFailures > 0 ? 'failing' : isUnsure ? 'unsure' : candidate.impact
    const isOver = incident !== undefined && incident.causeMs < atMs
    const spare = this.#backups.find(({ pool, isUp }) => isUp && pool === cause.alerts[0].subject)
    // Waiting requests have not failed yet, so the share would look too small.
    const share = isFailing(impact) ? shareText(outcome?.failedShare ?? 0) : ''
    // A cause that is over is not told as if it still held.
    const details = [
      share,
      !isOver && cause.detail,
      this.#suspect(cause),
      impact === 'expired' && UNCOUNTED,
    ]
    const words = impact === 'backup' ? cause.allDown : undefined
    if (isOver) this.#named = undefined
    return {
      ...counted,
      impact,
      title: isOver ? cause.past : (words ?? cause.present),
      detail: details.filter(Boolean).join(' '),
      backup: (impact === 'idle' ? spare?.name : counted.backup) ?? '',
      unseen: candidate.impact === 'unsure' ? cause.alerts[0].name : counted.unseen,
      failed: counted.failed + newFailures,
      didUsersNotice: counted.didUsersNotice || impact === 'failing',
      sinceMs: Math.min(incident === undefined ? cause.sinceMs : atMs, counted.sinceMs ?? atMs),
      untilMs: IMPACTS[impact].isUnnoticed ? counted.untilMs : undefined,
    }
  }

  /**
   * Returns the result for a time without errors. It describes the last incident, or else the last
   * recent fault that users did not notice.
   */
  #afterErrors({ atMs, facts }: Observed, state: State): BalancerImpact {
    const all = this.#incidents.all()
    const last = all.toSorted((a, b) => a.lastMs - b.lastMs).at(-1)
    if (last?.cause === undefined) {
      const { result, untilMs = 0 } = this.#unnoticed ?? {}
      if (result === undefined || atMs - untilMs >= RECENT_MS) return { ...NO_IMPACT, ...state }
      const { title, sinceMs } = result
      return { ...NO_IMPACT, ...state, title, sinceMs, untilMs, unseen: state.unseen || result.unseen }
    }
    const incidents = this.#incidents.ofFault(last.cause, last)
    const earlier = all.filter(incident => !incidents.includes(incident))
    const times = new Set(earlier.map(({ cause }) => cause?.keys[0])).size
    const detail =
      times === 0 ? '' : `Before that, ${formatCount(times, 'other fault')} affected users.`
    return { ...this.#counted(incidents, last.cause, state, facts), title: last.cause.past, detail }
  }

  #counted(incidents: readonly Incident[], cause: Cause, state: State, facts: Facts): BalancerImpact {
    if (incidents.length === 0) return { ...NO_IMPACT, ...state }
    const pools = [...new Set(incidents.map(({ pool }) => pool))]
    return {
      ...NO_IMPACT,
      ...tallyOf(incidents),
      evidence: state.evidence,
      pool: pools.length === 1 ? poolTitleOf(pools[0], cause, facts) : '',
      backup: incidents.findLast(({ backup }) => backup)?.backup ?? '',
      unseen: incidents.find(({ unseen }) => unseen)?.unseen ?? '',
      hasFailedLast: pools.some(pool => pool !== undefined && this.traffic.hasFailedLast(pool)),
      sinceMs: Math.min(...incidents.map(({ sinceMs }) => sinceMs)),
      untilMs: Math.max(...incidents.map(({ lastMs }) => lastMs)),
    }
  }

  /**
   * If the alert is about a crash, returns a sentence that names the request suspected of causing it.
   * Otherwise returns an empty string.
   */
  #suspect({ code }: Cause): string {
    const request = this.traffic.alerts().find(alert => alert.code === 'request-crashes')
    return request?.code === 'request-crashes' && code.startsWith('crash')
      ? `${requestCauseText(request)}.`
      : ''
  }
}

type State = Pick<BalancerImpact, 'evidence' | 'unseen'>

/** Returns the status that follows from a balancer's impact on users. */
export function statusOf({ impact }: Pick<BalancerImpact, 'impact'>): Status {
  return IMPACTS[impact].status
}

/** True for the two impacts which mean that requests fail. */
export function isFailing(impact: Impact): boolean {
  return impact === 'failing' || impact === 'failing-often'
}

/**
 * Derives the impact from the outcome of a pool's requests.
 * @returns undefined if requests have only waited, and the pool has a server again
 */
function impactOfRequests(outcome: PoolOutcome, isEmpty: boolean): Impact | undefined {
  const { backup, failed, failsOften, hasWaited } = outcome
  if (backup !== undefined && !failsOften) return 'backup'
  if (isEmpty && (failed > 0 || hasWaited)) return 'unserved'
  if (failsOften) return 'failing-often'
  return failed > 0 ? 'failing' : undefined
}

/** Returns the name of the pool for the sentence about users. Empty if the title names it, or if it is the only one. */
function poolTitleOf(pool: string | undefined, { alerts }: Cause, facts: Facts): string {
  const isNamed = alerts.some(({ subject }) => subject === pool)
  return pool === undefined || isNamed || facts.pools.length < 2 ? '' : titleOf(facts, pool)
}

function secondsFrom(sinceMs: number, untilMs: number): number {
  return Math.max(1, Math.round((untilMs - sinceMs) / 1_000))
}

/**
 * Formats the share of failed requests. A share from 95 % counts as "all", because a request can begin
 * in one second and fail in the next.
 */
function shareText(share: number): string {
  if (share === 0) return ''
  if (share >= 0.95) return 'All requests fail now.'
  return share > 0.6 ? 'Most requests fail now.' : `1 in ${Math.round(1 / share)} requests fails now.`
}
