/**
 * The active load balancer's side of a planned move (switchover). Decides when to transfer the virtual
 * IP, and to which load balancer. Does no I/O.
 */
import type { Transfer } from './report.ts'
import type { MoveCause } from './status.ts'
import { chooseSuccessor } from './successor.ts'
import type { ElectionView } from './view.ts'

/** The time within which a successor must accept a transfer, not including VRRP's own takeover time. */
const TRANSFER_MS = 5_000
/**
 * How long a stopping load balancer waits for a healthy successor that has live servers in at least as
 * many pools as it does. After that, it accepts any successor.
 */
const GOOD_SUCCESSOR_MS = 8_000
/**
 * How long a stopping load balancer waits for any successor once `GOOD_SUCCESSOR_MS` has elapsed. After
 * that, it stops without a successor.
 */
export const ANY_SUCCESSOR_MS = 4_000

export class PlannedMove {
  #transfer: { readonly transfer: Transfer; readonly untilMs: number } | undefined
  #failedTransfers = 0
  #leaving: { readonly sinceMs: number; urgentAtMs: number } | undefined

  /**
   * The transfer that is in progress. It ends when this load balancer loses the virtual IP, or when the
   * transfer times out.
   */
  get transfer(): Transfer | undefined {
    return this.#transfer?.transfer
  }

  /** Returns true while a stopping load balancer may still wait for a successor. */
  mayWaitForSuccessor(nowMs: number): boolean {
    return this.#leaving !== undefined && nowMs < this.#leaving.urgentAtMs + ANY_SUCCESSOR_MS
  }

  beginTransfer(transfer: Transfer, { failover }: ElectionView, nowMs: number): void {
    this.#transfer = { transfer, untilMs: nowMs + TRANSFER_MS + 4 * failover.interval }
  }

  /** Ends the current transfer. Call this when this load balancer has lost the virtual IP. */
  endTransfer(): void {
    this.#transfer = undefined
    this.#failedTransfers = 0
  }

  /**
   * Starts the move's time limits when this load balancer begins to stop. Call this in every pass, even
   * on a standby, because a standby can still become active.
   */
  updateStopDeadline({ isLeaving, isHurried }: ElectionView, nowMs: number): void {
    if (!isLeaving) this.#leaving = undefined
    else this.#leaving ??= { sinceMs: nowMs, urgentAtMs: nowMs + GOOD_SUCCESSOR_MS }
    if (this.#leaving !== undefined && isHurried)
      this.#leaving.urgentAtMs = Math.min(this.#leaving.urgentAtMs, nowMs)
  }

  /**
   * Ends an expired transfer, and begins a new transfer if this load balancer should not stay active.
   * @param former the load balancer that still has connections from the previous move
   * @param isChosenByOperator true if an operator chose this load balancer despite its current health
   */
  decide(
    view: ElectionView,
    former: string | undefined,
    isChosenByOperator: boolean,
    nowMs: number,
  ): void {
    if (this.#transfer !== undefined && nowMs >= this.#transfer.untilMs) {
      this.#transfer = undefined
      this.#failedTransfers++
    }
    const cause = findMoveCause(view, isChosenByOperator)
    if (this.#transfer !== undefined || cause === undefined) return
    const leaving = this.#leaving
    const { self, others, canServe } = view
    const isUrgent = leaving !== undefined && nowMs >= leaving.urgentAtMs
    const failedTransfers = this.#failedTransfers
    const target = chooseSuccessor({ self, others, former }, { canServe, isUrgent, failedTransfers })
    if (target === undefined) return
    if (target.waitsFor === undefined)
      return this.beginTransfer({ to: target.to, cause, isForced: true }, view, nowMs)
    // The move must wait, because the previously active load balancer still has open connections. If
    // this load balancer is stopping, postpone the point at which it forces the move, so that those
    // connections get up to `failover.drain` to finish.
    if (leaving !== undefined && nowMs - leaving.sinceMs < view.failover.drain)
      leaving.urgentAtMs = nowMs + GOOD_SUCCESSOR_MS
  }
}

/**
 * Returns the reason why the active load balancer should give up the virtual IP, or undefined if there
 * is none. A standby with better health is not a reason by itself.
 */
function findMoveCause(view: ElectionView, isChosenByOperator: boolean): MoveCause | undefined {
  const { health } = view.self
  if (health === 'down') return undefined // keepalived releases the virtual IP immediately
  if (view.isLeaving) return 'leaving'
  if (isChosenByOperator || view.isStarting) return undefined
  if (health === 'drained') return 'drained'
  return view.canServe ? undefined : 'unhealthy'
}
