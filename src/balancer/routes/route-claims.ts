import * as z from 'zod'
import { Listeners, type Log, messageOf, type StateFile } from '../../base/tools/index.ts'
import type { RouteSource } from './label-routes.ts'
import { groupKey, RouteClaim, RouteGroup, RouteGroups, ROUTES_MAX, word } from './route-group.ts'

export const SavedRoutes = z.object({
  claims: z.array(RouteClaim).readonly(),
  formerHosts: z.array(word).readonly(),
  usedPools: z.array(word).readonly(),
})
type RoutesFile = Pick<StateFile<z.output<typeof SavedRoutes>>, 'read' | 'write'>

function toComparableString(groups: readonly RouteGroup[]): string {
  const texts = groups.map(group =>
    JSON.stringify([group.container, groupKey(group), group.settings, group.hasWeights]),
  )
  return texts.sort().join()
}

/**
 * Stores the routes that members request through container labels, in the order in which this load
 * balancer learned of them.
 */
export class RouteClaims implements RouteSource {
  readonly #file: RoutesFile
  readonly #log: Log
  readonly #changes: Listeners
  readonly #poolChanges: Listeners
  #claims: readonly RouteClaim[] = []
  #formerHosts: readonly string[] = []
  #usedPools: readonly string[] = []

  constructor(file: RoutesFile, log: Log) {
    this.#file = file
    this.#log = log
    this.#changes = new Listeners('routes', log)
    this.#poolChanges = new Listeners('pools', log)
  }

  /**
   * Loads the routes that were saved before the agent's restart. They apply until their members report
   * new routes. Never throws.
   */
  async load(): Promise<void> {
    try {
      const saved = await this.#file.read()
      this.#claims = saved?.claims ?? []
      this.#formerHosts = saved?.formerHosts ?? []
      this.#usedPools = saved?.usedPools ?? []
    } catch (failure) {
      this.#log.warn(
        { reason: messageOf(failure) },
        "cannot read the containers' routes; discovering them again",
      )
    }
  }

  onChange(listener: () => void): () => void {
    return this.#changes.add(listener)
  }

  /** All claims, oldest first. */
  get claims(): readonly RouteClaim[] {
    return this.#claims
  }

  /**
   * The last 500 domains that this load balancer accepted from labels. A domain stays in the list even
   * after its containers are gone.
   */
  get formerHosts(): readonly string[] {
    return this.#formerHosts
  }

  get usedPools(): readonly string[] {
    return this.#usedPools
  }

  listForMember(member: string): RouteClaim[] {
    return this.#claims.filter(claim => claim.member === member)
  }

  /**
   * Replaces the routes of a member. If the new routes are invalid, logs a warning and keeps the old
   * ones.
   */
  setMemberRoutes(member: string, given: unknown = []): void {
    const groups = RouteGroups.safeParse(given).data
    if (groups === undefined)
      return this.#log.warn({ member }, 'a member sent invalid routes; keeping its previous ones')
    if (toComparableString(groups) === toComparableString(this.listForMember(member))) return
    // Keep the claims in their order, because the oldest claim wins if two claims conflict. A group of
    // routes keeps its position as long as any member still claims it.
    const places = [...new Set(this.#claims.map(groupKey))]
    const others = this.#claims.filter(claim => claim.member !== member)
    const byKey = Map.groupBy([...others, ...groups.map(group => ({ ...group, member }))], groupKey)
    this.#claims = [...new Set([...places, ...byKey.keys()])].flatMap(key => byKey.get(key) ?? [])
    this.#save()
    this.#changes.notify()
  }

  /**
   * Adds domains to `formerHosts`, and saves the list.
   * @param hosts the domains of the routes that are currently accepted
   */
  rememberDomains(hosts: readonly string[]): void {
    if (hosts.every(host => this.#formerHosts.includes(host))) return
    const gone = this.#formerHosts.filter(host => !hosts.includes(host))
    this.#formerHosts = [...gone, ...hosts].slice(-ROUTES_MAX)
    this.#save()
  }

  /**
   * Empties `formerHosts`. The domains that are still claimed are added again the next time the
   * configuration is applied.
   */
  forgetFormerHosts(): void {
    if (this.#formerHosts.length === 0) return
    this.#formerHosts = []
    this.#save()
    this.#changes.notify()
  }

  recordUsedPools(pools: readonly string[]): void {
    if (pools.every(pool => this.#usedPools.includes(pool))) return
    this.#usedPools = [...new Set([...this.#usedPools, ...pools])]
    this.#save()
    this.#poolChanges.notify()
  }

  /** Calls the listener when `usedPools` changes. */
  onUsedPoolsChange(listener: () => void): () => void {
    return this.#poolChanges.add(listener)
  }

  #save(): void {
    const saved = { claims: this.#claims, formerHosts: this.#formerHosts, usedPools: this.#usedPools }
    this.#file.write(saved).catch((failure: unknown) => {
      this.#log.warn(
        { reason: messageOf(failure) },
        "cannot save the containers' routes to disk, but they remain in effect",
      )
    })
  }
}
