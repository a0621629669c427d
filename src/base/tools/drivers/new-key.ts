import { randomBytes } from 'node:crypto'

const KEY_BYTES = 32

/** Returns a new random key in base64. */
export function generateKey(): string {
  return randomBytes(KEY_BYTES).toString('base64')
}
