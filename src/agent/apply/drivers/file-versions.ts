import { stat } from 'node:fs/promises'

/** Maps the path of a file to its version: inode, size and time, or `missing`. */
export type FileVersions = ReadonlyMap<string, string>

/** Maps each path to a text that changes when the file changes, or to `missing`. */
export async function readVersions(paths: readonly string[]): Promise<FileVersions> {
  const versions = new Map<string, string>()
  for (const path of paths) {
    const file = await stat(path, { bigint: true }).catch(() => undefined)
    versions.set(path, file === undefined ? 'missing' : `${file.ino} ${file.size} ${file.mtimeNs}`)
  }
  return versions
}
