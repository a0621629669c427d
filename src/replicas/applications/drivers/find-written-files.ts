/** Finds the data that an application wrote outside its volumes, without changing anything. */
import {
  existsSync,
  lstatSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  realpathSync,
  type Stats,
} from 'node:fs'
import { resolve } from 'node:path'
import { messageOf } from '../../../base/tools/index.ts'
import { toShortName } from '../../../cluster/tags/tags.ts'
import { findContainerData, isSetAside } from '../../../host/supervisor/index.ts'
import {
  AppDirectory,
  classifyPath,
  compareImportance,
  type FileEntry,
  findSqliteFiles,
  groupDataFiles,
  isWithin,
  listFiles,
  type NamedPaths,
  type WrittenGroup,
  type WrittenPath,
} from '../../../host/volumes/index.ts'
import { isProcessTree, applicationPaths, type Release, type WrittenFiles } from '../schema.ts'
import {
  type DeclaredPathsByService,
  listDeclaredPathsInRelease,
  NO_PATHS,
  PROCESSES,
  serviceOfReplica,
} from '../declared-paths.ts'
import { listReplicaContainers, type ApplicationStorage } from './application-storage.ts'
import { readReleasesOfCompletedDeploys } from './application-files.ts'
import { findRegeneratedFiles, readRegeneratedFiles } from './regenerated-files.ts'

/**
 * Limits how many cache and temporary files are checked to see if they are really SQLite databases. The
 * limit is the total length of their paths, in characters. It is doubled for a file whose size is a
 * multiple of 512 bytes, because every SQLite database has such a size.
 */
const SCRATCH_LENGTH_MAX = 2_000_000
const LINKS_MAX = 8
const PATHS_MAX = 1_000
/**
 * Matches source code files. A directory that contains code must be replaced by each release, so it
 * can't be kept as a whole. `index.php` and `index.html` don't count, because they often only exist to
 * hide a directory listing.
 */
const SOURCE_CODE_FILE =
  /(?<!(^|\/)index)\.(php|html?)$|\.([cm]?[jt]sx?|py|rb|go|rs|java|jar|exs?|sh|sql|prisma|s?css)$/

/**
 * Finds the data that the application's processes, and the last container of each replica, wrote
 * outside their volumes. This also works after the services were stopped. Never rejects, because errors
 * are returned in each entry's `problem`.
 * @param named the paths that the next release's settings declare. The paths that were declared by the
 *   release that wrote the files always apply too.
 */
export async function findWrittenFiles(
  storage: ApplicationStorage,
  named: DeclaredPathsByService = {},
): Promise<WrittenFiles[]> {
  const summarize = (replica: string, paths: Promise<readonly WrittenPath[]>): Promise<WrittenFiles> =>
    paths.then(
      all => ({
        replica,
        paths: all
          .toSorted(compareImportance)
          .slice(0, PATHS_MAX)
          .map(({ path, example, bytes, kind }) => ({ path, example, bytes, kind })),
      }),
      failure => ({ replica, paths: [], problem: messageOf(failure) }),
    )
  const release = findLastRelease(storage)
  const layer = findLastLayer(storage)
  const searches = layer ? [summarize(PROCESSES, findLayerData(layer, release, named[PROCESSES]))] : []
  const images = Object.entries(release?.settings.services ?? {}).filter(([, { image }]) => image)
  const mayBePurged = release === undefined && Object.keys(named).some(name => name !== PROCESSES)
  try {
    for (const [replica, [last]] of images.length > 0 || mayBePurged
      ? await listReplicaContainers(storage)
      : [])
      if (last && !isSetAside(last))
        searches.push(
          summarize(
            replica,
            findContainerData(
              storage.volumes.docker,
              last,
              named[serviceOfReplica(replica)] ?? NO_PATHS,
            ),
          ),
        )
  } catch (failure) {
    searches.push(...images.map(([name]) => summarize(toShortName(name), Promise.reject(failure))))
  }
  return (await Promise.all(searches)).filter(({ paths, problem }) => paths.length > 0 || problem)
}

/**
 * Returns the directory of the writable layer in which the application's processes last ran. Returns
 * undefined if there is no such layer, or if the application was removed and the layer's files have
 * already been saved in snapshots.
 */
export function findLastLayer(storage: ApplicationStorage): string | undefined {
  const paths = applicationPaths(storage.stateDir, storage.application)
  const id = findLastRelease(storage)?.writableLayer
  if (id === undefined || !existsSync(paths.layer(id))) return undefined
  if (readReleasesOfCompletedDeploys(storage.stateDir, storage.application)[0]?.origin)
    return realpathSync(paths.layer(id))
  // The application was removed, so the symlink `layers/ID` may already point to a new layer. Instead
  // of following it, find the newest `layers/ID.TIMESTAMP` directory whose deploy was completed.
  const layers = readdirSync(paths.layers)
    .filter(name => name.startsWith(`${id}.`))
    .sort()
    .map(paths.layer)
  const last = layers.findLast(layer => existsSync(`${layer}/complete`))
  return last && !existsSync(`${last}/aside`) ? last : undefined
}

