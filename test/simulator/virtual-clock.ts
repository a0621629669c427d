import type { Clock, Timer } from '../../src/base/tools/index.ts'
import { type QueuedTimer, TimerQueue } from '../../src/gossip/memberlist/index.ts'

/**
 * A clock for simulations. It jumps from one timer to the next, so hours pass in seconds, always
 * in the same order.
 */
export class VirtualClock implements Clock {
  readonly #alarms = new TimerQueue()
  readonly #wallOriginMs: number
  #nowMs = 0

  /** @param wallOriginMs the wall clock's time at the start. Default: 2026-01-01 */
  constructor(wallOriginMs = Date.UTC(2026, 0, 1)) {
    this.#wallOriginMs = wallOriginMs
  }

  nowMs(): number {
    return this.#nowMs
  }

  wallMs(): number {
    return this.#wallOriginMs + this.#nowMs
  }

  after(delayMs: number, fn: () => void): Timer {
    return this.at(this.#nowMs + Math.max(0, delayMs), fn)
  }

  /**
   * Calls `fn` at a given time. With `after`, a rounding error could wake a core too early, with
   * nothing to do.
   */
  at(timeMs: number, fn: () => void): Timer {
    return new VirtualTimer(this.#alarms.set(timeMs, fn))
  }

  /**
   * Moves to the next timer and runs it, unless it is due after the time `limitMs`. @returns
   * whether one has run
   */
  step(limitMs: number): boolean {
    const dueMs = this.#alarms.nextDueMs()
    if (dueMs === undefined || dueMs > limitMs) return false
    this.#nowMs = Math.max(this.#nowMs, dueMs)
    this.#alarms.runDue(this.#nowMs)
    return true
  }

  /** Moves the clock forward by `forMs`, and runs all timers that are due until then. */
  advance(forMs: number): void {
    const untilMs = this.#nowMs + forMs
    while (this.step(untilMs));
    this.#nowMs = untilMs
  }
}

/**
 * A class, because 100,000 are created each second. An object with a closure takes a microsecond
 * more under tsx.
 */
class VirtualTimer implements Timer {
  readonly #alarm: QueuedTimer

  constructor(alarm: QueuedTimer) {
    this.#alarm = alarm
  }

  cancel(): void {
    this.#alarm.run = undefined
  }
}
