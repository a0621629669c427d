/**
 * Decides which release of each application runs on this host. A request from another member can never
 * start a release unless root on this host has offered it.
 *
 * `muster deploy` copies the releases to the host over SSH, and the deploy job in `replicas/rollout`
 * tests each new release. `application.ts` chooses the releases to run, and `release-set.ts` derives
 * the settings from them.
 */
export { Application, LEASE_MS } from './application.ts'
export { announceFirstDeploys, Applications, CompleteReleases } from './drivers/applications.ts'
export {
  applicationsIn,
  readCompleteReleases,
  readPublicIps,
  readRelease,
  readReleaseIfAny,
  readRunning,
  readSaved,
  readVolumes,
  savedReleaseSetOf,
} from './drivers/files.ts'
export { DataReports } from './drivers/data-reports.ts'
export { findStoredVolumes, servicesOn } from './drivers/stored-volumes.ts'
export { DiskWatch } from './drivers/disk-watch.ts'
export { UsageMeter } from './drivers/usage.ts'
export { gidsInUse, killInLayers } from './drivers/leftovers.ts'
export { singlePointsOf } from './single-points.ts'
export type { Topology } from './topology.ts'
export {
  domainsOf,
  hasReached,
  isSameService,
  OWN_IMAGES,
  type ReleaseSet,
  runsDatabase,
  servicesOf,
  settingsOf,
  splitReleasedKeys,
  touchedDatabases,
  withDatabases,
  withoutServices,
} from './release-set.ts'
export { containersOf, type DataPlace, dataPlaceOf, findRunningServer } from './drivers/data-place.ts'
export {
  dataOfLayer,
  findWrittenFiles,
  lastLayerOf,
  lastReleaseOf,
  layerDirectoriesOf,
  releasedFilesOf,
  withLayerPaths,
} from './drivers/written-files.ts'
export {
  dataPathsOf,
  domainNamesOf,
  isContainer,
  isDatabase,
  isSameVolume,
  joinUses,
  NO_VOLUMES,
  pathInCode,
  serverOn,
  usesOf,
  type VolumeUse,
  writableMountsOf,
} from './volumes.ts'
export {
  type Advice,
  adviceFor,
  isWrittenVolume,
  type NamedByService,
  namedPathsIn,
  namedPathsOf,
  NO_PATHS,
  PROCESSES,
  serviceOfReplica,
  writtenVolumeOf,
  yamlList,
} from './written-files.ts'
