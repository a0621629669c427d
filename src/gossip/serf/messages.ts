import { CodecError, concat, decodeMsgpack, encodeMsgpack, wire } from '../../base/codec/index.ts'

/**
 * Longest timeout of a query: 2^53 − 1 ns, or 104 days. A longer timeout is reduced to this.
 */
export const TIMEOUT_NS_MAX = Number.MAX_SAFE_INTEGER
/**
 * Bits in `flags`. In a query, `ack` asks for acknowledgements, and `noBroadcast` tells the
 * receiver not to gossip the query further.
 */
export const QueryFlag = { ack: 1, noBroadcast: 2 } as const

const { bool, bytes, cappedUint, emptyAsNil, list, map, optional, record, text, uint } = wire
/** Go has 64 bits. A time that is reduced here is far too high for `LamportClock.witness`. */
const lamportTime = cappedUint(Number.MAX_SAFE_INTEGER)
const [uint8, uint16, uint32] = [uint(0xff), uint(0xffff), uint(0xffff_ffff)]
const payload = emptyAsNil(bytes)

/** A msgpack map that is a plain object in JavaScript. */
export function dictionary<T>(item: wire.WireType<T>): wire.WireType<Readonly<Record<string, T>>> {
  const type = map(item)
  return {
    encode: value => type.encode(new Map(Object.entries(value))),
    decode: field => Object.fromEntries(type.decode(field)),
  }
}

/** Returns the wire type of a member. The status is a number in gossip, and a name in RPC. */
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
 * User events grouped by Lamport time. A group's index is its time modulo the list's length.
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
 * The wire types of Serf's messages. The order is fixed, because the first byte of a message is its
 * index here.
 */
const MESSAGES = {
  /**
   * The member `node` leaves, or is forced to leave. With `prune`, the receivers also delete it from
   * their member lists.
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
    /** A member can respond for this long after it has received the query. */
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
   * A vote when two nodes have the same name. `member` is the node that the voter knows by
   * this name, if any.
   */
  conflictResponse: {
    encode: ({ member }) => optional(conflictMember).encode(member),
    decode: field => ({ member: optional(conflictMember).decode(field) }),
  } satisfies wire.WireType<{ readonly member: ConflictMember | undefined }>,
  keyRequest: record({ key: ['Key', bytes] }),
  keyResponse: record({
    result: ['Result', bool],
    message: ['Message', text],
    /** Keys in base64, the primary key first. Only for `list-keys`. */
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

/** Encodes a message to the same bytes as Serf 0.9. */
export function encodeSerfMessage(message: SerfMessage): Uint8Array {
  const wireType = MESSAGES[message.type] as wire.WireType<unknown>
  const body = encodeMsgpack(wireType.encode(message), 'old', MESSAGE_TYPES.indexOf(message.type))
  return message.type === 'relay' ? concat([body, message.inner]) : body
}

/**
 * Decodes a message. In a relay message, the bytes after the fields are `inner`. In other
 * messages, they are ignored.
 * @throws CodecError if the type is unknown or the content is malformed
 */
export function decodeSerfMessage(encoded: Uint8Array): SerfMessage {
  const type = MESSAGE_TYPES[encoded[0] ?? -1]
  if (type === undefined) throw new CodecError(`unknown Serf message type ${encoded[0] ?? '(none)'}`)
  const { value, end } = decodeMsgpack(encoded, 1)
  const inner = type === 'relay' ? { inner: encoded.subarray(end) } : {}
  return { type, ...MESSAGES[type].decode(value), ...inner } as SerfMessage
}
