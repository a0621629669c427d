/** Finds the files that a container wrote outside its named volumes. */
import { readFileSync } from 'node:fs'
import { posix } from 'node:path'
import * as z from 'zod'
import {
  type DockerClient,
  ignoreDockerNotFound,
  type InspectedContainer,
  startedAtMs,
} from '../../../../base/docker/index.ts'
import { tryProcAccess } from '../../../../base/tools/index.ts'
import {
  AppDirectory,
  classifyPath,
  listParentDirectories,
  type FileEntry,
  findSqliteFiles,
  groupDataFiles,
  isWithin,
  listFiles,
  type NamedPaths,
  parseMount,
  runsDatabaseServerAt,
  filterWritableMounts,
  type WrittenGroup,
  type WrittenPath,
} from '../../../volumes/index.ts'
import { listAnonymousVolumes, parseRecordLabel } from './containers.ts'

const Changes = z.array(z.object({ Path: z.string(), Kind: z.int() })).nullable()
const ADDED = 1
const DELETED = 2
/** Matches the paths at which a volume would hide the image's programs and configuration. */
const SYSTEM_DIRECTORY =
  /^\/(etc|root|home|opt|srv|var(\/lib)?|(usr\/)?(local\/)?(s?bin|lib|etc|share)|usr)$/
/** Matches the directories in which an image usually has code or migrations. */
const CODE_DIRECTORY = /\/(app|src|dist|public|html|conf(ig|\.d)?|db|database|prisma)$/
/**
 * The maximum number of files to look up through Docker, because each request takes a few milliseconds.
 */
const FILE_LOOKUPS_MAX = 100
/**
 * Limits how many of a volume's cache and temporary files are checked for a SQLite header. Files are
 * only checked until their paths add up to this many characters.
 */
const SCRATCH_LENGTH_MAX = 4_000_000
/** The time within which Docker is expected to populate a new volume from the image. */
const POPULATE_MS_MAX = 60_000

/**
 * Finds the data in a container's anonymous volumes and in its writable layer.
 * @throws Docker's errors
 */
export async function findContainerData(
  docker: DockerClient,
  container: InspectedContainer,
  named: NamedPaths,
) {
  const { data } = await classifyLayerFiles(docker, container, named)
  return [...(await findDataInVolumes(container, named)), ...data]
}

/**
 * Returns the container's anonymous volumes that hold data. A volume that the agent can't read is
 * assumed to hold data, unless its path is a temporary one.
 */
export async function findDataInVolumes(container: InspectedContainer, configuredPaths: NamedPaths) {
  const named = resolveContainerPaths(container, configuredPaths)
  const found: (WrittenPath & { volume: string })[] = []
  for (const { Name: volume, Source, Destination: path } of listAnonymousVolumes(container)) {
    const isInherited = container.HostConfig.Mounts?.some(mount => mount.Source === volume)
    const isWritten = isInherited
      ? () => true
      : (entry: FileEntry) => wasWrittenByContainer(entry, container)
    // The new settings may declare only some of the volume's subdirectories as data (`named.kept`), so
    // search each of those separately.
    const parts = [...named.kept.filter(part => part !== path && isWithin(path, part)), path]
    const examples = await findExampleDataFiles(
      new AppDirectory(Source),
      parts,
      named,
      isWritten,
    ).catch(
      () =>
        new Map(parts.filter(part => classifyPath(part, named) === 'data').map(part => [part, part])),
    )
    for (const part of parts) {
      // If a running server such as Redis stores its files in this directory, treat the directory as
      // data even if no file was found. The server might not write its files until it shuts down.
      const willSave =
        container.State.Running &&
        named.kept.includes(path) &&
        runsDatabaseServerAt(container.Config, part)
      const example = examples.get(part) ?? (willSave ? path : undefined)
      if (example !== undefined) found.push({ path: part, example, kind: 'volume', volume })
    }
  }
  return found
}

/**
 * Classifies the files that a container wrote to its writable layer, as listed by `docker diff`.
 * @returns the groups of data files in `data`, and in `scratch` the paths that are neither data nor
 *   `ephemeral`
 * @throws Docker's errors
 */
