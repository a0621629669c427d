/**
 * Determines which domains each side of a network partition can serve (docs/decisions/0075). Does no
 * I/O.
 */

/**
 * The hosts that one pool depends on to serve requests. Hosts are identified by their IP addresses in
 * the cluster.
 */
export interface PoolHosts {
  readonly pool: string
  /** The pool's domains. */
  readonly names: readonly string[]
  readonly servers: readonly { readonly ip: string; readonly isReady: boolean }[]
  /** The hosts that could start a server for the pool. */
  readonly hosts: readonly string[]
  /**
   * The hosts on which an incoming request starts a server, because the service scales to zero
   * (`min: 0`).
   */
  readonly wakesOn: readonly string[]
  /**
   * The hosts that run the application's backing services, such as its database. The pool needs all of
   * these hosts.
   */
  readonly backing: readonly string[]
}

/**
 * What this side of a network partition (the hosts that this load balancer can reach) can serve,
 * compared with the other side. A pool that has no domain is counted as one domain.
 */
export interface PartitionComparison {
  /** The domains that this side can serve. */
  readonly served: readonly string[]
  /** The domains in `served` that the other side cannot serve. */
  readonly exclusive: readonly string[]
  /** The domains that depend on a host on the other side. */
  readonly lacking: readonly string[]
  /**
   * How many more domains this side of the partition serves than the other side, at the least. It
   * compares what this side actually serves now with everything that the other side could possibly
   * serve. Because each side overestimates the other, they never both get a positive value, even while
   * both are starting replicas.
   */
  readonly lead: number
  /** The number of pools that this side can serve. */
  readonly livePools: number
}

type IsReachable = (ip: string) => boolean

/**
 * Compares the domains that this side of a network partition serves with those that the other side
 * could serve.
 * @param isReachableLocally returns true for each host that this side can reach
 * @param mayBeReachableRemotely returns true for each host that the other side may be able to reach
 */
export function comparePartitionSides(
  pools: readonly PoolHosts[],
  isReachableLocally: IsReachable,
  mayBeReachableRemotely: IsReachable,
): PartitionComparison {
  const routes = pools.flatMap(pool =>
    (pool.names.length > 0 ? pool.names : [`pool ${pool.pool}`]).map(name => ({ name, pool })),
  )
  const all = [...Map.groupBy(routes, ({ name }) => name)].map(([name, domainRoutes]) => {
    const states = domainRoutes.map(({ pool }) => classifyPool(pool, isReachableLocally))
    const isLacking = states.includes('lacking')
    const isThere = domainRoutes.every(({ pool }) => couldServePool(pool, mayBeReachableRemotely))
    return { name, isLacking, isServed: !isLacking && states.includes('served'), isThere }
  })
  const namesWith = (test: (each: (typeof all)[number]) => boolean) =>
    all.filter(test).map(({ name }) => name)
  const exclusive = namesWith(({ isServed, isThere }) => isServed && !isThere)
  return {
    served: namesWith(({ isServed }) => isServed),
    exclusive,
    lacking: namesWith(({ isLacking }) => isLacking),
    lead: exclusive.length - namesWith(({ isLacking, isThere }) => isLacking && isThere).length,
    livePools: pools.filter(pool => classifyPool(pool, isReachableLocally) === 'served').length,
  }
}

/**
 * Returns whether this side of a network partition can serve a pool.
 * - `served`: this side has a ready server, or can start one when a request arrives.
 * - `lacking`: the pool depends on hosts on the other side.
 * - `empty`: this side has no ready server, but the other side has no server either. Unlike `lacking`,
 *   this doesn't keep this side from serving the other pools of the same domain.
 */
function classifyPool(
  pool: PoolHosts,
  isReachableLocally: IsReachable,
): 'served' | 'lacking' | 'empty' {
  const { servers, wakesOn } = pool
  if (!couldServePool(pool, isReachableLocally)) return 'lacking'
  if (
    servers.some(({ ip, isReady }) => isReady && isReachableLocally(ip)) ||
    wakesOn.some(isReachableLocally)
  )
    return 'served'
  return servers.every(({ ip }) => isReachableLocally(ip)) ? 'empty' : 'lacking'
}

function couldServePool({ servers, hosts, backing }: PoolHosts, isReachable: IsReachable): boolean {
  const all = [...hosts, ...servers.map(({ ip }) => ip)]
  return backing.every(isReachable) && (all.length === 0 || all.some(isReachable))
}
