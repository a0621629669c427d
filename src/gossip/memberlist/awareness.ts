/**
 * This node's health score, as defined by Lifeguard: 0 is healthy, and higher scores are worse. A node
 * that is short of CPU time or has a bad network must not suspect other members too early, so it waits
 * (score + 1) times as long for a probe's ack.
 */
export class Awareness {
  readonly #multiplierMax: number
  #score = 0

  constructor(multiplierMax: number) {
    this.#multiplierMax = multiplierMax
  }

  get score(): number {
    return this.#score
  }

  improve(): void {
    this.#score = Math.max(0, this.#score - 1)
  }

  worsen(points: number): void {
    this.#score = Math.min(this.#multiplierMax - 1, this.#score + points)
  }

  scaleInterval(intervalMs: number): number {
    return intervalMs * (this.#score + 1)
  }
}
