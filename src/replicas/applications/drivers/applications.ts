import * as z from 'zod'
import {
  type Clock,
  ifKnown,
  isPlausibleTime,
  Listeners,
  type Log,
  messageOf,
  poll,
  type Scope,
  StateFile,
} from '../../../base/tools/index.ts'
import type { EventLog } from '../../../base/event-log/index.ts'
import { type ApplicationReport, NotFoundError } from '../../../cluster/api/index.ts'
import type { LeaseReport } from '../responses.ts'
import type { SharedState, Table } from '../../../cluster/state/index.ts'
import {
  getApplicationPrefix,
  getCompletedDeployNumber,
  getRunningDeployNumber,
} from '../../../cluster/tags/index.ts'
import type { Serf } from '../../../gossip/serf/index.ts'
import type { NodeTags } from '../../../host/announce/index.ts'
import type { Supervisor } from '../../../host/supervisor/index.ts'
import { Application, type DeployId, type LeaseRequest } from '../application.ts'
import { type Topology, computeTopology } from '../topology.ts'
import {
  findReadProblem,
  listApplications,
  isDeployFenced,
  setWorkersMarker,
  readRelease,
  readReleaseIfAny,
  readSavedApplicationOrEmpty,
} from './application-files.ts'
import { killLeftoverProcesses } from './leftovers.ts'
import {
  addsRestrictions,
  listDomainChanges,
  type ReleaseSet,
  readOldAndNextReleases,
  listServiceChanges,
} from '../release-set.ts'
import {
  APPLICATION_NAME,
  type Deploy,
  EMPTY_RELEASE,
  Id,
  applicationPaths,
  type Release,
  releaseNameOf,
  SavedApplication,
  applicationUserName,
} from '../schema.ts'
import type { ApplicationAlert } from '../sentences.ts'
import { MovedVolumes } from './moved-volumes.ts'

interface ApplicationsDeps {
  readonly clock: Clock
  readonly log: Log
  readonly stateDir: string
  readonly runDir: string
  /** The release sets that the agent started with. */
  readonly releaseSets: Readonly<Record<string, ReleaseSet>>
  readonly serf: Pick<Serf, 'local' | 'members'>
  readonly state: SharedState
  readonly tags: Pick<NodeTags, 'setDeploy'>
  readonly supervisor: Pick<Supervisor, 'services' | 'runningCommands' | 'replicasOf'>
  readonly eventLog: Pick<EventLog, 'append'>
}

type Apply = (application: string, releaseSet: ReleaseSet | undefined, user: string) => Promise<void>

const PASS_MS = 1_000
const READ_CHECK_MS = 60_000

export const CompleteDeploy = z.object({ number: z.int().min(1), release: Id })

/** The table in the shared state that holds the last completed deploy of each application. */
export class CompleteReleases {
  readonly #table: Table<DeployId>
  readonly #clock: Clock

  constructor(deps: { readonly state: SharedState; readonly clock: Clock }) {
    this.#table = deps.state.table('release', CompleteDeploy)
    this.#clock = deps.clock
  }

  get(application: string): DeployId | undefined {
    const deploy = this.#table.get(application)?.value
    return deploy && isPlausibleTime(deploy.number * 1_000, this.#clock.wallMs()) ? deploy : undefined
  }

  /**
   * Returns the number of the last completed deploy of the application that a service or pool belongs
   * to, or 0 if there is none.
   */
  getDeployNumber(service: string): number {
    return this.get(getApplicationPrefix(service))?.number ?? 0
  }

  /**
   * Records an application's last completed deploy in the shared state.
   * @throws any error from `Table.set`
   */
  set(application: string, deploy: DeployId): Promise<void> {
    return this.#table.set(application, deploy)
  }

  /** Calls the listener whenever the table changes. Returns a function that removes the listener. */
  onChange(listener: () => void): () => void {
    return this.#table.onChange(() => listener())
  }
}

/**
 * Announces this host's completed deploys at startup, so that its first gossip message already includes
 * them.
 */
export function announceDeploysAtStartup(stateDir: string, tags: ApplicationsDeps['tags']): void {
  for (const name of listApplications(stateDir))
    tags.setDeploy(name, readSavedApplicationOrEmpty(stateDir, name).complete[0]?.number)
}

/**
 * Manages the `Application` objects on this host, and connects them to their files, the cluster and the
 * agent's configuration.
 */
export class Applications {
  readonly #deps: ApplicationsDeps
  readonly #inCluster: CompleteReleases
  readonly #moved: MovedVolumes
  readonly #topologies = new WeakMap<Deploy, Topology | undefined>()
  readonly #all = new Map<string, Application>()
  readonly #changes: Listeners
  /** The applications whose previous releases may have left processes behind. */
  readonly #switched = new Set<string>()
  /** Why each application's release can't be read. */
  readonly #readProblems = new Map<string, string>()
  #nextReadCheckMs = 0
  #apply: Apply = () => Promise.reject(new Error('the agent is starting'))

