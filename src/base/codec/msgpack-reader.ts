import { CodecError, NeedMoreError } from './codec-error.ts'
import { DEPTH_MAX } from './msgpack-writer.ts'
import { asBuffer, textFromBytes } from './text.ts'
import { type Decoded, Float64, RawValue } from './values.ts'

/**
 * The maximum number of values in a message, which is enough for the state of a cluster with 50,000
 * members. The limit bounds memory use, because an empty map takes one byte in a message but 200 bytes
 * once decoded.
 */
const VALUES_MAX = 1 << 18

/**
 * Decodes the msgpack value at `offset`. It supports both the new dialect and the old one, which has no
 * binary type. Decoded strings and byte arrays share memory with the input.
 * @returns the value, and the offset just after it
 * @throws NeedMoreError if the input ends in the middle of the value
 * @throws CodecError for extension types, for keys that are neither strings nor integers, and for
 *   values that are too deeply nested or too numerous
 */
export function decodeMsgpack(bytes: Uint8Array, offset = 0): { value: Decoded; end: number } {
  const reader = new MsgpackReader(bytes, offset)
  const value = reader.read()
  return { value, end: reader.position }
}

/**
 * Reads consecutive msgpack values. The first byte of each value, called `head`, determines its type.
 */
export class MsgpackReader {
  /** Where the next value starts. */
  position: number
  readonly #bytes: Buffer
  #valueCount = 0

  constructor(bytes: Uint8Array, position = 0) {
    this.#bytes = asBuffer(bytes)
    this.position = position
  }

  read(depth = 0): Decoded {
    if (depth > DEPTH_MAX) throw new CodecError(`nested deeper than ${DEPTH_MAX}`)
    if (++this.#valueCount > VALUES_MAX) throw new CodecError('too many values')
    const head = this.#readByte()
    const children = this.#readChildCount(head)
    if (children < 0) return this.#readScalar(head)
    if (isMap(head)) {
      const entries = new Map<string, Decoded>()
      for (let i = 0; i < children; i += 2) entries.set(this.#readKey(), this.read(depth + 1))
      return entries
    }
    const items: Decoded[] = []
    for (let i = 0; i < children; i++) items.push(this.read(depth + 1))
    return items
  }

  /**
   * Skips a scalar, or just the header of an array or map.
   * @returns the number of values in the array or map, including keys, or 0 for a scalar
   */
  skipWithoutChildren(): number {
    const head = this.#readByte()
    const children = this.#readChildCount(head)
    if (children < 0) this.#readScalar(head)
    return Math.max(0, children)
  }

  #readScalar(head: number): Decoded {
    if (head === 0xc0) return null
    if (head === 0xc2 || head === 0xc3) return head === 0xc3
    if (head === 0xca) return new Float64(this.#bytes.readFloatBE(this.#advance(4)))
    if (head === 0xcb) return new Float64(this.#bytes.readDoubleBE(this.#advance(8)))
    const length = this.#readStringLength(head)
    if (length < 0) return this.#readInteger(head)
    const bytes = this.#readBytes(length)
    const isBinary = head >= 0xc4 && head <= 0xc6
    return isBinary ? bytes : new RawValue(bytes) // the old dialect also encodes binary data as strings
  }

  #readKey(): string {
    const head = this.#readByte()
    const length = this.#readStringLength(head)
    if (length < 0) return String(this.#readInteger(head))
    const start = this.#advance(length)
    const key = this.#bytes.toString('utf8', start, this.position)
    // Node replaces an invalid UTF-8 byte with U+FFFD. Only in that case, decode the key again with
    // `textFromBytes`, which preserves invalid bytes but is slower.
    return key.includes('\ufffd') ? textFromBytes(this.#bytes.subarray(start, this.position)) : key
  }

  /**
   * Reads the length of a string or byte array.
   * @returns −1 for any other type
   */
  #readStringLength(head: number): number {
    if ((head & 0xe0) === 0xa0) return head & 0x1f
    if (head === 0xd9 || head === 0xc4) return this.#readByte()
    if (head === 0xda || head === 0xc5) return this.#bytes.readUInt16BE(this.#advance(2))
    if (head === 0xdb || head === 0xc6) return this.#bytes.readUInt32BE(this.#advance(4))
    return -1
  }

  /**
   * Reads the number of values in an array or map, keys included.
   * @returns −1 for other types
   */
  #readChildCount(head: number): number {
    let size = head & 0x0f
    if (head === 0xdc || head === 0xde) size = this.#bytes.readUInt16BE(this.#advance(2))
    else if (head === 0xdd || head === 0xdf) size = this.#bytes.readUInt32BE(this.#advance(4))
    else if (head < 0x80 || head > 0x9f) return -1
    const children = isMap(head) ? 2 * size : size
    this.#requireBytes(children) // each value has at least one byte
    return children
  }

  #readInteger(head: number): number | bigint {
    const bytes = this.#bytes
    if (head < 0x80) return head
    if (head >= 0xe0) return head - 0x100
    if (head === 0xcf) return toNumberIfSafe(bytes.readBigUInt64BE(this.#advance(8)))
    if (head === 0xd3) return toNumberIfSafe(bytes.readBigInt64BE(this.#advance(8)))
    const width = 1 << (head & 3) // 1, 2 or 4 bytes
    if (head >= 0xcc && head <= 0xce) return bytes.readUIntBE(this.#advance(width), width)
    if (head >= 0xd0 && head <= 0xd2) return bytes.readIntBE(this.#advance(width), width)
    throw new CodecError(`unexpected msgpack byte 0x${head.toString(16)}`)
  }

  #readByte(): number {
    return this.#bytes[this.#advance(1)] as number
  }

  #readBytes(length: number): Uint8Array {
    const start = this.#advance(length)
    return new Uint8Array(this.#bytes.buffer, this.#bytes.byteOffset + start, length)
  }

  /** Advances past the next `length` bytes, and returns the position at which they start. */
  #advance(length: number): number {
    this.#requireBytes(length)
    const start = this.position
    this.position += length
    return start
  }

  #requireBytes(length: number): void {
    const missing = this.position + length - this.#bytes.length
    if (missing > 0) throw new NeedMoreError(missing)
  }
}

/** True for a map, false for an array. `head` must be the first byte of a map or an array. */
function isMap(head: number): boolean {
  return (head & 0xf0) === 0x80 || head >= 0xde
}

function toNumberIfSafe(value: bigint): number | bigint {
  const number = Number(value)
  return Number.isSafeInteger(number) ? number : value
}
