/**
 * Rolls out an application's new release, host by host. The agent runs a deploy as a job, so the deploy
 * continues even if the command that started it exits. This module prints nothing. Instead, it keeps a
 * state and a list of events, which commands poll. If the agent exits, the event log records how far
 * the deploy got.
 * - On the host that runs the deploy, `jobs.ts` starts the job, and `release-deploy.ts` carries it out
 *   through the interface in `hosts.ts`. `canary-check.ts` runs the canary check, and `progress.ts`
 *   reports the progress to the load balancers.
 * - On the load balancers, `reported-deploys.ts` shows the deploy and accepts requests to stop it.
 * - On each host of a service, `pre-deploys.ts` runs the `pre_deploy` command. `rollout.ts` and
 *   `restarts.ts` report the progress of replacing the service's instances, including after
 *   `muster restart` and `muster apply`.
 * - Once a release is active, `minimum.ts` checks that its services have reached their `scale.min`.
 */
export { describeEnvFileChanges, withCurrentEnvFiles } from './env-files.ts'
export { waitForMinimumReplicas } from './minimum.ts'
export type { ReportedDeploys } from './reported-deploys.ts'
export { buildRolloutReport } from './rollout.ts'
export { Restarts } from './restarts.ts'
export { startDeployHandling } from './start-deploys.ts'
export { aggregateVisits } from './visits.ts'
export { AutomaticRollback } from './automatic-rollback.ts'
