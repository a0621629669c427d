import {
  backoffMs,
  formatAddress,
  Listeners,
  messageOf,
  type Scope,
  sleep,
  TickTimer,
} from '../../base/tools/index.ts'
import type { PassCause } from '../haproxy/index.ts'
import type { NamedServer } from '../pool/index.ts'
import { HostAddresses } from './drivers/host-addresses.ts'
import { ENTRIES_MAX, listHostNames, toServers } from './entries.ts'
import { LostServers } from './losses.ts'
import type { ServerListing, PoolContext, Provider } from './provider.ts'
import type { Entries, Registry } from './registry.ts'
import type { ProviderAlert } from './sentences.ts'
import type { Workload } from './workload.ts'

/**
 * The minimum pause between two lists. It prevents a busy loop if a registry always responds
 * immediately.
 */
const PAUSE_MS = 100
const RETRY_MS_MAX = 5_000
/**
 * The number of consecutive failures that are tolerated without an alert. A single failure is normal
 * after a leader election, or when a proxy closes the connection.
 */
const TOLERATED_FAILURES = 1
const FIRST_LIST_MS_MAX = 2_000
/**
 * The interval at which the list is rebuilt even if nothing changed in the registry. Rebuilding
 * refreshes the addresses of host names. It also drops the servers that `LostServers` kept after they
 * vanished from the registry, once their time is up.
 */
const REBUILD_INTERVAL_MS = 2_500

/**
 * Wraps a `Registry` in a `Provider`, and applies the rules that are common to all registries:
 * - An error never appears as an empty list.
 * - If a list shrinks sharply, the missing servers are kept for a while, because the list may be wrong
 *   (see `losses.ts`).
 * - After a failure, the provider pauses, and then fetches the whole list again.
 */
export async function followRegistry(
  registry: Registry,
  context: PoolContext,
  scope: Scope,
): Promise<Provider> {
  const provider = new RegistryProvider(registry, context)
  await provider.start(scope)
  return provider
}

class RegistryProvider implements Provider {
  readonly source: { readonly provider: string; readonly list: string }
  readonly workload: Workload | undefined
  readonly #registry: Registry
  readonly #context: PoolContext
  readonly #addresses: HostAddresses
  readonly #losses: LostServers
  readonly #changes: Listeners<readonly PassCause[]>
  readonly #rebuildTimer: TickTimer
  readonly #firstList = Promise.withResolvers<void>()
  #listing: ServerListing = { unknown: 'it has not answered yet' }
  #listingJson = ''
  /** The last list from the registry. Undefined while calls to the registry fail. */
  #entries: Entries | undefined
  #shrunk: { readonly listed: number; readonly kept: number } | undefined

