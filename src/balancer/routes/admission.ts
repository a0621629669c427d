/**
 * Decides which routes and servers from container labels a balancer accepts (docs/decisions/0020). Pure.
 */
import { groupBy } from '../../base/tools/index.ts'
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
  withoutMark,
} from './route-group.ts'
import type { AdmissionRefusal } from './sentences.ts'

/**
 * The only pool settings that labels may set. With other settings, a member could refer to files on the
 * balancer, or use up its memory.
 */
const SETTINGS_OF_LABELS = ['sticky', 'check', 'server_tls']
const NOT_OF_LABELS = 'its agent sent names or settings that labels are not allowed to set'
const TOO_MANY = `labels can define at most ${ROUTES_MAX} routes, and the remaining capacity is reserved for hosts that have only a few routes`
/**
 * Above this total, the balancer saves the remaining room for members with few routes. A member then
 * gets more routes only if its own number stays at or below the number of free routes.
 */
const ROUTES_NEARLY_FULL = 0.8 * ROUTES_MAX
const NOT_FOUND =
  'http-request return status 404 content-type text/plain string "No site is configured for this domain.\\n"'
const CHECK_INTERVAL_MS_MIN = 100

/** The claims that `admit` decides about, and the facts that it needs beside the settings. */
export interface AdmissionFacts {
  /** The name of the member that runs this balancer. */
  readonly self: string
  readonly dashboardHost: string | undefined
  /** The routes that containers ask for, oldest claim first. */
  readonly claims: readonly RouteClaim[]
  readonly formerHosts: readonly string[]
  /** The pools of `muster.yaml` that have ever had a server, or that a member has ever announced. */
  readonly usedPools: readonly string[]
  /** HAProxy's error message for each claim that it refuses, by `claimKey`. */
  readonly refusedByHaproxy: ReadonlyMap<string, string>
}

