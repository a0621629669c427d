/**
 * Determines which load balancers are active for one virtual IP, based on reports that may be delayed
 * or lost. Does no I/O.
 */
import {
  NAME_CHARS_MAX,
  type Transfer,
  type OtherBalancer,
  OTHERS_MAX,
  type VipReport,
} from './report.ts'
import type { AddressProblem, Move, MoveCause } from './status.ts'

/** A load balancer's announcement that it is active for the virtual IP. */
export interface ActiveClaim {
  readonly node: string
  /** The time at which the load balancer became active. */
  readonly sinceMs: number
  readonly cause: MoveCause
  readonly heardAtMs: number
  readonly transfer?: Transfer | undefined
}

/**
 * If two load balancers both announce that they are active, that counts as a conflict only if both are
 * still announcing it this long after the overlap began.
 */
const CONFIRM_MS = 300
/**
 * Used instead of `CONFIRM_MS` during a switchover. It is longer because the report from the previously
 * active load balancer can be delayed on a busy machine.
 */
const CONFIRM_PLANNED_MS = 2_000
const NONE_ACTIVE_AFTER_MS = 1_000
const CONFLICT_SHOWN_MS = 600_000

export class ActiveBalancers {
  readonly #ip: string
  #names: readonly string[] = []
  /**
   * The load balancers that claimed the virtual IP in the last call to `update` (as a JSON list), and the
   * time at which that list last changed.
   */
  #claimants = { key: '', sinceMs: 0 }
  #conflict: { readonly active: readonly string[]; readonly atMs: number } | undefined
  #last: string | undefined
  #lastSeenAtMs: number

  /** @param last the active load balancer according to the previous agent on this host */
  constructor(ip: string, last: string | undefined, nowMs: number) {
    this.#ip = ip
    this.#last = last
    this.#lastSeenAtMs = nowMs
  }

  get names(): readonly string[] {
    return this.#names
  }

  /** The load balancer that was most recently the only active one. */
  get last(): string | undefined {
    return this.#last
  }

  /**
   * Updates the list of active load balancers from the current claims, and records any conflict.
   * @returns the move, if a different load balancer is now the only active one
   */
  update(
    claims: readonly ActiveClaim[],
    others: readonly OtherBalancer[],
    nowMs: number,
  ): Move | undefined {
    const active = this.#selectValidClaims(claims, nowMs)
    this.#names = active.map(({ node }) => node).sort()
    if (active.length > 0) this.#lastSeenAtMs = nowMs
    if (active.length > 1) this.recordConflict(this.#names, nowMs)
    for (const { conflict, heardAtMs } of others)
      if (conflict !== undefined && this.#isNewerConflict(conflict.active, heardAtMs - conflict.agoMs))
        this.recordConflict(conflict.active, heardAtMs - conflict.agoMs)
    const [only] = active
    if (only === undefined || active.length > 1 || only.node === this.#last) return undefined
    const move = { ip: this.#ip, from: this.#last, to: only.node, cause: only.cause }
    this.#last = only.node
    return move
  }

  recordConflict(active: readonly string[], atMs: number): void {
    // Limit the number and length of the names, because they end up in this load balancer's report, and
    // the other load balancers reject a report that exceeds the limits. Otherwise a malicious member
    // could get the report rejected by gossiping that many fake load balancers are active.
    const names = active.slice(0, OTHERS_MAX + 1).map(name => name.slice(0, NAME_CHARS_MAX))
    this.#conflict = { active: names.sort(), atMs }
  }

  /**
   * Returns the most recent conflict, in which several load balancers were active at once. Returns
   * undefined if there was none in the last ten minutes.
   */
  findRecentConflict(nowMs: number): VipReport['conflict'] {
    if (this.#conflict === undefined || nowMs - this.#conflict.atMs > CONFLICT_SHOWN_MS)
      return undefined
    const agoMs = this.#names.length > 1 ? 0 : Math.max(1, Math.round(nowMs - this.#conflict.atMs))
    return { active: [...this.#conflict.active], agoMs }
  }

  /** Returns how long the virtual IP has been without an active load balancer, or 0 if it has one. */
  vacantMs(nowMs: number): number {
    return this.#names.length > 0 ? 0 : nowMs - this.#lastSeenAtMs
  }

  /**
   * Returns the problems `vip-none-active` and `vip-two-active`, if they apply.
   * @param mayHaveUnseenBalancers true if this load balancer cannot see all the others, so that an unseen load
   *   balancer may be active
   */
  problems(mayHaveUnseenBalancers: boolean, nowMs: number): AddressProblem[] {
    const ip = this.#ip
    const conflict = this.findRecentConflict(nowMs)
    const isVacant = !mayHaveUnseenBalancers && this.vacantMs(nowMs) >= NONE_ACTIVE_AFTER_MS
    return [
      ...(isVacant ? [{ code: 'vip-none-active', ip } as const] : []),
      ...(conflict === undefined ? [] : [{ code: 'vip-two-active', ip, ...conflict } as const]),
    ]
  }

  /**
   * Decides which claims to believe, where a claim is a load balancer's announcement that it is active.
   * Normally that is only the newest claim, because it supersedes the older ones. If several load
   * balancers are still repeating their claims after `CONFIRM_MS`, the conflict is real, and all of
   * their claims are returned.
   */
  #selectValidClaims(claims: readonly ActiveClaim[], nowMs: number): ActiveClaim[] {
    const key = JSON.stringify(claims.map(({ node }) => node).sort())
    if (key !== this.#claimants.key) this.#claimants = { key, sinceMs: nowMs }
    const isPlanned = claims.some(({ transfer }) => claims.some(({ node }) => node === transfer?.to))
    const fromMs = this.#claimants.sinceMs + (isPlanned ? CONFIRM_PLANNED_MS : CONFIRM_MS)
    const confirmed = claims.filter(({ heardAtMs }) => heardAtMs >= fromMs)
    if (confirmed.length > 1) return confirmed
    return [...claims].sort((a, b) => b.sinceMs - a.sinceMs).slice(0, 1)
  }

  /**
   * Returns true if a conflict that another load balancer reported is newer than the stored conflict.
   * If both involve the same load balancers, the reported conflict must be more than 5 s newer. Network
   * delay makes a conflict look slightly more recent each time it is reported. Without this margin, the
   * load balancers would keep passing the same conflict back and forth, and it would never expire.
   */
  #isNewerConflict(active: readonly string[], atMs: number): boolean {
    if (this.#conflict === undefined) return true
    const isSame = active.join() === this.#conflict.active.join()
    return atMs > this.#conflict.atMs + (isSame ? 5_000 : 0)
  }
}
