/**
 * Builds the reports for `muster why` and `muster doctor`, and the alerts that `muster status` shows.
 */
import {
  type Alert,
  type HistoryRecord,
  lastRunText,
  nextRunText,
  NotFoundError,
  type ServerReport,
  type WhyReport,
} from '../../../cluster/api/index.ts'
import {
  formatAddress,
  formatSpellingHint,
  isFault,
  parseHostPort,
  quote,
  say,
  shell,
} from '../../../base/tools/index.ts'
import { isCertificateFault } from '../../../balancer/acme/sentences.ts'
import { type ActiveAlert, makeAlert, toPublicAlert } from '../alerts/alert.ts'
import { findAlerts, findMissingServers } from '../alerts/alerts.ts'
import {
  type Case,
  listServerChanges,
  findLastProofOfExistence,
  findLastRemoval,
  makeCases,
  listCasePools,
} from '../alerts/cases.ts'
import type { Facts } from '../alerts/facts.ts'
import { formatTimeAgo } from '../alerts/rules/message-fragments.ts'
import { type WhyResult, buildWhyResult } from '../alerts/states.ts'
import { toSentence } from '../alerts/to-sentence.ts'
import type { AllMetrics } from '../traffic/cluster-metrics.ts'
import { collectFacts } from './collect.ts'
import { buildEvidence } from './evidence.ts'
import { toScaleReport } from './scale.ts'
import { listContainerNames } from './site-search.ts'
import type { Sources } from './sources.ts'
import { resolveEventLogServerName } from './search-term.ts'

const RECORDS_MAX = 12
const CHANGES_PER_RECORD_MAX = 4
const HINTS_MAX = 5
const ALERTS_MAX = 50

/**
 * Builds the report that `muster why` prints.
 * @param askForMetrics asks all load balancers for their metrics from the last few minutes
 * @throws NotFoundError if the search term matches nothing in the cluster, in HAProxy, on this host or
 *   in the event log
 */
export async function buildWhyReport(
  sources: Sources,
  searchTerm: string | undefined,
  askForMetrics?: () => Promise<AllMetrics>,
): Promise<WhyReport> {
  const [facts, metrics] = await Promise.all([collectFacts(sources, searchTerm), askForMetrics?.()])
  const { alerts, related, ...answer } = withCertificateFindings(buildWhyResult(facts), facts, sources)
  const states = [...answer.states, ...describeScheduledJobs(facts, sources)]
  const isGone = alerts.length + states.length === 0
  if (isGone && findLastProofOfExistence(facts) === undefined)
    throw new NotFoundError(notFoundMessage(sources, searchTerm ?? ''))
  const listed = (all: readonly ActiveAlert[]) =>
    all.slice(0, ALERTS_MAX).map(alert => toAlertReport(alert, sources))
  return {
    what: searchTerm,
    node: facts.node,
    alerts: listed(alerts),
    states: isGone ? [noLongerExistsText(facts)] : states.slice(0, ALERTS_MAX),
    related: listed(related),
    isGone: isGone || undefined,
    failures: metrics && (await import('./failing-requests.ts')).selectFailingRequests(metrics, facts),
    evidence: buildEvidence(facts, !isGone && !alerts.some(isFault)),
    records: facts.records.slice(-RECORDS_MAX).map(record => shortenIfReceipt(record, facts)),
    silent: facts.silent,
    needsKey: facts.needsKey || undefined,
  }
}

/**
 * Collects the current alerts quickly, by not querying healthy members.
 * @returns `alerts`, `scale` (the replica counts) and `missing` (the servers that should be in a pool
 *   but aren't)
 */
export async function buildQuickReport(sources: Sources) {
  const [scaled] = await Promise.all([
    sources.overview.fetchReplicas(),
    sources.balancer && sources.others.askUnreadyMembers(),
  ])
  const facts = { ...(await collectFacts(sources, undefined, { isQuick: true })), scaled }
  const alerts = findAlerts(facts)
  const missing = findMissingServers(makeCases(facts)).flatMap(about =>
    listCasePools(about).map(pool => ({ pool, server: toMissingServerReport(about) })),
  )
  return {
    alerts: alerts.map(alert => toAlertReport(alert, sources)),
    missing,
    scale: scaled.map(toScaleReport),
  }
}

function describeScheduledJobs({ searchTerm, nowMs }: Facts, { schedules }: Sources): string[] {
  return schedules()
    .filter(({ service }) => service === searchTerm)
    .map(
      found =>
        say`${found.service} is a scheduled job: ${lastRunText(found, nowMs)}. Next run: ${nextRunText(found, nowMs)}`,
    )
}

