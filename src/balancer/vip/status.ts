/** The types that other modules use to read the status of virtual IPs and to move them. */
import { MusterError } from '../../base/tools/index.ts'
import type { Health } from './health.ts'

/**
 * A load balancer's role for one virtual IP.
 * - `active`: the virtual IP is assigned to its interface.
 * - `taking`: it is taking over the virtual IP in a planned move.
 * - `standby`: it takes over if the active load balancer stops responding.
 * - `listening`: it takes part in VRRP without the virtual IP, until it receives VRRP packets from the
 *   active load balancer.
 * - `fault`: it cannot hold the virtual IP. An `AddressProblem` gives the reason.
 */
export const ROLES = ['active', 'taking', 'standby', 'listening', 'fault'] as const
export type VipRole = (typeof ROLES)[number]

/**
 * The reasons why a planned move would break open connections.
 * - `no-nft`, `no-ss`: the program is missing.
 * - `nft-refused`: the kernel lacks NFT_SOCKET or NFT_DUP.
 * - `no-socket-destroy`: the kernel lacks INET_DIAG_DESTROY, and the load balancer was active in the
 *   last minute.
 * - `arp-settings`: `arp_ignore=1` and `arp_announce=2` cannot be set, as in a container without
 *   `sysctls`.
 * - `bound`: HAProxy listens on the virtual IP itself, instead of on all addresses.
 * - `hook`: a hosting provider or a router moves the address. Such a network may drop forwarded
 *   packets, so Muster doesn't forward any.
 */
export const OBSTACLES = [
  'no-nft',
  'no-ss',
  'nft-refused',
  'no-socket-destroy',
  'arp-settings',
  'bound',
  'hook',
] as const
export type HandoverBlocker = (typeof OBSTACLES)[number]

/** One load balancer's state for one virtual IP, taken from that load balancer's last report. */
export interface VipParticipant {
  readonly name: string
  readonly role: VipRole
  readonly health: Health
  /**
   * True if the load balancer's agent hasn't responded for a second, in which case the other fields may
   * be outdated.
   */
  readonly isSilent: boolean
  /**
   * True if the load balancer was previously active and may still have open connections. The active
   * load balancer forwards the packets of those connections to it.
   */
  readonly isDraining: boolean
  /**
   * The number of connections that are still draining. It is 0 unless `isDraining`, and undefined before
   * the first count.
   */
  readonly connections: number | undefined
  /** The age of the oldest open connection, if HAProxy reports it. */
  readonly oldestMs: number | undefined
  readonly obstacle: HandoverBlocker | undefined
}

export interface AddressStatus {
  readonly ip: string
  /**
   * The load balancers that currently hold the virtual IP, normally exactly one. A load balancer that
   * sends no reports is listed only if no other one holds the virtual IP.
   */
  readonly active: readonly string[]
  /** The load balancer to which the virtual IP is currently being moved. */
  readonly movingTo: string | undefined
  /** All load balancers that share the virtual IP, including this one, sorted by name. */
  readonly balancers: readonly VipParticipant[]
}

/**
 * The causes of a move. `failover` means that the active load balancer stopped responding or released
 * the virtual IP. `unhealthy` means that it could not serve traffic.
 */
export const MOVE_CAUSES = ['start', 'failover', 'operator', 'drained', 'leaving', 'unhealthy'] as const
export type MoveCause = (typeof MOVE_CAUSES)[number]

/** A change of the active load balancer, as this load balancer observed it. */
export interface Move {
  readonly ip: string
  readonly from: string | undefined
  readonly to: string
  readonly cause: MoveCause
}

/**
 * Describes traffic that has moved to this load balancer from another one. If `failover.hook` moved the
 * traffic, the hosting or DNS provider has already confirmed the change.
 */
export interface TrafficTakeover extends Omit<Move, 'cause'> {
  readonly cause: MoveCause | undefined
  /** The domains that moved if failover uses DNS, and otherwise the virtual IP. */
  readonly names: readonly string[]
  /** The domains that depend on a host on the other side of a network partition. */
  readonly lacking?: readonly string[]
  /**
   * True if the other side of the partition can serve more domains, and so will take the virtual IP
   * back if it is still running.
   */
  readonly mayReturn?: boolean
}

export type HookAlert =
  /**
   * The hook is failing, and `detail` describes how its last call failed. `isMoving` is true if the
   * traffic still goes to another load balancer.
   */
  | {
      readonly code: 'failover-hook-fails'
      readonly ip: string
      readonly isActive: boolean
      readonly isMoving: boolean
      readonly detail: string
    }
  /**
   * This load balancer isn't taking over `names`, although they point to a load balancer that may be
   * dead.
   */
  | {
      readonly code: 'failover-withheld'
      readonly names: readonly string[]
      readonly isUnreachable: boolean
    }

