/**
 * The servers of the HTTP API: on the unix socket, for the holders of keys, and for other agents. They check
 * rights and requests by the tables of routes, and call the agent's handlers. This file loads zod.
 */
export { checkResponse, loadResponseSchema } from './check-response.ts'
export { KeyedApi } from './drivers/keyed-api.ts'
export { Keys } from './drivers/keys.ts'
export {
  ASK_TIMEOUT_MS,
  openPeerStream,
  PeerClient,
  type ClusterKeys,
  startPeerApi,
} from './drivers/peers.ts'
export { startApi } from './drivers/server.ts'
export { metricsText } from './metrics.ts'
export * as params from './params.ts'
export { respondToSelf } from './respond.ts'
export { type ApiRoute, type InternalRoutes, KIB, MIB } from './route.ts'
export { ROUTES } from './routes.ts'
