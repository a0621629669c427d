import { type Clock, formatAddress } from '../../base/tools/index.ts'
import type { BalancerStatus, CountRequests, LongSessions, ServerStatus } from '../haproxy/index.ts'
import { toMemberName, type NamedServer } from '../pool/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import { listUnreadyPools } from '../../cluster/tags/index.ts'
import type { LastServerUse, PoolResponse, PoolRequest } from './queries.ts'
import { type PoolNeighbor, DisruptionBudget } from './disruption-budget.ts'

/** The functions of this node's load balancer that drains use. */
export interface BalancerForDrains {
  /** Returns the status of all pools, or only of `pool` if it is given. */
  status(pool?: string): Pick<BalancerStatus, 'pools'>
  /**
   * Returns the open requests, keyed by `ip:port`.
   * @throws MusterError if HAProxy doesn't respond.
   */
  readonly countRequests: CountRequests
  /**
   * Counts the long-running sessions, keyed by `backend/server`.
   * @throws MusterError if HAProxy doesn't respond.
   */
  readonly longSessions: () => Promise<ReadonlyMap<string, LongSessions>>
  /**
   * Returns the minimum number of servers that must stay in rotation. Zero means that the pool may be
   * empty.
   */
  minServers(pool: string): number
  isSticky(pool: string): boolean
  /**
   * Counts the pool's failed requests since this agent started.
   * @throws MusterError if HAProxy doesn't respond.
   */
  countFailedRequests(pool: string): Promise<number>
  /**
   * Ends the ejection of a server that failed too often, so that the server returns to rotation.
   * @param endpoint The server's `ip:port`.
   */
  endEjection(pool: string, endpoint: string): void
  /**
   * Lets a failed member's server return to rotation once it passes its next probe.
   * @param endpoint The server's `ip:port`.
   */
  readmit(pool: string, endpoint: string): void
  updateServers(): void
}

export type NamedServerStatus = ServerStatus & NamedServer

/**
 * The shortest time that a pool's last server gets to finish its open requests. Normally it gets half
 * of the pool's `hold.time`, but that setting can be 0.
 */
const GRACE_PERIOD_MS_MIN = 1_000

/**
 * Responds to `POOL_CALL` queries on this load balancer, such as whether a service is in rotation or
 * may stop.
 */
export class PoolResponses {
  readonly #balancer: BalancerForDrains
  readonly #isAvailable: (server: NamedServerStatus) => boolean
  readonly #deps: { readonly clock: Clock; readonly serf: Pick<Serf, 'members'> }
  readonly #budget = new DisruptionBudget()
  #isStopping = false

  /**
   * @param isAvailable Returns false for a server that gets no new clients, or is about to stop getting
   *   them.
   */
  constructor(
    balancer: BalancerForDrains,
    isAvailable: (server: NamedServerStatus) => boolean,
    deps: { readonly clock: Clock; readonly serf: Pick<Serf, 'members'> },
  ) {
    this.#balancer = balancer
    this.#isAvailable = isAvailable
    this.#deps = deps
  }

  stopEnforcingBudget(): void {
    this.#isStopping = true
  }

  /**
   * Responds to a query about one server in a pool.
   * @throws MusterError if HAProxy doesn't respond.
   */
  async answer({ phase, pool, ip, port }: PoolRequest): Promise<PoolResponse> {
    const found = this.#balancer.status(pool).pools.find(({ name }) => name === pool)
    const servers = (found?.servers ?? []).map(server => ({ ...server, pool }))
    const server = servers.find(server => server.ip === ip && server.port === port)
    const others = servers.filter(other => other !== server)
    // A host only sends the `in` query right after it has replaced the service's instance. If the
    // server is ejected, the old instance caused that, so the ejection can be lifted.
    if (phase === 'in' && server !== undefined) this.#balancer.endEjection(pool, formatAddress(server))
    if (phase === 'close') await this.#balancer.countRequests([formatAddress({ ip, port })], 'close')
    const isDrained = server?.reason.code === 'drained' || server?.reason.code === 'disabled'
    const isLast =
      phase === 'last' && server !== undefined && !isDrained && !others.some(this.#isAvailable)
    // Count failed requests only when necessary, because each count needs a request to HAProxy. For
    // example, 100 new replicas may keep asking whether they are in rotation yet (phase `in`).
    const needsCount = phase === 'last' || (phase === 'in' && server?.state === 'ready')
    return {
      failed: needsCount ? await this.#balancer.countFailedRequests(pool) : undefined,
      last: isLast ? await this.#countRequestsOnLastServer(server, found?.holdMs ?? 0) : undefined,
      hasPool: found !== undefined && !this.#isStopping,
      isInTraffic: server?.state === 'ready',
      isDrained,
      isEjected: server !== undefined && isConfirmedBroken(server),
      awaits:
        phase === 'budget' && server !== undefined
          ? this.#requestPermissionToStop(server, others)
          : undefined,
    }
  }

  async #countRequestsOnLastServer(server: NamedServerStatus, holdMs: number): Promise<LastServerUse> {
    const [requests] = (await this.#balancer.countRequests([formatAddress(server)], 'ages')).values()
    const gracePeriodMs = Math.max(GRACE_PERIOD_MS_MIN, Math.floor(holdMs / 2))
    const { sessions: open = 0, agesMs = [] } = requests ?? {}
    return { gracePeriodMs, open, long: agesMs.filter(ageMs => ageMs >= gracePeriodMs).length }
  }

  #requestPermissionToStop(
    server: NamedServerStatus,
    others: readonly NamedServerStatus[],
  ): string | undefined {
    const { pool } = server
    // Don't make `server`, which wants to stop, wait for a server whose host missed a deploy
    // (`outdated`). An outdated server is kept out of rotation while an up-to-date one is available, so
    // it only gets traffic after `server` has stopped.
    const isExpected = ({ liveness, reason }: ServerStatus) =>
      liveness === 'alive' && reason.code !== 'outdated'
    const present = others.filter(other => isExpected(other) || this.#isAvailable(other))
    // These members run a service for this pool that is not ready.
    const unready = this.#deps.serf
      .members()
      .filter(member => member.status === 'alive' && listUnreadyPools(member).includes(pool))
    const neighbors: PoolNeighbor[] = [
      ...present.map(other => ({
        member: toMemberName(other),
        isInRotation: this.#isAvailable(other),
      })),
      ...unready.map(({ name }) => ({ member: name, isInRotation: false })),
    ]
    const min = this.#balancer.minServers(pool)
    return this.#budget.requestStop(
      pool,
      toMemberName(server),
      neighbors,
      min,
      this.#deps.clock.nowMs(),
    )
  }
}

/**
 * Returns true if the load balancer ejected the server as broken. A hang only counts once it is
 * confirmed, because a new server often doesn't respond for several seconds while it loads its code.
 */
function isConfirmedBroken({ state, reason }: ServerStatus): boolean {
  return reason.code === 'ejected' && (reason.cause === 'failing' || state === 'maint')
}
