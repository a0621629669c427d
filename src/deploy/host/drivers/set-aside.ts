/**
 * Handles the files that an application wrote outside its volumes, after the process or container that
 * wrote them has stopped. If the operator asked for it, the files are moved into a volume. Otherwise
 * they are "set aside": data is saved in pinned snapshots, and caches, logs and temporary files in
 * short-lived snapshots.
 */
import { existsSync, mkdirSync } from 'node:fs'
import { posix } from 'node:path'
import { type InspectedContainer, listContainers } from '../../../base/docker/index.ts'
import { messageOf, printable, run, shell } from '../../../base/tools/index.ts'
import { toFullName } from '../../../cluster/tags/tags.ts'
import {
  listAnonymousVolumes,
  ASIDE_PREFIX,
  findContainerData,
  isSetAside,
  mountLayer,
  removeContainer,
  findScratchLocations,
  resolveContainerPaths,
} from '../../../host/supervisor/index.ts'
import {
  AppDirectory,
  classifyPath,
  DATA_DIR,
  type FileEntry,
  isWithin,
  listFiles,
  type NamedPaths,
  packFiles,
  unpackFiles,
  type WrittenArchive,
  type WrittenPath,
} from '../../../host/volumes/index.ts'
import type { MovedFiles } from '../../../host/volumes/schema.ts'
import {
  listReplicaContainers,
  findLayerData,
  type ApplicationStorage,
  isWrittenFilesVolume,
  findLastLayer,
  LAYER_PARTS,
  listLayerDirectories,
  type DeclaredPathsByService,
  NO_PATHS,
  PROCESSES,
  createReleaseFileMatcher,
  serviceOfReplica,
  withReleaseEphemeralPaths,
  toWrittenFilesVolumeName,
} from '../../../replicas/applications/index.ts'
import {
  applicationPaths,
  type Release,
  type ReleasedService,
} from '../../../replicas/applications/schema.ts'
import { shortIdOf } from '../../../replicas/backups/index.ts'
import { Disk } from './disk.ts'

/**
 * Identifies the files that don't need to be set aside, because the configuration lists their paths or
 * they were moved into a volume.
 */
export interface SetAsideOptions {
  readonly named: DeclaredPathsByService
  readonly moved: readonly MovedFiles[]
  readonly onLine: (line: string) => void
}

type Directories = Readonly<Record<string, AppDirectory>>

const SQLITE_SUFFIXES = ['', '-wal', '-shm', '-journal']
/**
 * The size limits for a snapshot of caches, logs and temporary files. If the files don't all fit, the
 * smallest are saved.
 */
const SCRATCH = { bytesMax: 64 * 2 ** 20, pathsLengthMax: 8_000_000 }
const BLOCK_BYTES = 4_096

/**
 * Returns archives of the given paths, which a replica wrote outside its volumes, so that they can be
 * unpacked into a volume.
 * @throws if the writable layer no longer exists, or if the container is still running
 */
export async function readWrittenFiles(
  storage: ApplicationStorage,
  { replica, paths }: MovedFiles,
): Promise<WrittenArchive[]> {
  if (replica !== PROCESSES) {
    const [container] = (await listReplicaContainers(storage)).get(replica) ?? []
    // If the container is gone, there is nothing to move, because the agent only removes containers
    // that hold no data.
    if (container === undefined) return []
    if (container.State.Running) throw new Error(`${replica} is still running`)
    return paths.map(path => ({
      into: '.',
      read: signal => readFromContainer(storage, container, `${path}/.`, signal),
    }))
  }
  const layer = findLastLayer(storage)
  if (layer === undefined) throw new Error('the files that the application wrote no longer exist')
  mountLayer(layer)
  const home = listLayerDirectories(layer)['~/']
  // Read from the merged overlay, so that the files that the release shipped under these paths are
  // included.
  const code = new AppDirectory(`${layer}/current/app`)
  // Leave out symlinks that point into the volume, because their targets are already stored there.
  const exceptLinksTo = storage.volumes.resolveMountSource(DATA_DIR)
  return paths.map(path => {
    const isInHome = path.startsWith('~/')
    const pathsWithSuffixes = SQLITE_SUFFIXES.map(suffix => (isInHome ? path.slice(2) : path) + suffix)
    const read = (signal: AbortSignal) =>
      packFiles(isInHome ? home : code, { paths: pathsWithSuffixes, exceptLinksTo, signal })
    return { into: isInHome ? '~' : '.', read }
  })
}

