/** Proves that a snapshot can be restored. */
import { totalmem } from 'node:os'
import {
  createArchiveSource,
  isDatabaseServerMount,
  type Source,
  supportsSqlDump,
  testRestore,
  type Volumes,
} from '../../../host/volumes/index.ts'
import { findDatabaseServer } from '../../applications/index.ts'
import type { Release } from '../../applications/schema.ts'
import { toPrivateServer } from '../private-server.ts'
import type { Snapshot } from '../schema.ts'
import type { Repository } from './repository.ts'
import { LOW_PRIORITY } from './restic.ts'
import { readDump, restoreFiles } from './restore.ts'

/** Docker's limits for the test's database server. A container's default `CpuShares` is 1,024. */
const SERVER_LIMITS = { Memory: Math.floor(totalmem() / 2), CpuShares: 16 }

/**
 * Restores a snapshot from this host's repository as a test. The caller must hold the repository's lock.
 * @throws an error that says why the snapshot can't be restored
 */
export async function verifySnapshot(
  stores: { readonly repository: Repository; readonly volumes: Volumes },
  { id, changes, volume, method }: Snapshot,
  release: Release,
  signal: AbortSignal,
): Promise<void> {
  const { application } = stores.repository
  const location = stores.repository.locate(id)
  const source: Source = supportsSqlDump(method)
    ? createArchiveSource({ format: 'sql', chunks: readDump(location, id, signal) })
    : ({ files }) => restoreFiles(stores, { id, changes, priority: LOW_PRIORITY }, files, signal)
  const found = findDatabaseServer(volume, release)
  // A server whose files are spread over several volumes can't start on one of them.
  const canStart =
    supportsSqlDump(method) || found?.service.mounts?.filter(isDatabaseServerMount).length === 1
  const server =
    found && canStart ? toPrivateServer(application, found.service, found.engine) : undefined
  const limited = server && { ...server, security: { ...server.security, ...SERVER_LIMITS } }
  await testRestore(stores.volumes, { volume, source, server: limited }, signal)
}
