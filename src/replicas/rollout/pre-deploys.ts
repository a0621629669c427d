import { NotFoundError, RefusedError, type RequestOf } from '../../cluster/api/index.ts'
import type { PreDeployReport } from './responses.ts'
import { type Random, shell } from '../../base/tools/index.ts'
import { getApplicationPrefix } from '../../cluster/tags/index.ts'
import type { EventLog } from '../../base/event-log/index.ts'
import type { RunEnd, CommandRun, ServiceSpec, Supervisor } from '../../host/supervisor/index.ts'
import { withCurrentEnvFiles } from './env-files.ts'
import { toSentence } from './sentences.ts'

export interface PreDeploysDeps {
  readonly node: string
  readonly random: Random
  readonly supervisor: Supervisor
  readonly eventLog: Pick<EventLog, 'append'>
  /**
   * Returns the application's services as they would be configured by an offered deploy.
   * @throws `NotFoundError` or `ConfigError`.
   */
  readonly offeredServices: (application: string, deploy: number) => readonly ServiceSpec[]
}

interface PreDeploy {
  readonly id: string
  readonly run: CommandRun
  end?: RunEnd
}

/**
 * Runs the `pre_deploy` commands of this host's services. A command only runs when a deploy requests
 * it.
 */
export class PreDeploys {
  readonly #deps: PreDeploysDeps
  /** The last run of each service. */
  readonly #last = new Map<string, PreDeploy>()

  constructor(deps: PreDeploysDeps) {
    this.#deps = deps
  }

  /**
   * Starts a service's `pre_deploy` command, as configured in an offered deploy, and returns the ID of
   * the run.
   * @throws `NotFoundError` if the service doesn't exist, or `RefusedError` if it has no such command
   *   or the command is already running.
   */
  begin({ service, deploy, user: actor = 'operator' }: RequestOf<'POST /internal/pre-deploy'>) {
    const { node, random, supervisor, eventLog, offeredServices } = this.#deps
    const specs = offeredServices(getApplicationPrefix(service), deploy)
    const spec = specs.find(({ name, replicaOf }) => name === service && replicaOf === undefined)
    if (spec === undefined) throw new NotFoundError(`${node} has no service ${service}`)
    if (spec.pre_deploy === undefined)
      throw new RefusedError(`services.${service}.pre_deploy is not set on ${node}`)
    const run = supervisor.runPreDeploy(withCurrentEnvFiles(spec))
    if (run === undefined)
      throw new RefusedError(
        `the pre_deploy command of ${service} is still running on ${node}. To see its output: ${shell`muster logs ${service}`}`,
      )
    const preDeploy: PreDeploy = { id: random.float().toString(36).slice(2), run }
    this.#last.set(service, preDeploy)
    const record = { kind: 'command', actor, command: shell`pre_deploy ${service}` } as const
    eventLog.append({ ...record, outcome: 'begun' })
    void run.ended.then(end => {
      preDeploy.end = end
      eventLog.append({
        ...record,
        outcome: end.code === 'run-done' ? 'done' : `failed: ${toSentence(end)}`,
      })
    })
    return { id: preDeploy.id }
  }

  /**
   * Returns the state of a `pre_deploy` run, and its output after the first `after` lines.
   * @throws `NotFoundError` if this agent didn't start that run.
   */
  report(id: string, after: number): PreDeployReport {
    const { run, end } = this.#find(id)
    if (end === undefined) return { state: 'running', ...run.outputAfter(after) }
    const state = end.code === 'run-done' ? 'done' : 'failed'
    return { state, sentence: toSentence(end), ...run.outputAfter(after) }
  }

  stop(id: string): void {
    this.#find(id).run.stop()
  }

  #find(id: string): PreDeploy {
    const preDeploy = [...this.#last.values()].find(last => last.id === id)
    if (preDeploy !== undefined) return preDeploy
    throw new NotFoundError(`the agent on ${this.#deps.node} restarted, so the result is unknown`)
  }
}