/**
 * Saves the files that the application wrote to a layer in snapshots. Nothing may be running in the
 * layer. Never rejects.
 * @returns false if the files couldn't be saved, in which case the layer must not be deleted
 */
export async function saveLayerFilesInSnapshots(
  storage: ApplicationStorage,
  layer: string,
  release: Release | undefined,
  options: SetAsideOptions,
): Promise<boolean> {
  if (existsSync(`${layer}/aside`)) return true
  const directories = listLayerDirectories(layer)
  const given = options.named[PROCESSES]
  const found = await findLayerData(layer, release, given).catch(() => undefined)
  const paths = found ? choosePathsToSave(found, PROCESSES, options) : Object.keys(directories)
  const copy = (all: readonly string[]) => (files: AppDirectory, signal: AbortSignal) =>
    copyPaths(directories, all, files, prefix => LAYER_PARTS[prefix] ?? '', signal)
  try {
    const isReleased = createReleaseFileMatcher(layer)
    const isScratch = createScratchMatcher(withReleaseEphemeralPaths(release, given), paths)
    const scratch = found
      ? await findScratchFiles(directories, entry => isScratch(entry.path) && !isReleased(entry))
      : []
    await saveDataFiles(storage, { replica: PROCESSES, paths, copy: copy(paths) }, options)
    await saveScratchFiles(
      storage,
      { replica: PROCESSES, paths: scratch, copy: copy(scratch) },
      options,
    )
    // Mark the layer as set aside (its files are saved), but only if it has been used. An unused layer
    // may belong to another deploy that is about to start.
    if (found?.length !== 0 || scratch.length > 0 || existsSync(`${layer}/complete`))
      mkdirSync(`${layer}/aside`)
    await run(['sync', layer])
    return true
  } catch (failure) {
    options.onLine(
      `warning: the files that the application wrote remain in ${layer}: ${messageOf(failure)}`,
    )
    return false
  }
}

/**
 * Removes the containers that won't start again. Any files that were written inside those containers
 * are saved as snapshots first.
 * @param wanted the releases that are running, or may run soon
 * @param only the IDs of the containers that may be removed. By default, all containers are considered.
 * @throws if a request to Docker fails
 */
export async function snapshotAndRemoveContainers(
  storage: ApplicationStorage,
  wanted: readonly Release[],
  options: SetAsideOptions,
  only?: readonly string[],
): Promise<void> {
  for (const [replica, containers] of await listReplicaContainers(storage)) {
    const name = toFullName(storage.application, serviceOfReplica(replica))
    const services = wanted.flatMap(({ settings }) => settings.services[name] ?? [])
    for (const [index, container] of containers.entries()) {
      const isNeeded =
        index === 0 && services.some(service => serviceNeedsContainer(service, container))
      if (only?.includes(container.Id) === false || container.State.Running || isNeeded) continue
      await snapshotAndRemoveContainer(
        storage,
        replica,
        container,
        index === 0 ? options : { ...options, moved: [] },
      ).catch(failure =>
        options.onLine(
          `warning: the files that the application wrote remain in the stopped container ${container.Id.slice(0, 12)}: ${messageOf(failure)}`,
        ),
      )
    }
  }
}

