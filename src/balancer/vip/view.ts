/** The input and the output of the election for one address. Times come from `Clock.nowMs`. */
import type { Other, Standing } from './report.ts'
import type { AddressSettings } from './schema.ts'
import type { Move, Obstacle } from './status.ts'

export type VrrpState = 'MASTER' | 'BACKUP' | 'FAULT'

/** The state of one address, as keepalived and the kernel report it. */
export interface AddressFacts {
  /**
   * The state of keepalived's VRRP instance for the address, if it runs. In the state MASTER, the
   * instance adds the address only if `isArmed` is true.
   */
  readonly vrrp:
    | { readonly state: VrrpState | undefined; readonly sinceMs: number; readonly isArmed: boolean }
    | undefined
  /** True if the address is on an interface besides `lo`. */
  readonly hasAddress: boolean
  /** This host's own address on the interface, as it was last seen. */
  readonly source: string | undefined
  /** True if the interface has a link, and still has the IP address `source`. */
  readonly hasSource: boolean
  /** True if no machine has answered the last ARP probe for the address. */
  readonly isUnanswered: boolean
  /** The last attempt to set up packet forwarding: to which balancer, and whether it works. */
  readonly forwarding: { readonly to: string; readonly works: boolean } | undefined
  /** The last count of this host's connections to the address. */
  readonly counted: { readonly open: number; readonly atMs: number } | undefined
  /** The start time of the oldest connection in `counted`, if HAProxy has reported it. */
  readonly oldestSinceMs: number | undefined
  readonly obstacle: Obstacle | undefined
  /** The time at which `failover.hook` has sent the visitors to this balancer. */
  readonly routedSinceMs?: number | undefined
  /** True if the hook has had the last word in a split: by its repeats, or for an operator. */
  readonly hasLastWord?: boolean
}

/** The complete input of one `Election.decide`. */
export interface ElectionView extends AddressFacts {
  readonly self: Standing
  /**
   * False if HAProxy does not answer, or lacks servers that another balancer has. See `MeasuredHealth`.
   */
  readonly canServe: boolean
  readonly others: readonly Other[]
  /** The balancers that do not answer, but say by gossip that they are active. */
  readonly gossipClaims: readonly { readonly node: string; readonly heardAtMs: number }[]
  /** True if this agent has just started, and may not have heard of all balancers. */
  readonly isStarting: boolean
  /** True if the address is no longer in the configuration. */
  readonly isRemoved: boolean
  /** True if this balancer stops, or the address is removed. */
  readonly isLeaving: boolean
  /** True if this balancer must stop soon, so it accepts any successor. */
  readonly isHurried: boolean
  /** The balancers from which this balancer's HAProxy is still receiving stick tables. */
  readonly learningFrom: readonly string[]
  readonly failover: Pick<AddressSettings['failover'], 'interval' | 'drain' | 'hook'>
}

/** The election's decision for one address: what keepalived and the kernel should do. */
export interface WantedVip {
  readonly priority: number
  /** True if keepalived may put the address on the interface. */
  readonly isArmed: boolean
  /** True if keepalived repeats its gratuitous ARP while it has the address. */
  readonly isAnnounced: boolean
  /** The IP addresses of the balancers that are keepalived's unicast peers. */
  readonly peers: readonly string[]
  /**
   * This host forwards packets of connections that it does not know. They go to this balancer,
   * which had the address before, or is handing it over now.
   */
  readonly forwardTo: Other | undefined
  readonly needsCount: boolean
  /** The change of the active balancer that this pass has found. */
  readonly move: Move | undefined
}
