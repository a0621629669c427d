/**
 * Reads what members' records say about replicas and deploys. Hosts announce the replicas that they
 * run, and load balancers announce how many replicas the traffic needs.
 */
import type { SerfMember } from '../../gossip/serf/index.ts'
import type { BalancerAnnouncement, LocalReplicas, Peer } from './local-replicas.ts'
import { type Announcer, recordOf } from './record.ts'
import { isBalancer } from './tags.ts'

/**
 * Returns the pools in which a member has a service, even if none of its servers is ready. The pool
 * names aren't validated.
 */
export function listAnnouncedPools(member: Announcer): string[] {
  return [...recordOf(member).pools.keys()]
}

/** Returns a member's local replicas, keyed by service name. */
export function getLocalReplicas(member: Announcer): ReadonlyMap<string, LocalReplicas> {
  return recordOf(member).replicas
}

/**
 * Returns a copy of the member whose record omits the pools and services for which `isRefused` returns
 * true.
 * @param isRefused Receives the pool name, which is undefined for a worker. For local replicas, it also
 *   receives the service name.
 */
export function withoutRefusedServices(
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
 * Returns the pools in which the member has a service but no ready server. A pool with `scale` is only
 * included while the member is starting a replica, because it is normal for a host to run no replicas.
 */
export function listUnreadyPools(member: Announcer): string[] {
  const { pools, replicas } = recordOf(member)
  const idle = new Set([...replicas.values()].map(({ pool, starting }) => starting === 0 && pool))
  return [...pools].flatMap(([pool, endpoints]) => (endpoints === '' && !idle.has(pool) ? pool : []))
}

/**
 * Maps each pool to the `concurrency` of its service, which limits the concurrent requests per replica.
 * If hosts announce different limits, the highest is used, so that one member can't throttle another
 * member's servers. For the same reason, a pool is omitted if any of its hosts announces no limit.
 */
export function computePoolConcurrencies(members: readonly SerfMember[]): Map<string, number> {
  const limitsByPool = new Map<string, number>()
  for (const member of members.filter(({ status }) => status === 'alive')) {
    const declared = new Map<string | undefined, number>()
    for (const { pool, concurrency } of getLocalReplicas(member).values())
      declared.set(pool, Math.max(declared.get(pool) ?? 0, concurrency))
    for (const pool of listAnnouncedPools(member))
      limitsByPool.set(
        pool,
        Math.max(limitsByPool.get(pool) ?? 0, declared.get(pool) || Number.POSITIVE_INFINITY),
      )
  }
  return new Map([...limitsByPool].filter(([, concurrency]) => Number.isFinite(concurrency)))
}

/**
 * Returns what a load balancer announces about replicas, or undefined if the member isn't a load
 * balancer.
 */
export function toBalancerAnnouncement(member: Announcer): BalancerAnnouncement | undefined {
  if (!isBalancer(member.tags)) return undefined
  const { wanted, down } = recordOf(member)
  return { wanted, isDown: host => down.has(host) }
}

/** A load balancer that can call a pool's orchestrator. */
export interface OrchestratorCaller {
  readonly name: string
  /** The load balancer with the lowest rank calls the orchestrator. Failed calls raise its rank. */
  readonly rank: number
  readonly isCalling: boolean
}

/** Returns the load balancers that are alive and have an orchestrator configured for the pool. */
export function listOrchestratorCallers(
  members: readonly SerfMember[],
  pool: string,
): OrchestratorCaller[] {
  return members.flatMap(member => {
    const entry = recordOf(member).calls.get(pool)
    const isCaller = entry !== undefined && member.status === 'alive' && isBalancer(member.tags)
    return isCaller ? { name: member.name, ...entry } : []
  })
}

/**
 * Converts a member to the `Peer` type that placement uses. The status `leaving` is treated as `alive`
 * because it can be out of date: a member that leaves during a network partition can keep that status
 * long after it returns. A member that really is leaving is still recognized, because its record says
 * that it is drained.
 */
export function toPeer(member: SerfMember): Peer {
  const { name, status } = member
  return {
    name,
    status:
      status === 'leaving' ? 'alive' : status === 'alive' || status === 'failed' ? status : 'left',
    locals: getLocalReplicas(member),
    balancer: toBalancerAnnouncement(member),
  }
}

/** Returns the names of the applications that are deployed on a host. */
export function listAnnouncedApplications(member: Announcer): string[] {
  return [...recordOf(member).deploys.keys()]
}

/**
 * Returns the number of the deploy whose servers a host currently runs, even if that deploy isn't
 * complete yet. Returns undefined if the host doesn't have the application.
 */
export function getRunningDeployNumber(member: Announcer, application: string): number | undefined {
  const numbers = recordOf(member).deploys.get(application)
  return numbers?.tried ?? numbers?.complete
}

/** Returns the number of a host's last complete deploy. */
export function getCompletedDeployNumber(member: Announcer, application: string): number | undefined {
  return recordOf(member).deploys.get(application)?.complete
}

/**
 * Returns true while a host is testing a new release of the application. After a rollback, it stays
 * true until the host's servers run the earlier release again.
 */
export function hasLease(member: Announcer, application: string): boolean {
  return recordOf(member).deploys.get(application)?.tried !== undefined
}
