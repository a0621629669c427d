/**
 * Asks the balancers which replicas get traffic, before this host drains one. A replica can be ready
 * long before: its host is just back from a freeze or a split, or a balancer is slow.
 */
import { type Clock, groupBy } from '../base/index.ts'
import { balancersIn, type Call, type PeerQueries, shortHashOf } from '../cluster/index.ts'
import { validated } from '../codec/index.ts'
import { isPoolName, memberOf } from '../pool/index.ts'
import type { Engine } from '../serf/index.ts'

/** A balancer that does not answer holds up a drain for this long, as a silent host does. */
const SILENT_MS_MAX = 10_000
/** More would not fit into an answer. The answer is empty then, and holds up nothing. */
const ANSWER_LENGTH_MAX = 900

/** The request is a pool. The answer is as `Ab32,x-Z1`: for each host its hash, and its servers in traffic. */
export const IN_TRAFFIC_CALL: Call<string, string> = {
  name: 'in-traffic',
  request: validated(isPoolName),
  answer: validated((json): json is string => typeof json === 'string'),
  timeoutMs: 1_000,
}

/** Returns a balancer's answer for the servers of a pool. */
export function inTrafficText(
  servers: readonly { name: string; port: number; state: string }[],
): string {
  const ready = servers.filter(({ state }) => state === 'ready')
  const byHash = groupBy(ready, server => shortHashOf(memberOf(server)))
  const text = [...byHash].map(([hash, own]) => `${hash}${own.length}`).join(',')
  return text.length > ANSWER_LENGTH_MAX ? '' : text
}

interface InTrafficDeps {
  readonly clock: Pick<Clock, 'nowMs'>
  readonly serf: Pick<Engine, 'members' | 'local'>
  readonly peers: Pick<PeerQueries, 'askBalancers'>
}

/** Counts the replicas of other hosts that this host may rely on. */
export class InTraffic {
  readonly #deps: InTrafficDeps
  /** The balancers that did not answer the last time, and since when. */
  #silentSinceMs = new Map<string, number>()

  constructor(deps: InTrafficDeps) {
    this.#deps = deps
  }

  /**
   * Never rejects. A balancer that sends nothing to this host loses nothing by its drain, and does not count.
   * @returns the lowest number of a host's servers in traffic on any balancer. Infinity if none counts
   */
  async ask(pool: string): Promise<(host: string) => number> {
    const { clock, serf, peers } = this.#deps
    const answers = await peers
      .askBalancers(IN_TRAFFIC_CALL, pool)
      .catch(() => new Map<string, string>())
    const nowMs = clock.nowMs()
    const silent = balancersIn(serf).filter(name => !answers.has(name))
    this.#silentSinceMs = new Map(silent.map(name => [name, this.#silentSinceMs.get(name) ?? nowMs]))
    if ([...this.#silentSinceMs.values()].some(sinceMs => nowMs - sinceMs < SILENT_MS_MAX))
      return () => 0
    const counted = [...answers.values()].filter(text => serversOf(serf.local().name, text) > 0)
    return host => Math.min(...counted.map(text => serversOf(host, text)))
  }
}

function serversOf(host: string, text: string): number {
  const hash = shortHashOf(host)
  const entry = text.split(',').find(entry => entry.startsWith(hash))
  const count = Number(entry?.slice(hash.length))
  return Number.isSafeInteger(count) && count > 0 ? count : 0
}
