/**
 * Determines which hosts are on this side of a network partition while another load balancer is
 * unreachable. It probes each host directly, because gossip and HAProxy's health checks take several
 * seconds longer than a failover does.
 */
import type { Address } from '../../base/tools/index.ts'
import type { OtherBalancers } from './other-balancers.ts'
import { type PoolHosts, type PartitionComparison, comparePartitionSides } from './sides.ts'

/** A member of the cluster, or a host that is only known because a release lists it. */
export interface ClusterHost extends Address {
  readonly node: string | undefined
  readonly isAlive: boolean
  /**
   * True if a release lists the host as a load balancer. If this host boots during a network partition,
   * the release is its only source of that information.
   */
  readonly isNamedBalancer: boolean
}

/** Network probes. They never reject, and each one has a timeout. */
export interface Probes {
  /** Resolves to true if HAProxy responds at the address. */
  isHaproxyResponding(address: Address): Promise<boolean>
  isOpen(address: Address, isHttp: boolean): Promise<boolean>
}

/** The ports on which a load balancer accepts requests for its domains. */
export interface PublicPorts {
  readonly httpPort?: number | undefined
  readonly httpsPort?: number | undefined
}

export interface PartitionDetectorDeps {
  readonly node: { readonly name: string; readonly ip: string }
  readonly probes: Probes
  readonly hosts: () => readonly ClusterHost[]
  readonly pools: () => readonly PoolHosts[]
  readonly ports: () => PublicPorts
  /** Requests another pass of the control loop. */
  readonly wake: () => void
}

export interface Partition {
  /**
   * The load balancers from which no reports arrive. During a partition, the list can still be empty
   * if connections fail in only one direction. It is also empty just after the partition has healed.
   */
  readonly silent: readonly string[]
  /** The results of the probes. Undefined until the first round of probes has finished. */
  readonly found: PartitionFindings | undefined
}

export interface PartitionFindings extends PartitionComparison {
  /** The time at which the probes began. */
  readonly atMs: number
  /** The load balancers whose reports no longer arrive, but whose HAProxy still responds. */
  readonly answering: readonly string[]
  /**
   * True if the cluster has marked all load balancers in `Partition.silent` as failed, and this load
   * balancer can reach more than half of the hosts. This can't be true on both sides of a network
   * partition at once.
   */
  readonly hasMajority: boolean
}

interface UnreachedBalancer {
  readonly name: string
  readonly host: ClusterHost | undefined
  readonly source: string | undefined
  readonly isSilent: boolean
}

interface ProbeRound {
  readonly atMs: number
  readonly cut: ReadonlySet<string>
  readonly answering: readonly string[]
}

/**
 * The time that a host may need to reach all other hosts again after a network partition heals.
 * WireGuard retries each peer every 5 s.
 */
export const REJOIN_MS = 10_000
const PAUSE_MS = { min: 500, perHost: 50 }
/**
 * The maximum number of hosts to probe. Without a limit, a malicious member could cause any number of
 * probes by announcing hosts that don't exist.
 */
const HOSTS_MAX = 300
/**
 * The time within which HAProxy puts the other side's servers back into rotation after a network
 * partition heals.
 */
const RECOVERY_MS = 20_000

export class PartitionDetector {
  readonly #others: OtherBalancers
  readonly #deps: PartitionDetectorDeps
  /**
   * The probe state for the current set of unreachable load balancers, which `key` identifies. When the
   * set changes, earlier probe results are discarded.
   */
  #state: { readonly key: string; isProbing?: boolean; last?: ProbeRound } = { key: '' }
  #cutAtMs = -Infinity
  /** For each host, the start time of the last probe to which it didn't respond. */
  #missedAtMs = new Map<string, number>()

  constructor(others: OtherBalancers, deps: PartitionDetectorDeps) {
    this.#others = others
    this.#deps = deps
  }

