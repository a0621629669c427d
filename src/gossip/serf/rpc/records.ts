import { ipFromBytes } from '../../../base/tools/index.ts'
import {
  asArray,
  asBool,
  asInt,
  asMap,
  CodecError,
  type Decoded,
  decodeMsgpack,
  encodeMsgpack,
  type MsgpackValue,
  wire,
} from '../../../base/codec/index.ts'
import { type Coordinate, coordinateRecord } from '../core/coordinate.ts'
import type { HandledEvent } from '../event-filter.ts'
import { type MemberStatus, type SerfMember, STATUSES } from '../member.ts'
import { dictionary, memberRecord } from '../messages.ts'

export const { text } = wire
const { bytes, emptyAsNil, omittable, optional, record, uint } = wire
type WireType<T> = wire.WireType<T>

/**
 * The fields of a header or body by name. A missing or nil field counts as 0, false or empty.
 */
export type Fields = Map<string, Decoded>

/**
 * Decodes an RPC header or body.
 * @throws CodecError if `encoded` is not a msgpack map
 */
export function decodeRecord(encoded: Uint8Array): Fields {
  return asMap(decodeMsgpack(encoded).value)
}

/**
 * Encodes an RPC header or body. RPC uses the new dialect of msgpack, which has separate types for
 * strings and bytes, whereas gossip uses the old dialect.
 */
export function encodeRecord(fields: MsgpackValue): Uint8Array {
  return encodeMsgpack(fields, 'new')
}

/** A boolean. Like Serf, the decoder also accepts the numbers 0 and 1. */
export const bool: WireType<boolean> = {
  encode: value => value,
  decode: field => field === 1 || (field !== 0 && asBool(field)),
}

/** A signed 64-bit integer. Values above 2^53 are rounded. */
export const int64: WireType<number> = {
  encode: value => value,
  decode: field => (typeof field === 'bigint' ? Number(field) : asInt(field)),
}

export const payload = emptyAsNil(bytes)
export const count = uint(Number.MAX_SAFE_INTEGER)

/**
 * A request's sequence number, or a query's handle. Large values are bigints, so that they stay exact.
 */
export type Seq = number | bigint

export const seq: WireType<Seq> = {
  encode: value => value,
  decode(field) {
    const value = typeof field === 'bigint' ? field : asInt(field)
    if (value < 0) throw new CodecError('a sequence number is negative')
    return value
  },
}

const status: WireType<MemberStatus> = {
  encode: value => value,
  decode(field) {
    const known = STATUSES.find(name => name === text.decode(field))
    if (known === undefined) throw new CodecError('unknown member status')
    return known
  },
}

const memberFields = memberRecord(status)
/**
 * The extra fields that Muster adds for a member that has failed repeatedly. Serf's clients ignore
 * these unknown fields.
 */
const flapFields = record({
  flaps: ['Flaps', omittable(uint(0xffff))],
  isHeld: ['Held', omittable(bool)],
})

export const member: WireType<SerfMember> = {
  encode: value => ({ ...memberFields.encode(value), ...flapFields.encode(value) }),
  decode(field) {
    const fields = memberFields.decode(field)
    const ip = ipFromBytes(fields.addr)
    if (ip === undefined)
      throw new CodecError(`a member's address has an invalid length (${fields.addr.length} bytes)`)
    // RPC doesn't transmit a member's Lamport time or the time at which it failed, so set both to 0.
    return { ...fields, ip, ...flapFields.decode(field), statusLTime: 0, goneAtMs: 0 }
  },
}

export function decodeMembers(fields: Fields): SerfMember[] {
  return asArray(fields.get('Members')).map(member.decode)
}

/** The coordinate that is sent for an unknown node. It is all zeros, as in Serf. */
const UNKNOWN_COORDINATE: Coordinate = { vec: [], error: 0, adjustment: 0, height: 0 }

/** The wire type of the response to `get-coordinate`. The value is undefined if the node is unknown. */
export const coordinateResponse: WireType<Coordinate | undefined> = {
  encode: coordinate => ({
    Coord: coordinateRecord.encode(coordinate ?? UNKNOWN_COORDINATE),
    Ok: coordinate !== undefined,
  }),
  decode(field) {
    const fields = asMap(field)
    return bool.decode(fields.get('Ok')) ? coordinateRecord.decode(fields.get('Coord')) : undefined
  },
}

export const keySummary = record({
  /**
   * For `list-keys`, maps each key to the number of nodes that have it. Nil for other
   * commands.
   */
  keys: ['Keys', optional(dictionary(count))],
  messages: ['Messages', dictionary(text)],
  errors: ['NumErr', count],
  nodes: ['NumNodes', count],
  responses: ['NumResp', count],
})

/**
 * Encodes an event as a record of an RPC stream.
 * @param handle the number with which the client can respond to a query. It is ignored for other
 *   events.
 */
export function encodeEventRecord(event: HandledEvent, handle: number): Uint8Array {
  if (event.kind !== 'user' && event.kind !== 'query')
    return encodeRecord({ Event: event.kind, Members: event.members.map(member.encode) })
  const fields = {
    Event: event.kind,
    LTime: event.ltime,
    Name: event.name,
    Payload: payload.encode(event.payload),
  }
  return encodeRecord(
    event.kind === 'user' ? { ...fields, Coalesce: event.coalesce } : { ...fields, ID: handle },
  )
}
