/**
 * rollout: gives an application its new release, host by host. The agent runs a deploy as a job, so the
 * deploy outlives the command that has started it. This module prints nothing: it keeps a state and events,
 * which commands follow. If the agent ends, the event log records how far the deploy got.
 * - On the host that runs the deploy: `jobs.ts` starts it, and `release-deploy.ts` carries it out through the
 *   interface in `hosts.ts`. `judgement.ts` judges the responses. `progress.ts` reports to the balancers.
 * - On the balancers: `reported-deploys.ts` shows the deploy, and accepts requests to stop it.
 * - On each host of a service: `pre-deploys.ts` runs its `pre_deploy` command. `rollout.ts` and
 *   `restarts.ts` report how far its instances are replaced, also after `muster restart` and `muster apply`.
 */
export { envFileChanges, withCurrentEnvFiles } from './env-files.ts'
export type { ReportedDeploys } from './reported-deploys.ts'
export { rolloutOf } from './rollout.ts'
export { Restarts } from './restarts.ts'
export { startDeploys } from './start-deploys.ts'
export { visitsIn } from './visits.ts'
export { AutomaticRollback } from './automatic-rollback.ts'
