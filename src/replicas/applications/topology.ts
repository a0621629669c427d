/** Determines which hosts an application's requests depend on. This file does no I/O. */
import { toFullName } from '../../cluster/tags/tags.ts'
import type { Release } from './schema.ts'

/** The hosts of a release, by their addresses in the cluster. */
export interface Topology {
  readonly hosts: readonly string[]
  readonly balancers: readonly string[]
  /**
   * For each pool, `hosts` lists the hosts that run its services. `backing` lists the hosts of the
   * services that the pool is assumed to depend on, such as a database.
   */
  readonly pools: ReadonlyMap<
    string,
    { readonly hosts: readonly string[]; readonly backing: readonly string[] }
  >
}

/**
 * Computes the hosts that each of a release's pools depends on. Services don't declare their
 * dependencies, so a pool is assumed to need every service that can be reached by name, such as a
 * database. A pool that only serves static files needs no other service.
 */
export function computeTopology(
  application: string,
  { origin, hosts: ips = {}, balancers = [] }: Release,
): Topology {
  const { services = [], ports = {} } = origin ?? {}
  const ipsOf = (some: typeof services) =>
    some.flatMap(({ hosts = Object.keys(ips) }) => hosts.flatMap(label => ips[label] ?? []))
  const backing = ipsOf(
    services.filter(({ name, hasAddress }) => hasAddress ?? Object.hasOwn(ports, name)),
  )
  const byPool = Map.groupBy(services, ({ name, written }) =>
    toFullName(application, written.settings.pool ?? name),
  )
  const pools = [...byPool].map(([pool, poolServices]) => {
    const isStatic = poolServices.every(({ written }) => written.static !== undefined)
    return [pool, { hosts: ipsOf(poolServices), backing: isStatic ? [] : backing }] as const
  })
  return { hosts: Object.values(ips), balancers, pools: new Map(pools) }
}
