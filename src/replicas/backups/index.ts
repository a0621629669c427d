/**
 * backups: makes snapshots of this host's volumes, and pulls those of another host (docs/decisions/0074). restic stores
 * them. `rules.ts` says how and when, and `retention.ts` for how long. No request of another member restores,
 * decrypts or deletes one. `deploy` writes the settings, and restores.
 */
export { Backups } from './drivers/backups.ts'
export { checkOffsite, listSnapshots, restoreSnapshot } from './drivers/restic.ts'
export { Repository } from './drivers/repository.ts'
export { inDatabase } from './drivers/snapshot.ts'
export { intervalOf, isBackedUp, isDump, methodOf, serverOn } from './rules.ts'
