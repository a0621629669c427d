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
  /** True if a move of the address would break the open connections. */
  readonly doesMoveBreak?: boolean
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
 * Replaces `HOLD_DOWN_MS` for empty pools.
 * - `usual`: one flapping server must not move the address that all pools use.
 * - `lagging`: this balancer has lost no pool, but another one has gained one, and a move would break connections.
 *   A busy balancer has needed 13 s longer to take a host back. Lost gossip comes with the next push/pull, each 30 s.
 */
const POOLS_HOLD_DOWN_MS: Partial<Record<Health, { usual: number; lagging: number }>> = {
  'some-pools-empty': { usual: 10_000, lagging: 30_000 },
  'all-pools-empty': { usual: HOLD_DOWN_MS, lagging: 10_000 },
}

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
  /** Maps each health to the time since which the facts have been at least that bad. */
  readonly #sinceMs = new Map<Health, number>()
  /** The number of live pools at the last time when no other balancer had more. */
  #livePoolsBefore = 0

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
    if (facts.livePools >= livePoolsElsewhere) this.#livePoolsBefore = facts.livePools
    const isLagging = facts.doesMoveBreak === true && facts.livePools >= this.#livePoolsBefore
    const condition = this.#holdDown(conditionOf(facts, livePoolsElsewhere), isLagging, nowMs)
    const unlessLeaving = facts.isDrained ? 'drained' : condition
    return {
      health: isLeaving ? 'leaving' : unlessLeaving,
      livePools: condition === 'unresponsive' || condition === 'unreachable' ? 0 : facts.livePools,
      canServe: condition === 'ready' || condition === 'alone',
    }
  }

  #holdDown(present: Health, isLagging: boolean, nowMs: number): Health {
    for (const health of HEALTH)
      if (compareHealth(health, present) > 0) this.#sinceMs.delete(health)
      else if (!this.#sinceMs.has(health)) this.#sinceMs.set(health, nowMs)
    const before = this.#condition ?? present
    const lastedMs = nowMs - (this.#sinceMs.get(present) ?? nowMs)
    const holdDownMs = POOLS_HOLD_DOWN_MS[present]?.[isLagging ? 'lagging' : 'usual'] ?? HOLD_DOWN_MS
    this.#condition = compareHealth(present, before) > 0 && lastedMs < holdDownMs ? before : present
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
