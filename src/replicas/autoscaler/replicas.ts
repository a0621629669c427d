/**
 * Computes this node's view of the replicas of each service and pool that has `scale`. This file is
 * pure.
 */
import { count, ifKnown, memoize, say, sumOf } from '../../base/tools/index.ts'
import { computeDesiredReplicas } from '../placement/index.ts'
import type { Peer, LocalReplicas } from '../../cluster/tags/local-replicas.ts'
import type { Demand } from './responses.ts'
import { type ScaleReason, toSentence } from './sentences.ts'

/** The replicas of one service, or of one pool that has its own `scale` setting. */
export interface Replicas {
  readonly name: string
  /** The pool that sends requests to the replicas. Undefined for a worker, which has no pool. */
  readonly pool: string | undefined
  readonly min: number
  readonly max: number
  /** How many replicas should run. */
  readonly desired: number
  readonly why: ScaleReason
  readonly serving: number
  readonly starting: number
  /** The service's live hosts, sorted by name. Empty for a pool that has its own `scale` setting. */
  readonly hosts: readonly ReplicaHost[]
  /** The hosts that have failed, each with the local replicas that it last announced. */
  readonly lostHosts: readonly ReplicaHost[]
  /**
   * The number of replicas that the traffic needs, with the reason. Undefined if no load balancer has
   * reported it.
   */
  readonly demand: Demand | undefined
}

export interface ReplicaHost extends LocalReplicas {
  readonly name: string
  /** The error message from Docker or from a replica that explains `unschedulable`. */
  readonly detail?: string | undefined
}

export interface ReplicaSources {
  /** All members, including this node. */
  readonly members: readonly Peer[]
  readonly demands: readonly Demand[]
  readonly overrideOf: (name: string) => number | undefined
  readonly detailOf: (host: string, service: string) => string | undefined
}

/**
 * The maximum number of load balancers that are taken into account in reports. The limit is needed
 * because a malicious member can invent any number of them.
 */
const BALANCERS_MAX = 16

const balancersOf = memoize((members: readonly Peer[]) =>
  members.flatMap(({ balancer }) => balancer ?? []),
)

/** Lists the replicas of all services and pools that have `scale`, sorted by name. */
export function listReplicas(sources: ReplicaSources): Replicas[] {
  const members = sources.members.filter(({ status }) => status !== 'left').sort(byName)
  // Index the members by service instead of scanning all members for each service, because a malicious
  // member can invent thousands of both.
  const services = new Map<string, Peer[]>()
  for (const member of members)
    for (const name of member.locals.keys())
      if (services.get(name)?.push(member) === undefined) services.set(name, [member])
  const balancers = members.filter(({ status, balancer }) => status === 'alive' && balancer)
  const balancerSources = { ...sources, members: balancers.slice(0, BALANCERS_MAX) }
  const pools = new Set(
    sources.demands.flatMap(({ pool, service }) => (service === undefined ? pool : [])),
  )
  return [
    ...[...services].map(([name, hosts]) => buildServiceReplicas(name, hosts, balancerSources)),
    ...[...pools]
      .filter(pool => !services.has(pool))
      .flatMap(pool => buildPoolReplicas(pool, balancerSources) ?? []),
  ].sort(byName)
}

/**
 * Summarizes a service's replicas and the reason for their number. The text begins like
 * `web: 5 replicas (3 to 12).`
 */
export function replicasSentence({
  name,
  min,
  max,
  desired,
  serving,
  starting,
  why,
}: Replicas): string {
  const limits = min < max ? ` (${min} to ${max})` : ''
  const now =
    serving === desired ? '' : `, ${serving} serving${ifKnown`, ${starting || undefined} starting`}`
  return say`${name}: ${count(desired, 'replica')}${limits}${now}. ${toSentence(why)}.`
}

/**
 * Computes the replicas of one service.
 * @param members the hosts of the service
 * @param sources the other inputs. Here, `sources.members` contains only the load balancers.
 */