  constructor(registry: Registry, context: PoolContext) {
    const { clock, log, lastServers } = context
    this.source = { provider: registry.provider, list: registry.list }
    this.workload = registry.workload
    this.#registry = registry
    this.#context = context
    this.#addresses = new HostAddresses(
      clock,
      lastServers.map(({ host, ip }) => [host, ip]),
    )
    this.#losses = new LostServers(context.isSameList ? lastServers : [])
    this.#changes = new Listeners(registry.provider, log)
    this.#rebuildTimer = new TickTimer(clock, () => this.#rebuildListing())
  }

  list(): ServerListing {
    return this.#listing
  }

  onChange(listener: (causes: readonly PassCause[]) => void): () => void {
    return this.#changes.add(listener)
  }

  alerts(): ProviderAlert[] {
    if (this.#entries === undefined || this.#shrunk === undefined) return []
    const { pool } = this.#context
    const why = this.#shrunk.listed === 0 ? this.#entries.whyEmpty : undefined
    return [{ code: 'list-shrunk', pool, list: this.source.list, ...this.#shrunk, why }]
  }

  /**
   * Handles a server whose health checks are failing. If the server was only kept because the registry
   * might have dropped it by mistake (see `LostServers`), it now leaves the pool.
   */
  onChecksFailing(server: NamedServer): void {
    if (server.pool === this.#context.pool && this.#losses.forget(formatAddress(server)))
      this.#rebuildTimer.schedule(this.#context.clock.nowMs())
  }

  async start(scope: Scope): Promise<void> {
    scope.defer(() => {
      this.#entries = undefined
      this.#rebuildTimer.stop()
      return this.#addresses.trackNames([])
    })
    scope.run(signal => this.#follow(signal))
    const timer = this.#context.clock.after(FIRST_LIST_MS_MAX, this.#firstList.resolve)
    await this.#firstList.promise
    timer.cancel()
  }

  async #follow(signal: AbortSignal): Promise<void> {
    const { clock, random } = this.#context
    const pause = (ms: number) => sleep(clock, ms, signal).catch(() => undefined) // rejects only when aborted
    /**
     * The number of consecutive failures. It is only reset once `registry.watch` has returned normally
     * or has worked for some time. Receiving one list is not enough, because the first request may
     * always succeed while the wait for changes that follows it always fails.
     */
    let failures = 0
    while (!signal.aborted) {
      const beganMs = clock.nowMs()
      let hasListed = false
      try {
        for await (const entries of this.#registry.watch(signal)) {
          if (entries.entries.length > ENTRIES_MAX)
            throw new Error(`it has ${entries.entries.length} entries, but the limit is ${ENTRIES_MAX}`)
          hasListed = true
          this.#entries = entries
          this.#rebuildListing()
          await pause(PAUSE_MS)
          if (signal.aborted) return
        }
        failures = 0
      } catch (failure) {
        if (signal.aborted) return
        failures = hasListed && clock.nowMs() - beganMs > RETRY_MS_MAX ? 1 : failures + 1
        if (failures > TOLERATED_FAILURES || 'unknown' in this.#listing)
          this.#publishFailure(messageOf(failure))
      }
      const pauseMs = backoffMs({ minMs: PAUSE_MS, maxMs: RETRY_MS_MAX }, failures)
      await pause(pauseMs * (0.5 + random.float() / 2))
    }
  }

  #publishFailure(problem: string): void {
    this.#entries = undefined
    this.#publish({ unknown: problem })
  }

  #rebuildListing(): void {
    if (this.#entries === undefined) return
    const { clock, pool, port } = this.#context
    const { entries, refused = [], ignored = [], isScaledToZero = false } = this.#entries
    const names = listHostNames(entries)
    const addressOf = (name: string) => this.#addresses.get(name)
    const isPending = (name: string) => addressOf(name).ip === undefined && !addressOf(name).failure
    const lookups = this.#addresses.trackNames(names)
    const pending = new Set(names.filter(isPending))
    if (pending.size > 0) void lookups.then(() => this.#rebuildTimer.schedule(clock.nowMs() + PAUSE_MS))
    const known = entries.filter(({ host }) => !pending.has(host.toLowerCase()))
    const found = toServers(known, { pool, port, list: this.source.list, addressOf })
    if (isScaledToZero) this.#losses.clear()
    const kept = this.#losses.observe(found.servers, clock.nowMs())
    const listed = found.servers.filter(({ state }) => state !== 'draining').length
    const isShrunk = kept.length > 0 || (entries.length + refused.length === 0 && !isScaledToZero)
    this.#shrunk = isShrunk ? { listed, kept: kept.length } : undefined
    if (names.length > 0 || kept.length > 0)
      this.#rebuildTimer.schedule(clock.nowMs() + REBUILD_INTERVAL_MS)
    const servers = [...found.servers, ...kept]
    this.#publish({ servers, refused: [...refused, ...found.refused], ignored })
  }

  #publish(listing: ServerListing): void {
    this.#firstList.resolve()
    const json = JSON.stringify(listing) // much faster than a deep comparison for thousands of servers
    if (json === this.#listingJson) return
    this.#listingJson = json
    this.#listing = listing
    this.#changes.notify('unknown' in listing ? [] : [{ what: `${this.source.list} changed` }])
  }
}
