import type { Clock } from '../../base/tools/index.ts'
import { isBalancer } from '../../cluster/tags/index.ts'
import type { PeerRequests } from '../../cluster/peers/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import { type Drains, type DrainTarget, toDrainKey } from './drains.ts'

/**
 * A drain is removed once its server has been gone for this long. Otherwise it would apply to a new
 * server that gets the same name.
 */
const GONE_MS = 3_600_000

interface ExpiryDeps {
  readonly clock: Clock
  readonly serf: Pick<Serf, 'local' | 'members'>
  readonly peers: Pick<PeerRequests, 'askEach'>
}

/**
 * Removes the drains of servers that no longer exist. This runs on the load balancers, because only
 * they know all the servers.
 */
export class DrainExpiry {
  readonly #drains: Drains
  readonly #deps: ExpiryDeps
  /** Maps each drain's key to the time at which its server disappeared from this load balancer. */
  #goneSinceMs: ReadonlyMap<string, number> = new Map()

  constructor(drains: Drains, deps: ExpiryDeps) {
    this.#drains = drains
    this.#deps = deps
  }

  /**
   * Removes the drains whose server has been gone for longer than `GONE_MS`. Never rejects.
   * @param hasServer Returns true if one of this load balancer's pools has the drain's server.
   */
  async removeExpired(hasServer: (target: DrainTarget) => boolean): Promise<void> {
    const { clock, serf } = this.#deps
    const nowMs = clock.nowMs()
    const members = new Set(serf.members().map(({ name }) => name))
    const gone = this.#drains.all().filter(drain => !members.has(drain.server) && !hasServer(drain))
    const sinceMs = (drain: DrainTarget) => this.#goneSinceMs.get(toDrainKey(drain)) ?? nowMs
    const due = gone.filter(drain => nowMs - sinceMs(drain) > GONE_MS)
    this.#goneSinceMs = new Map(
      gone.map(drain => [toDrainKey(drain), due.includes(drain) ? nowMs : sinceMs(drain)]),
    )
    for (const drain of due) if (await this.#isGoneEverywhere(drain)) await this.#drains.delete(drain)
  }

  /**
   * Returns true if the server is also gone from all other load balancers. Removing a drain affects the
   * whole cluster, so this load balancer must not decide alone: it may be in a network partition, or
   * have different pools from the others.
   */
  async #isGoneEverywhere({ server, pool }: DrainTarget): Promise<boolean> {
    const { serf, peers } = this.#deps
    const self = serf.local().name
    const others = serf.members().filter(({ name, status }) => name !== self && status !== 'left')
    if (others.length === 0) return this.#drains.writerOf({ server, pool }) === self
    const balancers = others.filter(({ tags }) => isBalancer(tags)).map(({ name }) => name)
    const { responses, failures } = await peers.askEach(balancers, 'GET /internal/own-drain', {
      server,
      pool,
    })
    return failures.size === 0 && [...responses.values()].every(({ servers }) => servers === 0)
  }
}
