import { setMaxListeners } from 'node:events'
import { type FileLock, Listeners, messageOf, type Timer, probe } from '../../../base/tools/index.ts'
import { pullImage } from '../../../base/docker/index.ts'
import {
  listLogNames,
  type ServiceLogPage,
  type LogQuery,
  readLogs,
  toServiceName,
} from '../../logs/index.ts'
import { findMissingInstances, listProcessRecordKeys } from '../adoption.ts'
import type { StopUrgency } from '../grace-period.ts'
import { mayReplace, ReplaceBackoff } from '../replace-policy.ts'
import { findAgeIfMemoryLimitRecurred, isFailureCause, type ReplaceCause } from '../replacement.ts'
import {
  type ServiceOwner,
  PRE_DEPLOY_SUFFIX,
  buildPreDeploySpec,
  parseReplicaNumber,
  RUN_SUFFIX,
  buildScheduledRunSpec,
  type ServiceSpec,
} from '../spec.ts'
import type { Drainer, ServiceStatus } from '../status.ts'
import type { OutdatedReason } from '../steps.ts'
import { WantedServices } from '../wanted-services.ts'
import type { CommandRun } from './command-run.ts'
import { CommandRuns } from './command-runs.ts'
import { wasRecentlyFrozen } from './freezer.ts'
import { Instances, type OutputLine } from './instances.ts'
import type { StopOptions, SupervisorDeps } from './options.ts'
import { startLogCleanup, startPortTakeoverCheck } from './periodic-tasks.ts'
import { readRecordedOwners } from './process/process-runtime.ts'
import { Reconciler } from './reconciler.ts'
import { Runtimes, type SupervisorConfig } from './runtimes.ts'
import type { Service } from './service.ts'

/**
 * The timeout of `respondsToReadyProbe`. A process that doesn't respond within this time is considered
 * hung.
 */
const PROBE_TIMEOUT_MS = 3_000
/**
 * Runs this host's services. After every change, it compares the running services with the wanted ones,
 * and takes the next steps. `stop` shuts down both the supervisor and the services, while `detach`
 * leaves the services running.
 */
export class Supervisor implements AsyncDisposable {
  readonly #config: SupervisorConfig
  readonly #deps: SupervisorDeps
  readonly #lock: FileLock
  readonly #runtimes: Runtimes
  readonly #wanted = new WantedServices()
  /** Owners whose services must not start before the next call of `setServices`. */
  readonly #stoppedOwners = new Set<ServiceOwner>()
  readonly #instances: Instances
  readonly #reconciler: Reconciler
  readonly #commands: CommandRuns
  /**
   * The runs of scheduled services that the previous agent started, by service name. They may have
   * finished already.
   */
  readonly adoptedRuns: Map<string, CommandRun>
  readonly #changes: Listeners<ServiceStatus>
  readonly #output: Listeners<OutputLine>
  readonly #configurations: Listeners
  readonly #waiters = new Set<() => void>()
  /** True if new services have failed to start, so the outdated services are being kept running. */
  #isChangeBlocked = false
  #closing: Promise<void> | undefined
  #isClosed = false
  /** The status of the services at the moment when `detach` was called. */
  #leftRunning: ServiceStatus[] | undefined
  readonly #cleanup: Timer
  readonly #portCheck: Timer
  readonly #replaceBackoff = new ReplaceBackoff()
  /** Aborted when this supervisor shuts down. */
  readonly #ended = new AbortController()

