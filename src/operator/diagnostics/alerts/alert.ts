/**
 * Creates an `Alert` from a condition and its `AlertType`, and converts alerts to and from the form
 * that agents exchange.
 */
import type { Alert } from '../../../cluster/api/index.ts'
import {
  type AlertType,
  bySeverity,
  isFault,
  parseHostPort,
  say,
  nextStepText,
  renderAlertTexts,
  type Topic,
  UNWRITABLE_DISK,
  NORMAL_START_MS,
  evaluateForFields,
} from '../../../base/tools/index.ts'
import { getApplicationPrefix, listAnnouncedPools } from '../../../cluster/tags/index.ts'
import type { SharedAlert } from '../responses.ts'
import { type Case, listCasePools } from './cases.ts'
import type { Facts, ServiceFacts } from './facts.ts'
import { HOST_CONDITION_REASON, withHostConditions } from './host-conditions.ts'
import { ALERT_TYPES, type Condition } from './rules/table.ts'

/**
 * An alert whose condition is currently true. It fires once the condition has been true for `forMs`.
 */
export interface ActiveAlert extends Alert {
  readonly forMs?: number | undefined
  /** Undefined if the alert came from another agent. */
  readonly topic?: Topic | undefined
  /** The member that the alert is about, or the member that reported it. */
  readonly host?: string | undefined
}

const MEMBER_ALERTS_MAX = 10

export function makeAlert(condition: Condition, facts: Facts): ActiveAlert {
  const type = ALERT_TYPES[condition.code] as AlertType<unknown>
  const { topic, forMs, code = condition.code } = type
  const fields = { node: facts.node, ...condition, facts }
  const subject = type.subject?.(fields) ?? facts.node
  const about: Case | undefined =
    'facts' in condition && topic !== 'pool' && topic !== 'replicas' ? condition : undefined
  const severity = evaluateForFields(type.severity, fields)
  const pools = listAffectedPools(condition, topic, subject)
  // A disk problem affects every application on the host, because they share the disk.
  const servicesSharingDisk = [UNWRITABLE_DISK.code, 'disk-low'].includes(code)
    ? facts.services.map(({ name }) => name)
    : []
  const names = [...pools, subject, about?.service?.name ?? '', ...servicesSharingDisk]
  const applicationNames =
    'applications' in condition
      ? condition.applications
      : 'application' in condition
        ? [condition.application]
        : names.map(getApplicationPrefix)
  // All faults of a server use the same alert ID, so that the ID stays the same when the fault changes,
  // for example when the server hangs and then its host fails.
  const kind = about !== undefined && isFault({ severity }) ? 'fault' : condition.code
  const host = about?.member?.name ?? about?.service?.node ?? findHost(condition, subject, facts)
  const exited = code === 'crashed' || code === 'exited' ? about?.service : undefined
  const alert: ActiveAlert = {
    id: [
      kind,
      ...(about === undefined ? [subject] : listAlertIdParts(about, topic, subject, pools)),
    ].join(' '),
    code,
    severity,
    labels: {
      subject,
      reason: code === condition.code ? undefined : condition.code,
      server: about && pools[0] !== undefined ? buildServerId(pools[0], about) : undefined,
      pools,
      applications: facts.cluster.applications.filter(name => applicationNames.includes(name)),
    },
    summary: evaluateForFields(type.summary, fields),
    ...renderAlertTexts(type, fields),
    errorLine: exited?.errorLine,
    failure: exited && describeExit(exited),
    worker: topic === 'service' ? toWorker(about?.service, facts) : undefined,
    forMs,
    topic,
    host,
  }
  return withHostConditions(alert, host, facts)
}

function toWorker(service: ServiceFacts | undefined, { cluster }: Facts): Alert['worker'] {
  if (service === undefined || service.pool !== undefined) return undefined
  const { name, node } = service
  const isConfigured = name !== 'haproxy' && !cluster.applications.includes(getApplicationPrefix(name))
  return isConfigured ? { service: name, node } : undefined
}

/** After a restart, `reason` is about the new instance, so it may not explain the exit. */
function describeExit({ state, failure, reason }: ServiceFacts): string | undefined {
  return failure ?? (state === 'ready' || state === 'starting' ? undefined : reason)
}

/** Returns the name of the member that a condition is about. Defaults to the local node. */
function findHost(condition: Condition, subject: string, { node, members, cluster }: Facts): string {
  if ('node' in condition && typeof condition.node === 'string') return condition.node
  const { conditions = [] } = cluster
  if (conditions.length === 0 && subject === node) return node
  const knownHosts = [
    ...conditions,
    ...members.map(({ name, address }) => ({ name, ip: parseHostPort(address, 0)?.host })),
  ]
  const matchesCondition = ({ name, ip }: (typeof knownHosts)[number]) =>
    condition.code === 'data-host-silent' ? ip === condition.ip : name === subject
  return knownHosts.find(matchesCondition)?.name ?? node
}

