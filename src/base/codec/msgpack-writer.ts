import { CodecError } from './codec-error.ts'
import { textToBytes } from './text.ts'
import { Float64, type MsgpackValue } from './values.ts'

/**
 * The version of the msgpack format. The old dialect lacks the str8 and bin formats, so it encodes
 * binary data as strings.
 */
export type MsgpackDialect = 'old' | 'new'

/** Maximum depth of nested values. Serf's messages have at most 6 levels. */
export const DEPTH_MAX = 32

/**
 * Encodes a value as msgpack. An object's keys are sorted, as in Go's codecs, and its undefined fields
 * are omitted. The keys of a `Map` keep their order.
 * @param messageType if given, is written as a single byte before the value, as in Serf's cluster
 *   messages
 * @throws CodecError if a number cannot be encoded exactly, or if the value is nested more than 32
 *   levels deep
 */
export function encodeMsgpack(
  value: MsgpackValue,
  dialect: MsgpackDialect,
  messageType?: number,
): Uint8Array {
  const writer = new MsgpackWriter(dialect)
  if (messageType !== undefined) writer.writeByte(messageType)
  writer.write(value, 0)
  return writer.toBytes()
}

/**
 * The integer formats. Each row lists the first byte, the number of bytes that follow, the minimum
 * value and the maximum value.
 */
const INTEGER_FORMATS = [
  [0xcc, 1, 0, 0xff],
  [0xcd, 2, 0, 0xffff],
  [0xce, 4, 0, 0xffff_ffff],
  [0xcf, 8, 0, 2n ** 64n - 1n],
  [0xd0, 1, -0x80, -1],
  [0xd1, 2, -0x8000, -1],
  [0xd2, 4, -0x8000_0000, -1],
  [0xd3, 8, -(2n ** 63n), -1],
] as const

/**
 * Describes how the header of a string, byte array, array or map encodes its size. A size up to
 * `shortMax` is encoded as the single byte `short + size`. A larger size is encoded as `head8` followed
 * by one byte, `head16` followed by two bytes, or `head16 + 1` followed by four bytes.
 */
interface SizedFormat {
  readonly short: number
  readonly shortMax: number
  readonly head8?: number
  readonly head16: number
}

const ARRAY: SizedFormat = { short: 0x90, shortMax: 15, head16: 0xdc }
const MAP: SizedFormat = { short: 0x80, shortMax: 15, head16: 0xde }
const OLD_TEXT: SizedFormat = { short: 0xa0, shortMax: 31, head16: 0xda }
const TEXT: SizedFormat = { ...OLD_TEXT, head8: 0xd9 }
const BYTES: SizedFormat = { short: 0, shortMax: -1, head8: 0xc4, head16: 0xc5 } // no short header

class MsgpackWriter {
  readonly #isNewDialect: boolean
  #bytes = Buffer.allocUnsafe(256)
  #length = 0

  constructor(dialect: MsgpackDialect) {
    this.#isNewDialect = dialect === 'new'
  }

  toBytes(): Uint8Array {
    return new Uint8Array(this.#bytes.subarray(0, this.#length))
  }

  writeByte(byte: number): void {
    this.#reserve(1)
    this.#bytes[this.#length++] = byte
  }

  write(value: MsgpackValue, depth: number): void {
    if (depth > DEPTH_MAX) throw new CodecError(`nested deeper than ${DEPTH_MAX}`)
    if (value === null || value === undefined) this.writeByte(0xc0)
    else if (typeof value === 'string') this.#writeText(value)
    else if (typeof value === 'number' || typeof value === 'bigint') this.#writeInteger(value)
    else if (typeof value === 'boolean') this.writeByte(value ? 0xc3 : 0xc2)
    else if (value instanceof Uint8Array) this.#writeBytes(value, BYTES)
    else if (value instanceof Float64) this.#writeFloat(value.value)
    else if (isArray(value)) {
      this.#writeHeader(ARRAY, value.length)
      for (const item of value) this.write(item, depth + 1)
    } else {
      const entries = value instanceof Map ? [...value] : sortedFields(value as Fields)
      this.#writeHeader(MAP, entries.length)
      for (const [key, item] of entries) {
        this.#writeText(key)
        this.write(item, depth + 1)
      }
    }
  }

  #writeText(text: string): void {
    this.#writeBytes(textToBytes(text), TEXT)
  }

  #writeBytes(bytes: Uint8Array, newFormat: SizedFormat): void {
    this.#writeHeader(this.#isNewDialect ? newFormat : OLD_TEXT, bytes.length)
    this.#reserve(bytes.length)
    this.#bytes.set(bytes, this.#length)
    this.#length += bytes.length
  }

  #writeFloat(value: number): void {
    this.writeByte(0xcb)
    this.#reserve(8)
    this.#length = this.#bytes.writeDoubleBE(value, this.#length)
  }

  /** Writes an integer in its shortest format. From −32 to 127, this is a single byte. */
  #writeInteger(value: number | bigint): void {
    const isExact = typeof value === 'bigint' || Number.isSafeInteger(value)
    if (isExact && value >= -0x20 && value < 0x80) return this.writeByte(Number(value) & 0xff)
    const format = INTEGER_FORMATS.find(([, , min, max]) => value >= min && value <= max)
    if (format === undefined || !isExact)
      throw new CodecError(`cannot encode ${value} exactly as an integer of up to 64 bits`)
    const [head, width] = format
    this.writeByte(head)
    this.#reserve(8)
    if (width === 8)
      this.#length = this.#bytes.writeBigUInt64BE(BigInt.asUintN(64, BigInt(value)), this.#length)
    else if (value < 0) this.#length = this.#bytes.writeIntBE(Number(value), this.#length, width)
    else this.#length = this.#bytes.writeUIntBE(Number(value), this.#length, width)
  }

  #writeHeader({ short, shortMax, head8, head16 }: SizedFormat, size: number): void {
    if (size <= shortMax) return this.writeByte(short + size)
    if (size < 0x100 && head8 !== undefined) return this.#writeHeadAndSize(head8, size, 1)
    if (size < 0x10000) return this.#writeHeadAndSize(head16, size, 2)
    this.#writeHeadAndSize(head16 + 1, size, 4)
  }

  #writeHeadAndSize(head: number, size: number, width: number): void {
    this.writeByte(head)
    this.#reserve(width)
    this.#length = this.#bytes.writeUIntBE(size, this.#length, width)
  }

  #reserve(count: number): void {
    if (this.#length + count <= this.#bytes.length) return
    const larger = Buffer.allocUnsafe(Math.max(this.#bytes.length * 2, this.#length + count))
    larger.set(this.#bytes.subarray(0, this.#length))
    this.#bytes = larger
  }
}

type Fields = Readonly<Record<string, MsgpackValue>>

function sortedFields(fields: Fields): [string, MsgpackValue][] {
  const entries = Object.entries(fields).filter(([, field]) => field !== undefined)
  return entries.sort(([a], [b]) => (a < b ? -1 : 1))
}

/** Unlike `Array.isArray`, this also narrows readonly arrays. */
const isArray = (value: MsgpackValue): value is readonly MsgpackValue[] => Array.isArray(value)
