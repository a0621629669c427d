import { isUtf8 } from 'node:buffer'

/**
 * Decodes UTF-8 without losing information. Different bytes always produce different strings, even if
 * they aren't valid UTF-8, because peers compare names byte by byte.
 *
 * An invalid byte becomes a lone surrogate from U+DC80 to U+DCFF, which `textToBytes` converts back to
 * the original byte (Python's surrogateescape, PEP 383).
 */
export function textFromBytes(bytes: Uint8Array): string {
  const buffer = asBuffer(bytes)
  if (isUtf8(buffer)) return buffer.toString()
  let text = ''
  for (let position = 0; position < buffer.length;) {
    const character = characterAt(buffer, position)
    text += character?.toString() ?? String.fromCharCode(0xdc00 + (buffer[position] as number))
    position += character?.length ?? 1
  }
  return text
}

/** Encodes a string as UTF-8, restoring any invalid bytes that `textFromBytes` escaped. */
export function textToBytes(text: string): Buffer {
  if (!ESCAPED.test(text)) return Buffer.from(text)
  // latin1 writes only the low byte of each surrogate, which is the escaped byte.
  return Buffer.concat(
    text.split(ESCAPED).map(part => Buffer.from(part, ESCAPED.test(part) ? 'latin1' : 'utf8')),
  )
}

const ESCAPED = /([\udc80-\udcff]+)/u // the capture group makes `split` return the escaped parts too

/**
 * Returns the bytes of the UTF-8 character that starts at `position`, or undefined if no valid
 * character starts there.
 */
function characterAt(bytes: Buffer, position: number): Buffer | undefined {
  for (let length = 1; length <= 4; length++) {
    const character = bytes.subarray(position, position + length)
    if (isUtf8(character)) return character
  }
  return undefined
}

/**
 * Concatenates byte arrays. The result is a plain `Uint8Array` rather than a `Buffer`, because
 * `Buffer`'s `slice` method doesn't copy.
 */
export function concat(parts: readonly Uint8Array[]): Uint8Array {
  return new Uint8Array(Buffer.concat(parts))
}

/** Returns a `Buffer` that shares memory with `bytes`, because `Buffer`'s methods are faster. */
export function asBuffer(bytes: Uint8Array): Buffer {
  return Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength)
}
