/** Makes the summary of the cluster. Its input is the impact on users that each balancer reports. */
import type { Summary } from '../../../cluster/api/index.ts'
import { EVIDENCE } from '../codes.ts'
import { formatAge, formatCount, ifKnown, say, sumOf, utc } from '../../../base/tools/index.ts'
import { inSentence } from '../alerts/groups.ts'
import { byImpact, IMPACTS } from '../alerts/impacts.ts'
import type { Evidence } from '../traffic/traffic-watch.ts'
import { type BalancerImpact, isFailing, statusOf } from './impact.ts'

/** A time in which the agent of a balancer did not run. Wall clock times. */
export interface Gap {
  readonly sinceMs: number
  readonly untilMs: number
}

/**
 * The impact on one balancer's users, plus the balancer's name and its last `Gap`. The texts can come
 * from another agent.
 */
export type NamedImpact = BalancerImpact & {
  readonly balancer: string
  readonly gapSinceMs?: number | undefined
  readonly gapUntilMs?: number | undefined
}

export const ALL_IS_WELL = 'All is well.'
/** The summary's title if there is no alert, but also no proof that requests are answered. */
export const NO_TROUBLE = 'No trouble is known.'
/** The tolerance for comparing the times of two balancers. Times up to this far apart count as equal. */
const APART_MS = 3_000
/**
 * The summary always mentions a gap (a time without a running agent) of at least this length. A shorter
 * gap, such as that of `muster handover`, is mentioned only if it makes a count incomplete.
 */
const NOTABLE_GAP_MS = 5_000
const DURING_GAP =
  'Requests of that time were not counted. If the balancer was stopped or off, they have failed.'

/** The summary's sentence about users, for times when no request shows that users are affected. */
const UNAFFECTED: Readonly<Record<Evidence, string>> = {
  stall: 'Requests come in, but are not answered yet.',
  answers: 'Users are not affected.',
  nothing: 'No response was counted in the last minute.', // a new agent knows only a part of that minute
}

/**
 * Makes the cluster's summary. The text comes from the balancer with the worst impact. The counts are
 * summed over the balancers that had the fault at the same time.
 * @param all the impacts of one or more balancers. The first balancer wins a tie. If another balancer
 *   supplies the text, the summary names it: "Seen by lb-2"
 */
export function summaryOf(all: readonly NamedImpact[]): Summary {
  const worst = all.toSorted(worstFirst)[0] as NamedImpact
  const { sinceMs } = worst
  const status = statusOf(worst)
  const title = say`${worst.title}`
  const sum = sumOfBalancers(worst, all)
  const gaps = all.flatMap(({ balancer, gapSinceMs = 0, gapUntilMs = 0 }) =>
    gapUntilMs - gapSinceMs >= NOTABLE_GAP_MS || (gapUntilMs > 0 && balancer === sum.uncounted)
      ? gapText(balancer, { sinceMs: gapSinceMs, untilMs: gapUntilMs })
      : [],
  )
  if (gaps.length > 0) gaps.push(DURING_GAP)
  const uncounted =
    sum.failed + sum.backupCount > 0 ? ifKnown`The count lacks requests of ${sum.uncounted}.` : ''
  const lines = (...parts: string[]) => [...parts, uncounted].filter(Boolean).join(' ')
  if (status !== 'ok') {
    const source = worst === all[0] ? '' : say`Seen by ${worst.balancer}.`
    const statusText = sum.httpStatus === 0 ? '' : `The HTTP status is ${sum.httpStatus}.`
    const detail = lines(source, say`${worst.detail}`, isFailing(worst.impact) ? statusText : '')
    return { status, title: `${title}.`, impact: usersText(sum), detail, sinceMs }
  }
  const past = title && `Earlier, ${inSentence(title)}.`
  if (!worst.didUsersNotice) {
    const unseen = ifKnown`Nothing ${title ? 'was' : 'is'} known of the users of ${worst.unseen}.`
    const isWell = sum.evidence === 'answers' && (title !== '' || unseen === '')
    const impact = isWell ? '' : sum.evidence === 'answers' ? unseen : UNAFFECTED[sum.evidence]
    const earlier = past && (unseen || (gaps.length > 0 ? '' : 'No request failed.'))
    const detail = lines(past, earlier, ...gaps)
    return { status, title: isWell ? ALL_IS_WELL : NO_TROUBLE, impact, detail, sinceMs }
  }
  const isOver = !sum.hasFailedLast && sum.evidence !== 'stall'
  const impact = isOver
    ? 'It is over.'
    : sum.hasFailedLast
      ? 'None was answered since.'
      : UNAFFECTED.stall
  const tally = tallyText(sum, true)
  const more = [say`${worst.detail}`, ...gaps]
  if (tally !== '') return { status, title: `${tally}.`, impact, detail: lines(past, ...more), sinceMs }
  // HAProxy cannot count some impacts, such as those of a missing certificate.
  const detail = lines('Users may have been affected.', ...more)
  return { status, title: title ? `${title}.` : NO_TROUBLE, impact, detail, sinceMs }
}

/** Returns the summary for a time in which the agent did not run. */
export function summaryOfGap(node: string, gap: Gap): Summary {
  const title = `Not known: ${inSentence(gapText(node, gap))}`
  return { status: 'unknown', title, impact: '', detail: DURING_GAP, sinceMs: gap.sinceMs }
}

function gapText(node: string, { sinceMs, untilMs }: Gap): string {
  const [since = '', until = ''] = [sinceMs, untilMs].map(ms => utc(new Date(ms).toISOString()))
  const isSameDay = since.slice(0, 10) === until.slice(0, 10)
  const [from, to] = isSameDay ? [since.slice(11, 19), until.slice(11)] : [since, until]
  return say`The agent of ${node} did not run from about ${from} to ${to}.`
}