/** Maps each path prefix in a writable layer to the snapshot directory in which its files are saved. */
export const LAYER_PARTS: Readonly<Record<string, string>> = {
  '': 'code',
  '~/': 'home',
  '/tmp/': 'tmp',
}

/**
 * Returns the directories of a writable layer that processes write to. Each key is the prefix with
 * which paths in that directory are shown to the user.
 */
export function listLayerDirectories(layer: string) {
  return {
    '': new AppDirectory(`${layer}/files`),
    '~/': new AppDirectory(`${layer}/current/home`),
    '/tmp/': new AppDirectory(`${layer}/current/tmp`),
  }
}

/** Adds the `ephemeral` paths of the release that ran in a layer to the given paths. */
export function withReleaseEphemeralPaths(
  release: Release | undefined,
  { kept, ephemeral } = NO_PATHS,
): NamedPaths {
  return {
    kept,
    ephemeral: [...ephemeral, ...(listDeclaredPathsInRelease(release)[PROCESSES]?.ephemeral ?? [])],
  }
}

/**
 * Lists the data that processes wrote to a writable layer, grouped by directory where possible.
 * @param release the release that ran in the layer
 * @throws if the files can't be listed, if there are too many paths, or if a path can't be expressed in
 *   `muster.yaml`
 */
export async function findLayerData(
  layer: string,
  release: Release | undefined,
  declaredPaths = NO_PATHS,
): Promise<WrittenGroup[]> {
  const named = withReleaseEphemeralPaths(release, declaredPaths)
  const directories = listLayerDirectories(layer)
  const isReleased = createReleaseFileMatcher(layer)
  const chooseDirectory = createDataDirectoryChooser(`${layer}/lower`)
  // A directory can contain millions of files, so only remember its most important file and its total
  // size.
  const dataDirectories = new Map<string, { best: { example: string; bytes: number }; bytes: number }>()
  const singleFiles = new Map<string, number>()
  const scratch: Pick<FileEntry, 'prefix' | 'path'>[] = []
  let scratchLength = 0
  for await (const entry of listFilesExceptRegenerated(layer, named, isReleased)) {
    const { prefix, path, bytes } = entry
    const [group] = groupDataFiles([path], new Set(), named, chooseDirectory)
    const dataDirectory = group && dataDirectories.get(group.path)
    const file = { example: path, bytes }
    if (dataDirectory !== undefined) {
      dataDirectory.bytes += bytes
      if (compareImportance(file, dataDirectory.best) < 0 && !isReleased(entry))
        dataDirectory.best = file
      continue
    }
    if (classifyPath(path, named) === 'ephemeral' || isReleased(entry)) continue
    if (group === undefined) {
      if (scratchLength > SCRATCH_LENGTH_MAX * (bytes % 512 === 0 ? 2 : 1)) continue
      scratch.push({ prefix, path })
      scratchLength += path.length
      continue
    }
    if ((prefix === '' && /^~(\/|$)/.test(path)) || group.path.includes('\uFFFD'))
      throw new Error(`the path ${JSON.stringify(path)} cannot be expressed in muster.yaml`)
    if (group.kind === 'folder') dataDirectories.set(group.path, { best: file, bytes })
    else singleFiles.set(path, bytes)
    if (dataDirectories.size + singleFiles.size === PATHS_MAX)
      throw new Error(
        `it wrote to too many directories to list (for example ${JSON.stringify(path)}). Add their parent directory to "data" or "ephemeral"`,
      )
  }
  const databases = new Set<string>()
  for (const [prefix, directory] of Object.entries(directories)) {
    const paths = scratch.flatMap(each =>
      each.prefix === prefix ? each.path.slice(prefix.length) : [],
    )
    for (const path of await findSqliteFiles(directory, paths)) databases.add(prefix + path)
  }
  const files = [
    ...singleFiles.keys(),
    ...[...dataDirectories.values()].map(({ best }) => best.example),
  ]
  const all = databases.size > 0 ? [...files, ...scratch.map(({ path }) => path)] : files
  return groupDataFiles(all, databases, named, chooseDirectory).map(group => ({
    ...group,
    bytes: dataDirectories.get(group.path)?.bytes ?? singleFiles.get(group.example),
  }))
}

