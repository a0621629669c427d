/** Finds out which balancers are active for one address, from reports that come late or not at all. Pure. */
import { NAME_CHARS_MAX, type Transfer, type Other, OTHERS_MAX, type VipReport } from './report.ts'
import type { AddressProblem, Move, MoveCause } from './status.ts'

/** A balancer's statement that it is the active balancer for the address. */
export interface Claim {
  readonly node: string
  /** The time at which the balancer became active. */
  readonly sinceMs: number
  readonly cause: MoveCause
  readonly heardAtMs: number
  readonly transfer?: Transfer | undefined
}

/**
 * Two claims are a conflict only if both balancers still repeat them this long after the overlap began.
 */
const CONFIRM_MS = 300
/**
 * Replaces `CONFIRM_MS` during a planned move. It is longer, because the report of the former active
 * balancer can be late on a busy machine.
 */
const CONFIRM_PLANNED_MS = 2_000
const NONE_ACTIVE_AFTER_MS = 1_000
const CONFLICT_SHOWN_MS = 600_000

export class ActiveBalancers {
  readonly #ip: string
  #names: readonly string[] = []
  /**
   * The balancers that claimed the address in the last `look`, as JSON, and the time since which this
   * list has not changed.
   */
  #claimants = { key: '', sinceMs: 0 }
  #conflict: { readonly active: readonly string[]; readonly atMs: number } | undefined
  #last: string | undefined
  #lastSeenAtMs: number

  /** @param last the active balancer that the previous agent on this host knew */
  constructor(ip: string, last: string | undefined, nowMs: number) {
    this.#ip = ip
    this.#last = last
    this.#lastSeenAtMs = nowMs
  }

  get names(): readonly string[] {
    return this.#names
  }

  /** The most recent balancer that was the only active one. */
  get last(): string | undefined {
    return this.#last
  }

  /** @returns the move, if the address has a new active balancer */
  look(claims: readonly Claim[], others: readonly Other[], nowMs: number): Move | undefined {
    const active = this.#believed(claims, nowMs)
    this.#names = active.map(({ node }) => node).sort()
    if (active.length > 0) this.#lastSeenAtMs = nowMs
    if (active.length > 1) this.noteConflict(this.#names, nowMs)
    for (const { conflict, heardAtMs } of others)
      if (conflict !== undefined && this.#isNews(conflict.active, heardAtMs - conflict.agoMs))
        this.noteConflict(conflict.active, heardAtMs - conflict.agoMs)
    const [only] = active
    if (only === undefined || active.length > 1 || only.node === this.#last) return undefined
    const move = { ip: this.#ip, from: this.#last, to: only.node, cause: only.cause }
    this.#last = only.node
    return move
  }

  noteConflict(active: readonly string[], atMs: number): void {
    // Any member can add names by gossip. Other balancers would refuse a report that exceeds its limits.
    const names = active.slice(0, OTHERS_MAX + 1).map(name => name.slice(0, NAME_CHARS_MAX))
    this.#conflict = { active: names.sort(), atMs }
  }

  /** Returns the last conflict, in which several balancers were active. It expires after ten minutes. */
  conflict(nowMs: number): VipReport['conflict'] {
    if (this.#conflict === undefined || nowMs - this.#conflict.atMs > CONFLICT_SHOWN_MS)
      return undefined
    const agoMs = this.#names.length > 1 ? 0 : Math.max(1, Math.round(nowMs - this.#conflict.atMs))
    return { active: [...this.#conflict.active], agoMs }
  }

  /** Returns how long no balancer has been active, ms. */
  vacantMs(nowMs: number): number {
    return this.#names.length > 0 ? 0 : nowMs - this.#lastSeenAtMs
  }

  /**
   * Returns the problems "no active balancer" and "several active balancers", if they apply.
   * @param mayMissOne true if this balancer cannot see all balancers, so an unseen one may be active
   */
  problems(mayMissOne: boolean, nowMs: number): AddressProblem[] {
    const [ip, conflict] = [this.#ip, this.conflict(nowMs)]
    const isVacant = !mayMissOne && this.vacantMs(nowMs) >= NONE_ACTIVE_AFTER_MS
    return [
      ...(isVacant ? [{ code: 'vip-none-active', ip } as const] : []),
      ...(conflict === undefined ? [] : [{ code: 'vip-two-active', ip, ...conflict } as const]),
    ]
  }

  /**
   * Returns the claims to believe. Normally that is only the newest claim, because older claims are
   * outdated. If several balancers still repeat their claims after `CONFIRM_MS`, there is a real
   * conflict, and all these claims are returned.
   */
  #believed(claims: readonly Claim[], nowMs: number): Claim[] {
    const key = JSON.stringify(claims.map(({ node }) => node).sort())
    if (key !== this.#claimants.key) this.#claimants = { key, sinceMs: nowMs }
    const isPlanned = claims.some(({ transfer }) => claims.some(({ node }) => node === transfer?.to))
    const fromMs = this.#claimants.sinceMs + (isPlanned ? CONFIRM_PLANNED_MS : CONFIRM_MS)
    const confirmed = claims.filter(({ heardAtMs }) => heardAtMs >= fromMs)
    if (confirmed.length > 1) return confirmed
    return [...claims].sort((a, b) => b.sinceMs - a.sinceMs).slice(0, 1)
  }

  /**
   * True if a reported conflict is newer than the stored conflict. If both name the same balancers, the
   * reported one must be over 5 s newer. Network delay makes each reported time look a little later. So
   * without this margin, balancers would renew a conflict from each other's reports for ever.
   */
  #isNews(active: readonly string[], atMs: number): boolean {
    if (this.#conflict === undefined) return true
    const isSame = active.join() === this.#conflict.active.join()
    return atMs > this.#conflict.atMs + (isSame ? 5_000 : 0)
  }
}
