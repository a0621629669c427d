/** The part of this module that reads the application's file. It is an entrance of its own, because no agent needs it. */
export {
  findHost,
  isContainer,
  labelOf,
  poolOf,
  readApplication,
  type ApplicationSpec,
  type HostSpec,
  writableVolumesOf,
} from './application-file.ts'
export { hostPortsFor, withAddresses } from './application-addresses.ts'
export { packageOf, type Runtime, runtimeOf, RUNTIMES_FOLDER } from './application-runtimes.ts'
export { HASHED } from './application-servers.ts'
export { substitute } from './variables.ts'
export { pathsInCode } from './application-paths.ts'
export {
  assetsFolderOf,
  assetsOf,
  type AssetsPlan,
  type BuildCommand,
  buildCommandsOf,
  dockerBuildOf,
  failoverOf,
  imageNameOf,
  isApartFromCode,
  isDatabase,
  type PlacedHost,
  releaseFor,
  secretsPartOf,
  withSecrets,
} from './application-release.ts'
export {
  applicationFrom,
  originFor,
  originOf,
  saltedHash,
} from './application-origin.ts'
