/** Gives `muster import` access to this host's name, files and user accounts. */
import { readdirSync, realpathSync } from 'node:fs'
import { hostname } from 'node:os'
import {
  findAccount,
  listNonRootWritableEntries,
  hasCode,
  isRoot,
  describeReadFailure,
  readTextFile,
} from '../../base/tools/index.ts'
import { systemHostAccess } from '../../config/index.ts'
import { type ImportHost, ImportError, type SourceFile } from '../../operator/import/index.ts'

const FILE_BYTES_MAX = 4 * 2 ** 20

export const thisHost: ImportHost = {
  name: hostname(),
  readFile: path => readIfExists(path, () => readText(path)),
  listDirectory: path => readIfExists(path, () => readdirSync(path)),
  findAccount,
  listWriters: listNonRootWriters,
}

/**
 * Reads a file that the operator asked to import.
 * @throws ImportError if the file is missing or unreadable
 */
export function readSourceFile(path: string): SourceFile {
  const text = thisHost.readFile(path)
  if (text === undefined) throw new ImportError(`cannot read ${path}: there is no such file`)
  return { path, text }
}

function listNonRootWriters(path: string): (string | undefined)[] {
  const entries = isRoot() ? listNonRootWritableEntries(path).toReversed() : []
  // Many systems use the umask 002, which makes every file writable by its owner's primary group. That
  // group therefore doesn't count as an additional writer.
  const writers = entries.flatMap(({ uid, gid, sharedWith }) => {
    const owner = uid === 0 ? undefined : findAccount(String(uid))
    const isShared = sharedWith === 'all' || (sharedWith === 'group' && gid !== (owner?.gid ?? 0))
    return [...(uid === 0 ? [] : [owner?.name]), ...(isShared ? [undefined] : [])]
  })
  return [...new Set(writers)]
}

/**
 * Reads a text file. If this process runs as root and another user can change the path, the file is
 * read with that user's permissions. Otherwise, the user could replace the file with a symlink, and
 * trick root into importing one of its own secrets.
 */
function readText(path: string): string {
  const isForeign =
    isRoot() && realpathSync(path) !== '/dev/null' && listNonRootWritableEntries(path).length > 0
  return isForeign ? systemHostAccess.readEnvFile(path, undefined) : readTextFile(path, FILE_BYTES_MAX)
}

/**
 * Calls `read`, and returns undefined if the path doesn't exist. Any other error is thrown, so that an
 * unreadable file isn't mistaken for a missing file.
 */
function readIfExists<T>(path: string, read: () => T): T | undefined {
  try {
    return read()
  } catch (cause) {
    if (hasCode(cause, 'ENOENT') || hasCode(cause, 'ENOTDIR')) return undefined
    throw new ImportError(describeReadFailure(path, cause), { cause })
  }
}