  constructor(config: SupervisorConfig, deps: SupervisorDeps, lock: FileLock) {
    this.#config = config
    this.#deps = deps
    this.#lock = lock
    setMaxListeners(0, this.#ended.signal) // Every image pull adds a listener.
    this.#runtimes = new Runtimes(config)
    this.#changes = new Listeners('services', deps.log)
    this.#configurations = new Listeners('configurations', deps.log)
    this.#output = new Listeners('output', deps.log)
    this.#instances = this.#createInstances()
    this.#reconciler = this.#createReconciler()
    this.#commands = new CommandRuns(this.#runtimes, deps, () => this.#reconciler.schedulePass())
    this.adoptedRuns = this.#commands.adoptedRuns
    const listSpecs = () => [...this.specs(), ...this.configuredServices('configuration')]
    this.#cleanup = startLogCleanup(config.stateDir, listSpecs, deps)
    this.#portCheck = startPortTakeoverCheck(this.#instances, deps)
  }

  services(owner?: ServiceOwner): ServiceStatus[] {
    const isOwned = (service: { readonly owner: ServiceOwner }) =>
      service.owner === (owner ?? service.owner)
    return (
      this.#leftRunning?.filter(isOwned) ??
      this.#instances
        .all()
        .filter(isOwned)
        .map(({ status }) => status)
    )
  }

  /**
   * Returns the list that was last passed to `setServices`. For a service with `scale`, it contains the
   * template, not the replicas.
   */
  configuredServices(owner: ServiceOwner): readonly ServiceSpec[] {
    return this.#wanted.configured(owner)
  }

  /**
   * Calls the listener whenever a service's status changes. Returns a function that removes the
   * listener.
   */
  onChange(listener: (status: ServiceStatus) => void): () => void {
    return this.#changes.add(listener)
  }

  /**
   * Calls the listener on every call to `setServices`, even if no instance changes. Returns a function
   * that removes the listener.
   */
  onConfigured(listener: () => void): () => void {
    return this.#configurations.add(listener)
  }

  /**
   * Returns the spec of every service. This is much cheaper than `services`, which builds each
   * service's full status.
   */
  specs(): ServiceSpec[] {
    return (this.#leftRunning ?? this.#instances.all()).map(({ spec }) => spec)
  }

  /**
   * Calls the listener for each line of output from the owner's services. Returns a function that
   * removes the listener.
   */
  onOutput(
    owner: ServiceOwner,
    listener: (line: string, service: string, application?: string) => void,
  ): () => void {
    return this.#output.add(output => {
      if (output.owner === owner) listener(output.line, output.spec.name, output.spec.application)
    })
  }

