/**
 * Determines the desired number of replicas, either from the traffic or from a count that an operator
 * has set. The number rises immediately and falls slowly, and it stops rising when more replicas don't
 * help. The scaling rule does no I/O, so the simulator can run it too.
 */
export type { Demand, DemandReason, DemandAlert } from './responses.ts'
export { HostUsage } from './host-usage.ts'
export { createCommandOrchestrator } from './orchestrators/command.ts'
export { Orchestration } from './orchestrators/orchestration.ts'
export { Overrides, listScaledServicesAndPools } from './overrides.ts'
export { type Recommendation, type RuleSettings, ScalingRule, type PoolSecond } from './rule.ts'
export { Scaling } from './scaling.ts'
export { findReplicas, findReplicasOrThrow, createScaleHandlers } from './commands.ts'
export { DesiredReplicasHistory } from './history.ts'
export { Overview } from './overview.ts'
export { type ReplicaHost, type Replicas, replicasSentence } from './replicas.ts'
