/**
 * Takes keepalived's place in the election when `failover.hook` moves the traffic. The load balancers'
 * reports replace VRRP's advertisements, so the hosts need neither IP protocol 112 nor a shared network
 * segment. Does no I/O.
 */
import { ACTIVE, FAULT } from './priority.ts'
import type { OtherBalancer } from './report.ts'
import type { AddressFacts, VrrpState, WantedVip } from './view.ts'

/**
 * How long the master stays active while its HAProxy is down. HAProxy usually restarts faster than a
 * hosting provider can move the traffic.
 */
const FAULT_AFTER_MS = 2_000

export class ReportedVrrp {
  readonly #node: string
  #facts: NonNullable<AddressFacts['vrrp']>
  #faultSinceMs: number | undefined

  /** @param isActive true if the previous agent on this host was active */
  constructor(node: string, isActive: boolean, nowMs: number) {
    this.#node = node
    this.#facts = { state: isActive ? 'MASTER' : 'FAULT', sinceMs: nowMs, isArmed: isActive }
  }

  get facts(): NonNullable<AddressFacts['vrrp']> {
    return this.#facts
  }

  get hasAddress(): boolean {
    return this.#facts.state === 'MASTER' && this.#facts.isArmed
  }

  /**
   * Advances the simulated VRRP state, based on this load balancer's priority and the other load
   * balancers' reports.
   * @param mustWait true if this load balancer must not take over the traffic, even though the active
   *   load balancer has stopped sending reports. For example, its HAProxy may still be responding.
   * @returns true if `facts` changed
   */
  advanceState(
    { priority, isArmed }: Pick<WantedVip, 'priority' | 'isArmed'>,
    others: readonly OtherBalancer[],
    mustWait: boolean,
    nowMs: number,
  ): boolean {
    this.#faultSinceMs = priority === FAULT ? (this.#faultSinceMs ?? nowMs) : undefined
    const fresh = others.filter(({ isFresh }) => isFresh)
    const state = this.#computeState(priority, fresh, mustWait, nowMs)
    if (state === this.#facts.state && isArmed === this.#facts.isArmed) return false
    this.#facts = { state, sinceMs: nowMs, isArmed }
    return true
  }

  #computeState(
    priority: number,
    fresh: readonly OtherBalancer[],
    mustWait: boolean,
    nowMs: number,
  ): VrrpState {
    const isMaster = this.#facts.state === 'MASTER'
    if (this.#faultSinceMs !== undefined)
      return isMaster && nowMs - this.#faultSinceMs < FAULT_AFTER_MS ? 'MASTER' : 'FAULT'
    const isAbove = (other: OtherBalancer) =>
      other.priority > priority || (other.priority === priority && other.node < this.#node)
    const active = fresh.filter(({ role }) => role === 'active')
    if (active.some(isAbove)) return 'BACKUP'
    // A working load balancer is only displaced by the successor in a planned move, whose priority is
    // above `ACTIVE`.
    if (isMaster || priority > ACTIVE) return 'MASTER'
    const hasBetterStandby = fresh.some(other => other.role !== 'listening' && isAbove(other))
    return active.length > 0 || mustWait || hasBetterStandby ? 'BACKUP' : 'MASTER'
  }
}
