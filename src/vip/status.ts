/** The shared addresses as the other modules see and move them. */
import { MusterError } from '../base/index.ts'

/**
 * How useful a balancer is for visitors, the best first.
 * - `alone`: it sees no other member of the ring.
 * - `some-pools-empty`, `all-pools-empty`: another balancer has live servers in more pools.
 * - `unresponsive`: HAProxy runs, but does not answer its agent.
 * - `drained`, `leaving`: by an operator.
 * - `down`: HAProxy does not run. Only such a balancer never holds an address.
 */
export const USEFULNESS = [
  'ready',
  'alone',
  'some-pools-empty',
  'all-pools-empty',
  'unresponsive',
  'drained',
  'leaving',
  'down',
] as const
export type Usefulness = (typeof USEFULNESS)[number]

/**
 * The part of a balancer in one address.
 * - `holder`: the address is on its interface.
 * - `taking`: it takes the address over in a planned move.
 * - `backup`: it takes over if the holder falls silent.
 * - `listening`: it takes part in VRRP without the address, until it hears the holder there.
 * - `fault`: it cannot hold the address. A problem says why.
 */
export const ROLES = ['holder', 'taking', 'backup', 'listening', 'fault'] as const
export type Role = (typeof ROLES)[number]

/**
 * Why a planned move would break the open connections.
 * - `no-nft`, `no-ss`: the program is missing.
 * - `nft-refused`: the kernel lacks NFT_SOCKET or NFT_DUP.
 * - `no-socket-destroy`: the kernel lacks INET_DIAG_DESTROY, and the balancer has held the address in the last minute.
 * - `arp-settings`: `arp_ignore=1` and `arp_announce=2` cannot be set, as in a container without `sysctls`.
 * - `bound`: HAProxy listens on the shared address itself, instead of on all addresses.
 * - `hook`: a provider or a router moves the address. Such a network may drop packets that are passed on, so none are.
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

/** One balancer's part in one address, as that balancer has last told it. */
export interface Participant {
  readonly name: string
  readonly role: Role
  readonly usefulness: Usefulness
  /** Its agent has not answered for a second. The other fields may be outdated. */
  readonly isSilent: boolean
  /** It has held the address, and may still have connections. The holder passes their packets on. */
  readonly isDraining: boolean
  /** The number of those connections. 0 unless `isDraining`. Undefined: not counted yet. */
  readonly connections: number | undefined
  /** The age of the oldest of them, ms. Undefined if HAProxy does not tell it. */
  readonly oldestMs: number | undefined
  readonly obstacle: Obstacle | undefined
}

export interface AddressStatus {
  readonly ip: string
  /** The balancers that have the address now. Normally one. Silent ones count only if nobody else has it. */
  readonly holders: readonly string[]
  /** The balancer to which the holder hands the address over now. */
  readonly movingTo: string | undefined
  /** By name. This balancer is one of them. */
  readonly balancers: readonly Participant[]
}

/** Why an address has a new holder. `failover`: the holder fell silent or gave up. `better`: the new one is more useful. */
export const MOVE_CAUSES = [
  'start',
  'failover',
  'operator',
  'drained',
  'leaving',
  'better',
  'balance',
] as const
export type MoveCause = (typeof MOVE_CAUSES)[number]

/** A change of the holder, as this balancer has seen it. */
export interface Move {
  readonly ip: string
  readonly from: string | undefined
  readonly to: string
  readonly cause: MoveCause
}

