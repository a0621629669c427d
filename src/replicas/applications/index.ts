/**
 * applications: decides which release of each application runs on this host. `muster deploy` brings the
 * releases by SSH, and `replicas/rollout` has the job that tries one. `application.ts` has the rule, and
 * `release-set.ts` says which settings follow from it. No request of another member can start what root has
 * not offered here.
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
