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
  /** Whether a node that left the cluster joins the peers of its snapshot after a restart. */
  rejoinAfterLeave: false,
  /** Time between two attempts to join a failed member. */
  reconnectIntervalMs: 30_000,
  /** A failed member is removed after this time. */
  reconnectTimeoutMs: DAY_MS,
  /** A member that left is removed after this time. */
  tombstoneTimeoutMs: DAY_MS,
  /** Time limit for gossiping a leave or new tags. */
  broadcastTimeoutMs: 5_000,
  /** `leave` waits for this time before it resolves, so that the leave can spread. */
  leavePropagateDelayMs: 1_000,
  userEventBytesMax: 512,
  queryBytesMax: 1024,
  queryResponseBytesMax: 1024,
  /** If two nodes have the same name, the members vote, and the loser stops gossiping. */
  resolveConflicts: true,
}

export interface SerfConfig extends Partial<typeof SERF_DEFAULTS> {
  readonly name: string
  /** The address on which gossip listens. Port 0 takes any free port. */
  readonly bind: Address
  readonly advertise?: Address | undefined
  readonly profile: Profile
  /** At most 512 bytes when encoded. */
  readonly tags: Tags
  readonly keyring?: Keyring | undefined
  /** The keyring file, which is written when a key query changes the keyring. */
  readonly keyringPath?: string | undefined
  readonly compress?: boolean | undefined
  /** Serf's snapshot file. It keeps the peers and the Lamport times for a restart. */
  readonly snapshotPath?: string | undefined
  /** True discards the snapshot's clocks and members. This start still tries to join these members. */
  readonly resetsSnapshot?: boolean
}

export type CompleteSerfConfig = SerfConfig & typeof SERF_DEFAULTS
