/** peers: asks other agents. A request is a row of the API's table; decision 48 lists the few Serf queries. */
export { type BalancerStreams, type Peers, startPeers } from './peers.ts'
export { type Call, isOwnQuery, type PeerQueries, peerQueries } from './queries.ts'
export { collectReplies, type PeerRequests, type Replies } from './requests.ts'
