/**
 * placement: decides which replicas this host starts or stops, so that the cluster has the wanted number.
 * There is no leader: each host decides only for itself. Pure; the simulator runs the same code.
 */
export { desiredReplicas } from './desired.ts'
export { Placement } from './placement.ts'
export { readSavedPlacement, type SavedPlacement } from './saved.ts'
export type { ReplicaCause, PlacementEffect, OwnService, Replica, World } from './world.ts'
