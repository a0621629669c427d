/**
 * LZW compression that is compatible with Go's compress/lzw, using LSB order and 8-bit literals. Codes
 * are 9 to 12 bits wide. GIF uses the same format, except that it writes the code size first and splits
 * the data into blocks.
 */
import { CodecError } from './codec-error.ts'

const CLEAR_CODE = 256
const END_CODE = 257
const WIDTH_MIN = 9
const WIDTH_MAX = 12
const CODES = 1 << WIDTH_MAX
/** The maximum size of the hash table. Four slots per code keep collisions rare. */
const SLOTS_MAX = CODES * 4

/** Compresses data. The output is identical to Go's, so that tests can rebuild recorded packets. */
export function lzwCompress(bytes: Uint8Array): Uint8Array {
  const out = new BitWriter(bytes.length)
  out.write(CLEAR_CODE, WIDTH_MIN)
  if (bytes.length === 0) {
    out.write(END_CODE, WIDTH_MIN)
    return out.flushToBytes()
  }
  // `slots` is a hash table that maps a prefix code plus the next byte to the code for that sequence.
  // An occupied slot holds `key << 12 | code`, and a free slot holds 0.
  const slots = new Int32Array(chooseHashTableSize(bytes.length))
  let width = WIDTH_MIN
  let newestCode = END_CODE
  let prefix = bytes[0] as number
  for (let i = 1; i < bytes.length; i++) {
    const byte = bytes[i] as number
    const key = (prefix << 8) | byte
    const slot = findSlot(slots, key)
    const entry = slots[slot] as number
    if (entry !== 0) {
      prefix = entry & (CODES - 1)
      continue
    }
    out.write(prefix, width)
    prefix = byte
    slots[slot] = (key << WIDTH_MAX) | (newestCode + 1)
    addCode()
  }
  out.write(prefix, width)
  addCode() // Go counts one more code here, which can change the width of END_CODE
  out.write(END_CODE, width)
  return out.flushToBytes()

  /** Counts a new code. Clears the table if it is full. */
  function addCode(): void {
    newestCode++
    if (newestCode === 1 << width) width++
    if (newestCode < CODES - 1) return
    out.write(CLEAR_CODE, WIDTH_MAX)
    width = WIDTH_MIN
    newestCode = END_CODE
    slots.fill(0)
  }
}

/**
 * Decompresses data. As in Go, any bytes after the end code are ignored.
 * @param bytesMax the maximum length of the result. The limit is needed because a small input can
 *   decompress to a huge output
 * @throws CodecError if a code is undefined, the end code is missing, or the result is too long
 */
export function lzwDecompress(bytes: Uint8Array, bytesMax: number): Uint8Array {
  let out = new Uint8Array(Math.min(bytesMax, Math.max(256, bytes.length * 3)))
  let length = 0
  // A code above `END_CODE` stands for bytes that are already in `out`: `lengths[code]` bytes, starting
  // at `starts[code]`.
  const starts = new Uint32Array(CODES)
  const lengths = new Uint16Array(CODES)
  let newCode = END_CODE
  let width = WIDTH_MIN
  /** The length of the previous code's output, in bytes. 0 at the start, or if the table is full. */
  let previousLength = 0
  let position = 0
  let bits = 0
  let bitCount = 0
  for (;;) {
    while (bitCount < width) {
      if (position >= bytes.length) throw new CodecError('unexpected EOF')
      bits |= (bytes[position++] as number) << bitCount
      bitCount += 8
    }
    const code = bits & ((1 << width) - 1)
    bits >>>= width
    bitCount -= width
    if (code === END_CODE) return out.subarray(0, length)
    if (code === CLEAR_CODE) {
      newCode = END_CODE
      width = WIDTH_MIN
      previousLength = 0
      continue
    }
    if (code > newCode) throw new CodecError('lzw: invalid code')
    if (previousLength > 0) {
      // `newCode` stands for the bytes of the previous code and the first byte of `code`.
      starts[newCode] = length - previousLength
      lengths[newCode] = previousLength + 1
    }
    const end = length + (code < CLEAR_CODE ? 1 : (lengths[code] as number))
    if (end > bytesMax) throw new CodecError(`decompressed size exceeds limit (${bytesMax})`)
    if (end > out.length) {
      const larger = new Uint8Array(Math.min(bytesMax, 2 * end))
      larger.set(out)
      out = larger
    }
    if (code < CLEAR_CODE) out[length] = code
    else {
      // Copy one byte at a time, because the source and destination ranges can overlap.
      const start = starts[code] as number
      for (let i = 0; length + i < end; i++) out[length + i] = out[start + i] as number
    }
    const isTableFull = newCode === CODES - 1
    previousLength = isTableFull ? 0 : end - length
    length = end
    if (!isTableFull) newCode++
    if (newCode === 1 << width) width++
  }
}

/**
 * Returns the number of hash table slots for an input of `bytes` bytes, as a power of two. Short
 * packets need only a small table.
 */
function chooseHashTableSize(bytes: number): number {
  let slots = 256
  while (slots < 4 * bytes && slots < SLOTS_MAX) slots *= 2
  return slots
}

/**
 * Returns the index of the slot that holds the key, or of the free slot in which the key should be
 * stored.
 */
function findSlot(slots: Int32Array, key: number): number {
  const mask = slots.length - 1
  let slot = (Math.imul(key, 0x9e3779b1) >>> 12) & mask // Knuth's multiplicative hash
  for (;;) {
    const entry = slots[slot] as number
    if (entry === 0 || entry >>> WIDTH_MAX === key) return slot
    slot = (slot + 1) & mask
  }
}

/** Packs codes into bytes, starting with the lowest bits of the first byte. */
class BitWriter {
  #bytes: Uint8Array<ArrayBuffer>
  #length = 0
  #bits = 0
  #bitCount = 0

  constructor(inputBytes: number) {
    this.#bytes = new Uint8Array(inputBytes + (inputBytes >> 1) + 16) // at most 12 bits for each byte
  }

  write(code: number, width: number): void {
    this.#bits |= code << this.#bitCount
    this.#bitCount += width
    while (this.#bitCount >= 8) {
      this.#bytes[this.#length++] = this.#bits & 0xff
      this.#bits >>>= 8
      this.#bitCount -= 8
    }
  }

  flushToBytes(): Uint8Array {
    if (this.#bitCount > 0) this.#bytes[this.#length++] = this.#bits & 0xff
    return this.#bytes.subarray(0, this.#length)
  }
}
