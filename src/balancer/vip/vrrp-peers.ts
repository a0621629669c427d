/** Remembers the addresses to which keepalived must send VRRP, for one shared address. Pure. */
import { type VipReport, FORGET_AFTER_MS, OTHERS_MAX, type Other } from './report.ts'

export class VrrpPeers {
  /** Maps each balancer's own IP address to the last time at which any balancer heard from its agent. */
  #heardAtMs = new Map<string, number>()

  /**
   * Collects the peers from the reports of the other balancers: their own addresses, and the peers that
   * they list. After a boot, these lists are the only way to learn of a balancer whose agent is down.
   */
  learn(others: readonly Other[], nowMs: number): void {
    const heard = others.flatMap(({ source, peers, heardAtMs }) => [
      ...(source === undefined ? [] : [[source, heardAtMs] as const]),
      ...peers.map(peer => [peer.source, heardAtMs - peer.silentMs] as const),
    ])
    const oldestFirst = [...this.#heardAtMs, ...heard].sort(([, a], [, b]) => a - b)
    const recent = [...new Map(oldestFirst)].filter(([, atMs]) => nowMs - atMs < FORGET_AFTER_MS)
    this.#heardAtMs = new Map(recent.sort(([, a], [, b]) => b - a).slice(0, OTHERS_MAX + 1))
  }

  sources(): string[] {
    return [...this.#heardAtMs.keys()].sort()
  }

  report(nowMs: number): VipReport['peers'] {
    return [...this.#heardAtMs]
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .map(([source, atMs]) => ({ source, silentMs: Math.max(0, Math.ceil(nowMs - atMs)) }))
  }
}
