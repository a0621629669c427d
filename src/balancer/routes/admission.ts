/**
 * Decides which routes and servers from container labels a load balancer accepts (docs/decisions/0020).
 * This file does no I/O.
 */
import { balancer } from '../haproxy/config/schema.ts'
import type { BalancerSettings, FrontendSettings, PoolSettings } from '../haproxy/index.ts'
import { NO_SITE_POOL, type WantedServer } from '../pool/index.ts'
import {
  coversHost,
  coversPath,
  EXCEPTIONS_MAX,
  groupKey,
  LABEL_POOL_PREFIX,
  type RouteClaim,
  ROUTES_MAX,
  stripMatchSuffix,
} from './route-group.ts'
import type { AdmissionRefusal } from './sentences.ts'

/**
 * The only pool settings that labels may set. Other settings would let a malicious member refer to
 * files on the load balancer, or exhaust its memory.
 */
const ALLOWED_LABEL_SETTINGS = ['sticky', 'check', 'server_tls']
const DISALLOWED_CLAIM_MESSAGE = 'its agent sent names or settings that labels are not allowed to set'
const TOO_MANY_ROUTES_MESSAGE = `labels can define at most ${ROUTES_MAX} routes, and the remaining capacity is reserved for hosts that have only a few routes`
/**
 * Above this total number of routes, the load balancer reserves the remaining capacity for members that
 * have few routes. For example, if a member's new routes would leave room for only 50 more, they are
 * accepted only if that member would then have at most 50 routes.
 */
const ROUTES_NEARLY_FULL = 0.8 * ROUTES_MAX
const NOT_FOUND_RULE =
  'http-request return status 404 content-type text/plain string "No site is configured for this domain.\\n"'
const CHECK_INTERVAL_MS_MIN = 100

/** The claims that `admitClaims` decides on, and the other facts that it needs besides the settings. */
export interface AdmissionFacts {
  /** The name of the member that runs this load balancer. */
  readonly self: string
  readonly dashboardHost: string | undefined
  /** The routes that containers ask for, oldest claim first. */
  readonly claims: readonly RouteClaim[]
  readonly formerHosts: readonly string[]
  /**
   * The pools in the agent's configuration that have ever had a server, or that a member has ever
   * announced.
   */
  readonly usedPools: readonly string[]
  /** HAProxy's error message for each claim that HAProxy refused, by `claimKey`. */
  readonly refusedByHaproxy: ReadonlyMap<string, string>
}

/**
 * The result of `admitClaims`: the routes and pools that were accepted, and the reasons for refusing the
 * others.
 */
export interface Admission<T extends BalancerSettings = BalancerSettings> {
  /** The load balancer's settings, extended with the admitted routes and their pools. */
  readonly settings: T
  /** The claims that have at least one admitted route. */
  readonly admitted: readonly RouteClaim[]
  /** The domains of the admitted routes. */
  readonly hosts: readonly string[]
  /**
   * The display name of each pool that was created from labels. The name is the pool's first route,
   * such as `example.org/api`.
   */
  readonly titles: ReadonlyMap<string, string>
  /** The claimed routes that respond with 503, because no container is allowed to serve them. */
  readonly blocked: ReadonlySet<string>
  /** The default pools that respond with 404, because they have never been used. */
  readonly unusedPools: readonly string[]
  readonly refusals: readonly AdmissionRefusal[]
}

interface Route {
  readonly host: string
  readonly path: string | null
  readonly except?: readonly string[]
  /** The pool that gets the requests. If it is undefined, the frontend's default pool gets them. */
  readonly pool?: string
}

/**
 * Adds the routes from container labels to the load balancer's settings, as far as those settings
 * allow. The routes in the agent's configuration take precedence.
 */
