/**
 * Locates the data that an application wrote outside its volumes, so that it is backed up like a volume.
 * The snapshot has a directory for each replica, and `processes` for the services that run as processes.
 */
import { posix } from 'node:path'
import type { InspectedContainer } from '../../../base/docker/index.ts'
import { findWritableLayer, listAnonymousVolumes } from '../../../host/supervisor/index.ts'
import {
  AppDirectory,
  DATA_DIR,
  hasFiles,
  isWithin,
  type LiveFiles,
} from '../../../host/volumes/index.ts'
import {
  type ApplicationStorage,
  findLastLayer,
  findWrittenFiles,
  freezeWriters,
  LAYER_PARTS,
  listDeclaredPathsInRelease,
  listLayerDirectories,
  listReplicaContainers,
  listServicesUsingVolume,
  PROCESSES,
  readVolumes,
  serviceOfReplica,
} from '../../applications/index.ts'
import type { Release, WrittenFiles } from '../../applications/schema.ts'

/** A directory that a replica writes to. `prefix` is where the replica sees it, and `place` where the snapshot has it. */
interface Part {
  readonly prefix: string
  readonly place: string
  readonly directory: AppDirectory
}

const SQLITE_SUFFIXES = ['', '-wal', '-shm', '-journal']

/**
 * @param excluded the services whose files must be left out, or `PROCESSES`
 * @throws if a container's files can't be read
 */
export async function locateWrittenFiles(
  storage: ApplicationStorage,
  release: Release,
  ip: string,
  excluded: readonly string[],
): Promise<LiveFiles & { readonly paths: readonly string[] }> {
  const found = await findWrittenFiles(storage, listDeclaredPathsInRelease(release))
  const written = found.filter(({ replica }) => !excluded.includes(serviceOfReplica(replica)))
  const hasContainers = written.some(({ replica }) => replica !== PROCESSES)
  const replicas = hasContainers ? await listReplicaContainers(storage) : new Map<string, never[]>()
  const containers: InspectedContainer[] = []
  const directories: Record<string, AppDirectory> = {}
  const paths: string[] = []
  for (const files of written) {
    const [container] = replicas.get(files.replica) ?? []
    const parts = container
      ? listContainerParts(files.replica, container)
      : listProcessParts(storage, files)
    if (container) containers.push(container)
    for (const { place, directory } of parts) directories[place] = directory
    paths.push(...listPlaces(files, parts))
  }
  const { directory } =
    (!excluded.includes(PROCESSES) && (await findUndeclaredDataDir(storage, release, ip))) || {}
  if (directory) {
    directories[`processes/${DATA_DIR}`] = directory
    paths.push(`processes/${DATA_DIR}`)
  }
  const hasProcesses = paths.some(path => isWithin('processes', path))
  return {
    directories,
    paths: paths.filter(path => !paths.some(other => other !== path && isWithin(other, path))).sort(),
    freeze: work => freezeWriters(storage, hasProcesses, containers, work),
  }
}

/**
 * Returns `DATA_DIR` and a service that may have written to it, if it has files but isn't a volume. Every
 * process can write to that directory, but it is only a volume on a host that runs a service with `data`.
 */
export async function findUndeclaredDataDir(
  { application, stateDir, volumes }: ApplicationStorage,
  release: Release | undefined,
  ip: string,
): Promise<{ directory: AppDirectory; service: string } | undefined> {
  const generation = readVolumes(stateDir, application).volumes.find(
    each => each.name === DATA_DIR && each.ip === ip,
  )?.generation
  const [service] = listServicesUsingVolume({ name: DATA_DIR, generation }, release)
  if (service === undefined || generation !== undefined) return undefined
  const { directory } = await volumes.inspect(DATA_DIR)
  return directory && (await hasFiles(directory)) ? { directory, service } : undefined
}

/** If the search for data has failed, for example because there are too many paths, everything is backed up. */
function listPlaces({ paths, problem }: WrittenFiles, parts: readonly Part[]): string[] {
  if (problem !== undefined) return parts.map(({ place }) => place)
  const files = paths.flatMap(({ path, kind }) =>
    kind === 'file' ? SQLITE_SUFFIXES.map(suffix => path + suffix) : path,
  )
  return files.flatMap(path => {
    const part = parts.findLast(({ prefix }) => `${path}/`.startsWith(prefix))
    return part ? posix.join(part.place, path.slice(part.prefix.length)) : []
  })
}

function listProcessParts(storage: ApplicationStorage, { replica }: WrittenFiles): Part[] {
  const layer = replica === PROCESSES ? findLastLayer(storage) : undefined
  return Object.entries(layer ? listLayerDirectories(layer) : {}).map(([prefix, directory]) => ({
    prefix,
    place: `processes/${LAYER_PARTS[prefix]}`,
    directory,
  }))
}

function listContainerParts(replica: string, container: InspectedContainer): Part[] {
  const directory = findWritableLayer(container)
  if (directory === undefined)
    throw new Error(
      `Muster cannot read the files that ${replica} wrote with this storage driver of Docker. Move them into a volume with muster deploy`,
    )
  const volumes = listAnonymousVolumes(container).map(({ Source, Destination }) => ({
    prefix: `${Destination}/`,
    place: `${replica}/volumes${Destination}`,
    directory: new AppDirectory(Source),
  }))
  return [
    { prefix: '/', place: `${replica}/root`, directory },
    ...volumes.sort((a, b) => a.prefix.length - b.prefix.length),
  ]
}
