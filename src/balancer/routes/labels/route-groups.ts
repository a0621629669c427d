import { groupKey, RouteGroup, ROUTES_MAX } from '../route-group.ts'
import type { ParsedLabels } from './parsed-labels.ts'

/**
 * Returns the routes that the containers of one host ask for, grouped by pool.
 * @param containers ordered oldest first
 */
export function buildRouteGroups(
  containers: readonly { name: string; reading: ParsedLabels }[],
): RouteGroup[] {
  const groups = new Map<string, RouteGroup>()
  let routesLeft = ROUTES_MAX
  for (const { name, reading } of containers)
    for (const [pool, poolRoutes] of Map.groupBy(reading.routes, route => route.pool)) {
      const routes = poolRoutes.map(({ host, path, except }) => ({
        host,
        ...(path && { path }),
        ...(except && { except }),
      }))
      const { settings = {}, weight = 1 } = reading.servers.find(server => server.pool === pool) ?? {}
      const group: RouteGroup = {
        container: name.slice(0, 64),
        ...(pool && { pool }),
        routes,
        settings: { ...settings },
      }
      if (weight !== 1) (groups.get(groupKey(group)) ?? group).hasWeights = true
      if (groups.has(groupKey(group)) || routes.length > routesLeft) continue
      // One invalid group would make load balancers refuse all of this host's routes.
      if (!RouteGroup.safeParse(group).success) continue
      groups.set(groupKey(group), group)
      routesLeft -= routes.length
    }
  return [...groups.values()]
}
