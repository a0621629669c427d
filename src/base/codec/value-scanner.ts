import { CodecError, NeedMoreError } from './codec-error.ts'
import { MsgpackReader } from './msgpack-reader.ts'

/**
 * Splits a byte stream into msgpack values. This is needed because Serf's RPC messages have no length
 * field. Each scan resumes where the previous one stopped, so many short chunks cost no more than a
 * single long one.
 */
export class ValueScanner {
  readonly #valueBytesMax: number
  #buffer: Buffer = Buffer.alloc(0)
  /** The bytes from `#start` to `#end` have been received, but not yet returned by `takeNextValue`. */
  #start = 0
  #end = 0
  /** Number of bytes of the current value that were already scanned. */
  #scanned = 0
  /**
   * The number of values that remain to be scanned. It starts at 1 for the top-level value, and grows
   * as nested values are found.
   */
  #valuesToScan = 1

  /**
   * @param valueBytesMax the maximum size of a value in bytes. It is only enforced while a value is
   *   incomplete
   */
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
   * Removes the next complete value from the stream.
   * @returns the value's bytes, or undefined if the value is still incomplete
   * @throws CodecError if the value is not valid msgpack or is too long. Don't use the scanner after
   *   that
   */
  takeNextValue(): Uint8Array | undefined {
    const pending = this.#buffer.subarray(this.#start, this.#end)
    const reader = new MsgpackReader(pending, this.#scanned)
    try {
      while (this.#valuesToScan > 0) {
        const valuesInside = reader.skipWithoutChildren()
        this.#valuesToScan += valuesInside - 1 // subtract 1 for the value that was just skipped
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
