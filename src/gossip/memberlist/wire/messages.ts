import {
  CodecError,
  concat,
  decodeMsgpack,
  encodeMsgpack,
  lzwCompress,
  lzwDecompress,
  NeedMoreError,
  wire,
} from '../../../base/codec/index.ts'

const { bool, emptyAsNil, int, omittable, optional, record, text, uint } = wire
const u8 = uint(0xff)
const u16 = uint(0xffff)
const u32 = uint(0xffff_ffff)
/** Copies the bytes when decoding, so that a message does not keep its packet in memory. */
const bytes: wire.WireType<Uint8Array> = {
  encode: value => value,
  decode: field => new Uint8Array(wire.bytes.decode(field)),
}

export const MessageType = {
  ping: 0,
  indirectPing: 1,
  ack: 2,
  suspect: 3,
  alive: 4,
  dead: 5,
  pushPull: 6,
  compound: 7,
  user: 8,
  compress: 9,
  encrypt: 10,
  nack: 11,
  crc: 12,
  err: 13,
} as const

/**
 * Six protocol version numbers: memberlist's minimum, maximum and current version, followed by the
 * minimum, maximum and current version of the delegate (Serf).
 */
export type Versions = readonly [number, number, number, number, number, number]

/**
 * The wire type of `Versions`. A field without exactly six bytes decodes to undefined, because
 * forwarding a shorter field would crash old peers.
 */
const versions: wire.WireType<Versions | undefined> = {
  encode(value) {
    if (value === undefined) throw new CodecError('the member has no protocol versions')
    return Uint8Array.from(value)
  },
  decode(field) {
    const numbers = Array.from(wire.bytes.decode(field))
    return numbers.length === 6 ? (numbers as unknown as Versions) : undefined
  },
}

/** Where to send the response to a ping. Very old peers leave out these fields. */
const source = {
  sourceAddr: ['SourceAddr', omittable(bytes)],
  sourcePort: ['SourcePort', omittable(u16)],
  sourceNode: ['SourceNode', omittable(text)],
} as const
/** An IP address as 4 or 16 bytes. Peers compare the bytes, so forward them unchanged. */
const address = ['Addr', bytes] as const
/** A member's port. 0 means that the member uses the same port as the receiver of the message. */
const port = ['Port', u16] as const
const incarnation = ['Incarnation', u32] as const
const meta = ['Meta', emptyAsNil(bytes)] as const
const suspectOrDead = record({ incarnation, node: ['Node', text], from: ['From', text] })

/**
 * The wire formats of the messages that consist of a single msgpack record. The fields are in the same
 * order as in Go's memberlist.
 */
const RECORDS = {
  /** `node` is the name of the node that should respond. If it is empty, any node responds. */
  ping: record({ seqNo: ['SeqNo', u32], node: ['Node', text], ...source }),
  /**
   * `target` is the address to ping. If `nack` is true, the sender wants a nack when the target does
   * not ack.
   */
  indirectPing: record({
    seqNo: ['SeqNo', u32],
    target: ['Target', bytes],
    port,
    node: ['Node', text],
    nack: ['Nack', bool],
    ...source,
  }),
  ack: record({ seqNo: ['SeqNo', u32], payload: ['Payload', optional(bytes)] }),
  nack: record({ seqNo: ['SeqNo', u32] }),
  suspect: suspectOrDead,
  /**
   * `from` is the member that reports the death. If `from` equals `node`, the member left voluntarily.
   */
  dead: suspectOrDead,
  alive: record({
    incarnation,
    node: ['Node', text],
    addr: address,
    port,
    meta,
    vsn: ['Vsn', versions],
  }),
  err: record({ error: ['Error', text] }),
}
type Messages = { [T in keyof typeof RECORDS]: { readonly type: T } & wire.TypeOf<(typeof RECORDS)[T]> }
export type Ping = Messages['ping']
export type IndirectPing = Messages['indirectPing']
export type PingSource = Pick<Ping, 'sourceAddr' | 'sourcePort' | 'sourceNode'>
export type Ack = Messages['ack']
export type Nack = Messages['nack']
export type Suspect = Messages['suspect']
export type Dead = Messages['dead']
export type Alive = Messages['alive']
export type User = { readonly type: 'user'; readonly body: Uint8Array }

