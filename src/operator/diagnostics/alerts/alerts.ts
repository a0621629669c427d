/** Makes the one list of alerts from the facts. The most important alert comes first. */
import { groupBy, isAtLeast, LEVELS, memoize, type Topic } from '../../../base/tools/index.ts'
import { NO_SITE_POOL } from '../../../balancer/pool/index.ts'
import { findReplicas, type Replicas } from '../../../replicas/autoscaler/index.ts'
import { addressesIn, problemsOf } from './addresses.ts'
import { type Alert, fromRaised, fromReported, makeAlert, sentenceOf } from './alert.ts'
import { type Case, hostOf, isOff, makeCases, poolsOf, unreadyPool } from './cases.ts'
import { environmentDifferences } from './environments.ts'
import type { Facts, PoolFacts } from './facts.ts'
import { isBlinding } from './inhibition.ts'
import {
  CASE_RULES,
  isHaproxyDown,
  isServing,
  NODE_RULES,
  POOL_RULES,
  REPLICA_RULES,
  type Rule,
} from './rules.ts'
import type { PoolCase } from './types/pools.ts'
import type { Code } from './types/table.ts'

/**
 * The alert codes that the full list leaves out as routine. With autoscaling, for example, replicas
 * start and members leave all the time.
 */
const ROUTINE: readonly Code[] = ['left', 'stands-by', 'replica-starting', 'pool-degraded']

/**
 * Returns all alerts. If the facts have a search term, returns only the alerts about that term. The list
 * is empty if nothing matches the term.
 */
export function alertsOf(facts: Facts): Alert[] {
  // Among alerts of one level, those about servers in traffic come last.
  const cases = makeCases(facts).toSorted((a, b) => Number(isServing(a)) - Number(isServing(b)))
  const ofPools = poolAlerts(facts, facts.pools, cases)
  const isAboutAll = facts.searchTerm === undefined || isAboutNode(facts)
  return isAboutAll ? allAlerts(facts, ofPools, cases) : searchedAlerts(facts, ofPools, cases)
}

/** Lists the pools that are empty on purpose, or wait for the replica that a request has woken. */
export function sleepingPools(facts: Facts): string[] {
  const empty = facts.scaled.length === 0 ? [] : facts.pools.filter(({ ready }) => ready === 0)
  const alerts = empty.length === 0 ? [] : poolAlerts(facts, empty, makeCases(facts))
  const asleep = alerts.filter(({ code }) => code === 'pool-asleep').map(({ subject }) => subject)
  return [...asleep, ...(facts.unusedPools ?? [])]
}

/** Finds the alerts of a service or pool with `scale`. */
export function replicaAlerts(facts: Facts, replicas: Replicas): Alert[] {
  const pools = replicas.pool === undefined ? [] : [replicas.pool]
  return applyRules(REPLICA_RULES, { facts, name: replicas.name, replicas }).map(alert => ({
    ...alert,
    pools,
  }))
}

/**
 * Finds the servers that are missing from their pools, because their service or container is not ready.
 */
export function missingServers(cases: readonly Case[]): Case[] {
  return cases
    .filter(about => about.server === undefined)
    .filter(
      about =>
        about.labeled !== undefined || about.service !== undefined || unreadyPool(about) !== undefined,
    )
    .filter(about => about.labeled?.reason !== undefined || caseAlerts(about)[0]?.level === 'error')
}

/**
 * Returns the alerts about one server. The first alert is always kept. Later alerts are dropped if their
 * level is below `intended`, because they only report a good state or a past event. One report asks
 * four times for each server, so the rules run only the first time.
 */
export const caseAlerts = memoize((about: Case): readonly Alert[] => {
  const found = applyRules(CASE_RULES, about)
  // A failed member explains all else that is wrong with its servers.
  if (found[0]?.code === 'host-lost' || found[0]?.code === 'failed') return [found[0]]
  // People drain a server to work on it. So it may crash, stop or be switched off, unless they ask for it.
  const isDrained =
    found[0]?.code === 'drained' &&
    about.server?.state !== 'ready' &&
    about.facts.searchTerm === undefined
  const alerts = isDrained ? found.map(asIntended) : found
  return alerts.filter((alert, index) => index === 0 || isAtLeast('intended', alert))
})

