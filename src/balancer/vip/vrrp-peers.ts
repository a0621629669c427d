/** Tracks the peers to which keepalived must send VRRP packets for one virtual IP. Does no I/O. */
import { type VipReport, FORGET_AFTER_MS, OTHERS_MAX, type OtherBalancer } from './report.ts'

export class VrrpPeers {
  /** When any load balancer last heard from each peer's agent, keyed by the peer's own IP address. */
  #heardAtMs = new Map<string, number>()

  /**
   * Collects peers from the other load balancers' reports, which contain both the sender's address and
   * the peers that the sender knows. After a boot, these lists are the only way to learn about a load
   * balancer whose agent is down.
   */
  learnFromReports(others: readonly OtherBalancer[], nowMs: number): void {
    const heard = others.flatMap(({ source, peers, heardAtMs }) => [
      ...(source === undefined ? [] : [[source, heardAtMs] as const]),
      ...peers.map(peer => [peer.source, heardAtMs - peer.silentMs] as const),
    ])
    const oldestFirst = [...this.#heardAtMs, ...heard].sort(([, a], [, b]) => a - b)
    const recent = [...new Map(oldestFirst)].filter(([, atMs]) => nowMs - atMs < FORGET_AFTER_MS)
    this.#heardAtMs = new Map(recent.sort(([, a], [, b]) => b - a).slice(0, OTHERS_MAX + 1))
  }

  listSourceIps(): string[] {
    return [...this.#heardAtMs.keys()].sort()
  }

  report(nowMs: number): VipReport['peers'] {
    return [...this.#heardAtMs]
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .map(([source, atMs]) => ({ source, silentMs: Math.max(0, Math.ceil(nowMs - atMs)) }))
  }
}
