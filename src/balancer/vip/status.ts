/** The types with which other modules read the status of shared addresses, and move them. */
import { MusterError } from '../../base/tools/index.ts'
import type { Health } from './health.ts'

/**
 * The role of a balancer for one shared address.
 * - `active`: the address is on its interface.
 * - `taking`: it takes the address over in a planned move.
 * - `backup`: it takes over if the active balancer falls silent.
 * - `listening`: it takes part in VRRP without the address, until it hears the active balancer there.
 * - `fault`: it cannot hold the address. A problem says why.
 */
export const ROLES = ['active', 'taking', 'standby', 'listening', 'fault'] as const
export type VipRole = (typeof ROLES)[number]

/**
 * The reasons why a planned move would break the open connections.
 * - `no-nft`, `no-ss`: the program is missing.
 * - `nft-refused`: the kernel lacks NFT_SOCKET or NFT_DUP.
 * - `no-socket-destroy`: the kernel lacks INET_DIAG_DESTROY, and the balancer was active in the last minute.
 * - `arp-settings`: `arp_ignore=1` and `arp_announce=2` cannot be set, as in a container without `sysctls`.
 * - `bound`: HAProxy listens on the shared address itself, instead of on all addresses.
 * - `hook`: a provider or a router moves the address. Such a network may drop forwarded packets, so Muster forwards none.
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
export type Obstacle = (typeof OBSTACLES)[number]

/** One balancer's state for one shared address, from that balancer's last report. */
export interface Participant {
  readonly name: string
  readonly role: VipRole
  readonly health: Health
  /** True if its agent has not answered for a second. The other fields may be outdated. */
  readonly isSilent: boolean
  /** True if the balancer was active, and may still have connections. The active one forwards their packets. */
  readonly isDraining: boolean
  /**
   * The number of connections that are still draining. It is 0 unless `isDraining`, and undefined before
   * the first count.
   */
  readonly connections: number | undefined
  /** The age of the oldest connection, ms, if HAProxy tells it. */
  readonly oldestMs: number | undefined
  readonly obstacle: Obstacle | undefined
}

export interface AddressStatus {
  readonly ip: string
  /**
   * The balancers that hold the address now, normally exactly one. A silent balancer is listed only if
   * no other balancer holds the address.
   */
  readonly active: readonly string[]
  /** The balancer to which the active one hands the address over now. */
  readonly movingTo: string | undefined
  /** All balancers that share the address, also this one, sorted by name. */
  readonly balancers: readonly Participant[]
}

/** The causes of a move. `failover`: the active balancer fell silent or gave up. `unhealthy`: it could not serve. */
export const MOVE_CAUSES = ['start', 'failover', 'operator', 'drained', 'leaving', 'unhealthy'] as const
export type MoveCause = (typeof MOVE_CAUSES)[number]

/** A change of the active balancer, as this balancer has seen it. */
export interface Move {
  readonly ip: string
  readonly from: string | undefined
  readonly to: string
  readonly cause: MoveCause
}

/** Visitors have come to this balancer from another one. With a hook, the provider has confirmed that. */
export interface Arrival extends Omit<Move, 'cause'> {
  readonly cause: MoveCause | undefined
  /** The names in DNS, or else the address. */
  readonly names: readonly string[]
  /** The names that need a host on the other side of a split. */
  readonly lacking?: readonly string[]
  /** True if that side can serve more, and so takes the address back if it still runs. */
  readonly mayReturn?: boolean
}

export type HookAlert =
  /** `detail` says how the last call has ended. `isMoving`: the visitors still go to another balancer. */
  | {
      readonly code: 'failover-hook-fails'
      readonly ip: string
      readonly isActive: boolean
      readonly isMoving: boolean
      readonly detail: string
    }
  /** These names stay with a balancer that may be dead. */
  | {
      readonly code: 'failover-withheld'
      readonly names: readonly string[]
      readonly isUnreachable: boolean
    }

