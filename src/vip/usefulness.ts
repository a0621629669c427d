/** Says how useful this balancer is, with hysteresis: one fault must cause one move. */
import { compareUsefulness } from './report.ts'
import type { Usefulness } from './status.ts'

/** The facts about this balancer. */
export interface Health {
  readonly haproxy: 'running' | 'unresponsive' | 'down'
  readonly isDrained: boolean
  /** The number of pools with a live server. */
  readonly livePools: number
  /** The ring goes on without this node. */
  readonly isAlone: boolean
}

/** Balancers see the same death of a server at slightly different times. */
const WORSE_AFTER_MS = 1_000
const STEADY_AFTER_MS = 10_000
const AT_ONCE: readonly Usefulness[] = ['drained', 'leaving', 'down']

export class UsefulnessMeter {
  #usefulness: Usefulness | undefined
  #worseSinceMs: number | undefined
  #improvedAtMs = 0
  #livePools = 0

  /** @param livePoolsElsewhere the highest number that another balancer tells */
  measure(health: Health, isLeaving: boolean, livePoolsElsewhere: number, nowMs: number) {
    const present = usefulnessOf(health, isLeaving, livePoolsElsewhere)
    const change = this.#usefulness === undefined ? -1 : compareUsefulness(present, this.#usefulness)
    if (change < 0 || health.livePools > this.#livePools) this.#improvedAtMs = nowMs
    this.#livePools = health.livePools
    this.#worseSinceMs = change > 0 ? (this.#worseSinceMs ?? nowMs) : undefined
    const mustWait = nowMs - (this.#worseSinceMs ?? -Infinity) < WORSE_AFTER_MS
    if (this.#usefulness === undefined || !mustWait || AT_ONCE.includes(present))
      this.#usefulness = present
    const isSteady = nowMs - this.#improvedAtMs >= STEADY_AFTER_MS
    return { usefulness: this.#usefulness, isSteady, livePools: health.livePools }
  }
}

function usefulnessOf(health: Health, isLeaving: boolean, livePoolsElsewhere: number): Usefulness {
  if (health.haproxy === 'down') return 'down'
  if (isLeaving) return 'leaving'
  if (health.isDrained) return 'drained'
  if (health.haproxy === 'unresponsive') return 'unresponsive'
  if (health.livePools < livePoolsElsewhere)
    return health.livePools === 0 ? 'all-pools-empty' : 'some-pools-empty'
  return health.isAlone ? 'alone' : 'ready'
}
