/**
 * Defines `Alert`. Has the functions that make an alert, and that get its texts from its `AlertType`.
 */
import type { ReportStep } from '../../../cluster/api/index.ts'
import {
  type AlertType,
  type ByFields,
  DOCTOR,
  has,
  ifKnown,
  type Level,
  type ProvenImpact,
  type Title,
} from '../../../base/tools/index.ts'
import { applicationOf, deployNumberIn } from '../../../cluster/tags/index.ts'
import { type Case, hostOf, isWithinStartTime, type Named, poolsOf, titleOf } from './cases.ts'
import type { Facts, RaisedAlert, ReportedAlert } from './facts.ts'
import { isStartingContainer } from './types/containers.ts'
import { whyCommand } from './types/parts.ts'
import { ALERT_TYPES, type Code, type FieldsOf, type FoundCode } from './types/table.ts'

/** A condition that is currently true for a server, a service, a pool or a node. */
export interface Alert {
  readonly code: Code
  /** The name of the thing that the alert is about, as `muster why` accepts it. */
  readonly subject: string
  readonly level: Level
  /** The values that are put into the alert's texts. Only `type` knows their shape. */
  readonly fields: unknown
  readonly type: AlertType<unknown>
  /**
   * Identifies the alert, and is equal on all hosts. A server keeps the same id when its problem
   * changes, for example when it hangs and then its host fails.
   */
  readonly id: string
  /** The display name of the subject, such as `shop.example.org` for a pool that labels have made. */
  readonly name: string
  /** The pools whose failed or waiting requests this alert can explain. */
  readonly pools: readonly string[]
  /** The facts about the server. Defined only for an alert about a server, its member or its service. */
  readonly about?: Case | undefined
  /** The root cause, if this alert is about a pool. For an empty pool, that can be a server's crash. */
  readonly root?: Alert | undefined
}

/** Makes an alert that a rule has found in the facts. */
export function makeAlert<C extends FoundCode>(
  code: C,
  fields: FieldsOf<C>,
  pools: readonly string[] = [],
): Alert {
  return alertOf(code, fields, (fields as Named).facts, pools)
}

/** Makes an alert about a server, its member or its service. */
export function makeCaseAlert<C extends FoundCode>(code: C, fields: FieldsOf<C>, about: Case): Alert {
  const alert = makeAlert(code, fields, poolsOf(about))
  if (alert.type.topic === 'host') return { about, ...alert }
  const host = hostOf(about)
  return {
    about,
    ...alert,
    name: displayNameOf(alert, about),
    id: `${alert.subject}${ifKnown` on ${host}`}`,
  }
}

/** Makes a full `Alert` from the code and fields that another module of this agent has raised. */
export function fromRaised(raised: RaisedAlert, facts: Facts): Alert {
  const pools = 'pool' in raised && raised.pool !== undefined ? [raised.pool] : []
  return alertOf(raised.code, { node: facts.node, ...raised, facts }, facts, pools)
}

/** Makes a full `Alert` from an error that another agent has reported. */
export function fromReported(reported: ReportedAlert, facts: Facts): Alert {
  return { ...makeAlert('reported', { ...reported, facts, name: reported.subject }), id: reported.id }
}

/**
 * Returns the alert as another agent has reported it. Undefined if this agent has found the alert
 * itself.
 */
export function reportedIn({ code, fields }: Alert): ReportedAlert | undefined {
  return code === 'reported' ? (fields as ReportedAlert) : undefined
}

/**
 * Returns the alert's code for the API and scripts. For an alert that another agent has reported, this
 * is the original code, not `reported`.
 */
export function codeOf(alert: Alert): string {
  return reportedIn(alert)?.code ?? alert.code
}

/** Returns the sentence of `muster why`. */
export function sentenceOf({ type, fields }: Alert): string {
  return valueFor(type.sentence, fields)
}

/** True if the alert only says that a service, replica or container is starting, and is not overdue. */
export function isStarting({ code, about }: Alert): boolean {
  if (about === undefined) return false
  if (code === 'container-out') return isStartingContainer(about)
  return code === 'replica-starting' || (code === 'not-ready' && isWithinStartTime(about))
}

/** Returns the alert's title: the text before and after the subject's name in a summary. */
export function titleFor({ type, fields, name, subject }: Alert): Title {
  const title = valueFor(type.title, fields) ?? has('a problem')
  // A host name needs no word before it.
  return type.topic === 'pool' && name !== subject
    ? { present: title.present, past: title.past }
    : title
}

/** Returns the impact on users. Undefined if the alert alone does not prove that users are affected. */
export function impactOf({ type, fields }: Alert): ProvenImpact | undefined {
  return valueFor(type.impact, fields)
}

/**
 * Returns the cause as one sentence. If possible, the sentence quotes the failed program's own message.
 */
export function causeOf(alert: Alert): string {
  const root = rootOf(alert)
  return `${root.type.cause?.(root.fields) ?? capitalize(sentenceOf(root))}.`
}

/** Returns the advice, and a command that is safe to copy into a shell. */
export function nextStepOf(alert: Alert): ReportStep {
  const { type, fields, about } = rootOf(alert)
  const usualCommand = about === undefined ? DOCTOR : whyCommand(about)
  const [advice, command] = type.advice?.(fields) ?? ['See all that is known.', usualCommand]
  return { advice, command }
}

function alertOf(code: Code, fields: unknown, facts: Facts, pools: readonly string[]): Alert {
  const type = ALERT_TYPES[code] as AlertType<unknown>
  const subject = type.subject?.(fields) ?? facts.node
  const name = type.name?.(fields) ?? titleOf(facts, subject)
  return {
    code,
    subject,
    level: valueFor(type.level, fields),
    fields,
    type,
    id: `${code} ${name}`,
    name,
    pools,
  }
}

/**
 * Returns the name for the title of an alert about a case. A server has the name of its host. For an
 * application, the name also has the pool, because "lb-1 crashed" would blame a host with many services.
 */
function displayNameOf({ name, type }: Alert, about: Case): string {
  if (about.labeled !== undefined) return name
  const host = hostOf(about)
  if (host !== undefined) return `${name} on ${host}`
  const pool = about.server?.pool ?? about.service?.pool
  if (pool === undefined || type.topic === 'member' || about.facts.isAboutService) return name
  const isDeployed = deployNumberIn(about.member?.tags ?? {}, applicationOf(pool)) !== undefined
  return isDeployed ? `${pool} on ${name}` : name
}

/** For an empty pool, returns the alert of its worst server, because that is the cause. */
function rootOf(alert: Alert): Alert {
  return (alert.code === 'pool-empty' && alert.root) || alert
}

/**
 * Capitalizes a sentence that begins with a known common word. A name such as `web-1` keeps its case.
 */
function capitalize(sentence: string): string {
  return sentence.replace(
    /^(the|this|that|an?|pool|container|balancer|somebody|no|all|for|in) /,
    word => word.charAt(0).toUpperCase() + word.slice(1),
  )
}

function valueFor<T extends string | Title | undefined>(
  column: ByFields<T, unknown>,
  fields: unknown,
): T {
  return typeof column === 'function' ? column(fields) : column
}
