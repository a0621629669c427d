/** The active balancer's side of a planned move: when it transfers the address, and to whom. Pure. */
import type { Transfer } from './report.ts'
import type { MoveCause } from './status.ts'
import { successorOf } from './successor.ts'
import type { ElectionView } from './view.ts'

/** The time in which a successor must accept a transfer. VRRP's own takeover time is added to it. */
const TRANSFER_MS = 5_000
/**
 * A stopping balancer waits this long for a successor that has all servers. Then it accepts any
 * successor.
 */
const GOOD_SUCCESSOR_MS = 8_000
/**
 * After `GOOD_SUCCESSOR_MS`, a stopping balancer waits this long for any successor. Then it stops
 * without a successor.
 */
export const ANY_SUCCESSOR_MS = 4_000

export class PlannedMove {
  #transfer: { readonly transfer: Transfer; readonly untilMs: number } | undefined
  #failedTransfers = 0
  #leaving: { readonly sinceMs: number; urgentAtMs: number } | undefined

  /** The transfer that is open. It ends when this balancer loses the address, or its time is up. */
  get transfer(): Transfer | undefined {
    return this.#transfer?.transfer
  }

  /** True while a balancer that stops may still wait for a successor. */
  hasTimeLeft(nowMs: number): boolean {
    return this.#leaving !== undefined && nowMs < this.#leaving.urgentAtMs + ANY_SUCCESSOR_MS
  }

  beginTransfer(transfer: Transfer, { failover }: ElectionView, nowMs: number): void {
    this.#transfer = { transfer, untilMs: nowMs + TRANSFER_MS + 4 * failover.interval }
  }

  /** Call it when this balancer has lost the address. */
  end(): void {
    this.#transfer = undefined
    this.#failedTransfers = 0
  }

  /**
   * Starts the time limits for the move when this balancer begins to stop. Call it in each pass.
   * Call it on a backup, too, because a backup can still become active.
   */
  followStop({ isLeaving, isHurried }: ElectionView, nowMs: number): void {
    if (!isLeaving) this.#leaving = undefined
    else this.#leaving ??= { sinceMs: nowMs, urgentAtMs: nowMs + GOOD_SUCCESSOR_MS }
    if (this.#leaving !== undefined && isHurried)
      this.#leaving.urgentAtMs = Math.min(this.#leaving.urgentAtMs, nowMs)
  }

  /**
   * Ends an expired transfer. Makes a new transfer if this balancer should not stay active.
   * @param former the balancer that still has connections from the last move
   * @param isChosen true if an operator has chosen this balancer in spite of its present health
   */
  decide(view: ElectionView, former: string | undefined, isChosen: boolean, nowMs: number): void {
    if (this.#transfer !== undefined && nowMs >= this.#transfer.untilMs) {
      this.#transfer = undefined
      this.#failedTransfers++
    }
    const cause = causeToLeave(view, isChosen)
    if (this.#transfer !== undefined || cause === undefined) return
    const leaving = this.#leaving
    const { self, others, canServe } = view
    const isUrgent = leaving !== undefined && nowMs >= leaving.urgentAtMs
    const failedTransfers = this.#failedTransfers
    const target = successorOf({ self, others, former }, { canServe, isUrgent, failedTransfers })
    if (target === undefined) return
    if (target.waitsFor === undefined)
      return this.beginTransfer({ to: target.to, cause, isForced: true }, view, nowMs)
    // A stop gives the connections of the running move as much time as its own ones.
    if (leaving !== undefined && nowMs - leaving.sinceMs < view.failover.drain)
      leaving.urgentAtMs = nowMs + GOOD_SUCCESSOR_MS
  }
}

/**
 * Returns the reason why the active balancer should hand the address over, or undefined if there is
 * none. A healthier backup alone is no reason.
 */
function causeToLeave(view: ElectionView, isChosen: boolean): MoveCause | undefined {
  const { health } = view.self
  if (health === 'down') return undefined // keepalived gives the address up at once
  if (view.isLeaving) return 'leaving'
  if (isChosen || view.isStarting) return undefined
  if (health === 'drained') return 'drained'
  return view.canServe ? undefined : 'unhealthy'
}
