/**
 * Schemas and helpers for the routes that containers request through labels, in the form in which
 * agents send and save them.
 */
import * as z from 'zod'

/** The name prefix of the pools that are created from container labels. */
export const LABEL_POOL_PREFIX = 'site_'

/**
 * The maximum number of routes from one member. It is also the maximum that a load balancer accepts
 * from all members together.
 */
export const ROUTES_MAX = 500
/** The maximum number of paths in one route's `except` list. */
export const EXCEPTIONS_MAX = 10
const SETTINGS_CHARS_MAX = 1_000

/**
 * A string received from another member. Because it appears in messages, it must not contain spaces or
 * control characters.
 */
export const word = z.string().regex(/^[!-~]{1,260}$/)

/**
 * A domain and an optional path, written as in `muster.yaml`. `except` lists the paths below `path`
 * that are excluded from the route.
 */
const Route = z.object({
  host: word,
  path: word.optional(),
  except: z.array(word).max(EXCEPTIONS_MAX).readonly().optional(),
})
export type Route = Readonly<z.output<typeof Route>>

/**
 * The routes that the containers of one pool request. Agents send these groups to the load balancers,
 * which save them.
 */
export const RouteGroup = z.object({
  /** The name of the pool's oldest container. */
  container: word,
  /**
   * The pool that gets the requests, or undefined if the container cannot serve these routes. The
   * routes are then blocked, so that their requests don't go to another site.
   */
  pool: word.optional(),
  routes: z.array(Route),
  /** True if any of the containers has a weight other than 1. */
  hasWeights: z.boolean().optional(),
  /** Settings of the pool, written as in `muster.yaml`. */
  settings: z.looseObject({}).refine(given => JSON.stringify(given).length <= SETTINGS_CHARS_MAX),
})
export type RouteGroup = z.output<typeof RouteGroup>

export const RouteGroups = z
  .array(RouteGroup)
  .max(ROUTES_MAX)
  .refine(groups => groups.flatMap(({ routes }) => routes).length <= ROUTES_MAX)

/** A `RouteGroup`, with the name of the member that runs its containers. */
export const RouteClaim = RouteGroup.extend({ member: z.string() })
export type RouteClaim = z.output<typeof RouteClaim>

/**
 * Builds a key from a group's pool and routes. Containers with the same key are replicas of each other,
 * even if they run on different members.
 */
export function groupKey({ pool = '', routes }: RouteGroup): string {
  return [pool, ...routes.map(routeKeyWithExceptions).sort()].join(' ')
}

/** Returns a route's domain and path as one string, such as `example.org/api`. */
export function routeKey({ host, path = '' }: Route): string {
  return host + path.replace(/\/+$/, '')
}

/** Returns the `routeKey`, followed by the route's `except` paths. */
export function routeKeyWithExceptions(route: Route): string {
  return [routeKey(route), ...(route.except ?? []).toSorted()].join('!')
}

/** Removes a trailing `*` (prefix match) or `$` (exact match) from a path. */
export function stripMatchSuffix(path: string): string {
  return path.replace(/[*$]$/, '')
}

/**
 * Returns true if every request that matches the path pattern `inner` also matches `outer`. An empty
 * path matches all requests.
 */
export function coversPath(outer: string, inner: string): boolean {
  if (outer.endsWith('$')) return inner === outer
  if (outer.endsWith('*')) return inner.startsWith(stripMatchSuffix(outer))
  return outer === '' || inner === outer || inner === `${outer}$` || inner.startsWith(`${outer}/`)
}

/**
 * Returns true if `pattern` matches `host`.
 * @param pattern a domain, a wildcard such as `*.example.org`, or `*`
 */
export function coversHost(pattern: string, host: string): boolean {
  return pattern.startsWith('*') ? host.endsWith(pattern.slice(1)) : pattern === host
}
