import * as z from 'zod'
import { networkTest } from '../../base/tools/index.ts'
import { networks } from '../../base/tools/schema.ts'
import type { SharedState, Table } from '../../cluster/state/index.ts'
import { balancersIn, localReplicasIn, withoutServices } from '../../cluster/tags/index.ts'
import type { Serf, SerfMember } from '../../gossip/serf/index.ts'

type Cluster = Pick<Serf, 'members' | 'local' | 'onChange'>

/** The networks are one text with commas, because that is the shortest form in an entry. */
const NetworkList = z.string().refine(text => networks.safeParse(split(text)).success)

/**
 * The members of the cluster, as they count for replicas and restarts (docs/decisions/0053). A member that a
 * pool does not allow lacks its entries for that pool. Each balancer writes its `allow_servers` into the
 * shared state, in the row `POOL/BALANCER`.
 */
export class AllowedMembers implements Cluster {
  readonly #serf: Cluster
  readonly #table: Table<string>
  /** With fifty pools, `members` took 1 ms, and each change calls it a dozen times. */
  #last: { readonly inputs: readonly object[]; readonly members: readonly SerfMember[] } | undefined

  constructor(deps: { readonly serf: Cluster; readonly state: Pick<SharedState, 'table'> }) {
    this.#serf = deps.serf
    this.#table = deps.state.table('allow', NetworkList)
  }

  /**
   * Returns all members. A refused member can name another pool for its replicas, or none. So the
   * pool of the service must allow it, too. This host's own record names that pool, or else an allowed member.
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
    const limits = this.#limits()
    if (limits.size === 0) return members
    const own = localReplicasIn(this.local())
    const announced = new Map<string, string>()
    for (const member of members)
      for (const [service, { pool = '' }] of localReplicasIn(member))
        if (limits.get(pool)?.(member.ip) === true) announced.set(service, pool)
    const poolOf = (service: string, claimed: string) =>
      own.has(service) ? own.get(service)?.pool : limits.has(claimed) ? claimed : announced.get(service)
    return members.map(member => {
      const refuses = (pool = '') => limits.get(pool)?.(member.ip) === false
      const isRefused = (pool = '', service = '') => [pool, poolOf(service, pool)].some(refuses)
      return withoutServices(member, isRefused)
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
  refusedBy(pool: string): string[] {
    const allows = this.#limits().get(pool)
    return this.#serf.members().flatMap(({ name, ip }) => (allows?.(ip) === false ? name : []))
  }

  /**
   * Makes this balancer's rows equal to its settings. Writes only the rows that differ.
   * @throws the errors of `Table.set`
   */
  async announce(
    pools: Readonly<Record<string, { readonly allow_servers: readonly string[] | null }>>,
  ): Promise<void> {
    const { name: self, ip } = this.local()
    for (const { pool, balancer } of this.#rows())
      if (balancer === self && !pools[pool]?.allow_servers) await this.#table.delete(`${pool}/${self}`)
    for (const [pool, { allow_servers: list }] of Object.entries(pools)) {
      if (list === null) continue
      // The balancer reaches its own services on loopback. Other hosts know it by its address in the cluster.
      const value = (networkTest(list)('127.0.0.1') ? [...list, ip] : list).join()
      const name = `${pool}/${self}`
      if (this.#table.get(name)?.value !== value) await this.#table.set(name, value)
    }
  }

  /**
   * Maps each pool with a list to a function that tells whether all alive balancers allow an address. If
   * no balancer is alive, the rows of all members count.
   */
  #limits(): Map<string, (ip: string) => boolean> {
    const limits = new Map<string, (ip: string) => boolean>()
    const rows = this.#rows()
    if (rows.length === 0) return limits
    const alive = balancersIn(this.#serf)
    const balancers = alive.length > 0 ? alive : this.#serf.members().map(({ name }) => name)
    for (const { pool, value } of rows.filter(({ balancer }) => balancers.includes(balancer))) {
      const tests = [networkTest(split(value)), limits.get(pool) ?? networkTest(undefined)]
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

function split(text: string): string[] {
  return text.split(',').filter(Boolean)
}
