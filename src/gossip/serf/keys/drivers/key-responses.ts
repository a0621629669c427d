import { assert, messageOf } from '../../../../base/tools/index.ts'
import type { Keyring } from '../../../memberlist/index.ts'
import { applyKeyQuery, isKeyQuery, shortenKeyList } from '../key-query.ts'
import { encodeSerfMessage, type QueryMessage } from '../../messages.ts'
import { writeKeyringFile } from './keyring-file.ts'

interface KeyringConfig {
  readonly keyring?: Keyring | undefined
  readonly keyringPath?: string | undefined
}

/**
 * Applies a key query to the keyring, saves any change to the keyring file, and returns the encoded
 * response.
 * @param fits returns true if a payload is small enough for a query response
 */
export async function handleKeyQuery(
  { name, payload }: QueryMessage,
  config: KeyringConfig,
  fits: (payload: Uint8Array) => boolean,
): Promise<Uint8Array> {
  assert(isKeyQuery(name), `${name} is not a key query`)
  const { response, hasChanged } = applyKeyQuery(name, payload, config.keyring)
  if (!hasChanged)
    return encodeSerfMessage(shortenKeyList(response, answer => fits(encodeSerfMessage(answer))))
  const error = await saveKeyring(config)
  if (error === undefined) return encodeSerfMessage(response)
  // Report a failure, because the change was only made in memory and a restart would undo it.
  return encodeSerfMessage({ ...response, result: false, message: error })
}

/**
 * Writes the keyring file, if one is configured.
 * @returns an error message if writing failed, and undefined otherwise
 */
async function saveKeyring({ keyring, keyringPath }: KeyringConfig): Promise<string | undefined> {
  if (keyring === undefined || keyringPath === undefined) return undefined
  try {
    await writeKeyringFile(keyringPath, keyring)
    return undefined
  } catch (failure) {
    return `the keyring was not saved: ${messageOf(failure)}`
  }
}
