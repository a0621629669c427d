import { stat } from 'node:fs/promises'

/**
 * Maps each file's path to its version. A version is a string made of the inode, size and modification
 * time, or `missing` if the file doesn't exist.
 */
export type FileVersions = ReadonlyMap<string, string>

/**
 * Returns a version string for each path, which changes whenever the file does. The version is
 * `missing` if the file can't be found.
 */
export async function readFileVersions(paths: readonly string[]): Promise<FileVersions> {
  const versions = new Map<string, string>()
  for (const path of paths) {
    const file = await stat(path, { bigint: true }).catch(() => undefined)
    versions.set(path, file === undefined ? 'missing' : `${file.ino} ${file.size} ${file.mtimeNs}`)
  }
  return versions
}
