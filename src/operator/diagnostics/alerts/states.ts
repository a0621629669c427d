/**
 * Describes the state of a server, pool or node that has no fault. Healthy states are not reported as
 * alerts.
 */
import { age, count, ifKnown, isFault, say } from '../../../base/tools/index.ts'
import { isBalancer } from '../../../cluster/tags/index.ts'
import { NO_SITE_POOL } from '../../../balancer/pool/index.ts'
import { addressSummary } from '../../../balancer/vip/sentences.ts'
import { replicasSentence } from '../../../replicas/autoscaler/index.ts'
import { findMatchingVirtualIps } from './addresses.ts'
import type { ActiveAlert } from './alert.ts'
import {
  findAlerts,
  caseAlerts,
  buildPoolCases,
  findAlertsForSearchTerm,
  findMatchingReplicasAndPools,
} from './alerts.ts'
import { type Case, type CaseWith, hasPart, findLastRemoval, makeCases, poolText } from './cases.ts'
import type { Facts } from './facts.ts'
import {
  isScaledManually,
  isPoolAllowedToBeEmpty,
  findReplicasForInstance,
  listScaledServicesOnMember,
} from './replicas.ts'
import { describeContainerState, containerText } from './rules/containers.ts'
import { servesOnlyScaledPools } from './rules/members.ts'
import { formatTimeAgo, nameAndRotationText } from './rules/message-fragments.ts'
import { type PoolCase, evaluatePoolRule, poolSummary } from './rules/pools.ts'
import { notRunningText, serverAndServiceText } from './rules/services.ts'

/**
 * The result of `muster why`: the alerts about the subject, descriptions of its parts that have no
 * fault, and the alerts of its pools.
 */
export interface WhyResult {
  readonly alerts: readonly ActiveAlert[]
  readonly states: readonly string[]
  readonly related: readonly ActiveAlert[]
}

/** Builds the result of `muster why`. All lists are empty if nothing matches the search term. */
export function buildWhyResult(facts: Facts): WhyResult {
  if (!isAboutNode(facts))
    return { ...findAlertsForSearchTerm(facts), states: describeStatesForSearchTerm(facts) }
  const alerts = findAlerts(facts)
  return { alerts, states: alerts.some(isFault) ? [] : [describeNodeState(facts)], related: [] }
}

/** Returns true if the query is about this node as a whole, or about its HAProxy. */
function isAboutNode({ searchTerm, node, balancer, services, servers }: Facts): boolean {
  if (searchTerm === undefined || (searchTerm === 'haproxy' && balancer !== undefined)) return true
  return searchTerm === node && services.every(({ name }) => name === 'haproxy') && servers.length === 0
}

function describeStatesForSearchTerm(facts: Facts): string[] {
  const { replicas, pools } = findMatchingReplicasAndPools(facts)
  const cases = makeCases(facts)
  const addresses = findMatchingVirtualIps(facts)
  // Routes in `NO_SITE_POOL` have no container that serves them. Don't describe them if that is because
  // a container was refused, since the container's alert gives a better explanation.
  const hasRefusal = cases.some(({ labeled }) => labeled?.isBlocked)
  const unserved = (facts.routes ?? []).filter(({ pool }) => pool === NO_SITE_POOL && !hasRefusal)
  const states = [
    replicas && replicasSentence(replicas),
    ...pools.filter(about => evaluatePoolRule(about) === undefined).map(describePoolState),
    ...addresses.map(addressSummary),
    ...cases.map(describeCaseState),
    ...cases.map(about =>
      hasPart(about, 'labeled')
        ? ifKnown`${containerText(about)}: ${about.labeled.container.notes.join('; ')}`
        : '',
    ),
    ...unserved.map(
      ({ route }) =>
        say`no container serves ${route}, so requests get a 503 unless they match another route`,
    ),
  ]
  return [...new Set(states.flatMap(state => state || []))]
}

function describeNodeState(facts: Facts): string {
  const { node, balancer, cluster } = facts
  const pools = buildPoolCases(facts).filter(({ name }) => !facts.unusedPools?.includes(name))
  const ready = facts.services.filter(({ state, name }) => state === 'ready' && name !== 'haproxy')
  // Remove duplicates, because a service has two instances during a restart.
  const services = [...new Set(ready.map(({ name }) => name))]
  const held = facts.addresses.filter(({ active }) => active.includes(node)).map(({ ip }) => ip)
  const haproxy = ifKnown`HAProxy ${balancer?.version} is ${balancer?.haproxy}, `
  return say`${node} has no warnings: ${ifKnown`${pools.map(poolSummary)}, `}${haproxy}${ifKnown`it holds ${held}, `}${ifKnown`ready: ${services}, `}${count(cluster.alive, 'member')} alive`
}

