/** Starts gossip for this node, and joins the cluster. */
export { findMissingKeyAlerts, startNodeGossip } from './start-gossip.ts'
export { checkQueryDelivery } from './check-queries.ts'
export { KeyHistory } from './key-history.ts'
export { pingBalancers } from './ping-balancers.ts'
export { tryJoinDuringStartup, startJoining } from './start-joining.ts'
