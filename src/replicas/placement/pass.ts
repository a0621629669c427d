import type { PlacementEffect } from './placement-input.ts'

/**
 * The state of one call to `Placement.decide`: the current time, the effects collected so far, and when
 * the next call is due.
 */
export class Pass {
  readonly nowMs: number
  readonly effects: PlacementEffect[] = []
  nextAtMs: number | undefined
  readonly #nextId: () => number

  constructor(nowMs: number, nextId: () => number) {
    this.nowMs = nowMs
    this.#nextId = nextId
  }

  /**
   * Returns true if the time `atMs` has been reached. Otherwise, schedules a pass for that time and
   * returns false.
   */
  hasReached(atMs: number): boolean {
    if (atMs > this.nowMs) this.wakeAt(atMs)
    return atMs <= this.nowMs
  }

  wakeAt(atMs: number): void {
    this.nextAtMs = Math.min(this.nextAtMs ?? atMs, atMs)
  }

  /** Asks hosts for their local replicas, and returns the id that their responses will have. */
  askForLocalReplicas(service: string, hosts: readonly string[]): number {
    const id = this.#nextId()
    this.effects.push({ kind: 'ask', id, service, hosts })
    return id
  }
}
