/**
 * Finds out what is on this side, while another balancer cannot be reached. It asks each host itself, because
 * gossip and HAProxy's checks need some seconds longer than a failover.
 */
import type { Address } from '../../base/tools/index.ts'
import type { OtherBalancers } from './other-balancers.ts'
import { type PoolHosts, type Sides, sidesOf } from './sides.ts'

/** A member of the cluster, or a host that only a release names. */
export interface ClusterHost extends Address {
  readonly node: string | undefined
  readonly isAlive: boolean
  /** True if a release names it as a balancer. After a boot behind a cut, nothing else does. */
  readonly isNamedBalancer: boolean
}

/** No probe rejects, and each ends within a time limit. */
export interface Probes {
  /** True if HAProxy works there. */
  answersVisitors(address: Address): Promise<boolean>
  isOpen(address: Address, isHttp: boolean): Promise<boolean>
}

/** The ports on which a balancer takes the requests for its names. */
export interface PublicPorts {
  readonly httpPort?: number | undefined
  readonly httpsPort?: number | undefined
}

export interface SplitDeps {
  readonly node: { readonly name: string; readonly ip: string }
  readonly probes: Probes
  readonly hosts: () => readonly ClusterHost[]
  readonly pools: () => readonly PoolHosts[]
  readonly ports: () => PublicPorts
  /** Asks for another pass. */
  readonly wake: () => void
}

export interface Split {
  /** The balancers that send no reports. Empty in a cut of one direction, and just after a split. */
  readonly silent: readonly string[]
  /** Undefined until the first probes have ended. */
  readonly found: Found | undefined
}

export interface Found extends Sides {
  /** The time at which the probes began. */
  readonly atMs: number
  /** The silent balancers whose HAProxy answers. */
  readonly answering: readonly string[]
  /** True if the silent balancers have failed, and most hosts are on this side. Only one side can say so. */
  readonly hasMajority: boolean
}

interface Unreached {
  readonly name: string
  readonly host: ClusterHost | undefined
  readonly source: string | undefined
  readonly isSilent: boolean
}

interface Round {
  readonly atMs: number
  readonly cut: ReadonlySet<string>
  readonly answering: readonly string[]
}

/** After a cut, a host needs up to this time to hear all others again. WireGuard tries each peer every 5 s. */
export const REJOIN_MS = 10_000
const PAUSE_MS = { min: 500, perHost: 50 }
/** Any member can invent more hosts than a cluster has. */
const HOSTS_MAX = 300
/** After a split, HAProxy has the servers of the other side back within this time. */
const RECOVERY_MS = 20_000

export class SplitDetector {
  readonly #others: OtherBalancers
  readonly #deps: SplitDeps
  /** Probes count only for the balancers that were unreached when they began. */
  #state: { readonly key: string; isProbing?: boolean; last?: Round } = { key: '' }
  #cutAtMs = -Infinity
  /** Maps each host to the start of the last probe that it has not answered. */
  #missedAtMs = new Map<string, number>()

  constructor(others: OtherBalancers, deps: SplitDeps) {
    this.#others = others
    this.#deps = deps
  }

