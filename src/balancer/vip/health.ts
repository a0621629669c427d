/** Turns the facts about this balancer into its health. Pure. */

/**
 * The health of a balancer, the best first. Any balancer can be active, unless it is `down`.
 * - `alone`: it sees no other member of the cluster.
 * - `some-pools-empty`, `all-pools-empty`: another balancer has live servers in more pools.
 * - `unresponsive`: HAProxy runs, but does not answer its agent.
 * - `unreachable`: the other balancers find its public port closed.
 * - `drained`: an operator has drained the balancer.
 * - `leaving`: an operator is stopping the balancer.
 * - `down`: HAProxy does not run.
 */
export const HEALTH = [
  'ready',
  'alone',
  'some-pools-empty',
  'all-pools-empty',
  'unresponsive',
  'unreachable',
  'drained',
  'leaving',
  'down',
] as const
export type Health = (typeof HEALTH)[number]

export interface HealthFacts {
  readonly haproxy: 'running' | 'unresponsive' | 'down'
  readonly isDrained: boolean
  /** The number of pools with a live server. */
  readonly livePools: number
  /**
   * True if this node is cut off from the cluster: it is still joining, or it has at least two other
   * members and all of them have failed.
   */
  readonly isAlone: boolean
  readonly isUnreachable?: boolean
}

export interface MeasuredHealth {
  readonly health: Health
  /** The number of pools that this balancer can serve. */
  readonly livePools: number
  /** False if HAProxy does not answer, or lacks servers that another balancer has. A drain does not change it. */
  readonly canServe: boolean
}

/**
 * The time for which a fault must last before the health gets worse. Balancers notice a dead server at
 * slightly different times.
 */
const HOLD_DOWN_MS = 1_000
/**
 * Replaces `HOLD_DOWN_MS` when only some pools are empty. It is longer, so that one flapping server does
 * not move the address that all pools use.
 */
const PARTIAL_HOLD_DOWN_MS = 10_000

/** Returns a negative number if `a` is better than `b`. */
export function compareHealth(a: Health, b: Health): number {
  return HEALTH.indexOf(a) - HEALTH.indexOf(b)
}

/** Measures the health with hysteresis, so that one fault causes one move. */
export class HealthMeter {
  /**
   * The delayed health: it gets worse only when a fault has lasted for `HOLD_DOWN_MS`. Drains, stops and
   * a dead HAProxy are not stored here, because they take effect at once.
   */
  #condition: Health | undefined
  #worseSinceMs: number | undefined

  /** @param livePoolsElsewhere the highest `livePools` that any other balancer reports */
  measure(
    facts: HealthFacts,
    isLeaving: boolean,
    livePoolsElsewhere: number,
    nowMs: number,
  ): MeasuredHealth {
    if (facts.haproxy === 'down') {
      this.#condition = undefined
      return { health: 'down', livePools: 0, canServe: false }
    }
    const condition = this.#holdDown(conditionOf(facts, livePoolsElsewhere), nowMs)
    const unlessLeaving = facts.isDrained ? 'drained' : condition
    return {
      health: isLeaving ? 'leaving' : unlessLeaving,
      livePools: condition === 'unresponsive' || condition === 'unreachable' ? 0 : facts.livePools,
      canServe: condition === 'ready' || condition === 'alone',
    }
  }

  #holdDown(present: Health, nowMs: number): Health {
    const before = this.#condition ?? present
    const isWorse = compareHealth(present, before) > 0
    const sinceMs = isWorse ? (this.#worseSinceMs ?? nowMs) : nowMs
    const holdDownMs = present === 'some-pools-empty' ? PARTIAL_HOLD_DOWN_MS : HOLD_DOWN_MS
    const mustWait = isWorse && nowMs - sinceMs < holdDownMs
    this.#worseSinceMs = mustWait ? sinceMs : undefined
    this.#condition = mustWait ? before : present
    return this.#condition
  }
}

function conditionOf(
  { haproxy, livePools, isAlone, isUnreachable }: HealthFacts,
  livePoolsElsewhere: number,
): Health {
  if (haproxy === 'unresponsive') return 'unresponsive'
  if (isUnreachable) return 'unreachable'
  if (livePools < livePoolsElsewhere) return livePools === 0 ? 'all-pools-empty' : 'some-pools-empty'
  return isAlone ? 'alone' : 'ready'
}
