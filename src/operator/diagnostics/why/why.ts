/** Answers `muster why`, `muster doctor` and the alerts of `muster status`. */
import {
  type AlertReport,
  type HistoryRecord,
  NotFoundError,
  type ServerReport,
  type WhyReport,
} from '../../../cluster/api/index.ts'
import { formatAddress, hintFor, isAtLeast, parseHostPort, quote } from '../../../base/tools/index.ts'
import { type Case, changesIn, lastProofOfExistence, makeCases, poolsOf } from '../alerts/cases.ts'
import type { Facts } from '../alerts/facts.ts'
import { type Alert, codeOf, fromRaised, makeAlert, sentenceOf } from '../alerts/alert.ts'
import { alertsOf, missingServers } from '../alerts/alerts.ts'
import { toSentence } from '../alerts/to-sentence.ts'
import type { AllMetrics } from '../traffic/cluster-metrics.ts'
import { collectFacts } from './collect.ts'
import { evidenceOf } from './evidence.ts'
import { scaleReport } from './scale.ts'
import { namesOf } from './site-search.ts'
import type { Sources } from './sources.ts'
import { nameInEventLog } from './search-term.ts'

const RECORDS_MAX = 12
const CHANGES_PER_RECORD_MAX = 4
const HINTS_MAX = 5
const FURTHER_ALERTS_MAX = 32

/**
 * Makes the answer of `muster why`.
 * @param askForMetrics asks all balancers for the metrics of their last minutes
 * @throws NotFoundError if the cluster, HAProxy, this host and the event log all lack the name
 */
export async function whyReport(
  sources: Sources,
  searchTerm: string | undefined,
  askForMetrics?: () => Promise<AllMetrics>,
): Promise<WhyReport> {
  const [facts, metrics] = await Promise.all([collectFacts(sources, searchTerm), askForMetrics?.()])
  const alerts = withCertificate(alertsOf(facts), facts, sources)
  const answer = alerts[0] ?? goneAlert(facts)
  if (answer === undefined) throw new NotFoundError(notFoundMessage(sources, searchTerm ?? ''))
  return {
    what: searchTerm,
    node: facts.node,
    answer: alertReport(answer, sources),
    also: alerts.slice(1, 1 + FURTHER_ALERTS_MAX).map(alert => alertReport(alert, sources)),
    failures: metrics && (await import('./failing-requests.ts')).failingRequests(metrics, facts),
    evidence: evidenceOf(facts, answer.level !== 'error'),
    records: facts.records.slice(-RECORDS_MAX).map(record => shortenRecord(record, facts)),
    silent: facts.silent,
    needsKey: facts.needsKey || undefined,
  }
}

/**
 * Finds the alerts without asking members that are well.
 * @returns `missing`: the servers that their pools should have, but do not have
 */
export async function quickReport(sources: Sources) {
  const [scaled] = await Promise.all([
    sources.overview.ask(),
    sources.balancer && sources.others.askUnready(),
  ])
  const facts = { ...(await collectFacts(sources, undefined, { isQuick: true })), scaled }
  const alerts = alertsOf(facts).filter(alert => isAtLeast('intended', alert))
  const missing = missingServers(makeCases(facts)).flatMap(about =>
    poolsOf(about).map(pool => ({ pool, server: missingServerReport(about) })),
  )
  return {
    alerts: alerts.map(alert => alertReport(alert, sources)),
    missing,
    scale: scaled.map(scaleReport),
  }
}

/**
 * Adds the alert of the certificate whose name is the search term. The other alerts stay, because a
 * member can have the same name.
 */
function withCertificate(alerts: Alert[], facts: Facts, { certificates }: Sources): Alert[] {
  const found = certificates().find(
    ({ name }) => name === facts.searchTerm?.toLowerCase() || name === facts.searchTerm,
  )
  if (found === undefined) return alerts
  const alert = fromRaised(found, facts)
  const others = alerts.filter(({ id }) => id !== alert.id)
  return alert.level === 'ok' ? [...others, alert] : [alert, ...others]
}

function missingServerReport({ name, member, service, labeled }: Case): ServerReport {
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

function alertReport(alert: Alert, { sinceOf }: Sources): AlertReport {
  const { subject, level, id } = alert
  const sinceMs = level === 'error' ? sinceOf(id) : undefined
  return { code: codeOf(alert), subject, level, sinceMs, sentence: sentenceOf(alert) }
}

/** Returns the alert `gone` if the search term no longer exists, but the event log shows that it did. */
function goneAlert(facts: Facts): Alert | undefined {
  if (lastProofOfExistence(facts) === undefined) return undefined
  const name = nameInEventLog(facts.searchTerm ?? '', facts.servers)
  return makeAlert('gone', { facts, name })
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
    return `${quote(searchTerm)} runs on other hosts; ask for ${servers.slice(0, HINTS_MAX).join(' or ')}`
  const untold = raised().find(
    alert =>
      alert.code === 'containers-untold' ||
      alert.code === 'containers-unseen' ||
      alert.code === 'labels-unused',
  )
  if (untold !== undefined)
    return `${quote(searchTerm)} is not known here, but it could be a new container: ${toSentence(untold)}`
  const pools = balancer?.status().pools ?? []
  const all = [
    ...serf.members(),
    ...pools.flatMap(pool => pool.servers),
    ...pools,
    ...services(),
    ...overview.known(),
    ...certificates(),
  ]
  const names = [
    ...all.map(({ name }) => name),
    ...containers().flatMap(namesOf),
    ...(balancer?.titles().values() ?? []),
  ]
  const hint = hintFor(searchTerm, names) || '; muster status and muster members show all names'
  return `nobody knows ${quote(searchTerm)}: there is no member, server, pool, service, container, site or address with this name, and none in the event log${hint}`
}

/** Shortens a receipt, the event log's record of a change in HAProxy. */
function shortenRecord(record: HistoryRecord, { searchTerm, servers }: Facts): HistoryRecord {
  if (record.kind !== 'receipt') return record
  const { commands: _, ...rest } = record // `muster history` shows the commands
  const changes = changesIn(record)
  const name = searchTerm === undefined ? undefined : nameInEventLog(searchTerm, servers)
  const matching = changes.filter(
    change =>
      name === undefined || [change['server'], change['address'], change['pool']].includes(name),
  )
  // If no change matches the search term, the report has changes of other servers.
  return {
    ...rest,
    changes: (matching.length === 0 ? changes : matching).slice(0, CHANGES_PER_RECORD_MAX),
  }
}
