import type { Clock, Timer } from '../../src/base/tools/index.ts'
import { type QueuedTimer, TimerQueue } from '../../src/gossip/memberlist/index.ts'

/**
 * A clock for simulations. It jumps from one timer to the next, so hours of virtual time pass in
 * seconds, and timers always run in the same order.
 */
export class VirtualClock implements Clock {
  readonly #alarms = new TimerQueue()
  readonly #wallOriginMs: number
  #nowMs = 0

  /** @param wallOriginMs the initial wall-clock time. Defaults to 2026-01-01. */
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
   * Calls `fn` at an absolute time. With `after`, a rounding error could wake the protocol code too
   * early, when it has nothing to do yet.
   */
  at(timeMs: number, fn: () => void): Timer {
    return new VirtualTimer(this.#alarms.set(timeMs, fn))
  }

  /**
   * Advances the clock to the next timer and runs it, unless that timer is due after the time
   * `limitMs`.
   * @returns true if a timer ran
   */
  step(limitMs: number): boolean {
    const dueMs = this.#alarms.nextDueMs()
    if (dueMs === undefined || dueMs > limitMs) return false
    this.#nowMs = Math.max(this.#nowMs, dueMs)
    this.#alarms.runDue(this.#nowMs)
    return true
  }

  /** Advances the clock by `forMs`, and runs all the timers that become due in that time. */
  advance(forMs: number): void {
    const untilMs = this.#nowMs + forMs
    while (this.step(untilMs));
    this.#nowMs = untilMs
  }
}

/**
 * This is a class because 100,000 timers are created per second, and under tsx an object with a closure
 * takes a microsecond longer to create.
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