/**
 * Makes a substitute alert for a pool whose requests have failed or waited. It is needed if the server
 * recovered before any rule saw its fault.
 */
export function assumedAlert(facts: Facts, name: string, failed: number): Alert {
  if (failed > 0) return fromRaised({ code: 'requests-fail', pool: name, failed }, facts)
  const pool = { balancer: facts.node, name, ready: 0, servers: 0, minServers: 1 }
  return makeAlert('pool-empty', { facts, name, pool, hasMembers: true, cause: undefined }, [name])
}

/**
 * Lists the alerts for a question without a specific subject. Within a level, alerts about this node
 * come first, because they can explain the alerts about servers.
 */
function allAlerts(facts: Facts, ofPools: readonly Alert[], cases: readonly Case[]): Alert[] {
  const node = { facts, name: facts.node }
  const raised = raisedAlerts(facts)
  const ofTopics = (...topics: Topic[]) => raised.filter(({ type }) => topics.includes(type.topic))
  const ofNode = [...ofTopics('host'), ...applyRules(NODE_RULES, node), ...ofTopics('member')]
  const ofReplicas = facts.scaled.flatMap(replicas =>
    replicaAlerts(facts, replicas).filter(
      ({ code }) => code !== 'missed-deploy' || !doHostsReportMissedDeploy(replicas, facts, raised),
    ),
  )
  const groups = [
    ...[...ofNode.filter(isBlinding), ...ofNode].map(alert => [alert]),
    ...ofReplicas.map(alert => [alert]),
    ...ofPools.filter(isNotable).map(alert => [alert]),
    ...cases.map(about => causesOf(caseAlerts(about).filter(isNotable))),
    ...[...raised, ...environmentAlerts(facts)].map(alert => [alert]),
  ]
  const own = withoutDuplicates(groups.flat())
  const isOwn = new Set(own)
  const ids = new Set(own.filter(({ level }) => level === 'error').map(({ id }) => id))
  const reported = facts.reported.filter(({ id }) => !ids.has(id) && ids.add(id))
  const alerts = worstFirst([
    ...groups.map(group => group.filter(alert => isOwn.delete(alert))),
    ...reported.map(alert => [fromReported(alert, facts)]),
  ])
  return alerts.length > 0 ? alerts : [makeAlert('well', node)]
}

/** True if each outdated host of a service has its own alert, which covers its whole application. */
function doHostsReportMissedDeploy(
  replicas: Replicas,
  facts: Facts,
  raised: readonly Alert[],
): boolean {
  const reports = [...raised, ...facts.reported].filter(({ code }) => code === 'release-outdated')
  return replicas.hosts.every(
    host => !host.isOutdated || reports.some(({ subject }) => subject === host.name),
  )
}

function searchedAlerts(facts: Facts, ofPools: readonly Alert[], cases: readonly Case[]): Alert[] {
  const { searchTerm, isAboutService, node } = facts
  // If a service of this host and a pool have the same name, the user means the service.
  const replicas = isAboutService ? undefined : findReplicas(facts.scaled, searchTerm)
  const pool = replicas?.pool ?? searchTerm
  const ofCases = cases.map(caseAlerts)
  const services = facts.services.filter(service => service.node === node)
  const names = new Set([
    searchTerm,
    ...[...cases, ...facts.members, ...services].map(({ name }) => name),
  ])
  const pools = new Set([pool, ...facts.servers.map(server => server.pool)])
  const raised = [...raisedAlerts(facts), ...environmentAlerts(facts)].filter(
    ({ type }) => type.subject,
  )
  const isNamed = ({ subject, type }: Alert) => type.topic !== 'pool' && names.has(subject)
  const isOfPool = (alert: Alert) =>
    alert.type.topic !== 'container' && alert.pools.some(name => pools.has(name))
  const alerts = [
    ...ofPools.filter(({ subject }) => subject === pool && !isAboutService),
    ...worstFirst([
      ...raised.filter(isNamed).map(alert => [alert]),
      ...routeAlerts(facts, ofPools, ofCases),
      ...ofCases,
    ]),
    ...raised.filter(isOfPool),
  ]
  return withoutDuplicates(
    replicas === undefined ? withAddresses(alerts, facts) : withReplicas(alerts, facts, replicas),
  )
}

