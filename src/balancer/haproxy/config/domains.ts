/** Turns each pool's `domains` setting into routes and certificates for a frontend. */
import { hostOf, PLAIN_HTTP_PREFIX, PUBLIC_HOST, splitDomain } from '../../../base/tools/index.ts'

interface Frontend {
  readonly bind: readonly string[]
  readonly mode?: string | undefined
  readonly pool: string | null
  readonly routes: readonly { host: string[]; path: string | null; pool: string }[]
  readonly tls: { readonly hosts: string[] } | null
}

/** The settings that list a pool's domains. */
export interface DomainSettings {
  readonly domains: readonly string[] | null
  readonly redirect_from: readonly string[] | null
}

type Pools = Readonly<Record<string, DomainSettings>>

/** Returns the public domains under which clients reach these pools, sorted and without duplicates. */
export function listPublicDomains(
  pools: Readonly<
    Record<
      string,
      { readonly [Key in 'domains' | 'redirect_from']?: string | readonly string[] | null | undefined }
    >
  >,
): string[] {
  const all = Object.values(pools).flatMap(pool =>
    [pool.domains ?? [], pool.redirect_from ?? []].flat(),
  )
  const names = all.map(domain => hostOf(domain))
  return [...new Set(names)].filter(name => PUBLIC_HOST.test(name)).sort()
}

/**
 * Returns the domains among `certified` whose plain HTTP requests a frontend redirects to HTTPS, even
 * before their certificates arrive. The exceptions are the domains that a pool lists as `http://NAME`,
 * and those in `redirect_from`, which the pool redirects straight to their target.
 */
export function listRedirectedDomains(certified: readonly string[], pools: Pools): string[] {
  const exceptions = Object.values(pools).flatMap(({ domains, redirect_from }) => [
    ...(domains ?? []).filter(domain => domain.startsWith(PLAIN_HTTP_PREFIX)),
    ...(redirect_from ?? []),
  ])
  const exempt = new Set(exceptions.map(domain => hostOf(domain)))
  return certified.filter(host => !exempt.has(host))
}

/** Returns the pools' domains that get a certificate. */
function listHttpsDomains(pools: Pools): string[] {
  const all = Object.values(pools).flatMap(({ domains }) => domains ?? [])
  return [...new Set(all.map(splitDomain).flatMap(({ host, isHttps }) => (isHttps ? host : [])))]
}

/**
 * Finds the frontend that serves the pools' domains, which is the first one that accepts plain HTTP.
 * Returns its name and its settings.
 */
export function findFrontendForDomains<F extends Frontend>(frontends: Readonly<Record<string, F>>) {
  return Object.entries(frontends).find(([, { bind, mode }]) => bind.length > 0 && mode !== 'tcp')
}

/**
 * Returns the frontends with routes and certificates added for the domains of all pools. The frontend's
 * explicit routes stay first, so that they can override individual paths of a domain.
 * @param defaultTls the default `tls` settings, for a frontend that has none
 * @param report called for each conflict, such as a domain that two pools claim
 */
export function addDomainRoutes<F extends Frontend>(
  frontends: Readonly<Record<string, F>>,
  pools: Pools,
  defaultTls: NonNullable<F['tls']>,
  report: (path: readonly PropertyKey[], message: string) => void,
): Readonly<Record<string, F>> {
  const claims = Object.entries(pools).flatMap(([pool, { domains, redirect_from }]) =>
    [...(domains ?? []), ...(redirect_from ?? [])].map(domain => ({ pool, ...splitDomain(domain) })),
  )
  const [first] = claims
  if (first === undefined) return frontends
  const [name, frontend] = findFrontendForDomains(frontends) ?? []
  if (name === undefined || frontend === undefined) {
    report(['pools', first.pool, 'domains'], 'needs an HTTP frontend that has a "bind" address')
    return frontends
  }
  const owners = new Map<string, string | null>([['*', frontend.pool]])
  for (const { host, path, pool } of frontend.routes)
    for (const routeHost of host) owners.set(routeHost + (path ?? ''), pool)
  const schemes = new Map(claims.toReversed().map(({ host, isHttps }) => [host, isHttps]))
  for (const { pool, host, path, isHttps } of claims) {
    const owner = owners.get(host + path) ?? pool
    if (owner !== pool)
      report(['pools', pool, 'domains'], `${host + path} is already routed to pool ${owner}`)
    else if (schemes.get(host) !== isHttps)
      report(
        ['pools', pool, 'domains'],
        `${host} is listed both with and without ${PLAIN_HTTP_PREFIX}; use the same form for all of its paths`,
      )
    owners.set(host + path, owner)
  }
  // HAProxy uses the first matching route, so sort the most specific domains first, and the longest
  // paths first within a domain.
  const widthOf = (host: string) => (host.startsWith('*') ? 1_000 - host.length : 0)
  const routes = claims
    .filter(({ host, path }) => host + path !== '*')
    .sort((a, b) => widthOf(a.host) - widthOf(b.host) || b.path.length - a.path.length)
    .map(({ pool, host, path }) => ({ host: host === '*' ? [] : [host], path: path || null, pool }))
  const redirected = Object.values(pools).flatMap(({ redirect_from }) => redirect_from ?? [])
  const certified = [
    ...listHttpsDomains(pools),
    ...redirected.filter(name => !name.startsWith(PLAIN_HTTP_PREFIX)),
  ]
  const hosts = [...new Set([...(frontend.tls?.hosts ?? []), ...certified])]
  const tls = hosts.length === 0 ? frontend.tls : { ...(frontend.tls ?? defaultTls), hosts }
  const pool = owners.get('*') ?? null
  return { ...frontends, [name]: { ...frontend, pool, routes: [...frontend.routes, ...routes], tls } }
}