export async function classifyLayerFiles(
  docker: DockerClient,
  container: InspectedContainer,
  configuredPaths: NamedPaths,
) {
  const { Id, Mounts, Config } = container
  const named = resolveContainerPaths(container, configuredPaths)
  const changes = (await docker.requestJson('GET', `/containers/${Id}/changes`, Changes)) ?? []
  const parents = new Set(changes.map(({ Path }) => posix.dirname(Path)))
  const added = new Set(changes.flatMap(({ Path, Kind }) => (Kind === ADDED ? Path : [])))
  const targets = Mounts.map(({ Destination }) => Destination)
  const leaves = changes
    .flatMap(({ Path, Kind }) => (Kind === DELETED || parents.has(Path) ? [] : Path))
    .filter(path => !path.endsWith('/docker-init') && !targets.some(target => isWithin(target, path)))
  const taken = new Set([Config.WorkingDir, ...targets.flatMap(listParentDirectories)])
  const chooseDirectory = (directories: readonly string[]) =>
    directories.find(
      each =>
        (added.has(each) || (each === directories.at(-1) && !CODE_DIRECTORY.test(each))) &&
        !taken.has(each) &&
        !SYSTEM_DIRECTORY.test(each),
    )
  const scratch = leaves.filter(path => classifyPath(path, named) === 'scratch')
  const databases = await findDatabases(docker, container, scratch)
  const groups = groupDataFiles(leaves, new Set(databases), named, chooseDirectory)
  let lookups = 0
  const data: WrittenGroup[] = []
  for (const group of groups)
    for (const example of group.files) {
      const isUnchecked = ++lookups > FILE_LOOKUPS_MAX
      const bytes = isUnchecked ? undefined : await readFileSize(docker, Id, example)
      if (!isUnchecked && bytes === undefined) continue
      data.push({ ...group, example, bytes })
      break
    }
  return { data, scratch }
}

/**
 * Returns the locations from which a stopped container's caches, logs and temporary files can be read.
 * @returns `directories`, keyed by their path prefix in the container, and the `files` that can only be
 *   read through Docker, with their sizes in bytes
 */
export async function findScratchLocations(
  docker: DockerClient,
  container: InspectedContainer,
  named: NamedPaths,
) {
  const directories: Record<string, AppDirectory> = {}
  for (const { Source, Destination } of listAnonymousVolumes(container))
    directories[`${Destination}/`] = new AppDirectory(Source)
  const layer = findWritableLayer(container)
  if (layer !== undefined) return { directories: { '/': layer, ...directories }, files: [] }
  const { scratch } = await classifyLayerFiles(docker, container, named)
  return { directories, files: await readFileSizes(docker, container.Id, scratch) }
}

/**
 * Adapts the paths that a service's settings declare as data (`kept`) or as `ephemeral` to a specific
 * container. Adds the `ephemeral` paths with which the container was started, and removes the `kept`
 * paths at which it already has a writable mount.
 */
export function resolveContainerPaths(
  container: InspectedContainer,
  { kept, ephemeral }: NamedPaths,
): NamedPaths {
  const all = [...ephemeral, ...(parseRecordLabel(container)?.ephemeral ?? [])]
  const mounted = filterWritableMounts(container.HostConfig.Binds?.map(parseMount)).map(
    ({ target }) => target,
  )
  return {
    kept: kept.filter(path => !mounted.includes(path)),
    ephemeral: all.map(path => posix.resolve('/', container.Config.WorkingDir ?? '', path)),
  }
}

/**
 * Looks for one example of a data file in each directory in `parts`. Returns a map from the directory
 * to that file. Directories without data are left out.
 * @param parts directories within the volume, with the volume's mount point last
 */
