import type { Clock, Timer } from './clock.ts'

/** Settings for ticks that fire late because the machine was suspended or busy. */
export interface LateTicks {
  /** A tick is late if it comes at least this long after its due time. */
  readonly lateAfterMs: number
  /** The extra delay before a late tick runs, so that packets waiting in the sockets are read first. */
  readonly delayMs: number
}

/** Calls `tick` at the time that a state machine has asked for. */
export class TickTimer {
  readonly #clock: Clock
  readonly #tick: () => void
  readonly #lateTicks: LateTicks | undefined
  #scheduled: { readonly dueMs: number; readonly timer: Timer } | undefined
  /** True during the extra delay of a late tick. `schedule` then does nothing. */
  #isDelayed = false
  #isStopped = false

  /**
   * Creates a timer with no tick scheduled.
   * @param lateTicks if omitted, late ticks get no extra delay
   */
  constructor(clock: Clock, tick: () => void, lateTicks?: LateTicks) {
    this.#clock = clock
    this.#tick = tick
    this.#lateTicks = lateTicks
  }

  /** Sets the time of the next tick. If `dueMs` is undefined, changes nothing. */
  schedule(dueMs: number | undefined): void {
    if (dueMs === undefined || this.#scheduled?.dueMs === dueMs) return
    if (this.#isStopped || this.#isDelayed) return
    this.#scheduled?.timer.cancel()
    this.#setTimer(dueMs, Math.ceil(dueMs - this.#clock.nowMs()), () => this.#onTimer(dueMs))
  }

  /** Prevents all further ticks. Can be called twice. */
  stop(): void {
    this.#isStopped = true
    this.#scheduled?.timer.cancel()
  }

  #onTimer(dueMs: number): void {
    const lateMs = this.#clock.nowMs() - dueMs
    if (this.#lateTicks === undefined || lateMs < this.#lateTicks.lateAfterMs) return this.#callTick()
    this.#isDelayed = true
    this.#setTimer(dueMs, this.#lateTicks.delayMs, () => this.#callTick())
  }

  #callTick(): void {
    this.#isDelayed = false
    this.#scheduled = undefined
    this.#tick()
  }

  #setTimer(dueMs: number, delayMs: number, callback: () => void): void {
    this.#scheduled = { dueMs, timer: this.#clock.after(delayMs, callback) }
  }
}
