/** Turns the bytes of a user's file into text. */
import { getBOMEncoding } from '@exodus/bytes/encoding-lite.js'
import { messageOf, MusterError } from './errors.ts'

/** The size limit of a file that people write by hand. */
export const TEXT_BYTES_MAX = 2 ** 20

/** A file could be read, but it is damaged or has an encoding that Muster doesn't guess. */
export class NotTextError extends MusterError {
  readonly code = 'NOT_TEXT'
  readonly #bytes: Uint8Array

  constructor(bytes: Uint8Array, name: string) {
    super(`${name} is not valid UTF-8 text; save it as UTF-8`)
    this.#bytes = bytes
  }

  /** Returns what can be read of the file, which may contain secrets. */
  salvage(): string {
    return decodeForSearch(this.#bytes)
  }
}

/**
 * Decodes UTF-8, or the encoding that a byte order mark names. Every line end becomes `\n`.
 * @param name the file's name, for the error message
 * @throws NotTextError if the bytes have another encoding
 */
export function decodeText(bytes: Uint8Array, name: string): string {
  try {
    const text = decode(bytes, true)
    // UTF-16 without a byte order mark is often valid UTF-8, but has NUL characters.
    if (!text.includes('\0')) return text
  } catch {}
  throw new NotTextError(bytes, name)
}

/** Like `decodeText`, but replaces invalid bytes. Only use it to search another program's files. */
export function decodeForSearch(bytes: Uint8Array): string {
  return decode(bytes, false)
}

/** @throws if `size` is above `bytesMax` */
export function assertSize(size: number, bytesMax: number, name: string): void {
  if (size <= bytesMax) return
  const limit = bytesMax % 2 ** 20 === 0 ? `${bytesMax / 2 ** 20} MiB` : `${bytesMax} bytes`
  throw new Error(`${name} is larger than ${limit}`)
}

/** Returns the message for a file that can't be read or parsed. It names the file once. */
export function describeReadFailure(path: string, failure: unknown): string {
  const message = messageOf(failure)
  return message.startsWith(path) ? message : `cannot read ${path}: ${message}`
}

function decode(bytes: Uint8Array, fatal: boolean): string {
  const decoder = new TextDecoder(getBOMEncoding(bytes) ?? 'utf-8', { fatal })
  return decoder.decode(bytes).replace(/\r\n?/g, '\n')
}
