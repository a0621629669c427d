/**
 * Saves the current contents of a volume as a pinned snapshot, before an operation that could delete
 * them.
 */
import { listContainers } from '../../../base/docker/index.ts'
import { formatBytes, poll } from '../../../base/tools/index.ts'
import { copyFiles, hasFiles } from '../../../host/volumes/index.ts'
import type { DirectorySnapshot } from '../../../host/volumes/schema.ts'
import type { ApplicationStorage } from '../../../replicas/applications/index.ts'
import { shortIdOf } from '../../../replicas/backups/index.ts'
import { snapshotAndRemoveContainers } from './set-aside.ts'

/** How long a deploy waits for the containers of a failed deploy to shut down. */
const SHUTDOWN_WAIT_MS = 120_000

/**
 * Copies a volume into a pinned snapshot.
 * @returns the snapshot, or undefined if the volume is lost or empty
 * @throws if something is writing to the volume, if the disk doesn't have enough space, or if the copy
 *   fails
 */
export async function snapshotVolume(
  { volumes }: ApplicationStorage,
  description: Pick<DirectorySnapshot, 'volume' | 'generation' | 'reason' | 'removal'>,
): Promise<DirectorySnapshot | undefined> {
  const { volume } = description
  const state = await volumes.inspect(volume)
  const { directory, record } = state
  if (directory === undefined || state.isLost || !(await hasFiles(directory))) return undefined
  await volumes.assertNoWriter(volume)
  const missing = await volumes.measureMissingSpaceForCopy(state, 'snapshots')
  if (missing > 0)
    throw new Error(`the disk needs ${formatBytes(missing)} more free space for a copy of ${volume}`)
  const sequence = await volumes.allocateSequenceNumber(volume)
  const image = record?.images.find(({ isServer }) => isServer)?.name
  return await volumes.snapshots.create({ ...description, sequence, image }, files =>
    copyFiles(directory, files),
  )
}

/**
 * Deletes a Docker volume that no successful deploy has used, after copying it into a pinned snapshot.
 * Does nothing if the volume is empty, or if its original directory is gone (`isLost`).
 */
export async function resetUnusedVolume(
  storage: ApplicationStorage,
  volume: string,
  onLine: (line: string) => void,
): Promise<void> {
  const { volumes } = storage
  // A rollback doesn't wait for its containers to exit, so a database may still be shutting down.
  if (await volumes.findWriter(volume)) {
    onLine(`waiting for the container that uses the volume ${volume} to stop`)
    await poll(async () => !(await volumes.findWriter(volume)), {
      pauseMs: 250,
      timeoutMs: SHUTDOWN_WAIT_MS,
    })
  }
  const snapshot = await snapshotVolume(storage, { volume, generation: 0, reason: 'replaced' })
  if (snapshot === undefined) return
  const holders = await listContainers(volumes.docker, { volume: [volumes.resolveMountSource(volume)] })
  await snapshotAndRemoveContainers(
    storage,
    [],
    { named: {}, moved: [], onLine },
    holders.map(({ Id }) => Id),
  )
  await volumes.delete(volume)
  onLine(
    `no deploy has succeeded with the new volume ${volume} yet, so it was reset to empty for the next attempt. Its files were saved in the snapshot ${shortIdOf(snapshot)}`,
  )
}