async function findExampleDataFiles(
  directory: AppDirectory,
  parts: readonly string[],
  named: NamedPaths,
  isWritten: (entry: FileEntry) => boolean,
): Promise<Map<string, string>> {
  const prefix = `${parts.at(-1)}/`
  const examples = new Map<string, string>()
  const add = (path: string) => examples.set(parts.find(part => isWithin(part, path)) ?? '', path)
  const scratch: string[] = []
  let scratchLength = 0
  for await (const entry of listFiles({ [prefix]: directory })) {
    if (entry.type !== 'f' || !isWritten(entry)) continue
    const kind = classifyPath(entry.path, named)
    if (kind === 'data' && add(entry.path).size === parts.length) return examples
    if (kind === 'scratch' && (scratchLength += entry.path.length) < SCRATCH_LENGTH_MAX)
      scratch.push(entry.path.slice(prefix.length))
  }
  for (const path of await findSqliteFiles(directory, scratch)) add(prefix + path)
  return examples
}

/**
 * Returns true if the container wrote the file, and false if Docker copied it from the image when it
 * created the volume.
 */
function wasWrittenByContainer(
  { modifiedMs, changedMs }: FileEntry,
  container: InspectedContainer,
): boolean {
  const createdMs = Date.parse(container.Created)
  return (
    modifiedMs > createdMs || changedMs > Math.min(startedAtMs(container), createdMs + POPULATE_MS_MAX)
  )
}

/** Returns the `paths` whose files start with a SQLite header. */
async function findDatabases(
  docker: DockerClient,
  container: InspectedContainer,
  paths: readonly string[],
) {
  const layer = findWritableLayer(container)
  const found = layer && (await findSqliteFiles(layer, paths).catch(() => undefined))
  if (found) return found
  const databases: string[] = []
  for (const { path, bytes } of await readFileSizes(docker, container.Id, paths)) {
    if (bytes === 0 || bytes % 512 !== 0) continue
    const archive = await docker.stream('GET', `/containers/${container.Id}/archive`, {
      query: { path },
    })
    let start = ''
    for await (const chunk of archive) if ((start += chunk.toString('latin1')).length > 8_192) break
    if (/^(.{512})+SQLite format 3\0/s.test(start)) databases.push(path)
  }
  return databases
}

/**
 * Returns the host directory that holds a container's writable layer, or undefined if its root isn't an
 * overlay. With containerd's image store, Docker doesn't report it, so only a running container has one.
 */
export function findWritableLayer({
  GraphDriver,
  State,
}: InspectedContainer): AppDirectory | undefined {
  const mounts = tryProcAccess('', () => readFileSync(`/proc/${State.Pid}/mounts`, 'utf8'))
  const path =
    /^\S+ \/ overlay \S*\bupperdir=(\/[^,\s\\]+),/m.exec(mounts)?.[1] ?? GraphDriver?.Data?.UpperDir
  return path ? new AppDirectory(path) : undefined
}

/**
 * Returns the regular files among `paths`, with their sizes. At most `FILE_LOOKUPS_MAX` paths are checked,
 * shortest first, and `.pyc` files are skipped.
 */
async function readFileSizes(docker: DockerClient, id: string, paths: readonly string[]) {
  const likely = paths.filter(path => !path.endsWith('.pyc')).sort((a, b) => a.length - b.length)
  const files: { path: string; bytes: number }[] = []
  for (const path of likely.slice(0, FILE_LOOKUPS_MAX)) {
    const bytes = await readFileSize(docker, id, path)
    if (bytes !== undefined) files.push({ path, bytes })
  }
  return files
}

/**
 * Returns the size of a file in a container, or undefined if it is missing or is a directory, link or
 * socket. Docker reports the mode as Go's `FileMode`, whose high bits encode the file type.
 */
async function readFileSize(
  docker: DockerClient,
  id: string,
  path: string,
): Promise<number | undefined> {
  const response = await docker
    .stream('HEAD', `/containers/${id}/archive`, { query: { path } })
    .catch(ignoreDockerNotFound)
  if (response === undefined) return undefined
  const stat = Buffer.from(String(response.resume().headers['x-docker-container-path-stat']), 'base64')
  const { mode, size } = z.object({ mode: z.int(), size: z.int() }).parse(JSON.parse(stat.toString()))
  return mode < 2 ** 24 ? size : undefined
}
