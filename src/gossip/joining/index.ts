/** Brings a node into the ring and keeps it there, through a join list and through mDNS. */
export { isClusterName } from './cluster-name.ts'
export { keepDiscovering } from './mdns/keep-discovering.ts'
export { ringView } from './join-list.ts'
export { type Joinable, keepJoined } from './joiner.ts'
