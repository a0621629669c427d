/**
 * Adjusts the alerts that are caused by a *host condition*, which is a host's announcement that it is
 * restarting or overloaded. Such alerts must not tell the operator to repair anything. Alerts about
 * failed requests keep their severity, because users notice those failures whatever the cause.
 */
import { isFault, say } from '../../../base/tools/index.ts'
import type { Alert } from '../../../cluster/api/index.ts'
import type { ConditionFacts, Facts } from './facts.ts'

/**
 * The value of the `reason` label on an alert that was downgraded to `info` because a host condition
 * explains it. The underlying fault still exists.
 */
export const HOST_CONDITION_REASON = 'host-condition'
/** How long a host that has shut down may take to boot again. */
export const BOOT_MS_MAX = 180_000
/** How long an overloaded host may be unreachable by gossip before it is treated as having failed. */
const OVERLOAD_GRACE_MS = 60_000

/** The codes of alerts that report a failed host. */
const HOST_LOSS_CODES = [
  'host-failed',
  'data-host-silent',
  'failover-withheld',
  'partitioned',
  'no-balancer',
]
/** The codes of alerts that report a slow or unresponsive agent. */
const UNRESPONSIVE_AGENT_CODES = [
  'agent-silent',
  'alone',
  'cannot-ask',
  'flapping',
  'haproxy-down',
  'queries-unanswered',
  'stop-waits',
  'vip-blocked',
  'vip-port-closed',
]
/**
 * The codes of alerts that a host's restart can cause. They can also appear on an application's other
 * hosts while its database is unavailable.
 */
const SERVICE_FAULT_CODES = [
  'check-fails',
  'containers-unseen',
  'crashed',
  'exited',
  'no-route',
  'not-ready',
  'outlier',
  'too-few-replicas',
  'too-few-servers',
]
const TRAFFIC_CODES = ['balancers-down', 'pool-empty', 'pool-silent', 'requests-fail', 'site-down']

/**
 * Adjusts an alert if a host's restart or overload explains it. The advice then names that cause, and
 * the severity drops to `info` unless the alert is critical or about traffic.
 * @param host the member that the alert is about. This is the local node if the alert doesn't name
 *   another member.
 */
export function withHostConditions<T extends Alert>(alert: T, host: string, facts: Facts): T {
  const { conditions = [] } = facts.cluster
  const cause =
    isFault(alert) && conditions.find(each => conditionExplainsAlert(each, alert, host, facts))
  if (!cause) return alert
  const advice =
    cause.condition === 'overloaded'
      ? say`${cause.name} is overloaded, which probably explains this`
      : say`${cause.name} is restarting, which probably explains this. Wait a few minutes`
  if (TRAFFIC_CODES.includes(alert.code) || alert.severity === 'critical')
    return { ...alert, next: { advice } }
  return {
    ...alert,
    severity: 'info',
    labels: { ...alert.labels, reason: HOST_CONDITION_REASON },
    next: { advice },
  }
}

/** Returns true while a host condition is recent enough to explain other alerts. */
export function isConditionCurrent({ condition, status, goneMs }: ConditionFacts): boolean {
  if (status === 'left') return condition === 'stopping' && goneMs < BOOT_MS_MAX
  return status !== 'failed' || (condition === 'overloaded' && goneMs < OVERLOAD_GRACE_MS)
}

function conditionExplainsAlert(
  cause: ConditionFacts,
  alert: Alert,
  host: string,
  facts: Facts,
): boolean {
  const { code, labels, severity } = alert
  if (!isConditionCurrent(cause)) return false
  const isRestart = cause.condition !== 'overloaded'
  const isOfApplication = labels.applications.some(name => cause.applications.includes(name))
  if (TRAFFIC_CODES.includes(code))
    return isRestart && (isOfApplication || labels.applications.length === 0)
  if (SERVICE_FAULT_CODES.includes(code)) return isRestart && (host === cause.name || isOfApplication)
  if (severity === 'critical') return false
  // A slow response can be caused by either end of the connection, so the restarting or overloaded host
  // (`cause`) may be this node or the host that the alert is about. If the alert is about this node
  // itself, any host may be the cause.
  const isInvolved = [cause.name, facts.node].includes(host) || cause.name === facts.node
  if (UNRESPONSIVE_AGENT_CODES.includes(code)) return isInvolved
  if (!HOST_LOSS_CODES.includes(code) || !isInvolved) return false
  if (!isRestart && code === 'host-failed' && isConfirmedByBalancer(host, facts)) return false
  // A restart or an overload only explains recent failures. Otherwise, it could hide the alert about
  // another host that has failed permanently.
  const failed = facts.members.filter(
    ({ name, status }) => status === 'failed' && (host === facts.node || name === host),
  )
  const areRecent = failed.every(({ statusAgeMs = 0 }) => statusAgeMs < OVERLOAD_GRACE_MS)
  return areRecent && (isRestart || failed.length > 0)
}

/**
 * Returns true if more than the agent's silence shows that a host has failed. Overload explains missed
 * gossip, but a load balancer keeps a silent member's servers in rotation while they respond, and then
 * raises `agent-silent`. So `host-failed` for a member with servers means that a server is gone too.
 */
function isConfirmedByBalancer(host: string, { balancer, members }: Facts): boolean {
  const hasServers = members.some(({ name, endpoints }) => name === host && endpoints.length > 0)
  return balancer !== undefined && hasServers
}
