/**
 * Deletes the volumes and snapshots that the operator explicitly names. No API route of the agent calls
 * this code, so having the cluster key isn't enough to delete data.
 */
import { existsSync } from 'node:fs'
import { listContainers } from '../../../base/docker/index.ts'
import { measureDiskUsage, printable, UsageError } from '../../../base/tools/index.ts'
import { DATA_DIR, isBindMount, measureDirectoryUsage } from '../../../host/volumes/index.ts'
import {
  type ApplicationStorage,
  findReadProblem,
  findStoredVolumes,
  readRelease,
  readRunningRelease,
  readSavedApplication,
  listServicesUsingVolume,
} from '../../../replicas/applications/index.ts'
import type { StoredVolume } from '../../../replicas/applications/responses.ts'
import { Repository } from '../../../replicas/backups/index.ts'
import type { RequestFor } from '../../protocol/operations.ts'
import { removeRecursively } from './disk.ts'
import { snapshotAndRemoveContainers } from './set-aside.ts'

interface Context {
  /** This host's address in the cluster. */
  readonly ip: string
  readonly signal: AbortSignal
  readonly onLine: (line: string) => void
}

/** The name to pass to `deleteVolume` to delete the application's restic repository on this host. */
export const REPOSITORY_NAME = 'backups/restic'
const DOCKER_TIMEOUT_MS = 30_000

/**
 * Deletes a volume, or only checks that it could be deleted if `isDryRun` is set.
 * @returns The volume's size in a dry run, if it can be measured.
 * @throws UsageError, before deleting anything, if the volume doesn't exist, is in use or is a bind
 *   mount. Docker's errors are passed on.
 */
export async function deleteVolume(
  storage: ApplicationStorage,
  { name, isDryRun }: RequestFor<'deleteVolume'>,
  { ip, signal, onLine }: Context,
): Promise<{ bytes?: number }> {
  const { stateDir, application, volumes } = storage
  const sized = (bytes: number) => (Number.isFinite(bytes) ? { bytes } : {})
  if (isBindMount(name))
    throw new UsageError(`${name} is a bind mount, which Muster never deletes. Delete it manually`)
  const repository = new Repository(stateDir, application)
  const repositories = [repository.paths.repository, repository.paths.inboxes, repository.paths.linked]
  if (name === REPOSITORY_NAME && repositories.some(path => existsSync(path))) {
    if (isDryRun) return sized(await measureDiskUsage(repository.paths.directory, 'bytes'))
    using _lock = await repository.waitForLock(signal)
    signal.throwIfAborted()
    await removeRecursively(...repositories)
    return {}
  }
  const all = await findStoredVolumes(storage, ip, AbortSignal.timeout(DOCKER_TIMEOUT_MS))
  const volume = all.find(each => each.name === name)
  if (volume === undefined) throw new UsageError(`${application} has no volume ${printable(name)} here`)
  assertUnused(volume, storage)
  // Docker refuses to delete a volume that any container uses, even a stopped one.
  const holders =
    name === DATA_DIR
      ? []
      : await listContainers(volumes.docker, { volume: [volumes.resolveMountSource(name)] })
  const running = holders.find(({ State }) => State.Running)
  if (running !== undefined)
    throw new UsageError(
      `the container ${running.Name.slice(1)} is still using that volume, so nothing was deleted`,
    )
  if (isDryRun) return volume.directory ? sized(await measureDirectoryUsage(volume.directory)) : {}
  if (holders.length > 0)
    await snapshotAndRemoveContainers(
      storage,
      [],
      { named: {}, moved: [], onLine },
      holders.map(({ Id }) => Id),
    )
  await volumes.delete(name)
  return {}
}

/** Deletes this host's copy of a snapshot, if it has one, and unpins it. */
export async function deleteSnapshot(
  { stateDir, application, volumes }: ApplicationStorage,
  id: string,
  signal: AbortSignal,
) {
  if (volumes.snapshots.list().some(snapshot => snapshot.id === id)) await volumes.snapshots.delete(id)
  const repository = new Repository(stateDir, application)
  if (!existsSync(repository.paths.directory)) return
  using _lock = await repository.waitForLock(signal)
  signal.throwIfAborted()
  await repository.list(signal)
  repository.delete(id)
}

function assertUnused(
  volume: StoredVolume,
  { stateDir, application, volumes }: ApplicationStorage,
): void {
  const problem = findReadProblem(stateDir, application)
  if (problem !== undefined)
    throw new UsageError(
      `the running release cannot be read, so nothing was deleted: ${problem}. Deploy first`,
    )
  const { offers } = readSavedApplication(stateDir, application)
  const running = readRunningRelease(stateDir, application)
  if (volumes.readRecords().commit !== undefined)
    throw new UsageError(
      'a deploy or a restore is still running or was interrupted, so nothing was deleted. Wait for it to finish or, if it was interrupted, deploy again',
    )
  for (const release of [
    running,
    ...offers.map(offer => readRelease(stateDir, application, offer.release)),
  ]) {
    const [service] = listServicesUsingVolume(volume, release)
    if (service !== undefined)
      throw new UsageError(
        `${service} uses ${volume.name}${release === running ? '' : ' in an unfinished deploy'}, so nothing was deleted. First deploy without that volume, or remove the application`,
      )
  }
}
