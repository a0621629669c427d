import { crc32 } from 'node:zlib'
import { assert, MusterError, messageOf, type Random } from '../../../base/tools/index.ts'
import { CodecError, concat } from '../../../base/codec/index.ts'
import { decryptPayload, encryptPayload, NONCE_BYTES } from './encryption.ts'
import type { Keyring } from './keyring.ts'
import { compress, decompress, MessageType } from './messages.ts'

/** Maximum size of a packet, which fits an Ethernet frame (memberlist's UDPBufferSize). */
export const PACKET_BYTES_MAX = 1400
/** The header size of a compound message, which is a message that bundles several other messages. */
export const COMPOUND_HEADER_BYTES = 2
/** The size of the length field that each part of a compound message needs. */
export const COMPOUND_PART_BYTES = 2
/**
 * The maximum number of parts in a compound message. Versions of memberlist before 0.2.4 can't read
 * more.
 */
const COMPOUND_PARTS_MAX = 127

/**
 * Thrown if a packet is invalid and must be dropped. Most of the error messages match those of Go's
 * memberlist.
 */
export class PacketRefusedError extends MusterError {
  readonly code: string = 'MEMBERLIST_PACKET_REFUSED'
}

export interface SealOptions {
  readonly compress: boolean
  /** The encryption keys. Without keys, messages are not encrypted. */
  readonly keyring?: Keyring | undefined
  readonly random: Random
}

/**
 * Packs encoded messages into one packet, or into several if there are more than 127. Does not
 * check the size of a packet: `PacketSender` chooses messages that fit.
 */
export function sealPacket(parts: readonly Uint8Array[], options: PacketOptions): Uint8Array[] {
  return groupParts(parts).map(group => encodeGroupAsPacket(group, options))
}

interface PacketOptions extends SealOptions {
  /**
   * Whether to add a checksum. Only set this if the recipient's protocol version supports checksums.
   */
  readonly crc: boolean
}

export interface OpenOptions {
  readonly keyring?: Keyring | undefined
}

/**
 * Decrypts a packet and splits it into its messages. The returned messages are still encoded, start
 * with their type byte, and share memory with the packet. Invalid parts of a compound message are
 * skipped.
 * @throws PacketRefusedError or CodecError if the packet is invalid
 */
export function decryptAndUnpackPacket(packet: Uint8Array, options: OpenOptions): Uint8Array[] {
  if (packet.length === 0) throw new PacketRefusedError('the packet is empty')
  const state: UnpackState = {
    parts: [],
    partsLeft: PARTS_MAX,
    decompressedLeft: DECOMPRESSED_BYTES_MAX,
  }
  unpack(removeCrc(decrypt(packet, options)), state, 0)
  return state.parts
}

/**
 * A packet may contain at most this many messages. Real peers send no more than 255, in one compound
 * message.
 */
const PARTS_MAX = 1024
/** How deep `compress` and `compound` messages may be nested. Peers send two levels. */
const DEPTH_MAX = 8
/** Limits the decompressed data of one packet. Serf's largest message has 9 KiB. */
const DECOMPRESSED_BYTES_MAX = 1 << 20

/**
 * The messages that `decryptAndUnpackPacket` has extracted so far, and how many more messages and decompressed
 * bytes it will accept.
 */
interface UnpackState {
  readonly parts: Uint8Array[]
  partsLeft: number
  decompressedLeft: number
}

/**
 * Splits messages into groups, one for each packet. A message that is too long to be part of a compound
 * message gets a packet to itself.
 */
function groupParts(parts: readonly Uint8Array[]): Uint8Array[][] {
  const groups: Uint8Array[][] = []
  const isLong = (part: Uint8Array | undefined) => part !== undefined && part.length > 0xffff
  for (const part of parts) {
    assert(part.length > 0, 'an empty message would crash old peers')
    const last = groups.at(-1)
    if (last === undefined || last.length === COMPOUND_PARTS_MAX || isLong(part) || isLong(last[0]))
      groups.push([part])
    else last.push(part)
  }
  return groups
}

