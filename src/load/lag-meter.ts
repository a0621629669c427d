import { Histogram } from './histogram.ts'

/**
 * Timers are often late by this much, for example because of garbage collection. This is no
 * stall.
 */
const NORMAL_DELAY_MS = 5

/** How late the timer of this process was: the 99th percentile and the maximum. */
export interface ProcessLag {
  readonly p99Ms: number
  readonly maxMs: number
}

/**
 * Measures stalls of this process. While it stalls, responses wait for it and look slow although
 * they are not. A timer calls `tick` at a fixed interval, so the delay of a tick is the length
 * of the stall.
 */
export class LagMeter {
  readonly #histogram = new Histogram()
  readonly #intervalMs: number
  #stalledMs = 0
  #dueAtMs: number

  constructor(intervalMs: number, nowMs: number) {
    this.#intervalMs = intervalMs
    this.#dueAtMs = nowMs + intervalMs
  }

  tick(nowMs: number): void {
    const lateMs = Math.max(0, nowMs - this.#dueAtMs)
    this.#histogram.record(lateMs)
    this.#stalledMs += stallOf(lateMs)
    this.#dueAtMs = nowMs + this.#intervalMs
  }

  /** Returns the sum of all stalls, including the current one. */
  stalledMs(nowMs: number): number {
    return this.#stalledMs + stallOf(nowMs - this.#dueAtMs)
  }

  lag(): ProcessLag {
    return { p99Ms: this.#histogram.quantileMs(0.99), maxMs: this.#histogram.maxMs }
  }
}

function stallOf(lateMs: number): number {
  return lateMs > NORMAL_DELAY_MS ? lateMs : 0
}
