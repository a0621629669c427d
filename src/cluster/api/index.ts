/**
 * The client side of the agent's HTTP API: the types of all requests and answers, and a client for the
 * unix socket. The types are derived from the tables of routes. This file does not load zod, so that
 * commands start quickly. The HTTP servers are exported by `server.ts`.
 */
export {
  HISTORY_KINDS,
  isProgramRole,
  RANGES,
  type Stage,
  STAGES,
} from './answers/constants.ts'
export type * from './answers/index.ts'
export type { AuditRecord } from './audit.ts'
export { apiRequest, rpcSocketOf } from './drivers/client.ts'
export type {
  AnswerOf,
  ApiBackend,
  AskOptions,
  AskPeer,
  ClientRequestOf,
  RequestSender,
  ApiEndpoint,
  EndpointFor,
  Handlers,
  PeerEndpoint,
  RawAnswer,
  RawRequest,
  RequestOf,
  Routes,
  RouteTable,
} from './endpoints.ts'
export {
  AgentUnreachableError,
  LateAnswerError,
  ApiListenError,
  ApiResponseError,
  InvalidAnswerError,
  KeyNeededError,
  NotFoundError,
  PeerUnreachableError,
  RefusedError,
} from './errors.ts'
export { summaryLine } from './summary.ts'
export { columnsOf } from './history-text.ts'
export type { PoolMetrics } from './metrics.ts'
export { toRawRequest } from './raw-request.ts'
export { reasonProblem } from './reason.ts'
export { placesOf } from './scale-text.ts'
