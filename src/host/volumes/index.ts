/**
 * volumes: owns the data of applications on this host (docs/decisions/0073). It promises three things.
 *
 * - Contents change in one way, by `Replacement`: stage, verify, commit. What a commit replaces stays as a snapshot.
 * - Root never opens a path inside an application's files. `AppDirectory` hides the path, and `runConfined` is the only
 *   way to work on it.
 * - Nothing starts on a lost volume. `Volumes.open` throws, and `VolumeGuard` asks it before each start.
 */
export {
  AppDirectory,
  type Confinement,
  runConfined,
} from './drivers/app-directory.ts'
export {
  adoptFiles,
  copyFiles,
  type FileEntry,
  findSqliteFiles,
  hasFiles,
  listFiles,
  measure,
  packFiles,
  readPostgresMajor,
  unpackFiles,
} from './drivers/files.ts'
export { readImageId, runsServerAt, VolumeGuard, type VolumeUser } from './drivers/guard.ts'
export { copySpecialFiles, packLiveFiles, whilePaused } from './drivers/live-files.ts'
export {
  type Container,
  dumpFiles,
  dumpFrom,
  inDatabase,
  type PrivateServer,
  removePrivateServers,
} from './drivers/private-server.ts'
export { renameOrDelete } from './drivers/rename-or-delete.ts'
export { type Change, Replacement, type Source } from './drivers/replacement.ts'
export { isKeptForGood } from './drivers/snapshots.ts'
export {
  type Archive,
  fromArchive,
  fromItself,
  fromWrittenFiles,
  ownerOfImport,
  type WrittenArchive,
} from './drivers/sources.ts'
export {
  dataDirOf,
  type Obstacle,
  Volumes,
  type VolumeState,
} from './drivers/volumes.ts'
export {
  credentialsOf,
  DATA_DIR,
  type DataMount,
  detectDataMounts,
  envOf,
  formatMount,
  isBindMount,
  isDumped,
  isServerMount,
  isWithin,
  parseMount,
  plainPath,
  withExec,
  writable,
} from './mounts.ts'
export {
  classifyPath,
  compareImportance,
  directoriesAbove,
  groupData,
  type NamedPaths,
  type WrittenGroup,
  type WrittenPath,
} from './written-files.ts'
