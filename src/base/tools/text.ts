/** Turns the bytes of a user's file into text. */
import { getBOMEncoding } from '@exodus/bytes/encoding-lite.js'
import { messageOf } from './errors.ts'

/** The size limit of a file that people write by hand. */
export const TEXT_BYTES_MAX = 2 ** 20

/**
 * Decodes UTF-8, or the encoding that a byte order mark names. Every line end becomes `\n`.
 * @param name the file's name, for the error message
 * @throws if the bytes have another encoding
 */
export function decodeText(bytes: Uint8Array, name: string): string {
  try {
    const text = decode(bytes, true)
    // UTF-16 without a byte order mark is often valid UTF-8, but has NUL characters.
    if (!text.includes('\0')) return text
  } catch {}
  throw new Error(`${name} is not valid UTF-8 text; save it as UTF-8`)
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
