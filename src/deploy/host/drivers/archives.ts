/**
 * Reads a volume or a snapshot as an archive, either for an export or for a transfer to another host.
 * No volume is modified.
 */
import { assert } from '../../../base/tools/index.ts'
import {
  type AppDirectory,
  type Archive,
  copyFiles,
  dumpWithPrivateServer,
  dumpRunningServer,
  createArchiveSource,
  fitPostgresMounts,
  supportsSqlDump,
  measureDirectoryUsage,
  packFiles,
  packLiveVolume,
  type Source,
} from '../../../host/volumes/index.ts'
import {
  type ApplicationStorage,
  findRunningDatabaseContainer,
  readReleasesOfCompletedDeploys,
  readReleaseIfAny,
  readSavedApplication,
  findDatabaseServer,
  saveWritesInMemory,
  toLiveVolume,
} from '../../../replicas/applications/index.ts'
import { applicationPaths } from '../../../replicas/applications/schema.ts'
import {
  readDump,
  type Repository,
  restoreFiles,
  toPrivateServer,
} from '../../../replicas/backups/index.ts'
import type { RequestFor, SnapshotCopy } from '../../protocol/operations.ts'
import { Disk } from './disk.ts'

/**
 * An application's volumes and backup repository on this host. The caller must hold the repository's
 * lock while it reads a snapshot.
 */
export interface StorageWithRepository extends ApplicationStorage {
  readonly repository: Repository
}

/**
 * Opens a volume or snapshot as an archive. The data isn't read until the caller iterates over the
 * chunks.
 * @returns The archive, with its estimated size in `bytes` if that is known.
 */
export async function openArchive(
  stores: StorageWithRepository,
  request: RequestFor<'beginRead'>,
  signal: AbortSignal,
): Promise<Archive & { readonly bytes?: number }> {
  const { volume, snapshot, asDump } = request
  if (snapshot === undefined) return await openVolumeForExport(stores, request, signal)
  if (supportsSqlDump(snapshot.method))
    return { format: 'sql', chunks: readSnapshotDump(stores, snapshot, signal) }
  const local = stores.volumes.snapshots.list().find(({ id }) => id === snapshot.id)
  const server = asDump ? findServerForDump(stores, volume, local?.image) : undefined
  if (local && !server)
    return {
      format: 'tar',
      chunks: packFiles(stores.volumes.snapshots.filesOf(local), { signal }),
    }
  const chunks = streamFromTemporaryCopy(stores, volume, signal, {
    fill: (files, watched) => copySnapshot(stores, snapshot, files, watched),
    read: directory =>
      server
        ? dumpWithPrivateServer(stores.volumes, server, { volume, directory, isLive: false }, signal)
        : packFiles(directory, { signal }),
  })
  return { format: server ? 'sql' : 'tar', chunks }
}

/**
 * Returns a `Source` that stages a volume from a snapshot. The snapshot must be accessible from this
 * host.
 */
export function createSnapshotSource(stores: StorageWithRepository, snapshot: SnapshotCopy): Source {
  return (staged, signal) =>
    supportsSqlDump(snapshot.method)
      ? createArchiveSource({ format: 'sql', chunks: readSnapshotDump(stores, snapshot, signal) })(
          staged,
          signal,
        )
      : copySnapshot(stores, snapshot, staged.files, signal)
}

