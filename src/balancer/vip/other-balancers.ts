/**
 * Stores the reports and gossiped claims that were received from the other load balancers. Does no I/O.
 */
import { FORGET_AFTER_MS, OTHERS_MAX, type OtherBalancer, type Report } from './report.ts'
import type { ElectionView } from './view.ts'

/**
 * The cluster state of every other member that announces itself as a load balancer, keyed by name. A
 * member in this map isn't necessarily a real load balancer, because any member can make that
 * announcement.
 */
export type BalancerMembers = ReadonlyMap<string, 'alive' | 'failed' | 'left'>

/** An alert is raised for a load balancer that hasn't responded for this long. */
export const SILENT_AFTER_MS = 10_000
const FRESH_MS = 1_000
/**
 * For this long after the agent starts, a load balancer from the saved reports is assumed to be alive,
 * even if the cluster doesn't list it yet.
 */
const ADOPTED_MS = 10_000
/**
 * How long to believe another load balancer's gossiped announcement that it is active. The announcement
 * is repeated several times within this period, because gossip can be lost or delayed.
 */
const GOSSIP_CLAIM_MS = 4_000

export class OtherBalancers {
  readonly #startedAtMs: number
  readonly #known = new Map<
    string,
    { readonly report: Report; readonly heardAtMs: number; readonly reachedAtMs?: number | undefined }
  >()
  readonly #gossipClaims = new Map<string, { readonly ips: readonly string[]; readonly atMs: number }>()
  #members: BalancerMembers = new Map()

  /** @param saved the other load balancers' reports, as saved by the previous agent on this host */
  constructor(saved: readonly Report[], nowMs: number) {
    this.#startedAtMs = nowMs
    for (const report of saved) this.#known.set(report.node, { report, heardAtMs: nowMs - FRESH_MS })
  }

  get members(): BalancerMembers {
    return this.#members
  }

  /**
   * Stores the cluster's current list of load balancers. Also drops their expired reports, and their
   * expired gossip messages that say they are active.
   */
  updateMembers(members: BalancerMembers, nowMs: number): void {
    this.#members = members
    for (const [node, { heardAtMs }] of this.#known)
      if (nowMs - heardAtMs > FORGET_AFTER_MS && members.get(node) !== 'alive') this.#known.delete(node)
    for (const [node, { atMs }] of this.#gossipClaims)
      if (nowMs - atMs > GOSSIP_CLAIM_MS) this.#gossipClaims.delete(node)
  }

  /**
   * Stores another load balancer's report.
   * @param isPushed true if the other load balancer pushed the report, rather than this one polling
   *   for it
   * @returns true if the report's version differs from the stored one
   * @throws if there are too many load balancers
   */
  receiveReport(report: Report, nowMs: number, isPushed = false): boolean {
    if (!this.#known.has(report.node) && this.#known.size >= OTHERS_MAX) {
      const [oldest] = [...this.#known].sort(([, a], [, b]) => a.heardAtMs - b.heardAtMs)
      if (oldest === undefined || nowMs - oldest[1].heardAtMs < SILENT_AFTER_MS)
        throw new Error(`at most ${OTHERS_MAX + 1} load balancers can share virtual IPs`)
      this.#known.delete(oldest[0])
    }
    const before = this.#known.get(report.node)
    const isNew = before?.report.version !== report.version
    const reachedAtMs = isPushed ? before?.reachedAtMs : nowMs
    this.#known.set(report.node, { report, heardAtMs: nowMs, reachedAtMs })
    this.#gossipClaims.delete(report.node)
    return isNew
  }

  /**
   * Records a load balancer's gossiped claim that it is active for the given virtual IPs. The claim is
   * only recorded if no reports are arriving from that load balancer (see `listSilentNodes`), because a
   * report provides the same information.
   */
  receiveGossipClaim(node: string, ips: readonly string[], nowMs: number): void {
    if (this.listSilentNodes(nowMs).includes(node)) this.#gossipClaims.set(node, { ips, atMs: nowMs })
  }

  listGossipClaims(ip: string): ElectionView['gossipClaims'] {
    return [...this.#gossipClaims].flatMap(([node, { ips, atMs }]) =>
      ips.includes(ip) ? { node, heardAtMs: atMs } : [],
    )
  }

  reports(): Report[] {
    return [...this.#known.values()].map(({ report }) => report)
  }

  freshReports(nowMs: number): Report[] {
    return this.reports().filter(({ node }) => this.#hasReportedRecently(node, nowMs))
  }

  /** Lists the other load balancers whose last report includes the given virtual IP. */
  listForAddress(ip: string, nowMs: number): OtherBalancer[] {
    const isAdopting = nowMs - this.#startedAtMs < ADOPTED_MS
    return [...this.#known.values()].flatMap(({ report, heardAtMs }) => {
      const { node, health, livePools, obstacle } = report
      const address = report.addresses.find(shared => shared.ip === ip)
      if (address === undefined) return []
      const isFresh = this.#hasReportedRecently(node, nowMs)
      const state = this.#members.get(node) ?? (isAdopting ? 'alive' : 'left')
      const isPresent = isFresh || state === 'alive'
      return { node, health, livePools, obstacle, heardAtMs, isFresh, isPresent, ...address }
    })
  }

  /**
   * Lists the load balancers that the cluster considers alive, but from which no report has arrived in
   * the last second.
   */
  listSilentNodes(nowMs: number): string[] {
    return this.#listAliveNodes().filter(node => !this.#hasReportedRecently(node, nowMs))
  }

  /**
   * Lists the load balancers that responded to a poll in the last second. Reports that were pushed to
   * this load balancer don't count.
   */
  listRespondingNodes(nowMs: number): string[] {
    return [...this.#known].flatMap(([node, { reachedAtMs = -Infinity }]) =>
      nowMs - reachedAtMs < FRESH_MS ? node : [],
    )
  }

  /**
   * Returns true if the load balancer is listed in the cluster and hasn't left it. A failed load
   * balancer is still a member.
   */
  isMember(node: string): boolean {
    return (this.#members.get(node) ?? 'left') !== 'left'
  }

  /** Returns true if a report has arrived from every live load balancer since this agent started. */
  haveAllAnswered(): boolean {
    return this.#listAliveNodes().every(node => this.heardAtMs(node) > this.#startedAtMs)
  }

  #listAliveNodes(): string[] {
    return [...this.#members].flatMap(([node, state]) => (state === 'alive' ? node : []))
  }

  #hasReportedRecently(node: string, nowMs: number): boolean {
    return nowMs - this.heardAtMs(node) < FRESH_MS
  }

  heardAtMs(node: string): number {
    return this.#known.get(node)?.heardAtMs ?? -Infinity
  }
}
