/**
 * Describes an alert. The module that raises an alert owns its type; `diagnostics` makes one list of all
 * alerts.
 */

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

/**
 * The kind of thing that an alert is about. `host` is the node that raises the alert. `member` is
 * another node, as the raising node sees it.
 */
export type Topic = 'host' | 'member' | 'service' | 'container' | 'server' | 'pool' | 'replicas'

/**
 * An impact on users that follows from an alert alone, without measuring requests.
 * `diagnostics/alerts/impacts.ts` explains each value.
 */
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

/** Defines one alert code: its level and all its texts. `Fields` are the values that the texts need. */
export interface AlertType<Fields> {
  readonly topic: Topic
  readonly level: ByFields<Level, Fields>
  /**
   * Returns the name of the alert's subject, as the argument for `muster why`. Default: the node's name.
   */
  readonly subject?: (fields: Fields) => string | undefined
  /** Returns the subject's name for titles, if people know it by another name than `subject`. */
  readonly name?: (fields: Fields) => string
  /** The sentence that `muster why`, `muster doctor` and `muster status` print for the alert. */
  readonly sentence: ByFields<string, Fields>
  /** A few words for the summary. Default: `has a problem`. */
  readonly title?: ByFields<Title, Fields>
  /** The line below the summary: only facts, no advice, and no full stop. Default: `sentence`. */
  readonly cause?: (fields: Fields) => string | undefined
  /** The next step. Default: `muster why` or `muster doctor`. */
  readonly advice?: (fields: Fields) => Advice | undefined
  /**
   * The impact on users that the alert proves. Default: none, so the measured requests decide the
   * impact.
   */
  readonly impact?: ByFields<ProvenImpact | undefined, Fields>
  /** The label in the balancer's box on the dashboard. Only for an alert about the balancer itself. */
  readonly balancerNote?: string
  /**
   * True if the alert shows only a symptom, such as an empty pool, and does not name the cause. Most
   * such alerts also appear briefly during a normal start.
   */
  readonly isSymptom?: true
}

/**
 * A table with an `AlertType` for each alert code. Its functions receive the fields of that code, and
 * the name of the node that raises the alert.
 */
export type AlertTypes<Alert extends { readonly code: string }> = {
  readonly [Code in Alert['code']]: AlertType<Alert & { readonly code: Code; readonly node: string }>
}

/** A value that is the same for all alerts of a code, or a function of their fields. */
export type ByFields<T, Fields> = T | ((fields: Fields) => T)

/**
 * The text before and after the subjects' names in a summary. In "Pools web and api have errors",
 * `prefix` is "Pools" and `present` is "have errors".
 */
export interface Title {
  readonly prefix?: Words
  readonly present: Words
  readonly past: Words
  /** The words beside a server on the dashboard. Default: `present`. */
  readonly note?: string
}

/** A text, or its singular and plural forms if it depends on the number of names. */
export type Words = string | readonly [singular: string, plural: string]

/**
 * A next step for the operator: a text, and an optional command. If the command contains a field of the
 * alert, build it with `shell`.
 */
export type Advice = readonly [text: string, command?: string]

export const DOCTOR = 'muster doctor'

export const NO_RESPONSE: Title = {
  present: ['does not answer', 'do not answer'],
  past: 'did not answer',
}

/** The properties shared by all alerts about a full or read-only disk. */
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

/** Makes a title of the form "has …", for example "has errors". */
export function has(what: string): Title {
  return { present: [`has ${what}`, `have ${what}`], past: `had ${what}` }
}

/** Puts `Pool` before the names in a title. */
export function ofPool(title: Title): Title {
  return { ...title, prefix: ['Pool', 'Pools'] }
}