  /**
   * Reads a page of the services' output, including that of earlier instances and of removed services.
   */
  readLogs(query: LogQuery): ServiceLogPage {
    return readLogs(this.#config.stateDir, query)
  }

  /** Returns the names of all services that have a log. */
  listServicesWithLogs(): string[] {
    return [...new Set(listLogNames(this.#config.stateDir).map(toServiceName))]
  }

  /**
   * Replaces the list of an owner's services, and adopts any that the previous agent left running.
   * Resolves once all new services have started or failed to start, without waiting for them to be
   * ready. Output listeners that are added after this call can miss lines.
   * @throws StateDirError, in which case nothing has changed
   */
  async setServices(owner: ServiceOwner, configured: readonly ServiceSpec[]): Promise<void> {
    this.assertPathsValid(configured)
    if (this.#closing !== undefined) return
    const isFirstCall = !this.#wanted.owners().includes(owner)
    const keys = isFirstCall
      ? listProcessRecordKeys(owner, configured, readRecordedOwners(this.#config.stateDir))
      : []
    const recorded = keys.filter(key => !key.endsWith(PRE_DEPLOY_SUFFIX) && !key.endsWith(RUN_SUFFIX))
    const running = this.#instances
      .ownedBy(owner)
      .flatMap(({ isSurplus, spec }) => (isSurplus ? [] : spec.name))
    this.#wanted.set(owner, configured, running, recorded.map(toServiceName))
    const wanted = this.#wanted.listWanted(owner)
    // New stop settings, limits and registries also apply to running services.
    for (const { name, stop, scale, register } of wanted)
      for (const service of this.#instances.findByName(name))
        service.spec = { ...service.spec, stop, scale, register }
    this.#stoppedOwners.delete(owner)
    this.#configurations.notify()
    for (const key of keys.filter(key => !recorded.includes(key))) this.#commands.adopt(key, configured)
    const missing = findMissingInstances(
      wanted,
      recorded,
      name => this.#instances.findByName(name).length > 0,
    )
    await this.#instances.add(missing, owner, !isFirstCall)
  }

  /**
   * Returns the instances of a configured service's replicas, such as `web` and `web.2`. A replica has
   * two instances while it is being replaced.
   */
  replicasOf(service: string): ServiceStatus[] {
    return this.#instances
      .ownedBy('configuration')
      .filter(({ spec }) => parseReplicaNumber(service, spec.name) !== undefined)
      .map(({ status }) => status)
  }

  /**
   * Starts one more replica of a service with `scale`. The registry isn't contacted if Docker already
   * has the image.
   * @returns the replica's name, or undefined if there is no such service or the services have been
   *   stopped
   */
  addReplica(service: string): string | undefined {
    if (this.#isStopping('configuration')) return undefined
    const spec = this.#wanted.addReplica(service, name => this.#instances.findByName(name).length > 0)
    if (spec === undefined) return undefined
    const { name } = spec
    this.#instances
      .add(new Map([[name, spec]]), 'configuration', false)
      .catch((failure: unknown) =>
        this.#deps.log.error({ service: name, reason: messageOf(failure) }, 'cannot start a replica'),
      )
    return name
  }

  /** Drains and stops a replica, without waiting for other services on this host. */
  removeReplica(name: string, urgency: StopUrgency = 'urgent'): void {
    this.#wanted.removeReplica(name)
    for (const service of this.#instances.findByName(name)) service.markSurplus(urgency)
    this.#reconciler.schedulePass()
  }

  /**
   * Cuts short the extra time that a service's replicas were given to stop (their grace periods), so
   * that only `stop.drain` and `stop.timeout` apply.
   */
  endGracePeriods(service: string): void {
    for (const replica of this.#instances.all())
      if (parseReplicaNumber(service, replica.spec.name) !== undefined) replica.endGracePeriod()
  }

  /**
   * Limits a service to `max` running replicas. The count includes replicas that are no longer needed
   * but were given extra time to stop (a grace period). If the limit is exceeded, those grace periods
   * are cut short, oldest first.
   */
  endExcessGracePeriods(service: string, max: number): void {
    const isOwn = (name: string) => parseReplicaNumber(service, name) !== undefined
    const capacity = Math.max(0, max - this.#wanted.replicaNames(service).length)
    const lingering = this.#instances
      .all()
      .filter(
        ({ spec, isSurplus, status }) =>
          isOwn(spec.name) && isSurplus && status.gracePeriod?.aborted === false,
      )
      .sort((a, b) => b.status.since - a.status.since)
    for (const replica of lingering.slice(capacity)) replica.endGracePeriod()
  }

  /**
   * Allows the supervisor to stop the services that were removed from the configuration. Normally it
   * doesn't wait for this call. It only waits if a service with `scale` was added or removed, because
   * the replacements for the removed services may then start on other hosts, where the supervisor can't
   * see them.
   */
  allowStoppingRemovedServices(): void {
    if (this.#wanted.keepsRemoved) this.#reconciler.schedulePass()
    this.#wanted.keepsRemoved = false
  }

  /**
   * Pulls a service's image if Docker doesn't have it, or if `isAlwaysPulled` is true.
   * @throws DockerError, DockerUnreachableError
   */
  async pullServiceImage({ image }: ServiceSpec, isAlwaysPulled = false): Promise<void> {
    if (image !== undefined)
      await pullImage(this.#runtimes.docker, image, isAlwaysPulled, this.#ended.signal)
  }

  /**
   * Checks that the paths of every service's files are short enough.
   * @throws StateDirError if a service's name makes a path too long
   */
  assertPathsValid(services: readonly ServiceSpec[]): void {
    this.#runtimes.assertPathsValid(services)
  }

  /** Returns the services that `setServices` would change. */
  previewChanges(
    owner: ServiceOwner,
    next: readonly ServiceSpec[],
  ): { name: string; change: 'new' | OutdatedReason }[] {
    return this.#wanted.previewChanges(owner, next)
  }

  /**
   * Sets the drainer that is used before services are stopped. Until it is set, outdated services that
   * receive traffic aren't stopped.
   */
  setDrainer(drainer: Drainer): void {
    this.#reconciler.setDrainer(drainer)
  }

  /**
   * Replaces the running instance of a service, as if its configuration had changed. If the instance is
   * already waiting for the disruption budget, this ends the wait.
   */
  restart(name: string): void {
    for (const service of this.#instances.findByName(name)) service.restart()
  }

  /**
   * Replaces a ready instance that is unhealthy, using the same steps as `restart`. Like a restart
   * after a crash, it doesn't pull a newer image. `mayReplace` decides whether the replacement can
   * happen now.
   * @returns false if the instance isn't being replaced now. The caller may try again later
   */
  replace(instanceId: string, cause: ReplaceCause): boolean {
    const service = this.#instances.findByInstanceId(instanceId)
    if (service === undefined || this.#isStopping(service.owner)) return false
    const { applicationFolder } = service.spec
    const isExcused =
      applicationFolder && wasRecentlyFrozen(applicationFolder, this.#deps.clock.wallMs())
    if (isExcused && isFailureCause(cause)) return false
    const all = this.#instances.all()
    if (!mayReplace(service, cause, all, this.#replaceBackoff, this.#deps.clock.nowMs())) return false
    const { name, pid } = service.status
    const reason = { code: 'being-replaced', cause }
    this.#deps.log.warn({ service: name, pid, reason }, 'a service is unhealthy')
    service.requestReplacement(cause)
    return true
  }

  /**
   * Returns true if the instance responds to an HTTP request for `ready.http` (default `/`) with any
   * status. An open port alone isn't enough.
   */
  async respondsToReadyProbe(instanceId: string): Promise<boolean> {
    const target = this.#instances.findByInstanceId(instanceId)?.readinessTarget
    if (target === undefined) return false
    const options = { timeoutMs: PROBE_TIMEOUT_MS, clock: this.#deps.clock, signal: this.#ended.signal }
    return (await probe({ path: '/', ...target, kind: 'http' }, options)).code !== undefined
  }

  /**
   * Records a measurement of an instance's memory, and replaces the instance if it is near its
   * `mem_limit`.
   */
  reportMemory(instanceId: string, bytes: number): void {
    const service = this.#instances.findByInstanceId(instanceId)
    const limitBytes = service?.spec.mem_limit
    if (limitBytes !== undefined && service?.addMemorySample({ bytes, limitBytes }) === true)
      this.replace(instanceId, {
        code: 'memory-limit',
        bytes,
        limitBytes,
        lastedMs: findAgeIfMemoryLimitRecurred(service.replaced, service.ageMs),
      })
  }

  /**
   * Kills an instance because the host is nearly out of memory. It is then restarted as if it had
   * crashed.
   * @param bytes the instance's memory usage, which is reported with the reason
   */
  killForMemory(instanceId: string, bytes: number): void {
    this.#instances.findByInstanceId(instanceId)?.kill({ code: 'out-of-memory', bytes })
  }

  /**
   * Starts a service's `pre_deploy` command. Its output goes to the service's log.
   * @returns undefined if the command is already running, or if the supervisor is shutting down
   * @throws StateDirError
   */
  runPreDeploy(spec: ServiceSpec): CommandRun | undefined {
    return this.#startCommand(buildPreDeploySpec(spec))
  }

  /** Like `runPreDeploy`, but starts a run of a scheduled service. It has no time limit. */
  runScheduledService(spec: ServiceSpec): CommandRun | undefined {
    return this.#startCommand(buildScheduledRunSpec(spec))
  }

  /** Returns the names of the services whose `pre_deploy` command or scheduled run is in progress. */
  runningCommands(): string[] {
    return this.#commands.listServiceNames()
  }

  /**
   * Returns the configuration change that is blocked, if there is one: the new services that have
   * failed, and the outdated services that keep running because of that.
   */
  findBlockedChange():
    | { readonly outdated: readonly string[]; readonly failed: readonly ServiceStatus[] }
    | undefined {
    const waiting = this.#reconciler
      .planSteps('configuration')
      .filter(step => step.kind === 'wait-for-ready')
    if (waiting.length === 0) return undefined
    const unready = new Set(waiting.flatMap(step => step.unready))
    const failed = this.services().filter(
      service => unready.has(service.name) && service.failure !== undefined,
    )
    return failed.length === 0
      ? undefined
      : { outdated: waiting.map(({ key }) => toServiceName(key)), failed }
  }

  /**
   * Stops services, and resolves once they have exited. They start again after the next call to
   * `setServices`. To cut a drain short, call `stopServices` again without a `drainer`. That call can
   * also shorten the timeout.
   */
  async stopServices(options: StopOptions = {}): Promise<void> {
    const { owner, drainer, budgetWaitMs = 0, keepAdopted = false, keepDatabases, timeoutMs } = options
    const owners = owner === undefined ? this.#wanted.owners() : [owner]
    for (const stopped of owners) this.#stoppedOwners.add(stopped)
    const owned = this.#instances.all().filter(service => owners.includes(service.owner))
    for (const service of owned) service.endGracePeriod()
    await Promise.allSettled(owned.map(({ adopting }) => adopting))
    const isDatabase = ({ spec }: Service) => spec.ownsData === true && spec.pool === undefined
    const stopping = owned.filter(
      service => !(keepAdopted && service.status.adopted) && !(keepDatabases && isDatabase(service)),
    )
    const commands = owners.includes('configuration') && !keepAdopted ? this.#commands.all() : []
    for (const run of commands) run.stop(undefined, timeoutMs)
    await Promise.all(
      stopping.map(async service => {
        if (drainer !== undefined)
          await service.waitForDisruptionBudget(drainer, AbortSignal.timeout(budgetWaitMs))
        service.stop(drainer, timeoutMs)
      }),
    )
    await this.waitUntil(
      () =>
        stopping.every(({ state }) => state !== 'stopping') && commands.every(run => !run.isRunning),
    )
  }

  /** Stops services like `stopServices`, and then deletes their files and shuts down the supervisor. */
  stop(options: StopOptions = {}): Promise<void> {
    const stopped = this.stopServices(options)
    this.#closing ??= stopped.then(() => this.#close({ remove: true }))
    return this.#closing
  }

  /**
   * Shuts down the supervisor, but leaves the services running for the next agent. `services` keeps
   * listing them, because other components shut down later and must not act as if the services had
   * exited.
   */
  detach(): Promise<void> {
    this.#leftRunning = this.services()
    this.#closing ??= this.#close({ remove: false })
    return this.#closing
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop()
  }

  /**
   * Resolves when `condition` becomes true, the timeout expires, `signal` aborts or the supervisor
   * shuts down, whichever comes first.
   */
  waitUntil(condition: () => boolean, timeoutMs?: number, signal?: AbortSignal): Promise<void> {
    return new Promise(resolve => {
      const check = () => {
        if (this.#isClosed || signal?.aborted === true || condition()) finish()
      }
      const finish = () => {
        this.#waiters.delete(check)
        timer?.cancel()
        signal?.removeEventListener('abort', check)
        resolve()
      }
      const timer = timeoutMs === undefined ? undefined : this.#deps.clock.after(timeoutMs, finish)
      this.#waiters.add(check)
      signal?.addEventListener('abort', check)
      check()
    })
  }

  #createInstances(): Instances {
    return new Instances(this.#deps, {
      wanted: this.#wanted,
      runtimes: this.#runtimes,
      onOutput: output => this.#output.notify(output),
      onChange: status => {
        this.#changes.notify(status)
        this.#reconciler.schedulePass()
      },
      removeReplica: name => this.removeReplica(name),
      reconcile: () => this.#reconciler.reconcile(),
    })
  }

  #createReconciler(): Reconciler {
    return new Reconciler(this.#instances, this.#wanted, {
      clock: this.#deps.clock,
      log: this.#deps.log,
      isStopping: owner => this.#isStopping(owner),
      pullServiceImage: (spec, isAlwaysPulled) => this.pullServiceImage(spec, isAlwaysPulled),
      onRemoved: status => this.#changes.notify(status),
      onReconciled: () => {
        this.#logBlockedChange()
        for (const check of this.#waiters) check()
      },
    })
  }

  /**
   * Returns true if the owner's services are being stopped or the supervisor is shutting down, so that
   * none of them may start.
   */
  #isStopping(owner: ServiceOwner): boolean {
    return this.#closing !== undefined || this.#stoppedOwners.has(owner)
  }

  #startCommand(spec: ServiceSpec): CommandRun | undefined {
    return this.#isStopping('configuration') ? undefined : this.#commands.start(spec)
  }

  #logBlockedChange(): void {
    const blocked = this.findBlockedChange()
    const wasBlocked = this.#isChangeBlocked
    this.#isChangeBlocked = blocked !== undefined
    if (blocked === undefined || wasBlocked) return
    const { outdated, failed } = blocked
    const services = failed.map(({ name }) => name)
    const fields = { services, reason: failed[0]?.failure?.reason, outdated }
    this.#deps.log.warn(fields, 'new services are not ready; the old ones keep running until they are')
  }

  async #close(options: { readonly remove: boolean }): Promise<void> {
    this.#ended.abort()
    this.#portCheck.cancel()
    await Promise.all(
      this.#instances.all().map(service => service.release({ ...options, startsAgain: true })),
    )
    await Promise.all(this.#commands.all().map(run => run.detach()))
    this.#instances.clear()
    this.#isClosed = true
    this.#cleanup.cancel()
    for (const check of this.#waiters) check() // Resolves all pending calls to `waitUntil`.
    this.#lock.release(options)
  }
}
