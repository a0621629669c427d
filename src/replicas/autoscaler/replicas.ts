/** The replicas of each service and pool with `scale`, as one node sees them. Pure. */
import { count, ifKnown, say, sumOf } from '../../base/tools/index.ts'
import { desiredReplicas } from '../placement/index.ts'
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
  /** The alive hosts of the service, sorted by name. Empty for a pool with its own `scale`. */
  readonly hosts: readonly ReplicaHost[]
  /** The hosts that have failed, with the local replicas that they announced last. */
  readonly lostHosts: readonly ReplicaHost[]
  /** The replicas that the traffic needs, with the reason. Undefined if no balancer has reported it. */
  readonly demand: Demand | undefined
}

export interface ReplicaHost extends LocalReplicas {
  readonly name: string
  /** Explains `unschedulable`. It is an error message from the container engine or from a replica. */
  readonly detail?: string | undefined
}

export interface ReplicaSources {
  /** All members, also this node. */
  readonly members: readonly Peer[]
  readonly demands: readonly Demand[]
  readonly overrideOf: (name: string) => number | undefined
  readonly detailOf: (host: string, service: string) => string | undefined
}

/** Lists the services and pools with `scale`, by name. */
export function replicasIn(sources: ReplicaSources): Replicas[] {
  const members = sources.members.filter(({ status }) => status !== 'left').sort(byName)
  const services = new Set(members.flatMap(({ locals }) => [...locals.keys()]))
  const pools = new Set(
    sources.demands.flatMap(({ pool, service }) => (service === undefined ? pool : [])),
  )
  return [
    ...[...services].map(name => ofService(name, { ...sources, members })),
    ...[...pools].filter(pool => !services.has(pool)).flatMap(pool => ofPool(pool, sources) ?? []),
  ].sort(byName)
}

/** Returns for example `web: 5 replicas (3 to 12). 140 requests/s need 4.6.` */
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

function ofService(name: string, sources: ReplicaSources): Replicas {
  const { members, detailOf } = sources
  const balancers = balancersOf(members)
  const hostsThatAre = (wanted: Peer['status']) =>
    members.flatMap(({ name: host, status, locals }): ReplicaHost[] => {
      const local = status === wanted ? locals.get(name) : undefined
      if (local === undefined) return []
      // Balancers notice a lost host some seconds before gossip does.
      const isDown =
        local.pool !== undefined && balancers.length > 0 && balancers.every(view => view.isDown(host))
      return [
        { ...local, name: host, serving: isDown ? 0 : local.serving, detail: detailOf(host, name) },
      ]
    })
  const [hosts, lostHosts] = [hostsThatAre('alive'), hostsThatAre('failed')]
  const locals = hosts.length > 0 ? hosts : lostHosts
  const pool = locals.find(local => local.pool !== undefined)?.pool
  const override = sources.overrideOf(name)
  const known = {
    name,
    pool,
    min: Math.max(...locals.map(({ min }) => min)),
    max: Math.max(...locals.map(({ max }) => max)),
    desired: desiredReplicas({ override, locals, balancers }),
    demand: highestDemand(sources, pool),
  }
  const now = { serving: sumOf(hosts, 'serving'), starting: sumOf(hosts, 'starting'), hosts, lostHosts }
  return { ...known, ...now, why: reasonOf(known, sources) }
}

function ofPool(pool: string, sources: ReplicaSources): Replicas | undefined {
  const demand = highestDemand(sources, pool)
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
    why: reasonOf(known, sources),
  }
}

function reasonOf(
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

function highestDemand({ demands }: ReplicaSources, pool: string | undefined): Demand | undefined {
  return demands.filter(demand => demand.pool === pool).sort((a, b) => b.wanted - a.wanted)[0]
}

function balancersOf(members: readonly Peer[]) {
  return members.flatMap(({ status, balancer }) => (status === 'alive' ? (balancer ?? []) : []))
}

function byName(a: { readonly name: string }, b: { readonly name: string }): number {
  return a.name < b.name ? -1 : Number(a.name > b.name)
}
