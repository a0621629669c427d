/**
 * Deploys an application to its hosts. `drivers/` observes the hosts, `plan/` decides on the steps, and
 * `drivers/` executes them. Only `host/`, which has a separate entry point, runs on the hosts, as root.
 * `drivers/` and `host/` communicate through `protocol/`. See docs/decisions/0071.
 */
export { Deployment } from './drivers/deployment.ts'
export { createDockerReader } from './drivers/docker.ts'
export { executeIntent, type Outcome, CleanupError, RolledBackError } from './drivers/execute.ts'
export { inspectApplication, surveyCluster } from './drivers/inspect.ts'
export { checkExportPath, checkImportPath } from './drivers/local-archives.ts'
export { Session } from './drivers/session.ts'
export { exportCommit, openProject } from './drivers/source.ts'
export { Connection, ConnectionError, resolveSshHostname } from './drivers/ssh.ts'
export { StoredData } from './drivers/stored-data.ts'
export { getCacheDirectory, type Output } from './drivers/work.ts'
export { choiceText, writtenPathText } from './plan/data-sentences.ts'
export type { Intent, Restore } from './plan/facts.ts'
export { buildOutsideView, type SiteProbe } from './plan/outside-view.ts'
export { createPlan } from './plan/plan.ts'
export {
  DeployRefusedError,
  isUndeterminedRemark,
  isRefusal,
  type Note,
  type Refusal,
  releaseText,
  type Remark,
  remarkText,
  type MessageContext,
} from './plan/sentences.ts'
export { stepText } from './plan/step-text.ts'
export { type Goal, type Plan, type Step, withoutInput } from './plan/steps.ts'
export { findDataWithoutBackup } from './plan/files-outside-volumes.ts'
export { manualDirectory, readWebServerFiles } from './protocol/drivers/own-files.ts'
