/**
 * backups: makes snapshots of this host's volumes, and pulls those of another host (docs/decisions/0074). restic stores
 * them. `rules.ts` says how and when, `retention.ts` for how long, and `listing.ts` joins them into one list. No request
 * of another member restores, decrypts or deletes a snapshot. `deploy` writes the settings, and restores.
 */
export { Backups } from './drivers/backups.ts'
export { Repository } from './drivers/repository.ts'
export { checkOffsite, listSnapshots } from './drivers/restic.ts'
export { readDump, restoreFiles } from './drivers/restore.ts'
export {
  byNewest,
  type Copy,
  idOf,
  joinCopies,
  type ListedSnapshot,
  shortIdOf,
  SNAPSHOT_COLUMNS,
  snapshotRow,
} from './listing.ts'
export { intervalOf, isBackedUp, latestOf, SKEW_MS_MAX } from './rules.ts'
