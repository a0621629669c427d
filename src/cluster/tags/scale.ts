/**
 * Reads what members' records say about replicas and deploys. Hosts announce the replicas that they run, and
 * balancers announce how many the traffic needs.
 */
import type { SerfMember } from '../../gossip/serf/index.ts'
import type { BalancerAnnouncement, LocalReplicas, Peer } from './local-replicas.ts'
import { type Announcer, recordOf } from './record.ts'
import { isBalancer } from './tags.ts'

/** Returns the pools in which a member has a service, also if no server is ready. The names are not checked. */
export function poolsIn(member: Announcer): string[] {
  return [...recordOf(member).pools.keys()]
}

/** Returns a member's local replicas by the name of their service. */
export function localReplicasIn(member: Announcer): ReadonlyMap<string, LocalReplicas> {
  return recordOf(member).replicas
}

/**
 * Returns the member without the pools and services that `isRefused` chooses.
 * @param isRefused gets the pool, which a worker lacks. For local replicas, it also gets the service
 */
export function withoutServices(
  member: SerfMember,
  isRefused: (pool: string | undefined, service?: string) => boolean,
): SerfMember & Announcer {
  const record = recordOf(member)
  const pools = new Map([...record.pools].filter(([pool]) => !isRefused(pool)))
  const replicas = new Map([...record.replicas].filter(([name, { pool }]) => !isRefused(pool, name)))
  const coming = new Map([...record.coming].filter(([pool]) => !isRefused(pool)))
  return { ...member, record: { ...record, pools, coming, replicas } }
}

/**
 * Returns the pools in which the member has a service, but no ready server. A pool with `scale` counts
 * only while the member is starting a replica, because a host without replicas is normal.
 */
export function unreadyPoolsIn(member: Announcer): string[] {
  const { pools, replicas } = recordOf(member)
  const idle = new Set([...replicas.values()].map(({ pool, starting }) => starting === 0 && pool))
  return [...pools].flatMap(([pool, endpoints]) => (endpoints === '' && !idle.has(pool) ? pool : []))
}

/**
 * Maps each pool to the `concurrency` of its service. If hosts announce different values, the highest
 * wins. If any host of the pool announces none, the pool has no limit. So no member can throttle the
 * servers of another member.
 */
export function concurrenciesIn(members: readonly SerfMember[]): Map<string, number> {
  const found = new Map<string, number>()
  for (const member of members.filter(({ status }) => status === 'alive')) {
    const declared = new Map<string | undefined, number>()
    for (const { pool, concurrency } of localReplicasIn(member).values())
      declared.set(pool, Math.max(declared.get(pool) ?? 0, concurrency))
    for (const pool of poolsIn(member))
      found.set(pool, Math.max(found.get(pool) ?? 0, declared.get(pool) || Number.POSITIVE_INFINITY))
  }
  return new Map([...found].filter(([, concurrency]) => Number.isFinite(concurrency)))
}

/** Reads what a balancer announces about replicas. Returns undefined if the member is no balancer. */
export function balancerViewIn(member: Announcer): BalancerAnnouncement | undefined {
  if (!isBalancer(member.tags)) return undefined
  const { wanted, down } = recordOf(member)
  return { wanted, isDown: host => down.has(host) }
}

/** A balancer that can call the orchestrator of a pool. */
export interface OrchestratorCaller {
  readonly name: string
  /** The balancer with the lowest rank calls the orchestrator. Failed calls raise a balancer's rank. */
  readonly rank: number
  readonly isCalling: boolean
}

/** Returns the alive balancers that have an orchestrator for the pool. */
export function callersOf(members: readonly SerfMember[], pool: string): OrchestratorCaller[] {
  return members.flatMap(member => {
    const entry = recordOf(member).calls.get(pool)
    const isCaller = entry !== undefined && member.status === 'alive' && isBalancer(member.tags)
    return isCaller ? { name: member.name, ...entry } : []
  })
}

/**
 * Converts a member into the `Peer` that placement uses. The status `leaving` becomes `alive`, because
 * it can be outdated: a member that leaves during a network split can keep it long after its return. A
 * member that really leaves is still recognized, because its record says that it is drained.
 */
export function peerOf(member: SerfMember): Peer {
  const { name, status } = member
  return {
    name,
    status:
      status === 'leaving' ? 'alive' : status === 'alive' || status === 'failed' ? status : 'left',
    locals: localReplicasIn(member),
    balancer: balancerViewIn(member),
  }
}

/** Lists the applications that a host has. */
export function applicationsIn(member: Announcer): string[] {
  return [...recordOf(member).deploys.keys()]
}

/** Returns the number of the deploy whose servers a host runs. */
export function deployNumberIn(member: Announcer, application: string): number | undefined {
  const numbers = recordOf(member).deploys.get(application)
  return numbers?.tried ?? numbers?.complete
}

/** Returns the number of a host's last complete deploy. */
export function completeNumberIn(member: Announcer, application: string): number | undefined {
  return recordOf(member).deploys.get(application)?.complete
}

/** True while a host tries a new release of an application, and until its servers have gone back. */
export function hasLease(member: Announcer, application: string): boolean {
  return recordOf(member).deploys.get(application)?.tried !== undefined
}