function buildServiceReplicas(
  name: string,
  members: readonly Peer[],
  sources: ReplicaSources,
): Replicas {
  const { detailOf } = sources
  const balancers = balancersOf(sources.members)
  const hosts: ReplicaHost[] = []
  const lostHosts: ReplicaHost[] = []
  for (const { name: node, status, locals: own } of members) {
    const host = withHostName(own.get(name) as LocalReplicas, node)
    // Use the load balancers' view too, because they notice a failed host a few seconds before gossip
    // does.
    const isDown =
      host.pool !== undefined && balancers.length > 0 && balancers.every(view => view.isDown(node))
    const detail = detailOf(node, name)
    const list = status === 'alive' ? hosts : lostHosts
    list.push(isDown || detail ? { ...host, serving: isDown ? 0 : host.serving, detail } : host)
  }
  const locals = hosts.length > 0 ? hosts : lostHosts
  const pool = locals.find(local => local.pool !== undefined)?.pool
  const override = sources.overrideOf(name)
  const known = {
    name,
    pool,
    min: Math.max(...locals.map(({ min }) => min)),
    max: Math.max(...locals.map(({ max }) => max)),
    desired: computeDesiredReplicas({ override, locals, balancers }),
    demand: findHighestDemand(sources, pool),
    serving: sumOf(hosts, 'serving'),
    starting: sumOf(hosts, 'starting'),
    hosts,
    lostHosts,
  }
  return Object.assign(known, { why: determineScaleReason(known, sources) })
}

/**
 * Caches the objects that `withHostName` creates. With 200 hosts there are 10,000 entries, and copying them
 * took nearly all the time of a pass.
 */
const replicaHostCache = new WeakMap<LocalReplicas, ReplicaHost>()

function withHostName(local: LocalReplicas, name: string): ReplicaHost {
  const known = replicaHostCache.get(local)
  const host = known?.name === name ? known : { name, ...local }
  if (host !== known) replicaHostCache.set(local, host)
  return host
}

function buildPoolReplicas(pool: string, sources: ReplicaSources): Replicas | undefined {
  const demand = findHighestDemand(sources, pool)
  if (demand === undefined) return undefined
  const { min, max, ready } = demand
  const wanted = Math.max(
    demand.wanted,
    ...balancersOf(sources.members).map(view => view.wanted.get(pool) ?? 0),
  )
  const known = {
    name: pool,
    pool,
    min,
    max,
    desired: Math.min(max, sources.overrideOf(pool) ?? wanted),
    demand,
  }
  return {
    ...known,
    serving: ready,
    starting: 0,
    hosts: [],
    lostHosts: [],
    why: determineScaleReason(known, sources),
  }
}

function determineScaleReason(
  {
    name,
    pool = '',
    min,
    max,
    desired,
    demand,
  }: Pick<Replicas, 'name' | 'pool' | 'min' | 'max' | 'desired' | 'demand'>,
  { members, overrideOf }: ReplicaSources,
): ScaleReason {
  if (overrideOf(name) !== undefined) return { code: 'scale-by-hand', name }
  if (min === max) return { code: 'scale-fixed' }
  if (demand?.wanted === desired) {
    const { reason, need, requestsPerSecond } = demand
    return { ...reason, code: `scale-${reason.code}`, need, requestsPerSecond } as ScaleReason
  }
  if (desired === 0) return { code: 'scale-asleep' }
  const wanting = members.filter(
    ({ status, balancer }) => status === 'alive' && balancer?.wanted.has(pool),
  )
  if (wanting.length === 0) return { code: 'scale-unwatched' }
  const highest = wanting.filter(({ balancer }) => (balancer?.wanted.get(pool) ?? 0) >= desired)
  return {
    code: 'scale-wanted',
    balancers: (highest.length > 0 ? highest : wanting).map(({ name }) => name),
  }
}

function findHighestDemand({ demands }: ReplicaSources, pool: string | undefined): Demand | undefined {
  return demands.filter(demand => demand.pool === pool).sort((a, b) => b.wanted - a.wanted)[0]
}

function byName(a: { readonly name: string }, b: { readonly name: string }): number {
  return a.name < b.name ? -1 : Number(a.name > b.name)
}
