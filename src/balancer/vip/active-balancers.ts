/** Finds out which balancers are active for one address, from reports that come late or not at all. Pure. */
import type { VipReport, Offer, Other } from './report.ts'
import type { AddressProblem, Move, MoveCause } from './status.ts'

/** A balancer's word that it is active. */
export interface Claim {
  readonly node: string
  /** The time at which the balancer became active. */
  readonly sinceMs: number
  readonly cause: MoveCause
  readonly heardAtMs: number
  readonly offer?: Offer | undefined
}

/** Two claims are a conflict only if both are repeated this long after they first met. */
const CONFIRM_MS = 300
/**
 * The wait before an overlap counts in a planned move. The report of the former active balancer can be late
 * on a busy machine.
 */
const CONFIRM_PLANNED_MS = 2_000
const NONE_ACTIVE_AFTER_MS = 1_000
const CONFLICT_SHOWN_MS = 600_000

export class ActiveBalancers {
  readonly #ip: string
  #names: readonly string[] = []
  /** The claimants of the last look, as one text, and since when they are the same. */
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

  /** The last balancer that was active alone. */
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
    this.#conflict = { active: [...active].sort(), atMs }
  }

  /** Returns the last time with several active balancers, for ten minutes. */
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

  /** @param mayMissOne this balancer cannot see all others, so one of them may be active */
  problems(mayMissOne: boolean, nowMs: number): AddressProblem[] {
    const [ip, conflict] = [this.#ip, this.conflict(nowMs)]
    const isVacant = !mayMissOne && this.vacantMs(nowMs) >= NONE_ACTIVE_AFTER_MS
    return [
      ...(isVacant ? [{ code: 'vip-none-active', ip } as const] : []),
      ...(conflict === undefined ? [] : [{ code: 'vip-two-active', ip, ...conflict } as const]),
    ]
  }

  /** Returns all claims of a confirmed conflict. Otherwise only the youngest claim counts, because the others are outdated. */
  #believed(claims: readonly Claim[], nowMs: number): Claim[] {
    const key = JSON.stringify(claims.map(({ node }) => node).sort())
    if (key !== this.#claimants.key) this.#claimants = { key, sinceMs: nowMs }
    const isPlanned = claims.some(({ offer }) => claims.some(({ node }) => node === offer?.to))
    const fromMs = this.#claimants.sinceMs + (isPlanned ? CONFIRM_PLANNED_MS : CONFIRM_MS)
    const confirmed = claims.filter(({ heardAtMs }) => heardAtMs >= fromMs)
    if (confirmed.length > 1) return confirmed
    return [...claims].sort((a, b) => b.sinceMs - a.sinceMs).slice(0, 1)
  }

  /**
   * Tells whether a report has news. Each report makes a time later by its delay, so balancers that copied
   * times from each other would never forget.
   */
  #isNews(active: readonly string[], atMs: number): boolean {
    if (this.#conflict === undefined) return true
    const isSame = active.join() === this.#conflict.active.join()
    return atMs > this.#conflict.atMs + (isSame ? 5_000 : 0)
  }
}
