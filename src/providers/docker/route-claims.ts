import { createHash } from 'node:crypto'
import * as z from 'zod'
import { groupBy, Listeners, type Log, messageOf } from '../../base/index.ts'
import type { JsonFile } from '../drivers/json-file.ts'
import { type Reading, routeKey } from './reading.ts'

/** The limit for one member, and for the routes that a balancer takes from all members. */
export const ROUTES_MAX = 500
const SETTINGS_CHARS_MAX = 1_000

/** Text of another member gets into sentences, so it has no spaces or control characters. */
const word = z.string().regex(/^[!-~]{1,260}$/)

/** Requests that the containers of one pool ask for. Agents send this to balancers, which also save it. */
const RouteGroup = z.object({
  /** The oldest of the containers. */
  container: word,
  /** Undefined: the container cannot take these requests, and no other site may get them. */
  pool: word.optional(),
  routes: z.array(z.object({ host: word, path: word.optional() })),
  /** Settings of the pool, written as in `muster.yaml`. */
  settings: z.looseObject({}).refine(given => JSON.stringify(given).length <= SETTINGS_CHARS_MAX),
})
export type RouteGroup = z.output<typeof RouteGroup>

const RouteGroups = z
  .array(RouteGroup)
  .max(ROUTES_MAX)
  .refine(groups => groups.flatMap(({ routes }) => routes).length <= ROUTES_MAX)

/** A group, and the member that has its containers. */
const RouteClaim = RouteGroup.extend({ member: z.string() })
export type RouteClaim = z.output<typeof RouteClaim>

const Saved = z.object({ claims: z.array(RouteClaim), formerHosts: z.array(word) })

/** @param containers the oldest first */
export function routeGroupsOf(containers: readonly { name: string; reading: Reading }[]): RouteGroup[] {
  const groups = new Map<string, RouteGroup>()
  let routesLeft = ROUTES_MAX
  for (const { name, reading } of containers)
    for (const [pool, ofPool] of groupBy(reading.routes, route => route.pool)) {
      const routes = ofPool.map(({ host, path }) => ({ host, ...(path && { path }) }))
      const settings = { ...reading.servers.find(server => server.pool === pool)?.settings }
      const group = { container: name.slice(0, 64), ...(pool && { pool }), routes, settings }
      if (groups.has(groupKey(group)) || routes.length > routesLeft) continue
      if (!RouteGroup.safeParse(group).success) continue // balancers would refuse all routes of this host
      groups.set(groupKey(group), group)
      routesLeft -= routes.length
    }
  return [...groups.values()]
}

/** Containers with the same key are replicas of each other, on whichever member they run. */
export function groupKey({ pool = '', routes }: RouteGroup): string {
  return [pool, ...routes.map(routeKey).sort()].join(' ')
}

/** Returns the value of the tag that tells balancers to ask for new routes. `?`: they keep what they have. */
export function routesTag(groups: readonly RouteGroup[] | undefined): string | undefined {
  if (groups === undefined) return '?'
  if (groups.length === 0) return undefined
  const texts = groups.map(group => JSON.stringify([group.container, groupKey(group), group.settings]))
  return createHash('sha256').update(texts.sort().join()).digest('hex').slice(0, 6)
}

/** The routes that labels on all members ask for, in the order in which this balancer has learned them. */
export class RouteClaims {
  readonly #file: JsonFile
  readonly #log: Log
  readonly #changes: Listeners
  #claims: readonly RouteClaim[] = []
  #formerHosts: readonly string[] = []

  constructor(file: JsonFile, log: Log) {
    this.#file = file
    this.#log = log
    this.#changes = new Listeners('routes', log)
  }

  /** Reads the routes of the previous agent. They stay until their members tell others. Never throws. */
  async load(): Promise<void> {
    try {
      const saved = Saved.optional().parse(await this.#file.read())
      this.#claims = saved?.claims ?? []
      this.#formerHosts = saved?.formerHosts ?? []
    } catch (failure) {
      this.#log.warn(
        { reason: messageOf(failure) },
        'cannot read the routes of containers; looking for them again',
      )
    }
  }

  onChange(listener: () => void): () => void {
    return this.#changes.add(listener)
  }

  /** The first claim comes first. */
  get claims(): readonly RouteClaim[] {
    return this.#claims
  }

  /** The last 500 host names that labels have had on this balancer, also if their containers are gone. */
  get formerHosts(): readonly string[] {
    return this.#formerHosts
  }

  of(member: string): RouteClaim[] {
    return this.#claims.filter(claim => claim.member === member)
  }

  /** Replaces the routes of a member. Logs invalid ones, and changes nothing then. */
  set(member: string, given: unknown = []): void {
    const groups = RouteGroups.safeParse(given).data
    if (groups === undefined)
      return this.#log.warn({ member }, 'a member has sent invalid routes; its earlier ones stay')
    if (routesTag(groups) === routesTag(this.of(member))) return
    // A group keeps its place as long as one of its replicas exists.
    const places = [...new Set(this.#claims.map(groupKey))]
    const others = this.#claims.filter(claim => claim.member !== member)
    const byKey = groupBy([...others, ...groups.map(group => ({ ...group, member }))], groupKey)
    this.#claims = [...new Set([...places, ...byKey.keys()])].flatMap(key => byKey.get(key) ?? [])
    this.#save()
    this.#changes.notify()
  }

  /** @param hosts the names that labels have now */
  remember(hosts: readonly string[]): void {
    if (hosts.every(host => this.#formerHosts.includes(host))) return
    const gone = this.#formerHosts.filter(host => !hosts.includes(host))
    this.#formerHosts = [...gone, ...hosts].slice(-ROUTES_MAX)
    this.#save()
  }

  #save(): void {
    const saved = { claims: this.#claims, formerHosts: this.#formerHosts }
    this.#file.write(saved).catch((failure: unknown) => {
      this.#log.warn(
        { reason: messageOf(failure) },
        'cannot save the routes of containers, but they are in force',
      )
    })
  }
}
