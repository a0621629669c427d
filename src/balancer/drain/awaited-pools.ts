import { recordOf } from '../../cluster/tags/index.ts'
import type { SerfMember } from '../../gossip/serf/index.ts'

/**
 * How long a load balancer trusts a host's announcement that a server is starting. This equals the
 * default of `ready.timeout`.
 */
const WAIT_MS_MAX = 60_000
/**
 * How long requests are still held after the host last announced that a server is starting. The margin
 * is needed because the load balancer still has to probe the new server, and because a host can appear
 * to have failed while its agent is being replaced. It equals the default of `hold.time`.
 */
const MARGIN_MS = 10_000

/**
 * Tracks the pools whose requests are held for longer than `hold.time`, because a host announced that
 * it is starting the pool's server and that this server stores data.
 */
export class AwaitedPools {
  #sinceMs = new Map<string, number>()
  readonly #untilMs = new Map<string, number>()

  /**
   * Updates the tracked pools from the members' records. Call this once a second.
   * @returns The pools whose requests should currently be held.
   */
  update(pools: readonly string[], members: readonly SerfMember[], nowMs: number): string[] {
    const hosts = members.filter(
      member => member.status === 'alive' && recordOf(member).coming.size > 0,
    )
    const coming = pools.filter(pool => hosts.some(host => recordOf(host).coming.has(pool)))
    this.#sinceMs = new Map(coming.map(pool => [pool, this.#sinceMs.get(pool) ?? nowMs]))
    for (const [pool, sinceMs] of this.#sinceMs)
      this.#untilMs.set(pool, Math.min(nowMs + MARGIN_MS, sinceMs + WAIT_MS_MAX))
    for (const [pool, untilMs] of this.#untilMs) if (nowMs >= untilMs) this.#untilMs.delete(pool)
    return [...this.#untilMs.keys()]
  }
}