async function snapshotAndRemoveContainer(
  storage: ApplicationStorage,
  replica: string,
  container: InspectedContainer,
  options: SetAsideOptions,
): Promise<void> {
  const { docker } = storage.volumes
  // An earlier attempt to save this container's files failed. Don't retry, because that could fill the
  // disk again.
  if (isSetAside(container))
    throw new Error('use docker cp to copy them out, or docker rm --volumes to delete them')
  const query = { name: ASIDE_PREFIX + container.Name.slice(1) }
  await docker.execute('POST', `/containers/${container.Id}/rename`, { query })
  const named = options.named[serviceOfReplica(replica)] ?? NO_PATHS
  const found = await findContainerData(docker, container, named)
  const left: WrittenPath[] = []
  for (const each of found) {
    const isPassedOn =
      'volume' in each && (await listContainers(docker, { volume: [each.volume] })).length > 1
    if (!isPassedOn) left.push(each)
  }
  const copyOut = async (all: readonly string[], files: AppDirectory, signal: AbortSignal) => {
    for (const path of all)
      await unpackFiles(readFromContainer(storage, container, path, signal), files, {
        into: `.${posix.dirname(path)}`,
        signal,
      })
  }
  const paths = choosePathsToSave(left, replica, options)
  await saveDataFiles(storage, { replica, paths, copy: (...to) => copyOut(paths, ...to) }, options)

  const isScratch = createScratchMatcher(
    resolveContainerPaths(container, named),
    choosePathsToSave(found, replica, { moved: [] }),
  )
  const { directories, files: others } = await findScratchLocations(docker, container, named)
  const listed = await findScratchFiles(
    directories,
    ({ path, bytes }) => bytes > 0 && isScratch(path),
  ).catch(() => [])
  const fetched = chooseSmallestFiles(others.filter(({ path, bytes }) => bytes > 0 && isScratch(path)))
  const copy = async (files: AppDirectory, signal: AbortSignal) => {
    await copyPaths(directories, listed, files, prefix => `.${prefix}`, signal)
    await copyOut(fetched, files, signal)
  }
  await saveScratchFiles(storage, { replica, paths: [...listed, ...fetched], copy }, options)
  await removeContainer(docker, container)
}

interface FilesToSave {
  readonly replica: string
  readonly paths: readonly string[]
  readonly copy: (files: AppDirectory, signal: AbortSignal) => Promise<void>
}

async function saveDataFiles(
  storage: ApplicationStorage,
  saved: FilesToSave,
  { onLine }: SetAsideOptions,
): Promise<void> {
  const snapshot = await saveSnapshot(storage, saved, 'set-aside')
  if (snapshot === undefined) return
  const { paths } = saved
  const names = `${paths
    .slice(0, 5)
    .map(path => printable(path || "the application's directory"))
    .join(', ')}${paths.length > 5 ? ', and more' : ''}`
  const command = shell`muster volumes export ${snapshot.volume} DIRECTORY --snapshot ${shortIdOf(snapshot)}`
  onLine(
    `saved the files that were written outside the volumes (${names}). To retrieve them, run: ${command}`,
  )
}

/**
 * Saves caches, logs and temporary files. They are probably worthless, so a failure only causes a
 * warning, and the layer or container can still be removed.
 */
async function saveScratchFiles(
  storage: ApplicationStorage,
  saved: FilesToSave,
  { onLine }: SetAsideOptions,
): Promise<void> {
  await saveSnapshot(storage, saved, 'scratch').catch(failure =>
    onLine(
      `warning: the old release's caches, logs and temporary files could not be saved: ${messageOf(failure)}`,
    ),
  )
}

async function saveSnapshot(
  { stateDir, application, volumes }: ApplicationStorage,
  { replica, paths, copy }: FilesToSave,
  reason: 'set-aside' | 'scratch',
) {
  if (paths.length === 0) return undefined
  const written = volumes.snapshots.list().filter(({ volume }) => isWrittenFilesVolume(volume))
  const sequence = Math.max(0, ...written.map(each => each.sequence)) + 1
  const disk = new Disk(applicationPaths(stateDir, application).directory, 'the copy')
  const description = { volume: toWrittenFilesVolumeName(replica), generation: 0, sequence, reason }
  return await volumes.snapshots.create(description, files =>
    disk.runWithSpaceCheck(new AbortController().signal, signal => copy(files, signal)),
  )
}

