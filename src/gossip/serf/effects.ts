import type { Address, LogFields } from '../../base/tools/index.ts'
import type { ConflictLostEvent, MemberEvent, UserEvent } from './events.ts'
import type { LTime } from './lamport.ts'
import type { SerfMember } from './member.ts'
import type { QueryMessage } from './messages.ts'

/** A received query whose filters match this node. */
export interface ReceivedQuery {
  readonly message: QueryMessage
  readonly deadlineMs: number
  hasResponded: boolean
}

export interface ReceivedResponse {
  readonly kind: 'ack' | 'response'
  readonly from: string
  readonly payload: Uint8Array
}

/** An action that the core wants its driver to perform. */
export type SerfEffect =
  | { readonly kind: 'event'; readonly event: MemberEvent | UserEvent | ConflictLostEvent }
  /** Deliver the query to the code that listens for Serf's events. */
  | { readonly kind: 'query'; readonly query: ReceivedQuery }
  /** Apply the key query to the keyring, write the keyring file, and then respond. */
  | { readonly kind: 'key-query'; readonly query: ReceivedQuery }
  /** Write the Lamport time of a query to Serf's snapshot file. */
  | { readonly kind: 'save-query-time'; readonly ltime: LTime }
  | { readonly kind: 'send'; readonly to: Address; readonly node: string; readonly body: Uint8Array }
  /** Send the message directly to each of these members, until they acknowledge it. */
  | { readonly kind: 'send-until-acked'; readonly nodes: readonly string[]; readonly body: Uint8Array }
  /** Notify listeners of a change that has no event, for example that a member is leaving. */
  | { readonly kind: 'member-changed'; readonly member: SerfMember }
  /** Ping the other node that uses this node's name. If it responds, call `setRivalAlive`. */
  | { readonly kind: 'ping-rival'; readonly rival: Address }
  /**
   * Join a failed member without a ping, as Serf does. The address has the form
   * `name/ip:port`.
   */
  | { readonly kind: 'join-failed-member'; readonly address: string }
  /**
   * Ping a failed member, and join it if it responds. A ping is cheaper than `join-failed-member`, so
   * it is done more often.
   */
  | { readonly kind: 'ping-failed-member'; readonly node: string; readonly to: Address }
  /** Give a response to the caller of `query`. */
  | { readonly kind: 'query-response'; readonly ltime: LTime; readonly response: ReceivedResponse }
  /** Tell the caller of `query` that no more responses follow. */
  | { readonly kind: 'query-end'; readonly ltime: LTime }
  /**
   * The peer sent a push/pull with a Lamport time so high that no honest cluster could have reached it.
   */
  | { readonly kind: 'poisoned-peer' }
  | { readonly kind: 'warning'; readonly sentence: string; readonly fields: LogFields }

export function warning(sentence: string, fields: LogFields = {}): SerfEffect {
  return { kind: 'warning', sentence, fields }
}

/**
 * Returns the warning for a message that was ignored because `LamportClock.witness` refused its Lamport
 * time as implausibly high.
 */
export function warnAboutImplausibleTime(type: string, ltime: LTime): SerfEffect[] {
  return [warning('ignored a message with an impossibly high Lamport time', { type, ltime })]
}
