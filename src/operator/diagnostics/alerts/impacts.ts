/**
 * The impacts that an alert can have on users. The impact decides the status. The status `outage` needs
 * evidence: either affected requests in the last 10 s, or a proof that requests cannot arrive or cannot
 * be counted.
 */
import type { Status } from '../../../cluster/api/index.ts'
import { IMPACT_CODES } from '../codes.ts'

interface ImpactRow {
  readonly status: Status
  /**
   * The summary's sentence about users. Sentences with numbers or names are made in `report/summary.ts`.
   */
  readonly sentence?: string
  /** True if users do not notice the impact, or if it is unknown whether they do. */
  readonly isUnnoticed?: true
  /**
   * True if no request reaches the balancer. The summary then gives the downtime, not a number of
   * requests.
   */
  readonly isOutage?: true
}

export type Impact = (typeof IMPACT_CODES)[number]

export const IMPACTS: Readonly<Record<Impact, ImpactRow>> = {
  /** HAProxy has ended, or is frozen. */
  down: { status: 'outage', isOutage: true },
  'cut-off': { status: 'outage', isOutage: true },
  'none-active': { status: 'outage', sentence: 'Users cannot connect.' },
  waiting: { status: 'outage', sentence: 'Users are waiting.' },
  /** A pool is empty, and its requests have waited or failed. */
  unserved: { status: 'outage', sentence: 'Users get no response.' },
  backup: { status: 'outage' },
  expired: { status: 'outage', sentence: 'Browsers refuse to connect.' },
  'failing-often': { status: 'outage' },
  'two-active': { status: 'outage', sentence: 'Connections can break.' },
  failing: { status: 'degraded' },
  queue: { status: 'degraded', sentence: 'Users wait longer.' },
  'no-certificate': { status: 'degraded', sentence: 'Browsers refuse that name.' },
  silent: { status: 'degraded', sentence: 'Users may not reach the site.' },
  /** A pool is empty, but no request has come. */
  idle: { status: 'degraded', isUnnoticed: true },
  /** HAProxy is down on a balancer that gets no requests, because another one holds the shared address. */
  'backup-down': { status: 'degraded', isUnnoticed: true },
  /** Nothing is known of the requests of a balancer. */
  unsure: { status: 'degraded', isUnnoticed: true },
  slow: { status: 'degraded', isUnnoticed: true },
  /** Something is wrong, but no request shows it. */
  unaffected: { status: 'degraded', isUnnoticed: true },
  /**
   * Requests for a container's host names get a 503, or the default site. That can last for weeks, so
   * this impact ranks low and hides no other alert.
   */
  'no-site': { status: 'degraded', isUnnoticed: true },
  /** Nothing is wrong. */
  none: { status: 'ok', isUnnoticed: true },
}

/** Sorts the worst impact first. */
export function byImpact(a: { readonly impact: Impact }, b: { readonly impact: Impact }): number {
  return IMPACT_CODES.indexOf(a.impact) - IMPACT_CODES.indexOf(b.impact)
}
