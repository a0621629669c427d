/** Derives this load balancer's health from the observed facts. Does no I/O. */

/**
 * The health states of a load balancer, from best to worst. A load balancer can be active in any state
 * except `down`.
 * - `alone`: it sees no other member of the cluster.
 * - `some-pools-empty`, `all-pools-empty`: another load balancer has live servers in more pools.
 * - `unresponsive`: HAProxy is running, but doesn't respond to its agent.
 * - `unreachable`: the other load balancers find its public port closed.
 * - `drained`: an operator drained the load balancer.
 * - `leaving`: an operator is stopping the load balancer.
 * - `down`: HAProxy isn't running.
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
   * True if this node is cut off from the cluster. That is the case while it is still joining, or if
   * there are at least two other members and all of them have failed.
   */
  readonly isAlone: boolean
  readonly isUnreachable?: boolean
  /** True if moving the virtual IP would break open connections. */
  readonly doesMoveBreak?: boolean
}

export interface MeasuredHealth {
  readonly health: Health
  /** The number of pools that this load balancer can serve. */
  readonly livePools: number
  /**
   * False if HAProxy is down, unresponsive or unreachable, or if another load balancer has live servers
   * in more pools. Draining doesn't affect this value.
   */
  readonly canServe: boolean
}

/**
 * How long a fault must last before the health is downgraded. Load balancers notice a dead server at
 * slightly different times, so without this delay, the first one to notice would briefly seem less
 * healthy than the others.
 */
const HOLD_DOWN_MS = 1_000
/**
 * How long pools must stay empty before this load balancer's health is downgraded. These delays apply
 * instead of `HOLD_DOWN_MS`.
 * - `usual` keeps a single flapping server from moving the virtual IP that all pools share.
 * - `lagging` applies if another load balancer has gained servers that this one may simply not have
 *   noticed yet, and a move would break connections. A busy load balancer has been seen to take 13 s
 *   longer than the others to put a host back into rotation. Also, lost gossip is only repaired by the
 *   next full exchange of state (push/pull), which happens every 30 s.
 */
const POOLS_HOLD_DOWN_MS: Partial<Record<Health, { usual: number; lagging: number }>> = {
  'some-pools-empty': { usual: 10_000, lagging: 30_000 },
  'all-pools-empty': { usual: HOLD_DOWN_MS, lagging: 10_000 },
}

/** Returns a negative number if `a` is better than `b`. */
export function compareHealth(a: Health, b: Health): number {
  return HEALTH.indexOf(a) - HEALTH.indexOf(b)
}

/**
 * Measures a load balancer's health with hysteresis, so that a single fault moves the virtual IP only
 * once.
 */
export class HealthMeter {
  /**
   * The debounced health, which is only downgraded once a fault has lasted for `HOLD_DOWN_MS`. Drains,
   * stops and a dead HAProxy are not stored here, because they take effect immediately.
   */
  #condition: Health | undefined
  /** For each health state, the time since which the observed health has been that bad or worse. */
  readonly #sinceMs = new Map<Health, number>()
  /**
   * How many pools had a live server on this load balancer, the last time that it had at least as many
   * as every other load balancer. If it falls behind, this number shows whether it has lost a pool or
   * another load balancer has gained one.
   */
  #livePoolsBefore = 0

  /**
   * Returns the current health, delaying any downgrade until the fault has lasted long enough.
   * @param livePoolsElsewhere the highest `livePools` that any other load balancer reports
   */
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
    const condition = this.#debounceDegradation(
      computeObservedHealth(facts, livePoolsElsewhere),
      isLagging,
      nowMs,
    )
    const unlessLeaving = facts.isDrained ? 'drained' : condition
    return {
      health: isLeaving ? 'leaving' : unlessLeaving,
      livePools: condition === 'unresponsive' || condition === 'unreachable' ? 0 : facts.livePools,
      canServe: condition === 'ready' || condition === 'alone',
    }
  }

  #debounceDegradation(observed: Health, isLagging: boolean, nowMs: number): Health {
    for (const health of HEALTH)
      if (compareHealth(health, observed) > 0) this.#sinceMs.delete(health)
      else if (!this.#sinceMs.has(health)) this.#sinceMs.set(health, nowMs)
    const before = this.#condition ?? observed
    const lastedMs = nowMs - (this.#sinceMs.get(observed) ?? nowMs)
    const holdDownMs = POOLS_HOLD_DOWN_MS[observed]?.[isLagging ? 'lagging' : 'usual'] ?? HOLD_DOWN_MS
    this.#condition = compareHealth(observed, before) > 0 && lastedMs < holdDownMs ? before : observed
    return this.#condition
  }
}

function computeObservedHealth(
  { haproxy, livePools, isAlone, isUnreachable }: HealthFacts,
  livePoolsElsewhere: number,
): Health {
  if (haproxy === 'unresponsive') return 'unresponsive'
  if (isUnreachable) return 'unreachable'
  if (livePools < livePoolsElsewhere) return livePools === 0 ? 'all-pools-empty' : 'some-pools-empty'
  return isAlone ? 'alone' : 'ready'
}
