/** The number of replicas that the traffic of a pool needs, with its reason. */
export interface Demand {
  readonly pool: string
  /** Undefined if a command runs the replicas (`balancer.pools.NAME.scale`). */
  readonly service?: string | undefined
  readonly min: number
  readonly max: number
  /** The number that this balancer asks for, from `min` to `max`. `muster scale` does not change it. */
  readonly wanted: number
  /** The replicas that the traffic needs now, with 10 % to spare. Not rounded, and not limited. */
  readonly need: number
  /** The replicas that serve. */
  readonly ready: number
  /** The mean of 5 s, on all balancers together. */
  readonly requestsPerSecond: number
  readonly reason: DemandReason
  /** The alerts about this pool's scaling. The list is empty if all is well. */
  readonly alerts: readonly DemandAlert[]
}

/** The reason for the value of `wanted`. */
export type DemandReason =
  /** `wanted` is `need`, rounded up. Or it is one more, while `need` is less than 5 % below a whole number. */
  | { readonly code: 'traffic' }
  /** `min` and `max` are equal. */
  | { readonly code: 'fixed' }
  /** The traffic needs fewer than `min`, or more than `max`. */
  | { readonly code: 'min' | 'max' }
  /** More were needed `agoMs` ago. If that does not happen again, the number falls in `fallsInMs`. */
  | { readonly code: 'earlier-peak'; readonly agoMs: number; readonly fallsInMs: number }
  /** The number does not fall while most requests fail, or while a deploy runs. */
  | { readonly code: 'failing' | 'deploy' }
  /** More replicas have not answered more requests, so the number rises no further. */
  | { readonly code: 'no-help' }
  /** `min` is 0, and nobody has come. The next request starts a replica. */
  | { readonly code: 'asleep' }
  /** A request has just ended that sleep. */
  | { readonly code: 'woken' }

/** An alert that more replicas are needed, but cannot help or start. Requests *wait* in HAProxy's queue, or inside the servers. A wait counts after 10 s. */
export type DemandAlert =
  /** Requests wait, and `max` replicas serve. */
  | 'at-max'
  /** Requests wait while the processors idle, and there is no `concurrency`. So the number does not rise. */
  | 'needs-concurrency'
  /** The replicas are full, and more of them have not helped. Something behind them may be slow. */
  | 'no-help'
  /** On every host, the replicas wait for a processor. Only another host can help. */
  | 'hosts-busy'

/** Sets the reason `deploy` while a deploy runs. The rule's last result cannot know that, because the deploy may have ended since. */
export function duringDeploy<T extends Pick<Demand, 'reason'>>(demand: T): T {
  const { code } = demand.reason
  return code === 'fixed' || code === 'asleep' ? demand : { ...demand, reason: { code: 'deploy' } }
}
