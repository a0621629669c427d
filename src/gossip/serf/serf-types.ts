/** The parameters, states and alerts of `Serf`. */

export type SerfAlert =
  /**
   * The members have voted that the node at `rival` keeps this node's name. This node has
   * stopped gossiping.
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
  /** A member has a Lamport clock that no honest cluster reaches. Stock Serf takes any time, and keeps it. */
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
  /** Members that get the message directly, within one round trip. Gossip takes longer. */
  readonly directTo?: readonly string[]
}

export interface JoinOptions {
  /** Do not deliver user events from before the join. */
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
   * How long to wait for responses. If undefined or 0: gossip interval × 16 × ceil(log10(members + 1)).
   */
  readonly timeoutMs?: number
}

/** Only members that match both filters answer. An absent filter matches all members. */
export interface QueryFilters {
  readonly nodes?: readonly string[]
  /** Maps tag names to unanchored RE2 expressions. A missing tag counts as empty. */
  readonly tags?: Readonly<Record<string, string>>
}
