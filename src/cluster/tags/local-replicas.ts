/**
 * Types for the data that hosts and load balancers announce about replicas. `record.ts` validates the
 * data. This file has no imports.
 */

/**
 * The reasons why a host can't start more replicas of a service. `hosts-missing` means that this host
 * can't reach most of the other hosts, which suggests a network partition, and has hit the limit for
 * that case: twice its usual number of replicas.
 */
export const UNSCHEDULABLE_REASONS = [
  'full',
  'no-memory',
  'no-image',
  'starts-fail',
  'hosts-missing',
] as const
export type UnschedulableReason = (typeof UNSCHEDULABLE_REASONS)[number]

/** The replicas of one service on one host, as the host announces them in its record. */
export interface LocalReplicas {
  /** `scale.min` and `scale.max` in this host's settings. */
  readonly min: number
  readonly max: number
  /** The pool of the service. Undefined for a worker, which gets no requests. */
  readonly pool: string | undefined
  /** How many replicas the whole cluster should run, as far as this host knows. */
  readonly desired: number
  /** The number of replicas that are ready, and not draining. */
  readonly serving: number
  /** The number of replicas that are starting, and are expected to become ready. */
  readonly starting: number
  /**
   * The number of replicas that keep crashing, or start too slowly. The supervisor keeps restarting
   * them.
   */
  readonly failed: number
  /**
   * The number of serving replicas that the host plans to drain. Other hosts treat them as already gone.
   */
  readonly marked: number
  /**
   * 1 if the host can start more replicas right now, and 0 otherwise. This isn't an exact count,
   * because a count would change whenever the amount of free memory does.
   */
  readonly capacity: number
  /** The reason why `capacity` is 0. */
  readonly unschedulable: UnschedulableReason | undefined
  /** True if the host is drained or leaving. Its replicas keep serving until they are replaced. */
  readonly isDrained: boolean
  /** True if the host missed a deploy. */
  readonly isOutdated: boolean
  /**
   * The number of the last deploy that this host received. It is 0 if the service doesn't belong to an
   * application, or if the agent just started and hasn't announced the number yet.
   */
  readonly took: number
  /**
   * The number of replicas that are being drained or stopped. The scheduler sets this field for
   * `muster drain` to read.
   */
  readonly stopping: number
  /**
   * The memory that one replica uses, in MiB, or 0 if unknown. The scheduler sets this field. A host
   * that has never run a replica of the service uses other hosts' values as an estimate.
   */
  readonly megabytes: number
  /**
   * The maximum number of concurrent requests per replica, or 0 for no limit. The scheduler sets this
   * field, and the load balancers read it.
   */
  readonly concurrency: number
  /**
   * True if the host just booted or woke up, and isn't making placement decisions yet. Its `desired`
   * value may be out of date.
   */
  readonly isSettling: boolean
  /**
   * True if the host recently failed and recovered several times, or if replicas failed to start on it.
   * Such a host is the last choice for new replicas.
   */
  readonly isUnstable: boolean
  /**
   * True if this host forbids moving replicas between hosts, which it does in two cases:
   * - A deploy is in progress, and the new release hasn't passed its check yet.
   * - The host that would receive the replica keeps failing and recovering.
   */
  readonly vetoesMove: boolean
}

/**
 * Returns the `LocalReplicas` of a host that runs nothing and has no capacity, overridden by `fields`.
 */
export function emptyLocalReplicas(fields: Partial<LocalReplicas> = {}): LocalReplicas {
  return {
    min: 0,
    max: 0,
    pool: undefined,
    desired: 0,
    serving: 0,
    starting: 0,
    failed: 0,
    marked: 0,
    capacity: 0,
    unschedulable: undefined,
    isDrained: false,
    isOutdated: false,
    took: 0,
    stopping: 0,
    megabytes: 0,
    concurrency: 0,
    isSettling: false,
    isUnstable: false,
    vetoesMove: false,
    ...fields,
  }
}

/** Another member of the cluster. */
export interface Peer {
  readonly name: string
  /** The member's gossip status. A suspected member counts as alive. */
  readonly status: 'alive' | 'failed' | 'left'
  /** The member's local replicas, keyed by service name. */
  readonly locals: ReadonlyMap<string, LocalReplicas>
  /** Undefined if the member isn't a load balancer. */
  readonly balancer: BalancerAnnouncement | undefined
}

/** The data about replicas that a load balancer announces in its record. */
export interface BalancerAnnouncement {
  /** The number of replicas that each pool needs for its current traffic, keyed by pool name. */
  readonly wanted: ReadonlyMap<string, number>
  /**
   * Returns true if this load balancer considers all of a host's servers to be down. Pass `host:port`
   * to ask about a single server.
   */
  isDown(host: string): boolean
}