const pushPullHeader = record({
  nodeCount: ['Nodes', int],
  userStateBytes: ['UserStateLen', int],
  join: ['Join', bool],
})
/**
 * The member states, indexed by the number that represents them in a push/pull message. Entries with
 * any other number are ignored.
 */
export const MEMBER_STATES = ['alive', 'suspect', 'dead', 'left'] as const
const pushPullNode = record({
  name: ['Name', text],
  addr: address,
  port,
  meta,
  incarnation,
  state: ['State', int],
  vsn: ['Vsn', versions],
})
const userHeader = record({ bytes: ['UserMsgLen', int] })
/** The only compression algorithm of memberlist. */
const LZW = 0
const compressed = record({ algorithm: ['Algo', u8], content: ['Buf', wire.bytes] })

export type PushPullNode = wire.TypeOf<typeof pushPullNode>
export interface PushPull {
  readonly type: 'pushPull'
  readonly join: boolean
  readonly nodes: readonly PushPullNode[]
  /** The state that the delegate (Serf) attaches to the push/pull. Empty if there is none. */
  readonly userState: Uint8Array
}

export type PacketMessage = Exclude<Messages[keyof Messages], { type: 'err' }> | User
export type StreamMessage = Ping | Ack | PushPull | User | Messages['err']

/**
 * Encodes a message as a type byte followed by msgpack in the old dialect, which every Serf release can
 * read. For TCP, use `encodeStreamMessage` instead. Members without protocol versions are omitted from
 * a push/pull, because Serf would otherwise refuse the whole list.
 * @throws CodecError if an alive message has no protocol versions
 */
export function encodeMessage(message: PacketMessage | StreamMessage): Uint8Array {
  const { type } = message
  if (type === 'user') return concat([Uint8Array.of(MessageType.user), message.body])
  if (type !== 'pushPull') {
    const fields = (RECORDS[type] as wire.WireType<unknown>).encode(message)
    return encodeMsgpack(fields, 'old', MessageType[type])
  }
  const { join, userState } = message
  const nodes = message.nodes.filter(({ vsn }) => vsn !== undefined)
  const header = pushPullHeader.encode({
    join,
    nodeCount: nodes.length,
    userStateBytes: userState.length,
  })
  const entries = nodes.map(node => encodeMsgpack(pushPullNode.encode(node), 'old'))
  return concat([encodeMsgpack(header, 'old', MessageType.pushPull), ...entries, userState])
}

/**
 * Encodes a message for TCP. Unlike in a UDP packet, a user message has a length header before its
 * body.
 */
export function encodeStreamMessage(message: StreamMessage): Uint8Array {
  if (message.type !== 'user') return encodeMessage(message)
  const header = userHeader.encode({ bytes: message.body.length })
  return concat([encodeMsgpack(header, 'old', MessageType.user), message.body])
}

/**
 * Decodes one message of a packet. Like Go's codecs, it skips unknown fields, reads missing
 * fields as zero, and ignores bytes after the record.
 * @throws CodecError
 */
export function decodeMessage(part: Uint8Array): PacketMessage {
  const type = parseMessageType(part)
  if (type === 'user') return { type, body: new Uint8Array(part.subarray(1)) }
  // `err` is also a record, but it is only valid over TCP.
  if (type === 'err' || !isRecordMessageType(type))
    throw new CodecError(`msg type (${part[0] ?? 'none'}) not supported`)
  return decodeRecord(type, part) as PacketMessage
}

/** memberlist's limit for the delegate's state and for user messages. */
const USER_BYTES_MAX = 20 << 20
/**
 * The maximum number of entries in a push/pull message, about four times as many members as a node
 * keeps. This bounds the time and memory for decoding, because an empty entry takes 1 byte on the wire
 * but 200 bytes as an object.
 */