/** The decision of `admit`. */
export interface Admission<T extends BalancerSettings = BalancerSettings> {
  /** The balancer's settings, with the routes and pools of the admitted routes. */
  readonly settings: T
  /** The claims of which at least one route was admitted. */
  readonly admitted: readonly RouteClaim[]
  /** The host names of the admitted routes. */
  readonly hosts: readonly string[]
  /**
   * Maps each pool that labels have created to its display name: its first route, like
   * `example.org/api`.
   */
  readonly titles: ReadonlyMap<string, string>
  /** The claimed routes that are answered with 503, because no container may serve them. */
  readonly blocked: ReadonlySet<string>
  /** The default pools that answer 404, because they have never been used. */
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
 * Adds the routes from container labels to the balancer's settings, as far as these settings allow. The
 * routes of `muster.yaml` take precedence.
 */
export function admit<T extends BalancerSettings>(own: T, facts: AdmissionFacts): Admission<T> {
  const names = new HostNames(own, facts)
  const owners = new Owners()
  const served: Route[] = []
  const refusedRoutes: { readonly route: Route; readonly replicas: readonly RouteClaim[] }[] = []
  const pools = new Map<string, { readonly settings: PoolSettings; readonly key: string }>()
  const admitted = new Set<RouteClaim>()
  const refusals: AdmissionRefusal[] = []
  for (const [key, replicas] of groupBy(facts.claims, groupKey))
    for (const claim of replicas) {
      const { member, container, pool = '' } = claim
      const { routes, settings } = complete(claim)
      const isNameUsed = pool in own.pools || (pools.get(pool)?.key ?? key) !== key
      const problem =
        facts.refusedByHaproxy.get(claimKey(claim)) ??
        (settings === undefined ? NOT_OF_LABELS : undefined) ??
        (isNameUsed ? `another pool is already named ${pool}` : undefined) ??
        (!pools.has(pool) && !owners.hasRoomFor(claim) ? TOO_MANY : undefined)
      if (routes === undefined)
        refusals.push({
          code: 'route-refused',
          member,
          container,
          route: 'its site',
          pool: claim.pool,
          problem: NOT_OF_LABELS,
        })
      for (const route of routes ?? []) {
        const who = { member, container, route: keyOf(route), pool: claim.pool }
        const code = names.refusalOf(route.host, member)
        const first = owners.rivalOf(route, replicas)
        if (code !== undefined) refusals.push({ code, ...who, host: route.host })
        else if (first !== undefined && pool !== '')
          refusals.push({
            code: 'route-taken',
            ...who,
            first: first.container,
            firstMember: first.member,
          })
        else if (problem === undefined && settings !== undefined && pool !== '') {
          if (owners.add(route, claim)) served.push({ ...route, pool })
          if (!pools.has(pool)) pools.set(pool, { settings: withBalance(settings, replicas), key })
          admitted.add(claim)
        } else {
          if (problem !== undefined) refusals.push({ code: 'route-refused', ...who, problem })
          if (first === undefined) refusedRoutes.push({ route, replicas })
        }
      }
    }
  const hosts = [...new Set(served.map(({ host }) => host))]
  // A refused route must not block a part of a site that another host has got meanwhile.
  const unserved = refusedRoutes
    .filter(({ route, replicas }) => !route.path || owners.rivalOf(route, replicas) === undefined)
    .map(({ route }): Route => ({ ...route, pool: NO_SITE_POOL }))
  // Without its 503, a protected path of a served name would be open. So these routes have no limit.
  const protectsPath = ({ host }: Route) => hosts.some(name => coversHost(name, host))
  const claimed = new Set([...hosts, ...unserved.map(({ host }) => host)])
  // The other paths of a name belong to a wildcard, if one has them.
  const hasWildcard = (host: string) =>
    claimed.has(host) &&
    served.some(route => (!route.path || route.host !== host) && coversHost(route.host, host))
  const known = [...claimed, ...facts.formerHosts, ...(own.labels.hosts ?? [])].filter(
    host => host !== '*' && !hasWildcard(host) && names.refusalOf(host, facts.self) === undefined,
  )
  const sorted = [...served, ...unserved].sort(byExactness)
  const routes = [
    ...served,
    ...served.flatMap(route => exceptionsOf(route, sorted)),
    ...unserved.filter(protectsPath),
    ...unserved.filter(route => !protectsPath(route)).slice(0, ROUTES_MAX),
    ...known.slice(0, 4 * ROUTES_MAX).map(host => ({ host, path: null, pool: NO_SITE_POOL })),
  ]
  const labelPools = [...pools].map(([name, { settings }]) => [name, settings] as const)
  const unusedPools = known.length + served.length === 0 ? [] : unusedDefaultPools(own, facts)
  const settings = withRoutes(
    withNotFound(own, unusedPools),
    [...names.closedRoutesFor(routes), ...routes],
    labelPools,
  )
  const titles = new Map(served.toReversed().map(route => [route.pool ?? '', titleOf(route)]))
  const blocked = new Set(unserved.map(keyOf))
  for (const route of served) blocked.delete(keyOf(route))
  return { settings, admitted: [...admitted], hosts, titles, blocked, unusedPools, refusals }
}

/**
 * Switches the pool to `roundrobin` if its containers have weights. With `leastconn`, idle servers would
 * take turns, whatever their weights are.
 */
function withBalance(settings: PoolSettings, replicas: readonly RouteClaim[]): PoolSettings {
  return replicas.some(({ hasWeights }) => hasWeights)
    ? { ...settings, balance: 'roundrobin' }
    : settings
}

/**
 * Makes a route for each path in `except`. Each new route leads to the pool of the next best route that
 * matches the path. If no route matches, it leads to `NO_SITE_POOL`.
 * @param all every route, including the refused ones, with the most specific route first
 */
function exceptionsOf({ host, except = [] }: Route, all: readonly Route[]): Route[] {
  if (except.length === 0) return []
  const others = all.filter(other => coversHost(other.host, host))
  const poolFor = (path: string) =>
    others.find(
      other =>
        coversPath(other.path ?? '', path) && !other.except?.some(left => coversPath(left, path)),
    )?.pool ?? NO_SITE_POOL
  // A route for the exact name hides those of a wildcard. So their paths need routes, too.
  const ofWildcards = others
    .filter(other => other.host !== host)
    .flatMap(other => [other.path ?? '', ...(other.except ?? [])])
  return except.flatMap(left => {
    const paths = [...new Set([left, ...ofWildcards.filter(path => coversPath(left, path))])]
    if (paths.length > EXCEPTIONS_MAX) return { host, path: left, pool: NO_SITE_POOL }
    return paths.map(path => ({ host, path, pool: poolFor(path) }))
  })
}

/**
 * Finds the frontends' default pools that are not in use. If all sites come from labels, only scanners
 * reach the default pool. Their requests must not wait for a server, and must not count as failed.
 */
function unusedDefaultPools(own: BalancerSettings, { usedPools }: AdmissionFacts): string[] {
  if (own.template !== 'slots' && own.template !== 'named') return []
  const frontends = Object.values(own.frontends)
  const hasOwnSite = (pool: string) =>
    frontends.some(
      frontend =>
        frontend.routes.some(route => route.pool === pool) ||
        (frontend.pool === pool && frontend.tls?.hosts.some(host => !own.labels.hosts?.includes(host))),
    )
  return [
    ...new Set(frontends.flatMap(({ pool, mode }) => (mode === 'tcp' ? [] : (pool ?? [])))),
  ].filter(pool => {
    const { from, scale } = own.pools[pool] ?? {}
    return (
      !usedPools.includes(pool) &&
      !from &&
      !scale &&
      !Object.hasOwn(own.extra.pools, pool) &&
      !hasOwnSite(pool)
    )
  })
}

function withNotFound<T extends BalancerSettings>(own: T, pools: readonly string[]): T {
  if (pools.length === 0) return own
  const lines = Object.fromEntries(pools.map(pool => [pool, [NOT_FOUND]]))
  return { ...own, extra: { ...own.extra, pools: { ...own.extra.pools, ...lines } } }
}

/**
 * Returns a key for a claim. It changes whenever a part of the claim changes that HAProxy could refuse.
 */
export function claimKey(claim: RouteClaim): string {
  return JSON.stringify([claim.member, groupKey(claim), claim.settings])
}

/**
 * True if a server may be in its pool. A pool that labels have created accepts only the servers of
 * members whose claim is admitted. A pool of `muster.yaml` accepts containers with labels only if it is
 * listed in `labels.pools`.
 */
export function isAdmitted(
  server: WantedServer,
  own: BalancerSettings,
  { admitted }: Admission,
): boolean {
  const { pool, host, isLabeled } = server
  if (pool in own.pools || !(pool.startsWith(LABEL_POOL_PREFIX) || pool === NO_SITE_POOL))
    return isLabeled !== true || own.labels.pools.includes(pool)
  return admitted.some(claim => claim.pool === pool && claim.member === host)
}

/**
 * Decides which host names labels may claim. It compares the names that `muster.yaml` uses itself with
 * the names that `labels.hosts` opens to labels.
 */
class HostNames {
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
    // A default pool gets all names that the settings do not list. So `*` would give its requests away.
    const isDefaultLimited = Object.values(frontends).some(
      ({ pool, mode }) => mode !== 'tcp' && pools[pool ?? '']?.allow_servers,
    )
    this.#open = isDefaultLimited ? (labels.hosts ?? []).filter(host => host !== '*') : labels.hosts
    this.#self = self
  }

