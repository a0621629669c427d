/** Finds the containers and routes that match a domain, a container name or a Compose service. */
import type { BalancerSettings } from '../../../balancer/haproxy/index.ts'
import { type LabeledServerStatus, coversHost, coversPath } from '../../../balancer/routes/index.ts'
import type { Facts } from '../alerts/facts.ts'
import type { Sources } from './sources.ts'

/**
 * Matches a domain or a URL such as `https://shop.example.org:8443/api`, and captures the domain and
 * the path.
 */
const SITE = /^(?:https?:\/\/)?([*\w.-]+?)\.?(?::\d+)?(\/[^?#]*)?(?:[?#].*)?$/

export type SiteMatches = Required<Pick<Facts, 'containers' | 'routes'>>

/** Finds the containers and routes that match a search term. Without a term, returns all containers. */
export function findMatchingContainersAndRoutes(
  { containers, balancer }: Pick<Sources, 'containers' | 'balancer'>,
  searchTerm: string | undefined,
): SiteMatches {
  if (searchTerm === undefined) return { containers: containers(), routes: [] }
  const [, name = '', path] = SITE.exec(searchTerm) ?? []
  const host = name.toLowerCase()
  const routes = balancer === undefined ? [] : findRoutes(balancer.settings(), host, path)
  const coversSite = (route: string) => {
    const [, pattern = '', ownPath = ''] = /^([^/]*)(.*)$/.exec(route) ?? []
    return coversHost(pattern, host) && (path === undefined || coversPath(ownPath, `${path}$`))
  }
  // If a container is in a pool, it only matches a domain whose requests are really routed to that
  // pool. Its labels aren't enough, because a more specific route may send the requests elsewhere.
  const matches = (labeled: LabeledServerStatus) =>
    listContainerNames(labeled).includes(searchTerm) ||
    (balancer !== undefined && labeled.pool !== undefined
      ? routes.some(({ pool }) => pool === labeled.pool)
      : labeled.routes.some(coversSite))
  return { containers: containers().filter(matches), routes }
}

/** Lists the names that a user can search for to find a container. */
export function listContainerNames({
  container: { name, host, project, service },
  pool,
}: LabeledServerStatus): string[] {
  return [
    name,
    `${host}/${name}`,
    host,
    project,
    service,
    project && `${project}/${service}`,
    pool,
  ].filter(word => word !== undefined)
}

/**
 * Finds the routes that handle requests for a domain and path. If `path` is undefined, returns the
 * routes for all paths of the domain.
 */
export function findRoutes(
  { frontends }: BalancerSettings,
  host: string,
  path: string | undefined,
): SiteMatches['routes'] {
  const found = Object.values(frontends).flatMap(({ routes, pool, tls }) => {
    const isNamed = (names: readonly string[]) => names.some(name => coversHost(name, host))
    if (!isNamed([...routes.flatMap(route => route.host), ...(tls?.hosts ?? [])])) return []
    const hostRoutes = routes.filter(route => route.host.length === 0 || isNamed(route.host))
    const all = [...hostRoutes, ...(pool === null ? [] : [{ path: null, pool }])]
    const last = all.findIndex(
      route => !route.path || (path !== undefined && coversPath(route.path, `${path}$`)),
    )
    const used = path === undefined ? all.slice(0, last + 1 || undefined) : all.slice(last, last + 1)
    return used.map(route => ({ route: host + (route.path ?? ''), pool: route.pool }))
  })
  return [...new Map(found.map(route => [`${route.route} ${route.pool}`, route])).values()]
}
