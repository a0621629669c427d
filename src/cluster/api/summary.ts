/**
 * Pure functions that derive the overall status and its headline from alerts and request counts. The
 * agent, the CLI and the dashboard all use them.
 */
import { alertText, bySeverity, isFault, type Severity } from '../../base/tools/alert-type.ts'
import { formatCount, formatNumber, quoteLine, unquoteAgentMessages } from '../../base/tools/format.ts'
import { ifKnown, say } from '../../base/tools/sentences.ts'
import type {
  Alert,
  HealthReport,
  RecentCounts,
  Status,
  Summary,
  SummaryCount,
  WhyReport,
} from './responses/index.ts'

/** What a summary is limited to: an application, or a pool that doesn't belong to an application. */
export interface SummaryScope {
  readonly name: string
  readonly pools: readonly string[]
  readonly application?: string | undefined
}

type SummaryInput = Pick<HealthReport, 'alerts' | 'pools' | 'routes'> &
  Partial<Pick<HealthReport, 'balancers'>> & {
    readonly status?: Status | undefined
    readonly recent: RecentCounts | undefined
  }

const STATUSES = { info: 'ok', warning: 'degraded', critical: 'outage' } as const
const REQUEST_PATH_ALERT_CODES = /^(vip-|failover-|haproxy-down|partitioned|connections-full)/
const LOST_HOST_ALERT_CODES = ['host-failed', 'agent-silent']

/** Returns the summary of the whole cluster, or of one application or pool. */
export function summarizeReport(report: SummaryInput, scope?: SummaryScope): Summary {
  if (report.status === 'unknown') return unknownSummary("This load balancer's agent was not running.")
  const alerts = scope === undefined ? report.alerts : filterAlertsByScope(report, scope)
  return buildSummary(alerts, countRecentRequests(report, scope, findWorstFault(alerts)))
}

/** Builds a summary from alerts and an already computed request count. */
export function buildSummary(alerts: readonly Alert[], counted: SummaryCount | undefined): Summary {
  const alert = findRootCause(findWorstFault(alerts), alerts)
  // Omit the count while HAProxy is down, because it wouldn't include the requests that fail during
  // that time.
  const count = alert?.code === 'haproxy-down' ? undefined : counted
  const sentences = [count && formatSummaryCount(count), alert && alertHeadline(alert)].filter(Boolean)
  return {
    status: computeOverallStatus(alerts),
    headline: sentences.join(' ') || 'No warnings.',
    count,
    alert,
  }
}

export function unknownSummary(headline: string): Summary {
  return { status: 'unknown', headline }
}

/** Returns the overall status, which is determined by the most severe alert. */
export function computeOverallStatus(alerts: readonly { readonly severity: Severity }[]): Status {
  return STATUSES[alerts.toSorted(bySeverity)[0]?.severity ?? 'info']
}

/**
 * Returns the alerts that concern an application or a pool, together with the alerts that caused them.
 * An alert can concern a pool without naming it:
 * - An alert about a domain concerns that domain's pools.
 * - A critical alert that names no pool, such as an alert about a virtual IP, concerns all pools.
 * - A fault between the clients and the pools, such as a failed load balancer or failover hook, also
 *   concerns all pools.
 */
export function filterAlertsByScope(
  { alerts, routes, balancers = [] }: Pick<SummaryInput, 'alerts' | 'routes' | 'balancers'>,
  { pools, application = '' }: SummaryScope,
): Alert[] {
  const findAffectedPools = ({ code, severity, labels }: Alert) => {
    const isBalancerLost =
      LOST_HOST_ALERT_CODES.includes(code) && balancers.some(({ name }) => name === labels.subject)
    if (isFault({ severity }) && (isBalancerLost || REQUEST_PATH_ALERT_CODES.test(code))) return pools
    if (labels.pools.length + labels.applications.length > 0) return labels.pools
    const domainPools = routes.flatMap(({ host, pool }) =>
      host === labels.subject ? (pool ?? []) : [],
    )
    return domainPools.length === 0 && severity === 'critical' ? pools : domainPools
  }
  const inScope = alerts.filter(
    alert =>
      alert.labels.applications.includes(application) ||
      findAffectedPools(alert).some(pool => pools.includes(pool)),
  )
  return alerts.filter(
    alert => inScope.includes(alert) || inScope.some(({ cause }) => cause === alert.id),
  )
}

