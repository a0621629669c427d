/**
 * The application module models an application. `file/` parses its `muster.yaml`, `release/` builds
 * each host's part of a release, and `detect/` inspects its repository to propose a configuration. The
 * whole module is pure, so it does no I/O.
 */
export {
  type Docker,
  Draft,
  type ImageConfig,
  openPointsIn,
  type Question,
  type Site,
  wordsOf,
} from './detect/draft.ts'
export { Project, type Requirement } from './detect/project.ts'
export { propose, SOURCE_KINDS, type SourceKind } from './detect/propose.ts'
export {
  type Declaration,
  declarationsOf,
  type LanguageName,
  nodeRangeOf,
  processFoldersOf,
} from './detect/versions.ts'
export { hasAddress, hostPortsFor, withAddresses } from './file/addresses.ts'
export {
  APPLICATION_FILE,
  APPLICATION_KEYS,
  type ApplicationSpec,
  fileOptionOf,
  findHost,
  type HostSpec,
  labelOf,
  poolOf,
  readApplication,
  secretFilesOf,
  type ServerFiles,
  textsIn,
  VARIABLES_FILE,
} from './file/file.ts'
export { pathsInCode } from './file/paths.ts'
export {
  DOWNLOADS_CACHE,
  intersection,
  MISE,
  nearestLine,
  packageOf,
  type Runtime,
  runtimeOf,
  RUNTIMES_FOLDER,
} from './file/runtimes.ts'
export { downloadCommandsOf } from './release/downloads.ts'
export { applicationFrom, originFor, originOf, saltedHash } from './release/origin.ts'
export {
  assetsFolderOf,
  assetsOf,
  type AssetsPlan,
  type BuildCommand,
  buildCommandsOf,
  dockerBuildOf,
  imageNameOf,
  isApartFromCode,
  type PlacedHost,
  releaseFor,
  BALANCER_SECTIONS,
  secretsPartOf,
  settingsPartOf,
} from './release/release.ts'
export { type UnsetVariable, withSecrets } from './release/secrets.ts'
export { closedFoldersOf, HASHED } from './release/servers.ts'
export { processPartOf, sitePathsOf } from './release/sites.ts'
export { volumesToday, withVolumes } from './release/volumes.ts'
