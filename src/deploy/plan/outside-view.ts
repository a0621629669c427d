/**
 * Combines the load balancers' reports with the results of probing the site from the user's machine
 * (docs/decisions/0076). This file does no I/O.
 */
import type { Probe } from '../../balancer/probes/index.ts'
import { SITE_ALERTS, type SiteAlert } from '../../balancer/probes/sentences.ts'
import {
  type AlertType,
  type AlertTypes,
  bySeverity,
  ifKnown,
  isFault,
  say,
  renderAlertTexts,
  unquoteAgentMessages,
  evaluateForFields,
} from '../../base/tools/index.ts'
import {
  type Alert,
  type ApplicationStatus,
  type Summary,
  buildSummary,
} from '../../cluster/api/index.ts'
import type { Inspection } from '../protocol/operations.ts'

/** The result of one request to the site from the user's machine. */
export interface SiteProbe extends Probe {
  /** The label of the host whose address was probed. */
  readonly host?: string | undefined
}

export interface TriedPort {
  readonly host: string
  readonly ip: string
  readonly port: number
  readonly isHttps: boolean
  readonly isOpen: boolean
}

export interface OutsideFacts {
  readonly application: string
  /** The hosts that responded, keyed by label. */
  readonly hosts: ReadonlyMap<string, Inspection>
  /** The load balancers that didn't report a status for the application. */
  readonly silent: readonly { readonly host: string; readonly problem: string }[]
  readonly visits: readonly SiteProbe[]
  readonly ports: readonly TriedPort[]
}

export interface OutsideView {
  /**
   * The status from the load balancer with the newest release. Undefined if no load balancer reported a
   * status.
   */
  readonly status: ApplicationStatus | undefined
  /** The host that `status` comes from, or otherwise any host that responded. */
  readonly source: Inspection | undefined
  readonly summary: Summary
  /** The alerts of the application. */
  readonly alerts: readonly Alert[]
  /** The alerts of the whole cluster, if the hosts were asked for them. */
  readonly allAlerts: readonly Alert[]
}

type OutsideAlert =
  | SiteAlert
  | { readonly code: 'balancer-silent'; readonly host: string; readonly problem: string }
  | ({ readonly code: 'port-closed' } & ClosedPorts)
  | {
      readonly code: 'hosts-split'
      readonly nodes: readonly string[]
      readonly tunnelPort: number | undefined
    }

interface ClosedPorts {
  readonly host: string
  readonly ip: string
  readonly ports: readonly number[]
}

const WARNING = { topic: 'host', severity: 'warning' } as const
const USER_MACHINE = 'your machine'

export const OUTSIDE_ALERTS: AlertTypes<OutsideAlert> = {
  ...SITE_ALERTS,
  // Raised to a warning here, because the operator explicitly asked whether the site works.
  'site-unverified': {
    ...SITE_ALERTS['site-unverified'],
    ...WARNING,
    summary: ({ url }) => say`Cannot verify from your machine whether ${url} works`,
  },
  'balancer-silent': {
    ...WARNING,
    subject: ({ host }) => host,
    summary: ({ host }) => say`The load balancer ${host} is not reporting its status`,
    description: ({ host, problem }) =>
      say`the load balancer ${host} is not reporting its status: ${problem}`,
    next: 'Check that host. If it is gone for good, replace it in "hosts" and deploy. If it runs an older version of Muster, or does not have the application, deploy again',
  },
  'port-closed': {
    ...WARNING,
    subject: ({ ip }) => ip,
    summary: ({ ip }) => say`Users cannot reach ${ip}`,
    description: ({ ip, ports }) =>
      say`your machine cannot connect to ${ip}, port ${ports}, although it can reach another load balancer. Users who are sent to that address cannot load the site`,
    next: "Open the ports in both the host's firewall and your provider's. If that address is not the host's public one, set public_ip in \"hosts\"",
  },
  'hosts-split': {
    ...WARNING,
    subject: ({ nodes }) => nodes.join(),
    summary: ({ nodes, tunnelPort }) =>
      say`The ${tunnelPort ? 'tunnel' : 'network path'} between ${nodes} is down`,
    description: ({ nodes, tunnelPort }) =>
      say`${nodes} are both running, but cannot reach each other${tunnelPort ? ' through their tunnel' : ''}`,
    next: ({ tunnelPort }) =>
      say`Allow ${ifKnown`UDP traffic on port ${tunnelPort}` || 'TCP and UDP traffic on port 7946'} in both directions between these hosts`,
  },
}

