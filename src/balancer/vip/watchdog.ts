/**
 * Detects mismatches between the state that keepalived reports for a virtual IP and the addresses on
 * the network interface. Does no I/O.
 */
import { FAULT } from './priority.ts'
import type { AddressFacts, WantedVip } from './view.ts'

/**
 * keepalived is restarted if its reported state disagrees with the addresses on the interface for this
 * long.
 */
const MISMATCH_MS_MAX = 3_000
/**
 * If the virtual IP stays on this host's interface for this long while keepalived is not in the MASTER
 * state, Muster assumes that another program added it.
 */
const FOREIGN_MS = 500
const REMOVAL_SHOWN_MS = 600_000

export class Watchdog {
  #vrrp: AddressFacts['vrrp']
  #mismatchSinceMs: number | undefined
  /** The last time at which there was a known reason for keepalived to be in the FAULT state. */
  #faultExplainedAtMs = 0
  #removedAtMs = -Infinity

  /**
   * Compares keepalived's state with the interface, and records any mismatch.
   * @param isWatched false while Muster isn't allowed to change the virtual IP, or hasn't found an
   *   interface for it
   * @returns true if the virtual IP must be removed from the interface
   */
  compareWithInterface(
    { vrrp, hasAddress }: AddressFacts,
    wanted: WantedVip,
    isWatched: boolean,
    nowMs: number,
  ): boolean {
    this.#vrrp = vrrp
    if (wanted.priority === FAULT || !isWatched) this.#faultExplainedAtMs = nowMs
    const isExpected = vrrp?.state === 'MASTER' && wanted.isArmed
    const differs = isWatched && vrrp?.state !== undefined && isExpected !== hasAddress
    this.#mismatchSinceMs = differs ? (this.#mismatchSinceMs ?? nowMs) : undefined
    if (!hasAddress) return false
    if (vrrp === undefined) return true // keepalived leaves the virtual IP behind when it is killed
    const isForeign = vrrp.state !== 'MASTER' && this.#mismatchDurationMs(nowMs) >= FOREIGN_MS
    if (isForeign) this.#removedAtMs = nowMs
    return isForeign
  }

  /** True if keepalived's state and the interface have disagreed for more than `MISMATCH_MS_MAX`. */
  isKeepalivedStuck(nowMs: number): boolean {
    return this.#mismatchDurationMs(nowMs) > MISMATCH_MS_MAX
  }

  /**
   * Returns true if keepalived has been in the FAULT state for longer than `MISMATCH_MS_MAX` without a
   * known reason.
   */
  isFaultUnexplained(nowMs: number): boolean {
    const sinceMs = Math.max(this.#vrrp?.sinceMs ?? nowMs, this.#faultExplainedAtMs)
    return this.#vrrp?.state === 'FAULT' && nowMs - sinceMs > MISMATCH_MS_MAX
  }

  /**
   * Returns true for ten minutes after Muster removed a virtual IP that another program had added to
   * the interface.
   */
  hasRemovedForeignAddress(nowMs: number): boolean {
    return nowMs - this.#removedAtMs < REMOVAL_SHOWN_MS
  }

  #mismatchDurationMs(nowMs: number): number {
    return nowMs - (this.#mismatchSinceMs ?? nowMs)
  }
}
