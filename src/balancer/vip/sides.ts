/** Says which names each side of a split can serve (docs/decisions/0075). Pure. */
import { groupBy } from '../../base/tools/index.ts'

/** The hosts that the requests of one pool need, by their addresses in the cluster. */
export interface PoolHosts {
  readonly pool: string
  /** Its names in DNS. */
  readonly names: readonly string[]
  readonly servers: readonly { readonly ip: string; readonly isReady: boolean }[]
  /** The hosts that could start a server. */
  readonly hosts: readonly string[]
  /** The hosts on which a request starts one, because of `min: 0`. */
  readonly wakesOn: readonly string[]
  /** The hosts of its application's backing services, such as a database. It needs all of them. */
  readonly backing: readonly string[]
}

/** A pool without a name in DNS counts as one name. */
export interface Sides {
  /** The names that this side can serve. */
  readonly served: readonly string[]
  /** The part of `served` that the other side cannot serve. */
  readonly exclusive: readonly string[]
  /** The names that need a host on the other side. */
  readonly lacking: readonly string[]
  /**
   * This side serves at least this many names more. It counts what this side does, against all that the other one
   * could do. So it is never positive on both sides, even while both start replicas.
   */
  readonly lead: number
  /** The number of pools that this side can serve. */
  readonly livePools: number
}

type Reach = (ip: string) => boolean

/** @param mayBeThere true for each host that the other side may reach */
export function sidesOf(pools: readonly PoolHosts[], isHere: Reach, mayBeThere: Reach): Sides {
  const routes = pools.flatMap(pool =>
    (pool.names.length > 0 ? pool.names : [`pool ${pool.pool}`]).map(name => ({ name, pool })),
  )
  const all = [...groupBy(routes, ({ name }) => name)].map(([name, own]) => {
    const states = own.map(({ pool }) => stateOf(pool, isHere))
    const isLacking = states.includes('lacking')
    const isThere = own.every(({ pool }) => couldRun(pool, mayBeThere))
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
    livePools: pools.filter(pool => stateOf(pool, isHere) === 'served').length,
  }
}

/** `empty`: it has no server on either side. Such a pool must not hold back the other pools of its name. */
function stateOf(pool: PoolHosts, isHere: Reach): 'served' | 'lacking' | 'empty' {
  const { servers, wakesOn } = pool
  if (!couldRun(pool, isHere)) return 'lacking'
  if (servers.some(({ ip, isReady }) => isReady && isHere(ip)) || wakesOn.some(isHere)) return 'served'
  return servers.every(({ ip }) => isHere(ip)) ? 'empty' : 'lacking'
}

function couldRun({ servers, hosts, backing }: PoolHosts, reaches: Reach): boolean {
  const all = [...hosts, ...servers.map(({ ip }) => ip)]
  return backing.every(reaches) && (all.length === 0 || all.some(reaches))
}
