/**
 * Asks the balancers which replicas get traffic, before this host drains a replica. A replica can be
 * ready long before it gets traffic: its host may be just back from a freeze or a network split, or a
 * balancer may be slow.
 */
import type { ServersInTraffic } from './responses.ts'
import { type Clock, groupBy } from '../../base/tools/index.ts'
import { balancersIn } from '../../cluster/tags/index.ts'
import type { PeerRequests } from '../../cluster/peers/index.ts'
import { memberOf } from '../../balancer/pool/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'

/**
 * If a balancer does not answer, a drain waits for it at most this long. A drain waits equally long for
 * a host that does not answer.
 */
const SILENT_MS_MAX = 10_000
const RESPONSE_MS_MAX = 1_000

/**
 * Counts the ready servers of a pool for each host. This is a balancer's response to `GET /internal/in-traffic`.
 */
export function serversInTraffic(
  servers: readonly { name: string; port: number; state: string }[],
): ServersInTraffic {
  const ready = servers.filter(({ state }) => state === 'ready')
  return { hosts: [...groupBy(ready, memberOf)].map(([name, own]) => ({ name, servers: own.length })) }
}

interface InTrafficDeps {
  readonly clock: Pick<Clock, 'nowMs'>
  readonly serf: Pick<Serf, 'members' | 'local'>
  readonly peers: Pick<PeerRequests, 'askEach'>
}

/**
 * Counts the replicas of other hosts that get traffic. Before a drain, this host relies only on those.
 */
export class InTraffic {
  readonly #deps: InTrafficDeps
  /** The balancers that did not answer the last time, and since when. */
  #silentSinceMs = new Map<string, number>()

  constructor(deps: InTrafficDeps) {
    this.#deps = deps
  }

  /**
   * Asks the balancers which servers of a pool are in traffic. Ignores balancers that send no traffic to
   * this host, because a drain here does not affect them. Never rejects.
   * @returns a function that counts a host's servers in traffic, as the minimum over the balancers. It
   * returns Infinity if all balancers are ignored
   */
  async ask(pool: string): Promise<(host: string) => number> {
    const { clock, serf, peers } = this.#deps
    const options = { timeoutMs: RESPONSE_MS_MAX, purpose: 'scale' } as const
    const { responses } = await peers.askEach(
      balancersIn(serf),
      'GET /internal/in-traffic',
      { pool },
      options,
    )
    const nowMs = clock.nowMs()
    const silent = balancersIn(serf).filter(name => !responses.has(name))
    this.#silentSinceMs = new Map(silent.map(name => [name, this.#silentSinceMs.get(name) ?? nowMs]))
    if ([...this.#silentSinceMs.values()].some(sinceMs => nowMs - sinceMs < SILENT_MS_MAX))
      return () => 0
    const counted = [...responses.values()].filter(
      response => serversOf(serf.local().name, response) > 0,
    )
    return host => Math.min(...counted.map(response => serversOf(host, response)))
  }
}

function serversOf(host: string, { hosts }: ServersInTraffic): number {
  return hosts.find(({ name }) => name === host)?.servers ?? 0
}