  constructor(deps: ApplicationsDeps) {
    this.#deps = deps
    this.#inCluster = new CompleteReleases(deps)
    this.#moved = new MovedVolumes(deps)
    this.#changes = new Listeners('applications', deps.log)
    for (const name of listApplications(deps.stateDir)) this.#getOrOpen(name)
  }

  /**
   * Starts the control loop that keeps every application on the right release. The loop runs until
   * `signal` aborts.
   */
  startControlLoop(apply: Apply, signal: AbortSignal, scope: Scope): void {
    this.#apply = apply
    const runPasses = async () => {
      // Errors can be ignored here, because each application reports its error as an alert.
      if (!signal.aborted) await Promise.allSettled([...this.#all.values()].map(each => each.runPass()))
      if (!signal.aborted) this.#updateReadProblems()
      if (!signal.aborted) for (const name of this.#switched) this.#killLeftovers(name)
      for (const {
        name,
        complete: [localDeploy],
        inCluster,
      } of signal.aborted ? [] : this.reports())
        if (localDeploy && localDeploy.number === inCluster?.number)
          await this.#moved.announce(name, localDeploy.number).catch(() => undefined)
    }
    scope.defer(this.#inCluster.onChange(() => void runPasses()))
    const { clock } = this.#deps
    scope.run(async ended => {
      await poll(runPasses, { pauseMs: PASS_MS, clock, signal: AbortSignal.any([signal, ended]) })
    })
  }

  /**
   * Removes each application's marker file, which lets its workers start immediately. The next time the
   * agent starts, the workers then wait until the agent has contact with the cluster.
   */
  removeWorkersMarkers(): void {
    for (const name of this.#all.keys()) setWorkersMarker(this.#deps.runDir, name, false)
  }

  /**
   * Calls the listener when `getDeployState` may have changed.
   * @returns a function that removes the listener
   */
  onChange(listener: () => void): () => void {
    const stops = [this.#changes.add(listener), this.#inCluster.onChange(listener)]
    return () => stops.forEach(stop => stop())
  }

  /**
   * Returns the deploy state that replica placement needs. `took` is the number of the deploy that this
   * host runs, and `deploy` is the number of the cluster's last completed deploy.
   */
  getDeployState(name: string) {
    const { announced: took, hasLease } = this.#getOrOpen(name)
    const deploy = this.#inCluster.get(name)?.number ?? 0
    return { took, deploy, isOutdated: took < deploy, isDeploying: hasLease }
  }

  /** Returns true for the name of an application, unless its last deploy has removed it. */
  hasServicesInCluster(name: string): boolean {
    return APPLICATION_NAME.test(name) && this.#inCluster.get(name)?.release !== EMPTY_RELEASE
  }

  /** Returns true while this host is testing the service for a deploy that is in progress. */
  isTesting(service: string): boolean {
    return this.#all.get(getApplicationPrefix(service))?.tries.includes(service) === true
  }

  /**
   * Returns true if a change to the service should be treated as a rollback. This applies to every
   * service of an application, except while a deploy is testing a new release of it on this host.
   */
  isRollingBack(service: string): boolean {
    return this.#all.get(getApplicationPrefix(service))?.isTryingNewRelease === false
  }

  /**
   * Returns the release from which scheduled services may run, or undefined while this host may have
   * missed a deploy.
   */
  currentReleaseOf(name: string): string | undefined {
    return this.#all.get(name)?.currentRelease
  }

  reports(): ApplicationReport[] {
    return [...this.#all.values()].map(application => application.report())
  }

  reportOf(name: string): ApplicationReport {
    return this.#getOrOpen(name).report()
  }

  alerts(): ApplicationAlert[] {
    return this.reports().flatMap(
      ({ name: application, complete, problem, isOutdated, isFenced }): ApplicationAlert | [] => {
        const unreadable = this.#readProblems.get(application)
        if (unreadable !== undefined)
          return { code: 'release-unreadable', application, problem: unreadable } as const
        if (problem !== undefined) return { code: 'release-not-applied', application, problem } as const
        if (isFenced)
          return {
            code: isDeployFenced(this.#deps.stateDir, application, complete[0])
              ? 'fenced'
              : 'copies-differ',
            application,
          }
        const release = complete[0] && releaseNameOf(complete[0].release)
        return isOutdated && release
          ? ({ code: 'release-outdated', application, release } as const)
          : []
      },
    )
  }

  /** Returns the release set that would be active once the given deploy has completed. */
  releaseSetAfter(
    name: string,
    { release, keepsDatabases }: Pick<Deploy, 'release' | 'keepsDatabases'>,
  ): ReleaseSet {
    const { databases } = this.#getOrOpen(name).saved
    return { complete: release, ...(keepsDatabases && { databases }), hasWorkers: true }
  }

  /**
   * Records that root allows this host to run a deploy of the application.
   * @throws any error from `Application.recordOffer`
   */
  recordOffer(name: string, deploy: Omit<Deploy, 'atMs'>): Promise<void> {
    return this.#getOrOpen(name).recordOffer({ ...deploy, atMs: this.#deps.clock.wallMs() })
  }

  /**
   * Activates the application's release set again, after a release's file was replaced.
   * @throws any error from `Application.reload`
   */
  reload(name: string): Promise<void> {
    return this.#getOrOpen(name).reload()
  }

  /** @throws any error from `Application.forget` */
  forget(name: string): Promise<void> {
    return this.#getOrOpen(name).forget()
  }

  /**
   * Maps each application to the release of its last completed deploy. Omits an application whose
   * release file is damaged, which an alert already reports.
   */
  activeReleases(): Map<string, Release> {
    const read = ({ name, saved }: Application) => {
      try {
        return saved.complete
          .slice(0, 1)
          .map(({ release }) => [name, this.#readRelease(name, release)] as const)
      } catch {
        return []
      }
    }
    return new Map([...this.#all.values()].flatMap(read))
  }

  /**
   * Returns the topology of each application's last completed deploy. The results are cached, because
   * the failover logic calls this four times a second.
   */
  topologies(): Topology[] {
    return [...this.#all.values()].flatMap(
      ({
        name,
        saved: {
          complete: [deploy],
        },
      }) => {
        if (deploy === undefined) return []
        if (!this.#topologies.has(deploy)) {
          const release = readReleaseIfAny(this.#deps.stateDir, name, deploy.release)
          this.#topologies.set(deploy, release && computeTopology(name, release))
        }
        return this.#topologies.get(deploy) ?? []
      },
    )
  }

  findOffer(name: string, number: number): Deploy | undefined {
    return this.#all.get(name)?.saved.offers.find(deploy => deploy.number === number)
  }

  /**
   * Returns the offered deploy that has this number.
   * @throws NotFoundError if there is no such offer
   */
  requireOffer(name: string, number: number): Deploy {
    const offer = this.findOffer(name, number)
    if (offer === undefined)
      throw new NotFoundError(`deploy ${number} has not been prepared on this host`)
    return offer
  }

  /**
   * Handles a lease request from a deploy job. When a lease is opened, the response also describes the
   * release's services and domains.
   * @throws NotFoundError if the application was never deployed on this host
   * @throws any error from `Application.handleLeaseRequest`
   */
  async handleLeaseRequest(request: LeaseRequest): Promise<LeaseReport> {
    const { application: name, stage, release } = request
    // Not `#getOrOpen`, because other members must not be able to create applications.
    const application = this.#all.get(name)
    if (application === undefined) throw new NotFoundError(`${name} was never deployed here`)
    const isWorking = !(await application.handleLeaseRequest(request))
    this.#changes.notify()
    if (stage !== 'open') return { isWorking, services: [] }
    const { saved } = application
    const tried = {
      release,
      stage,
      tries: [],
      keepsDatabases: this.findOffer(name, request.number)?.keepsDatabases,
    }
    const { old, next } = readOldAndNextReleases(
      { ...saved, complete: application.releaseToReplace, tried },
      id => this.#readRelease(name, id),
    )
    const replicasOf = (service: string) =>
      this.#deps.supervisor.replicasOf(service).filter(({ isSurplus }) => !isSurplus).length
    return {
      isWorking,
      services: listServiceChanges(next, old, replicasOf),
      domains: listDomainChanges(next, old),
    }
  }

  /**
   * Kills the processes that previous releases left behind. Does nothing until all old instances have
   * exited, because an old instance may need its child processes until then.
   */
  #killLeftovers(name: string): void {
    const { supervisor, log } = this.#deps
    const services = supervisor
      .services()
      .filter(service => getApplicationPrefix(service.name) === name)
    const hasCommand = supervisor
      .runningCommands()
      .some(service => getApplicationPrefix(service) === name)
    if (this.#getOrOpen(name).hasLease || hasCommand || services.some(({ difference }) => difference))
      return
    this.#switched.delete(name)
    try {
      const layers = services.flatMap(({ spec }) => spec.writableLayer ?? [])
      killLeftoverProcesses(applicationUserName(name), layers)
    } catch (failure) {
      const fields = { application: name, reason: messageOf(failure) }
      log.warn(fields, 'cannot stop the processes that a previous release left behind')
    }
  }

  /**
   * Reads the applications' releases again. A running application doesn't need its files, so damage to
   * them would otherwise go unnoticed until the agent's next start.
   */
  #updateReadProblems(): void {
    const { clock, stateDir } = this.#deps
    const isDue = clock.nowMs() >= this.#nextReadCheckMs
    if (isDue) this.#nextReadCheckMs = clock.nowMs() + READ_CHECK_MS
    for (const name of (isDue ? this.#all : this.#readProblems).keys()) {
      const problem = findReadProblem(stateDir, name)
      if (problem === undefined) this.#readProblems.delete(name)
      else this.#readProblems.set(name, problem)
    }
  }

  #readRelease(name: string, id: string) {
    return readRelease(this.#deps.stateDir, name, id)
  }

  #getOrOpen(name: string): Application {
    if (!APPLICATION_NAME.test(name)) throw new NotFoundError('that is not a valid application name')
    const application = this.#all.get(name) ?? this.#open(name)
    this.#all.set(name, application)
    return application
  }

  #open(name: string): Application {
    const { clock, stateDir, runDir, releaseSets, serf, state, tags, supervisor, eventLog } = this.#deps
    const file = new StateFile(applicationPaths(stateDir, name).state, SavedApplication)
    const others = () =>
      serf.members().flatMap(member => {
        const { name: node, status } = member
        const number = getCompletedDeployNumber(member, name)
        return number === undefined || node === serf.local().name ? [] : { number, status }
      })
    return new Application(name, readSavedApplicationOrEmpty(stateDir, name), releaseSets[name], {
      clock,
      completeInCluster: () => this.#inCluster.get(name),
      setCompleteInCluster: deploy => this.#inCluster.set(name, deploy),
      numbersOfOthers: () => others().map(({ number }) => number),
      knowsCluster: () => others().some(({ status }) => status === 'alive') && !state.isBehind(),
      hasOldServers: () =>
        supervisor
          .services()
          .some(({ spec, endpoint, difference, state: now }) =>
            Boolean(spec.application === name && endpoint && difference && now === 'ready'),
          ),
      isFenced: saved =>
        isDeployFenced(stateDir, name, saved.complete[0]) ||
        this.#moved.hasVolumeMovedAway(
          name,
          serf.local().ip,
          saved,
          this.#inCluster.get(name)?.number ?? 0,
        ),
      isServed: number =>
        serf
          .members()
          .some(member => member.status === 'alive' && getRunningDeployNumber(member, name) === number),
      addsRestrictions: (...ids) => {
        const [next, old] = ids.map(id => readReleaseIfAny(stateDir, name, id))
        return next !== undefined && old !== undefined && addsRestrictions(next, old)
      },
      isReadable: () => findReadProblem(stateDir, name) === undefined,
      save: saved => file.write(saved),
      apply: async (releaseSet, user) => {
        await this.#apply(name, releaseSet, user)
        this.#switched.add(name)
        setWorkersMarker(runDir, name, releaseSet?.hasWorkers === true)
      },
      announce: (complete, tried) => {
        tags.setDeploy(name, complete, tried)
        this.#changes.notify()
      },
      onComplete: ({ user: actor, release, commit }) => {
        const outcome = release.startsWith(EMPTY_RELEASE)
          ? 'removed'
          : `complete, with release ${releaseNameOf(release)}${ifKnown`, commit ${commit}`}`
        eventLog.append({ kind: 'command', actor, command: `deploy ${name}`, outcome })
      },
    })
  }
}
