/** Applies all rules to the facts, and combines the results into a single list of alerts. */
import { bySeverity, isFault, memoize } from '../../../base/tools/index.ts'
import { getApplicationPrefix } from '../../../cluster/tags/tags.ts'
import { findReplicas, type Replicas } from '../../../replicas/autoscaler/index.ts'
import { findMatchingVirtualIps, findVirtualIpProblems } from './addresses.ts'
import { type ActiveAlert, makeAlert } from './alert.ts'
import { type Case, hasPart, isServing, makeCases, listCasePools, findUnreadyPool } from './cases.ts'
import { findEnvironmentDifferences } from './environments.ts'
import type { Facts } from './facts.ts'
import { LOST_VISIBILITY_CODES } from './inhibition.ts'
import { evaluateContainerRule } from './rules/containers.ts'
import {
  evaluateAgentRule,
  evaluateMemberFailureRule,
  evaluateNoRouteRule,
  evaluateTagsRule,
} from './rules/members.ts'
import { isHaproxyDown, evaluateNodeRule } from './rules/node.ts'
import { type PoolCase, evaluatePoolRule } from './rules/pools.ts'
import { evaluateReplicaRule } from './rules/replicas.ts'
import { evaluateDrainRule, evaluateServerRule } from './rules/servers.ts'
import { evaluateServiceRule } from './rules/services.ts'
import type { Condition } from './rules/table.ts'

/**
 * These alerts are critical only on a load balancer that receives requests. On a standby they are
 * warnings.
 */
const CRITICAL_ONLY_WHEN_ACTIVE = ['haproxy-down', 'pool-empty', 'pool-silent']

const FAILED_REQUEST_CODES = ['requests-fail', 'site-down']

/**
 * Returns all alerts whose conditions are currently true. The most severe alert comes first, and causes
 * come before their symptoms.
 */
export function findAlerts(facts: Facts): ActiveAlert[] {
  const cases = makeCases(facts).toSorted((a, b) => Number(isServing(a)) - Number(isServing(b)))
  const raised = listRaisedAlerts(facts)
  const outdated = [...raised, ...facts.reported].filter(({ code }) => code === 'release-outdated')
  // A host that missed a deploy raises one `release-outdated` alert for the whole application. If all
  // of a service's outdated hosts have done so, don't raise the same alert again for the service.
  const isReportedByHosts = ({ hosts }: Replicas) =>
    hosts.every(host => !host.isOutdated || outdated.some(({ labels }) => labels.subject === host.name))
  const all: ActiveAlert[] = [
    ...findNodeAlerts(facts),
    ...cases.flatMap(about => keepFirstFault(caseAlerts(about))),
    ...facts.scaled.flatMap(replicas =>
      findReplicaAlerts(facts, replicas).filter(
        ({ code }) => code !== 'release-outdated' || !isReportedByHosts(replicas),
      ),
    ),
    ...raised,
    ...buildPoolCases(facts).flatMap(about => makeAlerts(facts, evaluatePoolRule(about))),
    ...facts.reported,
  ]
  const { addresses, node } = facts
  const isStandby = addresses.length > 0 && addresses.every(({ active }) => !active.includes(node))
  const adjusted = all.map(alert =>
    isStandby && alert.topic && CRITICAL_ONLY_WHEN_ACTIVE.includes(alert.code)
      ? { ...alert, severity: 'warning' as const }
      : alert,
  )
  return removeDuplicateAlerts(adjusted.toSorted(bySeverity), ({ id }) => id)
}

/**
 * Returns the alerts about `facts.searchTerm`.
 * @returns `alerts`, which are about the search term itself, and `related`, which are about the pools
 *   that it belongs to.
 */
