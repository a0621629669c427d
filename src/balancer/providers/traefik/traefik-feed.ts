import { ApiResponseError, type TraefikDocument } from '../../../cluster/api/index.ts'
import { type Address, type Clock, formatAddress, groupBy } from '../../../base/tools/index.ts'
import { poolsIn } from '../../../cluster/tags/index.ts'
import { isPoolName } from '../../../cluster/tags/tags.ts'
import type { WantedServer } from '../../pool/index.ts'
import type { Serf } from '../../../gossip/serf/index.ts'
import type { ServerList } from '../provider.ts'
import { chooseServers, type DrainOf, toDocument } from './document.ts'

/** The wait for the rest of the cluster, after this node has met its first other member. */
const SETTLE_MS = 2_000
/**
 * The longest time that the first document waits for the other members to appear and to answer a ping.
 */
const CLUSTER_MS_MAX = { withJoinList: 20_000, without: 5_000 }
/** If Traefik has not polled for this long, stopping services no longer wait for it. */
const ABSENT_MS = 30_000

interface FeedDeps {
  readonly clock: Clock
  readonly serf: Pick<Serf, 'members' | 'state'>
  readonly members: { list(): ServerList }
  readonly drainOf: DrainOf
  readonly checks: Readonly<Record<string, string>>
  readonly joinsOthers: boolean
}

/** Serves the cluster's servers to Traefik, and tracks which of them Traefik has fetched. */
export class TraefikFeed {
  readonly #deps: FeedDeps
  readonly #startedAtMs: number
  #askedAtMs: number
  /**
   * The addresses in the last document that Traefik has fetched. Undefined before the first fetch:
   * Traefik may then still have any address from before the agent's restart.
   */
  #fetched: ReadonlySet<string> | undefined

  constructor(deps: FeedDeps) {
    this.#deps = deps
    this.#startedAtMs = deps.clock.nowMs()
    this.#askedAtMs = this.#startedAtMs
  }

  /**
   * Returns the current document for Traefik's HTTP provider.
   * @param isForTraefik false if a person requests it. That does not count as a fetch by Traefik
   * @throws ApiResponseError 503 while the cluster is not known. Traefik then keeps its last document
   */
  fetch(isForTraefik: boolean): TraefikDocument {
    if (isForTraefik) this.#askedAtMs = this.#deps.clock.nowMs()
    const pools = this.#pools()
    if (pools === undefined)
      throw new ApiResponseError(
        503,
        "this agent has not discovered any of the cluster's pools yet; see: muster members",
      )
    if (isForTraefik) this.#fetched = addressesIn(pools)
    return toDocument(pools, this.#deps.checks)
  }

  /** True if Traefik may have the server, or gets it with its next document. */
  isInUse(server: Address): boolean {
    if (this.#deps.clock.nowMs() - this.#askedAtMs > ABSENT_MS) return false
    const address = formatAddress(server)
    return this.#fetched?.has(address) !== false || addressesIn(this.#pools()).has(address)
  }

  /**
   * Returns the chosen servers of each pool, or undefined while the cluster is not known. A pool without a
   * server is included, so that its routers answer 503.
   */
  #pools(): Map<string, WantedServer[]> | undefined {
    const { serf, members, drainOf, checks } = this.#deps
    const list = members.list()
    const announced = serf.members().flatMap(member => poolsIn(member).filter(isPoolName))
    const byPool = groupBy(list.servers, ({ pool }) => pool)
    if (announced.length + byPool.size === 0 || !this.#knowsCluster(list)) return undefined
    const names = new Set([...announced, ...byPool.keys(), ...Object.keys(checks)])
    return new Map([...names].map(pool => [pool, chooseServers(byPool.get(pool) ?? [], drainOf)]))
  }

  #knowsCluster({ servers, cluster }: ServerList): boolean {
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

function addressesIn(pools: ReadonlyMap<string, readonly WantedServer[]> = new Map()): Set<string> {
  return new Set([...pools.values()].flat().map(formatAddress))
}