/**
 * Adds the alerts and states of the certificate that matches the search term. A member and a
 * certificate can have the same name, in which case the result covers both.
 */
function withCertificateFindings(
  { alerts, states, related }: WhyResult,
  facts: Facts,
  { certificates }: Sources,
): WhyResult {
  const { searchTerm = '' } = facts
  const named = certificates().filter(({ name }) =>
    [searchTerm, searchTerm.toLowerCase()].includes(name),
  )
  const faults = named.filter(isCertificateFault).map(message => makeAlert(message, facts))
  const valid = named.filter(message => !isCertificateFault(message)).map(toSentence)
  return {
    alerts: [...faults, ...alerts.filter(({ id }) => !faults.some(fault => fault.id === id))],
    states: [...states, ...valid],
    related,
  }
}

function toMissingServerReport({ name, member, service, labeled }: Case): ServerReport {
  if (labeled?.reason !== undefined)
    return {
      name,
      container: labeled.container,
      address: labeled.address ?? '-',
      state: 'down',
      reason: toSentence(labeled.reason),
    }
  const ip = parseHostPort(member?.address ?? '', 0)?.host
  const { port, reason, failure } = service ?? {}
  return {
    name,
    address: ip === undefined || port === undefined ? '-' : formatAddress({ ip, port }),
    state: 'down',
    reason: reason ?? failure ?? 'its service is not ready',
  }
}

function toAlertReport(alert: ActiveAlert, { sinceOf }: Sources): Alert {
  const sinceMs = sinceOf(alert.id)
  const isPending = sinceMs === undefined && alert.forMs !== undefined
  return { ...toPublicAlert(alert), sinceMs, isPending: isPending || undefined }
}

/** Returns the message for a search term that appears in the event log but no longer exists. */
function noLongerExistsText(facts: Facts): string {
  const about = { facts, name: resolveEventLogServerName(facts.searchTerm ?? '', facts.servers) }
  return say`${about.name} is no longer ${findLastRemoval(about)?.why === 'unlisted' ? 'listed' : 'in the cluster'}; its last record is from ${formatTimeAgo(about, findLastProofOfExistence(facts)?.at)}; to see it: ${shell`muster history ${about.name}`}`
}

function notFoundMessage(
  { serf, services, balancer, certificates, overview, containers, raised, others }: Sources,
  searchTerm: string,
): string {
  const servers = [...others.lastResponses()].flatMap(([node, facts]) =>
    facts.services
      .filter(({ name }) => name === searchTerm)
      .map(({ port }) => (port === undefined ? node : `${node}:${port}`)),
  )
  if (servers.length > 0)
    return `${quote(searchTerm)} runs on other hosts; run this command again with ${servers.slice(0, HINTS_MAX).join(' or ')}`
  const discoveryAlert = raised()
    .filter(
      alert =>
        alert.code === 'cannot-ask' ||
        alert.code === 'containers-untold' ||
        alert.code === 'containers-unseen' ||
        alert.code === 'labels-unused',
    )
    .find(alert => alert.code !== 'cannot-ask' || alert.purpose === 'record')
  if (discoveryAlert !== undefined)
    return `${quote(searchTerm)} was not found, but it could be a new container: ${toSentence(discoveryAlert)}`
  const pools = balancer?.status().pools ?? []
  const all = [
    ...serf.members(),
    ...pools.flatMap(pool => pool.servers),
    ...pools,
    ...services(),
    ...overview.listKnownReplicas(),
    ...certificates(),
  ]
  const names = [
    ...all.map(({ name }) => name),
    ...containers().flatMap(listContainerNames),
    ...(balancer?.poolTitles().values() ?? []),
  ]
  const hint =
    formatSpellingHint(searchTerm, names) ||
    '; to see all names, run "muster status" or "muster members"'
  return `nothing is called ${quote(searchTerm)}: no member, server, pool, service, container, site or address has this name, and it does not appear in the event log${hint}`
}

/**
 * Shortens a receipt, which is the event log's record of a change in HAProxy. Other records are
 * returned unchanged.
 */
function shortenIfReceipt(record: HistoryRecord, { searchTerm, servers }: Facts): HistoryRecord {
  if (record.kind !== 'receipt') return record
  const { commands: _, ...rest } = record // `muster history` shows the commands
  const changes = listServerChanges(record)
  const name = searchTerm === undefined ? undefined : resolveEventLogServerName(searchTerm, servers)
  const matching = changes.filter(
    change =>
      name === undefined || [change['server'], change['address'], change['pool']].includes(name),
  )
  // If no change matches the search term, show the changes to other servers instead.
  return {
    ...rest,
    changes: (matching.length === 0 ? changes : matching).slice(0, CHANGES_PER_RECORD_MAX),
  }
}
