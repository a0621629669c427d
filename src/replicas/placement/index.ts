/**
 * Decides which replicas this host starts or stops, so that the cluster has the desired number. There
 * is no leader, and each host decides only for itself. The module does no I/O, so the simulator runs
 * the same code.
 */
export { computeDesiredReplicas } from './desired.ts'
export { Placement } from './placement.ts'
export { parseSavedPlacement, type SavedPlacement } from './saved.ts'
export type {
  ReplicaCause,
  PlacementEffect,
  OwnService,
  Replica,
  PlacementInput,
} from './placement-input.ts'