function raisedAlerts(facts: Facts): Alert[] {
  // The sentence of `haproxy-down` already contains the problem.
  const problem = isHaproxyDown(facts) ? undefined : facts.balancer?.problem
  return [...(problem === undefined ? [] : [problem]), ...facts.raised].map(raised =>
    fromRaised(raised, facts),
  )
}

function environmentAlerts(facts: Facts): Alert[] {
  return environmentDifferences(facts.environments).map(found =>
    makeAlert('env-differs', { ...found, facts }),
  )
}

/**
 * Returns the alerts of the pools that the searched host name leads to, and `no-site` for each route
 * without a site. `no-site` is left out if a container is blocked, because that alert is more specific.
 */
function routeAlerts(
  facts: Facts,
  ofPools: readonly Alert[],
  ofCases: readonly (readonly Alert[])[],
): Alert[][] {
  const routes = facts.routes ?? []
  const routed = ofPools.filter(({ subject }) => routes.some(({ pool }) => pool === subject))
  const hasRefusal = ofCases.flat().some(({ about }) => about?.labeled?.isBlocked)
  const unserved = routes.filter(({ pool }) => pool === NO_SITE_POOL && !hasRefusal)
  const level = routed.length > 0 ? 'ok' : 'intended' // it is usual that a site has only some paths
  return [
    ...routed,
    ...unserved.map(({ route }): Alert => ({ ...makeAlert('no-site', { facts, name: route }), level })),
  ].map(alert => [alert])
}

/**
 * Adds the alerts about replicas. The list begins with the first error, if there is one. Next comes the
 * alert `replicas`, which says how many replicas there are, and why. The alert `set-by-hand` is left
 * out, because `replicas` already says that.
 */
function withReplicas(alerts: readonly Alert[], facts: Facts, replicas: Replicas): Alert[] {
  const all = [
    ...replicaAlerts(facts, replicas).filter(({ code }) => code !== 'set-by-hand'),
    ...alerts,
  ]
  const worst = all.filter(({ level }) => level === 'error').slice(0, 1)
  return [...worst, makeAlert('replicas', { facts, name: replicas.name, replicas }), ...all]
}

/** Adds the shared addresses that the question is about, and their alerts. */
function withAddresses(alerts: readonly Alert[], facts: Facts): readonly Alert[] {
  const addresses = addressesIn(facts)
  if (addresses.length === 0) return alerts
  const problems = addresses
    .flatMap(address => problemsOf(address, facts))
    .map(raised => [fromRaised(raised, facts)])
  const states = addresses.map(address =>
    makeAlert('shared-address', { facts, name: address.ip, address }),
  )
  const others = alerts.filter(({ code }) => code !== 'balancer') // it only says that the member is one
  return [...worstFirst([others, ...problems]), ...states]
}

function poolAlerts(facts: Facts, pools: readonly PoolFacts[], cases: readonly Case[]): Alert[] {
  const places = cases.flatMap(about => [...new Set(poolsOf(about))].map(pool => ({ pool, about })))
  const byPool = groupBy(places, ({ pool }) => pool)
  return pools.map(pool =>
    poolAlert(
      facts,
      pool,
      (byPool.get(pool.name) ?? []).map(({ about }) => about),
    ),
  )
}

