/** Types for the input to placement, and for the effects that placement returns. */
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
   * - `restarting`: it crashed or couldn't start, and the supervisor is retrying.
   * - `failed`: it crashed or failed to start repeatedly.
   * - `stopping`: it is being drained or stopped.
   */
  readonly state: 'starting' | 'serving' | 'restarting' | 'failed' | 'stopping'
}

/** A service on this host that has the `scale` setting. */
export interface OwnService
  extends Pick<LocalReplicas, 'min' | 'max' | 'pool' | 'unschedulable' | 'isDrained' | 'isOutdated'> {
  readonly name: string
  /** The number of the last completed deploy, or 0 if there is none. */
  readonly deploy: number
  /** How many more replicas the host can start now. */
  readonly capacity: number
  /** The number of the deploy whose release this host has, as in `LocalReplicas`. Defaults to 0. */
  readonly took?: number
  /**
   * True while this host has a lease for a new release. Replicas must not move during that time,
   * because a move could replace a working release with an untested one.
   */
  readonly isDeploying?: boolean
  /**
   * True while a deploy is testing the service on this host. The host then keeps one replica running,
   * even if the cluster doesn't need it.
   */
  readonly keepsOne?: boolean
  /** The replica count from `muster scale`. It takes priority over `min`, `max` and the traffic. */
  readonly override: number | undefined
  /** The time limit for a replica's start. A replica that takes longer counts as failed. */
  readonly startMsMax: number
  readonly replicas: readonly Replica[]
}

/** This host's knowledge of itself and of the cluster at one moment. */
export interface PlacementInput {
  readonly self: string
  readonly services: readonly OwnService[]
  /** This host's announcement as a load balancer, or undefined if this host is not a load balancer. */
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
  /** Starts a replica. The next `PlacementInput` must include the replica, in the state `starting`. */
  | { readonly kind: 'start'; readonly service: string; readonly cause: ReplicaCause }
  /**
   * Stops a replica, after draining it if it is serving. In the next `PlacementInput`, the replica must be
   * `stopping` or absent.
   */
  | {
      readonly kind: 'stop'
      readonly service: string
      readonly replica: string
      readonly cause: ReplicaCause
    }
  /**
   * Asks nodes directly for their current local replicas. Pass each response to
   * `Placement.handleResponse`. A node that doesn't have the service responds with
   * `emptyLocalReplicas()`, which shows that it is alive.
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
