import { isUtf8 } from 'node:buffer'

/**
 * Decodes UTF-8 text. Different bytes always give different text, even if they are not valid
 * UTF-8, because peers compare names as bytes. An invalid byte becomes a lone surrogate,
 * U+DC80 to U+DCFF. `textToBytes` turns it back into the byte (Python's surrogateescape, PEP
 * 383).
 */
export function textFromBytes(bytes: Uint8Array): string {
  const buffer = asBuffer(bytes)
  if (isUtf8(buffer)) return buffer.toString()
  let text = ''
  for (let position = 0; position < buffer.length; ) {
    const character = characterAt(buffer, position)
    text += character?.toString() ?? String.fromCharCode(0xdc00 + (buffer[position] as number))
    position += character?.length ?? 1
  }
  return text
}

/** Encodes text as UTF-8, and restores the bytes that `textFromBytes` escaped. */
export function textToBytes(text: string): Buffer {
  if (!ESCAPED.test(text)) return Buffer.from(text)
  // latin1 writes only the low byte of each surrogate, which is the escaped byte.
  return Buffer.concat(
    text.split(ESCAPED).map(part => Buffer.from(part, ESCAPED.test(part) ? 'latin1' : 'utf8')),
  )
}

const ESCAPED = /([\udc80-\udcff]+)/u // with the group, `split` also returns the escaped parts

/** Returns the bytes of the character at this position. Undefined if they are not UTF-8. */
function characterAt(bytes: Buffer, position: number): Buffer | undefined {
  for (let length = 1; length <= 4; length++) {
    const character = bytes.subarray(position, position + length)
    if (isUtf8(character)) return character
  }
  return undefined
}

/** Joins byte strings. Returns a plain `Uint8Array`, because `slice` of a `Buffer` does not copy. */
export function concat(parts: readonly Uint8Array[]): Uint8Array {
  return new Uint8Array(Buffer.concat(parts))
}

/** Returns a `Buffer` for the same memory, because its methods are faster. */
export function asBuffer(bytes: Uint8Array): Buffer {
  return Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength)
}
