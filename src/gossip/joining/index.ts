/** Brings a node into the cluster and keeps it there, through a join list and through mDNS. */
export { isClusterName } from './cluster-name.ts'
export { keepDiscovering } from './mdns/keep-discovering.ts'
export { clusterView } from './join-list.ts'
export { type Joinable, keepJoined } from './joiner.ts'