function worstFirst(a: BalancerImpact, b: BalancerImpact): number {
  const byNotice = Number(b.didUsersNotice) - Number(a.didUsersNotice)
  const laterMs = a.impact === 'none' ? (b.untilMs ?? 0) - (a.untilMs ?? 0) : 0
  return byImpact(a, b) || byNotice || (Math.abs(laterMs) > APART_MS ? laterMs : 0)
}

type Sum = ReturnType<typeof sumOfBalancers>

function sumOfBalancers(worst: NamedImpact, all: readonly NamedImpact[]) {
  const meets = (sinceMs = 0, untilMs = Number.POSITIVE_INFINITY) =>
    untilMs + APART_MS >= (worst.sinceMs ?? 0) && sinceMs - APART_MS <= (worst.untilMs ?? sinceMs)
  const isSame = ({ didUsersNotice, pool, sinceMs, untilMs }: NamedImpact) =>
    didUsersNotice &&
    (pool === worst.pool || pool === '' || worst.pool === '') &&
    meets(sinceMs, untilMs)
  const hurt = worst.didUsersNotice ? all.filter(other => other === worst || isSame(other)) : []
  // A new agent has lost the counts of the previous one, too.
  const withGap = all.find(({ gapUntilMs }) => gapUntilMs !== undefined && meets(0, gapUntilMs))
  const failing = hurt.filter(({ failed }) => failed > 0)
  const down = hurt.find(({ downSeconds }) => downSeconds > 0)
  return {
    ...worst,
    evidence: EVIDENCE.find(kind => all.some(({ evidence }) => evidence === kind)) ?? 'nothing',
    /** The balancer to name in "No request gets through". Empty if there is only one balancer. */
    through: all.length > 1 || worst.unseen !== '' ? (down ?? worst).balancer : '',
    uncounted:
      hurt.length === 0 ? '' : (hurt.find(({ unseen }) => unseen)?.unseen ?? withGap?.balancer ?? ''),
    failed: sumOf(hurt, 'failed'),
    failedSeconds: Math.max(0, ...hurt.map(({ failedSeconds }) => failedSeconds)),
    httpStatus: failing.every(({ httpStatus }) => httpStatus === worst.httpStatus)
      ? worst.httpStatus
      : 0,
    waitedSeconds: Math.max(0, ...hurt.map(({ waitedSeconds }) => waitedSeconds)),
    downSeconds: down?.downSeconds ?? 0,
    backupCount: sumOf(hurt, 'backupCount'),
    backup: worst.backup || (hurt.find(({ backup }) => backup)?.backup ?? ''),
    hasFailedLast: failing.length > 0 && failing.every(({ hasFailedLast }) => hasFailedLast),
  }
}

function usersText(sum: Sum): string {
  const { impact, backup, unseen, evidence } = sum
  if (IMPACTS[impact].isOutage) return say`No request gets through${ifKnown` ${sum.through}`}.`
  if (impact === 'backup')
    return say`Visitors${ifKnown` of ${sum.pool}`} get the backup server ${backup}.`
  if (impact === 'idle')
    return (
      ifKnown`The next request goes to the backup server ${backup}.` ||
      'The next request will wait or fail.'
    )
  if (impact === 'no-site')
    return say`Visitors cannot reach that site${ifKnown` through ${sum.through}`}.`
  const now = IMPACTS[impact].sentence
  if (now !== undefined) return sum.failed === 0 ? now : `${now} ${failedText(sum)}.`
  if (isFailing(impact)) return `${sum.failed === 0 ? 'Requests fail' : failedText(sum)}.`
  if (impact === 'unsure') return say`Nothing is known of the users of ${unseen}.`
  const tally = tallyText(sum, false)
  if (tally !== '' && evidence !== 'stall')
    return `${tally}, ${sum.hasFailedLast ? 'and none was answered since' : 'but that is over'}.`
  return impact === 'slow' ? 'No request fails, but some are slow.' : UNAFFECTED[evidence]
}

function failedText({ failed, pool, uncounted }: Sum): string {
  return say`${uncounted === '' ? '' : 'At least '}${formatCount(failed, 'request')}${ifKnown` for ${pool}`} failed`
}

/** Returns for example `Users waited for 4 s`. Empty if nothing was counted. */
function tallyText(sum: Sum, isLong: boolean): string {
  const { failed, failedSeconds, httpStatus, waitedSeconds, downSeconds, backupCount, backup } = sum
  const seconds = (count: number) => formatAge(count * 1_000)
  const time = isLong && failedSeconds > 1 ? ` in ${seconds(failedSeconds + 1)}` : ''
  const atLeast = sum.uncounted === '' ? '' : 'at least '
  const parts = [
    downSeconds > 0 &&
      say`No request got through${ifKnown` ${sum.through}`} for ${seconds(downSeconds)}`,
    // A wait for a server can be the short end of a long failure.
    waitedSeconds > failedSeconds / 2 && `Users waited for ${atLeast}${seconds(waitedSeconds)}`,
    backupCount > 0 &&
      say`The backup server ${backup} got ${atLeast}${formatCount(backupCount, 'request')}`,
  ]
  const first = parts.find(Boolean)
  if (failed === 0) return first || ''
  const failures = failedText(sum)
  if (first) return `${first}, and ${failures.replace(/^At/, 'at')}`
  return `${failures}${time}${isLong && httpStatus > 0 ? `, with status ${httpStatus}` : ''}`
}
