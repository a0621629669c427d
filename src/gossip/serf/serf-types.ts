/** The parameters, states and alerts of `Serf`. */

export type SerfAlert =
  /**
   * This node lost a name conflict and has stopped gossiping. The members voted that the node at
   * `rival` keeps the name.
   */
  | { readonly code: 'name-clash'; readonly name: string; readonly rival?: string | undefined }
  /**
   * The node at `rival` gets no traffic: its name already belongs to the member at `address`.
   */
  | {
      readonly code: 'name-claimed'
      readonly name: string
      readonly address: string
      readonly rival: string
    }
  /**
   * A member's Lamport clock is so high that it can only come from a forged or corrupt message. Muster
   * refuses such times, but HashiCorp's Serf accepts any Lamport time and keeps it.
   */
  | { readonly code: 'clock-poisoned'; readonly member: string }
  /** A node encrypts its messages with a key that this node does not have. */
  | { readonly code: 'key-mismatch'; readonly ip: string; readonly member: string | undefined }
  /**
   * This node cannot decrypt the packets from `ip`. Anybody can send such packets, and can forge the
   * sender's address.
   */
  | { readonly code: 'untrusted-packets'; readonly ip: string }

export type SerfState = 'alive' | 'leaving' | 'left' | 'shutdown'

export interface DirectOptions {
  /**
   * The names of members to send the message to directly. They get it within one round trip, which is
   * faster than gossip.
   */
  readonly directTo?: readonly string[]
}

export interface JoinOptions {
  /** If true, user events that were sent before the join aren't delivered. */
  readonly ignoreOldEvents?: boolean
  readonly signal?: AbortSignal
}

export interface QueryParams extends DirectOptions {
  readonly name: string
  /** The data that the query carries. Default: empty. */
  readonly payload?: Uint8Array
  readonly filters?: QueryFilters
  /** Ask each member that matches the filters for an acknowledgement. Default false. */
  readonly wantAck?: boolean
  /** How many other members should relay each response, 0 to 255. Default 0. */
  readonly relayFactor?: number
  /**
   * How long to wait for responses. If this is undefined or 0, the timeout is the gossip interval × 16
   * × ceil(log10(members + 1)).
   */
  readonly timeoutMs?: number
}

/**
 * Selects the members that should respond to a query. A member must match both filters, and an omitted
 * filter matches every member.
 */
export interface QueryFilters {
  readonly nodes?: readonly string[]
  /** Maps tag names to unanchored RE2 expressions. A missing tag counts as empty. */
  readonly tags?: Readonly<Record<string, string>>
}
