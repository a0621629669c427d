import * as z from 'zod'
import { createNetworkMatcher } from '../../base/tools/index.ts'
import { networks } from '../../base/tools/schema.ts'
import type { SharedState, Table } from '../../cluster/state/index.ts'
import {
  listAliveBalancers,
  getLocalReplicas,
  withoutRefusedServices,
} from '../../cluster/tags/index.ts'
import type { Serf, SerfMember } from '../../gossip/serf/index.ts'

type Cluster = Pick<Serf, 'members' | 'local' | 'onChange'>

/**
 * A comma-separated list of networks, which is the most compact form for an entry in the shared state.
 */
export const NetworkList = z.string().refine(text => networks.safeParse(splitNetworks(text)).success)

/**
 * The cluster's members as the scheduler and restarts should see them (docs/decisions/0053). If a
 * pool's `allow_servers` excludes a member, that member's entries for the pool are hidden. Each load
 * balancer publishes its `allow_servers` in the shared state, under the key `POOL/BALANCER`.
 */
export class AllowedMembers implements Cluster {
  readonly #serf: Cluster
  readonly #table: Table<string>
  /**
   * Caches the result of `members`, which takes 1 ms with 50 pools and is called about a dozen times
   * for each change.
   */
  #last: { readonly inputs: readonly object[]; readonly members: readonly SerfMember[] } | undefined

  constructor(deps: { readonly serf: Cluster; readonly state: Pick<SharedState, 'table'> }) {
    this.#serf = deps.serf
    this.#table = deps.state.table('allow', NetworkList)
  }

  /**
   * Returns all members. Each member's record omits the services that `allow_servers` doesn't let the
   * member run. A malicious member could try to evade that setting by announcing its replicas under a
   * different pool or no pool, so the service's real pool is checked as well. The real pool is taken
   * from this host's record, or else from an allowed member's record.
   */
  members(): SerfMember[] {
    const members = this.#serf.members()
    const inputs = [...members, ...this.#table.entries()]
    if (
      this.#last?.inputs.length !== inputs.length ||
      this.#last.inputs.some((input, at) => input !== inputs[at])
    )
      this.#last = { inputs, members: this.#withoutRefused(members) }
    return [...this.#last.members]
  }

  #withoutRefused(members: SerfMember[]): SerfMember[] {
    const limits = this.#buildAllowFilters()
    if (limits.size === 0) return members
    const own = getLocalReplicas(this.local())
    const announced = new Map<string, string>()
    for (const member of members)
      for (const [service, { pool = '' }] of getLocalReplicas(member))
        if (limits.get(pool)?.(member.ip) === true) announced.set(service, pool)
    const poolOf = (service: string, claimed: string) =>
      own.has(service) ? own.get(service)?.pool : limits.has(claimed) ? claimed : announced.get(service)
    return members.map(member => {
      const refuses = (pool = '') => limits.get(pool)?.(member.ip) === false
      const isRefused = (pool = '', service = '') => [pool, poolOf(service, pool)].some(refuses)
      return withoutRefusedServices(member, isRefused)
    })
  }

  local(): SerfMember {
    return this.#serf.local()
  }

  onChange(listener: () => void): () => void {
    const stops = [this.#serf.onChange(listener), this.#table.onChange(() => listener())]
    return () => stops.forEach(stop => stop())
  }

  /** Returns the names of the members that a pool does not allow. */
  listRefusedMembers(pool: string): string[] {
    const allows = this.#buildAllowFilters().get(pool)
    return this.#serf.members().flatMap(({ name, ip }) => (allows?.(ip) === false ? name : []))
  }

  /**
   * Publishes this load balancer's `allow_servers` settings in the shared state. Only writes the
   * entries that changed.
   * @throws Any error from `Table.set`.
   */
  async announce(
    pools: Readonly<Record<string, { readonly allow_servers: readonly string[] | null }>>,
  ): Promise<void> {
    const { name: self, ip } = this.local()
    for (const { pool, balancer } of this.#rows())
      if (balancer === self && !pools[pool]?.allow_servers) await this.#table.delete(`${pool}/${self}`)
    for (const [pool, { allow_servers: list }] of Object.entries(pools)) {
      if (list === null) continue
      // If loopback is allowed, also allow this load balancer's cluster address. The load balancer
      // reaches its own services on loopback, but other hosts know it by that address.
      const value = (createNetworkMatcher(list)('127.0.0.1') ? [...list, ip] : list).join()
      const name = `${pool}/${self}`
      if (this.#table.get(name)?.value !== value) await this.#table.set(name, value)
    }
  }

  /**
   * Maps each pool that has `allow_servers` to a function that tests whether all alive load balancers
   * allow an address. If no load balancer is alive, the entries of all members are used.
   */
  #buildAllowFilters(): Map<string, (ip: string) => boolean> {
    const limits = new Map<string, (ip: string) => boolean>()
    const rows = this.#rows()
    if (rows.length === 0) return limits
    const alive = listAliveBalancers(this.#serf)
    const balancers = alive.length > 0 ? alive : this.#serf.members().map(({ name }) => name)
    for (const { pool, value } of rows.filter(({ balancer }) => balancers.includes(balancer))) {
      const tests = [
        createNetworkMatcher(splitNetworks(value)),
        limits.get(pool) ?? createNetworkMatcher(undefined),
      ]
      limits.set(pool, ip => tests.every(test => test(ip)))
    }
    return limits
  }

  #rows() {
    return this.#table.entries().map(({ name, value }) => {
      const [pool = '', ...balancer] = name.split('/')
      return { pool, balancer: balancer.join('/'), value }
    })
  }
}

function splitNetworks(text: string): string[] {
  return text.split(',').filter(Boolean)
}
