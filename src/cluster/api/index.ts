/**
 * The client side of the agent's HTTP API. It provides a client for the Unix socket, and the types of
 * all requests and responses, which are derived from the route tables. This file doesn't load zod, so
 * that commands start quickly. The HTTP servers are exported by `server.ts`.
 */
export { waitForCertificates } from './drivers/certificate-wait.ts'
export {
  HISTORY_KINDS,
  isMachineClientRole,
  RANGES,
  type Stage,
  STAGES,
} from './responses/constants.ts'
export type * from './responses/index.ts'
export type { AuditRecord } from './audit.ts'
export { apiRequest, toRpcSocketPath } from './drivers/client.ts'
export type {
  ResponseOf,
  ApiBackend,
  AskOptions,
  AskPeer,
  ClientRequestOf,
  RequestSender,
  ApiEndpoint,
  EndpointFor,
  Handlers,
  PeerEndpoint,
  RawResponse,
  RawRequest,
  RequestOf,
  Routes,
  RouteTable,
} from './endpoints.ts'
export {
  AgentUnreachableError,
  LateResponseError,
  ApiListenError,
  ApiResponseError,
  InvalidResponseError,
  KeyNeededError,
  NotFoundError,
  PeerUnreachableError,
  RefusedError,
} from './errors.ts'
export {
  alertHeadline,
  toPlainAlert,
  filterAlertsByScope,
  computeOverallStatus,
  summarizeReport,
  buildSummary,
  unknownSummary,
  buildWhyLines,
} from './summary.ts'
export {
  backupText,
  sumRequestCounts,
  formatDeployOrigin,
  formatDeployOutcome,
  formatDeployTitle,
  lastRunText,
  nextRunText,
} from './application-text.ts'
export { formatRecordColumns } from './history-text.ts'
export type { PoolMetrics } from './metrics.ts'
export { toRawRequest } from './raw-request.ts'
export { findReasonProblem } from './reason.ts'
export { describeReplicasByHost } from './scale-text.ts'
