/** Keeps the present contents of volumes as pinned snapshots, before something else could delete them. */
import { formatBytes } from '../../../base/tools/index.ts'
import { copyFiles, hasFiles } from '../../../host/volumes/index.ts'
import type { DirectorySnapshot } from '../../../host/volumes/schema.ts'
import type { DataPlace } from '../../../replicas/applications/index.ts'

/**
 * Copies a volume that nothing writes to.
 * @returns undefined if it is lost or empty
 * @throws if the disk has no room for it, or if the copy fails
 */
export async function keepCopy(
  { volumes }: DataPlace,
  description: Pick<DirectorySnapshot, 'volume' | 'generation' | 'reason' | 'removal'>,
): Promise<DirectorySnapshot | undefined> {
  const { volume } = description
  const state = await volumes.inspect(volume)
  const { directory, record } = state
  if (directory === undefined || state.isLost || !(await hasFiles(directory))) return undefined
  await volumes.assertNoWriter(volume)
  const missing = await volumes.measureMissingRoom(state, 'snapshots')
  if (missing > 0) throw new Error(`the disk lacks ${formatBytes(missing)} for a copy of ${volume}`)
  const sequence = await volumes.takeSequenceNumber(volume)
  const image = record?.images.find(({ isServer }) => isServer)?.name
  return await volumes.snapshots.create({ ...description, sequence, image }, files =>
    copyFiles(directory, files),
  )
}
