/**
 * Asks the load balancers which replicas are in rotation before this host drains a replica. A replica
 * can be ready long before it gets traffic, for example if its host just recovered from a freeze or a
 * network partition, or if a load balancer is slow.
 */
import type { ServersInRotation } from './responses.ts'
import type { Clock } from '../../base/tools/index.ts'
import { listAliveBalancers } from '../../cluster/tags/index.ts'
import type { PeerRequests } from '../../cluster/peers/index.ts'
import { toMemberName } from '../../balancer/pool/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'

/**
 * The longest time that a drain is delayed by a load balancer that doesn't respond. Placement uses the
 * same limit for a host that doesn't respond.
 */
const SILENT_MS_MAX = 10_000
const RESPONSE_MS_MAX = 1_000

/**
 * Counts a pool's ready servers on each host. This is a load balancer's response to
 * `GET /internal/in-traffic`.
 */
export function countServersInRotation(
  servers: readonly { name: string; port: number; state: string }[],
): ServersInRotation {
  const ready = servers.filter(({ state }) => state === 'ready')
  return {
    hosts: [...Map.groupBy(ready, toMemberName)].map(([name, own]) => ({ name, servers: own.length })),
  }
}

interface RotationCounterDeps {
  readonly clock: Pick<Clock, 'nowMs'>
  readonly serf: Pick<Serf, 'members' | 'local'>
  readonly peers: Pick<PeerRequests, 'askEach'>
}

/**
 * Counts the replicas on other hosts that are in rotation. When this host decides whether it can drain
 * a replica, it only relies on those replicas.
 */
export class RotationCounter {
  readonly #deps: RotationCounterDeps
  /**
   * Maps each load balancer that didn't respond to the last query to the time at which it stopped
   * responding.
   */
  #silentSinceMs = new Map<string, number>()

  constructor(deps: RotationCounterDeps) {
    this.#deps = deps
  }

  /**
   * Asks the load balancers which servers of a pool are in rotation. Ignores load balancers that send
   * no traffic to this host, because a drain here doesn't affect them. Never rejects.
   * @returns A function that counts a host's servers in rotation. If the load balancers disagree, it
   *   returns the lowest count. It returns Infinity if all load balancers are ignored. If a load
   *   balancer stops responding, it returns 0 for up to `SILENT_MS_MAX`, which delays the drain.
   */
  async fetchServerCounts(pool: string): Promise<(host: string) => number> {
    const { clock, serf, peers } = this.#deps
    const options = { timeoutMs: RESPONSE_MS_MAX, purpose: 'scale' } as const
    const { responses } = await peers.askEach(
      listAliveBalancers(serf),
      'GET /internal/in-traffic',
      { pool },
      options,
    )
    const nowMs = clock.nowMs()
    const silent = listAliveBalancers(serf).filter(name => !responses.has(name))
    this.#silentSinceMs = new Map(silent.map(name => [name, this.#silentSinceMs.get(name) ?? nowMs]))
    if ([...this.#silentSinceMs.values()].some(sinceMs => nowMs - sinceMs < SILENT_MS_MAX))
      return () => 0
    const counted = [...responses.values()].filter(
      response => countServersOnHost(serf.local().name, response) > 0,
    )
    return host => Math.min(...counted.map(response => countServersOnHost(host, response)))
  }
}

function countServersOnHost(host: string, { hosts }: ServersInRotation): number {
  return hosts.find(({ name }) => name === host)?.servers ?? 0
}
