import { formatAddress } from '../../base/tools/index.ts'
import type { WantedServer } from '../pool/index.ts'

/**
 * Servers that disappear within this time count as one loss. If several servers lose their connection to
 * a registry at once, their leases expire at most this far apart.
 */
const TOGETHER_MS = 10_000
/**
 * The time for which lost servers are kept. After the Consul servers have lost their data, the Consul
 * agents register their services again within this time.
 */
const KEPT_MS = 60_000

/**
 * Keeps servers that a list may have lost by mistake. Consul, etcd, Nomad and Kubernetes all answer with
 * an empty list after a loss of data. So if a list shrinks to less than half, the missing servers are
 * kept: as long as the list is empty, and then for 60 s. They are marked as `failed`, so HAProxy's
 * checks decide whether they get traffic. A server that was draining is never kept. Pure.
 */
export class Losses {
  /** The servers of the last list that were not draining, by address. */
  #listed = new Map<string, WantedServer>()
  readonly #kept = new Map<string, { readonly server: WantedServer; sinceMs: number }>()
  /**
   * The servers that have disappeared without a drain: recent losses, and all servers in `#kept`. Maps
   * each address to the time of its loss, oldest first.
   */
  readonly #gone = new Map<string, number>()

  /** @param lastServers the servers of the last list that the agent had */
  constructor(lastServers: readonly WantedServer[]) {
    this.#listed = byAddress(lastServers)
  }

  /** Records a new list. @returns the servers that must be kept, although the list lacks them */
  observe(servers: readonly WantedServer[], nowMs: number): WantedServer[] {
    const addresses = new Set(servers.map(formatAddress))
    const before = this.#listed
    this.#listed = byAddress(servers)
    const lost = [...before].filter(([address]) => !addresses.has(address))
    for (const [address, atMs] of this.#gone)
      if (nowMs - atMs >= TOGETHER_MS && !this.#kept.has(address)) this.#gone.delete(address)
    for (const [address, server] of lost) {
      this.#gone.set(address, nowMs)
      this.#kept.set(address, { server: { ...server, liveness: 'failed' }, sinceMs: nowMs })
    }
    // Each new server replaces one that has gone. So the pool never grows here.
    const newOnes = [...this.#listed.keys()].filter(
      address => !before.has(address) && !this.#gone.has(address),
    )
    for (const address of addresses) this.forget(address)
    for (const address of [...this.#gone.keys()].slice(0, newOnes.length)) this.forget(address)
    if (this.#listed.size >= this.#gone.size) this.#kept.clear()
    for (const [address, kept] of this.#kept) {
      if (before.size === 0) kept.sinceMs = nowMs
      if (this.#listed.size > 0 && nowMs - kept.sinceMs >= KEPT_MS) this.forget(address)
    }
    return [...this.#kept.values()].map(({ server }) => server)
  }

  /** Stops keeping a server. @returns true if it was being kept */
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

function byAddress(servers: readonly WantedServer[]): Map<string, WantedServer> {
  const working = servers.filter(({ state }) => state !== 'draining')
  return new Map(working.map(server => [formatAddress(server), server]))
}
