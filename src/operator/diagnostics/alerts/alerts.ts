/** Applies all rules to the facts, and makes the one list of alerts. */
import { bySeverity, groupBy, isFault, memoize } from '../../../base/tools/index.ts'
import { findReplicas, type Replicas } from '../../../replicas/autoscaler/index.ts'
import { addressesIn, problemsOf } from './addresses.ts'
import { type ActiveAlert, makeAlert } from './alert.ts'
import { type Case, hasPart, isServing, makeCases, poolsOf, unreadyPool } from './cases.ts'
import { environmentDifferences } from './environments.ts'
import type { Facts } from './facts.ts'
import { BLINDING } from './inhibition.ts'
import { containerRule } from './rules/containers.ts'
import { agentRule, failureRule, routeRule, tagsRule } from './rules/members.ts'
import { isHaproxyDown, nodeRule } from './rules/node.ts'
import { type PoolCase, poolRule } from './rules/pools.ts'
import { replicaRule } from './rules/replicas.ts'
import { drainRule, serverRule } from './rules/servers.ts'
import { serviceRule } from './rules/services.ts'
import type { Condition } from './rules/table.ts'

/** These alerts are critical only on a balancer that gets requests. */
const OF_OWN_TRAFFIC = ['haproxy-down', 'pool-empty', 'pool-silent']

const OF_REQUESTS = ['requests-fail', 'site-down']

/** Returns all alerts whose conditions hold. The worst is first, and causes come before their symptoms. */
export function alertsOf(facts: Facts): ActiveAlert[] {
  const cases = makeCases(facts).toSorted((a, b) => Number(isServing(a)) - Number(isServing(b)))
  const raised = raisedAlerts(facts)
  const outdated = [...raised, ...facts.reported].filter(({ code }) => code === 'release-outdated')
  // A host that has missed a deploy says so once, for its whole application.
  const isTold = ({ hosts }: Replicas) =>
    hosts.every(host => !host.isOutdated || outdated.some(({ labels }) => labels.subject === host.name))
  const all: ActiveAlert[] = [
    ...nodeAlerts(facts),
    ...cases.flatMap(about => withFirstFault(caseAlerts(about))),
    ...facts.scaled.flatMap(replicas =>
      replicaAlerts(facts, replicas).filter(
        ({ code }) => code !== 'release-outdated' || !isTold(replicas),
      ),
    ),
    ...raised,
    ...poolCases(facts).flatMap(about => made(facts, poolRule(about))),
    ...facts.reported,
  ]
  const { addresses, node } = facts
  const isBackup = addresses.length > 0 && addresses.every(({ active }) => !active.includes(node))
  const judged = all.map(alert =>
    isBackup && alert.topic && OF_OWN_TRAFFIC.includes(alert.code)
      ? { ...alert, severity: 'warning' as const }
      : alert,
  )
  return unique(judged.toSorted(bySeverity), ({ id }) => id)
}

/**
 * Returns the alerts about the search term of the facts.
 * @returns `related`: the alerts of the pools that it belongs to
 */
export function searchedAlerts(facts: Facts): { alerts: ActiveAlert[]; related: ActiveAlert[] } {
  const { searchTerm, isAboutService, node } = facts
  const cases = makeCases(facts).toSorted((a, b) => Number(isServing(a)) - Number(isServing(b)))
  const { replicas, pools } = searchedIn(facts)
  const services = facts.services.filter(service => service.node === node)
  const names = [searchTerm, ...[...cases, ...facts.members, ...services].map(({ name }) => name)]
  const raised = raisedAlerts(facts)
  // Most alerts of this node do not concern its servers. But without its name, it announces none.
  const isNamed = ({ code, topic, labels: { subject } }: ActiveAlert) =>
    topic === 'pool'
      ? pools.some(({ name }) => name === subject)
      : (subject !== node || code === 'name-clash') && names.includes(subject)
  // Failing requests are a fault of the service, whichever balancer has seen them.
  const servedPools = [
    ...pools.map(({ name }) => name),
    ...(isAboutService ? services : []).map(({ pool }) => pool),
  ]
  const isAboutRequests = ({ code, labels }: ActiveAlert) =>
    OF_REQUESTS.includes(code) && labels.pools.some(pool => servedPools.includes(pool))
  const isBlinding = ({ code }: ActiveAlert) => BLINDING.includes(code)
  const alerts = unique(
    [
      ...(cases.length === 0 || isAboutService
        ? []
        : [...raised, ...nodeAlerts(facts)].filter(isBlinding)),
      ...(replicas === undefined ? [] : replicaAlerts(facts, replicas)),
      ...pools.flatMap(about => made(facts, poolRule(about))),
      ...cases.flatMap(caseAlerts),
      ...raised.filter(isNamed),
      ...[...raised, ...facts.reported].filter(isAboutRequests),
      ...addressesIn(facts).flatMap(address => made(facts, ...problemsOf(address, facts))),
    ],
    ({ id, code }) => `${id} ${code}`,
  )
  const isRelated = (alert: ActiveAlert) =>
    alert.topic !== 'container' &&
    !alerts.includes(alert) &&
    facts.servers.some(({ pool }) => alert.labels.pools.includes(pool))
  return { alerts, related: raised.filter(isRelated) }
}

