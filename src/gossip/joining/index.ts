/** Brings a node into the cluster and keeps it there, through a join list. */
export { clusterView } from './join-list.ts'
export { type Joinable, keepJoined } from './joiner.ts'
