/** Keeps what the other balancers have said: their reports, and their claims by gossip. Pure. */
import { FORGET_AFTER_MS, OTHERS_MAX, type Other, type Report } from './report.ts'
import type { ElectionView } from './view.ts'

/**
 * Maps each other member that announces itself as a balancer to its state in the cluster. This proves
 * nothing: any member can announce that.
 */
export type BalancerMembers = ReadonlyMap<string, 'alive' | 'failed' | 'left'>

/** Operators get an alert about a balancer that has not answered for this time. */
export const SILENT_AFTER_MS = 10_000
const FRESH_MS = 1_000
/**
 * For this time after the agent's start, a balancer from the saved reports is assumed to be alive, even
 * if the cluster does not list it yet.
 */
const ADOPTED_MS = 10_000
/** A claim that came by gossip stays valid this long, because its repetitions can be lost or delayed. */
const GOSSIP_CLAIM_MS = 4_000

export class OtherBalancers {
  readonly #startedAtMs: number
  readonly #known = new Map<
    string,
    { readonly report: Report; readonly heardAtMs: number; readonly reachedAtMs?: number | undefined }
  >()
  readonly #gossipClaims = new Map<string, { readonly ips: readonly string[]; readonly atMs: number }>()
  #members: BalancerMembers = new Map()

  /** @param saved the reports that the previous agent on this host had */
  constructor(saved: readonly Report[], nowMs: number) {
    this.#startedAtMs = nowMs
    for (const report of saved) this.#known.set(report.node, { report, heardAtMs: nowMs - FRESH_MS })
  }

  get members(): BalancerMembers {
    return this.#members
  }

  /** Stores the current balancer members of the cluster, and drops expired reports and claims. */
  follow(members: BalancerMembers, nowMs: number): void {
    this.#members = members
    for (const [node, { heardAtMs }] of this.#known)
      if (nowMs - heardAtMs > FORGET_AFTER_MS && members.get(node) !== 'alive') this.#known.delete(node)
    for (const [node, { atMs }] of this.#gossipClaims)
      if (nowMs - atMs > GOSSIP_CLAIM_MS) this.#gossipClaims.delete(node)
  }

  /**
   * @param isUnasked true if the other balancer has opened the connection
   * @returns true if the report is new @throws if there are too many balancers
   */
  takeReport(report: Report, nowMs: number, isUnasked = false): boolean {
    if (!this.#known.has(report.node) && this.#known.size >= OTHERS_MAX) {
      const [oldest] = [...this.#known].sort(([, a], [, b]) => a.heardAtMs - b.heardAtMs)
      if (oldest === undefined || nowMs - oldest[1].heardAtMs < SILENT_AFTER_MS)
        throw new Error(`at most ${OTHERS_MAX + 1} load balancers can share virtual IPs`)
      this.#known.delete(oldest[0])
    }
    const before = this.#known.get(report.node)
    const isNew = before?.report.version !== report.version
    const reachedAtMs = isUnasked ? before?.reachedAtMs : nowMs
    this.#known.set(report.node, { report, heardAtMs: nowMs, reachedAtMs })
    this.#gossipClaims.delete(report.node)
    return isNew
  }

  /**
   * Records a balancer's gossiped claim that it is active for these addresses. The claim is ignored
   * unless that balancer is `silent`, because otherwise its report says the same.
   */
  takeGossipClaim(node: string, ips: readonly string[], nowMs: number): void {
    if (this.silent(nowMs).includes(node)) this.#gossipClaims.set(node, { ips, atMs: nowMs })
  }

  gossipClaimsFor(ip: string): ElectionView['gossipClaims'] {
    return [...this.#gossipClaims].flatMap(([node, { ips, atMs }]) =>
      ips.includes(ip) ? { node, heardAtMs: atMs } : [],
    )
  }

  reports(): Report[] {
    return [...this.#known.values()].map(({ report }) => report)
  }

  freshReports(nowMs: number): Report[] {
    return this.reports().filter(({ node }) => this.#isFresh(node, nowMs))
  }

  /** Returns the balancers that have the address in their reports. */
  of(ip: string, nowMs: number): Other[] {
    const isAdopting = nowMs - this.#startedAtMs < ADOPTED_MS
    return [...this.#known.values()].flatMap(({ report, heardAtMs }) => {
      const { node, health, livePools, obstacle } = report
      const address = report.addresses.find(shared => shared.ip === ip)
      if (address === undefined) return []
      const isFresh = this.#isFresh(node, nowMs)
      const state = this.#members.get(node) ?? (isAdopting ? 'alive' : 'left')
      const isPresent = isFresh || state === 'alive'
      return { node, health, livePools, obstacle, heardAtMs, isFresh, isPresent, ...address }
    })
  }

  /** Returns the balancers that are alive in the cluster, but have not answered in the last second. */
  silent(nowMs: number): string[] {
    return this.#alive().filter(node => !this.#isFresh(node, nowMs))
  }

  /** Returns the balancers that have answered a request in the last second. */
  reached(nowMs: number): string[] {
    return [...this.#known].flatMap(([node, { reachedAtMs = -Infinity }]) =>
      nowMs - reachedAtMs < FRESH_MS ? node : [],
    )
  }

  /** True unless the balancer has left the cluster. */
  isMember(node: string): boolean {
    return (this.#members.get(node) ?? 'left') !== 'left'
  }

  /** True if each alive balancer has answered this agent. */
  haveAllAnswered(): boolean {
    return this.#alive().every(node => this.heardAtMs(node) > this.#startedAtMs)
  }

  #alive(): string[] {
    return [...this.#members].flatMap(([node, state]) => (state === 'alive' ? node : []))
  }

  #isFresh(node: string, nowMs: number): boolean {
    return nowMs - this.heardAtMs(node) < FRESH_MS
  }

  heardAtMs(node: string): number {
    return this.#known.get(node)?.heardAtMs ?? -Infinity
  }
}