function poolAlert(facts: Facts, pool: PoolFacts, inPool: readonly Case[]): Alert {
  const firstAlerts = inPool.map(about => caseAlerts(about).slice(0, 1))
  const notWell = worstFirst(firstAlerts).filter(alert => isAtLeast('intended', alert))
  // A pool is empty because of the server that has left it last.
  const [ofServer] = pool.ready === 0 ? notWell.toSorted((a, b) => outForMs(a) - outForMs(b)) : notWell
  const ofList = facts.raised.find(
    raised =>
      (raised.code === 'list-unknown' || raised.code === 'list-shrunk') && raised.pool === pool.name,
  )
  const root =
    ofServer ?? (ofList && pool.ready < pool.minServers ? fromRaised(ofList, facts) : undefined)
  const [alert] = applyRules(POOL_RULES, {
    facts,
    name: pool.name,
    pool: { ...pool, servers: pool.servers + missingServers(inPool).length },
    hasMembers: inPool.length > 0,
    cause: root && { level: root.level, sentence: sentenceOf(root) },
  }) as [Alert] // the last rule always applies
  return { ...alert, pools: [pool.name], root }
}

/** Returns how long the alert's server has been out of traffic. 0 for a server that is still leaving. */
function outForMs({ about }: Alert): number {
  if (about === undefined) return 0
  const { member, server, service, drain, facts } = about
  if (drain !== undefined) return facts.nowMs - Date.parse(drain.since)
  if (isOff(about)) return member?.statusAgeMs ?? Number.MAX_SAFE_INTEGER
  // A service can be `stopping` for a minute before it leaves the traffic.
  if (member?.status === 'leaving' || server?.why === 'draining' || service?.state === 'stopping')
    return 0
  return server?.statusAgeMs ?? service?.stateAgeMs ?? (about.labeled ? Number.MAX_SAFE_INTEGER : 0)
}

function asIntended(alert: Alert): Alert {
  return alert.level === 'error' ? { ...alert, level: 'intended' } : alert
}

function applyRules<Subject>(rules: readonly Rule<Subject>[], subject: Subject): Alert[] {
  return rules.map(rule => rule(subject)).filter(alert => alert !== undefined)
}

/**
 * True if the search term refers to this node as a whole. There are two cases:
 * - The term is `haproxy`, and this node is a balancer.
 * - The term is the node's name, and it matches no server and no service except HAProxy.
 */
function isAboutNode({ searchTerm, node, balancer, services, servers }: Facts): boolean {
  if (searchTerm === 'haproxy' && balancer !== undefined) return true
  return searchTerm === node && services.every(({ name }) => name === 'haproxy') && servers.length === 0
}

/** Keeps the first alert of each level. The others are mostly symptoms of it. */
function causesOf(alerts: readonly Alert[]): Alert[] {
  return alerts.filter(
    (alert, index) => alerts.findIndex(({ level }) => level === alert.level) === index,
  )
}

function isNotable(alert: Alert): boolean {
  return isAtLeast('info', alert) && !ROUTINE.includes(alert.code)
}

/** Sorts groups of alerts by the level of their first alert, the worst group first. */
function worstFirst(groups: readonly (readonly Alert[])[]): Alert[] {
  const rankOf = ([first]: readonly Alert[]) => LEVELS.indexOf(first?.level ?? 'ok')
  return groups.toSorted((a, b) => rankOf(b) - rankOf(a)).flat()
}

/** Removes duplicate alerts. Two agents, or two rules, can find the same alert. */
function withoutDuplicates(alerts: readonly Alert[]): Alert[] {
  const unique = groupBy(alerts, ({ code, subject, about, pools, fields }) => {
    const balancer = about?.server?.balancer ?? (fields as Partial<PoolCase>).pool?.balancer
    const isOfAllPlaces = code === 'container-notes' || code === 'host-lost'
    const place = isOfAllPlaces ? [] : [pools, balancer, about?.labeled?.routes]
    return JSON.stringify([code, subject, about && hostOf(about), ...place])
  })
  return [...unique.values()].flatMap(same => same.slice(0, 1))
}
