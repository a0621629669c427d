/**
 * Types for defining alerts, modeled on Prometheus's alerting rules. Each alert type is defined by the
 * module that detects the fault, and `diagnostics` collects all the types into one list.
 */

/**
 * The alert severities, from lowest to highest.
 * - `info`: worth knowing, or caused on purpose by an operator. The status stays `ok`.
 * - `warning`: somebody should act. The status is `degraded`, `muster doctor` fails, and `notify` runs.
 * - `critical`: like `warning`, except that the status is `outage`.
 */
export const SEVERITIES = ['info', 'warning', 'critical'] as const
export type Severity = (typeof SEVERITIES)[number]

/**
 * The kind of thing that an alert is about. `host` is the node that raises the alert. `member` is
 * another node, as the raising node sees it.
 */
export type Topic = 'host' | 'member' | 'service' | 'container' | 'server' | 'pool' | 'replicas'

/**
 * Defines one type of alert. `Fields` holds the values that are inserted into the alert's messages. The
 * messages don't end with a period.
 */
export interface AlertType<Fields> {
  /**
   * The alert's code, which defaults to this type's key in its `AlertTypes` table. Set it only if
   * several alert types share one code. Each type's key then becomes the alert's `reason` label.
   */
  readonly code?: string
  readonly topic: Topic
  readonly severity: ByFields<Severity, Fields>
  /**
   * How long the condition must hold before the alert fires, like `for` in Prometheus. By default, the
   * alert fires immediately.
   */
  readonly forMs?: number
  /**
   * Returns the name of the thing that the alert is about, in the form that `muster why` accepts.
   * Defaults to the node's name.
   */
  readonly subject?: (fields: Fields) => string | undefined
  /**
   * A short headline that names the subject, such as `web-2 does not answer`. It must not quote a log.
   */
  readonly summary: ByFields<string, Fields>
  /** Describes what was observed, without giving advice or claiming any effect on users. */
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

/**
 * Either a constant that applies to all alerts of a type, or a function that computes the value from an
 * alert's fields.
 */
export type ByFields<T, Fields> = T | ((fields: Fields) => T)

/**
 * What the operator should do next: advice, optionally with a command. If the command contains a
 * field's value, build it with `shell`.
 */
export type NextStep = string | readonly [advice: string, command: string]

/** The `forMs` for conditions that also occur briefly during every normal start or stop. */
export const NORMAL_START_MS = 10_000

/** The properties that all alerts about a full or read-only disk have in common. */
export const UNWRITABLE_DISK = {
  code: 'disk-full',
  topic: 'host',
  severity: 'warning',
  summary: ({ node }: { readonly node: string }) => `The disk on ${node} is full or read-only`,
  next: ['Free some space', 'df -h'],
} as const

/** The properties that all alerts about a pool have in common. */
export const POOL_ALERT = {
  topic: 'pool',
  subject: ({ pool }: { readonly pool: string }) => pool,
} as const

/** Returns true if the alert's severity is `warning` or `critical`. */
export function isFault({ severity }: { readonly severity: Severity }): boolean {
  return severity !== 'info'
}

/** Compares two alerts so that the more severe one sorts first. */
export function bySeverity(
  a: { readonly severity: Severity },
  b: { readonly severity: Severity },
): number {
  return SEVERITIES.indexOf(b.severity) - SEVERITIES.indexOf(a.severity)
}

/** Builds an alert's description and next step from its type and its field values. */
export function renderAlertTexts<Fields>(
  type: Pick<AlertType<Fields>, 'description' | 'next'>,
  fields: Fields,
) {
  const next = evaluateForFields(type.next, fields)
  return {
    description: evaluateForFields(type.description, fields),
    next: typeof next === 'string' ? { advice: next } : { advice: next[0], command: next[1] },
  }
}

export function evaluateForFields<T extends NextStep, Fields>(
  column: ByFields<T, Fields>,
  fields: Fields,
): T {
  return typeof column === 'function' ? column(fields) : column
}

interface ShownStep {
  readonly advice: string
  readonly command?: string | undefined
}

/**
 * Formats an alert as one line. The suggested command comes last, with no punctuation after it, so that
 * people can copy it.
 */
export function alertText(alert: { readonly description: string; readonly next: ShownStep }): string {
  const line = `${alert.description}. ${nextStepText(alert.next)}`
  // If the description and the next step are both quoted from the same agent, merge
  // `«A» (says web-1). «B» (says web-1)` into `«A. B» (says web-1)`.
  return line.replace(/^(«[^«»]*)» (\(says \S+\))\. «([^«»]*» \2)$/, '$1. $3')
}

export function nextStepText({ advice, command }: ShownStep): string {
  return command === undefined ? advice : `${advice}: ${command}`
}
