/**
 * The agent's HTTP API, and a client for its unix socket. This module only defines requests
 * and answers: the agent passes an `ApiBackend` that provides the data.
 */
export type * from './deploy.ts'
export type * from './access.ts'
export type { AuditRecord } from './audit.ts'
export { apiRequest } from './drivers/client.ts'
export { KeyedApi } from './drivers/keyed-api.ts'
export { Keys } from './drivers/keys.ts'
export { askPeer, CERTIFICATES_PATH, type RingKeys, startPeerApi } from './drivers/peers.ts'
export { rpcSocketOf, startApi } from './drivers/server.ts'
export {
  AgentUnreachableError,
  ApiListenError,
  ApiResponseError,
  NotFoundError,
  RefusedError,
} from './errors.ts'
export { HISTORY_KINDS } from './history.ts'
export type * from './history.ts'
export { columnsOf } from './history-text.ts'
export type * from './logs.ts'
export type * from './plan.ts'
export { reasonProblem } from './query.ts'
export { headlineOf } from './report.ts'
export type * from './report.ts'
export type * from './status.ts'
export { isWarning } from './why.ts'
export type * from './why.ts'
export type { ReleaseCommands, ReleaseReport, ReleaseRequest } from './release.ts'
