import { setMaxListeners } from 'node:events'
import { join } from 'node:path'
import {
  type Deps,
  type FileLock,
  groupBy,
  Listeners,
  listeningSockets,
  messageOf,
  sleep,
  type Timer,
  waitForLock,
  probe,
} from '../../../base/tools/index.ts'
import { pullImage } from '../../../base/docker/index.ts'
import { findMissingInstances, listRecordedKeys } from '../adoption.ts'
import { AlreadySupervisedError } from '../errors.ts'
import type { Urgency } from '../grace-period.ts'
import { successorHasNewConfig, mayDrainLong, mayReplace, ReplaceBackoff } from '../replace-policy.ts'
import { computeLastedMs, type ReplaceCause } from '../replacement.ts'
import type { RuntimeDeps } from '../runtime.ts'
import {
  type Owner,
  placeholderSpec,
  PRE_DEPLOY_SUFFIX,
  buildPreDeploySpec,
  parseReplicaNumber,
  RUN_SUFFIX,
  buildScheduledRunSpec,
  SECOND_SUFFIX,
  type ServiceSpec,
} from '../spec.ts'
import type { Drainer, ServiceStatus } from '../status.ts'
import { type Difference, planNextSteps, findReplacedVolumeWriter, type Step } from '../steps.ts'
import { WantedServices } from '../wanted-services.ts'
import { ExitFile } from './exit-file.ts'
import {
  deleteOldLogs,
  listLogNames,
  type ServiceLogPage,
  type LogQuery,
  readLogs,
  toServiceName,
} from '../../logs/index.ts'
import { readRecordedOwners } from './process/process-runtime.ts'
import { CommandRun } from './command-run.ts'
import { makeDirectories, Runtimes, type SupervisorConfig } from './runtimes.ts'
import { Service, type ServiceDeps } from './service.ts'

type SupervisorDeps = Deps & Pick<RuntimeDeps, 'keptLines'> & Pick<ServiceDeps, 'beforeStart'>

const CLEANUP_MS = 3_600_000
/** The interval between two scans of the listening sockets. One scan is shared by all services. */
const PORT_CHECK_MS = 2_000
const PULL_RETRY_MS = 5_000
const NO_IMAGE =
  'the image for the new instance is not available, so the old instance keeps running; trying again'
/** How long to wait for Docker while adopting the containers that the previous agent started. */
const DOCKER_WAIT_MS_MAX = 5_000
/**
 * The longest time that an instance near its `mem_limit` waits for its pool's disruption budget before
 * it stops.
 */
const LEAK_BUDGET_WAIT_MS = 60_000
/**
 * The timeout of `respondsToReadyProbe`. A process that doesn't respond within this time is considered
 * hung.
 */
const PROBE_TIMEOUT_MS = 3_000
/**
 * How long to wait for the supervisor's lock, which the previous agent may still hold while it shuts
 * down.
 */
const LOCK_WAIT_MS = 2000

/**
 * Creates the supervisor and locks its state directory. Services are only adopted and started by the
 * first call to `setServices`.
 * @throws StateDirError, AlreadySupervisedError
 */
export async function startSupervisor(
  config: SupervisorConfig,
  deps: SupervisorDeps,
  signal?: AbortSignal,
): Promise<Supervisor> {
  const { stateDir } = config
  makeDirectories(config)
  // This can't collide, because no service name starts with a dot.
  const lockPath = join(stateDir, '.supervisor.lock')
  const lock = await waitForLock(lockPath, LOCK_WAIT_MS, deps.clock, signal)
  if (lock !== undefined) return new Supervisor(config, deps, lock)
  const message = `another agent is using ${stateDir}; no service was started. Stop that agent first`
  throw new AlreadySupervisedError(message)
}

