/**
 * Sends requests to other agents. Most of them are HTTPS requests to API routes. A few are Serf
 * queries, which are listed in decision 48.
 */
export { type BalancerStreams, type Peers, startPeers } from './peers.ts'
export {
  type QueryDefinition,
  isInternalQuery,
  type PeerQueries,
  createPeerQueries,
} from './queries.ts'
export { collectReplies, type PeerRequests, type PeerReplies } from './requests.ts'
