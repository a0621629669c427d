/** The things that hosts and balancers announce about replicas. `scale.ts` writes them into tags. This file imports nothing. */

/**
 * The reasons why a host starts no more replicas of a service. `hosts-missing`: the host has lost most other hosts,
 * and already carries twice its usual load.
 */
export const UNSCHEDULABLE_REASONS = [
  'full',
  'no-memory',
  'no-image',
  'starts-fail',
  'hosts-missing',
] as const
export type UnschedulableReason = (typeof UNSCHEDULABLE_REASONS)[number]

/** The replicas of one service on one host, as the host announces them in its tag. */
export interface LocalReplicas {
  /** The limits in this host's settings. */
  readonly min: number
  readonly max: number
  /** Undefined for a worker. */
  readonly pool: string | undefined
  /** How many replicas the whole ring should run, as far as this host knows. */
  readonly desired: number
  /** The replicas that are ready, and not draining. */
  readonly serving: number
  /** The replicas that are starting, and are counted on. */
  readonly starting: number
  /** The replicas that crash again and again, or start too slowly. The supervisor keeps trying. */
  readonly failed: number
  /** The serving replicas that the host wants to drain. Other hosts do not count on them. */
  readonly marked: number
  /** 1 if the host can start more replicas now, else 0. The exact number would change with free memory. */
  readonly capacity: number
  /** The reason why `capacity` is 0. */
  readonly unschedulable: UnschedulableReason | undefined
  /** The host is drained, or is leaving. Its replicas serve until they are replaced. */
  readonly isDrained: boolean
  /** The host has missed a deploy. */
  readonly isOutdated: boolean
  /** The number of the deploy whose version the host has. 0: its agent has just started, and has not told it. */
  readonly took: number
  /** The replicas that are being drained or stopped. The scheduler sets it, for `muster drain`. */
  readonly stopping: number
  /** The memory of one replica in MiB, for hosts that have never run one. 0: not known. The scheduler sets it. */
  readonly megabytes: number
  /** The requests that a replica works on at once, for balancers. 0: no limit. The scheduler sets it. */
  readonly concurrency: number
  /** The host has just booted or woken up, and decides nothing yet. Its `desired` may be old. */
  readonly isSettling: boolean
  /** The host has often been away lately, or its starts have failed. It is last in line. */
  readonly isUnstable: boolean
  /** True if no replica may move: the version of a deploy is not proved, or the receiver has been seen to come and go. */
  readonly vetoesMove: boolean
}

/** Returns the local replicas of a host that runs nothing and has no capacity, with the given fields changed. */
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

/** Another member of the ring. */
export interface Peer {
  readonly name: string
  /** The member's status in gossip. A suspected member is still alive. */
  readonly status: 'alive' | 'failed' | 'left'
  /** The member's local replicas, by the name of the service. */
  readonly locals: ReadonlyMap<string, LocalReplicas>
  /** Undefined if the member is no balancer. */
  readonly balancer: BalancerAnnouncement | undefined
}

/** A balancer's announcement. */
export interface BalancerAnnouncement {
  /** The number of replicas that the traffic needs, by pool. */
  readonly wanted: ReadonlyMap<string, number>
  /** True if all servers of a host are down on this balancer. `host:port` asks about one. Can be true for a wrong name. */
  isDown(host: string): boolean
}
