/**
 * Plays keepalived's part in the election if `failover.hook` moves the visitors. The balancers' reports stand for
 * VRRP's advertisements, so no protocol 112 and no common link are needed. Pure.
 */
import { ACTIVE, FAULT } from './priority.ts'
import type { Other } from './report.ts'
import type { AddressFacts, VrrpState, WantedVip } from './view.ts'

/** A master bears a dead HAProxy for this long. HAProxy is back sooner than a provider moves the visitors. */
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
   * @param mustWait true if the active balancer sends no reports, but this one must not take its visitors
   * @returns true if the facts have changed
   */
  step(
    { priority, isArmed }: Pick<WantedVip, 'priority' | 'isArmed'>,
    others: readonly Other[],
    mustWait: boolean,
    nowMs: number,
  ): boolean {
    this.#faultSinceMs = priority === FAULT ? (this.#faultSinceMs ?? nowMs) : undefined
    const fresh = others.filter(({ isFresh }) => isFresh)
    const state = this.#stateFor(priority, fresh, mustWait, nowMs)
    if (state === this.#facts.state && isArmed === this.#facts.isArmed) return false
    this.#facts = { state, sinceMs: nowMs, isArmed }
    return true
  }

  #stateFor(priority: number, fresh: readonly Other[], mustWait: boolean, nowMs: number): VrrpState {
    const isMaster = this.#facts.state === 'MASTER'
    if (this.#faultSinceMs !== undefined)
      return isMaster && nowMs - this.#faultSinceMs < FAULT_AFTER_MS ? 'MASTER' : 'FAULT'
    const isAbove = (other: Other) =>
      other.priority > priority || (other.priority === priority && other.node < this.#node)
    const active = fresh.filter(({ role }) => role === 'active')
    if (active.some(isAbove)) return 'BACKUP'
    // Only the successor in a planned move takes over from a balancer that works.
    if (isMaster || priority > ACTIVE) return 'MASTER'
    const hasBetterBackup = fresh.some(other => other.role !== 'listening' && isAbove(other))
    return active.length > 0 || mustWait || hasBetterBackup ? 'BACKUP' : 'MASTER'
  }
}