/**
 * Describes the state of a server, its service or its member. Returns undefined if an alert already
 * describes it.
 */
export function describeCaseState(about: Case): string | undefined {
  const alerts = caseAlerts(about)
  if (alerts.some(alert => isFault(alert) || ['drained', 'container-out'].includes(alert.code)))
    return undefined
  if (hasPart(about, 'service') && about.service.state !== 'ready') return describeServiceState(about)
  if (hasPart(about, 'member') && about.member.status === 'left')
    return say`${about.name} left the cluster${ifKnown` ${age(about.member.statusAgeMs)} ago`}`
  if (hasPart(about, 'server')) return describeServerState(about)
  if (hasPart(about, 'labeled')) return describeContainerState(about)
  if (hasPart(about, 'service')) return describeServiceState(about)
  return hasPart(about, 'member') ? describeMemberState(about) : undefined
}

function describePoolState(about: PoolCase): string {
  const { name, facts, counts } = about
  if (counts.ready > 0) return poolSummary(about)
  if (facts.unusedPools?.includes(name))
    return say`pool ${name} has never had a server. Until it gets one, requests get a 404 unless a container label routes their domain`
  if (counts.isDisabled)
    return say`pool ${name} has no members, and all of its servers are disabled in the template`
  if (!isPoolAllowedToBeEmpty(about)) return poolSummary(about)
  const replicas = facts.scaled.find(({ pool }) => pool === name)
  if (isScaledManually(replicas))
    return say`pool ${name} has no server, because it was manually scaled to 0 replicas`
  return replicas?.desired === 0
    ? say`pool ${name} is scaled to zero; the next request starts a replica`
    : say`pool ${name} is waking up; requests are waiting for its first replica`
}

function describeServerState(about: CaseWith<'server'>): string {
  const { state, reason, status, check, traffic, weight, source, pool } = about.server
  if (state !== 'ready')
    return say`${nameAndRotationText(about)}: ${reason}${ifKnown`; ${count(traffic?.sessions || undefined, 'session')} left`}`
  if (weight === 0)
    return say`${about.name} gets no new clients in ${poolText(about.facts, pool)}: ${source?.list ?? 'its tag'} gives it weight 0`
  const checked = status === 'UP' && /OKC?$/.test(check?.status ?? '') ? ', its last check passed' : ''
  const rate = ifKnown`, ${count(traffic?.perSecond, 'request')} per second`
  return say`${nameAndRotationText(about)}: ${reason}${checked}${rate}${ifKnown`, last request ${age(traffic?.quietMs)} ago`}`
}

function describeServiceState(about: CaseWith<'service'>): string | undefined {
  const { name, service, server, facts } = about
  const { state, stateAgeMs, pool } = service
  if (state === 'starting')
    return say`${service.node} has been starting the new replica ${service.name} for ${age(stateAgeMs)}`
  if (state === 'stopping')
    return say`${serverAndServiceText(about)} is being drained and stopped${ifKnown` (${service.reason})`}${ifKnown`, ${count(server?.traffic?.sessions, 'session')} left`}`
  if (state === 'stopped' && findReplicasForInstance(about) !== undefined) return undefined
  if (state !== 'ready') return notRunningText(about)
  const since = say`for ${age(stateAgeMs)}${ifKnown` (pid ${service.pid})`}`
  if (pool === undefined) return say`${name} has been running ${since}; it does not serve a pool`
  const unconfirmed = ifKnown`; no load balancer (${facts.cluster.balancers}) has confirmed adding this server`
  return say`${name} has been ready ${since} and is announced for pool ${pool}${unconfirmed}`
}

function describeMemberState(about: CaseWith<'member'>): string | undefined {
  const { name, member, facts } = about
  const [endpoint] = member.endpoints
  if (member.status === 'leaving') return say`${name} is leaving the cluster`
  if (isBalancer(member.tags))
    return findMatchingVirtualIps(facts).length > 0
      ? undefined
      : say`${name} is alive and is a load balancer; for details, run \`muster doctor\` on that host`
  if (endpoint !== undefined)
    return say`${name} is alive and announces port ${endpoint.port} for pool ${endpoint.pool}`
  if (servesOnlyScaledPools(about))
    return say`${name} is alive, but currently has no replica of ${listScaledServicesOnMember(about).map(replicas => replicas.name)} in rotation`
  const removal = findLastRemoval(about)
  return removal === undefined
    ? say`${name} is alive, but does not serve a pool, because none of its tags names one`
    : say`${name} is not in ${poolText(facts, removal.pool)}: its agent withdrew it ${formatTimeAgo(about, removal.at)}`
}
