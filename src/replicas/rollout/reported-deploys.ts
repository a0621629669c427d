import { NotFoundError, RefusedError, type ReportJob, type RequestOf } from '../../cluster/api/index.ts'
import {
  type Clock,
  formatCount,
  Listeners,
  type Log,
  shell,
  type Timer,
} from '../../base/tools/index.ts'
import { getApplicationPrefix } from '../../cluster/tags/index.ts'
import type { EventLog, RecordedDeploy } from '../../base/event-log/index.ts'
import type { Applications } from '../applications/index.ts'

/** The summary of a deploy that the agent running it sends to the load balancers. */
export type DeployProgress = RequestOf<'POST /internal/deploy-progress'>

interface DeploysDeps {
  readonly clock: Clock
  readonly log: Log
  readonly eventLog: Pick<EventLog, 'append'>
  readonly applications: Pick<Applications, 'findOffer'>
}

interface Deploy {
  progress: DeployProgress
  /** The timer that expires the deploy if it stops reporting. Only set while the deploy is running. */
  expiry?: Timer | undefined
}

/**
 * A deploy reports every second. If no report arrives for this long, the deploy is considered to be
 * over.
 */
const SILENCE_MS = 8_000
/**
 * The maximum number of remembered deploys, including finished ones. Finished deploys are kept because
 * a late report would otherwise look like a new deploy, and a request to stop the deploy would be lost.
 */
const DEPLOYS_MAX = 32

/**
 * Tracks the deploys that report to this agent. These are the agent's own deploys and, on a load
 * balancer, the deploys of all hosts. Writes the start and the end of each deploy to the event log.
 */
export class ReportedDeploys implements Disposable {
  readonly #deps: DeploysDeps
  readonly #changes: Listeners
  /** The deploys by ID, oldest first. */
  readonly #deploys = new Map<string, Deploy>()

  constructor(deps: DeploysDeps) {
    this.#deps = deps
    this.#changes = new Listeners('deploys', deps.log)
  }

  jobs(): ReportJob[] {
    return this.#running().map(({ progress }) => toReportJob(progress))
  }

  isRunning(service: string): boolean {
    return this.#running().some(({ progress }) => progress.service === getApplicationPrefix(service))
  }

  /**
   * Calls the listener whenever the result of `jobs` changes.
   * @returns A function that removes the listener.
   */
  onChange(listener: () => void): () => void {
    return this.#changes.add(listener)
  }

  /**
   * Handles a deploy's progress report.
   * @returns The user who stopped the deploy, if any.
   * @throws `RefusedError` if too many deploys are running.
   */
  handleProgressReport(next: DeployProgress): Pick<DeployProgress, 'stoppedBy'> {
    const deploy = this.#deploys.get(next.id) ?? this.#add(next)
    if (deploy.progress.end !== undefined) return {}
    const before = JSON.stringify(this.jobs())
    if (deploy.expiry === undefined) this.#recordDeploy(next, 'begun', { outcome: 'running' })
    deploy.progress = { ...next, stoppedBy: deploy.progress.stoppedBy }
    if (next.stoppedBy !== undefined) this.#markStopped(deploy, next.stoppedBy)
    deploy.expiry?.cancel()
    if (next.end !== undefined) this.#end(deploy)
    else deploy.expiry = this.#deps.clock.after(SILENCE_MS, () => this.#expire(deploy))
    if (JSON.stringify(this.jobs()) !== before) this.#changes.notify()
    return { stoppedBy: deploy.progress.stoppedBy }
  }

  /**
   * Stops an application's deploy, which makes its hosts roll back.
   * @throws `NotFoundError` if no deploy of the application is running.
   */
  stop(service: string, user = 'operator'): void {
    const running = this.#running().filter(({ progress }) => progress.service === service)
    if (running.length === 0) throw new NotFoundError(`no deploy of ${service} is running`)
    for (const deploy of running) this.#markStopped(deploy, user)
    this.#changes.notify()
  }

  /**
   * Writes the outcome of a deploy to the event log. If `progress.end` is missing, the deploy stopped
   * reporting.
   */
  recordEnd(progress: DeployProgress): void {
    this.#recordDeploy(progress, describeOutcome(progress), toRecordedOutcome(progress))
  }

