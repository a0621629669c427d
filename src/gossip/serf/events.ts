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
 * An event about one or more members. Only coalesced events list several members, which all changed in
 * the same way.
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
  /** The name of the node that sent the query, or an empty string if it is unknown. */
  readonly sourceNode: string
  /** The time, by `clock.nowMs()`, at which the sender stops accepting responses. */
  readonly deadlineMs: number
  /**
   * Sends this node's response to the query. A node can only respond once, and only before the
   * deadline.
   * @throws ResponseRefusedError if this node already responded or the deadline has passed
   * @throws MessageTooLargeError if the payload is too large, in which case the caller can try a
   *   smaller one
   */
  respond(payload: Uint8Array): Promise<void>
}

/**
 * This node lost a name conflict: the members voted for another node with the same name. This node
 * stops gossiping for as long as the other node responds.
 */
export interface ConflictLostEvent {
  readonly kind: 'conflict-lost'
  readonly name: string
  readonly responses: number
  /** The number of responses that voted for this node. */
  readonly matching: number
}

export type SerfEvent = MemberEvent | UserEvent | QueryEvent | ConflictLostEvent
