/** The input and output of the election for one virtual IP. All times come from `Clock.nowMs`. */
import type { OtherBalancer, BalancerState } from './report.ts'
import type { AddressSettings } from './schema.ts'
import type { Move, HandoverBlocker } from './status.ts'

export type VrrpState = 'MASTER' | 'BACKUP' | 'FAULT'

/** The state of one virtual IP, as keepalived and the kernel report it. */
export interface AddressFacts {
  /**
   * The state of keepalived's VRRP instance for the virtual IP, or undefined if no instance is running.
   * In the MASTER state, the instance only assigns the virtual IP if `isArmed` is true.
   */
  readonly vrrp:
    | { readonly state: VrrpState | undefined; readonly sinceMs: number; readonly isArmed: boolean }
    | undefined
  /** True if the virtual IP is assigned to an interface other than `lo`. */
  readonly hasAddress: boolean
  /** This host's own IP address on the virtual IP's interface, as last observed. */
  readonly source: string | undefined
  /** True if the interface has a link, and still has the IP address `source`. */
  readonly hasSource: boolean
  /** True if no machine responded to the last ARP probe for the virtual IP. */
  readonly isUnanswered: boolean
  /**
   * The result of the last attempt to set up packet forwarding: the load balancer that packets go to,
   * and whether forwarding works.
   */
  readonly forwarding: { readonly to: string; readonly works: boolean } | undefined
  /** The most recent count of the connections to the virtual IP that are open on this host. */
  readonly counted: { readonly open: number; readonly atMs: number } | undefined
  /** The start time of the oldest connection in `counted`, if HAProxy has reported it. */
  readonly oldestSinceMs: number | undefined
  readonly obstacle: HandoverBlocker | undefined
  /** The time at which `failover.hook` directed the traffic to this load balancer. */
  readonly routedSinceMs?: number | undefined
  /**
   * During a network partition, the load balancers on both sides may call `failover.hook`, and the last
   * call decides where the traffic goes. True if this load balancer wins, either because it keeps
   * repeating its call or because an operator moved the address here.
   */
  readonly hasLastWord?: boolean
}

/** The complete input of one call to `Election.decide`. */
export interface ElectionView extends AddressFacts {
  readonly self: BalancerState
  /**
   * False if HAProxy isn't responding, or if another load balancer has live servers in more pools. See
   * `MeasuredHealth`.
   */
  readonly canServe: boolean
  readonly others: readonly OtherBalancer[]
  /** The load balancers that send no reports, but claim through gossip that they are active. */
  readonly gossipClaims: readonly { readonly node: string; readonly heardAtMs: number }[]
  /**
   * True if this agent has just started, and may not have received a report from every load balancer
   * yet.
   */
  readonly isStarting: boolean
  /** True if the virtual IP was removed from the configuration. */
  readonly isRemoved: boolean
  /**
   * True if this load balancer is stopping, or if the virtual IP was removed from the configuration.
   */
  readonly isLeaving: boolean
  /** True if this load balancer must stop soon, and therefore accepts any successor. */
  readonly isHurried: boolean
  /** The load balancers from which this host's HAProxy is still receiving stick tables. */
  readonly learningFrom: readonly string[]
  readonly failover: Pick<AddressSettings['failover'], 'interval' | 'drain' | 'hook'>
}

/** The election's decision for one virtual IP, which says what keepalived and the kernel should do. */
export interface WantedVip {
  readonly priority: number
  /** True if keepalived may assign the virtual IP to the interface. */
  readonly isArmed: boolean
  /** True if keepalived should send periodic gratuitous ARP while it holds the virtual IP. */
  readonly isAnnounced: boolean
  /** The IP addresses of the load balancers that keepalived should use as its unicast peers. */
  readonly peers: readonly string[]
  /**
   * Where to forward packets that belong to none of this host's connections. This is the load balancer
   * that held the virtual IP before, or that is now transferring the virtual IP to this host.
   */
  readonly forwardTo: OtherBalancer | undefined
  readonly needsCount: boolean
  /** Set if this pass detected that a different load balancer is now active. */
  readonly move: Move | undefined
}