export function admitClaims<T extends BalancerSettings>(
  configured: T,
  facts: AdmissionFacts,
): Admission<T> {
  const names = new DomainPolicy(configured, facts)
  const { served, unserved, pools, admitted, refusals } = decideClaims(configured, facts, names)
  const hosts = [...new Set(served.map(({ host }) => host))]
  // A refused route responds with 503. At most `ROUTES_MAX` refused routes are kept, plus all those
  // whose domain also has accepted routes. For example, if a refused route for `/admin` were dropped,
  // an accepted route for `/` would serve `/admin`, although that path may need protection.
  const protectsPath = ({ host }: Route) => hosts.some(name => coversHost(name, host))
  const claimed = new Set([...hosts, ...unserved.map(({ host }) => host)])
  // Below, each domain gets a catch-all route that responds with 503 to the paths that no container
  // serves. Skip a domain if an accepted route, such as one for a wildcard, already serves those paths,
  // because the catch-all would hide that route.
  const hasWildcard = (host: string) =>
    claimed.has(host) &&
    served.some(route => (!route.path || route.host !== host) && coversHost(route.host, host))
  const fallbackHosts = [...claimed, ...facts.formerHosts, ...(configured.labels.hosts ?? [])].filter(
    host => host !== '*' && !hasWildcard(host) && names.findRefusal(host, facts.self) === undefined,
  )
  const sorted = [...served, ...unserved].sort(compareBySpecificity)
  const routes = [
    ...served,
    ...served.flatMap(route => buildRoutesForExcludedPaths(route, sorted)),
    ...unserved.filter(protectsPath),
    ...unserved.filter(route => !protectsPath(route)).slice(0, ROUTES_MAX),
    ...fallbackHosts.slice(0, 4 * ROUTES_MAX).map(host => ({ host, path: null, pool: NO_SITE_POOL })),
  ]
  const labelPools = [...pools].map(([name, { settings }]) => [name, settings] as const)
  const unusedPools =
    fallbackHosts.length + served.length === 0 ? [] : findUnusedDefaultPools(configured, facts)
  const settings = withRoutes(
    withNotFoundRules(configured, unusedPools),
    [...names.buildRoutesForReservedDomains(routes), ...routes],
    labelPools,
  )
  const titles = new Map(served.toReversed().map(route => [route.pool ?? '', formatRouteTitle(route)]))
  const blocked = new Set(unserved.map(toRouteKey))
  for (const route of served) blocked.delete(toRouteKey(route))
  return { settings, admitted: [...admitted], hosts, titles, blocked, unusedPools, refusals }
}

/**
 * Admits or refuses each route of each claim.
 * @returns among other things, the routes that get a pool (`served`) and the refused routes that
 *   respond with 503 (`unserved`)
 */
function decideClaims(configured: BalancerSettings, facts: AdmissionFacts, names: DomainPolicy) {
  const owners = new RouteOwners()
  const served: Route[] = []
  const refusedRoutes: { readonly route: Route; readonly replicas: readonly RouteClaim[] }[] = []
  const pools = new Map<string, { readonly settings: PoolSettings; readonly key: string }>()
  const admitted = new Set<RouteClaim>()
  const refusals: AdmissionRefusal[] = []
  for (const [key, replicas] of Map.groupBy(facts.claims, groupKey))
    for (const claim of replicas) {
      const { member, container, pool = '' } = claim
      const { routes, settings } = validateClaim(claim)
      const isNameUsed = pool in configured.pools || (pools.get(pool)?.key ?? key) !== key
      const problem =
        facts.refusedByHaproxy.get(claimKey(claim)) ??
        (settings === undefined ? DISALLOWED_CLAIM_MESSAGE : undefined) ??
        (isNameUsed ? `another pool is already named ${pool}` : undefined) ??
        (!pools.has(pool) && !owners.hasRoomFor(claim) ? TOO_MANY_ROUTES_MESSAGE : undefined)
      if (routes === undefined)
        refusals.push({
          code: 'route-refused',
          member,
          container,
          route: 'its site',
          pool: claim.pool,
          problem: DISALLOWED_CLAIM_MESSAGE,
        })
      for (const route of routes ?? []) {
        const refusalDetails = { member, container, route: toRouteKey(route), pool: claim.pool }
        const code = names.findRefusal(route.host, member)
        const rival = owners.findConflictingClaim(route, replicas)
        if (code !== undefined) refusals.push({ code, ...refusalDetails, host: route.host })
        else if (rival !== undefined && pool !== '')
          refusals.push({
            code: 'route-taken',
            ...refusalDetails,
            first: rival.container,
            firstMember: rival.member,
          })
        else if (problem === undefined && settings !== undefined && pool !== '') {
          if (owners.add(route, claim)) served.push({ ...route, pool })
          if (!pools.has(pool))
            pools.set(pool, { settings: withRoundRobinIfWeighted(settings, replicas), key })
          admitted.add(claim)
        } else {
          if (problem !== undefined)
            refusals.push({ code: 'route-refused', ...refusalDetails, problem })
          if (rival === undefined) refusedRoutes.push({ route, replicas })
        }
      }
    }
  // Refused routes respond with 503. The exception is a refused route for a path, such as
  // `example.org/api`, if another member's later claim was given the domain. That route is dropped,
  // because its 503 would block part of the other member's site.
  const unserved = refusedRoutes
    .filter(
      ({ route, replicas }) =>
        !route.path || owners.findConflictingClaim(route, replicas) === undefined,
    )
    .map(({ route }): Route => ({ ...route, pool: NO_SITE_POOL }))
  return { served, unserved, pools, admitted, refusals }
}