  /**
   * Starts a round of probes if one is due. Call this in every pass.
   * @returns the current partition, or undefined if all load balancers are reachable and no partition
   *   has healed recently
   */
  update(nowMs: number): Partition | undefined {
    const hosts = this.#deps.hosts()
    const unreached = this.#listUnreachedBalancers(hosts, nowMs)
    const key = unreached.map(({ name, isSilent }) => `${name} ${isSilent}`).join()
    if (key !== this.#state.key) this.#state = { key }
    if (unreached.length === 0) {
      if (nowMs - this.#cutAtMs > RECOVERY_MS) return undefined
      return {
        silent: [],
        found: this.#evaluateProbeRound({ atMs: nowMs, cut: new Set(), answering: [] }, [], hosts),
      }
    }
    const { isProbing, last } = this.#state
    const pauseMs = Math.max(PAUSE_MS.min, hosts.length * PAUSE_MS.perHost)
    if (!isProbing && nowMs - (last?.atMs ?? -Infinity) >= pauseMs)
      void this.#probe(unreached, hosts, nowMs)
    if (last?.cut.size) this.#cutAtMs = nowMs
    const silent = unreached.filter(({ isSilent }) => isSilent)
    return {
      silent: silent.map(({ name }) => name),
      found: last && this.#evaluateProbeRound(last, silent, hosts),
    }
  }

  #listUnreachedBalancers(hosts: readonly ClusterHost[], nowMs: number): UnreachedBalancer[] {
    const others = this.#others
    const fresh = others.freshReports(nowMs)
    const reached = others.listRespondingNodes(nowMs)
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

  async #probe(unreached: readonly UnreachedBalancer[], hosts: readonly ClusterHost[], atMs: number) {
    const { probes, node, ports, wake } = this.#deps
    const state = this.#state
    const port = ports().httpPort ?? ports().httpsPort
    const asked = hosts.filter(({ ip }) => ip !== node.ip).slice(0, HOSTS_MAX)
    const answersAt = async (ip: string | undefined) =>
      ip !== undefined && port !== undefined && (await probes.isHaproxyResponding({ ip, port }))
    state.isProbing = true
    // A host counts as reachable only if it accepts a connection, because a refusal can come from a
    // firewall. Probe HAProxy as well as the agent, because HAProxy keeps responding while its agent
    // restarts.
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
    // When a network partition heals, this load balancer may reach the servers on the other side before
    // it reaches the load balancer that has the traffic, and would then briefly take the traffic over.
    // To prevent that, a host that was unreachable only counts as reachable again after `REJOIN_MS`.
    // That wait only applies while the other load balancer's HAProxy responds. Otherwise, a host counts
    // as reachable after two successful probes in a row.
    const sinceMs = answering.length > 0 ? atMs - REJOIN_MS : (state.last?.atMs ?? atMs)
    const cut = [...this.#missedAtMs].flatMap(([ip, missedAtMs]) => (missedAtMs >= sinceMs ? ip : []))
    state.last = { atMs, cut: new Set(cut), answering }
    wake()
  }

  #evaluateProbeRound(
    { atMs, cut, answering }: ProbeRound,
    silent: readonly UnreachedBalancer[],
    hosts: readonly ClusterHost[],
  ): PartitionFindings {
    const { node, pools } = this.#deps
    const isHere = (ip: string) => !cut.has(ip)
    const here = new Set(hosts.flatMap(({ ip, isAlive }) => (isAlive && isHere(ip) ? ip : [])))
    const isOnlyAgent = silent.some(({ host }) => host !== undefined && isHere(host.ip))
    // Estimate which hosts the load balancers that send no reports may be able to reach. As long as
    // gossip considers one of them alive, it may still reach every host except this one.
    const hasFailed = silent.every(({ host }) => !host?.isAlive)
    const mayBeThere = (ip: string) => isOnlyAgent || (hasFailed ? !here.has(ip) : ip !== node.ip)
    const hasMajority = hasFailed && 2 * here.size > hosts.length
    return { ...comparePartitionSides(pools(), isHere, mayBeThere), atMs, answering, hasMajority }
  }
}