  /**
   * Returns why a member's labels may not claim `host`, or undefined if they may.
   * A name in `muster.yaml` is open to labels if `labels.hosts` lists it, and closed if only the
   * balancer's own settings use it. Of the names that match `host`, the most specific one decides.
   */
  refusalOf(host: string, member: string): 'host-closed' | 'host-not-listed' | undefined {
    const best = (names: readonly string[]) =>
      Math.max(0, ...names.filter(name => coversHost(name, host)).map(exactness))
    const open = best(this.#open ?? (member === this.#self ? ['*'] : []))
    if (best(this.#own) > open) return 'host-closed'
    return open === 0 ? 'host-not-listed' : undefined
  }

  /**
   * Returns routes that send the balancer's own host names to the frontend's default pool. Without them,
   * a wildcard from labels, such as `*.example.org`, would capture these names.
   */
  closedRoutesFor(routes: readonly Route[]): Route[] {
    return this.#own
      .filter(host => this.refusalOf(host, this.#self) === 'host-closed')
      .filter(host => routes.some(route => coversHost(route.host, host)))
      .map(host => ({ host, path: null }))
  }
}

/** Tracks which claim owns each route and each host name. */
class Owners {
  readonly #byRoute = new Map<string, RouteClaim>()
  readonly #byHost = new Map<string, RouteClaim[]>()

  /** Records that a claim serves a route. @returns false if another replica already owns the route */
  add(route: Route, claim: RouteClaim): boolean {
    this.#byHost.set(route.host, [...(this.#byHost.get(route.host) ?? []), claim])
    if (this.#byRoute.has(ownedKeyOf(route))) return false
    this.#byRoute.set(ownedKeyOf(route), claim)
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
   * host name also reserves all other paths of that name. A member that owns a wildcard reserves all
   * names below it.
   */
  rivalOf(route: Route, replicas: readonly RouteClaim[]): RouteClaim | undefined {
    const same = this.#byRoute.get(ownedKeyOf(route))
    if (same !== undefined) return replicas.includes(same) ? undefined : same
    const [, ofHost = []] =
      [...this.#byHost]
        .filter(([host]) => coversHost(host, route.host))
        .sort(([a], [b]) => exactness(b) - exactness(a))[0] ?? []
    return ofHost.some(owner => replicas.some(({ member }) => member === owner.member))
      ? undefined
      : ofHost[0]
  }
}

function keyOf({ host, path }: Route): string {
  return `${host}${path ?? ''}`
}

function titleOf({ host, path }: Route): string {
  return host + withoutMark(path ?? '').replace(/\/$/, '')
}

/**
 * Returns the key under which a route is owned. `/api` and `/api*` get the same key: they match nearly
 * the same requests, so they must not go to different claims.
 */
function ownedKeyOf(route: Route): string {
  return keyOf(route).replace(/\*$/, '')
}

/** Compares routes for sorting: the most specific host name first, then the longest path. */
function byExactness(a: Route, b: Route): number {
  const lengthOf = ({ path }: Route) => withoutMark(path ?? '').length
  return (
    exactness(b.host) - exactness(a.host) ||
    lengthOf(b) - lengthOf(a) ||
    Number(keyOf(a) > keyOf(b)) - Number(keyOf(a) < keyOf(b))
  )
}

/**
 * Rates a host pattern: an exact name is highest, and a longer wildcard is higher than a shorter one.
 */
function exactness(pattern: string): number {
  return pattern.startsWith('*') ? pattern.length : Number.MAX_SAFE_INTEGER
}

/**
 * Validates a claim's routes and settings with the schema of `muster.yaml`, and adds the defaults.
 * `routes` or `settings` is undefined in the result if it is invalid.
 */
function complete({ pool, routes, settings }: RouteClaim) {
  const parse = (given: object) =>
    balancer.safeParse({
      frontends: {
        site: { bind: ':80', routes: routes.map(({ host, path }) => ({ host, path, pool: 'site' })) },
      },
      pools: { site: given },
    })
  const isOfLabels =
    Object.keys(settings).every(key => SETTINGS_OF_LABELS.includes(key)) &&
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
  own: T,
  routes: readonly Route[],
  labelPools: readonly (readonly [string, PoolSettings])[],
): T {
  if (routes.length === 0) return own
  const sorted = [...new Map(routes.toReversed().map(route => [keyOf(route), route])).values()].sort(
    byExactness,
  )
  const frontends = Object.entries(own.frontends).map(([name, frontend]) => {
    const added = sorted.map(({ host, path, pool }) => {
      return { host: [host], path, pool: pool ?? frontend.pool ?? NO_SITE_POOL }
    })
    return [
      name,
      frontend.mode === 'tcp' ? frontend : { ...frontend, routes: [...frontend.routes, ...added] },
    ]
  })
  // Requests to this pool do not wait, because it never gets a server.
  const noSite = balancer.parse({ pools: { none: { hold: { time: '0s' }, slots: 1 } } }).pools['none']
  const added = Object.fromEntries(labelPools.toSorted(([a], [b]) => (a < b ? -1 : 1)))
  const pools = Object.assign(Object.create(null), own.pools, added, {
    [NO_SITE_POOL]: noSite,
  }) as T['pools']
  return { ...own, frontends: Object.fromEntries(frontends) as T['frontends'], pools }
}
