import { MusterError } from '../tools/index.ts'

/** The bytes of a message are invalid. */
export class CodecError extends MusterError {
  readonly code: string = 'CODEC_MALFORMED'
}

/**
 * The input ended inside a value. If the input is a packet, it is invalid. If it is a stream,
 * the rest can still arrive: decode again after at least `bytesMissing` more bytes.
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
export function ifValid<T>(decode: () => T): T | undefined {
  try {
    return decode()
  } catch (failure) {
    if (failure instanceof CodecError) return undefined
    throw failure
  }
}
