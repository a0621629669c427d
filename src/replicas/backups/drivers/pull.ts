/**
 * Copies a snapshot from another host's repository with `restic copy`, which verifies every hash and
 * writes new files instead of mirroring the source's.
 */
import { listResticIds } from '../listing.ts'
import type { Snapshot } from '../schema.ts'
import type { ReadPiece } from './pieces.ts'
import type { Repository } from './repository.ts'
import { withRemoteRepository } from './rest-server.ts'
import { LOW_PRIORITY, RESTIC } from './restic.ts'

/**
 * Copies a snapshot from another host into `repository`, using `read` to fetch the remote files.
 * @throws The first error that `read` throws, or `ProgramError` if restic fails.
 */
export async function pullSnapshot(
  repository: Repository,
  snapshot: Pick<Snapshot, 'id' | 'changes'>,
  password: string,
  read: ReadPiece,
  signal: AbortSignal,
): Promise<void> {
  const copy = [...LOW_PRIORITY, ...RESTIC, 'copy', '--no-lock', '--option=rest.connections=2']
  await withRemoteRepository({ read }, signal, (address, limited) =>
    repository.run([...copy, ...listResticIds(snapshot)], {
      env: { RESTIC_FROM_REPOSITORY: address, RESTIC_FROM_PASSWORD: password },
      signal: limited,
    }),
  )
}
