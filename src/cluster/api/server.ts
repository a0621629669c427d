/**
 * The three servers of the HTTP API: one on the Unix socket, one for callers with an API key, and one
 * for other agents. They use the route tables to authorize and validate each request, and then call the
 * agent's handlers. Unlike `index.ts`, this file loads zod.
 */
export { parsePeerResponse, loadResponseSchema } from './check-response.ts'
export { KeyedApi } from './drivers/keyed-api.ts'
export { Keys } from './drivers/keys.ts'
export {
  ASK_TIMEOUT_MS,
  openPeerStream,
  PeerClient,
  type ClusterKeys,
  startPeerApi,
  type Translator,
} from './drivers/peers.ts'
export { startApi } from './drivers/server.ts'
export type { RawRequest, RawResponse } from './endpoints.ts'
export { formatPrometheusMetrics } from './metrics.ts'
export * as params from './params.ts'
export { type ReceivedRequest, respondToSelf } from './respond.ts'
export { type ApiRoute, type InternalRoutes, KIB, MIB } from './route.ts'
export { ROUTES } from './routes.ts'
