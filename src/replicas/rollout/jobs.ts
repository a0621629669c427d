import { NotFoundError, RefusedError, type RequestOf } from '../../cluster/api/index.ts'
import type { DeployBegun, DeployReport } from './responses.ts'
import { type Clock, type Log, messageOf, type StateFile } from '../../base/tools/index.ts'
import type { Deploy } from '../applications/schema.ts'
import { aliveBalancers, type DeployHosts } from './hosts.ts'
import { ReleaseDeploy, type ReleaseRequest } from './release-deploy.ts'
import { summarizeProgress, ProgressReporter } from './progress.ts'
import { DeployRecord, type DeployState } from './record.ts'
import type { ReportedDeploys } from './reported-deploys.ts'

interface JobsDeps {
  readonly node: string
  readonly hosts: DeployHosts
  readonly clock: Clock
  readonly log: Log
  readonly reported: ReportedDeploys
  readonly file: StateFile<DeployState[]>
}

/**
 * An application's latest deploy on this agent. Its `DeployRecord` is only created once the deploy
 * starts running.
 */
interface Job {
  readonly id: string
  readonly interrupt: AbortController
  readonly begun: Promise<DeployBegun>
}

const RUNNING_MAX = 16
/** How many finished deploys are kept for commands that are still following them. */
const FINISHED_MAX = 8

/**
 * Runs the deploys that were started by commands on this host, at most one per application at a time.
 */
export class DeployJobs {
  readonly #deps: JobsDeps
  /** The running deploys, by application. */
  readonly #jobs = new Map<string, Job>()
  /** The deploy records by ID, oldest first. */
  readonly #records = new Map<string, DeployRecord>()
  readonly #runs = new Set<Promise<void>>()
  readonly #agentStop = new AbortController()

  constructor(deps: JobsDeps) {
    this.#deps = deps
  }

  /**
   * Loads the deploys that the previous agent saved, and records in the event log how far each
   * unfinished deploy got. Unfinished deploys aren't resumed, because the files on the hosts may have
   * changed. Never rejects.
   */
  async load(): Promise<void> {
    const { file, reported, log } = this.#deps
    const read = await file.read().catch((failure: unknown) => {
      log.warn(
        { reason: messageOf(failure) },
        "cannot read the last deploy's saved progress; nothing else is affected",
      )
      return undefined
    })
    const saved = read ?? []
    for (const state of saved) {
      const record = new DeployRecord({ ...state, end: state.end ?? 'agent-killed' })
      this.#records.set(state.id, record)
      if (state.end === undefined) reported.recordEnd(summarizeProgress(record.state))
    }
    if (saved.some(({ end }) => end === undefined)) await this.#save()
  }

  /**
   * Starts deploying an offered release. If the application is already being deployed from any host,
   * returns that deploy instead.
   * @throws `RefusedError` if the agent is stopping, too many deploys are running, or the ID is taken.
   *   Nothing is changed in that case.
   */
  begin(request: ReleaseRequest, deploy: Deploy): Promise<DeployBegun> {
    const { id, application } = request
    for (const [name, job] of this.#jobs)
      if (this.#records.get(job.id)?.state.end !== undefined) this.#jobs.delete(name)
    const running = this.#jobs.get(application)
    if (running !== undefined) return running.begun
    if (this.#agentStop.signal.aborted)
      throw new RefusedError('this agent is stopping, or has left the cluster')
    if (this.#jobs.size >= RUNNING_MAX)
      throw new RefusedError(`${RUNNING_MAX} deploys are already running`)
    if (this.#records.has(id)) throw new RefusedError(`id: another deploy has the id ${id}`)
    const interrupt = new AbortController()
    const begun = this.#start(request, deploy, interrupt.signal)
    this.#jobs.set(application, { id, interrupt, begun })
    return begun
  }

  /**
   * Returns the progress of a deploy, or of the application's newest deploy if no ID is given.
   * @throws `NotFoundError` if this agent has no record of the deploy.
   */
  async report({ service, id, after, wait }: RequestOf<'GET /internal/deploy'>): Promise<DeployReport> {
    const record = [...this.#records.values()].findLast(
      ({ state }) => state.service === service && (id === undefined || state.id === id),
    )
    if (record === undefined)
      throw new NotFoundError(
        `the agent on ${this.#deps.node} has no record of that deploy of ${service}`,
      )
    if (after !== undefined && wait !== undefined)
      await record.waitForChange(after, wait, this.#deps.clock)
    return record.report(after)
  }

  /** Interrupts a deploy, as Ctrl-C does. Has no effect on a deploy that is over. */
  interrupt(id: string): void {
    for (const job of this.#jobs.values()) if (job.id === id) job.interrupt.abort()
  }

  /**
   * Aborts all deploys, and reports that to the load balancers and the event log. Safe to call twice.
   */
  async stop(): Promise<void> {
    this.#agentStop.abort(new Error('the agent running the deploy is stopping'))
    await Promise.all(this.#runs)
  }

  async #start(request: ReleaseRequest, deploy: Deploy, interrupt: AbortSignal): Promise<DeployBegun> {
    const elsewhere = await this.#findDeployOnOtherHost(request.application)
    if (elsewhere !== undefined) {
      this.#jobs.delete(request.application)
      return elsewhere
    }
    const run = this.#run(request, deploy, interrupt)
    this.#runs.add(run)
    void run.finally(() => this.#runs.delete(run))
    return { id: request.id, node: this.#deps.node }
  }

  /**
   * Looks for a running deploy of the application on another host, ignoring hosts that don't respond.
   * This is not a lock. If two deploys start at the same moment, the hosts refuse to give one of them a
   * lease.
   */
  async #findDeployOnOtherHost(service: string): Promise<DeployBegun | undefined> {
    const { hosts, node } = this.#deps
    const { signal } = this.#agentStop
    const others = hosts
      .members()
      .flatMap(({ name, status }) => (status === 'alive' && name !== node ? name : []))
    const { responses } = await hosts.askEach(others, 'GET /internal/deploy', { service }, { signal })
    const found = [...responses].find(([, { end }]) => end === undefined)
    return found && { id: found[1].id, node: found[0] }
  }

  async #run(request: ReleaseRequest, deploy: Deploy, interrupt: AbortSignal): Promise<void> {
    const { hosts, clock } = this.#deps
    const record = this.#addRecord({
      id: request.id,
      service: request.application,
      number: deploy.number,
      user: deploy.user,
      since: new Date(clock.wallMs()).toISOString(),
      hosts: [],
      unchanged: request.hosts,
      missed: [],
    })
    using reporter = new ProgressReporter(aliveBalancers(hosts), this.#deps)
    const agentStop = this.#agentStop.signal
    const deps = { ...this.#deps, record, reporter, save: () => this.#save(), interrupt, agentStop }
    await new ReleaseDeploy(request, deploy, deps).run()
  }

  #addRecord(state: DeployState): DeployRecord {
    const ended = [...this.#records.values()].filter(record => record.state.end !== undefined)
    for (const old of ended.slice(0, -FINISHED_MAX)) this.#records.delete(old.state.id)
    const record = new DeployRecord(state)
    this.#records.set(state.id, record)
    return record
  }

  async #save(): Promise<void> {
    const { file, log } = this.#deps
    await file
      .write([...this.#records.values()].map(({ state }) => state))
      .catch((failure: unknown) => {
        log.warn(
          { reason: messageOf(failure) },
          "cannot save the deploy's progress; the deploy continues",
        )
        return file.deleteIfStale()
      })
  }
}
