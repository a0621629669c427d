import type { Handlers } from '../../cluster/api/index.ts'
import {
  type Clock,
  type Log,
  quoteAgentMessage,
  type Scope,
  StateFile,
} from '../../base/tools/index.ts'
import type { EventLog } from '../../base/event-log/index.ts'
import type { Applications } from '../applications/index.ts'
import type { DeployHosts } from './hosts.ts'
import { DeployJobs } from './jobs.ts'
import { SavedDeploys } from './record.ts'
import { PreDeploys, type PreDeploysDeps } from './pre-deploys.ts'
import { ReportedDeploys } from './reported-deploys.ts'

interface DeploysDeps extends PreDeploysDeps {
  readonly clock: Clock
  readonly log: Log
  readonly eventLog: Pick<EventLog, 'append'>
  readonly hosts: DeployHosts
  readonly applications: Pick<Applications, 'requireOffer' | 'findOffer'>
  /** The file in which the progress of recent deploys is saved. */
  readonly path: string
}

interface Deploys {
  readonly handlers: Partial<Handlers>
  readonly reported: ReportedDeploys
  /**
   * Aborts the deploys that this agent is running. Call it as soon as the agent starts to shut down.
   */
  readonly stop: () => Promise<void>
}

/**
 * Sets up this agent to run deploys and their migrations, and to receive the progress of other hosts' deploys.
 */
export async function startDeployHandling(deps: DeploysDeps, scope: Scope): Promise<Deploys> {
  const reported = scope.use(new ReportedDeploys(deps))
  const preDeploys = new PreDeploys(deps)
  const jobs = new DeployJobs({ ...deps, reported, file: new StateFile(deps.path, SavedDeploys) })
  await jobs.load()
  scope.defer(() => jobs.stop())
  const handlers: Partial<Handlers> = {
    'POST /internal/application-deploy': ({ body }) =>
      jobs.begin(body, deps.applications.requireOffer(body.application, body.number)),
    'GET /internal/deploy': request => jobs.report(request),
    'POST /internal/deploy-interrupt': ({ id }) => {
      jobs.interrupt(id)
      return { stop: 'begun' }
    },
    'POST /internal/deploy-progress': (progress, { ip }) => {
      const quote = (text?: string) => (text && ip !== undefined ? quoteAgentMessage(ip, text) : text)
      const isName = /^[\w.-]*$/.test(progress.now ?? '')
      const now = isName ? progress.now : quote(progress.now)
      return reported.handleProgressReport({ ...progress, now, problem: quote(progress.problem) })
    },
    'DELETE /v1/deploy': ({ service, user }) => {
      reported.stop(service, user)
      return { stop: 'begun' }
    },
    'POST /internal/pre-deploy': request => preDeploys.begin(request),
    'GET /internal/pre-deploy': ({ id, after = 0 }) => preDeploys.report(id, after),
    'DELETE /internal/pre-deploy': ({ id }) => {
      preDeploys.stop(id)
      return { stop: 'begun' }
    },
  }
  return { handlers, reported, stop: () => jobs.stop() }
}
