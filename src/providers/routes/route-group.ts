/** The routes that containers ask for, as agents send and save them. */
import * as z from 'zod'

/** Begins the names of the pools that labels make. */
export const LABEL_POOL_PREFIX = 'site_'

/** The limit for one member, and for the routes that a balancer takes from all members. */
export const ROUTES_MAX = 500
const SETTINGS_CHARS_MAX = 1_000

/** Text of another member gets into sentences, so it has no spaces or control characters. */
export const word = z.string().regex(/^[!-~]{1,260}$/)

/** Requests that the containers of one pool ask for. Agents send this to balancers, which also save it. */
export const RouteGroup = z.object({
  /** The oldest of the containers. */
  container: word,
  /** Undefined: the container cannot take these requests, and no other site may get them. */
  pool: word.optional(),
  routes: z.array(z.object({ host: word, path: word.optional() })),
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
  return [pool, ...routes.map(routeKey).sort()].join(' ')
}

/** Returns for example `example.org/api`. */
export function routeKey({
  host,
  path = '',
}: {
  readonly host: string
  readonly path?: string | undefined
}): string {
  return host + path.replace(/\/+$/, '')
}
