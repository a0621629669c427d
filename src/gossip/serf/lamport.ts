import { isPlausibleTime } from '../../base/tools/index.ts'

/** A Lamport time (Lamport 1978). */
export type LTime = number

/** A Lamport clock. Serf has one each for member changes, user events and queries. */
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
   * Moves the clock past `seen`, the time of a message from another node.
   * @returns false if no honest cluster can have counted so far, even with one step each millisecond. Then
   *   the clock is unchanged, and the message must be ignored
   */
  witness(seen: LTime): boolean {
    if (seen < this.#time) return true
    if (!isPlausibleTime(seen, this.#wallMs())) return false
    this.#time = seen + 1
    return true
  }
}
