/**
 * While a host says that it is restarting or overloaded, the alerts that follow from that must not ask for a repair.
 * Failing requests still count as they are, because users notice those whatever the cause.
 */
import { isFault, say } from '../../../base/tools/index.ts'
import type { Alert } from '../../../cluster/api/index.ts'
import type { ConditionFacts, Facts } from './facts.ts'

/** The label `reason` of an alert that is only informational for now. Its fault hasn't ended. */
export const EXPLAINED = 'host-condition'
/** A host that has shut down has this long to boot. */
export const BOOT_MS_MAX = 180_000
/** An overloaded host can miss gossip for this long. After that, it has failed. */
const BLIP_MS_MAX = 60_000

/** These say that a host has failed. */
const LOSS = ['host-failed', 'data-host-silent', 'failover-withheld', 'partitioned', 'no-balancer']
/** These say that an agent is slow or silent. */
const SILENCE = [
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
/** A restart causes these, also on the other hosts of an application whose database is away. */
const SERVICES = [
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
const TRAFFIC = ['balancers-down', 'pool-empty', 'pool-silent', 'requests-fail', 'site-down']

/** @param host the member that the alert is about, if that is known. It may be this node, for an alert about unnamed others */
export function withHostConditions<T extends Alert>(alert: T, host: string, facts: Facts): T {
  const { conditions = [] } = facts.cluster
  const cause = isFault(alert) && conditions.find(each => explains(each, alert, host, facts))
  if (!cause) return alert
  const advice =
    cause.condition === 'overloaded'
      ? say`${cause.name} is overloaded, which probably explains this`
      : say`${cause.name} is restarting, which probably explains this. Wait a few minutes`
  if (TRAFFIC.includes(alert.code) || alert.severity === 'critical')
    return { ...alert, next: { advice } }
  return {
    ...alert,
    severity: 'info',
    labels: { ...alert.labels, reason: EXPLAINED },
    next: { advice },
  }
}

/** True while a condition can explain other alerts. */
export function isCurrent({ condition, status, goneMs }: ConditionFacts): boolean {
  if (status === 'left') return condition === 'stopping' && goneMs < BOOT_MS_MAX
  return status !== 'failed' || (condition === 'overloaded' && goneMs < BLIP_MS_MAX)
}

function explains(cause: ConditionFacts, alert: Alert, host: string, facts: Facts): boolean {
  const { code, labels, severity } = alert
  if (!isCurrent(cause)) return false
  const isRestart = cause.condition !== 'overloaded'
  const isOfApplication = labels.applications.some(name => cause.applications.includes(name))
  if (TRAFFIC.includes(code)) return isRestart && (isOfApplication || labels.applications.length === 0)
  if (SERVICES.includes(code)) return isRestart && (host === cause.name || isOfApplication)
  if (severity === 'critical') return false
  // Either side of a connection can be the slow one.
  const isInvolved = [cause.name, facts.node].includes(host) || cause.name === facts.node
  if (SILENCE.includes(code)) return isInvolved
  if (!LOSS.includes(code) || !isInvolved) return false
  // One host's condition must not hide that another one has failed for good.
  const failed = facts.members.filter(
    ({ name, status }) => status === 'failed' && (host === facts.node || name === host),
  )
  const areRecent = failed.every(({ statusAgeMs = 0 }) => statusAgeMs < BLIP_MS_MAX)
  return areRecent && (isRestart || failed.length > 0)
}