/** A problem with a virtual IP. */
export type AddressProblem =
  /**
   * Several load balancers are active, or were active at once within the last 10 minutes. `agoMs` is
   * the time since the conflict ended, or 0 while it lasts.
   */
  | {
      readonly code: 'vip-two-active'
      readonly ip: string
      readonly active: readonly string[]
      readonly agoMs: number
    }
  | { readonly code: 'vip-none-active'; readonly ip: string }
  /**
   * `balancer` receives no VRRP packets from `active`, so it only takes over once the cluster marks
   * `active` as failed.
   */
  | {
      readonly code: 'vip-vrrp-blocked'
      readonly ip: string
      readonly balancer: string
      readonly active: string
    }
  /**
   * Something other than a load balancer is already using the virtual IP. `mac` identifies the machine
   * that responds to ARP requests for it, and is undefined if another program added the address on this
   * host.
   */
  | { readonly code: 'vip-taken'; readonly ip: string; readonly mac: string | undefined }
  /**
   * Within the last 10 minutes, something other than Muster added the virtual IP to an interface of
   * this standby, and Muster removed it.
   */
  | { readonly code: 'vip-removed'; readonly ip: string }
  /**
   * Muster cannot find an interface for the virtual IP. Either the virtual IP isn't in the subnet of
   * any interface, or `failover.interface` is missing, is down, or has no address of the same IP
   * version.
   */
  | { readonly code: 'vip-no-interface'; readonly ip: string; readonly interface: string | undefined }
  /** A required program is not installed. `program` is `keepalived`, or `ip` from iproute2. */
  | { readonly code: 'vip-program-missing'; readonly program: string }
  /** The agent lacks the capability NET_ADMIN or NET_RAW. */
  | { readonly code: 'vip-no-rights' }
  /**
   * keepalived rejected its configuration, keeps exiting, or was frozen and had to be restarted.
   * `detail` is the message from keepalived or the supervisor. `hasLog` is false until keepalived has
   * been started for the first time.
   */
  | { readonly code: 'vip-keepalived-fails'; readonly detail: string; readonly hasLog: boolean }
  /**
   * Another keepalived on this host uses the same `virtual_router_id`. `file` is its configuration
   * file.
   */
  | {
      readonly code: 'vip-router-id-taken'
      readonly ip: string
      readonly routerId: number
      readonly file: string
    }
  /**
   * A switchover to or from `balancer` would break connections, and `obstacle` says why. This problem
   * isn't reported if the obstacle is `hook`, because the operator chose to use a hook.
   */
  | { readonly code: 'vip-move-breaks'; readonly balancer: string; readonly obstacle: HandoverBlocker }
  /**
   * Another load balancer cannot connect to these ports at this load balancer's own address (`source`).
   */
  | {
      readonly code: 'vip-port-closed'
      readonly source: string | undefined
      readonly ports: readonly number[]
    }
  /**
   * A member announces itself as a load balancer, but doesn't respond to requests that use the balancer
   * key, so it shares no virtual IP with this one.
   */
  | { readonly code: 'vip-balancer-silent'; readonly balancer: string; readonly detail: string }

export interface MoveRequest {
  readonly ip: string
  /** The load balancer to move the virtual IP to. Defaults to the healthiest other load balancer. */
  readonly to?: string | undefined
  /**
   * If true, the virtual IP moves even if that breaks connections, or if `to` is less healthy than the
   * active load balancer.
   */
  readonly isForced: boolean
}

export interface MoveTarget {
  readonly to: string
  /** The previously active load balancer, if the move must wait for its connections to close. */
  readonly waitsFor?: string | undefined
  /**
   * The domains that won't be moved, because this load balancer can't serve them. Only set if this load
   * balancer is the target of the move and uses a hook.
   */
  readonly left?: readonly string[]
}

/**
 * The reason why a virtual IP was not moved. With `--yes`, the virtual IP moves despite `move-breaks`
 * and `move-to-worse`, and doesn't wait for the previous move (`move-running`).
 */
export type MoveRefusal =
  | { readonly code: 'move-not-active'; readonly ip: string; readonly active: readonly string[] }
  | { readonly code: 'move-no-target'; readonly ip: string; readonly to: string | undefined }
  | {
      readonly code: 'move-to-worse'
      readonly ip: string
      readonly to: string
      readonly health: Health
    }
  | {
      readonly code: 'move-breaks'
      readonly ip: string
      readonly balancer: string
      readonly obstacle: HandoverBlocker
    }
  /** The previous move, from `from` to `to`, hasn't finished yet. */
  | { readonly code: 'move-running'; readonly ip: string; readonly from: string; readonly to: string }
  | { readonly code: 'move-not-taken'; readonly ip: string; readonly to: string }
  /** The hook failed, or is still running. `detail` is undefined if it is still running. */
  | { readonly code: 'move-hook-fails'; readonly ip: string; readonly detail: string | undefined }

/** Thrown when a virtual IP was not moved. `refusal` gives the reason. */
export class MoveRefusedError extends MusterError {
  readonly code = 'VIP_MOVE_REFUSED'
  readonly refusal: MoveRefusal

  constructor(refusal: MoveRefusal) {
    super(`${refusal.ip} was not moved: ${refusal.code}`)
    this.refusal = refusal
  }
}

/**
 * The virtual IPs of a load balancer. The lists are empty unless `balancer.address` or `failover.hook`
 * is set.
 */
export interface SharedAddresses {
  /**
   * Returns the status of each virtual IP from memory. No request is needed, because the load balancers
   * report every change to each other immediately.
   */
  status(): readonly AddressStatus[]
  problems(): readonly AddressProblem[]
  /**
   * Calls the listener whenever a different load balancer becomes active, including the first one after
   * a boot.
   * @returns a function that removes the listener
   */
  onMove(listener: (move: Move) => void): () => void
  /**
   * Calls the listener whenever traffic has moved to this load balancer from another one.
   * @returns a function that removes the listener
   */
  onTrafficTakeover(listener: (arrival: TrafficTakeover) => void): () => void
  /**
   * Returns the load balancer to which `move` would move the virtual IP, or the reason why it would
   * refuse. Changes nothing.
   */
  checkMove(request: MoveRequest): MoveTarget | MoveRefusal
  /**
   * Moves a virtual IP that this load balancer holds, and resolves once the target holds it. Open
   * connections stay on this host, and `status` counts them. If `to` is this load balancer, runs the
   * failover hook instead.
   * @throws MoveRefusedError if the virtual IP was not moved
   */
  move(request: MoveRequest): Promise<MoveTarget>
}