/** Something that is wrong with a shared address. Times are in ms. */
export type AddressProblem =
  /** `agoMs` 0: they hold it now. Otherwise there has been one holder again for this time, at most 10 minutes. */
  | {
      readonly code: 'vip-two-holders'
      readonly ip: string
      readonly holders: readonly string[]
      readonly agoMs: number
    }
  | { readonly code: 'vip-no-holder'; readonly ip: string }
  /** `balancer` gets no VRRP packets from `holder`. It takes over only when the ring says that the holder has failed. */
  | {
      readonly code: 'vip-vrrp-blocked'
      readonly ip: string
      readonly balancer: string
      readonly holder: string
    }
  /** A machine answers for the address, and no balancer says that it holds it. `mac` undefined: this host, by another program. */
  | { readonly code: 'vip-taken'; readonly ip: string; readonly mac: string | undefined }
  /** Somebody else has put the address on an interface of this backup, in the last 10 minutes. Muster has removed it. */
  | { readonly code: 'vip-removed'; readonly ip: string }
  /** No interface has the address in its subnet, or `failover.interface` is missing, down, or has no address of that family. */
  | { readonly code: 'vip-no-interface'; readonly ip: string; readonly interface: string | undefined }
  /** `program`: `keepalived`, or `ip` of iproute2. */
  | { readonly code: 'vip-program-missing'; readonly program: string }
  /** The agent lacks NET_ADMIN or NET_RAW. */
  | { readonly code: 'vip-no-rights' }
  /** keepalived refuses its file, keeps ending, or was frozen and has been replaced. `detail`: its words, or the supervisor's. It has no log before its first start. */
  | { readonly code: 'vip-keepalived-fails'; readonly detail: string; readonly hasLog: boolean }
  /** Another keepalived on this host has the same `virtual_router_id` in `file`. */
  | {
      readonly code: 'vip-router-id-taken'
      readonly ip: string
      readonly routerId: number
      readonly file: string
    }
  /** A planned move to or from `balancer` would break connections. Not reported for `hook`. */
  | { readonly code: 'vip-move-breaks'; readonly balancer: string; readonly obstacle: Obstacle }
  /** A member has the role of a balancer, but does not answer with the balancer key. It shares no address. */
  | { readonly code: 'vip-balancer-silent'; readonly balancer: string; readonly detail: string }

export interface MoveRequest {
  readonly ip: string
  /** Default: the most useful other balancer. */
  readonly to?: string | undefined
  /** Moves even if connections break, or if `to` is less useful than the holder. */
  readonly isForced: boolean
}

/** Why an address has not moved. `--yes` overrides only `move-breaks` and `move-to-worse`. */
export type MoveRefusal =
  | { readonly code: 'move-not-holder'; readonly ip: string; readonly holders: readonly string[] }
  | { readonly code: 'move-no-target'; readonly ip: string; readonly to: string | undefined }
  | {
      readonly code: 'move-to-worse'
      readonly ip: string
      readonly to: string
      readonly usefulness: Usefulness
    }
  | {
      readonly code: 'move-breaks'
      readonly ip: string
      readonly balancer: string
      readonly obstacle: Obstacle
    }
  | { readonly code: 'move-not-taken'; readonly ip: string; readonly to: string }

/** The address has not moved. */
export class MoveRefusedError extends MusterError {
  readonly code = 'VIP_MOVE_REFUSED'
  readonly refusal: MoveRefusal

  constructor(refusal: MoveRefusal) {
    super(`${refusal.ip} has not moved: ${refusal.code}`)
    this.refusal = refusal
  }
}

/** The shared addresses of a balancer. Without `balancer.address`, the lists are empty. */
export interface SharedAddresses {
  /** Asks nobody: the balancers tell each other all changes at once. */
  status(): readonly AddressStatus[]
  problems(): readonly AddressProblem[]
  /** Reports each new holder, also the first one that this agent sees. @returns a function that ends the reports */
  onMove(listener: (move: Move) => void): () => void
  /** Tells where an address of this holder would go, or why it would not. Changes nothing. */
  checkMove(request: MoveRequest): { readonly to: string } | MoveRefusal
  /**
   * Hands over an address that this balancer holds. Resolves when the other balancer has it. The open
   * connections stay here, and `status` counts them.
   * @throws MoveRefusedError
   */
  move(request: MoveRequest): Promise<{ readonly to: string }>
}
