import { recordOf } from '../../cluster/tags/index.ts'
import type { SerfMember } from '../../gossip/serf/index.ts'

/** A balancer believes for this long that a server is coming. It is the default of `ready.timeout`. */
const WAIT_MS_MAX = 60_000
/**
 * Requests wait this long after the host has last said so. The balancer must still probe the new server, and a host
 * can count as failed while its agent is replaced. It is the default of `hold.time`.
 */
const MARGIN_MS = 10_000

/** Finds the pools whose requests wait beyond `hold.time`, because a host says that a server with data is coming. */
export class AwaitedPools {
  #sinceMs = new Map<string, number>()
  readonly #untilMs = new Map<string, number>()

  /** Call it each second. @returns those of `pools` whose requests wait now */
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
