/**
 * Lifeguard's health score of this node: 0 is healthy, a high score is bad. A node that lacks
 * CPU time or has a bad network must not suspect others too early. So it waits (score + 1)
 * times as long for the ack of a probe.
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