/**
 * Copies paths from several directories into the directory `to`.
 * @param paths the paths to copy, each of which begins with a key of `directories`
 * @param placeOf maps a key of `directories` to the subdirectory of `to` that receives its files
 */
async function copyPaths(
  directories: Directories,
  paths: readonly string[],
  to: AppDirectory,
  placeOf: (prefix: string) => string,
  signal: AbortSignal,
): Promise<void> {
  const prefixes = Object.keys(directories).sort((a, b) => b.length - a.length)
  const byPrefix = Map.groupBy(paths, path => prefixes.find(prefix => path.startsWith(prefix)) ?? '')
  for (const [prefix, directory] of Object.entries(directories)) {
    const relativePaths = byPrefix.get(prefix)?.map(path => path.slice(prefix.length) || '.')
    if (relativePaths)
      await unpackFiles(packFiles(directory, { paths: relativePaths, signal }), to, {
        into: placeOf(prefix),
        signal,
      })
  }
}

/**
 * Returns a predicate that matches caches, logs and temporary files, unless they are inside one of
 * `dataPaths`.
 */
function createScratchMatcher(
  named: NamedPaths,
  dataPaths: readonly string[],
): (path: string) => boolean {
  return path =>
    classifyPath(path, named) === 'scratch' && !dataPaths.some(data => isWithin(data, path))
}

async function findScratchFiles(
  directories: Directories,
  isWanted: (entry: FileEntry) => boolean,
): Promise<string[]> {
  const files: { path: string; bytes: number }[] = []
  let length = 0
  for await (const entry of listFiles(directories)) {
    if (entry.type !== 'f' || !isWanted(entry)) continue
    if ((length += entry.path.length) > SCRATCH.pathsLengthMax) break
    files.push({ path: entry.path, bytes: entry.bytes })
  }
  return chooseSmallestFiles(files)
}

function chooseSmallestFiles(files: readonly { path: string; bytes: number }[]): string[] {
  let total = 0
  return files
    .toSorted((a, b) => a.bytes - b.bytes)
    .filter(({ bytes }) => (total += Math.max(bytes, BLOCK_BYTES)) <= SCRATCH.bytesMax)
    .map(({ path }) => path)
}

/**
 * Streams a path from a container as a tar archive. Docker reads the files, so the path can't lead to
 * anything outside the container's file system.
 */
async function* readFromContainer(
  { volumes }: ApplicationStorage,
  { Id }: InspectedContainer,
  path: string,
  signal: AbortSignal,
): AsyncGenerator<Buffer> {
  yield* await volumes.docker.stream('GET', `/containers/${Id}/archive`, {
    query: { path },
    signal,
    timeoutMs: 0,
  })
}

/**
 * Returns true if a replica's latest container must be kept, because it can be started again or has an
 * anonymous volume that its successor inherits.
 */
function serviceNeedsContainer({ image }: ReleasedService, container: InspectedContainer): boolean {
  const hasImage = [image, container.Image].includes(container.Config.Image)
  return (
    image !== undefined &&
    !isSetAside(container) &&
    (hasImage || listAnonymousVolumes(container).length > 0)
  )
}

function choosePathsToSave(
  found: readonly (WrittenPath & { files?: readonly string[] })[],
  replica: string,
  { moved }: Pick<SetAsideOptions, 'moved'>,
): string[] {
  const movedPaths = moved.flatMap(each => (each.replica === replica ? each.paths : []))
  const left = found.filter(({ path }) => !movedPaths.some(each => isWithin(each, path)))
  const paths = left.flatMap(({ path, kind, files = [path] }) => (kind === 'file' ? files : path))
  return paths.filter(path => !paths.some(other => other !== path && isWithin(other, path)))
}