const NODES_MAX = 2_048

/**
 * Decodes a stream message incrementally as its bytes arrive. Each entry of a push/pull is decoded only
 * once, even if the message arrives in many chunks.
 */
export class StreamMessageDecoder {
  /** The number of bytes of a push/pull that are already decoded. */
  #position = 1
  #header: wire.TypeOf<typeof pushPullHeader> | undefined
  readonly #nodes: PushPullNode[] = []

  /**
   * Tries to decode the message from the bytes received so far.
   * @param message all bytes that have arrived, including those passed to earlier calls
   * @throws NeedMoreError if the message isn't complete yet, or CodecError if it is invalid
   */
  decode(message: Uint8Array): StreamMessage {
    const type = parseMessageType(message)
    if (type === 'ping' || type === 'ack' || type === 'err')
      return decodeRecord(type, message) as StreamMessage
    if (type === 'user') {
      const { value, end } = decodeMsgpack(message, 1)
      const length = userHeader.decode(value).bytes
      assertWithinLimit('the size of the user message', length, USER_BYTES_MAX)
      return { type, body: copyBytes(message, end, length) }
    }
    if (type !== 'pushPull')
      throw new CodecError(`this message type is not allowed in a stream (${message[0] ?? 'none'})`)
    this.#header ??= this.#decodeNext(pushPullHeader, message)
    const { join, nodeCount, userStateBytes } = this.#header
    assertWithinLimit('the count of members', nodeCount, NODES_MAX)
    assertWithinLimit('the size of the user state', userStateBytes, USER_BYTES_MAX)
    while (this.#nodes.length < nodeCount) this.#nodes.push(this.#decodeNext(pushPullNode, message))
    return {
      type,
      join,
      nodes: this.#nodes,
      userState: copyBytes(message, this.#position, userStateBytes),
    }
  }

  #decodeNext<T>(type: wire.WireType<T>, message: Uint8Array): T {
    const { value, end } = decodeMsgpack(message, this.#position)
    this.#position = end
    return type.decode(value)
  }
}

/** Returns a message of type `compress` that contains `message`. */
export function compress(message: Uint8Array): Uint8Array {
  const fields = compressed.encode({ algorithm: LZW, content: lzwCompress(message) })
  return encodeMsgpack(fields, 'old', MessageType.compress)
}

/**
 * Returns the content of a `compress` message.
 * @throws CodecError if the content is invalid or longer than `bytesMax`; NeedMoreError if bytes are
 *   missing
 */
export function decompress(message: Uint8Array, bytesMax: number): Uint8Array {
  const { algorithm, content } = compressed.decode(decodeMsgpack(message, 1).value)
  if (algorithm !== LZW) throw new CodecError(`unknown compression algorithm ${algorithm}`)
  return lzwDecompress(content, bytesMax)
}

const TYPES_BY_BYTE = new Map(
  Object.entries(MessageType).map(([type, byte]) => [byte as number, type as keyof typeof MessageType]),
)

function parseMessageType(message: Uint8Array): keyof typeof MessageType | undefined {
  return TYPES_BY_BYTE.get(message[0] ?? -1)
}

function isRecordMessageType(type: string | undefined): type is keyof typeof RECORDS {
  return type !== undefined && Object.hasOwn(RECORDS, type)
}

function decodeRecord(type: keyof typeof RECORDS, message: Uint8Array): Messages[keyof Messages] {
  return { type, ...RECORDS[type].decode(decodeMsgpack(message, 1).value) } as Messages[keyof Messages]
}

function assertWithinLimit(subject: string, value: number, max: number): void {
  if (value < 0 || value > max) throw new CodecError(`${subject} (${value}) is out of range`)
}

function copyBytes(message: Uint8Array, start: number, length: number): Uint8Array {
  const missing = start + length - message.length
  if (missing > 0) throw new NeedMoreError(missing)
  return new Uint8Array(message.subarray(start, start + length))
}
