/**
 * Recognizes the files in a writable layer that aren't data, because the build or every start writes those
 * same contents. Compiled code and collected assets are examples.
 */
import { existsSync, readFileSync } from 'node:fs'
import { writeFileAtomic } from '../../../base/tools/index.ts'
import {
  AppDirectory,
  digestFiles,
  type FileEntry,
  findSqliteFiles,
  isDatabaseName,
} from '../../../host/volumes/index.ts'
import { RegeneratedFiles } from '../schema.ts'

type Directories = Readonly<Record<string, AppDirectory>>
type File = Pick<FileEntry, 'prefix' | 'path'>

/** Returns the digests of the files that a second start wrote too, by path. See `saveRegeneratedFiles`. */
export function readRegeneratedFiles(layer: string): Map<string, string> {
  const path = `${layer}/regenerated.json`
  return new Map(existsSync(path) ? RegeneratedFiles.parse(JSON.parse(readFileSync(path, 'utf8'))) : [])
}

export async function saveRegeneratedFiles(
  layer: string,
  digests: ReadonlyMap<string, string>,
): Promise<void> {
  await writeFileAtomic(`${layer}/regenerated.json`, JSON.stringify([...digests]))
}

/**
 * Returns the paths of those files whose contents are the same as in the release, or as after a second start.
 * @param directories the layer's directories, by prefix
 */
export async function findRegeneratedFiles(
  layer: string,
  directories: Directories,
  files: readonly File[],
): Promise<Set<string>> {
  if (files.length === 0) return new Set()
  const restarted = readRegeneratedFiles(layer)
  const built = await digestWrittenFiles({ '': new AppDirectory(`${layer}/lower`) }, files)
  const written = await digestWrittenFiles(directories, files)
  return new Set(
    written
      .keys()
      .filter(path => [built, restarted].some(digests => digests.get(path) === written.get(path))),
  )
}

/** Returns the files' digests by path. Databases are left out, because even an empty database is data. */
export async function digestWrittenFiles(
  directories: Directories,
  files: readonly File[],
): Promise<Map<string, string>> {
  const digests = new Map<string, string>()
  for (const [prefix, directory] of Object.entries(directories)) {
    const paths = files.flatMap(file =>
      file.prefix === prefix && !isDatabaseName(file.path) ? file.path.slice(prefix.length) : [],
    )
    const databases = new Set(await findSqliteFiles(directory, paths))
    for (const [path, digest] of await digestFiles(directory, paths))
      if (!databases.has(path)) digests.set(prefix + path, digest)
  }
  return digests
}
