/**
 * Runs the local replicas of each service that has `scale`. The control loop in `scheduler.ts` passes
 * the state of the cluster and of this host to `placement`, and has the supervisor carry out its
 * decisions.
 */
export { AllowedMembers } from './allowed-members.ts'
export { announceDownServers, createHostQueryHandlers } from './balancer-reports.ts'
export { replaceOutliers } from './outliers.ts'
export type { HostMemory, Problem } from './capacity.ts'
export { announceAdoptedReplicas, Scheduler } from './scheduler.ts'