/**
 * Formats an alert's summary together with its error line, for example
 * `web keeps crashing on web-2: "Error: no database"`.
 */
export function alertHeadline({ summary, errorLine }: Pick<Alert, 'summary' | 'errorLine'>): string {
  return say`${summary}${ifKnown`: ${quoteLine(errorLine)}` || '.'}`
}

/**
 * Returns an alert without the markers that identify text quoted from other agents. The names of those
 * agents are returned in `sources`, which the caller must display with the alert.
 */
export function toPlainAlert(alert: Alert): Alert & { readonly sources: readonly string[] } {
  const summary = unquoteAgentMessages(alert.summary)
  const description = unquoteAgentMessages(alert.description)
  const advice = unquoteAgentMessages(alert.next.advice)
  const sources = [...new Set([summary, description, advice].flatMap(part => part.sources))]
  return {
    ...alert,
    summary: summary.text,
    description: description.text,
    next: { ...alert.next, advice: advice.text },
    sources,
  }
}

/**
 * Formats a request count as a sentence, for example `shop.example.org: 12 of 4,310 requests failed in
 * the last 5 minutes.`
 */
export function formatSummaryCount({
  name,
  requests,
  failed,
  withoutPool = 0,
  missing,
}: SummaryCount): string {
  const count =
    requests === 0
      ? `${name === undefined ? 'No' : 'no'} requests were counted`
      : `${formatNumber(failed)} of ${formatCount(requests, 'request')} failed`
  const early =
    withoutPool > 0 ? `, ${formatNumber(withoutPool)} of them before they reached a pool` : ''
  return say`${ifKnown`${name}: `}${count} in the last 5 minutes${early}${ifKnown`, not counting requests to ${missing}`}.`
}

/** Returns the lines that `muster why` prints. The first line is the main explanation. */
export function buildWhyLines({
  alerts,
  states,
  related,
}: Pick<WhyReport, 'alerts' | 'states' | 'related'>) {
  const toLine = (alert: Alert) => ({ text: alertText(alert), isFault: isFault(alert) })
  return [
    ...alerts.filter(isFault).map(toLine),
    ...states.map(text => ({ text, isFault: false })),
    ...[...alerts.filter(alert => !isFault(alert)), ...related].map(toLine),
  ]
}

function findWorstFault(alerts: readonly Alert[]): Alert | undefined {
  return alerts.filter(isFault).toSorted(bySeverity)[0]
}

function findRootCause(alert: Alert | undefined, all: readonly Alert[]): Alert | undefined {
  const cause = all.find(({ id }) => id === alert?.cause)
  // Remove each visited alert from the list, because another agent could send alerts whose causes form
  // a cycle.
  return cause === undefined
    ? alert
    : findRootCause(
        cause,
        all.filter(other => other !== cause),
      )
}

/**
 * Counts the recent requests in `scope`. Without a scope, it counts all requests, except in two cases
 * in which it only counts the requests of one pool:
 * - That pool has more than half of the failed requests.
 * - No request failed, and `alert` concerns only that pool.
 */
function countRecentRequests(
  report: SummaryInput,
  scope?: SummaryScope,
  alert?: Alert,
): SummaryCount | undefined {
  const { recent, routes, pools } = report
  if (recent === undefined) return undefined
  const missing = (recent.missing ?? []).map(({ name }) => name)
  const { requests, failed } = recent.total
  const sum = (names: readonly string[], field: 'requests' | 'failed') =>
    names.reduce((total, pool) => total + (recent.pools[pool]?.[field] ?? 0), 0)
  const countIn = (name: string | undefined, names: readonly string[]) => ({
    name,
    requests: sum(names, 'requests'),
    failed: sum(names, 'failed'),
    missing,
  })
  if (scope !== undefined) return countIn(scope.name, scope.pools)
  const candidates = pools.filter(({ name }) => alert?.labels.pools.includes(name) ?? true)
  const pool = candidates.find(({ name }) =>
    failed === 0 ? alert?.labels.pools.length === 1 : 2 * sum([name], 'failed') > failed,
  )
  const total = {
    requests,
    failed,
    withoutPool: Math.max(0, failed - sum(Object.keys(recent.pools), 'failed')),
    missing,
  }
  if (pool === undefined) return total
  const { host, path = '' } = routes.find(route => route.pool === pool.name && route.host) ?? {}
  if (host !== undefined) return countIn(host + path, [pool.name])
  return pools.length > 1 ? countIn(pool.title, [pool.name]) : total
}
