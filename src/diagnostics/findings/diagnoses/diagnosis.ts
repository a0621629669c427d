/** The columns of a row in the table of diagnoses, and the parts that many rows share. */
import type { WhySeverity } from '../../../api/index.ts'
import { age, ifKnown, MISSING, say, toSentence } from '../../../messages/index.ts'
import { type Case, poolsOf, poolText, titleOf } from '../cases.ts'
import type { Effect } from '../effects.ts'

/** All that Muster knows and says about one code. Only `severity` and `sentence` are required. */
export interface Diagnosis {
  /** `wished`: an operator wanted this state, or it does no harm. Only `wrong` gets into a headline. */
  readonly severity: OrByCase<WhySeverity>
  /** The sentence of `muster why`, `doctor` and `status`. */
  readonly sentence: (about: Case) => string
  /** A few words for the dashboard. Default: `has a problem`. */
  readonly headline?: OrByCase<Headline>
  /** The line below the headline: only facts, no advice, and no full stop. Default: `sentence`. */
  readonly cause?: (about: Case) => string | undefined
  /** The next step. Default: `muster why` or `muster doctor`. */
  readonly advice?: (about: Case) => Advice | undefined
  /** The effect on users that the finding proves without any request. Default: none; the requests decide. */
  readonly effect?: OrByCase<Effect | undefined>
  /** The words in the balancer's box on the dashboard, for a trouble of the balancer itself. */
  readonly balancerNote?: string
  /** A lower number comes first in a headline, because it explains the others or hurts users. Default: last. */
  readonly priority?: number

  /** A recent event. It is notable although its severity is `ok`. */
  readonly isEvent?: true
  /** `status` shows it and `doctor` fails, although its severity is not `wrong`. */
  readonly isWarning?: true
  /** `status` shows it, but `doctor` does not fail. */
  readonly isNotice?: true
  /** Only a question about its own subject shows it, not a question about the node. */
  readonly isDetail?: true
  /** Other findings say the same, so the dashboard leaves it out. */
  readonly isRepetition?: true
  /** It names no cause. Most such findings are also part of each normal start. */
  readonly isVague?: true
  /** This node cannot see its servers. The headline names the node, and other findings may not be real. */
  readonly isBlinding?: true
  /** It holds even beside a finding that `isBlinding`. */
  readonly isCertain?: true
}

/** A column that has the same value for all cases, or a function of the case. */
export type OrByCase<T> = T | ((about: Case) => T)

/** The words around the names in a headline, such as `Pools` web and api `have errors`. */
export interface Headline {
  readonly prefix?: Words
  readonly present: Words
  readonly past: Words
  /** The words beside a server on the dashboard. Default: `present`. */
  readonly note?: string
}

/** A pair if the words depend on the number of names. */
export type Words = string | readonly [singular: string, plural: string]

/** Make `command` with `shell` if it has a field. */
export type Advice = readonly [text: string, command?: string]

export const DOCTOR = 'muster doctor'
const SHELL_WORD = /^\w[\w@:./-]*$/

/**
 * A tag for commands. People copy them, and names can come from strangers.
 * @returns `muster doctor` if a word is missing, or not safe for a shell
 */
export function shell(
  parts: TemplateStringsArray,
  ...words: readonly (string | number | undefined)[]
): string {
  const isSafe = words.every(word => word !== undefined && SHELL_WORD.test(String(word)))
  return isSafe ? say(parts, ...words) : DOCTOR
}

/** Returns the command that shows all about the case. */
export function whyCommand({ name, facts }: Case): string {
  return shell`muster why ${titleOf(facts, name)}`
}

/** Makes the headline for a state, such as `frozen`. */
export function is(state: string): Headline {
  return { present: [`is ${state}`, `are ${state}`], past: [`was ${state}`, `were ${state}`] }
}

/** Makes the headline for something that the subject has, such as `errors`. */
export function has(what: string): Headline {
  return { present: [`has ${what}`, `have ${what}`], past: `had ${what}` }
}

export const NO_ANSWER: Headline = {
  present: ['does not answer', 'do not answer'],
  past: 'did not answer',
}

/** The sentence of a row whose rule looks for a warning. `messages/sentences.ts` has the words. */
export function warningSentence({ warning, facts }: Case): string {
  return warning === undefined ? MISSING : toSentence(withTitle(warning, facts))
}

/** The sentence of a row whose rule looks for a detection of a pool. */
export function detectionSentence({ detection, facts }: Case): string {
  return detection === undefined ? MISSING : toSentence(withTitle(detection, facts))
}

function withTitle<T extends object>(message: T, facts: Case['facts']): T {
  const hasPool = 'pool' in message && typeof message.pool === 'string'
  return hasPool ? { ...message, pool: titleOf(facts, message.pool as string) } : message
}

/** Returns the start of most sentences, such as `web-2 has been out of pool web for 42 s`. */
export function nameAndTraffic(about: Case): string {
  return say`${about.name}${ifKnown` on ${about.site?.container.host}`}${ifKnown` ${trafficState(about)}`}`
}

/** Returns for example `takes traffic in pool web`. Undefined if that is not known. */
export function trafficState(about: Case): string | undefined {
  const { facts, server, service } = about
  if (server === undefined) {
    const [pool] = poolsOf(about)
    // A running service may be in the pool on another balancer, so do not say that it is not.
    const mayServe = service?.state === 'ready' || service?.state === 'stopping'
    return pool === undefined || mayServe ? undefined : `is not in ${poolText(facts, pool)}`
  }
  const pool = `${poolText(facts, server.pool)}${server.balancer === facts.node ? '' : ` on ${server.balancer}`}`
  if (server.state === 'ready')
    return server.why === 'backup-line' ? `is a backup in ${pool}` : `takes traffic in ${pool}`
  if (server.state === 'entering') return `is not in ${pool} yet`
  if (server.state === 'drain') return `takes no new clients in ${pool}`
  if (server.statusAgeMs === undefined) return `is out of ${pool}`
  return `has been out of ${pool} for ${age(server.statusAgeMs)}`
}

/** Returns for example `3 m ago`. @param time in ISO 8601 */
export function ago({ facts }: Case, time: string | undefined): string | undefined {
  return ifKnown`${age(facts.nowMs - Date.parse(time ?? ''))} ago` || undefined
}
