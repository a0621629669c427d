/** The routes that containers ask for, as agents send and save them. */
import * as z from 'zod'

/** Begins the names of the pools that labels make. */
export const LABEL_POOL_PREFIX = 'site_'

/** The limit for one member, and for the routes that a balancer takes from all members. */
export const ROUTES_MAX = 500
/** The limit for the paths that one route leaves out. */
export const EXCEPTIONS_MAX = 10
const SETTINGS_CHARS_MAX = 1_000

/** Text of another member gets into sentences, so it has no spaces or control characters. */
export const word = z.string().regex(/^[!-~]{1,260}$/)

/** Host and paths are written as in `muster.yaml`. `except` has paths below `path` that do not belong to the route. */
const Route = z.object({
  host: word,
  path: word.optional(),
  except: z.array(word).max(EXCEPTIONS_MAX).readonly().optional(),
})
export type Route = Readonly<z.output<typeof Route>>

/** Requests that the containers of one pool ask for. Agents send this to balancers, which also save it. */
export const RouteGroup = z.object({
  /** The oldest of the containers. */
  container: word,
  /** Undefined: the container cannot take these requests, and no other site may get them. */
  pool: word.optional(),
  routes: z.array(Route),
  /** True if a container has another weight than 1. */
  hasWeights: z.boolean().optional(),
  /** Settings of the pool, written as in `muster.yaml`. */
  settings: z.looseObject({}).refine(given => JSON.stringify(given).length <= SETTINGS_CHARS_MAX),
})
export type RouteGroup = z.output<typeof RouteGroup>

export const RouteGroups = z
  .array(RouteGroup)
  .max(ROUTES_MAX)
  .refine(groups => groups.flatMap(({ routes }) => routes).length <= ROUTES_MAX)

/** A group, and the member that has its containers. */
export const RouteClaim = RouteGroup.extend({ member: z.string() })
export type RouteClaim = z.output<typeof RouteClaim>

/** Containers with the same key are replicas of each other, on whichever member they run. */
export function groupKey({ pool = '', routes }: RouteGroup): string {
  return [pool, ...routes.map(ruleKey).sort()].join(' ')
}

/** Returns for example `example.org/api`. */
export function routeKey({ host, path = '' }: Route): string {
  return host + path.replace(/\/+$/, '')
}

/** Like `routeKey`, with the exceptions. */
export function ruleKey(route: Route): string {
  return [routeKey(route), ...(route.except ?? []).toSorted()].join('!')
}

/** Removes the mark at the end of `/api*` and `/api$`. */
export function withoutMark(path: string): string {
  return path.replace(/[*$]$/, '')
}

/** True if each request that fits `inner` also fits `outer`. An empty path fits all requests. */
export function coversPath(outer: string, inner: string): boolean {
  if (outer.endsWith('$')) return inner === outer
  if (outer.endsWith('*')) return inner.startsWith(withoutMark(outer))
  return outer === '' || inner === outer || inner === `${outer}$` || inner.startsWith(`${outer}/`)
}

/** @param pattern a host name, `*.example.org`, or `*` */
export function coversHost(pattern: string, host: string): boolean {
  return pattern.startsWith('*') ? host.endsWith(pattern.slice(1)) : pattern === host
}
