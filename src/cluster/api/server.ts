/**
 * The servers of the HTTP API: on the unix socket, for the holders of keys, and for other agents. They check
 * rights and requests by the table in `routes.ts`, and call the agent's handlers. This file loads zod.
 */
export { checkAnswer, loadAnswerSchemas } from './check-answer.ts'
export { StateEntry as StateEntrySchema } from './answers/state.ts'
export { KeyedApi } from './drivers/keyed-api.ts'
export { Keys } from './drivers/keys.ts'
export {
  ASK_TIMEOUT_MS,
  askPeer,
  openPeerStream,
  PeerClient,
  type RingKeys,
  startPeerApi,
} from './drivers/peers.ts'
export { startApi } from './drivers/server.ts'
export { metricsText } from './metrics.ts'
export { respondToSelf } from './respond.ts'
export type { ApiRoute } from './route.ts'
export { ROUTES } from './routes.ts'
