import { createCipheriv, createDecipheriv } from 'node:crypto'
import { CodecError, concat } from '../../../base/codec/index.ts'
import type { Keyring } from './keyring.ts'

/** Number of bytes that `encryptPayload` adds: version (1), nonce (12) and tag (16). */
export const ENCRYPTION_OVERHEAD_BYTES = 29
export const NONCE_BYTES = 12
const TAG_BYTES = 16
const NO_BYTES = new Uint8Array(0)

/**
 * Encrypts with AES-GCM in memberlist's format, version 1: version byte, nonce, ciphertext,
 * tag.
 * @param nonce 12 bytes, never used before with this key
 * @param aad bytes that are authenticated but not encrypted
 */
export function encryptPayload(
  plaintext: Uint8Array,
  { key, nonce, aad = NO_BYTES }: { key: Uint8Array; nonce: Uint8Array; aad?: Uint8Array },
): Uint8Array {
  const cipher = createCipheriv(cipherName(key), key, nonce)
  cipher.setAAD(aad)
  const body = cipher.update(plaintext)
  cipher.final()
  return concat([Uint8Array.of(1), nonce, body, cipher.getAuthTag()])
}

/**
 * Thrown if no key can decrypt a payload, because it was encrypted with an unknown key or isn't
 * encrypted at all.
 */
export class UndecryptableError extends CodecError {}

/** Returns true if the error or any of its causes is an `UndecryptableError`. */
export function isUndecryptable(thrown: unknown): boolean {
  for (let error = thrown; error instanceof Error; error = error.cause)
    if (error instanceof UndecryptableError) return true
  return false
}

/**
 * Decrypts a payload in memberlist's encryption format, version 0 or 1, by trying each key of the
 * keyring. Version 0 pads the plaintext to 16-byte blocks.
 * @throws CodecError if the payload is malformed, or UndecryptableError if none of the keys can decrypt
 *   it
 */
export function decryptPayload(
  payload: Uint8Array,
  keyring: Keyring,
  aad: Uint8Array = NO_BYTES,
): Uint8Array {
  const version = payload[0]
  if (version === undefined) throw new CodecError('the encrypted message is empty')
  if (version > 1) throw new CodecError(`unknown encryption version ${version}`)
  const bytesMin = version === 0 ? ENCRYPTION_OVERHEAD_BYTES + 16 : ENCRYPTION_OVERHEAD_BYTES
  if (payload.length < bytesMin)
    throw new CodecError(`the encrypted message is too short (${payload.length} bytes)`)
  for (const key of keyring.keys) {
    const plaintext = decryptWith(key, payload, aad)
    if (plaintext === undefined) continue
    return version === 0 ? removePadding(plaintext) : plaintext
  }
  throw new UndecryptableError("none of the receiver's keys can decrypt the message")
}

/**
 * Decrypts with one key. Returns undefined if the authentication tag is wrong: the key does not match,
 * or bytes were changed.
 */
function decryptWith(key: Uint8Array, payload: Uint8Array, aad: Uint8Array): Uint8Array | undefined {
  const decipher = createDecipheriv(cipherName(key), key, payload.subarray(1, 1 + NONCE_BYTES))
  decipher.setAAD(aad)
  decipher.setAuthTag(payload.subarray(payload.length - TAG_BYTES))
  const plaintext = decipher.update(payload.subarray(1 + NONCE_BYTES, payload.length - TAG_BYTES))
  try {
    decipher.final()
  } catch {
    return undefined // `final` throws only for a wrong tag
  }
  return plaintext
}

function cipherName(key: Uint8Array) {
  return `aes-${key.length * 8}-gcm` as 'aes-128-gcm' | 'aes-192-gcm' | 'aes-256-gcm'
}

/**
 * Removes the padding that encryption version 0 adds. The last byte gives the number of padding bytes,
 * and the values of the other padding bytes aren't checked.
 */
function removePadding(plaintext: Uint8Array): Uint8Array {
  const padding = plaintext[plaintext.length - 1] ?? 0
  if (padding > plaintext.length)
    throw new CodecError(
      `the padding (${padding} bytes) is longer than the message (${plaintext.length} bytes)`,
    )
  return plaintext.subarray(0, plaintext.length - padding)
}
