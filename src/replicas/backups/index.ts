/**
 * Takes snapshots of this host's volumes with restic, and pulls the snapshots of another host
 * (docs/decisions/0074). A request from another member can never restore, decrypt, change or delete a snapshot.
 *
 * `rules.ts` decides how and when snapshots are taken, `retention.ts` decides how long they are kept,
 * and `listing.ts` merges their copies into one list. The `deploy` module writes the backup settings
 * and performs restores.
 */
export { Backups } from './drivers/backups.ts'
export { Repository } from './drivers/repository.ts'
export { ensureOffsiteWritable, listSnapshots } from './drivers/restic.ts'
export { readDump, restoreFiles } from './drivers/restore.ts'
export {
  byNewest,
  type ListedCopy,
  originalIdOf,
  mergeSnapshotCopies,
  type ListedSnapshot,
  shortIdOf,
  SNAPSHOT_COLUMNS,
  snapshotRow,
} from './listing.ts'
export { INTERVAL_MS, isBackedUp, findLatestBackup, SKEW_MS_MAX, WRITTEN_FILES } from './rules.ts'
export { toPrivateServer } from './private-server.ts'
