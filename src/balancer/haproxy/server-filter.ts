import { type Log, quote } from '../../base/tools/index.ts'
import { findRefusalReason, type WantedServer } from '../pool/index.ts'

const SERVERS_MAX = 20_000
/** Maximum number of refused endpoints that are logged. */
const WARNINGS_MAX = 1_000

/**
 * Filters out invalid servers before they reach HAProxy. It counts the refused servers, and logs the
 * first one of each member.
 */
export class ServerFilter {
  /** The number of times a server was refused since the agent started. */
  refusedCount = 0
  readonly #log: Log
  /** The members for which a refused endpoint was already logged. */
  readonly #warned = new Set<string>()

  constructor(log: Log) {
    this.#log = log
  }

  filterValid(servers: readonly WantedServer[]): WantedServer[] {
    return servers.filter((server, index) => this.#accept(server, index))
  }

  #accept(server: WantedServer, index: number): boolean {
    const refusal =
      index < SERVERS_MAX
        ? findRefusalReason(server)
        : `a load balancer accepts at most ${SERVERS_MAX} servers`
    if (refusal === undefined) return true
    const { name } = server
    this.refusedCount++
    if (!this.#warned.has(name) && this.#warned.size < WARNINGS_MAX) {
      this.#warned.add(name)
      this.#log.warn({ member: quote(name.slice(0, 128)), refusal }, 'endpoint refused')
    }
    return false
  }
}
