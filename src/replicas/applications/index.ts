/**
 * applications: decides which release of each application runs on this host. `muster deploy` brings the
 * releases by SSH, and `replicas/rollout` has the job that tries one. `application.ts` has the rule, and
 * `release-set.ts` says which settings follow from it. No request of another member can start what root has
 * not offered here.
 */
export { Application, LEASE_MS } from './application.ts'
export { announceFirstDeploys, Applications, CompleteReleases } from './drivers/applications.ts'
export { applicationsIn, readRelease, readSaved, savedReleaseSetOf } from './drivers/files.ts'
export { gidsInUse, killInLayers } from './drivers/leftovers.ts'
export { singlePointsOf } from './single-points.ts'
export {
  domainsOf,
  hasReached,
  OWN_IMAGES,
  type ReleaseSet,
  servicesOf,
  settingsOf,
  splitWritableLayers,
  touchedDatabases,
} from './release-set.ts'
