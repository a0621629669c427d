/** Describes an alert. The module that raises an alert owns its type; `diagnostics` makes one list of all alerts. */
import { say } from './sentences.ts'

/**
 * The levels of alerts, the lowest first. Each view shows one level and all above it:
 * - `ok`: a good state. Only `muster why NAME` shows it.
 * - `info`: a recent event, such as a restart. `muster why` shows it.
 * - `intended`: an operator wanted this state. `muster doctor` shows it.
 * - `notice`: worth knowing. `muster status` shows it.
 * - `warning`: somebody should act. `muster doctor` fails.
 * - `error`: somebody must act. The status is `degraded` at best, and `notify` runs.
 */
export const LEVELS = ['ok', 'info', 'intended', 'notice', 'warning', 'error'] as const
export type Level = (typeof LEVELS)[number]

/** The kind of an alert's subject. `host`: the node that raises the alert. `member`: other nodes, as it sees them. */
export type Topic = 'host' | 'member' | 'service' | 'container' | 'server' | 'pool' | 'replicas'

/** An impact on users that an alert proves without any request. `diagnostics/alerts/impacts.ts` explains each. */
export type ProvenImpact =
  | 'down'
  | 'cut-off'
  | 'none-active'
  | 'two-active'
  | 'waiting'
  | 'expired'
  | 'queue'
  | 'no-certificate'
  | 'silent'
  | 'idle'
  | 'unsure'
  | 'slow'
  | 'no-site'

/** All that Muster knows and says about one code. `Fields` are the facts that its words need. */
export interface AlertType<Fields> {
  readonly topic: Topic
  readonly level: ByFields<Level, Fields>
  /** The name that `muster why` takes. Default: the node. */
  readonly subject?: (fields: Fields) => string | undefined
  /** The subject in a title, if people know it by another name. */
  readonly name?: (fields: Fields) => string
  /** The sentence of `muster why`, `doctor` and `status`. */
  readonly sentence: ByFields<string, Fields>
  /** A few words for the summary. Default: `has a problem`. */
  readonly title?: ByFields<Title, Fields>
  /** The line below the summary: only facts, no advice, and no full stop. Default: `sentence`. */
  readonly cause?: (fields: Fields) => string | undefined
  /** The next step. Default: `muster why` or `muster doctor`. */
  readonly advice?: (fields: Fields) => Advice | undefined
  /** Default: none. Then the requests decide. */
  readonly impact?: ByFields<ProvenImpact | undefined, Fields>
  /** The words in the balancer's box on the dashboard, for an alert about the balancer itself. */
  readonly balancerNote?: string
  /** True if the alert names no cause. Most symptoms are also part of each normal start. */
  readonly isSymptom?: true
}

/** Has a type for each code. Each type gets the fields of its own code, and the name of the node that raises it. */
export type AlertTypes<Alert extends { readonly code: string }> = {
  readonly [Code in Alert['code']]: AlertType<Alert & { readonly code: Code; readonly node: string }>
}

/** A value that is the same for all alerts of a code, or a function of their fields. */
export type ByFields<T, Fields> = T | ((fields: Fields) => T)

/** The words around the names in a summary, such as `Pools` web and api `have errors`. */
export interface Title {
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

export const NO_ANSWER: Title = {
  present: ['does not answer', 'do not answer'],
  past: 'did not answer',
}

/** The shared part of all alerts about a disk that takes no files. */
export const UNWRITABLE_DISK = {
  topic: 'host',
  level: 'error',
  title: { prefix: 'The disk of', present: 'is full or read-only', past: 'was full or read-only' },
  balancerNote: 'cannot write',
} as const

/** The shared part of all alerts about one pool. */
export const OF_POOL = {
  topic: 'pool',
  subject: ({ pool }: { readonly pool: string }) => pool,
} as const

/** True if an alert has this level, or a higher one. */
export function isAtLeast(min: Level, { level }: { readonly level: Level }): boolean {
  return LEVELS.indexOf(level) >= LEVELS.indexOf(min)
}

/** Makes the title for a state, such as `frozen`. */
export function is(state: string): Title {
  return { present: [`is ${state}`, `are ${state}`], past: [`was ${state}`, `were ${state}`] }
}

/** Makes the title for something that the subject has, such as `errors`. */
export function has(what: string): Title {
  return { present: [`has ${what}`, `have ${what}`], past: `had ${what}` }
}

/** Puts `Pool` before the names in a title. */
export function ofPool(title: Title): Title {
  return { ...title, prefix: ['Pool', 'Pools'] }
}

/**
 * A tag for commands. People copy them, and names can come from untrusted peers.
 * @returns `muster doctor` if a word is missing, or not safe for a shell
 */
export function shell(
  parts: TemplateStringsArray,
  ...words: readonly (string | number | undefined)[]
): string {
  const isSafe = words.every(word => word !== undefined && SHELL_WORD.test(String(word)))
  return isSafe ? say(parts, ...words) : DOCTOR
}
