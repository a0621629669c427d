/** The number of replicas that the traffic of a pool needs, with its reason. */
export interface Demand {
  readonly pool: string
  /** The service that is scaled. Undefined if the pool has its own `balancer.pools.NAME.scale`. */
  readonly service?: string | undefined
  readonly min: number
  readonly max: number
  /**
   * The replica count that this balancer wants, from `min` to `max`. `muster scale` does not change it.
   */
  readonly wanted: number
  /** The replicas that the traffic needs now, with 10 % to spare. Not rounded, and not limited. */
  readonly need: number
  /** The replicas that serve. */
  readonly ready: number
  /** The request rate of all balancers together, averaged over 5 s. */
  readonly requestsPerSecond: number
  readonly reason: DemandReason
  /** The alerts about this pool's scaling. The list is empty if all is well. */
  readonly alerts: readonly DemandAlert[]
}

/** The reason for the value of `wanted`. */
export type DemandReason =
  /**
   * `wanted` is `need`, rounded up. But `wanted` falls only when `need` is 5 % below the lower number.
   * For example, a `need` of 2.9 keeps 4 replicas, and a `need` of 2.8 lets them fall to 3.
   */
  | { readonly code: 'traffic' }
  /** `min` and `max` are equal. */
  | { readonly code: 'fixed' }
  /** The traffic needs fewer than `min`, or more than `max`. */
  | { readonly code: 'min' | 'max' }
  /** More replicas were needed `agoMs` ago. Without a new peak, `wanted` falls in `fallsInMs`. */
  | { readonly code: 'earlier-peak'; readonly agoMs: number; readonly fallsInMs: number }
  /** The number does not fall while most requests fail, or while a deploy runs. */
  | { readonly code: 'failing' | 'deploy' }
  /** More replicas have not answered more requests, so the number rises no further. */
  | { readonly code: 'no-help' }
  /**
   * The pool is scaled to zero: `min` is 0, and no request has come. The next request starts a replica.
   */
  | { readonly code: 'asleep' }
  /** A request has just arrived at a pool that was scaled to zero. */
  | { readonly code: 'woken' }

/**
 * An alert that the pool is overloaded, and scaling cannot fix it. "Requests wait" means that they have
 * been queuing for at least 10 s, in HAProxy or inside the servers.
 */
export type DemandAlert =
  /** Requests wait, and `max` replicas serve. */
  | 'at-max'
  /**
   * Requests wait, but the CPUs are idle. The replica count does not rise, because the setting
   * `concurrency` is missing.
   */
  | 'needs-concurrency'
  /** The replicas are full, and more of them have not helped. Something behind them may be slow. */
  | 'no-help'
  /** On every host, the replicas wait for a processor. Only another host can help. */
  | 'hosts-busy'

/**
 * Returns the demand with the reason `deploy`. Call it while a deploy runs. The rule does not set this
 * reason itself, because the deploy may have ended since the rule's last step.
 */
export function duringDeploy<T extends Pick<Demand, 'reason'>>(demand: T): T {
  const { code } = demand.reason
  return code === 'fixed' || code === 'asleep' ? demand : { ...demand, reason: { code: 'deploy' } }
}
