import { CodecError, concat, decodeMsgpack, encodeMsgpack, wire } from '../../base/codec/index.ts'

/**
 * The longest timeout that a query can have: 2^53 − 1 ns, or 104 days. Longer timeouts are capped at
 * this value.
 */
export const TIMEOUT_NS_MAX = Number.MAX_SAFE_INTEGER
/**
 * Bits in `flags`. In a query, `ack` asks for acknowledgements, and `noBroadcast` tells the
 * receiver not to gossip the query further.
 */
export const QueryFlag = { ack: 1, noBroadcast: 2 } as const

const { bool, bytes, cappedUint, emptyAsNil, list, map, optional, record, text, uint } = wire
/**
 * Go's Lamport times have 64 bits, so larger values are capped at the largest safe integer. That is
 * harmless, because `LamportClock.witness` refuses such high times anyway.
 */
const lamportTime = cappedUint(Number.MAX_SAFE_INTEGER)
const uint8 = uint(0xff)
const uint16 = uint(0xffff)
const uint32 = uint(0xffff_ffff)
const payload = emptyAsNil(bytes)

/** Returns the wire type of a msgpack map that is represented as a plain object in JavaScript. */
export function dictionary<T>(item: wire.WireType<T>): wire.WireType<Readonly<Record<string, T>>> {
  const type = map(item)
  return {
    encode: value => type.encode(new Map(Object.entries(value))),
    decode: field => Object.fromEntries(type.decode(field)),
  }
}

/**
 * Returns the wire type of a member. The wire type of the status is a parameter, because the status is
 * a number in gossip messages but a name in RPC messages.
 */
export function memberRecord<Status>(status: wire.WireType<Status>) {
  return record({
    name: ['Name', text],
    addr: ['Addr', bytes],
    port: ['Port', uint16],
    tags: ['Tags', dictionary(text)],
    status: ['Status', status],
    protocolMin: ['ProtocolMin', uint8],
    protocolMax: ['ProtocolMax', uint8],
    protocolCur: ['ProtocolCur', uint8],
    delegateMin: ['DelegateMin', uint8],
    delegateMax: ['DelegateMax', uint8],
    delegateCur: ['DelegateCur', uint8],
  })
}
const conflictMember = memberRecord(uint8)

/**
 * The wire type of the recent user events, which are grouped by Lamport time. The list is a ring
 * buffer: a group's index is its Lamport time modulo the list's length.
 */
const recentEvents = list(
  optional(
    record({
      ltime: ['LTime', lamportTime],
      events: ['Events', list(record({ name: ['Name', text], payload: ['Payload', payload] }))],
    }),
  ),
)

/**
 * The wire types of Serf's messages. Don't reorder them, because the first byte of a message is its
 * type's position in this object.
 */
