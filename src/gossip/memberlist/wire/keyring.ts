import { timingSafeEqual } from 'node:crypto'
import { MusterError } from '../../../base/tools/index.ts'

/** Thrown if the keyring refuses a change. The keys remain unchanged. */
export class KeyringError extends MusterError {
  readonly code = 'MEMBERLIST_KEYRING'
}

/**
 * The AES keys of a cluster. The first key is the primary key, which is used for encryption. Any of the
 * keys can decrypt, so that members can switch to a new key one at a time. An empty keyring turns
 * encryption off.
 */
export class Keyring {
  #keys: readonly Uint8Array[] = []

  /**
   * Creates a keyring from `keys`, dropping duplicates.
   * @throws KeyringError if a key isn't 16, 24 or 32 bytes long, or there are too many keys
   */
  constructor(keys: readonly Uint8Array[]) {
    for (const key of keys) this.install(key)
  }

  get primary(): Uint8Array | undefined {
    return this.#keys[0]
  }

  get keys(): readonly Uint8Array[] {
    return this.#keys
  }

  has(key: Uint8Array): boolean {
    return this.#keys.some(other => isSameKey(other, key))
  }

  /** Adds a key at the end. A key that is already installed keeps its place. */
  install(key: Uint8Array): void {
    if (!KEY_LENGTHS.includes(key.length)) throw new KeyringError('key size must be 16, 24 or 32 bytes')
    if (!this.has(key) && this.#keys.length >= KEYS_MAX)
      throw new KeyringError(`the keyring is full, with ${KEYS_MAX} keys; remove one first`)
    if (!this.has(key)) this.#keys = [...this.#keys, new Uint8Array(key)]
  }

  /** Makes an installed key the primary key. */
  use(key: Uint8Array): void {
    const installed = this.#keys.find(other => isSameKey(other, key))
    if (installed === undefined) throw new KeyringError('Requested key is not in the keyring')
    this.#keys = [installed, ...this.#keys.filter(other => other !== installed)]
  }

  /**
   * Removes a key. Does nothing if the key isn't installed.
   * @throws KeyringError if the key is the primary key
   */
  remove(key: Uint8Array): void {
    if (this.primary !== undefined && isSameKey(this.primary, key))
      throw new KeyringError('Removing the primary key is not allowed')
    this.#keys = this.#keys.filter(other => !isSameKey(other, key))
  }
}

/**
 * The maximum number of keys. Any member can install keys, and a packet from outside the cluster is
 * only rejected after every key has been tried. Without a limit, each such packet could take a lot of
 * CPU time.
 */
const KEYS_MAX = 64
const KEY_LENGTHS = [16, 24, 32]

function isSameKey(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && timingSafeEqual(a, b)
}
