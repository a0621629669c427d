import { formatAddress } from '../../base/tools/index.ts'
import type { WantedServer } from '../pool/index.ts'

/**
 * Servers that disappear within this time of each other are treated as having disappeared together. If
 * several servers lose their connection to a registry at once, their entries in the registry expire at
 * most this far apart.
 */
const SAME_LOSS_WINDOW_MS = 10_000
/**
 * The time for which lost servers are kept. After the Consul servers have lost their data, the Consul
 * agents register their services again within this time.
 */
const KEPT_MS = 60_000

/**
 * Keeps servers that a registry may have dropped from its list by mistake. Consul, etcd, Nomad and
 * Kubernetes all return an empty list after they lose their data. If a list shrinks to less than half
 * its size, the missing servers are therefore kept for another 60 seconds. While the list is empty,
 * those 60 seconds don't start to run.
 *
 * Kept servers are marked as `failed`, so HAProxy's health checks decide whether they get traffic. A
 * server that was draining is never kept. This class does no I/O.
 */
export class LostServers {
  /** The servers of the last list that were not draining, by address. */
  #listed = new Map<string, WantedServer>()
  readonly #kept = new Map<string, { readonly server: WantedServer; sinceMs: number }>()
  /**
   * The time at which each server disappeared without being drained, by address, oldest first. It
   * covers recent losses and all servers in `#kept`.
   */
  readonly #gone = new Map<string, number>()

  /** @param lastServers the servers of the last list that the agent had */
  constructor(lastServers: readonly WantedServer[]) {
    this.#listed = indexUndrainedByAddress(lastServers)
  }

  /**
   * Records a new list of servers.
   * @returns the servers that must be kept even though they are missing from the list
   */
  observe(servers: readonly WantedServer[], nowMs: number): WantedServer[] {
    const addresses = new Set(servers.map(formatAddress))
    const before = this.#listed
    this.#listed = indexUndrainedByAddress(servers)
    const lost = [...before].filter(([address]) => !addresses.has(address))
    for (const [address, atMs] of this.#gone)
      if (nowMs - atMs >= SAME_LOSS_WINDOW_MS && !this.#kept.has(address)) this.#gone.delete(address)
    for (const [address, server] of lost) {
      this.#gone.set(address, nowMs)
      this.#kept.set(address, { server: { ...server, liveness: 'failed' }, sinceMs: nowMs })
    }
    // Treat each new server as the replacement for a lost one, so that keeping lost servers never makes
    // the pool grow.
    const newAddresses = [...this.#listed.keys()].filter(
      address => !before.has(address) && !this.#gone.has(address),
    )
    for (const address of addresses) this.forget(address)
    for (const address of [...this.#gone.keys()].slice(0, newAddresses.length)) this.forget(address)
    if (this.#listed.size >= this.#gone.size) this.#kept.clear()
    for (const [address, kept] of this.#kept) {
      if (before.size === 0) kept.sinceMs = nowMs
      if (this.#listed.size > 0 && nowMs - kept.sinceMs >= KEPT_MS) this.forget(address)
    }
    return [...this.#kept.values()].map(({ server }) => server)
  }

  /**
   * Stops keeping the server at `address`.
   * @returns true if the server was being kept
   */
  forget(address: string): boolean {
    this.#gone.delete(address)
    return this.#kept.delete(address)
  }

  /** Forgets all servers. Call it when the orchestrator has scaled the service to zero. */
  clear(): void {
    this.#listed.clear()
    this.#kept.clear()
    this.#gone.clear()
  }
}

function indexUndrainedByAddress(servers: readonly WantedServer[]): Map<string, WantedServer> {
  const working = servers.filter(({ state }) => state !== 'draining')
  return new Map(working.map(server => [formatAddress(server), server]))
}
