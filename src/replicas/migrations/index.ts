/**
 * The only module that knows what earlier versions of Muster stored and sent
 * (docs/internals/formats.md). It makes three guarantees:
 *
 * - `migrateState` converts a host's state to today's format. It can be killed at any moment, and
 *   `undoMigration` brings back the earlier state until `commitMigration` is called.
 * - A snapshot can't be rewritten, so `snapshots.ts` converts older ones each time they are read.
 * - `OlderAgents` translates the requests and responses that are exchanged with older agents.
 */
export { assertKnownFormat, readFormat, recordFormat } from './drivers/format-file.ts'
export {
  commitMigration,
  copyMigratedReleases,
  migrateState,
  type StateLocation,
  undoMigration,
} from './drivers/migrate.ts'
export { OlderAgents } from './older-agents.ts'
export { FormatFile, Journal } from './schema.ts'
export { assertReadableSnapshot, CONVERT_SNAPSHOT_LAYOUT, OLDER_SNAPSHOT_TAGS } from './snapshots.ts'
export { listGarbledValues, listRereadValues, type RereadValue } from './env-values.ts'
