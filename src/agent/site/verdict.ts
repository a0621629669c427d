/** Makes the headline of the site from what each balancer says of its users. */
import type { Verdict } from '../../api/index.ts'
import { formatAge, formatCount } from '../../base/index.ts'
import { sumOf } from '../balancing/traffic-meter.ts'
import { type BalancerHarm, type Effect, EFFECTS, inSentence, isHurt, rankOf } from './harm.ts'

export type NamedHarm = BalancerHarm & { readonly balancer: string }

const NOT_AFFECTED = 'Users are not affected.'

/** What an effect means for users. `failing` and `none` have only the numbers. */
const EFFECT_SENTENCES: Readonly<Partial<Record<Effect, string>>> = {
  waiting: 'Users are waiting.',
  unserved: 'Users get no answer.',
  expired: 'Browsers refuse to connect.',
  silent: 'Users may not reach the site.',
  queue: 'Users wait longer.',
  idle: 'The next request will wait or fail.',
  'no-certificate': 'Browsers refuse that name.',
}

/**
 * The balancer with the most harm gives the words. The numbers are sums for all balancers.
 * @param all at least one. The first one is preferred, and is not named as the source
 */
export function verdictOf(all: readonly NamedHarm[]): Verdict {
  const worst = all.toSorted(worstFirst)[0] as NamedHarm
  const { harm, trouble, sinceMs } = worst
  const affected = all.filter(({ untilMs }) => untilMs === undefined || untilMs >= (sinceMs ?? 0))
  const hurt = hurtText(affected)
  const source = worst === all[0] || worst.detail === '' ? '' : `Seen by ${worst.balancer}:`
  const detail = `${source} ${worst.detail}`.trim()
  if (harm !== 'none') {
    const users = usersText(worst, affected, all.length > 1)
    return { harm, trouble: `${trouble}.`, users, detail, sinceMs }
  }
  const past = trouble === '' ? '' : `${trouble}.`
  if (hurt !== '') return { harm, trouble: `${hurt}.`, users: 'It is over.', detail: past, sinceMs }
  const calm = past && `Earlier, ${inSentence(past)} Users were not affected.`
  return { harm, trouble: 'All is well.', users: '', detail: calm, sinceMs }
}

function worstFirst(a: BalancerHarm, b: BalancerHarm): number {
  const effectRank = ({ effect }: BalancerHarm) => EFFECTS.indexOf(effect)
  return rankOf(b) - rankOf(a) || effectRank(a) - effectRank(b) || Number(isHurt(b)) - Number(isHurt(a))
}

function usersText(worst: NamedHarm, affected: readonly BalancerHarm[], hasOthers: boolean): string {
  const { effect, balancer } = worst
  if (effect === 'down') return `No request gets through${hasOthers ? ` ${balancer}` : ''}.`
  const failed = sumOf(affected, 'failed')
  const now = EFFECT_SENTENCES[effect]
  if (now !== undefined) return failed === 0 ? now : `${now} ${formatCount(failed, 'request')} failed.`
  const hurt = hurtText(affected)
  if (hurt !== '') return effect === 'failing' ? `${hurt}.` : `${hurt}, but that is over.`
  return effect === 'unsure' ? `Users of ${balancer} are not affected.` : NOT_AFFECTED
}

/** Returns for example `Users waited for 4 s`. Empty if nobody was hurt. */
function hurtText(harms: readonly BalancerHarm[]): string {
  const longest = (field: 'waitedSeconds' | 'downSeconds') =>
    Math.max(0, ...harms.map(one => one[field]))
  const [failed, waited, down] = [
    sumOf(harms, 'failed'),
    longest('waitedSeconds'),
    longest('downSeconds'),
  ]
  const pause =
    down > 0
      ? `No request got through for ${formatAge(down * 1_000)}`
      : waited > 0 && `Users waited for ${formatAge(waited * 1_000)}`
  return [pause, failed > 0 && `${formatCount(failed, 'request')} failed`]
    .filter(Boolean)
    .join(', and ')
}
