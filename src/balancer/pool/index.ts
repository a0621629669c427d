/**
 * Decides which servers should be in rotation, and why. The decisions depend on the servers that the
 * providers report, on their state in HAProxy, and on the time. This module does no I/O.
 */
export {
  drainAppliesTo,
  createDrainedServerFinder,
  type DrainRecord,
  isServerName,
} from './drain-records.ts'
export {
  type DetectionChange,
  diffDetections,
  type DetectionSettings,
  type Detection,
} from './outlier-detection.ts'
export {
  hasSignificantlyHigherFailureRate,
  isBusy,
  type Outlier,
  OUTLIER_CAUSES,
  type Traffic,
} from './outliers.ts'
export {
  matchesName,
  toMemberName,
  type NamedServer,
  listDrainRecordNames,
  resolveServer,
  toNamedServer,
} from './names.ts'
export type { TargetState } from './server.ts'
export type { Reason } from './reason.ts'
export { type ServerDecisions, type MemberStates, type PoolLists, ServerTable } from './server-table.ts'
export {
  type AdminState,
  createAllowedServerTest,
  isFromServerList,
  isServing,
  type Liveness,
  newServer,
  NO_SITE_POOL,
  type ObservedServer,
  poolOf,
  type TemplateServer,
  findRefusalReason,
  type Server,
  SERVER_NAME,
  serverKey,
  type Source,
  STICKY_SESSION_MS,
  toTemplateServer,
  type WantedServer,
} from './server.ts'
