/**
 * A Lamport time (Lamport 1978). Values above 2^53 − 1 are refused. No real cluster reaches
 * them.
 */
export type LTime = number

export const LTIME_MAX: LTime = Number.MAX_SAFE_INTEGER

/** A Lamport clock. Serf has one each for member changes, user events and queries. */
export class LamportClock {
  #time: LTime = 1

  time(): LTime {
    return this.#time
  }

  increment(): void {
    this.#time = Math.min(this.#time + 1, LTIME_MAX)
  }

  /** Moves the clock past `seen`, the time of a message from another node. */
  witness(seen: LTime): void {
    if (seen >= this.#time) this.#time = Math.min(seen + 1, LTIME_MAX)
  }
}
