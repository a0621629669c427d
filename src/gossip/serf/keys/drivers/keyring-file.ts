import { chmod, link, realpath, rm, stat } from 'node:fs/promises'
import {
  hasCode,
  type Log,
  messageOf,
  readRegularFile,
  removeLeftoverTemporaries,
  writeFileAtomic,
} from '../../../../base/tools/index.ts'
import { Keyring } from '../../../memberlist/index.ts'
import { KeyringFileError } from '../../errors.ts'

/**
 * The size limit of the keyring file, the same as for all configuration files. A keyring has only a few
 * hundred bytes.
 */
const FILE_BYTES_MAX = 4 * 1024 * 1024

/**
 * Parses a JSON list of keys in base64. The first key is the primary key.
 * @throws Error if the list is invalid
 */
function parseKeyring(text: string): Keyring {
  const content = parseSecretJson(text)
  if (!Array.isArray(content) || content.length === 0) throw new TypeError('it has no keys')
  return new Keyring(content.map(decodeKey))
}

/**
 * Parses JSON that contains secret keys. On failure, it throws a generic error, because the message
 * from `JSON.parse` could leak a key into the log.
 */
export function parseSecretJson(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    throw new SyntaxError('it is not JSON')
  }
}

/**
 * Returns the path of the keyring's backup copy. The agent uses the copy if the keyring file is
 * damaged.
 */
export function lastGoodKeyringPath(path: string): string {
  return `${path}.last-good`
}

/**
 * Saves `keyring` as the last-good copy, which the agent falls back on if the keyring file gets
 * damaged. If the keyring file is already damaged, it is moved aside and rewritten from `keyring`.
 * Never throws.
 */
export async function repairKeyringFile(path: string, keyring: Keyring, log: Log): Promise<void> {
  try {
    const target = await realpath(path) // resolve symlinks, so that replacing the file leaves the link intact
    if (!(await stat(target)).isFile()) return
    await removeLeftoverTemporaries(target) // because they can contain keys
    const text = await readRegularFile(target, FILE_BYTES_MAX)
    try {
      parseKeyring(text)
    } catch (failure) {
      const aside = `${target}.set-aside`
      await rm(aside, { force: true })
      await link(target, aside) // link instead of rename, so that the file survives if the next write fails
      await writeFileAtomic(target, formatKeyring(keyring), 0o600)
      const sentence =
        'the keyring file was damaged; moved it aside and wrote it again from the last good copy'
      log.error({ path, reason: messageOf(failure), aside }, sentence)
    }
    await writeFileAtomic(lastGoodKeyringPath(path), formatKeyring(keyring), 0o600)
  } catch (failure) {
    if (hasCode(failure, 'ENOENT')) return // the file is only created when the keys first change
    const sentence =
      'cannot save a copy of the keyring; if the keyring file gets damaged, this node cannot start'
    log.warn({ path: lastGoodKeyringPath(path), reason: messageOf(failure) }, sentence)
  }
}

/**
 * Writes the keyring file, and then its last-good copy. An existing file keeps its mode, and a symlink
 * remains a symlink. If the copy can't be updated, it is deleted, because an outdated copy could bring
 * back a removed key.
 * @throws KeyringFileError if the path isn't a regular file, or the system's error if writing fails
 */
export async function writeKeyringFile(path: string, keyring: Keyring): Promise<void> {
  const content = formatKeyring(keyring)
  const mode = await readFileMode(path) // undefined if there is no file yet
  const target = mode === undefined ? path : await realpath(path)
  await writeFileAtomic(target, content, 0o600)
  if (mode !== undefined) await chmod(target, mode)
  const copy = lastGoodKeyringPath(path)
  await writeFileAtomic(copy, content, 0o600).catch(() => rm(copy, { force: true }))
}

function formatKeyring(keyring: Keyring): string {
  const keys = keyring.keys.map(key => Buffer.from(key).toString('base64'))
  return JSON.stringify(keys, undefined, 2)
}

function decodeKey(text: unknown): Uint8Array {
  if (typeof text !== 'string' || !/^[A-Za-z0-9+/]+={0,2}$/.test(text))
    throw new TypeError('a key is not valid base64')
  return Buffer.from(text, 'base64')
}

/**
 * Returns a file's permission bits, or undefined if the file doesn't exist.
 * @throws KeyringFileError if the path isn't a regular file
 */
async function readFileMode(path: string): Promise<number | undefined> {
  try {
    const stats = await stat(path)
    if (!stats.isFile())
      throw new KeyringFileError(`cannot use keyring file ${path}: it is not a regular file`)
    return stats.mode & 0o777
  } catch (failure) {
    if (hasCode(failure, 'ENOENT')) return undefined
    throw failure
  }
}