/** Something that is wrong with a shared address. Times are in ms. */
export type AddressProblem =
  /**
   * Several balancers are active, or were active in the last 10 minutes. `agoMs` is the time since the
   * conflict ended, or 0 while it lasts.
   */
  | {
      readonly code: 'vip-two-active'
      readonly ip: string
      readonly active: readonly string[]
      readonly agoMs: number
    }
  | { readonly code: 'vip-none-active'; readonly ip: string }
  /** `balancer` gets no VRRP packets from `active`. It takes over only when the cluster says that `active` has failed. */
  | {
      readonly code: 'vip-vrrp-blocked'
      readonly ip: string
      readonly balancer: string
      readonly active: string
    }
  /**
   * The address is already in use, but not by a balancer. `mac` is the machine that answers ARP for the
   * address. It is undefined if another program has added the address on this host.
   */
  | { readonly code: 'vip-taken'; readonly ip: string; readonly mac: string | undefined }
  /** Somebody else has put the address on an interface of this backup, in the last 10 minutes. Muster has removed it. */
  | { readonly code: 'vip-removed'; readonly ip: string }
  /**
   * Muster finds no interface for the address. Either the address is in no interface's subnet, or
   * `failover.interface` is unusable: it is missing, is down, or has no address of the same IP version.
   */
  | { readonly code: 'vip-no-interface'; readonly ip: string; readonly interface: string | undefined }
  /** A required program is not installed. `program` is `keepalived`, or `ip` from iproute2. */
  | { readonly code: 'vip-program-missing'; readonly program: string }
  /** The agent lacks NET_ADMIN or NET_RAW. */
  | { readonly code: 'vip-no-rights' }
  /**
   * keepalived rejects its configuration, keeps exiting, or was frozen and has been restarted. `detail`
   * is the message of keepalived or of the supervisor. `hasLog` is false before keepalived's first
   * start.
   */
  | { readonly code: 'vip-keepalived-fails'; readonly detail: string; readonly hasLog: boolean }
  /** Another keepalived on this host has the same `virtual_router_id` in `file`. */
  | {
      readonly code: 'vip-router-id-taken'
      readonly ip: string
      readonly routerId: number
      readonly file: string
    }
  /**
   * A planned move to or from `balancer` would break connections. The obstacle `hook` is not reported,
   * because the operator has chosen it.
   */
  | { readonly code: 'vip-move-breaks'; readonly balancer: string; readonly obstacle: Obstacle }
  /** Another balancer cannot connect to these ports at this balancer's own address. */
  | {
      readonly code: 'vip-port-closed'
      readonly source: string | undefined
      readonly ports: readonly number[]
    }
  /** A member has the role of a balancer, but does not answer with the balancer key. It shares no address. */
  | { readonly code: 'vip-balancer-silent'; readonly balancer: string; readonly detail: string }

export interface MoveRequest {
  readonly ip: string
  /** The successor. Default: the healthiest other balancer. */
  readonly to?: string | undefined
  /**
   * If true, the address moves even if connections break, or if `to` is less healthy than the active
   * balancer.
   */
  readonly isForced: boolean
}

export interface MoveTarget {
  readonly to: string
  /** The former active balancer, if the move must wait for the end of its connections. */
  readonly waitsFor?: string | undefined
  /** Only if this balancer is the target, and has a hook: the names that it does not take. */
  readonly left?: readonly string[]
}

/**
 * The reason why an address has not moved. With `--yes`, the address moves despite `move-breaks` and
 * `move-to-worse`, and does not wait for the previous move (`move-running`).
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
      readonly obstacle: Obstacle
    }
  /** The move from `from` to `to` has not ended. */
  | { readonly code: 'move-running'; readonly ip: string; readonly from: string; readonly to: string }
  | { readonly code: 'move-not-taken'; readonly ip: string; readonly to: string }
  /** `detail` is undefined if the hook has not ended yet. */
  | { readonly code: 'move-hook-fails'; readonly ip: string; readonly detail: string | undefined }

/** The address has not moved. */
export class MoveRefusedError extends MusterError {
  readonly code = 'VIP_MOVE_REFUSED'
  readonly refusal: MoveRefusal

  constructor(refusal: MoveRefusal) {
    super(`${refusal.ip} was not moved: ${refusal.code}`)
    this.refusal = refusal
  }
}

/** The shared addresses of a balancer. Without `balancer.address`, the lists are empty. */
export interface SharedAddresses {
  /**
   * Returns the status of each address from memory. No request is needed, because the balancers report
   * each change to each other at once.
   */
  status(): readonly AddressStatus[]
  problems(): readonly AddressProblem[]
  /**
   * Calls the listener for each new active balancer, including the first one after a boot.
   * @returns a function that removes the listener
   */
  onMove(listener: (move: Move) => void): () => void
  /** @returns a function that removes the listener */
  onArrival(listener: (arrival: Arrival) => void): () => void
  /**
   * Returns the balancer to which `move` would hand the address, or the reason why it would refuse.
   * Changes nothing.
   */
  checkMove(request: MoveRequest): MoveTarget | MoveRefusal
  /**
   * Hands over an address that this balancer holds. Resolves when the other balancer has it. The open
   * connections stay here, and `status` counts them. If `to` is this balancer, it runs its hook.
   * @throws MoveRefusedError
   */
  move(request: MoveRequest): Promise<MoveTarget>
}