export function findAlertsForSearchTerm(facts: Facts): {
  alerts: ActiveAlert[]
  related: ActiveAlert[]
} {
  const { searchTerm, isAboutService, node } = facts
  const cases = makeCases(facts).toSorted((a, b) => Number(isServing(a)) - Number(isServing(b)))
  const { replicas, pools } = findMatchingReplicasAndPools(facts)
  const services = facts.services.filter(service => service.node === node)
  const names = [searchTerm, ...[...cases, ...facts.members, ...services].map(({ name }) => name)]
  const raised = listRaisedAlerts(facts)
  // Skip alerts about the local node itself, because most of them don't affect its servers. The
  // exception is `name-clash`: a node announces no servers once it has lost its name to another member
  // with the same name.
  const isNamed = ({ code, topic, labels: { subject } }: ActiveAlert) =>
    topic === 'pool'
      ? pools.some(({ name }) => name === subject)
      : (subject !== node || code === 'name-clash') && names.includes(subject)
  // Failed requests count as a fault of the service, regardless of which load balancer saw them.
  const servedPools = [
    ...pools.map(({ name }) => name),
    ...(isAboutService ? services : []).map(({ pool }) => pool),
  ]
  const isAboutRequests = ({ code, labels }: ActiveAlert) =>
    FAILED_REQUEST_CODES.includes(code) && labels.pools.some(pool => servedPools.includes(pool))
  const isAboutConnections = ({ code, labels }: ActiveAlert) =>
    code === 'connection-refused' &&
    [searchTerm ?? '', ...cases.flatMap(listCasePools)]
      .map(getApplicationPrefix)
      .includes(labels.subject)
  const hidesServers = ({ code }: ActiveAlert) => LOST_VISIBILITY_CODES.includes(code)
  const alerts = removeDuplicateAlerts(
    [
      ...(cases.length === 0 || isAboutService
        ? []
        : [...raised, ...findNodeAlerts(facts)].filter(hidesServers)),
      ...(replicas === undefined ? [] : findReplicaAlerts(facts, replicas)),
      ...pools.flatMap(about => makeAlerts(facts, evaluatePoolRule(about))),
      ...cases.flatMap(caseAlerts),
      ...raised.filter(isNamed),
      ...[...raised, ...facts.reported].filter(isAboutRequests),
      ...[...raised, ...facts.reported].filter(isAboutConnections),
      ...findMatchingVirtualIps(facts).flatMap(address =>
        makeAlerts(facts, ...findVirtualIpProblems(address, facts)),
      ),
    ],
    ({ id, code }) => `${id} ${code}`,
  )
  const isRelated = (alert: ActiveAlert) =>
    alert.topic !== 'container' &&
    !alerts.includes(alert) &&
    facts.servers.some(({ pool }) => alert.labels.pools.includes(pool))
  return { alerts, related: raised.filter(isRelated) }
}

/**
 * Finds the replicas and pools that the search term refers to. Finds none if the term names a service
 * on this host, because that service takes precedence.
 */
export function findMatchingReplicasAndPools(facts: Facts): {
  replicas: Replicas | undefined
  pools: PoolCase[]
} {
  if (facts.isAboutService) return { replicas: undefined, pools: [] }
  const replicas = findReplicas(facts.scaled, facts.searchTerm)
  const names = [replicas?.pool ?? facts.searchTerm, ...(facts.routes ?? []).map(({ pool }) => pool)]
  return { replicas, pools: buildPoolCases(facts).filter(({ name }) => names.includes(name)) }
}

/** Finds the alerts of a service or pool that has a `scale` setting. */
export function findReplicaAlerts(facts: Facts, replicas: Replicas): ActiveAlert[] {
  return makeAlerts(facts, ...evaluateReplicaRule({ facts, name: replicas.name, replicas }))
}

/**
 * Finds the servers that are missing from their pools because their service or container is not ready.
 */