interface StopOptions {
  /** Stops only this owner's services. By default, the services of all owners are stopped. */
  readonly owner?: Owner
  /**
   * The time from the stop signal to SIGKILL, overriding `stop.timeout`. With 0, services are killed
   * immediately.
   */
  readonly timeoutMs?: number
  /** If set, each service is drained before it stops. */
  readonly drainer?: Drainer | undefined
  /**
   * How long services that are in rotation may wait for their pool's disruption budget. Defaults to 0.
   */
  readonly budgetWaitMs?: number
  /** If true, the services that were adopted from a previous agent keep running. */
  readonly keepAdopted?: boolean
  /**
   * If true, services that have data but no pool keep running, because other services may still need
   * them.
   */
  readonly keepDatabases?: boolean
}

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
  readonly #stoppedOwners = new Set<Owner>()
  /** The instances, by `Service.key`. */
  readonly #services = new Map<string, Service>()
  /** The one-off commands that are running, by key, such as `web.predeploy`. */
  readonly #commands = new Map<string, CommandRun>()
  /**
   * The runs of scheduled services that the previous agent started, by service name. They may have
   * finished already.
   */
  readonly adoptedRuns = new Map<string, CommandRun>()
  readonly #changes: Listeners<ServiceStatus>
  readonly #output: Listeners<{
    readonly spec: ServiceSpec
    readonly owner: Owner
    readonly line: string
  }>
  readonly #configurations: Listeners
  readonly #waiters = new Set<() => void>()
  #drainer: Drainer | undefined
  #isScheduled = false
  /** True if new services have failed to start, so the outdated services are being kept running. */
  #isChangeBlocked = false
  #closing: Promise<void> | undefined
  #isClosed = false
  /** The status of the services at the moment when `detach` was called. */
  #leftRunning: ServiceStatus[] | undefined
  #cleanup: Timer | undefined
  #portCheck: Timer | undefined
  /**
   * Outdated services that can't be replaced yet, because the image for the new instance isn't
   * available. The pull is retried shortly.
   */
  readonly #withoutImage = new Set<Service>()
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
    this.#scheduleCleanup()
    this.#schedulePortCheck()
  }

  services(owner?: Owner): ServiceStatus[] {
    const isOwned = (service: { readonly owner: Owner }) => service.owner === (owner ?? service.owner)
    return (
      this.#leftRunning?.filter(isOwned) ??
      [...this.#services.values()].filter(isOwned).map(({ status }) => status)
    )
  }

  /**
   * Returns the list that was last passed to `setServices`. For a service with `scale`, it contains the
   * template, not the replicas.
   */
  wanted(owner: Owner): readonly ServiceSpec[] {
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
    return (this.#leftRunning ?? [...this.#services.values()]).map(({ spec }) => spec)
  }

  /**
   * Calls the listener for each line of output from the owner's services. Returns a function that
   * removes the listener.
   */
  onOutput(
    owner: Owner,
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
  loggedServices(): string[] {
    return [...new Set(listLogNames(this.#config.stateDir).map(toServiceName))]
  }

  /**
   * Replaces the list of an owner's services, and adopts any that the previous agent left running.
   * Resolves once all new services have started or failed to start, without waiting for them to be
   * ready. Output listeners that are added after this call can miss lines.
   * @throws StateDirError, in which case nothing has changed
   */
  async setServices(owner: Owner, configured: readonly ServiceSpec[]): Promise<void> {
    this.assertPathsValid(configured)
    if (this.#closing !== undefined) return
    const isFirstCall = !this.#wanted.owners().includes(owner)
    const keys = isFirstCall
      ? listRecordedKeys(owner, configured, readRecordedOwners(this.#config.stateDir))
      : []
    const recorded = keys.filter(key => !key.endsWith(PRE_DEPLOY_SUFFIX) && !key.endsWith(RUN_SUFFIX))
    const running = this.#ownedBy(owner).flatMap(({ isSurplus, spec }) => (isSurplus ? [] : spec.name))
    this.#wanted.set(owner, configured, running, recorded.map(toServiceName))
    const wanted = this.#wanted.listWanted(owner)
    // New stop settings, limits and registries also apply to running services.
    for (const { name, stop, scale, register } of wanted)
      for (const service of this.#findByName(name))
        service.spec = { ...service.spec, stop, scale, register }
    this.#stoppedOwners.delete(owner)
    this.#configurations.notify()
    for (const key of keys.filter(key => !recorded.includes(key))) {
      const name = toServiceName(key)
      const spec = configured.find(spec => spec.name === name) ?? placeholderSpec(name)
      if (key.endsWith(PRE_DEPLOY_SUFFIX)) this.#addCommand(buildPreDeploySpec(spec), 'adopt')
      else this.adoptedRuns.set(name, this.#addCommand(buildScheduledRunSpec(spec), 'adopt'))
    }
    const missing = findMissingInstances(wanted, recorded, name => this.#findByName(name).length > 0)
    await this.#add(missing, owner, !isFirstCall)
  }

  /**
   * Returns the instances of a configured service's replicas, such as `web` and `web.2`. A replica has
   * two instances while it is being replaced.
   */
  replicasOf(service: string): ServiceStatus[] {
    return this.#ownedBy('configuration')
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
    const spec = this.#wanted.addReplica(service, name => this.#findByName(name).length > 0)
    if (spec === undefined) return undefined
    const { name } = spec
    this.#add(new Map([[name, spec]]), 'configuration', false).catch((failure: unknown) =>
      this.#deps.log.error({ service: name, reason: messageOf(failure) }, 'cannot start a replica'),
    )
    return name
  }

  /** Drains and stops a replica, without waiting for other services on this host. */
  removeReplica(name: string, urgency: Urgency = 'urgent'): void {
    this.#wanted.removeReplica(name)
    for (const service of this.#findByName(name)) service.markSurplus(urgency)
    this.#schedule()
  }

  /**
   * Cuts short the grace periods of a service's replicas, so that their stops are limited to
   * `stop.drain` and `stop.timeout`.
   */
  hurry(service: string): void {
    for (const replica of this.#services.values())
      if (parseReplicaNumber(service, replica.spec.name) !== undefined) replica.hurry()
  }

  /**
   * Limits a service to `max` replicas, counting both the wanted replicas and the surplus ones that are
   * in a grace period. If there are more, their grace periods are cut short, oldest first.
   */
  hurryExcessReplicas(service: string, max: number): void {
    const isOwn = (name: string) => parseReplicaNumber(service, name) !== undefined
    const capacity = Math.max(0, max - this.#wanted.replicaNames(service).length)
    const lingering = [...this.#services.values()]
      .filter(
        ({ spec, isSurplus, status }) =>
          isOwn(spec.name) && isSurplus && status.gracePeriod?.aborted === false,
      )
      .sort((a, b) => b.status.since - a.status.since)
    for (const replica of lingering.slice(capacity)) replica.hurry()
  }

  /**
   * Allows the supervisor to stop the services that were removed from the configuration. They only wait
   * for this call if a service with `scale` was added or removed, because their replacements may then
   * start on other hosts, where the supervisor can't see them.
   */
  allowRemoving(): void {
    if (this.#wanted.keepsRemoved) this.#schedule()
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
  preview(owner: Owner, next: readonly ServiceSpec[]): { name: string; change: 'new' | Difference }[] {
    return this.#wanted.preview(owner, next)
  }

  /**
   * Sets the drainer that is used before services are stopped. Until it is set, outdated services that
   * receive traffic aren't stopped.
   */
  setDrainer(drainer: Drainer): void {
    this.#drainer = drainer
    this.#schedule()
  }

  /**
   * Replaces the running instance of a service, as if its configuration had changed. If the instance is
   * already waiting for the disruption budget, this ends the wait.
   */
  restart(name: string): void {
    for (const service of this.#findByName(name)) service.restart()
  }

  /**
   * Replaces a ready instance that is unhealthy, using the same steps as `restart`. Like a restart
   * after a crash, it doesn't pull a newer image. `mayReplace` decides whether the replacement can
   * happen now.
   * @returns false if the instance isn't being replaced now. The caller may try again later
   */
  replace(instanceId: string, cause: ReplaceCause): boolean {
    const service = this.#findByInstanceId(instanceId)
    if (service === undefined || this.#isStopping(service.owner)) return false
    const all = [...this.#services.values()]
    if (!mayReplace(service, cause, all, this.#replaceBackoff, this.#deps.clock.nowMs())) return false
    const { name, pid } = service.status
    const reason = { code: 'being-replaced', cause }
    this.#deps.log.warn({ service: name, pid, reason }, 'a service is unhealthy')
    service.replace(cause)
    return true
  }

  /**
   * Returns true if the instance responds to an HTTP request for `ready.http` (default `/`) with any
   * status. An open port alone isn't enough.
   */
  async respondsToReadyProbe(instanceId: string): Promise<boolean> {
    const target = this.#findByInstanceId(instanceId)?.readinessTarget
    if (target === undefined) return false
    const options = { timeoutMs: PROBE_TIMEOUT_MS, clock: this.#deps.clock, signal: this.#ended.signal }
    return (await probe({ path: '/', ...target, kind: 'http' }, options)).code !== undefined
  }

  /**
   * Records a measurement of an instance's memory, and replaces the instance if it is near its
   * `mem_limit`.
   */
  reportMemory(instanceId: string, bytes: number): void {
    const service = this.#findByInstanceId(instanceId)
    const limitBytes = service?.spec.mem_limit
    if (limitBytes !== undefined && service?.addMemorySample({ bytes, limitBytes }) === true)
      this.replace(instanceId, {
        code: 'memory-limit',
        bytes,
        limitBytes,
        lastedMs: computeLastedMs(service.replaced, service.ageMs),
      })
  }

  /**
   * Kills an instance because the host is nearly out of memory. It is then restarted as if it had
   * crashed.
   * @param bytes the instance's memory usage, which is reported with the reason
   */
  killForMemory(instanceId: string, bytes: number): void {
    this.#findByInstanceId(instanceId)?.kill({ code: 'out-of-memory', bytes })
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
  runScheduled(spec: ServiceSpec): CommandRun | undefined {
    return this.#startCommand(buildScheduledRunSpec(spec))
  }

  /** Returns the names of the services whose `pre_deploy` command or scheduled run is in progress. */
  runningCommands(): string[] {
    return [...this.#commands.keys()].map(toServiceName)
  }

  /**
   * Returns the configuration change that is blocked, if there is one: the new services that have
   * failed, and the outdated services that keep running because of that.
   */
  blockedChange():
    | { readonly outdated: readonly string[]; readonly failed: readonly ServiceStatus[] }
    | undefined {
    const waiting = this.#planSteps('configuration').filter(step => step.kind === 'wait-for-ready')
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
    const owned = [...this.#services.values()].filter(service => owners.includes(service.owner))
    for (const service of owned) service.hurry()
    await Promise.allSettled(owned.map(({ adopting }) => adopting))
    const isDatabase = ({ spec }: Service) => spec.ownsData === true && spec.pool === undefined
    const stopping = owned.filter(
      service => !(keepAdopted && service.status.adopted) && !(keepDatabases && isDatabase(service)),
    )
    const commands =
      owners.includes('configuration') && !keepAdopted ? [...this.#commands.values()] : []
    for (const run of commands) run.stop(undefined, timeoutMs)
    await Promise.all(
      stopping.map(async service => {
        if (drainer !== undefined)
          await service.waitForBudget(drainer, AbortSignal.timeout(budgetWaitMs))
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

  #findByName(name: string): Service[] {
    return [...this.#services.values()].filter(({ spec }) => spec.name === name)
  }

  #findByInstanceId(id: string): Service | undefined {
    return [...this.#services.values()].find(({ instanceId }) => instanceId === id)
  }

  #ownedBy(owner: Owner): Service[] {
    return [...this.#services.values()].filter(service => service.owner === owner)
  }

  /**
   * Returns the other instances with the same name, which are the instance's predecessor or successor.
   */
  #listOtherInstances(service: Service): Service[] {
    return this.#findByName(service.spec.name).filter(other => other !== service)
  }

  /**
   * Returns true if the owner's services are being stopped or the supervisor is shutting down, so that
   * none of them may start.
   */
  #isStopping(owner: Owner): boolean {
    return this.#closing !== undefined || this.#stoppedOwners.has(owner)
  }

  /**
   * Creates services, adopts their running instances, and starts the others.
   * @param specs maps the key of each new service to its specification
   */
  async #add(
    specs: ReadonlyMap<string, ServiceSpec>,
    owner: Owner,
    hasNewConfig: boolean,
    replaced?: ReplaceCause,
  ): Promise<void> {
    const added = [...specs].map(([key, spec]) => this.#createService(key, spec, owner, hasNewConfig))
    for (const service of added) {
      service.replaced = replaced
      this.#services.set(service.key, service)
    }
    // No service starts before all are adopted, because an adopted one could use the same port.
    await this.#waitForDocker(Promise.all(added.map(({ adopting }) => adopting)))
    const containers = this.#activate(added.filter(({ spec }) => spec.image !== undefined))
    containers.catch((failure: unknown) =>
      this.#deps.log.error({ reason: messageOf(failure) }, 'cannot adopt containers'),
    )
    await this.#activate(added.filter(({ spec }) => spec.image === undefined))
    // Don't wait for containers or services with `before` steps, because image pulls and steps can take
    // a long time.
    const quick = [...this.#services.values()].filter(
      ({ spec }) => (spec.image ?? spec.before) === undefined,
    )
    await Promise.all(quick.map(({ spawning }) => spawning))
  }

  /**
   * Waits for adoption to finish, but only for a limited time, because a hung Docker daemon must not
   * delay services that run as processes.
   */
  async #waitForDocker(adopted: Promise<unknown>): Promise<void> {
    const isAdopted = new AbortController()
    const timeout = sleep(this.#deps.clock, DOCKER_WAIT_MS_MAX, isAdopted.signal).catch(() => undefined)
    await Promise.race([adopted, timeout]).finally(() => isAdopted.abort())
  }

  /**
   * Waits until all the new services have been adopted, and then lets the supervisor start and stop
   * them.
   */
  async #activate(added: readonly Service[]): Promise<void> {
    await Promise.all(added.map(({ adopting }) => adopting))
    await this.#removeDuplicates(added)
    for (const { spec } of added) {
      const hasEnded = this.#findByName(spec.name).every(({ state }) => state === 'stopped')
      if (this.#wanted.takeRecordedReplica(spec.name) && hasEnded) this.removeReplica(spec.name)
    }
    for (const service of added) service.isBusy = false
    this.#reconcile()
  }

  /**
   * Removes stopped instances that have the same name as another newly added instance. Such pairs occur
   * if the previous agent exited during a replacement, when it had records for both instances.
   */
  async #removeDuplicates(added: readonly Service[]): Promise<void> {
    for (const service of added) {
      const others = this.#listOtherInstances(service)
      if (service.state !== 'stopped' || !others.some(other => added.includes(other))) continue
      await service.release({ remove: true, startsAgain: true })
      this.#services.delete(service.key)
    }
  }

  #createService(key: string, spec: ServiceSpec, owner: Owner, hasNewConfig: boolean): Service {
    const { name } = spec
    const log = this.#deps.log.child({ service: name })
    const deps = { ...this.#deps, log, owner }
    return new Service(key, spec, owner, hasNewConfig, {
      ...deps,
      createRuntime: events => {
        const isWanted = this.#wanted.find(owner, name) !== undefined
        return this.#runtimes.create(key, spec, isWanted, deps, events)
      },
      endFile: new ExitFile(this.#runtimes.pathsOf(key).end, log),
      wantedSpec: () => this.#wanted.find(owner, name),
      onOutput: line => this.#output.notify({ spec, owner, line }),
      onChange: status => {
        this.#changes.notify(status)
        this.#schedule()
      },
    })
  }

  #startCommand(spec: ServiceSpec): CommandRun | undefined {
    if (this.#isStopping('configuration') || this.#commands.has(spec.name)) return undefined
    return this.#addCommand(spec, 'start')
  }

  #addCommand(spec: ServiceSpec, how: 'start' | 'adopt'): CommandRun {
    const deps = {
      ...this.#deps,
      log: this.#deps.log.child({ service: spec.name }),
      owner: 'configuration',
    }
    const run = new CommandRun(spec, how, {
      ...deps,
      createRuntime: events => this.#runtimes.create(spec.name, spec, how === 'start', deps, events),
    })
    this.#commands.set(spec.name, run)
    void run.ended.then(() => {
      this.#commands.delete(spec.name)
      this.#schedule()
    })
    return run
  }

  #schedule(): void {
    if (this.#isScheduled) return
    this.#isScheduled = true
    queueMicrotask(() => {
      this.#isScheduled = false
      this.#reconcile()
    })
  }

  #reconcile(): void {
    for (const owner of this.#wanted.owners()) {
      for (const step of this.#planSteps(owner)) this.#perform(step)
    }
    this.#logBlockedChange()
    for (const check of this.#waiters) check()
  }

  #planSteps(owner: Owner): Step[] {
    if (this.#isStopping(owner)) return []
    const owned = this.#ownedBy(owner).filter(({ isBusy }) => !isBusy)
    const canStopSafely = owner !== 'configuration' || this.#drainer !== undefined
    const keepsRemoved = owner === 'configuration' && this.#wanted.keepsRemoved
    // Plan each application separately, so that its services wait for each other but not for the
    // services of other applications.
    const wanted = this.#wanted.listWanted(owner)
    const specs = new Map(wanted.map(spec => [spec.name, spec]))
    const groups = groupBy(owned, ({ spec }) => (specs.get(spec.name) ?? spec).application ?? '')
    const wantedBy = groupBy(wanted, ({ application = '' }) => application)
    const findReplacedWriter = (spec: ServiceSpec) =>
      findReplacedVolumeWriter(spec, this.#ownedBy(owner), specs)
    return [...groups].flatMap(([application, managed]) =>
      planNextSteps(
        wantedBy.get(application) ?? [],
        managed,
        canStopSafely,
        keepsRemoved,
        findReplacedWriter,
      ),
    )
  }

  #perform(step: Step): void {
    const service = this.#services.get(step.key)
    if (service === undefined) return
    // A name can have at most two instances. If the successor is outdated too, cut short the older
    // instance's grace period to make room.
    if ((step.kind === 'start-beside' || step.kind === 'stop') && !service.isSurplus)
      for (const other of this.#listOtherInstances(service)) other.hurry()
    if (step.kind === 'start') service.start()
    else if (step.kind === 'remove') void this.#remove(service)
    else if (step.kind === 'wait-for-port')
      service.reportWait({ code: 'port-taken', port: step.port, holder: step.holder })
    else if (step.kind === 'wait-for-volume')
      service.reportWait({ code: 'volume-taken', holder: step.holder })
    else if (step.kind === 'start-beside') void this.#startBeside(service)
    else if (step.kind === 'stop') void this.#stopWithinBudget(service)
  }

  async #startBeside(service: Service): Promise<void> {
    const next = this.#wanted.find(service.owner, service.spec.name)
    if (next !== undefined && service.status.instance?.isContainer) {
      service.isBusy = true
      await service.updateHoldsData(next)
      service.isBusy = false
      this.#schedule()
      if (service.holdsData || !service.status.difference || this.#isStopping(service.owner)) return
    }
    await this.#addSuccessor(service)
  }

  async #stopWithinBudget(service: Service): Promise<void> {
    if (service.isWaitingForBudget || service.isBusy || this.#withoutImage.has(service)) return
    service.isBusy = true // Prevents a second call, which would end the wait for the disruption budget.
    const hasImage = await this.#pullSuccessorImage(service)
    service.isBusy = false
    this.#schedule()
    if (!hasImage) return
    const drainer = service.wasReady ? this.#drainer : undefined
    const limit = service.replaceCause && AbortSignal.timeout(LEAK_BUDGET_WAIT_MS)
    if (drainer !== undefined) await service.waitForBudget(drainer, limit)
    // While the service waited, the configuration or the agent's own state may have changed.
    const { difference, pid, name } = service.status
    if (difference === undefined || service.state === 'stopping' || this.#isStopping(service.owner))
      return
    this.#deps.log.info(
      { service: name, pid },
      STOP_REASONS[service.isSurplus ? 'surplus' : difference],
    )
    const next = this.#wanted.find(service.owner, name)
    if (mayDrainLong(service, next, this.#listOtherInstances(service))) service.allowLongDrain()
    else if (next !== undefined || service.isSurplus) service.allowTransfers()
    service.stop(drainer)
  }

  /**
   * Pulls the image for the next instance while the old instance is still running. Returns false if the
   * pull failed.
   */
  async #pullSuccessorImage(service: Service): Promise<boolean> {
    const next = this.#wanted.find(service.owner, service.spec.name)
    if (next?.image === undefined || service.state !== 'ready' || !successorHasNewConfig(service, next))
      return true
    try {
      await this.pullServiceImage(next, next.pull_policy === 'always')
      service.successorProblem = undefined
      return true
    } catch (failure) {
      service.successorProblem = messageOf(failure)
      this.#deps.log.warn({ service: next.name, reason: messageOf(failure) }, NO_IMAGE)
      this.#withoutImage.add(service) // Other services can be replaced until the pull is retried.
      this.#deps.clock.after(PULL_RETRY_MS, () => {
        this.#withoutImage.delete(service)
        this.#schedule()
      })
      return false
    }
  }

  /**
   * Removes a stopped service and its files. If a service with this name is still wanted, adds
   * it again with the new specification.
   */
  async #remove(service: Service): Promise<void> {
    service.isBusy = true
    const next = this.#wanted.find(service.owner, service.spec.name)
    const startsAgain = next?.image !== undefined && this.#listOtherInstances(service).length === 0
    await service.release({ remove: true, startsAgain })
    this.#services.delete(service.key)
    if (this.#isStopping(service.owner)) return
    await this.#addSuccessor(service)
    // Tell listeners that its name and port are now free.
    if (service.isSurplus) this.#changes.notify(service.status)
    this.#schedule()
  }

  /** Adds the successor of an outdated service, if a service with its name is still wanted. */
  async #addSuccessor(outdated: Service): Promise<void> {
    const { owner, spec } = outdated
    const { name } = spec
    const wanted = this.#wanted.find(owner, name)
    if (wanted === undefined || this.#listOtherInstances(outdated).length > 0) return
    const key = this.#services.has(name) ? `${name}${SECOND_SUFFIX}` : name
    const hasNewConfig = successorHasNewConfig(outdated, wanted)
    await this.#add(new Map([[key, wanted]]), owner, hasNewConfig, outdated.replaceCause).catch(
      (failure: unknown) =>
        this.#deps.log.error({ service: name, reason: messageOf(failure) }, 'cannot start a service'),
    )
  }

  #logBlockedChange(): void {
    const blocked = this.blockedChange()
    const wasBlocked = this.#isChangeBlocked
    this.#isChangeBlocked = blocked !== undefined
    if (blocked === undefined || wasBlocked) return
    const { outdated, failed } = blocked
    const services = failed.map(({ name }) => name)
    const fields = { services, reason: failed[0]?.failure?.reason, outdated }
    this.#deps.log.warn(fields, 'new services are not ready; the old ones keep running until they are')
  }

  #schedulePortCheck(): void {
    this.#portCheck = this.#deps.clock.after(PORT_CHECK_MS, () => {
      this.#schedulePortCheck()
      try {
        const servers = [...this.#services.values()].filter(({ needsPort }) => needsPort)
        const sockets = servers.length === 0 ? [] : listeningSockets('/proc/net')
        for (const service of servers) service.handlePortTakeover(sockets)
      } catch (failure) {
        this.#deps.log.warn(
          { reason: messageOf(failure) },
          'cannot determine which processes are listening on the ports',
        )
      }
    })
  }

  #scheduleCleanup(): void {
    this.#cleanup = this.#deps.clock.after(CLEANUP_MS, () => {
      this.#scheduleCleanup()
      try {
        const specs = [...this.specs(), ...this.wanted('configuration')]
        const names = new Set(specs.flatMap(({ name, stdoutLog }) => [name, stdoutLog?.name]))
        const { clock, keptLines } = this.#deps
        deleteOldLogs(this.#config.stateDir, name => names.has(name), clock.wallMs(), keptLines)
      } catch (failure) {
        this.#deps.log.warn(
          { reason: messageOf(failure) },
          'cannot delete the logs of removed services',
        )
      }
    })
  }

  async #close(options: { readonly remove: boolean }): Promise<void> {
    this.#ended.abort()
    this.#portCheck?.cancel()
    await Promise.all(
      [...this.#services.values()].map(service => service.release({ ...options, startsAgain: true })),
    )
    await Promise.all([...this.#commands.values()].map(run => run.detach()))
    this.#services.clear()
    this.#isClosed = true
    this.#cleanup?.cancel()
    for (const check of this.#waiters) check() // Resolves all pending calls to `waitUntil`.
    this.#lock.release(options)
  }
}

const STOP_REASONS = {
  changed: 'replacing a service; draining and stopping the old instance',
  surplus: 'a replica is no longer needed here; draining and stopping it',
  gone: 'a service is no longer configured; draining and stopping it',
} as const
