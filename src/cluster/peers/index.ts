/**
 * peers: asks other agents. Most questions are HTTPS requests for routes of the API. A few are
 * Serf queries, which decision 48 lists.
 */
export { type BalancerStreams, type Peers, startPeers } from './peers.ts'
export { type Call, isOwnQuery, type PeerQueries, peerQueries } from './queries.ts'
export { collectReplies, type PeerRequests, type Replies } from './requests.ts'
