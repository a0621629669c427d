import type { Address, LogFields } from '../../base/tools/index.ts'
import type { Member, MemberInfo } from './member.ts'
import type { Ping } from './wire/messages.ts'
import type { ProfileTiming } from './profiles.ts'

/** Encoded messages to send in one packet. */
export interface OutgoingPacket {
  readonly to: Address
  readonly parts: readonly Uint8Array[]
  /**
   * True if the packet gets a checksum. Members with an old protocol version do not understand
   * checksums.
   */
  readonly crc: boolean
  /**
   * The receiver's name, if it is a member. The driver passes it to `Swim.handleSendError` if sending
   * fails.
   */
  readonly node?: string | undefined
}

/** An action that `Swim` wants its driver to carry out. */
export type SwimEffect =
  | ({ readonly kind: 'send' } & OutgoingPacket)
  /** Send this ping over TCP. If it is acked, call `Swim.handleStreamAck`. */
  | {
      readonly kind: 'stream-ping'
      readonly to: Address
      readonly ping: Ping
      readonly timeoutMs: number
    }
  /** Exchange member lists with a peer (push/pull), and pass its response to `Swim.merge`. */
  | {
      readonly kind: 'push-pull'
      readonly peer: Address
      /** True if this node joins the peer. False for the periodic push/pull. */
      readonly join: boolean
      readonly node: string | undefined
    }
  | { readonly kind: 'changed'; readonly change: MemberChange; readonly member: Member }
  /** Pass this message to the delegate. */
  | { readonly kind: 'user'; readonly body: Uint8Array }
  /** A node at the address `other` announces the name of the member `existing`. */
  | { readonly kind: 'conflict'; readonly existing: Member; readonly other: Address }
  /** The member acked a probe. `payload` is what `Delegate.ackPayload` returned on that member. */
  | {
      readonly kind: 'ping-done'
      readonly member: Member
      readonly rttMs: number
      readonly payload: Uint8Array | undefined
    }
  /**
   * The metadata update with this number is finished, so its `Memberlist.updateMeta` call can resolve.
   * An update is finished once it has been gossiped the required number of times or replaced by a newer
   * message. If this node is alone or leaving, the update finishes immediately.
   */
  | { readonly kind: 'announced'; readonly updateNumber: number }
  /**
   * This node has finished leaving, because its leave message was sent the required number of times.
   */
  | { readonly kind: 'left' }
  | {
      readonly kind: 'log'
      readonly level: 'info' | 'warn'
      readonly fields: LogFields
      readonly sentence: string
    }

/** How a member has changed. `leave` means that the member has left or is dead. */
export type MemberChange = 'join' | 'leave' | 'update'

/**
 * The callbacks through which Serf, the layer above, adds its data to memberlist's messages. They must
 * not throw.
 */
export interface Delegate {
  /** Returns data to send with every ack. Serf sends its network coordinate. */
  ackPayload(): Uint8Array | undefined
  /**
   * Returns queued user messages that together fit into `budget` bytes, counting `overhead` extra bytes
   * for each message.
   */
  broadcasts(overhead: number, budget: number): Uint8Array[]
  /** Returns the number of user messages that are waiting to be gossiped. */
  queued(): number
  /** Returns data to send with every push/pull. */
  localState(join: boolean): Uint8Array
}

export interface SwimConfig extends ProfileTiming, Omit<MemberInfo, 'ip'> {
  /** Number of bytes that encryption adds to each packet. */
  readonly packetOverheadBytes: number
  /** New members are ignored once the table has this many entries. */
  readonly membersMax: number
}