/**
 * Switches the pool to `roundrobin` if its containers have weights. With `leastconn`, idle servers
 * would take turns regardless of their weights.
 */
function withRoundRobinIfWeighted(
  settings: PoolSettings,
  replicas: readonly RouteClaim[],
): PoolSettings {
  return replicas.some(({ hasWeights }) => hasWeights)
    ? { ...settings, balance: 'roundrobin' }
    : settings
}

/**
 * Builds a route for each path in a route's `except` list. Each new route points to the pool of the
 * next best route that matches the path, or to `NO_SITE_POOL` if there is none.
 * @param all every route, including the refused ones, with the most specific route first
 */
function buildRoutesForExcludedPaths({ host, except = [] }: Route, all: readonly Route[]): Route[] {
  if (except.length === 0) return []
  const others = all.filter(other => coversHost(other.host, host))
  const poolFor = (path: string) =>
    others.find(
      other =>
        coversPath(other.path ?? '', path) && !other.except?.some(left => coversPath(left, path)),
    )?.pool ?? NO_SITE_POOL
  // Routes for an exact domain take precedence over routes for a wildcard. A new route for
  // `www.example.org/api` would therefore hide an existing route for `*.example.org/api/v2`. To prevent
  // that, also add a route for `www.example.org/api/v2`.
  const wildcardPaths = others
    .filter(other => other.host !== host)
    .flatMap(other => [other.path ?? '', ...(other.except ?? [])])
  return except.flatMap(left => {
    const paths = [...new Set([left, ...wildcardPaths.filter(path => coversPath(left, path))])]
    if (paths.length > EXCEPTIONS_MAX) return { host, path: left, pool: NO_SITE_POOL }
    return paths.map(path => ({ host, path, pool: poolFor(path) }))
  })
}

/**
 * Finds the frontends' default pools that are not in use. If all sites come from labels, only scanners
 * reach the default pool, and their requests shouldn't wait for a server or count as failures.
 */
function findUnusedDefaultPools(configured: BalancerSettings, { usedPools }: AdmissionFacts): string[] {
  if (configured.template !== 'slots' && configured.template !== 'named') return []
  const frontends = Object.values(configured.frontends)
  const hasOwnSite = (pool: string) =>
    frontends.some(
      frontend =>
        frontend.routes.some(route => route.pool === pool) ||
        (frontend.pool === pool &&
          frontend.tls?.hosts.some(host => !configured.labels.hosts?.includes(host))),
    )
  return [
    ...new Set(frontends.flatMap(({ pool, mode }) => (mode === 'tcp' ? [] : (pool ?? [])))),
  ].filter(pool => {
    const { from, scale } = configured.pools[pool] ?? {}
    return (
      !usedPools.includes(pool) &&
      !from &&
      !scale &&
      !Object.hasOwn(configured.extra.pools, pool) &&
      !hasOwnSite(pool)
    )
  })
}

function withNotFoundRules<T extends BalancerSettings>(configured: T, pools: readonly string[]): T {
  if (pools.length === 0) return configured
  const lines = Object.fromEntries(pools.map(pool => [pool, [NOT_FOUND_RULE]]))
  return {
    ...configured,
    extra: { ...configured.extra, pools: { ...configured.extra.pools, ...lines } },
  }
}

/**
 * Returns a key that identifies a claim. The key changes whenever any part of the claim that HAProxy
 * could refuse changes.
 */
export function claimKey(claim: RouteClaim): string {
  return JSON.stringify([claim.member, groupKey(claim), claim.settings])
}

/**
 * Returns true if a server is allowed in its pool. A pool that was created from labels only accepts the
 * servers of members whose claim was admitted. A pool in the agent's configuration only accepts labeled
 * containers if the pool is listed in `labels.pools`.
 */