/** Lists the regular files of a writable layer, without those that `findRegeneratedFiles` recognizes. */
async function* listFilesExceptRegenerated(
  layer: string,
  { kept }: NamedPaths,
  isReleased: (entry: FileEntry) => boolean,
): AsyncGenerator<FileEntry> {
  const directories = listLayerDirectories(layer)
  const restarted = readRegeneratedFiles(layer)
  const candidates: FileEntry[] = []
  for await (const entry of listFiles(directories)) {
    const { type, prefix, path, bytes } = entry
    if (type !== 'f') continue
    const isLikeBuilt =
      prefix === '' && statInTree(`${layer}/lower`, path)?.size === bytes && !isReleased(entry)
    // The operator may want to keep a file even though it is still as every start writes it.
    const isCandidate = (isLikeBuilt || restarted.has(path)) && !kept.some(each => isWithin(each, path))
    if (isCandidate) candidates.push(entry)
    else yield entry
  }
  const regenerated = await findRegeneratedFiles(layer, directories, candidates)
  yield* candidates.filter(({ path }) => !regenerated.has(path))
}

/** Returns the most recent release that had services and whose deploy completed. */
export function findLastRelease(storage: ApplicationStorage): Release | undefined {
  return readReleasesOfCompletedDeploys(storage.stateDir, storage.application).find(
    release => release?.origin,
  )
}

/**
 * Returns a function that tests whether a file in a writable layer came from a release, rather than
 * being written by the application. A release's file ends up in the layer as soon as it is opened for
 * writing, and the layer also holds the assets of other releases. Without an overlay file system, the
 * layer contains all of the release's files.
 */
export function createReleaseFileMatcher(layer: string): (entry: FileEntry) => boolean {
  const treesDirectory = resolve(layer, '../../trees')
  const trees = readdirSync(treesDirectory).filter(isProcessTree)
  const assets = new Set(
    existsSync(`${layer}/assets`) ? readFileSync(`${layer}/assets`, 'utf8').split('\0') : [],
  )
  const isIn = (tree: string, { path, bytes, modifiedMs }: FileEntry) => {
    const stats = statInTree(`${treesDirectory}/${tree}/files`, path)
    return stats?.size === bytes && Math.floor(stats.mtimeMs / 1_000) === Math.floor(modifiedMs / 1_000)
  }
  return entry =>
    entry.prefix === '' && (assets.has(entry.path) || trees.some(tree => isIn(tree, entry)))
}

/**
 * Returns a function that chooses which of a written file's parent directories to treat as data. It
 * picks the outermost directory that is empty in the release, or else the file's own directory if that
 * contains no code.
 */
function createDataDirectoryChooser(tree: string) {
  const contentCache = new Map<string, 'empty' | 'files' | 'code'>()
  const classifyContent = (directory: string): 'empty' | 'files' | 'code' => {
    if (!statInTree(tree, directory)?.isDirectory()) return 'empty'
    const all = contentCache.has(directory)
      ? [contentCache.get(directory)]
      : readdirSync(`${tree}/${directory}`, { withFileTypes: true }).map(entry => {
          if (entry.isDirectory()) return classifyContent(`${directory}/${entry.name}`)
          return entry.name.startsWith('.')
            ? 'empty'
            : SOURCE_CODE_FILE.test(entry.name)
              ? 'code'
              : 'files'
        })
    const content = all.includes('code') ? 'code' : all.includes('files') ? 'files' : 'empty'
    contentCache.set(directory, content)
    return content
  }
  return (directories: readonly string[]) =>
    directories.find(
      directory =>
        directory !== '~' &&
        !directory.startsWith('/') &&
        (classifyContent(directory) === 'empty' ||
          (directory === directories.at(-1) && classifyContent(directory) === 'files')),
    )
}

/**
 * Returns the stats of a path in a release's files, or undefined if the path doesn't exist there. Only
 * follows symlinks that stay inside `tree`, because a build can create symlinks to anywhere. There is
 * no race condition, because a release's files never change.
 */
function statInTree(tree: string, path: string): Stats | undefined {
  const rest = path.split('/')
  const walked: string[] = []
  let links = 0
  for (let name = rest.shift(); name !== undefined; name = rest.shift()) {
    if (name === '..' && walked.pop() === undefined) return undefined
    if (['', '.', '..'].includes(name)) continue
    const current = [tree, ...walked, name].join('/')
    const stats = lstatSync(current, { throwIfNoEntry: false })
    const target = stats?.isSymbolicLink() ? readlinkSync(current) : undefined
    if (target === undefined && (stats === undefined || rest.length === 0)) return stats
    if (target === undefined ? !stats?.isDirectory() : target.startsWith('/') || ++links > LINKS_MAX)
      return undefined
    if (target === undefined) walked.push(name)
    else rest.unshift(...target.split('/'))
  }
  return lstatSync(`${[tree, ...walked].join('/')}/.`)
}
