import type { Keyring } from '../../memberlist/index.ts'
import { messageOf } from '../../../base/tools/index.ts'
import { tryDecode } from '../../../base/codec/index.ts'
import { decodeSerfMessage, type KeyResponse } from '../messages.ts'

const KEY_QUERIES = [
  '_serf_install-key',
  '_serf_use-key',
  '_serf_remove-key',
  '_serf_list-keys',
] as const
export type KeyQuery = (typeof KEY_QUERIES)[number]

export function isKeyQuery(name: string): name is KeyQuery {
  return (KEY_QUERIES as readonly string[]).includes(name)
}

/**
 * Applies a key query to the keyring.
 * @returns the response, and whether the keyring has changed
 */
export function applyKeyQuery(
  query: KeyQuery,
  payload: Uint8Array,
  keyring: Keyring | undefined,
): { response: KeyResponse; hasChanged: boolean } {
  if (query === '_serf_list-keys') return { response: listKeys(keyring), hasChanged: false }
  if (keyring?.primary === undefined)
    return createRefusal('No keyring to modify (encryption not enabled)')
  const key = decodeRequestedKey(payload)
  if (key === undefined) return createRefusal('') // HashiCorp's Serf also refuses without giving a reason
  try {
    if (query === '_serf_install-key') keyring.install(key)
    else if (query === '_serf_use-key') keyring.use(key)
    else keyring.remove(key)
    return { response: { ...EMPTY_RESPONSE, result: true }, hasChanged: true }
  } catch (failure) {
    return createRefusal(messageOf(failure))
  }
}

/** Shortens the list of keys until the response fits into its size limit. */
export function shortenKeyList(
  response: KeyResponse,
  fits: (response: KeyResponse) => boolean,
): KeyResponse {
  const all = response.keys ?? []
  let shortened = response
  for (let count = all.length - 1; count >= 0 && !fits(shortened); count--) {
    const message = `the response has room for only ${count} of ${all.length} keys`
    shortened = { ...response, keys: all.slice(0, count), message }
  }
  return shortened
}

const EMPTY_RESPONSE = {
  type: 'keyResponse',
  keys: undefined,
  message: '',
  primaryKey: '',
  result: false,
} as const

function createRefusal(message: string): { response: KeyResponse; hasChanged: boolean } {
  return { response: { ...EMPTY_RESPONSE, message }, hasChanged: false }
}

function listKeys(keyring: Keyring | undefined): KeyResponse {
  if (keyring?.primary === undefined)
    return { ...EMPTY_RESPONSE, message: 'Keyring is empty (encryption not enabled)' }
  const toBase64 = (key: Uint8Array) => Buffer.from(key).toString('base64')
  return {
    ...EMPTY_RESPONSE,
    keys: keyring.keys.map(toBase64),
    primaryKey: toBase64(keyring.primary),
    result: true,
  }
}

const KEY_REQUEST_TYPE = 7

function decodeRequestedKey(payload: Uint8Array): Uint8Array | undefined {
  if (payload.length === 0) return undefined // an empty request crashes HashiCorp's Serf
  // HashiCorp's Serf ignores the message type in the first byte. To accept the same requests, overwrite
  // that byte with the type that `decodeSerfMessage` expects.
  const message = Uint8Array.of(KEY_REQUEST_TYPE, ...payload.subarray(1))
  const request = tryDecode(() => decodeSerfMessage(message))
  return request?.type === 'keyRequest' ? request.key : undefined
}
