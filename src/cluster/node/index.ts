/** node: starts gossip for this node, or connects to a real Serf agent, and joins the ring. */
export { keyAlerts, startGossipBackend } from './start-gossip.ts'
export { checkQueries } from './check-queries.ts'
export { KeyHistory } from './key-history.ts'
export { pingBalancers } from './ping-balancers.ts'
export { joinEarly, startJoining } from './start-joining.ts'
