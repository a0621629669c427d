/** Makes the headline of the site from what each balancer says of its users. */
import type { Verdict } from '../../api/index.ts'
import { formatAge, formatCount, sumOf } from '../../base/index.ts'
import { say } from '../../messages/index.ts'
import { EFFECT_CODES, EFFECTS } from '../findings/effects.ts'
import { type BalancerHarm, harmOf, isFailing } from './harm.ts'
import { inSentence } from './headline.ts'

/** The harm on a balancer, with its name. The texts can come from another agent. */
export type NamedHarm = BalancerHarm & { readonly balancer: string }

const NOT_AFFECTED = 'Users are not affected.'

/**
 * The balancer with the most harm gives the words. The numbers are sums for all balancers.
 * @param all at least one. The first one is preferred, and is not named as the source
 */
export function verdictOf(all: readonly NamedHarm[]): Verdict {
  const worst = all.toSorted(worstFirst)[0] as NamedHarm
  const { sinceMs } = worst
  const harm = harmOf(worst)
  const trouble = say`${worst.trouble}`
  const affected = all.filter(({ untilMs }) => untilMs === undefined || untilMs >= (sinceMs ?? 0))
  const hasOthers = all.length > 1
  if (harm !== 'none') {
    const detail =
      worst === all[0] ? say`${worst.detail}` : say`Seen by ${worst.balancer}. ${worst.detail}`.trim()
    return {
      harm,
      trouble: `${trouble}.`,
      users: usersText(worst, affected, hasOthers),
      detail,
      sinceMs,
    }
  }
  const past = trouble && `Earlier, ${inSentence(trouble)}.`
  if (!worst.didUsersNotice)
    return {
      harm,
      trouble: 'All is well.',
      users: '',
      detail: past && `${past} Users were not affected.`,
      sinceMs,
    }
  const over = { harm, users: 'It is over.', sinceMs }
  const tally = tallyText(affected, hasOthers)
  if (tally !== '') return { ...over, trouble: `${tally}.`, detail: past }
  // HAProxy cannot count some effects, such as those of a missing certificate.
  const cause = trouble || 'Something was wrong'
  return { ...over, trouble: `${cause}.`, detail: 'Users may have been affected.' }
}

function worstFirst(a: BalancerHarm, b: BalancerHarm): number {
  const effectRank = ({ effect }: BalancerHarm) => EFFECT_CODES.indexOf(effect)
  return effectRank(a) - effectRank(b) || Number(b.didUsersNotice) - Number(a.didUsersNotice)
}

function usersText(worst: NamedHarm, affected: readonly NamedHarm[], hasOthers: boolean): string {
  const { effect, balancer } = worst
  if (effect === 'down') return say`No request gets through${hasOthers ? ` ${balancer}` : ''}.`
  const failed = sumOf(affected, 'failed')
  const now = EFFECTS[effect].users
  if (now !== undefined) return failed === 0 ? now : `${now} ${formatCount(failed, 'request')} failed.`
  const tally = tallyText(affected, hasOthers)
  if (tally !== '') return isFailing(effect) ? `${tally}.` : `${tally}, but that is over.`
  if (effect === 'slow') return 'No request fails, but some are slow.'
  return effect === 'unsure' ? say`Users of ${balancer} are not affected.` : NOT_AFFECTED
}

/** Returns for example `Users waited for 4 s`. Empty if nothing was counted. */
function tallyText(harms: readonly NamedHarm[], hasOthers: boolean): string {
  const failed = sumOf(harms, 'failed')
  const waitedMs = 1_000 * Math.max(0, ...harms.map(harm => harm.waitedSeconds))
  const down = harms.find(({ downSeconds }) => downSeconds > 0)
  const parts: string[] = []
  if (down !== undefined)
    parts.push(
      say`No request got through${hasOthers ? ` ${down.balancer}` : ''} for ${formatAge(down.downSeconds * 1_000)}`,
    )
  else if (waitedMs > 0) parts.push(`Users waited for ${formatAge(waitedMs)}`)
  if (failed > 0) parts.push(`${formatCount(failed, 'request')} failed`)
  return parts.join(', and ')
}
