/** Joins a node to the cluster, and keeps it joined, by contacting the addresses in its join list. */
export { buildClusterView } from './join-list.ts'
export { type JoinOperations, keepJoined } from './joiner.ts'
