/** The active balancer's side of a planned move: when it offers the address, and to whom. Pure. */
import type { Offer } from './report.ts'
import type { MoveCause } from './status.ts'
import { successorOf } from './successor.ts'
import type { ElectionView } from './view.ts'

/** The time in which a successor must accept an offer. VRRP's own takeover time is added to it. */
const OFFER_MS = 5_000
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
  #offer: { readonly offer: Offer; readonly untilMs: number } | undefined
  #failedOffers = 0
  #leaving: { readonly sinceMs: number; urgentAtMs: number } | undefined

  /** The offer that is open. It ends when this balancer loses the address, or its time is up. */
  get offer(): Offer | undefined {
    return this.#offer?.offer
  }

  /** True while a balancer that stops may still wait for a successor. */
  hasTimeLeft(nowMs: number): boolean {
    return this.#leaving !== undefined && nowMs < this.#leaving.urgentAtMs + ANY_SUCCESSOR_MS
  }

  makeOffer(offer: Offer, { failover }: ElectionView, nowMs: number): void {
    this.#offer = { offer, untilMs: nowMs + OFFER_MS + 4 * failover.interval }
  }

  /** Call it when this balancer has lost the address. */
  end(): void {
    this.#offer = undefined
    this.#failedOffers = 0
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
   * Ends an expired offer. Makes a new offer if this balancer should not stay active.
   * @param former the balancer that still has connections from the last move
   * @param isChosen true if an operator has chosen this balancer in spite of its present health
   */
  decide(view: ElectionView, former: string | undefined, isChosen: boolean, nowMs: number): void {
    if (this.#offer !== undefined && nowMs >= this.#offer.untilMs) {
      this.#offer = undefined
      this.#failedOffers++
    }
    const cause = causeToLeave(view, isChosen)
    if (this.#offer !== undefined || cause === undefined) return
    const leaving = this.#leaving
    const { self, others, canServe } = view
    const isUrgent = leaving !== undefined && nowMs >= leaving.urgentAtMs
    const failedOffers = this.#failedOffers
    const target = successorOf({ self, others, former }, { canServe, isUrgent, failedOffers })
    if (target === undefined) return
    if (target.waitsFor === undefined)
      return this.makeOffer({ to: target.to, cause, isForced: true }, view, nowMs)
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
