/**
 * The application module models an application. `file/` parses its `muster.yaml`, `release/` builds
 * each host's part of a release, and `detect/` inspects its repository to propose a configuration. The
 * module does no I/O.
 */
export {
  type Docker,
  DraftConfig,
  type ImageConfig,
  listOpenQuestions,
  type Question,
  type Site,
  splitAnswer,
} from './detect/draft.ts'
export { Project, type VersionRequirement } from './detect/project.ts'
export { proposeApplication, SOURCE_KINDS, type SourceKind } from './detect/propose.ts'
export {
  type Declaration,
  listVersionDeclarations,
  type LanguageName,
  resolveNvmAlias,
  listProcessDirectories,
} from './detect/versions.ts'
export { hasAddress, chooseHostPorts, withAddresses } from './file/addresses.ts'
export {
  APPLICATION_FILE,
  APPLICATION_KEYS,
  type ApplicationSpec,
  formatFileOption,
  findHost,
  type HostSpec,
  toHostLabel,
  toSshDestination,
  findPoolName,
  readApplication,
  mapSecretsToPaths,
  type ServerFiles,
  collectStrings,
  VARIABLES_FILE,
} from './file/file.ts'
export { listRepositoryPaths } from './file/paths.ts'
export {
  DOWNLOADS_CACHE,
  intersectRanges,
  MISE,
  chooseNearestVersionSeries,
  toRuntimePackageName,
  type Runtime,
  parseRuntimePackageName,
  RUNTIMES_DIRECTORY,
} from './file/runtimes.ts'
export { createDownloadCommands } from './release/downloads.ts'
export {
  recreateApplication,
  withCurrentIsolation,
  restrictOriginToHost,
  createReleaseOrigin,
  hashService,
  saltedHash,
} from './release/origin.ts'
export {
  resolveAssetsDirectory,
  listAssetDirectories,
  type AssetsPlan,
  type BuildCommand,
  listBuildCommands,
  findDockerBuild,
  toImageName,
  isStoredInSecretsPart,
  type PlacedHost,
  buildHostRelease,
  BALANCER_SECTIONS,
  chooseReleasePartForSecrets,
  choosePartForMountedFiles,
} from './release/release.ts'
export { DEFERRED_NAME, type UnsetVariable, withSecrets } from './release/secrets.ts'
export { listUnservedDirectories, HASHED_ASSET_PATTERN } from './release/servers.ts'
export { chooseReleasePartForProcesses, listSitePaths } from './release/sites.ts'
export { findCurrentVolumes, withCurrentVolumes } from './release/current-volumes.ts'
export {
  needsPassword,
  type Withdrawal,
  withCurrentSecrets,
  withoutWithdrawnSecrets,
} from './release/secret-values.ts'
