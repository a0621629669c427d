/**
 * Counts the failures, waits and downtime that users have experienced. Each incident keeps its own
 * counts and its own cause.
 */
import { sumOf } from '../../../base/tools/index.ts'
import { RECENT_MS } from '../alerts/cases.ts'
import { isBlinding } from '../alerts/inhibition.ts'
import { WINDOW_MS } from '../traffic/traffic-watch.ts'
import { type Cause, overlap } from './firing.ts'

/** The impacts of one fault on users, as numbers. */
export interface ImpactTally {
  readonly failed: number
  /** The time from the first failed request to the last one. */
  readonly failedSeconds: number
  /** The HTTP status of nearly all failed requests. 0 if there is none. */
  readonly httpStatus: number
  readonly waitedSeconds: number
  readonly downSeconds: number
  /** The requests that a backup server has got. */
  readonly backupCount: number
  /** True if users were affected, also in a way that cannot be counted, such as by an expired certificate. */
  readonly didUsersNotice: boolean
}

/**
 * A period in which the users of one pool, or of the whole balancer, were affected. It ends after 10 s
 * without an impact.
 */
export interface Incident {
  readonly pool: string | undefined
  /** The wall clock time of the first impact on users. `lastMs` is the time of the last impact. */
  readonly sinceMs: number
  lastMs: number
  /** The last time at which the incident's fault still existed. This can be long after `lastMs`. */
  faultMs: number
  failed: number
  failedMs?: { readonly first: number; readonly last: number }
  /** Maps a status to the number of failed requests with it. */
  readonly statuses: Map<number, number>
  waitedSeconds: number
  downSeconds: number
  backupCount: number
  backup?: string
  /** A balancer whose requests may be missing in the sum of all balancers. */
  unseen?: string | undefined
  cause?: Cause
  /** The last time at which the alerts in `cause` were firing. */
  causeMs: number
}

const INCIDENTS_MAX = 1_000
/**
 * Failed requests are counted with a delay. So a fault still counts as their cause for this long after
 * the fault has ended.
 */
const LATE_MS = 3_000
/**
 * An HTTP status is reported if at least this share of the failed requests has it. The share is below 1,
 * because the access log can lack some lines.
 */
const STATUS_SHARE_MIN = 0.9

/** Keeps each incident until ten minutes after the end of its fault. */
export class Incidents {
  /** The newest is last. */
  #list: Incident[] = []

  all(): readonly Incident[] {
    return this.#list
  }

  /**
   * Extends the pool's current incident to `atMs`, and returns it. Begins a new incident if the last one
   * is over.
   */
  ofPool(pool: string, atMs: number): Incident {
    return this.#touch(this.latestOf(pool), pool, atMs)
  }

  /**
   * Extends or begins an incident without a pool. Use it for a fault that always affects users, such as
   * a halted HAProxy.
   */
  ofCause(cause: Cause, atMs: number, sinceMs = atMs): Incident {
    const last = this.#list.findLast(
      incident => incident.pool === undefined && overlap(incident.cause, cause),
    )
    return Object.assign(this.#touch(last, undefined, atMs, sinceMs), { cause, causeMs: atMs })
  }

  latestOf(pool: string): Incident | undefined {
    return this.#list.findLast(incident => incident.pool === pool)
  }

  /** Lists the incidents of one fault. A fault can affect several pools, and each pool several times. */
  ofFault(cause: Cause | undefined, incident?: Incident): Incident[] {
    return this.#list.filter(other => other === incident || overlap(other.cause, cause))
  }

  /**
   * Removes the incidents whose fault ended at least ten minutes ago.
   * @param holds tells whether the alert with this key is still firing
   */
  expire(atMs: number, holds: (key: string) => boolean): void {
    for (const incident of this.#list) if (incident.cause?.keys.some(holds)) incident.faultMs = atMs
    this.forget(({ faultMs }) => Math.abs(atMs - faultMs) >= RECENT_MS)
  }

  forget(isUnwanted: (incident: Incident) => boolean): void {
    this.#list = this.#list.filter(incident => !isUnwanted(incident))
  }

  #touch(last: Incident | undefined, pool: string | undefined, atMs: number, sinceMs = atMs): Incident {
    const times = { lastMs: atMs, faultMs: atMs }
    if (last !== undefined && atMs - last.lastMs <= WINDOW_MS) return Object.assign(last, times)
    const counts = { failed: 0, waitedSeconds: 0, downSeconds: 0, backupCount: 0 }
    const incident = { pool, sinceMs, ...times, ...counts, statuses: new Map(), causeMs: atMs }
    this.#list = [...this.#list, incident].slice(-INCIDENTS_MAX)
    return incident
  }
}

/** Gives an incident the best cause that is known. @param candidates the likeliest is first */
export function explain(incident: Incident, candidates: readonly Cause[], atMs: number): void {
  const { cause: known } = incident
  const same = candidates.find(cause => cause.code === known?.code && overlap(cause, known))
  if (same !== undefined) incident.causeMs = atMs
  const [best] = candidates
  const better = best !== undefined && isBetter(best, incident, atMs) ? best : same
  if (better === undefined) return
  // Servers recover one by one. Afterwards, the summary names all of them.
  const hasShrunk = better === same && better.keys.length < (known?.keys.length ?? 0)
  incident.cause = hasShrunk && known ? { ...better, past: known.past, keys: known.keys } : better
  incident.causeMs = atMs
}

function isBetter(best: Cause, { cause: known, causeMs, lastMs }: Incident, atMs: number): boolean {
  if (known === undefined || known.code === 'requests-fail') return true
  const isHurtNow = atMs - lastMs < 1_500
  if (isHurtNow && lastMs - causeMs > LATE_MS) return true
  if (best.code === 'pool-empty' || isBlinding(best)) return isHurtNow
  if (known.code === 'pool-empty' || best.isSymptom) return false
  // A server that crashes also has errors for some seconds.
  if (best.code === 'errors') return known.isSymptom || (isHurtNow && !overlap(best, known))
  return known.isSymptom || overlap(best, known)
}

export function tallyOf(incidents: readonly Incident[]): ImpactTally {
  const failed = sumOf(incidents, 'failed')
  const times = incidents.flatMap(({ failedMs }) => (failedMs ? [failedMs.first, failedMs.last] : []))
  const countOf = (status: number) =>
    incidents.reduce((sum, { statuses }) => sum + (statuses.get(status) ?? 0), 0)
  const statuses = new Set(incidents.flatMap(incident => [...incident.statuses.keys()]))
  // Pools wait at the same time, but one pool waits again and again.
  const waits = [...new Set(incidents.map(({ pool }) => pool))].map(pool =>
    sumOf(
      incidents.filter(incident => incident.pool === pool),
      'waitedSeconds',
    ),
  )
  return {
    failed,
    failedSeconds: failed === 0 ? 0 : Math.round((Math.max(...times) - Math.min(...times)) / 1_000),
    httpStatus:
      [...statuses].find(status => failed > 0 && countOf(status) >= STATUS_SHARE_MIN * failed) ?? 0,
    waitedSeconds: Math.max(0, ...waits),
    downSeconds: sumOf(incidents, 'downSeconds'),
    backupCount: sumOf(incidents, 'backupCount'),
    didUsersNotice: incidents.length > 0,
  }
}
