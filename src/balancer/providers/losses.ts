import { formatAddress } from '../../base/tools/index.ts'
import type { WantedServer } from '../pool/index.ts'

/** Leases that were cut at one moment expire within this time. */
const TOGETHER_MS = 10_000
/** Agents of Consul register again within this time, after their servers have lost the data. */
const KEPT_MS = 60_000

/**
 * Keeps servers that a list may have lost by mistake. Consul, etcd, Nomad and Kubernetes all answer with an empty
 * list after a loss of data. So if a list has shrunk to less than half, its lost servers stay for as long as it
 * is empty, and for 60 s after that. They stay as `failed`: HAProxy's checks decide. A server that was draining never stays. Pure.
 */
export class Losses {
  /** The servers that the last list had, and that did not drain. */
  #listed = new Map<string, WantedServer>()
  readonly #kept = new Map<string, { readonly server: WantedServer; sinceMs: number }>()
  /** The servers that have just gone without a drain, or are kept, with the time. The oldest is first. */
  readonly #gone = new Map<string, number>()

  /** @param lastServers those of the agent's last list */
  constructor(lastServers: readonly WantedServer[]) {
    this.#listed = byAddress(lastServers)
  }

  /** Takes a list. @returns the servers that must stay, although the list lacks them */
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

  /** Gives up a server that is kept. @returns whether it was kept */
  forget(address: string): boolean {
    this.#gone.delete(address)
    return this.#kept.delete(address)
  }

  /** Gives up all servers, because the orchestrator wants none. */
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
