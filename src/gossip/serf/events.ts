import type { LTime } from './lamport.ts'
import type { SerfMember } from './member.ts'

/** The kinds of member events, as Serf names them for handlers, streams and filters. */
export const MEMBER_EVENT_KINDS = [
  'member-join',
  'member-leave',
  'member-failed',
  'member-update',
  'member-reap',
] as const

export type MemberEventKind = (typeof MEMBER_EVENT_KINDS)[number]

/**
 * An event about one member. A coalesced event can list several members that have changed in the same
 * way.
 */
export interface MemberEvent {
  readonly kind: MemberEventKind
  readonly members: readonly SerfMember[]
}

export interface UserEvent {
  readonly kind: 'user'
  readonly name: string
  readonly payload: Uint8Array
  readonly ltime: LTime
  /** True if receivers may deliver only the newest of several events with this name. */
  readonly coalesce: boolean
}

export interface QueryEvent {
  readonly kind: 'query'
  readonly name: string
  readonly payload: Uint8Array
  readonly ltime: LTime
  readonly id: number
  /** The name of the node that has sent the query. Empty if unknown. */
  readonly sourceNode: string
  /** The time, by `clock.nowMs()`, at which the sender stops accepting responses. */
  readonly deadlineMs: number
  /**
   * Sends this node's response to the query. A node can respond once, before the deadline.
   * @throws ResponseRefusedError; MessageTooLargeError, after which a smaller response is
   * accepted
   */
  respond(payload: Uint8Array): Promise<void>
}

/** The members have voted that another node keeps our name. This agent is silent while that node answers. */
export interface ConflictLostEvent {
  readonly kind: 'conflict-lost'
  readonly name: string
  readonly responses: number
  /** The number of responses that voted for this node. */
  readonly matching: number
}

export type SerfEvent = MemberEvent | UserEvent | QueryEvent | ConflictLostEvent