  /** Starts probes if they are due. Call it in each pass. @returns undefined while all is in reach */
  follow(nowMs: number): Split | undefined {
    const hosts = this.#deps.hosts()
    const unreached = this.#unreached(hosts, nowMs)
    const key = unreached.map(({ name, isSilent }) => `${name} ${isSilent}`).join()
    if (key !== this.#state.key) this.#state = { key }
    if (unreached.length === 0) {
      if (nowMs - this.#cutAtMs > RECOVERY_MS) return undefined
      return {
        silent: [],
        found: this.#judge({ atMs: nowMs, cut: new Set(), answering: [] }, [], hosts),
      }
    }
    const { isProbing, last } = this.#state
    const pauseMs = Math.max(PAUSE_MS.min, hosts.length * PAUSE_MS.perHost)
    if (!isProbing && nowMs - (last?.atMs ?? -Infinity) >= pauseMs)
      void this.#probe(unreached, hosts, nowMs)
    if (last?.cut.size) this.#cutAtMs = nowMs
    const silent = unreached.filter(({ isSilent }) => isSilent)
    return { silent: silent.map(({ name }) => name), found: last && this.#judge(last, silent, hosts) }
  }

  #unreached(hosts: readonly ClusterHost[], nowMs: number): Unreached[] {
    const others = this.#others
    const [fresh, reached] = [others.freshReports(nowMs), others.reached(nowMs)]
    const sharing = others
      .reports()
      .filter(({ node, addresses }) =>
        addresses.some(({ role }) => role === 'active' || others.isMember(node)),
      )
    const known = sharing
      .filter(({ node }) => !reached.includes(node))
      .map(report => ({
        name: report.node,
        host: hosts.find(({ node }) => node === report.node),
        source: report.addresses[0]?.source,
        isSilent: !fresh.includes(report),
      }))
    const absent = hosts
      .filter(
        host =>
          host.isNamedBalancer && !host.isAlive && sharing.every(({ node }) => node !== host.node),
      )
      .map(host => ({ name: host.ip, host, source: undefined, isSilent: true }))
    return [...known, ...absent]
  }

  async #probe(unreached: readonly Unreached[], hosts: readonly ClusterHost[], atMs: number) {
    const { probes, node, ports, wake } = this.#deps
    const state = this.#state
    const port = ports().httpPort ?? ports().httpsPort
    const asked = hosts.filter(({ ip }) => ip !== node.ip).slice(0, HOSTS_MAX)
    const answersAt = async (ip: string | undefined) =>
      ip !== undefined && port !== undefined && (await probes.answersVisitors({ ip, port }))
    state.isProbing = true
    // A refusal proves nothing, because a firewall can send it. But HAProxy also answers while its agent restarts.
    const [open, inside, outside] = await Promise.all([
      Promise.all(asked.map(host => probes.isOpen(host, false))),
      Promise.all(unreached.map(({ host }) => answersAt(host?.ip))),
      Promise.all(unreached.map(({ source }) => answersAt(source))),
    ])
    state.isProbing = false
    const here = [
      ...asked.flatMap(({ ip }, index) => (open[index] ? ip : [])),
      ...unreached.flatMap(({ host }, index) => (inside[index] ? host?.ip : [])),
    ]
    const answering = unreached.flatMap(({ name, isSilent }, index) =>
      isSilent && (inside[index] || outside[index]) ? name : [],
    )
    this.#missedAtMs = new Map(
      asked.map(({ ip }) => [ip, here.includes(ip) ? (this.#missedAtMs.get(ip) ?? -Infinity) : atMs]),
    )
    // When a cut heals, servers can answer sooner than the balancer that has the visitors. This side would take them
    // for a moment. So a host that is back counts only after `REJOIN_MS`, or after two probes if that balancer is dead.
    const sinceMs = answering.length > 0 ? atMs - REJOIN_MS : (state.last?.atMs ?? atMs)
    const cut = [...this.#missedAtMs].flatMap(([ip, missedAtMs]) => (missedAtMs >= sinceMs ? ip : []))
    state.last = { atMs, cut: new Set(cut), answering }
    wake()
  }

  #judge(
    { atMs, cut, answering }: Round,
    silent: readonly Unreached[],
    hosts: readonly ClusterHost[],
  ): Found {
    const { node, pools } = this.#deps
    const isHere = (ip: string) => !cut.has(ip)
    const here = new Set(hosts.flatMap(({ ip, isAlive }) => (isAlive && isHere(ip) ? ip : [])))
    const isOnlyAgent = silent.some(({ host }) => host !== undefined && isHere(host.ip))
    // While gossip calls it alive, other members may reach it.
    const hasFailed = silent.every(({ host }) => !host?.isAlive)
    const mayBeThere = (ip: string) => isOnlyAgent || (hasFailed ? !here.has(ip) : ip !== node.ip)
    const hasMajority = hasFailed && 2 * here.size > hosts.length
    return { ...sidesOf(pools(), isHere, mayBeThere), atMs, answering, hasMajority }
  }
}
