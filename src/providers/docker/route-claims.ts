import { createHash } from 'node:crypto'
import * as z from 'zod'
import { groupBy, Listeners, type Log, messageOf } from '../../base/index.ts'
import type { JsonFile } from '../drivers/json-file.ts'
import type { RouteSource } from '../provider.ts'
import {
  groupKey,
  RouteClaim,
  RouteGroup,
  RouteGroups,
  ROUTES_MAX,
  word,
} from '../routes/route-group.ts'
import type { Reading } from './reading.ts'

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

/** Returns the value of the tag that tells balancers to ask for new routes. `?`: they keep what they have. */
export function routesTag(groups: readonly RouteGroup[] | undefined): string | undefined {
  if (groups === undefined) return '?'
  if (groups.length === 0) return undefined
  const texts = groups.map(group => JSON.stringify([group.container, groupKey(group), group.settings]))
  return createHash('sha256').update(texts.sort().join()).digest('hex').slice(0, 6)
}

/** The routes that labels on all members ask for, in the order in which this balancer has learned them. */
export class RouteClaims implements RouteSource {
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
