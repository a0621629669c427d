import type { Address } from '../../../base/tools/index.ts'
import type { Keyring, Profile } from '../../memberlist/index.ts'
import type { Tags } from '../tags.ts'

const DAY_MS = 24 * 3_600_000

/** The settings that a caller can leave out, with Serf's default values. */
export const SERF_DEFAULTS = {
  /**
   * The version of Serf's protocol that this node announces: 4 or 5. It has no other effect.
   */
  protocol: 5,
  /** Whether a node that left the cluster rejoins the peers in its snapshot file after a restart. */
  rejoinAfterLeave: false,
  /** Time between two attempts to join a failed member. */
  reconnectIntervalMs: 30_000,
  /** How long a failed member stays in the member list. */
  reconnectTimeoutMs: DAY_MS,
  /** How long a member that has left stays in the member list. */
  tombstoneTimeoutMs: DAY_MS,
  /** The timeout for gossiping a leave message or new tags. */
  broadcastTimeoutMs: 5_000,
  /** How long `leave` waits before it resolves, so that the leave message can spread. */
  leavePropagateDelayMs: 1_000,
  userEventBytesMax: 512,
  queryBytesMax: 1024,
  queryResponseBytesMax: 1024,
  /** If two nodes have the same name, the members vote, and the loser stops gossiping. */
  resolveConflicts: true,
}

export interface SerfConfig extends Partial<typeof SERF_DEFAULTS> {
  readonly name: string
  /** The address on which gossip listens. Port 0 picks any free port. */
  readonly bind: Address
  readonly advertise?: Address | undefined
  readonly profile: Profile
  /** This node's tags, which must not exceed 512 bytes when encoded. */
  readonly tags: Tags
  readonly keyring?: Keyring | undefined
  /** The keyring file, which is written when a key query changes the keyring. */
  readonly keyringPath?: string | undefined
  readonly compress?: boolean | undefined
  /**
   * The path of Serf's snapshot file, which preserves the known peers and the Lamport times across
   * restarts.
   */
  readonly snapshotPath?: string | undefined
  /**
   * If true, the Lamport times and members are erased from Serf's snapshot file on startup. The members
   * are read before they are erased, so the node still tries to join them during this run.
   */
  readonly resetsSnapshot?: boolean
}

export type CompleteSerfConfig = SerfConfig & typeof SERF_DEFAULTS
