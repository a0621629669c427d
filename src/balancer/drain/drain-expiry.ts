import type { Clock } from '../../base/tools/index.ts'
import { isBalancer } from '../../cluster/tags/index.ts'
import type { PeerRequests } from '../../cluster/peers/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import { type Drains, type DrainTarget, nameOf } from './drains.ts'

/**
 * A drain ends when its server has been gone for this long. Otherwise it would affect a new server that
 * gets the same name.
 */
const GONE_MS = 3_600_000

interface ExpiryDeps {
  readonly clock: Clock
  readonly serf: Pick<Serf, 'local' | 'members'>
  readonly peers: Pick<PeerRequests, 'askEach'>
}

/** Ends the drains of servers that are gone. It runs on balancers, because only they know all servers. */
export class DrainExpiry {
  readonly #drains: Drains
  readonly #deps: ExpiryDeps
  /** Maps the name of a drain to the time since which its server has been gone from this balancer. */
  #goneSinceMs: ReadonlyMap<string, number> = new Map()

  constructor(drains: Drains, deps: ExpiryDeps) {
    this.#drains = drains
    this.#deps = deps
  }

  /** Ends the drains whose server has long been gone. Never rejects. @param hasServer tells whether a pool of this balancer has the server */
  async check(hasServer: (target: DrainTarget) => boolean): Promise<void> {
    const { clock, serf } = this.#deps
    const nowMs = clock.nowMs()
    const members = new Set(serf.members().map(({ name }) => name))
    const gone = this.#drains.all().filter(drain => !members.has(drain.server) && !hasServer(drain))
    const sinceMs = (drain: DrainTarget) => this.#goneSinceMs.get(nameOf(drain)) ?? nowMs
    const due = gone.filter(drain => nowMs - sinceMs(drain) > GONE_MS)
    this.#goneSinceMs = new Map(
      gone.map(drain => [nameOf(drain), due.includes(drain) ? nowMs : sinceMs(drain)]),
    )
    for (const drain of due) if (await this.#isGoneEverywhere(drain)) await this.#drains.delete(drain)
  }

  /**
   * True if no other balancer has the server either. Ending a drain affects the whole cluster. So this
   * balancer must not decide alone: it may be cut off, or have other pools than the rest.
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
