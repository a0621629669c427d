/** Another server in the same pool, or a member whose server is currently missing from the pool. */
export interface PoolNeighbor {
  readonly member: string
  readonly isInRotation: boolean
}

/**
 * After a server gets permission to stop, it counts as out of rotation for this long. This covers the
 * time until the load balancer sees that the server is draining.
 */
const GRANT_MS = 5_000
/**
 * After a server gets permission to stop, other servers that want to stop may have to wait this long
 * for it to return, even if its member has left the cluster.
 */
const ABSENCE_MS = 60_000

/**
 * A load balancer's disruption budget, which decides which servers may stop now so that each pool keeps
 * `min_servers`. For example, if both of a pool's two servers want to stop, the second waits until the
 * first is back in rotation.
 */
export class DisruptionBudget {
  /** The clock time at which each server was allowed to stop, by pool and member. */
  readonly #grantedMs = new Map<string, ReadonlyMap<string, number>>()

  /**
   * Decides whether a server may stop now, and records the permission if it may.
   * @param member The member whose server wants to stop.
   * @param neighbors The pool's other servers, except those whose member has failed or left.
   * @returns The member whose server must return to rotation first, or undefined if the server may stop
   *   now.
   */
  requestStop(
    pool: string,
    member: string,
    neighbors: readonly PoolNeighbor[],
    min: number,
    nowMs: number,
  ): string | undefined {
    // A minimum of zero means that a deploy stopped the whole pool. Don't wait for the servers that
    // stopped earlier to return, because the next release may run on different hosts.
    if (min === 0) return void this.#grantedMs.delete(pool)
    const granted = new Map(
      [...(this.#grantedMs.get(pool) ?? [])].filter(([, atMs]) => nowMs - atMs < ABSENCE_MS),
    )
    const isStopping = (other: string) =>
      other !== member && nowMs - (granted.get(other) ?? Number.NEGATIVE_INFINITY) < GRANT_MS
    const remaining = neighbors.filter(
      neighbor => neighbor.isInRotation && !isStopping(neighbor.member),
    )
    if (remaining.length < min) {
      const absent = neighbors.find(
        neighbor => !neighbor.isInRotation || isStopping(neighbor.member),
      )?.member
      const isBack = (name: string) => remaining.some(neighbor => neighbor.member === name)
      const awaited = absent ?? [...granted.keys()].find(name => name !== member && !isBack(name))
      if (awaited !== undefined) return awaited
    }
    this.#grantedMs.set(pool, granted.set(member, nowMs))
    return undefined
  }
}