export function findMissingServers(cases: readonly Case[]): Case[] {
  const isMissingFromPool = (about: Case) =>
    (about.service ?? findUnreadyPool(about)) !== undefined &&
    caseAlerts(about).some(alert => isFault(alert) && alert.topic !== 'pool')
  return cases.filter(
    about =>
      about.server === undefined && (about.labeled ? about.labeled.reason : isMissingFromPool(about)),
  )
}

/**
 * Returns the alerts about one server, with causes before their symptoms. The result is memoized
 * because it is needed several times for each report.
 */
export const caseAlerts = memoize((about: Case): readonly ActiveAlert[] => {
  const { facts } = about
  const member = hasPart(about, 'member') ? about : undefined
  const failure = member && evaluateMemberFailureRule(member)
  const conditions = failure
    ? [failure]
    : [
        hasPart(about, 'labeled') ? evaluateContainerRule(about) : undefined,
        hasPart(about, 'service') ? evaluateServiceRule(about) : undefined,
        member && evaluateTagsRule(member),
        hasPart(about, 'server') ? evaluateServerRule(about) : undefined,
        member && evaluateAgentRule(member),
        ...(member ? evaluateNoRouteRule(member) : []),
      ]
  const alerts = makeAlerts(
    facts,
    hasPart(about, 'drain') ? evaluateDrainRule(about) : undefined,
    ...conditions,
  )
  // Operators drain a server in order to work on it, so it is expected to crash, stop or be switched
  // off. Report only the drain, unless the user asked about this server.
  const isDrained = alerts[0]?.code === 'drained' && about.server?.state !== 'ready'
  return isDrained && facts.searchTerm === undefined ? alerts.slice(0, 1) : alerts
})

/** Returns the alerts that the other components of this agent have raised. */
export function listRaisedAlerts(facts: Facts): ActiveAlert[] {
  // If HAProxy is down, the `haproxy-down` alert reports the problem.
  const problem = isHaproxyDown(facts) ? undefined : facts.balancer?.problem
  const environments = findEnvironmentDifferences(facts.environments)
  return makeAlerts(
    facts,
    problem,
    ...facts.raised,
    ...environments.map(found => ({ ...found, code: 'env-differs' as const })),
  )
}

export function buildPoolCases(facts: Facts): PoolCase[] {
  const places = makeCases(facts).flatMap(about =>
    [...new Set(listCasePools(about))].map(pool => ({ pool, about })),
  )
  const byPool = Map.groupBy(places, ({ pool }) => pool)
  return facts.pools.map(pool => {
    const cases = (byPool.get(pool.name) ?? []).map(({ about }) => about)
    return {
      facts,
      name: pool.name,
      counts: { ...pool, servers: pool.servers + findMissingServers(cases).length },
      hasMembers: cases.length > 0,
      hasFault: cases.some(about => caseAlerts(about).some(isFault)),
    }
  })
}

function findNodeAlerts(facts: Facts): ActiveAlert[] {
  return makeAlerts(facts, ...evaluateNodeRule(facts))
}

function makeAlerts(facts: Facts, ...conditions: readonly (Condition | undefined)[]): ActiveAlert[] {
  return conditions.flatMap(condition => (condition === undefined ? [] : makeAlert(condition, facts)))
}

/**
 * Keeps only the first fault of a server, because its other faults are usually symptoms of the first.
 */
function keepFirstFault(alerts: readonly ActiveAlert[]): ActiveAlert[] {
  const isOwnFault = (alert: ActiveAlert) => isFault(alert) && alert.topic !== 'pool'
  return alerts.filter(alert => !isOwnFault(alert) || alert === alerts.find(isOwnFault))
}

/**
 * Removes duplicate alerts, keeping the first for each key. Duplicates occur when two agents or two
 * rules detect the same problem.
 */
function removeDuplicateAlerts(
  alerts: readonly ActiveAlert[],
  keyOf: (alert: ActiveAlert) => string,
): ActiveAlert[] {
  return [...Map.groupBy(alerts, keyOf).values()].flatMap(([first]) => first ?? [])
}
