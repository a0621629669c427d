import { MusterError } from '../tools/index.ts'

/** The bytes of a message are invalid. */
export class CodecError extends MusterError {
  readonly code: string = 'CODEC_MALFORMED'
}

/**
 * Thrown when the input ends in the middle of a value. If the input is a packet, the packet is invalid.
 * If it is a stream, the rest may still arrive, so decode again once at least `bytesMissing` more bytes
 * are available.
 */
export class NeedMoreError extends CodecError {
  override readonly code = 'CODEC_NEED_MORE'
  readonly bytesMissing: number

  constructor(bytesMissing: number) {
    super('unexpected EOF')
    this.bytesMissing = bytesMissing
  }
}

/** Returns the result of `decode`, or undefined if `decode` throws a `CodecError`. */
export function tryDecode<T>(decode: () => T): T | undefined {
  try {
    return decode()
  } catch (failure) {
    if (failure instanceof CodecError) return undefined
    throw failure
  }
}
