import { CodecError, NeedMoreError } from './codec-error.ts'
import { MsgpackReader } from './msgpack-reader.ts'

/**
 * Finds where each msgpack value in a byte stream ends, because the messages of Serf's RPC
 * have no length field. Each scan begins where the last one stopped, so many short chunks cost
 * no more than a long one.
 */
export class ValueScanner {
  readonly #valueBytesMax: number
  #buffer: Buffer = Buffer.alloc(0)
  /** The bytes from `#start` to `#end` have not been taken yet. */
  #start = 0
  #end = 0
  /** Number of bytes of the current value that were already scanned. */
  #scanned = 0
  /** Number of values that must still be scanned: the current value, then those inside it. */
  #valuesToScan = 1

  /** @param valueBytesMax the maximum size of a value. It is checked only while a value is incomplete */
  constructor(valueBytesMax: number) {
    this.#valueBytesMax = valueBytesMax
  }

  get pendingBytes(): number {
    return this.#end - this.#start
  }

  push(chunk: Uint8Array): void {
    if (this.#end + chunk.length > this.#buffer.length) this.#grow(chunk.length)
    this.#buffer.set(chunk, this.#end)
    this.#end += chunk.length
  }

  /**
   * Removes the next value from the stream.
   * @returns the value's bytes; undefined if some are still missing
   * @throws CodecError if the value is not msgpack or is too long. Then stop using the scanner
   */
  take(): Uint8Array | undefined {
    const pending = this.#buffer.subarray(this.#start, this.#end)
    const reader = new MsgpackReader(pending, this.#scanned)
    try {
      while (this.#valuesToScan > 0) {
        const valuesInside = reader.skipWithoutChildren()
        this.#valuesToScan += valuesInside - 1 // 1 for the skipped value itself
        this.#scanned = reader.position
      }
    } catch (cause) {
      if (!(cause instanceof NeedMoreError)) throw cause
      if (pending.length + cause.bytesMissing > this.#valueBytesMax)
        throw new CodecError('value is too long', { cause })
      return undefined
    }
    const value = Uint8Array.from(pending.subarray(0, this.#scanned))
    this.#start += this.#scanned
    if (this.#start === this.#end) this.#start = this.#end = 0 // the whole buffer is free again
    this.#scanned = 0
    this.#valuesToScan = 1
    return value
  }

  /** Enlarges the buffer to twice the needed size, so that short chunks rarely cause a copy. */
  #grow(bytes: number): void {
    const larger = Buffer.alloc(2 * (this.pendingBytes + bytes))
    this.#buffer.copy(larger, 0, this.#start, this.#end)
    this.#end = this.pendingBytes
    this.#start = 0
    this.#buffer = larger
  }
}
