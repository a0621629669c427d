import { ApiResponseError, type TraefikDocument } from '../../../cluster/api/index.ts'
import { type Address, type Clock, formatAddress } from '../../../base/tools/index.ts'
import { listAnnouncedPools } from '../../../cluster/tags/index.ts'
import { isPoolName } from '../../../cluster/tags/tags.ts'
import type { WantedServer } from '../../pool/index.ts'
import type { Serf } from '../../../gossip/serf/index.ts'
import type { ServerList } from '../provider.ts'
import { chooseServers, type DrainLookup, toTraefikDocument } from './document.ts'

/**
 * How long to wait for the rest of the cluster to appear after this node sees the first other member.
 */
const SETTLE_MS = 2_000
/**
 * After startup, Traefik gets no configuration until the other members have appeared and responded to a
 * ping. This is the time limit for that wait, and it starts over when the first other member appears.
 * The longer limit applies if the agent is configured to join other hosts.
 */
const CLUSTER_MS_MAX = { withJoinList: 20_000, without: 5_000 }
/**
 * A service that is stopping normally waits until Traefik no longer uses it. If Traefik has not polled
 * for this long, it counts as absent, and services don't wait for it.
 */
const ABSENT_MS = 30_000

interface FeedDeps {
  readonly clock: Clock
  readonly serf: Pick<Serf, 'members' | 'state'>
  readonly members: { list(): ServerList }
  readonly drainOf: DrainLookup
  readonly checks: Readonly<Record<string, string>>
  readonly joinsOthers: boolean
}

/** Serves the cluster's servers to Traefik, and tracks which of them Traefik has fetched. */
export class TraefikFeed {
  readonly #deps: FeedDeps
  readonly #startedAtMs: number
  #polledAtMs: number
  /**
   * The addresses in the last document that Traefik fetched. Undefined before the first fetch, when
   * Traefik may still have any address from before the agent restarted.
   */
  #fetched: ReadonlySet<string> | undefined

  constructor(deps: FeedDeps) {
    this.#deps = deps
    this.#startedAtMs = deps.clock.nowMs()
    this.#polledAtMs = this.#startedAtMs
  }

  /**
   * Returns the current document for Traefik's HTTP provider.
   * @param isForTraefik false if a person is requesting the document, which doesn't count as a fetch by
   *   Traefik
   * @throws ApiResponseError 503 while the cluster isn't known yet. Traefik then keeps its last
   *   document.
   */
  serveDocument(isForTraefik: boolean): TraefikDocument {
    if (isForTraefik) this.#polledAtMs = this.#deps.clock.nowMs()
    const pools = this.#chooseServersByPool()
    if (pools === undefined)
      throw new ApiResponseError(
        503,
        "this agent has not discovered any of the cluster's pools yet; see: muster members",
      )
    if (isForTraefik) this.#fetched = collectAddresses(pools)
    return toTraefikDocument(pools, this.#deps.checks)
  }

  /**
   * Returns true if Traefik may currently be using the server, or will receive it the next time it
   * polls for its configuration.
   */
  isInUse(server: Address): boolean {
    if (this.#deps.clock.nowMs() - this.#polledAtMs > ABSENT_MS) return false
    const address = formatAddress(server)
    return (
      this.#fetched?.has(address) !== false ||
      collectAddresses(this.#chooseServersByPool()).has(address)
    )
  }

  /**
   * Returns the chosen servers of each pool, or undefined while the cluster isn't known yet. A pool
   * without servers is included, so that its routers in Traefik respond with 503.
   */
  #chooseServersByPool(): Map<string, WantedServer[]> | undefined {
    const { serf, members, drainOf, checks } = this.#deps
    const list = members.list()
    const announced = serf.members().flatMap(member => listAnnouncedPools(member).filter(isPoolName))
    const byPool = Map.groupBy(list.servers, ({ pool }) => pool)
    if (announced.length + byPool.size === 0 || !this.#hasDiscoveredCluster(list)) return undefined
    const names = new Set([...announced, ...byPool.keys(), ...Object.keys(checks)])
    return new Map([...names].map(pool => [pool, chooseServers(byPool.get(pool) ?? [], drainOf)]))
  }

  #hasDiscoveredCluster({ servers, cluster }: ServerList): boolean {
    const { clock, serf, joinsOthers } = this.#deps
    if (serf.state() !== 'alive') return false
    if (this.#fetched !== undefined) return true
    const waitMs = CLUSTER_MS_MAX[joinsOthers ? 'withJoinList' : 'without']
    const ageMs = clock.nowMs() - (cluster?.joinedAtMs ?? this.#startedAtMs)
    const haveAllAnswered = !servers.some(
      ({ liveness, agent }) => liveness === 'alive' && agent === 'silent',
    )
    return ageMs >= (cluster?.joinedAtMs !== undefined && haveAllAnswered ? SETTLE_MS : waitMs)
  }
}

function collectAddresses(
  pools: ReadonlyMap<string, readonly WantedServer[]> = new Map(),
): Set<string> {
  return new Set([...pools.values()].flat().map(formatAddress))
}
