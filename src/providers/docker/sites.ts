import { createHash } from 'node:crypto'
import * as z from 'zod'
import { groupBy, Listeners, type Log, messageOf } from '../../base/index.ts'
import type { SitesFile } from './drivers/sites-file.ts'
import { type Reading, routeKey } from './reading.ts'

/** The limit for one member, and for the routes that a balancer takes from all members. */
export const ROUTES_MAX = 500
const SETTINGS_CHARS_MAX = 1_000

/** Text of another member gets into sentences, so it has no spaces or control characters. */
const word = z.string().regex(/^[!-~]{1,260}$/)

/** Requests that the containers of one pool ask for. Agents send this to balancers, which also save it. */
const LabeledSite = z.object({
  /** The oldest of the containers. */
  container: word,
  /** Undefined: the container cannot take these requests, and no other site may get them. */
  pool: word.optional(),
  routes: z.array(z.object({ host: word, path: word.optional() })),
  /** Settings of the pool, written as in `muster.yaml`. */
  settings: z.looseObject({}).refine(given => JSON.stringify(given).length <= SETTINGS_CHARS_MAX),
})
export type LabeledSite = z.output<typeof LabeledSite>

const LabeledSites = z
  .array(LabeledSite)
  .max(ROUTES_MAX)
  .refine(sites => sites.flatMap(({ routes }) => routes).length <= ROUTES_MAX)

/** A site, and the member that has its containers. */
const Claim = LabeledSite.extend({ member: z.string() })
export type Claim = z.output<typeof Claim>

const Saved = z.object({ claims: z.array(Claim), formerHosts: z.array(word) })

/** @param containers the oldest first */
export function sitesOf(containers: readonly { name: string; reading: Reading }[]): LabeledSite[] {
  const sites = new Map<string, LabeledSite>()
  let routesLeft = ROUTES_MAX
  for (const { name, reading } of containers)
    for (const [pool, ofPool] of groupBy(reading.routes, route => route.pool)) {
      const routes = ofPool.map(({ host, path }) => ({ host, ...(path && { path }) }))
      const settings = { ...reading.servers.find(server => server.pool === pool)?.settings }
      const site = { container: name.slice(0, 64), ...(pool && { pool }), routes, settings }
      if (sites.has(siteKey(site)) || routes.length > routesLeft) continue
      if (!LabeledSite.safeParse(site).success) continue // balancers would refuse all sites of this host
      sites.set(siteKey(site), site)
      routesLeft -= routes.length
    }
  return [...sites.values()]
}

/** Containers with the same key are replicas of one site, on whichever member they run. */
export function siteKey({ pool = '', routes }: LabeledSite): string {
  return [pool, ...routes.map(routeKey).sort()].join(' ')
}

/** Returns the value of the tag that tells balancers to ask for new sites. `?`: they keep what they have. */
export function sitesTag(sites: readonly LabeledSite[] | undefined): string | undefined {
  if (sites === undefined) return '?'
  if (sites.length === 0) return undefined
  const texts = sites.map(site => JSON.stringify([site.container, siteKey(site), site.settings]))
  return createHash('sha256').update(texts.sort().join()).digest('hex').slice(0, 6)
}

/** The sites that labels on all members ask for, in the order in which this balancer has learned them. */
export class Sites {
  readonly #file: SitesFile
  readonly #log: Log
  readonly #changes: Listeners
  #claims: readonly Claim[] = []
  #formerHosts: readonly string[] = []

  constructor(file: SitesFile, log: Log) {
    this.#file = file
    this.#log = log
    this.#changes = new Listeners('sites', log)
  }

  /** Reads the sites of the previous agent. They stay until their members tell others. Never throws. */
  async load(): Promise<void> {
    try {
      const saved = Saved.optional().parse(await this.#file.read())
      this.#claims = saved?.claims ?? []
      this.#formerHosts = saved?.formerHosts ?? []
    } catch (failure) {
      this.#log.warn(
        { reason: messageOf(failure) },
        'cannot read the sites of containers; looking for them again',
      )
    }
  }

  onChange(listener: () => void): () => void {
    return this.#changes.add(listener)
  }

  /** The first claim comes first. */
  get claims(): readonly Claim[] {
    return this.#claims
  }

  /** The last 500 host names that labels have had on this balancer, also if their containers are gone. */
  get formerHosts(): readonly string[] {
    return this.#formerHosts
  }

  of(member: string): Claim[] {
    return this.#claims.filter(claim => claim.member === member)
  }

  /** Replaces the sites of a member. Logs invalid ones, and changes nothing then. */
  set(member: string, given: unknown = []): void {
    const sites = LabeledSites.safeParse(given).data
    if (sites === undefined)
      return this.#log.warn({ member }, 'a member has sent invalid sites; its earlier ones stay')
    if (sitesTag(sites) === sitesTag(this.of(member))) return
    // A site keeps its place as long as one of its replicas exists.
    const places = [...new Set(this.#claims.map(siteKey))]
    const others = this.#claims.filter(claim => claim.member !== member)
    const byKey = groupBy([...others, ...sites.map(site => ({ ...site, member }))], siteKey)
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
        'cannot save the sites of containers, but they are in force',
      )
    })
  }
}
