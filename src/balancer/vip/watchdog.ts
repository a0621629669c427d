/** Compares what keepalived says about one address with what the interface shows. Pure. */
import { FAULT } from './priority.ts'
import type { AddressFacts, WantedVip } from './view.ts'

/** keepalived is restarted if its reported state and the address on the interface disagree this long. */
const MISMATCH_MS_MAX = 3_000
/**
 * If the address stays on a backup's interface this long, Muster assumes that somebody else added it.
 */
const FOREIGN_MS = 500
const REMOVAL_SHOWN_MS = 600_000

export class Watchdog {
  #vrrp: AddressFacts['vrrp']
  #mismatchSinceMs: number | undefined
  /** The last time at which keepalived had a known reason for its state FAULT. */
  #excusedAtMs = 0
  #removedAtMs = -Infinity

  /**
   * Compares keepalived's state with the interface, and records any mismatch.
   * @param isWatched false while Muster may not change the address, or has found no interface for it
   * @returns true if the address must be removed from the interface
   */
  look(
    { vrrp, hasAddress }: AddressFacts,
    wanted: WantedVip,
    isWatched: boolean,
    nowMs: number,
  ): boolean {
    this.#vrrp = vrrp
    if (wanted.priority === FAULT || !isWatched) this.#excusedAtMs = nowMs
    const isExpected = vrrp?.state === 'MASTER' && wanted.isArmed
    const differs = isWatched && vrrp?.state !== undefined && isExpected !== hasAddress
    this.#mismatchSinceMs = differs ? (this.#mismatchSinceMs ?? nowMs) : undefined
    if (!hasAddress) return false
    if (vrrp === undefined) return true // a killed keepalived leaves its address behind
    const isForeign = vrrp.state !== 'MASTER' && this.#mismatchMs(nowMs) >= FOREIGN_MS
    if (isForeign) this.#removedAtMs = nowMs
    return isForeign
  }

  /** True if keepalived's state and the interface have disagreed for more than `MISMATCH_MS_MAX`. */
  isKeepalivedStuck(nowMs: number): boolean {
    return this.#mismatchMs(nowMs) > MISMATCH_MS_MAX
  }

  /** True if keepalived has been in its state FAULT for seconds, although Muster knows no reason. */
  isFaultUnexplained(nowMs: number): boolean {
    const sinceMs = Math.max(this.#vrrp?.sinceMs ?? nowMs, this.#excusedAtMs)
    return this.#vrrp?.state === 'FAULT' && nowMs - sinceMs > MISMATCH_MS_MAX
  }

  /** True for ten minutes after the removal of an address that somebody else had added. */
  hasRemovedForeign(nowMs: number): boolean {
    return nowMs - this.#removedAtMs < REMOVAL_SHOWN_MS
  }

  #mismatchMs(nowMs: number): number {
    return nowMs - (this.#mismatchSinceMs ?? nowMs)
  }
}
