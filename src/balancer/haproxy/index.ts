/**
 * Makes HAProxy carry out the decisions of the `pool` module. HAProxy's configuration file is generated
 * from a template, which the user can replace. The load balancer works in passes: it observes HAProxy,
 * lets `pool` decide, plans the changes and applies them. This module doesn't depend on Serf.
 */
export type { AccessRecord } from './access-record.ts'
export { Balancer, type BalancerDeps } from './balancer.ts'
export type { BalancerStatus, ServerStatus } from './status.ts'
export {
  type BalancerConfig,
  DASHBOARD_BACKEND,
  dashboardOrigin,
  dashboardSocketPath,
  socketPaths,
} from './config/config.ts'
export { listPublicDomains } from './config/domains.ts'
export { SECTIONS } from './config/sections.ts'
export type { BalancerSettings, FrontendSettings, PoolSettings } from './config/schema.ts'
export {
  type CountRequests,
  readLongSessions,
  readServerCounters,
  type NotableClients,
  readNotableClients,
  readServerStatistics,
  readOldWorkerSessionAges,
  createRequestCounter,
} from './drivers/queries.ts'
export {
  BindError,
  HaproxyMissingError,
  type HaproxyProblem,
  toHaproxyProblem,
  PlanStaleError,
  RuntimeSocketError,
} from './config/errors.ts'
export type { CheckChange } from './apply/decisions.ts'
export type { DriftReport } from './apply/drift.ts'
export type { BackendTotals } from './drivers/running-totals.ts'
export type {
  LongSessions,
  ServerCounters,
  ServerStatistics,
} from './runtime/statistics.ts'
export type { ActivationRequest, ChangePreview } from './apply/reconciler.ts'
export type { PassCause, Receipt } from './apply/receipts.ts'
export { BUILT_IN_TEMPLATES } from './file/built-in-templates.ts'
export { linkStickTables, type TableLink } from './drivers/table-link.ts'
export { isLuaNoise } from './file/lua.ts'
export type { MaintenancePages } from './file/protections.ts'
export { LINKS_MAX } from './file/peers.ts'
export { exampleData } from './file/template.ts'
export {
  classifyBinds,
  parseStructure,
  splitRawWords,
  unquote,
} from './file/config-structure.ts'
export type { MissingSetting } from './file/missing-settings.ts'
export { checkConfig, checkFile, findHaproxy, findWorkerUser } from './drivers/haproxy-process.ts'
export { assertStartable, renderPreviewFiles, buildHaproxySpec, startBalancer } from './start.ts'
export type { RemainingRequests } from './runtime/remaining-requests.ts'
export type { HaproxySpec, HaproxyProcess } from './drivers/supervised-process.ts'
export { readTemplate } from './drivers/config-files.ts'
