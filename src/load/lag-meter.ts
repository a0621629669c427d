import { Histogram } from './histogram.ts'

/**
 * Timer delays up to this length don't count as stalls, because they are common, for example due to
 * garbage collection.
 */
const NORMAL_DELAY_MS = 5

/** How late this process's timer fired, as the 99th percentile and the maximum. */
export interface ProcessLag {
  readonly p99Ms: number
  readonly maxMs: number
}

/**
 * Measures how long this process stalls. Responses that arrive during a stall look slower than they
 * are, because they have to wait for the process. A timer calls `tick` at a fixed interval, so the
 * delay of each tick is the length of the stall.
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
    this.#stalledMs += toStallMs(lateMs)
    this.#dueAtMs = nowMs + this.#intervalMs
  }

  /** Returns the sum of all stalls, including the current one. */
  stalledMs(nowMs: number): number {
    return this.#stalledMs + toStallMs(nowMs - this.#dueAtMs)
  }

  lag(): ProcessLag {
    return { p99Ms: this.#histogram.quantileMs(0.99), maxMs: this.#histogram.maxMs }
  }
}

function toStallMs(lateMs: number): number {
  return lateMs > NORMAL_DELAY_MS ? lateMs : 0
}