  [Symbol.dispose](): void {
    for (const { expiry } of this.#deploys.values()) expiry?.cancel()
  }

  #running(): Deploy[] {
    return [...this.#deploys.values()].filter(({ expiry }) => expiry !== undefined)
  }

  #add(progress: DeployProgress): Deploy {
    if (this.#deploys.size >= DEPLOYS_MAX) {
      const over = [...this.#deploys.values()].find(({ expiry }) => expiry === undefined)
      if (over === undefined) throw new RefusedError(`${DEPLOYS_MAX} deploys are already running`)
      this.#deploys.delete(over.progress.id)
    }
    const deploy = { progress: { ...progress, stoppedBy: undefined, end: undefined } }
    this.#deploys.set(progress.id, deploy)
    return deploy
  }

  #markStopped(deploy: Deploy, actor: string): void {
    if (deploy.progress.stoppedBy !== undefined) return
    deploy.progress = { ...deploy.progress, stoppedBy: actor }
    const command = shell`stop-deploy ${deploy.progress.service}`
    this.#deps.eventLog.append({ kind: 'command', actor, command, outcome: 'done' })
  }

  #expire(deploy: Deploy): void {
    this.#end(deploy)
    this.#changes.notify()
  }

  #end(deploy: Deploy): void {
    deploy.expiry = undefined
    this.recordEnd(deploy.progress)
  }

  /**
   * Writes a deploy event to the event log. The release and its commit are taken from this host's own
   * offer, so that other members can't forge them.
   */
  #recordDeploy(
    { user: actor = 'operator', service, number }: DeployProgress,
    outcome: string,
    state: Pick<RecordedDeploy, 'outcome' | 'reason'>,
  ): void {
    const { eventLog, applications } = this.#deps
    const deploy =
      number === undefined
        ? undefined
        : { application: service, number, ...state, offer: applications.findOffer(service, number) }
    eventLog.append({ kind: 'command', actor, command: shell`deploy ${service}`, outcome, deploy })
  }
}

function toReportJob(progress: DeployProgress): ReportJob {
  const { service, done, total, now = '', stoppedBy } = progress
  const note = `${describeHostCount(progress)}${now === '' ? '' : `, now ${now}`}`
  const job = { title: `Deploying ${service}`, note, progress: done / total }
  if (stoppedBy !== undefined) return { ...job, note: `${note}; stopped by ${stoppedBy}` }
  const path = `/v1/deploy?${new URLSearchParams({ service }).toString()}`
  return { ...job, stop: { label: 'Stop and roll back', method: 'DELETE', path } }
}

function describeOutcome(progress: DeployProgress): string {
  const { end, now, problem } = progress
  if (end === 'done') return end
  const place = problem ? `; ${problem}` : now ? `; it was at ${now}` : ''
  const howFar = `${describeHostCount(progress)}${place}`
  if (end === 'failed' || end === 'stopped' || end === 'interrupted') return `${end}; ${howFar}`
  const how =
    end === undefined ? 'no longer reports' : end === 'agent-stopped' ? 'stopped' : 'was killed'
  return `its agent ${how}; ${howFar}. The hosts will automatically end up on the same release`
}

function toRecordedOutcome({
  end,
  problem,
  stoppedBy,
  user = 'operator',
}: DeployProgress): Pick<RecordedDeploy, 'outcome' | 'reason'> {
  if (end === 'done') return { outcome: 'complete' }
  if (end === 'failed') return { outcome: 'failed', reason: problem }
  if (end === undefined || end === 'agent-killed')
    return {
      outcome: 'unknown',
      reason: 'the agent that was running the deploy did not report a result',
    }
  const reason =
    end === 'agent-stopped'
      ? 'the agent that was running the deploy stopped'
      : `stopped by ${stoppedBy ?? user}`
  return { outcome: 'failed', reason }
}

function describeHostCount({ done, total }: DeployProgress): string {
  return `${done} of ${formatCount(total, 'host')} done`
}
