/**
 * The effects that a trouble can have on users. The effect decides the harm. `users` comes only from
 * requests of the last 10 s, or from a proof that requests cannot arrive or cannot be counted.
 */
import type { Harm } from '../../api/index.ts'

interface EffectRow {
  readonly harm: Harm
  /** The headline's sentence about users. `report/verdict.ts` makes those that have numbers or names. */
  readonly users?: string
  /** True if users do not notice the effect, or if nobody knows that. */
  readonly isUnnoticed?: true
  /** True if no request reaches the balancer. Then the time is counted, not the requests. */
  readonly isOutage?: true
}

/** The worst effect is first. */
const ROWS = {
  /** HAProxy has ended, or is frozen. */
  down: { harm: 'users', isOutage: true },
  'cut-off': { harm: 'users', isOutage: true },
  'none-active': { harm: 'users', users: 'Users cannot connect.' },
  waiting: { harm: 'users', users: 'Users are waiting.' },
  /** A pool is empty, and its requests have waited or failed. */
  unserved: { harm: 'users', users: 'Users get no answer.' },
  backup: { harm: 'users' },
  expired: { harm: 'users', users: 'Browsers refuse to connect.' },
  'failing-often': { harm: 'users' },
  'two-active': { harm: 'users', users: 'Connections can break.' },
  failing: { harm: 'reserve' },
  queue: { harm: 'reserve', users: 'Users wait longer.' },
  'no-certificate': { harm: 'reserve', users: 'Browsers refuse that name.' },
  silent: { harm: 'reserve', users: 'Users may not reach the site.' },
  /** A pool is empty, but no request has come. */
  idle: { harm: 'reserve', isUnnoticed: true },
  /** HAProxy is down on a balancer that gets no requests, because another one holds the shared address. */
  'backup-down': { harm: 'reserve', isUnnoticed: true },
  /** Nothing is known of the requests of a balancer. */
  unsure: { harm: 'reserve', isUnnoticed: true },
  slow: { harm: 'reserve', isUnnoticed: true },
  /** Something is wrong, but no request shows it. */
  unaffected: { harm: 'reserve', isUnnoticed: true },
  /** A container's names get a 503, or the default site. That can last for weeks, so it hides no other trouble. */
  'no-site': { harm: 'reserve', isUnnoticed: true },
  /** Nothing is wrong. */
  none: { harm: 'none', isUnnoticed: true },
} satisfies Record<string, EffectRow>

/** The code of an effect on users, such as `waiting`. */
export type Effect = keyof typeof ROWS

export const EFFECTS: Readonly<Record<Effect, EffectRow>> = ROWS

/** The worst is first. */
export const EFFECT_CODES = Object.keys(ROWS) as readonly Effect[]

/** Sorts the worst effect first. */
export function byEffect(a: { readonly effect: Effect }, b: { readonly effect: Effect }): number {
  return EFFECT_CODES.indexOf(a.effect) - EFFECT_CODES.indexOf(b.effect)
}
