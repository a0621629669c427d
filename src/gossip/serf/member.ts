import type { LTime } from './lamport.ts'
import type { Tags } from './tags.ts'

/**
 * All statuses of a member. The order is fixed, because gossip sends a status as its index in this
 * list.
 */
export const STATUSES = ['none', 'alive', 'leaving', 'left', 'failed'] as const

export type MemberStatus = (typeof STATUSES)[number]

/** A member of the Serf cluster. The object is immutable: each change creates a new object. */
export interface SerfMember {
  readonly name: string
  /** The same address as `ip`, in 4 or 16 bytes. */
  readonly addr: Uint8Array
  readonly ip: string
  readonly port: number
  readonly tags: Tags
  readonly status: MemberStatus
  /** The versions of memberlist's protocol that the member supports, and the one in use. */
  readonly protocolMin: number
  readonly protocolMax: number
  readonly protocolCur: number
  /**
   * The range of Serf protocol versions that the member supports, and the version in use. memberlist
   * calls this the delegate protocol.
   */
  readonly delegateMin: number
  readonly delegateMax: number
  readonly delegateCur: number
  /** Lamport time of the newest join or leave message about the member. */
  readonly statusLTime: LTime
  /**
   * The time at which the member failed or left, by `clock.nowMs()`. 0 if it has neither failed nor
   * left, or if the time is unknown.
   */
  readonly goneAtMs: number
  /** How often the member has failed recently. Undefined unless it has failed at least twice. */
  readonly flaps?: number | undefined
  /**
   * True if the member has recovered, but keeps the status `failed` for a while because it is flapping.
   */
  readonly isHeld?: boolean | undefined
}
