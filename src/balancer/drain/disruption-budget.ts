/** Another server in the same pool. It can also be a member whose server is missing from the pool. */
export interface PoolNeighbour {
  readonly member: string
  readonly isInTraffic: boolean
}

/**
 * After a server is allowed to stop, it counts as out of traffic for this long. This covers the time
 * until its drain is visible.
 */
const GRANT_MS = 5_000
/** For this long, a server that has stopped is expected back, even if its member has left. */
const ABSENCE_MS = 60_000

/**
 * A balancer's disruption budget. It decides which servers may stop now, so that each pool keeps
 * `min_servers`. For example, if a pool's only two servers both want to stop, the second server waits
 * until the first is back.
 */
export class DisruptionBudget {
  /** The clock time at which each server was allowed to stop, by pool and member. */
  readonly #grantedMs = new Map<string, ReadonlyMap<string, number>>()

  /**
   * Decides whether a server may stop now. If it may, remembers the permission.
   * @param member the member whose server wants to stop
   * @param neighbours the other servers of the pool, except those whose member has failed or left
   * @returns the member that must take traffic again first, or undefined if the server may stop now
   */
  ask(
    pool: string,
    member: string,
    neighbours: readonly PoolNeighbour[],
    min: number,
    nowMs: number,
  ): string | undefined {
    // A deploy has stopped the whole pool. Its next release may run on other hosts.
    if (min === 0) return void this.#grantedMs.delete(pool)
    const granted = new Map(
      [...(this.#grantedMs.get(pool) ?? [])].filter(([, atMs]) => nowMs - atMs < ABSENCE_MS),
    )
    const isStopping = (other: string) =>
      other !== member && nowMs - (granted.get(other) ?? Number.NEGATIVE_INFINITY) < GRANT_MS
    const remaining = neighbours.filter(
      neighbour => neighbour.isInTraffic && !isStopping(neighbour.member),
    )
    if (remaining.length < min) {
      const absent = neighbours.find(
        neighbour => !neighbour.isInTraffic || isStopping(neighbour.member),
      )?.member
      const isBack = (name: string) => remaining.some(neighbour => neighbour.member === name)
      const awaited = absent ?? [...granted.keys()].find(name => name !== member && !isBack(name))
      if (awaited !== undefined) return awaited
    }
    this.#grantedMs.set(pool, granted.set(member, nowMs))
    return undefined
  }
}
