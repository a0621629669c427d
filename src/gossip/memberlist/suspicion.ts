import type { QueuedTimer } from './timer-queue.ts'

/** The limits on how long a suspicion lasts, which are calculated when the suspicion starts. */
export interface SuspicionTimes {
  readonly minMs: number
  readonly maxMs: number
  /** With this many confirmations, the suspicion lasts only `minMs`. */
  readonly confirmationsWanted: number
}

/**
 * Calculates the minimum and maximum duration of a suspicion.
 * @param members the size of the table, including this node and the members that are dead or have left
 */
export function computeSuspicionTimes(
  members: number,
  config: { suspicionMult: number; suspicionMaxTimeoutMult: number; probeIntervalMs: number },
): SuspicionTimes {
  const scaleTimes1000 = Math.trunc(1000 * Math.max(1, Math.log10(members))) // as in Go's memberlist
  const minMs = ((config.suspicionMult * scaleTimes1000) / 1000) * config.probeIntervalMs
  const maxMs = config.suspicionMaxTimeoutMult * minMs
  const confirmationsWanted = Math.max(0, config.suspicionMult - 2) // as in Go's memberlist
  const membersWhoCanConfirm = members - 2 // everyone except the suspect and its first accuser
  // If the cluster is too small to provide enough confirmations, the suspicion always lasts `minMs`.
  const usesConfirmations = maxMs > minMs && membersWhoCanConfirm >= confirmationsWanted
  return { minMs, maxMs, confirmationsWanted: usesConfirmations ? confirmationsWanted : 0 }
}

/**
 * The suspicion that a member has failed. The member has a limited time to refute the suspicion (SWIM
 * §4.2), and confirmations from other members shorten that time (Lifeguard).
 */
export class Suspicion {
  readonly startedAtMs: number
  /** The timer that fires when the suspicion times out. `Membership` sets and cancels it. */
  timer: QueuedTimer | undefined
  readonly #times: SuspicionTimes
  readonly #accuser: string
  /**
   * The members that have confirmed the suspicion. Undefined until the first confirmation, to save
   * memory in the simulator.
   */
  #confirmedBy: string[] | undefined

  constructor(accuser: string, times: SuspicionTimes, nowMs: number) {
    this.startedAtMs = nowMs
    this.#accuser = accuser
    this.#times = times
  }

  /**
   * Records that the member `from` confirmed the suspicion.
   * @returns true if the confirmation shortens the suspicion, in which case it must be gossiped
   */
  confirm(from: string): boolean {
    const confirmedBy = this.#confirmedBy ?? []
    if (confirmedBy.length >= this.#times.confirmationsWanted) return false
    if (from === this.#accuser || confirmedBy.includes(from)) return false
    this.#confirmedBy = [...confirmedBy, from]
    return true
  }

  /**
   * Returns the time at which the suspicion times out. Its duration is
   * `max - (max - min) * ln(c + 1) / ln(k + 1)`, where c is the number of confirmations and k is
   * `confirmationsWanted`. The duration is rounded down to a whole millisecond, as in Serf.
   */
  dueMs(): number {
    const { minMs, maxMs, confirmationsWanted } = this.#times
    if (confirmationsWanted < 1) return this.startedAtMs + minMs
    const confirmations = this.#confirmedBy?.length ?? 0
    const fraction = Math.log(confirmations + 1) / Math.log(confirmationsWanted + 1)
    return this.startedAtMs + Math.max(minMs, Math.floor(maxMs - fraction * (maxMs - minMs)))
  }
}
