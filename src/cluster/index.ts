/**
 * cluster: this node's place in the ring. It starts gossip, joins, writes and reads tags, asks
 * other agents, and keeps the state that all hosts share. No other module knows how a tag is written.
 */
export { keyAlerts, startEngine } from './engine.ts'
export { pingBalancers } from './joining/ping-balancers.ts'
export { joinEarly, startJoining } from './joining/start-joining.ts'
export { type BalancerStreams, type Peers, startPeers } from './peers/peers.ts'
export {
  type Call,
  isOwnQuery,
  type PeerQueries,
  peerQueries,
} from './peers/queries.ts'
export { collectReplies, type PeerRequests, type Replies } from './peers/requests.ts'
export { isPlausibleTime } from './state/replicated-map.ts'
export { SavedState, SharedState } from './state/shared-state.ts'
export type { Table } from './state/table.ts'
export { balancersIn, hostsOf, otherBalancers, traefikAgentsIn } from './tags/balancers.ts'
export { type Caller, callersOf, callerTags } from './tags/callers.ts'
export {
  type Endpoint,
  isHostLocal,
  namedServers,
  readEndpoints,
  serverName,
} from './tags/endpoints.ts'
export {
  balancerViewIn,
  concurrenciesIn,
  downTags,
  parseShare,
  shareText,
  peerOf,
  sharesIn,
  shareTags,
  unreadyPoolsIn,
  wantedTags,
} from './tags/scale.ts'
export {
  isBalancer,
  isContainerAgent,
  mayHaveServers,
  poolsIn,
  routesVersionIn,
  usesPortOfPool,
  withoutScaleTags,
} from './tags/tags.ts'