export function isAdmitted(
  server: WantedServer,
  configured: BalancerSettings,
  { admitted }: Admission,
): boolean {
  const { pool, host, isLabeled } = server
  if (pool in configured.pools || !(pool.startsWith(LABEL_POOL_PREFIX) || pool === NO_SITE_POOL))
    return isLabeled !== true || configured.labels.pools.includes(pool)
  return admitted.some(claim => claim.pool === pool && claim.member === host)
}

/**
 * Decides which domains labels may claim, by comparing the domains that the agent's configuration uses
 * with the domains that `labels.hosts` opens to labels.
 */
class DomainPolicy {
  readonly #own: readonly string[]
  readonly #open: readonly string[] | null
  readonly #self: string

  constructor({ frontends, pools, labels }: BalancerSettings, { self, dashboardHost }: AdmissionFacts) {
    const ofFrontend = ({ tls, routes }: FrontendSettings) => [
      ...(tls?.hosts ?? []),
      ...routes.flatMap(({ host }) => host),
    ]
    this.#own = Object.values(frontends)
      .flatMap(ofFrontend)
      .concat(dashboardHost ?? [])
    // A default pool gets the requests for all domains that the settings don't list. If that pool
    // restricts its servers with `allow_servers`, ignore a `*` in `labels.hosts`. Otherwise, a
    // container could get around the restriction by claiming those domains in its labels.
    const isDefaultLimited = Object.values(frontends).some(
      ({ pool, mode }) => mode !== 'tcp' && pools[pool ?? '']?.allow_servers,
    )
    this.#open = isDefaultLimited ? (labels.hosts ?? []).filter(host => host !== '*') : labels.hosts
    this.#self = self
  }

