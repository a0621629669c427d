import { isPlausibleTime } from '../../base/tools/index.ts'

/** A Lamport time (Lamport 1978). */
export type LTime = number

/** A Lamport clock. Serf has three of them: for member changes, for user events and for queries. */
export class LamportClock {
  readonly #wallMs: () => number
  #time: LTime = 1

  constructor(wallMs: () => number) {
    this.#wallMs = wallMs
  }

  time(): LTime {
    return this.#time
  }

  increment(): void {
    this.#time++
  }

  /**
   * Advances the clock past `seen`, the Lamport time of a message from another node.
   * @returns false if `seen` is implausibly high, which means that the cluster couldn't have reached it
   *   even by advancing the clock once every millisecond. The clock is then unchanged, and the caller
   *   must ignore the message.
   */
  witness(seen: LTime): boolean {
    if (seen < this.#time) return true
    if (!isPlausibleTime(seen, this.#wallMs())) return false
    this.#time = seen + 1
    return true
  }
}
