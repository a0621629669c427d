/**
 * Describes an alert, as an alerting rule of Prometheus does. The module that sees the fault owns the type;
 * `diagnostics` makes one list of all alerts.
 */

/**
 * The severities of alerts, the lowest first.
 * - `info`: worth knowing, or wanted by an operator. The status stays `ok`.
 * - `warning`: somebody should act. The status is `degraded`, `muster doctor` fails, and `notify` runs.
 * - `critical`: the same, but the status is `outage`.
 */
export const SEVERITIES = ['info', 'warning', 'critical'] as const
export type Severity = (typeof SEVERITIES)[number]

/**
 * The kind of thing that an alert is about. `host` is the node that raises the alert. `member` is
 * another node, as the raising node sees it.
 */
export type Topic = 'host' | 'member' | 'service' | 'container' | 'server' | 'pool' | 'replicas'

/** Defines one alert. `Fields` are the values that its texts need. No text ends with a full stop. */
export interface AlertType<Fields> {
  /** Only if several rows of a table are one alert. The row's key then becomes the label `reason`. */
  readonly code?: string
  readonly topic: Topic
  readonly severity: ByFields<Severity, Fields>
  /** The alert fires only after its condition has held for this long: Prometheus's `for`. Default: at once. */
  readonly forMs?: number
  /** Returns the name of the subject, as the argument for `muster why`. Default: the node's name. */
  readonly subject?: (fields: Fields) => string | undefined
  /** A few words with the subject's name, such as `web-2 does not answer`. They never quote a log. */
  readonly summary: ByFields<string, Fields>
  /** Says what was seen. It has no advice, and no claim about users. */
  readonly description: ByFields<string, Fields>
  readonly next: ByFields<NextStep, Fields>
}

/**
 * A table with an `AlertType` for each code. Its functions receive the fields of that code, and the name
 * of the node that raises the alert.
 */
export type AlertTypes<Alert extends { readonly code: string }> = {
  readonly [Code in Alert['code']]: AlertType<Alert & { readonly code: Code; readonly node: string }>
}

/** A value that is the same for all alerts of a type, or a function of their fields. */
export type ByFields<T, Fields> = T | ((fields: Fields) => T)

/** Advice, or advice with a command. Build the command with `shell` if it contains a field. */
export type NextStep = string | readonly [advice: string, command: string]

/** The `forMs` of a state that each usual start or stop goes through. */
export const USUAL_START_MS = 10_000

/** The shared part of all alerts about a full or read-only disk. */
export const UNWRITABLE_DISK = {
  code: 'disk-full',
  topic: 'host',
  severity: 'warning',
  summary: ({ node }: { readonly node: string }) => `The disk on ${node} is full or read-only`,
  next: ['Free some space', 'df -h'],
} as const

/** The shared part of all alerts about one pool. */
export const OF_POOL = {
  topic: 'pool',
  subject: ({ pool }: { readonly pool: string }) => pool,
} as const

/** True for a warning, and for a critical alert. */
export function isFault({ severity }: { readonly severity: Severity }): boolean {
  return severity !== 'info'
}

/** Sorts the worst alert first. */
export function bySeverity(
  a: { readonly severity: Severity },
  b: { readonly severity: Severity },
): number {
  return SEVERITIES.indexOf(b.severity) - SEVERITIES.indexOf(a.severity)
}

/** Fills in the description and the next step of a type. */
export function textsOf<Fields>(type: Pick<AlertType<Fields>, 'description' | 'next'>, fields: Fields) {
  const next = valueFor(type.next, fields)
  return {
    description: valueFor(type.description, fields),
    next: typeof next === 'string' ? { advice: next } : { advice: next[0], command: next[1] },
  }
}

export function valueFor<T extends NextStep, Fields>(column: ByFields<T, Fields>, fields: Fields): T {
  return typeof column === 'function' ? column(fields) : column
}

interface ShownStep {
  readonly advice: string
  readonly command?: string | undefined
}

/** Returns an alert as one line. People copy its command, so nothing follows that. */
export function alertText(alert: { readonly description: string; readonly next: ShownStep }): string {
  const line = `${alert.description}. ${stepText(alert.next)}`
  return line.replace(/^(«[^«»]*)» (\(says \S+\))\. «([^«»]*» \2)$/, '$1. $3') // one agent's words are one quote
}

export function stepText({ advice, command }: ShownStep): string {
  return command === undefined ? advice : `${advice}: ${command}`
}
