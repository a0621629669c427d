import { JobQueue, messageOf, quoteLine, type Scope, sleep } from '../../../base/tools/index.ts'
import type { ProviderSelection } from '../../pool/schema.ts'
import { ENTRIES_MAX } from '../entries.ts'
import type { PoolContext, Provider } from '../provider.ts'
import type { Entries, Entry, Registry } from '../registry.ts'
import { followRegistry } from '../registry-provider.ts'
import { NameServers, readResolvConf, type SrvRecord } from './drivers/resolver.ts'
import { expandSearchDomains } from './search.ts'

type DnsFrom = NonNullable<ProviderSelection['dns']>

/**
 * The longest time for which the addresses of an SRV target are cached, even if their TTL is longer.
 */
const TARGET_MS_MAX = 30_000
const LOOKUPS_MAX = 8
/**
 * If an SRV target's name is longer than this, only its first DNS label is used in the server's name.
 */
const NAME_LENGTH_MAX = 48

/** Starts a provider that lists the addresses of a DNS name, or the targets of its SRV records. */
export function startDnsProvider(from: DnsFrom, context: PoolContext, scope: Scope): Promise<Provider> {
  return followRegistry(new DnsRegistry(from, context), context, scope)
}

class DnsRegistry implements Registry {
  readonly provider = 'dns'
  readonly list: string
  readonly #from: DnsFrom
  readonly #context: PoolContext
  /**
   * The first name from the resolver's search list that had records. Only this name is queried from then
   * on, because the next name in the list may belong to another service.
   */
  #fullName: string | undefined
  #targets = new Map<string, { readonly ips: readonly string[]; readonly dueMs: number }>()
  readonly #held = new Map<string, { readonly entry: Entry; readonly seenAtMs: number }>()

  constructor(from: DnsFrom, context: PoolContext) {
    this.list = `the DNS name ${from.name}`
    this.#from = from
    this.#context = context
  }

  async *watch(signal: AbortSignal): AsyncGenerator<Entries> {
    for (;;) {
      const found = await this.#queryEntries(signal)
      yield { ...found, entries: this.#includeRecentlySeen(found.entries) }
      await sleep(this.#context.clock, this.#from.interval, signal)
    }
  }

  async #queryEntries(signal: AbortSignal): Promise<Entries> {
    const { address } = this.#context.settings.dns ?? {}
    using servers = new NameServers(address, signal)
    const names =
      this.#fullName === undefined
        ? expandSearchDomains(this.#from.name, address === undefined ? await readResolvConf() : '')
        : [this.#fullName]
    for (const name of names) {
      const found = await this.#queryName(name, servers)
      if (found === undefined) continue
      this.#fullName = name
      return found
    }
    return { entries: [], whyEmpty: `there is no ${this.#from.type ?? 'A or AAAA'} record` }
  }

  /**
   * Queries the records of `name` and converts them to entries.
   * @returns undefined if the name has no records of the configured type
   */
  async #queryName(name: string, servers: NameServers): Promise<Entries | undefined> {
    const { type, port } = this.#from
    if (type === 'SRV') {
      const records = await servers.resolveSrv(name)
      return records.length === 0 ? undefined : await this.#resolveSrvRecords(records, servers)
    }
    const ips = (await servers.addresses(name, type)).map(({ address }) => address).sort()
    if (ips.length === 0) return undefined
    return { entries: ips.map(host => ({ host, port, state: 'ready' })) }
  }

  async #resolveSrvRecords(all: readonly SrvRecord[], servers: NameServers): Promise<Entries> {
    const records = all
      .filter(({ name }) => name !== '')
      .map(record => ({ ...record, name: record.name.toLowerCase() }))
      .sort((a, b) => a.name.localeCompare(b.name) || a.port - b.port)
    const problems = await this.#resolveTargets(records, servers)
    const lowestPriority = Math.min(...records.map(({ priority }) => priority))
    const entries = records.flatMap(({ name, port, priority, weight }) =>
      (this.#targets.get(name)?.ips ?? []).map(
        (host): Entry => ({
          name: `${name.length > NAME_LENGTH_MAX ? name.split('.', 1)[0] : name}:${port}`,
          host,
          port,
          // In RFC 2782, a weight of 0 is just the lowest weight. Raise it to 1 so that the server
          // isn't drained.
          weight: Math.max(1, weight),
          state: 'ready',
          isBackup: priority > lowestPriority,
        }),
      ),
    )
    return { entries, refused: problems, whyEmpty: 'its SRV record has no target' }
  }

  /**
   * Resolves the SRV targets to addresses. If a lookup fails, the target keeps its previous addresses.
   * @returns an error message for each target that has no address
   * @throws if there would be too many entries. Each SRV record yields one entry per address of its
   *   target, so two DNS responses can expand to millions of entries.
   */
  async #resolveTargets(records: readonly SrvRecord[], servers: NameServers): Promise<string[]> {
    const { clock } = this.#context
    const queue = new JobQueue(LOOKUPS_MAX)
    const before = this.#targets
    const targets: typeof before = new Map()
    const lookUp = async (name: string): Promise<string | undefined> => {
      const cached = before.get(name)
      if (cached !== undefined) targets.set(name, cached)
      if (cached !== undefined && clock.nowMs() < cached.dueMs) return undefined
      try {
        const found = await servers.addresses(name)
        const ttlMs = Math.min(TARGET_MS_MAX, ...found.map(({ ttl }) => ttl * 1_000))
        targets.delete(name)
        if (found.length === 0) return `${quoteLine(name)} has no address`
        targets.set(name, {
          ips: found.map(({ address }) => address).sort(),
          dueMs: clock.nowMs() + ttlMs,
        })
        return undefined
      } catch (failure) {
        // Right after the agent restarts, no addresses are cached, but the saved server list may
        // include this target. Fail the whole lookup, because a list without the target would drain its
        // servers.
        if (before.size === 0 && this.#context.lastServers.length > 0) throw failure
        return cached === undefined ? messageOf(failure) : undefined
      }
    }
    let entryCount = 0
    const lookUpAndCount = async ([name, ofTarget]: [string, SrvRecord[]]) => {
      const problem = entryCount > ENTRIES_MAX ? undefined : await lookUp(name)
      entryCount += ofTarget.length * (targets.get(name)?.ips.length ?? 0)
      return problem
    }
    const groups = [...Map.groupBy(records, ({ name }) => name)]
    const problems = await Promise.all(groups.map(group => queue.run(() => lookUpAndCount(group))))
    if (entryCount > ENTRIES_MAX) throw new Error(`it has more than ${ENTRIES_MAX} entries`)
    this.#targets = targets
    return problems.filter(problem => problem !== undefined)
  }

  #includeRecentlySeen(entries: readonly Entry[]): readonly Entry[] {
    if (this.#from.hold === 0) return entries
    const nowMs = this.#context.clock.nowMs()
    for (const entry of entries)
      this.#held.set(`${entry.host} ${entry.port}`, { entry, seenAtMs: nowMs })
    for (const [key, { seenAtMs }] of this.#held)
      if (nowMs - seenAtMs > this.#from.hold) this.#held.delete(key)
    return [...this.#held.values()].map(({ entry }) => entry)
  }
}