  /**
   * Returns the reason why a member's labels may not claim the domain `host`, or undefined if they may.
   * Labels may claim the domains that match `labels.hosts`, unless the load balancer's own settings use
   * the domain under a more specific pattern. If `labels.hosts` isn't set, only this host's own
   * containers may claim domains.
   */
  findRefusal(host: string, member: string): 'host-closed' | 'host-not-listed' | undefined {
    const best = (names: readonly string[]) =>
      Math.max(0, ...names.filter(name => coversHost(name, host)).map(rateSpecificity))
    const open = best(this.#open ?? (member === this.#self ? ['*'] : []))
    if (best(this.#own) > open) return 'host-closed'
    return open === 0 ? 'host-not-listed' : undefined
  }

  /**
   * Returns routes that send the domains in the load balancer's own settings to the frontend's default
   * pool. Without these routes, a wildcard from labels, such as `*.example.org`, would capture those
   * domains.
   */
  buildRoutesForReservedDomains(routes: readonly Route[]): Route[] {
    return this.#own
      .filter(host => this.findRefusal(host, this.#self) === 'host-closed')
      .filter(host => routes.some(route => coversHost(route.host, host)))
      .map(host => ({ host, path: null }))
  }
}

/** Tracks which claim owns each route and each domain. */
class RouteOwners {
  readonly #byRoute = new Map<string, RouteClaim>()
  readonly #byHost = new Map<string, RouteClaim[]>()

  /**
   * Records that a claim serves a route.
   * @returns false if another replica already owns the route
   */
  add(route: Route, claim: RouteClaim): boolean {
    this.#byHost.set(route.host, [...(this.#byHost.get(route.host) ?? []), claim])
    if (this.#byRoute.has(toOwnershipKey(route))) return false
    this.#byRoute.set(toOwnershipKey(route), claim)
    return true
  }

  hasRoomFor({ member, routes }: RouteClaim): boolean {
    const total = this.#byRoute.size + routes.length
    if (total <= ROUTES_NEARLY_FULL) return true
    const own = [...this.#byRoute.values()].filter(claim => claim.member === member).length
    return own + routes.length <= ROUTES_MAX - total
  }

  /**
   * Finds an earlier claim that prevents these replicas from getting the route. A member that owns a
   * domain also reserves all other paths of that domain. A member that owns a wildcard reserves every
   * domain that the wildcard matches.
   */
  findConflictingClaim(route: Route, replicas: readonly RouteClaim[]): RouteClaim | undefined {
    const same = this.#byRoute.get(toOwnershipKey(route))
    if (same !== undefined) return replicas.includes(same) ? undefined : same
    const [, ofHost = []] =
      [...this.#byHost]
        .filter(([host]) => coversHost(host, route.host))
        .sort(([a], [b]) => rateSpecificity(b) - rateSpecificity(a))[0] ?? []
    return ofHost.some(owner => replicas.some(({ member }) => member === owner.member))
      ? undefined
      : ofHost[0]
  }
}

function toRouteKey({ host, path }: Route): string {
  return `${host}${path ?? ''}`
}

function formatRouteTitle({ host, path }: Route): string {
  return host + stripMatchSuffix(path ?? '').replace(/\/$/, '')
}

/**
 * Returns the key under which a route is owned. `/api` and `/api*` get the same key: they match nearly
 * the same requests, so they must not go to different claims.
 */
function toOwnershipKey(route: Route): string {
  return toRouteKey(route).replace(/\*$/, '')
}

/** Compares routes for sorting: the most specific domain comes first, and then the longest path. */
function compareBySpecificity(a: Route, b: Route): number {
  const lengthOf = ({ path }: Route) => stripMatchSuffix(path ?? '').length
  return (
    rateSpecificity(b.host) - rateSpecificity(a.host) ||
    lengthOf(b) - lengthOf(a) ||
    Number(toRouteKey(a) > toRouteKey(b)) - Number(toRouteKey(a) < toRouteKey(b))
  )
}

/**
 * Rates how specific a domain pattern is. An exact domain rates highest, and a longer wildcard rates
 * higher than a shorter one.
 */
function rateSpecificity(pattern: string): number {
  return pattern.startsWith('*') ? pattern.length : Number.MAX_SAFE_INTEGER
}

/**
 * Validates a claim's routes and settings against the schema of the `balancer` settings, and fills in
 * the defaults. In the result, `routes` or `settings` is undefined if that part of the claim is
 * invalid.
 */
function validateClaim({ pool, routes, settings }: RouteClaim) {
  const parse = (given: object) =>
    balancer.safeParse({
      frontends: {
        site: { bind: ':80', routes: routes.map(({ host, path }) => ({ host, path, pool: 'site' })) },
      },
      pools: { site: given },
    })
  const isOfLabels =
    Object.keys(settings).every(key => ALLOWED_LABEL_SETTINGS.includes(key)) &&
    (settings['server_tls'] as { ca?: unknown } | null | undefined)?.ca === undefined
  const exceptions = routes.flatMap(({ except = [] }) => except.map(path => ({ path, pool: 'site' })))
  const areExceptionsValid =
    exceptions.length === 0 ||
    balancer.safeParse({ frontends: { site: { bind: ':80', routes: exceptions } } }).success
  const isNameValid = pool === undefined || /^site_[\w-]{1,43}$/.test(pool)
  const parsed = isOfLabels && isNameValid && areExceptionsValid ? parse(settings).data : undefined
  const whole =
    (parsed?.pools['site']?.check.interval ?? 0) >= CHECK_INTERVAL_MS_MIN ? parsed : undefined
  const valid = (whole ?? parse({}).data)?.frontends['site']?.routes
  return {
    routes: valid?.map(({ host: [host = ''], path }, at): Route => {
      const except = routes[at]?.except?.filter(other => coversPath(path ?? '', other))
      return { host, path: path || null, except: except ?? [] }
    }),
    settings: whole?.pools['site'],
  }
}

/** Adds routes and pools to the settings. If routes have the same host and path, the first one wins. */
function withRoutes<T extends BalancerSettings>(
  configured: T,
  routes: readonly Route[],
  labelPools: readonly (readonly [string, PoolSettings])[],
): T {
  if (routes.length === 0) return configured
  const sorted = [
    ...new Map(routes.toReversed().map(route => [toRouteKey(route), route])).values(),
  ].sort(compareBySpecificity)
  const frontends = Object.entries(configured.frontends).map(([name, frontend]) => {
    const added = sorted.map(({ host, path, pool }) => {
      return { host: [host], path, pool: pool ?? frontend.pool ?? NO_SITE_POOL }
    })
    return [
      name,
      frontend.mode === 'tcp' ? frontend : { ...frontend, routes: [...frontend.routes, ...added] },
    ]
  })
  // Requests to this pool fail immediately instead of waiting for a server, because the pool never gets
  // one.
  const noSite = balancer.parse({ pools: { none: { hold: { time: '0s' }, slots: 1 } } }).pools['none']
  const added = Object.fromEntries(labelPools.toSorted(([a], [b]) => (a < b ? -1 : 1)))
  const pools = Object.assign(Object.create(null), configured.pools, added, {
    [NO_SITE_POOL]: noSite,
  }) as T['pools']
  return { ...configured, frontends: Object.fromEntries(frontends) as T['frontends'], pools }
}