/**
 * Builds the ID under which the dashboard's report lists this server (`ReportServer.id`), such as
 * `web/web-1:3000`.
 */
export function buildServerId(pool: string, { name, server, service, member, labeled }: Case): string {
  const announced = member?.endpoints.find(endpoint => endpoint.pool === pool)
  const port = parseHostPort(server?.address ?? '', 0)?.port || service?.port || announced?.port
  const owner = labeled === undefined ? (member?.name ?? name) : `${labeled.container.host}/${name}`
  return `${pool}/${owner}${port === undefined ? '' : `:${port}`}`
}

/** Returns the alert without the fields that are internal to this module. */
export function toPublicAlert(active: ActiveAlert): Alert {
  const { forMs: _forMs, topic: _topic, host: _host, ...alert } = active
  return alert
}

/**
 * Returns true if the alert is sent to other hosts. Sharing is needed because `muster doctor` queries
 * only one host when it runs in an application's directory.
 */
export function isSharedWithOtherHosts(alert: Pick<Alert, 'severity' | 'code' | 'labels'>): boolean {
  if (alert.labels.reason === HOST_CONDITION_REASON) return true
  return isFault(alert) || ['metadata-refused', 'connection-refused', 'no-limits'].includes(alert.code)
}

/**
 * Converts an alert to the form that is sent to another agent.
 * @param isRestricted true if that agent isn't allowed to read logs. The description, error line and
 *   failure are then withheld, because they can quote a log.
 */
export function toSharedAlert(alert: ActiveAlert, nowMs: number, isRestricted = false): SharedAlert {
  const { sinceMs, next, errorLine, failure, ...rest } = toPublicAlert(alert)
  return {
    ...rest,
    ...(isRestricted ? { description: alert.summary } : { errorLine, failure }),
    next: nextStepText(next),
    forMs: alert.forMs,
    agoMs: sinceMs === undefined ? undefined : Math.max(0, Math.round(nowMs - sinceMs)),
  }
}

/**
 * Converts an alert that was received from another agent. The alert's advice (`next`) is kept as quoted
 * text, so that another agent can't make this one present a command for the operator to run.
 */
export function fromSharedAlert({ agoMs, next, ...alert }: SharedAlert, nowMs: number): ActiveAlert {
  return {
    ...alert,
    summary: say`${alert.summary}`,
    description: say`${alert.description}`,
    next: { advice: say`${next}` },
    sinceMs: agoMs === undefined ? undefined : Math.max(0, Math.round(nowMs - agoMs)),
  }
}

/**
 * Restricts the alerts from a member that is not a trusted load balancer. Such alerts are warnings at
 * most, and they can't inhibit other alerts.
 */
export function restrictUntrustedAlerts(alerts: readonly ActiveAlert[]): ActiveAlert[] {
  return alerts
    .filter(isSharedWithOtherHosts)
    .sort(bySeverity)
    .slice(0, MEMBER_ALERTS_MAX)
    .map(alert => ({
      ...alert,
      severity: isFault(alert) ? 'warning' : 'info',
      cause: undefined,
      isInhibited: undefined,
      forMs: alert.forMs && Math.min(alert.forMs, NORMAL_START_MS),
    }))
}

/** Returns the pools whose failed requests the alert can explain. */
function listAffectedPools(condition: Condition, topic: Topic, subject: string): string[] {
  if (topic === 'pool') return [subject]
  if (!('facts' in condition)) return 'pool' in condition && condition.pool ? [condition.pool] : []
  const { member }: Case = condition
  if (topic === 'replicas' && 'replicas' in condition) return [condition.replicas.pool ?? []].flat()
  return [
    ...new Set([
      ...listCasePools(condition),
      ...(topic === 'member' ? listAnnouncedPools(member ?? { tags: {} }) : []),
    ]),
  ]
}

/**
 * Returns the parts of an alert's ID that identify which server, service or member the alert is about.
 * A service's port is not included, because it can change with every restart.
 */
function listAlertIdParts(
  about: Case,
  topic: Topic,
  subject: string,
  pools: readonly string[],
): string[] {
  const { server, service, labeled, drain, facts } = about
  if (topic === 'service' && service !== undefined) return [service.name, service.node]
  const pool = drain?.pool ?? (pools.length === 1 ? pools[0] : undefined)
  const balancer = server?.balancer === facts.node ? undefined : server?.balancer
  return [subject, labeled?.container.host, pool, balancer].flatMap(name => name ?? [])
}
