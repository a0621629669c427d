/**
 * Decides which release of each application runs on this host. A request from another member can never
 * start a release unless root on this host has offered it.
 *
 * `muster deploy` copies the releases to the host over SSH, and the deploy job in `replicas/rollout`
 * tests each new release. `application.ts` chooses the releases to run, and `release-set.ts` derives
 * the settings from them.
 */
export { Application, LEASE_MS } from './application.ts'
export { announceDeploysAtStartup, Applications, CompleteReleases } from './drivers/applications.ts'
export {
  findReadProblem,
  listApplications,
  readReleasesOfCompletedDeploys,
  readPublicIps,
  readRelease,
  readReleaseIfAny,
  readRunningRelease,
  readSavedApplication,
  readSavedApplicationOrEmpty,
  readVolumes,
  readSavedReleaseSet,
} from './drivers/application-files.ts'
export { DataReports } from './drivers/data-reports.ts'
export { findStoredVolumes, listServicesUsingVolume } from './drivers/stored-volumes.ts'
export { DiskWatch } from './drivers/disk-watch.ts'
export { UsageMeter } from './drivers/usage.ts'
export { gidsInUse, killProcessesInLayers } from './drivers/leftovers.ts'
export { describeSinglePointsOfFailure, listNewSinglePoints } from './single-points.ts'
export { SECTION_FIELDS, SERVICE_FIELDS } from './release-fields.ts'
export { StoredRelease, toStoredRelease, toStoredService } from './stored-release.ts'
export type { Topology } from './topology.ts'
export {
  listDomainChanges,
  hasReachedStage,
  isSameService,
  BUILT_IMAGE_REGISTRY,
  type ReleaseSet,
  runsDatabase,
  listServiceChanges,
  computeReleaseSetSettings,
  splitReleaseOnlySettings,
  listAffectedDatabases,
  withDatabases,
  withoutServices,
} from './release-set.ts'
export {
  listReplicaContainers,
  type ApplicationStorage,
  createApplicationStorage,
  findRunningDatabaseContainer,
} from './drivers/application-storage.ts'
export {
  findLayerData,
  findWrittenFiles,
  findLastLayer,
  findLastRelease,
  LAYER_PARTS,
  listLayerDirectories,
  createReleaseFileMatcher,
  withReleaseEphemeralPaths,
} from './drivers/find-written-files.ts'
export {
  listDataPaths,
  listDomainNames,
  isContainer,
  isDatabase,
  isSameVolume,
  mergeVolumeUses,
  NO_VOLUMES,
  resolvePathInCode,
  findDatabaseServer,
  listRequiredMounts,
  listVolumeUses,
  type VolumeUse,
  listWritableMounts,
} from './volume-usage.ts'
export {
  type DataAdvice,
  suggestDataSettings,
  isWrittenFilesVolume,
  type DeclaredPathsByService,
  listDeclaredPathsInRelease,
  listDeclaredPaths,
  NO_PATHS,
  PROCESSES,
  serviceOfReplica,
  toWrittenFilesVolumeName,
  formatYamlList,
} from './declared-paths.ts'
export { freezeWriters, saveWritesInMemory, toLiveVolume } from './drivers/writers.ts'
export { digestWrittenFiles, saveRegeneratedFiles } from './drivers/regenerated-files.ts'