async function openVolumeForExport(
  stores: StorageWithRepository,
  { volume, asDump, isStopped }: RequestFor<'beginRead'>,
  signal: AbortSignal,
) {
  const { volumes } = stores
  const { exists, record } = await volumes.inspect(volume)
  if (!exists && record === undefined) throw new Error(`this host has no volume ${volume}`)
  const { directory } = await volumes.open(volume)
  const running = await findRunningDatabaseContainer(stores, volume)
  const server = asDump
    ? findServerForDump(stores, volume, record?.images.find(({ isServer }) => isServer)?.id)
    : undefined
  if (server !== undefined) {
    if (running === undefined) await volumes.assertNoWriter(volume)
    const chunks = running
      ? dumpRunningServer(running, server.engine, signal)
      : dumpWithPrivateServer(volumes, server, { volume, directory, isLive: true }, signal)
    return { format: 'sql', chunks } as const
  }
  if (directory === undefined)
    throw new Error(`Muster cannot read ${volume}, because it is managed by another volume driver`)
  if (isStopped) await volumes.assertNoWriter(volume)
  const bytes = await measureDirectoryUsage(directory)
  if (!isStopped) await saveWritesInMemory(stores, volume, signal)
  const { directory: disk } = applicationPaths(stores.stateDir, stores.application)
  // The copy, and as much again for the changes.
  const hasRoom = !isStopped && new Disk(disk, 'a temporary copy').hasRoomFor(2 * bytes)
  const chunks = isStopped
    ? packFiles(directory, { signal })
    : packLiveVolume(
        volumes,
        { directory, files: toLiveVolume(stores, volume, directory), hasRoom },
        signal,
      )
  return { format: 'tar', chunks, ...(Number.isFinite(bytes) && { bytes }) } as const
}

async function* streamFromTemporaryCopy(
  { stateDir, application, volumes }: StorageWithRepository,
  volume: string,
  signal: AbortSignal,
  steps: {
    fill: (copy: AppDirectory, signal: AbortSignal) => Promise<unknown>
    read: (copy: AppDirectory) => AsyncIterable<Buffer>
  },
): AsyncGenerator<Buffer> {
  await using temporary = await volumes.snapshots.createTemporaryDirectory()
  const disk = new Disk(applicationPaths(stateDir, application).directory, 'a temporary copy')
  await disk.runWithSpaceCheck(signal, watched => steps.fill(temporary.directory, watched))
  yield* steps.read(temporary.directory)
}

async function copySnapshot(
  stores: StorageWithRepository,
  snapshot: SnapshotCopy,
  files: AppDirectory,
  signal: AbortSignal,
) {
  const { snapshots } = stores.volumes
  const local = snapshots.list().find(({ id }) => id === snapshot.id)
  if (local) await copyFiles(snapshots.filesOf(local), files, signal)
  else
    await restoreFiles(
      stores,
      { ...snapshot, offsite: findOffsiteLocation(stores, snapshot) },
      files,
      signal,
    )
}

function readSnapshotDump(stores: StorageWithRepository, snapshot: SnapshotCopy, signal: AbortSignal) {
  return readDump(
    findOffsiteLocation(stores, snapshot) ?? stores.repository.locate(snapshot.id),
    snapshot.id,
    signal,
  )
}

function findOffsiteLocation({ repository }: StorageWithRepository, { isOffsite }: SnapshotCopy) {
  if (!isOffsite) return undefined
  const offsite = repository.readSettings()?.offsite
  assert(offsite !== undefined, 'a host lists only a bucket that it can reach')
  return offsite
}

/**
 * Returns the settings for a database server that can dump a volume's files, even if the application
 * was stopped or removed. Returns undefined if no release used the volume for a database that supports
 * dumps.
 * @param image The image that wrote the files, if it is known.
 */
function findServerForDump(
  { stateDir, application }: ApplicationStorage,
  volume: string,
  image: string | undefined,
) {
  const { databases = '' } = readSavedApplication(stateDir, application)
  const releases = [
    readReleaseIfAny(stateDir, application, databases),
    ...readReleasesOfCompletedDeploys(stateDir, application),
  ]
  const found = releases.map(release => findDatabaseServer(volume, release)).find(Boolean)
  if (found === undefined || !supportsSqlDump(found.engine)) return undefined
  const service = { ...found.service, ...(image && { image }) }
  return toPrivateServer(application, { ...service, volumes: fitPostgresMounts(service) }, found.engine)
}
