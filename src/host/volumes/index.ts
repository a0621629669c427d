/**
 * Manages the data of the applications on this host (docs/decisions/0073). The module makes three
 * guarantees:
 *
 * - A volume's contents are only ever replaced through `Replacement`, which stages, verifies and
 *   commits the new contents. The old contents are kept as a snapshot.
 * - Root never opens a path inside an application's files. `AppDirectory` hides the path, so
 *   `runConfined` is the only way to work on those files.
 * - No service starts on a volume whose data is lost. `Volumes.open` throws for such a volume, and
 *   `VolumeGuard` calls it before every start.
 */
export {
  AppDirectory,
  type Confinement,
  runConfined,
} from './drivers/app-directory.ts'
export {
  sanitizeImportedFiles,
  copyFiles,
  digestFiles,
  type FileEntry,
  findSqliteFiles,
  hasFiles,
  listFiles,
  measureDirectoryUsage,
  measureMissingSpace,
  packFiles,
  readPostgresMajorVersion,
  unpackFiles,
} from './drivers/confined-files.ts'
export { readImageId, runsDatabaseServerAt, VolumeGuard, type VolumeUser } from './drivers/guard.ts'
export {
  applyFileChanges,
  FileChanges,
  FREEZE_MS_MAX,
  listSandboxPaths,
  type LiveFiles,
  TooBusyError,
  toSandboxMounts,
} from './drivers/file-changes.ts'
export { copySqliteAndSparseFiles, packLiveVolume } from './drivers/live-files.ts'
export {
  type Container,
  dumpWithPrivateServer,
  dumpRunningServer,
  buildDatabaseCommand,
  type PrivateServer,
  removePrivateServers,
} from './drivers/private-server.ts'
export { renameOrDelete } from './drivers/rename-or-delete.ts'
export { type VolumeChange, Replacement, type Source } from './drivers/replacement.ts'
export { isKeptPermanently } from './drivers/snapshots.ts'
export {
  type Archive,
  createArchiveSource,
  createVolumeCopySource,
  createWrittenFilesSource,
  resolveImportOwner,
  type WrittenArchive,
} from './drivers/sources.ts'
export {
  buildDataDirPath,
  type ReplaceBlocker,
  Volumes,
  type VolumeState,
} from './drivers/application-volumes.ts'
export {
  hashCredentials,
  DATA_DIR,
  type DataMount,
  detectDataMounts,
  envOf,
  formatMount,
  isBindMount,
  parseBindMounts,
  supportsSqlDump,
  isDatabaseServerMount,
  isWithin,
  fitPostgresMounts,
  listRedisDataFiles,
  parsePostgresMajor,
  POSTGRES_NEW_LAYOUT,
  parseMount,
  normalizePath,
  addExecToServerCommand,
  filterWritableMounts,
} from './mounts.ts'
export {
  classifyPath,
  compareImportance,
  listParentDirectories,
  groupDataFiles,
  type NamedPaths,
  type WrittenGroup,
  type WrittenPath,
  isDatabaseName,
} from './classify-files.ts'
export { testRestore } from './drivers/test-restore.ts'