export function buildOutsideView(facts: OutsideFacts): OutsideView {
  const { application, hosts, visits } = facts
  const isVisited = (label: string) => visits.some(({ host }) => host === label)
  const deployNumber = ({ status }: Inspection) => (status ? (status.active?.number ?? 0) : -1)
  const all = [...hosts].sort(
    ([a, x], [b, y]) =>
      deployNumber(y) - deployNumber(x) || Number(isVisited(b)) - Number(isVisited(a)),
  )
  const isServed =
    visits.length > 0 &&
    visits.every(
      ({ outcome, status, host = '' }) =>
        outcome === 'skipped' || (outcome === 'good' && status && hosts.get(host)?.status),
    )
  // If the site works, downgrade the alerts of any load balancer that our probes didn't go through.
  // During a network partition, such a load balancer may see an empty pool and report an outage,
  // although no clients use it.
  const reported = all.flatMap(([label, { status }]) =>
    (status?.alerts ?? []).map(
      (alert): Alert =>
        isServed && !isVisited(label) && isFault(alert) ? { ...alert, severity: 'warning' } : alert,
    ),
  )
  const localAlerts = [...findAlertConditions(facts)].map(condition => toAlert(condition, application))
  // During a network partition, the hosts on each side report the other side as failed, and advise the
  // operator to restore its data. Those misleading alerts are filtered out below.
  const isPartitioned = localAlerts.some(({ code }) => code === 'hosts-split')
  const isProbed = (url: string) =>
    visits.some(visit => visit.url === url) &&
    !localAlerts.some(({ code, labels }) => code === 'site-unverified' && labels.subject === url)
  const shouldReport = (alert: Alert) => {
    const { code, labels } = alert
    // Prefer the probe from the user's machine to a load balancer's, because it is more recent and
    // comes from outside the cluster.
    if (code in SITE_ALERTS) return localAlerts.includes(alert) || !isProbed(labels.subject)
    if (code === 'host-failed')
      return !isPartitioned || all.every(([, { node }]) => node !== labels.subject)
    return !(isPartitioned && isServed && ['data-host-silent', 'failover-withheld'].includes(code))
  }
  const alerts = deduplicateAlerts([...localAlerts, ...reported].filter(shouldReport))
  const source = all[0]?.[1]
  const status = source?.status
  const summary = buildSummary(alerts, status?.summary.count)
  const lacksEvidence =
    status?.active === undefined || localAlerts.some(({ code }) => code === 'site-unverified')
  const headline =
    status?.active === undefined && summary.status === 'ok'
      ? `${application} is not running.`
      : summary.headline
  return {
    status,
    source,
    summary:
      lacksEvidence && summary.status !== 'outage'
        ? { ...summary, headline, status: 'unknown' }
        : summary,
    alerts,
    allAlerts: deduplicateAlerts(
      [...localAlerts, ...all.flatMap(([, { checks }]) => checks?.alerts ?? [])].filter(shouldReport),
    ),
  }
}

/**
 * Returns the ports that are closed on some load balancers but open on others. A port that is closed on
 * all of them isn't reported, because a firewall may only admit a CDN, or the user's machine may lack
 * IPv6.
 */
export function findClosedPorts(tried: readonly TriedPort[]): ClosedPorts[] {
  const kindOf = ({ ip, port }: TriedPort) => `${ip.includes(':')} ${port}`
  const open = tried.filter(({ isOpen }) => isOpen).map(kindOf)
  const closed = tried.filter(each => !each.isOpen && open.includes(kindOf(each)))
  return [...Map.groupBy(closed, ({ ip }) => ip)].map(([ip, own]) => ({
    host: own[0]?.host ?? ip,
    ip,
    ports: own.map(({ port }) => port),
  }))
}

function* findAlertConditions({ hosts, silent, visits, ports }: OutsideFacts): Generator<OutsideAlert> {
  for (const visit of visits.filter(({ outcome }) => outcome !== 'good' && outcome !== 'skipped')) {
    // Only count the ports with the same protocol as the URL, because port 80 may be open just for
    // ACME.
    const open = ports.filter(
      ({ isOpen, isHttps }) => isOpen && isHttps === visit.url.startsWith('https:'),
    )
    const isBlocked = visit.outcome === 'blocked'
    const isPartial = visits.some(({ url, outcome }) => url === visit.url && outcome === 'good')
    const other = hosts.get(open.find(({ host }) => host !== visit.host)?.host ?? '')
    if (visit.outcome === 'unclear' || (isBlocked && open.length === 0 && !isPartial))
      yield { ...visit, code: 'site-unverified' }
    else
      yield {
        ...visit,
        code: 'site-down',
        isPartial,
        other: isBlocked && other?.hasHook ? other.node : undefined,
      }
  }
  for (const { node, failed, tunnelPort } of hosts.values())
    for (const other of hosts.values())
      if (failed.includes(other.node))
        yield { code: 'hosts-split', nodes: [node, other.node].sort(), tunnelPort }
  for (const balancer of silent) yield { code: 'balancer-silent', ...balancer }
  for (const closed of findClosedPorts(ports)) yield { code: 'port-closed', ...closed }
}

function toAlert(condition: OutsideAlert, application: string): Alert {
  const type = OUTSIDE_ALERTS[condition.code] as AlertType<OutsideAlert>
  const fields = { ...condition, node: USER_MACHINE }
  const subject = type.subject?.(fields) ?? application
  return {
    id: `${condition.code} ${subject}`,
    code: condition.code,
    severity: evaluateForFields(type.severity, fields),
    labels: { subject, pools: [], applications: [application] },
    summary: evaluateForFields(type.summary, fields),
    ...renderAlertTexts(type, fields),
  }
}

/**
 * Removes duplicate alerts, keeping the most severe one for each ID. At equal severity, the alert from
 * the load balancer that had the problem is preferred to an alert that only quotes that load balancer's
 * message.
 */
function deduplicateAlerts(alerts: readonly Alert[]): Alert[] {
  const quotesIn = ({ next }: Alert) => unquoteAgentMessages(next.advice).sources.length
  const sorted = alerts.toSorted((a, b) => bySeverity(a, b) || quotesIn(a) - quotesIn(b))
  return [...Map.groupBy(sorted, ({ id }) => id).values()].flatMap(([first]) => first ?? [])
}