function encodeCompound(parts: readonly Uint8Array[]): Uint8Array {
  const header = new Uint8Array(2 + 2 * parts.length)
  header[0] = MessageType.compound
  header[1] = parts.length
  for (const [i, part] of parts.entries()) {
    header[2 + 2 * i] = part.length >> 8
    header[3 + 2 * i] = part.length & 0xff
  }
  return concat([header, ...parts])
}

function encodeGroupAsPacket(group: readonly Uint8Array[], options: PacketOptions): Uint8Array {
  const message = group.length === 1 ? (group[0] as Uint8Array) : encodeCompound(group)
  const compressed = options.compress ? compress(message) : message
  const shorter = compressed.length < message.length ? compressed : message
  const body = options.crc ? concat([buildCrcHeader(shorter), shorter]) : shorter
  const key = options.keyring?.primary
  return key === undefined
    ? body
    : encryptPayload(body, { key, nonce: options.random.bytes(NONCE_BYTES) })
}

function buildCrcHeader(message: Uint8Array): Uint8Array {
  const header = Buffer.of(MessageType.crc, 0, 0, 0, 0)
  header.writeUInt32BE(crc32(message), 1)
  return header
}

function decrypt(packet: Uint8Array, { keyring }: OpenOptions): Uint8Array {
  if (keyring?.primary === undefined) return packet
  try {
    return decryptPayload(packet, keyring)
  } catch (cause) {
    if (!(cause instanceof CodecError)) throw cause
    throw new PacketRefusedError(`the packet cannot be decrypted: ${cause.message}`, { cause })
  }
}

/**
 * Verifies and removes the checksum, if there is one. Only the outer layer of the decrypted packet can
 * have a checksum.
 */
function removeCrc(payload: Uint8Array): Uint8Array {
  if (payload[0] !== MessageType.crc || payload.length < 5) return payload
  const expected = new DataView(payload.buffer, payload.byteOffset).getUint32(1)
  const body = payload.subarray(5)
  const actual = crc32(body)
  if (actual === expected) return body
  const [actualHex, expectedHex] = [actual, expected].map(crc => crc.toString(16).padStart(8, '0'))
  throw new PacketRefusedError(
    `the packet does not match its checksum: computed ${actualHex}, expected ${expectedHex}`,
  )
}

function unpack(message: Uint8Array, state: UnpackState, depth: number): void {
  const type = message[0]
  if (type === undefined) throw new PacketRefusedError('a message has no type')
  if (depth > DEPTH_MAX) throw new PacketRefusedError(`nested deeper than ${DEPTH_MAX}`)
  // The types from `ping` to `dead` have the numbers 0 to 5.
  const isSingleMessage =
    type <= MessageType.dead || type === MessageType.user || type === MessageType.nack
  if (isSingleMessage) state.parts.push(message)
  else if (type === MessageType.compound) unpackCompound(message, state, depth)
  else if (type === MessageType.compress) unpack(decompressMessage(message, state), state, depth + 1)
  else throw new PacketRefusedError(`msg type (${type}) not supported`)
}

function unpackCompound(message: Uint8Array, state: UnpackState, depth: number): void {
  const count = message[1]
  if (count === undefined)
    throw new PacketRefusedError('a compound message is truncated before its part count')
  let start = 2 + 2 * count
  if (start > message.length)
    throw new PacketRefusedError('a compound message is truncated in its list of part lengths')
  for (let i = 0; i < count; i++) {
    const length = ((message[2 + 2 * i] as number) << 8) | (message[3 + 2 * i] as number)
    const end = start + length
    if (end > message.length || state.partsLeft === 0) return
    state.partsLeft--
    unpackPart(message.subarray(start, end), state, depth + 1)
    start = end
  }
}

/** Unpacks one part of a compound message, and skips the part if it is invalid. */
function unpackPart(part: Uint8Array, state: UnpackState, depth: number): void {
  try {
    unpack(part, state, depth)
  } catch (thrown) {
    if (!(thrown instanceof PacketRefusedError)) throw thrown
  }
}

function decompressMessage(message: Uint8Array, state: UnpackState): Uint8Array {
  try {
    const plain = decompress(message, state.decompressedLeft)
    state.decompressedLeft -= plain.length
    return plain
  } catch (cause) {
    if (!(cause instanceof CodecError)) throw cause
    throw new PacketRefusedError(`the compressed data is damaged: ${messageOf(cause)}`, { cause })
  }
}
