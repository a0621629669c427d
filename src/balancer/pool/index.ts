/**
 * Decides which servers should be in rotation, and why. The decisions depend on the servers that the
 * providers report, on their state in HAProxy, and on the time. This module does no I/O.
 */
export { appliesTo, drainedAmong, type DrainRecord, isServerName } from './drain-records.ts'
export {
  type DetectionChange,
  detectionChanges,
  type DetectionSettings,
  type Detection,
} from './outlier-detection.ts'
export { failsMoreOften, isBusy, type Outlier, OUTLIER_CAUSES, type Traffic } from './outliers.ts'
export {
  matchesName,
  memberOf,
  type NamedServer,
  recordNamesOf,
  resolveServer,
  toNamedServer,
} from './names.ts'
export type { TargetState } from './server.ts'
export type { Reason } from './reason.ts'
export { type Decided, type MemberStates, type PoolLists, ServerTable } from './server-table.ts'
export {
  type Admin,
  allowedIn,
  isListed,
  isServing,
  type Liveness,
  newServer,
  NO_SITE_POOL,
  type ObservedServer,
  poolOf,
  type TemplateServer,
  refusalOf,
  type Server,
  SERVER_NAME,
  serverKey,
  type Source,
  STICKY_SESSION_MS,
  toTemplateServer,
  type WantedServer,
} from './server.ts'
