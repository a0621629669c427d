/** Finds the containers and routes that match a host name, a container's name or a Compose service. */
import type { BalancerSettings } from '../../../balancer/haproxy/index.ts'
import { type LabeledServerStatus, coversHost, coversPath } from '../../../balancer/routes/index.ts'
import type { Facts } from '../alerts/facts.ts'
import type { Sources } from './sources.ts'

/** Matches a host name or URL, such as `https://shop.example.org:8443/api`. Captures host and path. */
const SITE = /^(?:https?:\/\/)?([*\w.-]+?)\.?(?::\d+)?(\/[^?#]*)?(?:[?#].*)?$/

export type SiteMatches = Required<Pick<Facts, 'containers' | 'routes'>>

/** Finds the containers and routes that match a search term. Without a term, returns all containers. */
export function findSites(
  { containers, balancer }: Pick<Sources, 'containers' | 'balancer'>,
  searchTerm: string | undefined,
): SiteMatches {
  if (searchTerm === undefined) return { containers: containers(), routes: [] }
  const [, name = '', path] = SITE.exec(searchTerm) ?? []
  const host = name.toLowerCase()
  const routes = balancer === undefined ? [] : findRoutes(balancer.settings(), host, path)
  const isOfHost = (route: string) => {
    const [, pattern = '', ownPath = ''] = /^([^/]*)(.*)$/.exec(route) ?? []
    return coversHost(pattern, host) && (path === undefined || coversPath(ownPath, `${path}$`))
  }
  // A container in a pool counts only if the requests really go there. A more exact route can have them.
  const matches = (labeled: LabeledServerStatus) =>
    namesOf(labeled).includes(searchTerm) ||
    (balancer !== undefined && labeled.pool !== undefined
      ? routes.some(({ pool }) => pool === labeled.pool)
      : labeled.routes.some(isOfHost))
  return { containers: containers().filter(matches), routes }
}

/** Lists the names by which people ask for a container. */
export function namesOf({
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
 * Finds the routes that requests for a host name and path take. Without `path`, covers all paths of the
 * host.
 */
export function findRoutes(
  { frontends }: BalancerSettings,
  host: string,
  path: string | undefined,
): SiteMatches['routes'] {
  const found = Object.values(frontends).flatMap(({ routes, pool, tls }) => {
    const isNamed = (names: readonly string[]) => names.some(name => coversHost(name, host))
    if (!isNamed([...routes.flatMap(route => route.host), ...(tls?.hosts ?? [])])) return []
    const ofHost = routes.filter(route => route.host.length === 0 || isNamed(route.host))
    const all = [...ofHost, ...(pool === null ? [] : [{ path: null, pool }])]
    const last = all.findIndex(
      route => !route.path || (path !== undefined && coversPath(route.path, `${path}$`)),
    )
    const used = path === undefined ? all.slice(0, last + 1 || undefined) : all.slice(last, last + 1)
    return used.map(route => ({ route: host + (route.path ?? ''), pool: route.pool }))
  })
  return [...new Map(found.map(route => [`${route.route} ${route.pool}`, route])).values()]
}
