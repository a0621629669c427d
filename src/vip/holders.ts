/** Finds out who holds one address, from reports that come late or not at all. Pure. */
import type { AddressReport, Other } from './report.ts'
import type { AddressProblem, Move, MoveCause } from './status.ts'

/** A balancer's word that it holds the address. */
export interface Claim {
  readonly node: string
  readonly term: number
  readonly cause: MoveCause
  readonly heardAtMs: number
  readonly offer?: AddressReport['offer']
}

/** Two claims count as two holders only if both are repeated this long after they first met. */
const CONFIRM_MS = 300
/** In a planned move, the old holder's report can be late on a busy machine. */
const CONFIRM_PLANNED_MS = 2_000
const NO_HOLDER_AFTER_MS = 1_000
const CONFLICT_SHOWN_MS = 600_000

export class Holders {
  readonly #ip: string
  #names: readonly string[] = []
  /** The claims of the last look, as one text, and since when they are the same. */
  #claims = { key: '', sinceMs: 0 }
  #conflict: { readonly holders: readonly string[]; readonly atMs: number } | undefined
  #lastHolder: string | undefined
  #lastHeldAtMs: number

  constructor(ip: string, nowMs: number) {
    this.#ip = ip
    this.#lastHeldAtMs = nowMs
  }

  get names(): readonly string[] {
    return this.#names
  }

  /** True if this agent has ever seen a holder. */
  get hasSeenOne(): boolean {
    return this.#lastHolder !== undefined
  }

  /** @returns the move, if the address has a new holder */
  look(claims: readonly Claim[], others: readonly Other[], nowMs: number): Move | undefined {
    const key = JSON.stringify(claims.map(({ node, term }) => `${term} ${node}`).sort())
    if (key !== this.#claims.key) this.#claims = { key, sinceMs: nowMs }
    const isPlanned = claims.some(({ offer }) => claims.some(({ node }) => node === offer?.to))
    const fromMs = this.#claims.sinceMs + (isPlanned ? CONFIRM_PLANNED_MS : CONFIRM_MS)
    const confirmed = claims.filter(({ heardAtMs }) => heardAtMs >= fromMs)
    const newest = [...claims].sort((a, b) => b.term - a.term || b.heardAtMs - a.heardAtMs)
    const holders = confirmed.length > 1 ? confirmed : newest.slice(0, 1)
    this.#names = holders.map(({ node }) => node).sort()
    if (holders.length > 0) this.#lastHeldAtMs = nowMs
    if (holders.length > 1) this.noteConflict(this.#names, nowMs)
    for (const { conflict, heardAtMs } of others)
      if (conflict !== undefined && this.#isNews(conflict.holders, heardAtMs - conflict.agoMs))
        this.noteConflict(conflict.holders, heardAtMs - conflict.agoMs)
    const [holder] = holders
    if (holder === undefined || holders.length > 1 || holder.node === this.#lastHolder) return undefined
    const move = { ip: this.#ip, from: this.#lastHolder, to: holder.node, cause: holder.cause }
    this.#lastHolder = holder.node
    return move
  }

  noteConflict(holders: readonly string[], atMs: number): void {
    this.#conflict = { holders: [...holders].sort(), atMs }
  }

  /** Returns the last time with several holders, for ten minutes. */
  conflict(nowMs: number): AddressReport['conflict'] {
    if (this.#conflict === undefined || nowMs - this.#conflict.atMs > CONFLICT_SHOWN_MS)
      return undefined
    const agoMs = this.#names.length > 1 ? 0 : Math.max(1, Math.round(nowMs - this.#conflict.atMs))
    return { holders: [...this.#conflict.holders], agoMs }
  }

  /** Returns how long nobody has held the address, ms. */
  vacantMs(nowMs: number): number {
    return this.#names.length > 0 ? 0 : nowMs - this.#lastHeldAtMs
  }

  /** @param mayBeHeld this balancer cannot see all holders */
  problems(mayBeHeld: boolean, nowMs: number): AddressProblem[] {
    const [ip, conflict] = [this.#ip, this.conflict(nowMs)]
    const isVacant = !mayBeHeld && this.vacantMs(nowMs) >= NO_HOLDER_AFTER_MS
    return [
      ...(isVacant ? [{ code: 'vip-no-holder', ip } as const] : []),
      ...(conflict === undefined ? [] : [{ code: 'vip-two-holders', ip, ...conflict } as const]),
    ]
  }

  /** Each report makes a time later by its own delay. Balancers that took such times from each other would never forget. */
  #isNews(holders: readonly string[], atMs: number): boolean {
    if (this.#conflict === undefined) return true
    const isSame = holders.join() === this.#conflict.holders.join()
    return atMs > this.#conflict.atMs + (isSame ? 5_000 : 0)
  }
}