const MESSAGES = {
  /**
   * Announces that the member `node` is leaving, either voluntarily or by force. If `prune` is set, the
   * receivers also delete the member from their member lists.
   */
  leave: record({ ltime: ['LTime', lamportTime], node: ['Node', text], prune: ['Prune', bool] }),
  join: record({ ltime: ['LTime', lamportTime], node: ['Node', text] }),
  /** Serf's part of a push/pull, in which two members exchange their full state. */
  pushPull: record({
    ltime: ['LTime', lamportTime],
    statusLTimes: ['StatusLTimes', map(lamportTime)],
    leftMembers: ['LeftMembers', list(text)],
    eventLTime: ['EventLTime', lamportTime],
    events: ['Events', recentEvents],
    queryLTime: ['QueryLTime', lamportTime],
  }),
  userEvent: record({
    ltime: ['LTime', lamportTime],
    name: ['Name', text],
    payload: ['Payload', payload],
    coalesce: ['CC', bool],
  }),
  query: record({
    ltime: ['LTime', lamportTime],
    id: ['ID', uint32],
    /** The IP address that responses are sent to: 4 or 16 bytes. */
    addr: ['Addr', bytes],
    port: ['Port', uint16],
    sourceNode: ['SourceNode', text],
    /**
     * Encoded filters (`core/query-filters.ts`). Only members that match all of them respond.
     */
    filters: ['Filters', emptyAsNil(list(bytes))],
    flags: ['Flags', uint32],
    relayFactor: ['RelayFactor', uint8],
    /** How long a member has to respond, counted from when it receives the query. */
    timeoutNs: ['Timeout', cappedUint(TIMEOUT_NS_MAX)],
    name: ['Name', text],
    payload: ['Payload', payload],
  }),
  /** A response, or an acknowledgement if `QueryFlag.ack` is set. */
  queryResponse: record({
    ltime: ['LTime', lamportTime],
    id: ['ID', uint32],
    from: ['From', text],
    flags: ['Flags', uint32],
    payload: ['Payload', payload],
  }),
  /**
   * A vote in a conflict between two nodes with the same name. `member` is the node that the voter
   * knows under that name, if any.
   */
  conflictResponse: {
    encode: ({ member }) => optional(conflictMember).encode(member),
    decode: field => ({ member: optional(conflictMember).decode(field) }),
  } satisfies wire.WireType<{ readonly member: ConflictMember | undefined }>,
  keyRequest: record({ key: ['Key', bytes] }),
  keyResponse: record({
    result: ['Result', bool],
    message: ['Message', text],
    /** The keys in base64, starting with the primary key. Only set in responses to `list-keys`. */
    keys: ['Keys', optional(list(text))],
    primaryKey: ['PrimaryKey', text],
  }),
  /** Asks the receiver to forward the message `inner`, whose bytes follow these fields. */
  relay: record({
    destAddr: ['DestAddr', record({ ip: ['IP', bytes], port: ['Port', uint16], zone: ['Zone', text] })],
    destName: ['DestName', text],
  }),
}
const MESSAGE_TYPES = Object.keys(MESSAGES) as (keyof typeof MESSAGES)[]

type Messages = {
  [T in keyof typeof MESSAGES]: { readonly type: T } & wire.TypeOf<(typeof MESSAGES)[T]> &
    (T extends 'relay' ? { readonly inner: Uint8Array } : unknown)
}
export type SerfMessage = Messages[keyof Messages]
/** A message that says that a member joins or leaves. Serf calls such a message an intent. */
export type Intent = Messages['join' | 'leave']
export type UserEventMessage = Messages['userEvent']
export type QueryMessage = Messages['query']
export type QueryResponse = Messages['queryResponse']
export type ConflictMember = wire.TypeOf<typeof conflictMember>
export type KeyResponse = Messages['keyResponse']
export type Relay = Messages['relay']
export type PushPullState = Messages['pushPull']
export type RecentEvents = wire.TypeOf<typeof recentEvents>

/** Encodes a message, producing the same bytes as Serf 0.9. */
export function encodeSerfMessage(message: SerfMessage): Uint8Array {
  const wireType = MESSAGES[message.type] as wire.WireType<unknown>
  const body = encodeMsgpack(wireType.encode(message), 'old', MESSAGE_TYPES.indexOf(message.type))
  return message.type === 'relay' ? concat([body, message.inner]) : body
}

/**
 * Decodes a Serf message. Any bytes after the msgpack fields become `inner` in a relay message, and are
 * ignored in all other messages.
 * @throws CodecError if the type is unknown or the content is malformed
 */
export function decodeSerfMessage(encoded: Uint8Array): SerfMessage {
  const type = MESSAGE_TYPES[encoded[0] ?? -1]
  if (type === undefined) throw new CodecError(`unknown Serf message type ${encoded[0] ?? '(none)'}`)
  const { value, end } = decodeMsgpack(encoded, 1)
  const inner = type === 'relay' ? { inner: encoded.subarray(end) } : {}
  return { type, ...MESSAGES[type].decode(value), ...inner } as SerfMessage
}
