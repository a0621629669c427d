/** The input of placement, and the effects that it returns. */
import {
  type BalancerAnnouncement,
  emptyLocalReplicas,
  type Peer,
  type LocalReplicas,
} from '../../cluster/tags/local-replicas.ts'

/** A replica on this host. */
export interface Replica {
  /** The replica's name on its host, such as `web` or `web.2`. */
  readonly name: string
  /**
   * The state of the replica.
   * - `restarting`: it has crashed or could not start, and the supervisor tries again.
   * - `failed`: it has crashed or failed to start repeatedly.
   * - `stopping`: it is being drained or stopped.
   */
  readonly state: 'starting' | 'serving' | 'restarting' | 'failed' | 'stopping'
}

/** A service with `scale` on this host. */
export interface OwnService
  extends Pick<LocalReplicas, 'min' | 'max' | 'pool' | 'unschedulable' | 'isDrained' | 'isOutdated'> {
  readonly name: string
  /** The number of the last complete deploy. 0: none. */
  readonly deploy: number
  /** The number of further replicas that the host can start now. */
  readonly capacity: number
  /** The number of the deploy whose version the host has, as in `LocalReplicas`. Default 0. */
  readonly took?: number
  /**
   * True while this host has a lease for a new release. Replicas must
   * not move then, because a move could replace a good version by an unproved version.
   */
  readonly isDeploying?: boolean
  /** True while a deploy tries the service on this host. One replica then runs here, needed or not. */
  readonly keepsOne?: boolean
  /** The replica count from `muster scale`. It takes priority over `min`, `max` and the traffic. */
  readonly override: number | undefined
  /** The time limit for a replica's start. A replica that takes longer counts as failed. */
  readonly startMsMax: number
  readonly replicas: readonly Replica[]
}

/** This host's knowledge of itself and of the cluster at one moment. */
export interface World {
  readonly self: string
  readonly services: readonly OwnService[]
  /** This host's own announcement as a balancer. Undefined if this host is not a balancer. */
  readonly balancer: BalancerAnnouncement | undefined
  readonly peers: readonly Peer[]
  /**
   * True if this host should wait for other members before it decides. False if it has no join list and
   * has never known a member.
   */
  readonly expectsPeers: boolean
}

/** The reason why a replica starts or stops. */
export type ReplicaCause =
  | { readonly code: 'too-few' | 'too-many'; readonly desired: number }
  | { readonly code: 'host-lost' | 'host-drained' | 'host-outdated'; readonly host: string }
  | { readonly code: 'rebalance' | 'starts-fail' | 'not-needed' | 'deploy' }

export type PlacementEffect =
  /** Starts a replica. The next `World` must have it, in the state `starting`. */
  | { readonly kind: 'start'; readonly service: string; readonly cause: ReplicaCause }
  /**
   * Stops a replica, and drains it first if it serves. In the next `World` it must be `stopping`, or
   * gone.
   */
  | {
      readonly kind: 'stop'
      readonly service: string
      readonly replica: string
      readonly cause: ReplicaCause
    }
  /**
   * Asks nodes directly for their current local replicas. Each response goes to `Placement.answered`.
   * A node without the service answers with `emptyLocalReplicas()`, which shows that it lives.
   */
  | {
      readonly kind: 'ask'
      readonly id: number
      readonly service: string
      readonly hosts: readonly string[]
    }

const LOCAL_REPLICAS_KEYS = Object.keys(emptyLocalReplicas()) as (keyof LocalReplicas)[]

export function isSameLocalReplicas(a: LocalReplicas, b: LocalReplicas | undefined): boolean {
  return a === b || LOCAL_REPLICAS_KEYS.every(key => a[key] === b?.[key])
}
