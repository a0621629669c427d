/**
 * scheduler: runs the local replicas of each service with `scale`. It passes the state of the cluster and
 * of this host to `placement`, and lets the supervisor carry out the decisions. `scheduler.ts` has that
 * loop.
 */
export { AllowedMembers } from './allowed-members.ts'
export { announceLosses, answerHosts } from './balancer-news.ts'
export { replaceOutliers } from './outliers.ts'
export type { HostMemory, Problem } from './capacity.ts'
export { announceFirstReplicas, Scheduler } from './scheduler.ts'