/** Finds the replicas and pools that the search term names. A service of this host has priority. */
export function searchedIn(facts: Facts): { replicas: Replicas | undefined; pools: PoolCase[] } {
  if (facts.isAboutService) return { replicas: undefined, pools: [] }
  const replicas = findReplicas(facts.scaled, facts.searchTerm)
  const names = [replicas?.pool ?? facts.searchTerm, ...(facts.routes ?? []).map(({ pool }) => pool)]
  return { replicas, pools: poolCases(facts).filter(({ name }) => names.includes(name)) }
}

/** Finds the alerts of a service or pool with `scale`. */
export function replicaAlerts(facts: Facts, replicas: Replicas): ActiveAlert[] {
  return made(facts, ...replicaRule({ facts, name: replicas.name, replicas }))
}

/** Finds the servers that are missing from their pools, because their service or container is not ready. */
export function missingServers(cases: readonly Case[]): Case[] {
  const isMissed = (about: Case) =>
    (about.service ?? unreadyPool(about)) !== undefined &&
    caseAlerts(about).some(alert => isFault(alert) && alert.topic !== 'pool')
  return cases.filter(
    about => about.server === undefined && (about.labeled ? about.labeled.reason : isMissed(about)),
  )
}

/** Returns the alerts about one server, with causes before their symptoms. One report asks several times. */
export const caseAlerts = memoize((about: Case): readonly ActiveAlert[] => {
  const { facts } = about
  const member = hasPart(about, 'member') ? about : undefined
  const failure = member && failureRule(member)
  const conditions = failure
    ? [failure]
    : [
        hasPart(about, 'labeled') ? containerRule(about) : undefined,
        hasPart(about, 'service') ? serviceRule(about) : undefined,
        member && tagsRule(member),
        hasPart(about, 'server') ? serverRule(about) : undefined,
        member && agentRule(member),
        ...(member ? routeRule(member) : []),
      ]
  const alerts = made(facts, hasPart(about, 'drain') ? drainRule(about) : undefined, ...conditions)
  // People drain a server to work on it. So it may crash, stop or be switched off, unless they ask about it.
  const isDrained = alerts[0]?.code === 'drained' && about.server?.state !== 'ready'
  return isDrained && facts.searchTerm === undefined ? alerts.slice(0, 1) : alerts
})

/** Returns the alerts that the parts of this agent raise. */
export function raisedAlerts(facts: Facts): ActiveAlert[] {
  const problem = isHaproxyDown(facts) ? undefined : facts.balancer?.problem // `haproxy-down` has it
  const environments = environmentDifferences(facts.environments)
  return made(
    facts,
    problem,
    ...facts.raised,
    ...environments.map(found => ({ ...found, code: 'env-differs' as const })),
  )
}

export function poolCases(facts: Facts): PoolCase[] {
  const places = makeCases(facts).flatMap(about =>
    [...new Set(poolsOf(about))].map(pool => ({ pool, about })),
  )
  const byPool = groupBy(places, ({ pool }) => pool)
  return facts.pools.map(pool => {
    const cases = (byPool.get(pool.name) ?? []).map(({ about }) => about)
    return {
      facts,
      name: pool.name,
      counts: { ...pool, servers: pool.servers + missingServers(cases).length },
      hasMembers: cases.length > 0,
      hasFault: cases.some(about => caseAlerts(about).some(isFault)),
    }
  })
}

function nodeAlerts(facts: Facts): ActiveAlert[] {
  return made(facts, ...nodeRule(facts))
}

function made(facts: Facts, ...conditions: readonly (Condition | undefined)[]): ActiveAlert[] {
  return conditions.flatMap(condition => (condition === undefined ? [] : makeAlert(condition, facts)))
}

/** Leaves out the further faults of a server. They are mostly symptoms of the first one. */
function withFirstFault(alerts: readonly ActiveAlert[]): ActiveAlert[] {
  const isOwnFault = (alert: ActiveAlert) => isFault(alert) && alert.topic !== 'pool'
  return alerts.filter(alert => !isOwnFault(alert) || alert === alerts.find(isOwnFault))
}

/** Keeps the first of the alerts that are the same. Two agents, or two rules, can find one alert. */
function unique(alerts: readonly ActiveAlert[], keyOf: (alert: ActiveAlert) => string): ActiveAlert[] {
  return [...groupBy(alerts, keyOf).values()].flatMap(([first]) => first ?? [])
}
