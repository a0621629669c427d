/** The effects that a trouble can have on users. The effect decides the harm. */
import type { Harm } from '../../api/index.ts'

interface EffectRow {
  readonly harm: Harm
  /** The headline's sentence about users. `report/verdict.ts` makes those that have numbers or names. */
  readonly users?: string
  /** True if users do not notice the effect. */
  readonly isUnnoticed?: true
}

/** The worst effect is first. */
const ROWS = {
  'no-holder': { harm: 'users', users: 'Users cannot connect.' },
  /** HAProxy does not answer. */
  down: { harm: 'users' },
  waiting: { harm: 'users', users: 'Users are waiting.' },
  /** A pool is empty, and its requests have waited or failed. */
  unserved: { harm: 'users', users: 'Users get no answer.' },
  expired: { harm: 'users', users: 'Browsers refuse to connect.' },
  silent: { harm: 'users', users: 'Users may not reach the site.' },
  'two-holders': { harm: 'users', users: 'Connections can break.' },
  'failing-often': { harm: 'users' },
  failing: { harm: 'reserve' },
  queue: { harm: 'reserve', users: 'Users wait longer.' },
  'no-certificate': { harm: 'reserve', users: 'Browsers refuse that name.' },
  /** A pool is empty, but no request has come. */
  idle: { harm: 'reserve', users: 'The next request will wait or fail.', isUnnoticed: true },
  /** Another balancer is not heard. */
  unsure: { harm: 'reserve', isUnnoticed: true },
  slow: { harm: 'reserve', isUnnoticed: true },
  /** Something is wrong, but users are not affected. */
  unaffected: { harm: 'reserve', isUnnoticed: true },
  /** Nothing is wrong. */
  none: { harm: 'none', isUnnoticed: true },
} satisfies Record<string, EffectRow>

/** The code of an effect on users, such as `waiting`. */
export type Effect = keyof typeof ROWS

export const EFFECTS: Readonly<Record<Effect, EffectRow>> = ROWS

/** The worst is first. */
export const EFFECT_CODES = Object.keys(ROWS) as readonly Effect[]
