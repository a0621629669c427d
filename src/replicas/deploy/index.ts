/**
 * deploy: gives a service its new version, host by host. The agent runs a deploy as a job, so it does not
 * end with the command that has started it. This module prints nothing: it keeps a state and events,
 * which commands follow. If the agent ends, the history says how far the deploy came.
 *
 * On the host that runs the deploy: `jobs.ts` starts it, `plan.ts` decides the steps, `run.ts` carries them
 * out through the interface in `hosts.ts`, and `progress.ts` tells the balancers. There, `reported-deploys.ts` shows it and takes a stop.
 * On each host of the service: `releases.ts` runs the command `release`, and `rollout.ts` tells how far
 * a restart is. With `scale`, `scaled-restarts.ts` gets the image and notes the host's version.
 */
export { envFileChanges, withCurrentEnvFiles } from './env-files.ts'
export type { DeployHosts } from './hosts.ts'
export type { ReportedDeploys } from './reported-deploys.ts'
export { rolloutOf } from './rollout.ts'
export { ScaledRestarts } from './scaled-restarts.ts'
export { startDeploys } from './start-deploys.ts'
export { Trial } from './trial.ts'
