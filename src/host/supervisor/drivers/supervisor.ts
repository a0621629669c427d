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
import { missingInstances, recordedKeysOf } from '../adoption.ts'
import { AlreadySupervisedError } from '../errors.ts'
import type { Urgency } from '../grace-period.ts'
import { hasNewConfigAfter, mayDrainLong, mayReplace, ReplaceBackoff } from '../replace-policy.ts'
import { lastedMsOf, type ReplaceCause } from '../replacement.ts'
import type { RuntimeDeps } from '../runtime.ts'
import {
  type Owner,
  placeholderSpec,
  PRE_DEPLOY_SUFFIX,
  preDeploySpecOf,
  replicaNumber,
  RUN_SUFFIX,
  scheduledSpecOf,
  SECOND_SUFFIX,
  type ServiceSpec,
} from '../spec.ts'
import type { Drainer, ServiceStatus } from '../status.ts'
import { type Difference, nextSteps, replacedWriterOf, type Step } from '../steps.ts'
import { WantedServices } from '../wanted-services.ts'
import { EndFile } from './end-file.ts'
import {
  deleteOldLogs,
  logNames,
  type ServiceLogPage,
  type LogQuery,
  readLogs,
  serviceOf,
} from '../../logs/index.ts'
import { recordedOwners } from './process/process-runtime.ts'
import { CommandRun } from './command-run.ts'
import { makeDirectories, Runtimes, type SupervisorConfig } from './runtimes.ts'
import { Service, type ServiceDeps } from './service.ts'

type SupervisorDeps = Deps & Pick<RuntimeDeps, 'keptLines'> & Pick<ServiceDeps, 'beforeStart'>

const CLEANUP_MS = 3_600_000
/** The pause between two looks at the listening sockets. One look serves all services. */
const PORT_CHECK_MS = 2_000
const PULL_RETRY_MS = 5_000
const NO_IMAGE =
  'the image for the new instance is not available, so the old instance keeps running; trying again'
/** Maximum wait for the containers that an earlier agent has started. */
const ENGINE_MS_MAX = 5_000
/**
 * The longest time that an instance near its `mem_limit` waits for its pool's disruption budget before
 * it stops.
 */
const LEAK_BUDGET_WAIT_MS = 60_000
/**
 * The timeout of `answersReadyProbe`. A process that does not answer within this time is considered
 * hung.
 */
const RESPONSE_MS = 3_000
/** Maximum wait for the previous agent, which may still be stopping. */
const LOCK_WAIT_MS = 2000

/**
 * Creates the supervisor. The first call of `setServices` adopts and starts services.
 * @throws StateDirError, AlreadySupervisedError
 */
export async function startSupervisor(
  config: SupervisorConfig,
  deps: SupervisorDeps,
  signal?: AbortSignal,
): Promise<Supervisor> {
  const { stateDir } = config
  makeDirectories(config)
  const lockPath = join(stateDir, '.supervisor.lock') // no service name starts with a dot
  const lock = await waitForLock(lockPath, LOCK_WAIT_MS, deps.clock, signal)
  if (lock !== undefined) return new Supervisor(config, deps, lock)
  const message = `another agent is using ${stateDir}; no service was started. Stop that agent first`
  throw new AlreadySupervisedError(message)
}

interface StopOptions {
  /** The owner whose services stop. Default: all owners. */
  readonly owner?: Owner
  /** Time from the stop signal to SIGKILL, instead of `stop.timeout`. 0 kills at once. */
  readonly timeoutMs?: number
  /** Drains each service before it stops. Default: no drain. */
  readonly drainer?: Drainer | undefined
  /** Maximum time that services in traffic wait for their pool's disruption budget. Default 0. */
  readonly budgetWaitMs?: number
  /** Keeps the services running that an earlier agent started. */
  readonly keepAdopted?: boolean
  /** Keeps the services running that have data but no pool, because the others may still need them. */
  readonly keepDatabases?: boolean
}

/**
 * Runs the services of this host. After every change, compares the running services with the
 * wanted ones, and takes the next steps. `stop` ends the supervisor and the services. `detach`
 * ends only the supervisor.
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
  /** The commands that run once, by their keys, such as `web.predeploy`. */
  readonly #commands = new Map<string, CommandRun>()
  /** The runs of scheduled services that an earlier agent has started, by service. They may have ended. */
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
  /** True if new services have failed, so that the outdated ones keep running. */
  #isChangeBlocked = false
  #closing: Promise<void> | undefined
  #isClosed = false
  /** The services at the time of `detach`. */
  #leftRunning: ServiceStatus[] | undefined
  #cleanup: Timer | undefined
  #portCheck: Timer | undefined
  /** Outdated services whose next instance has no image. The next try follows soon. */
  readonly #withoutImage = new Set<Service>()
  readonly #replaceBackoff = new ReplaceBackoff()
  /** Aborted when this supervisor ends. */
  readonly #ended = new AbortController()

  constructor(config: SupervisorConfig, deps: SupervisorDeps, lock: FileLock) {
    this.#config = config
    this.#deps = deps
    this.#lock = lock
    setMaxListeners(0, this.#ended.signal) // each pull of an image listens to it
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

  /** @returns a function that removes the listener */
  onChange(listener: (status: ServiceStatus) => void): () => void {
    return this.#changes.add(listener)
  }

  /** Calls the listener after `setServices`, also if no instance changes. @returns a function that removes the listener */
  onConfigured(listener: () => void): () => void {
    return this.#configurations.add(listener)
  }

  /** Returns the specification of each of `services`. It is much cheaper than their status. */
  specs(): ServiceSpec[] {
    return (this.#leftRunning ?? [...this.#services.values()]).map(({ spec }) => spec)
  }

  /** @returns a function that removes the listener */
  onOutput(
    owner: Owner,
    listener: (line: string, service: string, application?: string) => void,
  ): () => void {
    return this.#output.add(output => {
      if (output.owner === owner) listener(output.line, output.spec.name, output.spec.application)
    })
  }

  /** Reads what services have written, also earlier instances and services that are gone. */
  readLogs(query: LogQuery): ServiceLogPage {
    return readLogs(this.#config.stateDir, query)
  }

  /** Returns the names of all services that have a log. */
  loggedServices(): string[] {
    return [...new Set(logNames(this.#config.stateDir).map(serviceOf))]
  }

  /**
   * Replaces the list of an owner's services. Adopts services that an earlier agent left
   * running. Resolves when all new services have started or failed to start, but does not wait
   * until they are ready. Output listeners that are added later can miss lines.
   * @throws StateDirError. Then nothing has changed
   */
  async setServices(owner: Owner, configured: readonly ServiceSpec[]): Promise<void> {
    this.assertPathsValid(configured)
    if (this.#closing !== undefined) return
    const isFirstCall = !this.#wanted.owners().includes(owner)
    const keys = isFirstCall
      ? recordedKeysOf(owner, configured, recordedOwners(this.#config.stateDir))
      : []
    const recorded = keys.filter(key => !key.endsWith(PRE_DEPLOY_SUFFIX) && !key.endsWith(RUN_SUFFIX))
    const running = this.#ownedBy(owner).flatMap(({ isSurplus, spec }) => (isSurplus ? [] : spec.name))
    this.#wanted.set(owner, configured, running, recorded.map(serviceOf))
    const wanted = this.#wanted.of(owner)
    // New stop settings, limits and registries also apply to running services.
    for (const { name, stop, scale, register } of wanted)
      for (const service of this.#named(name)) service.spec = { ...service.spec, stop, scale, register }
    this.#stoppedOwners.delete(owner)
    this.#configurations.notify()
    for (const key of keys.filter(key => !recorded.includes(key))) {
      const name = serviceOf(key)
      const spec = configured.find(spec => spec.name === name) ?? placeholderSpec(name)
      if (key.endsWith(PRE_DEPLOY_SUFFIX)) this.#addCommand(preDeploySpecOf(spec), 'adopt')
      else this.adoptedRuns.set(name, this.#addCommand(scheduledSpecOf(spec), 'adopt'))
    }
    const missing = missingInstances(wanted, recorded, name => this.#named(name).length > 0)
    await this.#add(missing, owner, !isFirstCall)
  }

  /** Returns the instances of a configured service: `web`, `web.2` … A replica has two while it is replaced. */
  replicasOf(service: string): ServiceStatus[] {
    return this.#ownedBy('configuration')
      .filter(({ spec }) => replicaNumber(service, spec.name) !== undefined)
      .map(({ status }) => status)
  }

  /**
   * Starts one more replica of a service with `scale`. It needs no registry if the engine has the image.
   * @returns its name. Undefined if there is no such service, or the services have been stopped
   */
  addReplica(service: string): string | undefined {
    if (this.#isEnding('configuration')) return undefined
    const spec = this.#wanted.addReplica(service, name => this.#named(name).length > 0)
    if (spec === undefined) return undefined
    const { name } = spec
    this.#add(new Map([[name, spec]]), 'configuration', false).catch((failure: unknown) =>
      this.#deps.log.error({ service: name, reason: messageOf(failure) }, 'cannot start a replica'),
    )
    return name
  }

  /** Drains and stops a replica, without a wait for other services of this host. */
  removeReplica(name: string, urgency: Urgency = 'urgent'): void {
    this.#wanted.removeReplica(name)
    for (const service of this.#named(name)) service.markSurplus(urgency)
    this.#schedule()
  }

  /** Ends the grace periods of a service: limits its stops to `stop.drain` and `stop.timeout`. */
  hurry(service: string): void {
    for (const replica of this.#services.values())
      if (replicaNumber(service, replica.spec.name) !== undefined) replica.hurry()
  }

  /**
   * Limits a service to `max` replicas, counting the wanted ones and the surplus ones in a grace period.
   * If there are more, it ends grace periods, the oldest first.
   */
  hurryAbove(service: string, max: number): void {
    const isOwn = (name: string) => replicaNumber(service, name) !== undefined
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
   * Lets the supervisor stop the services that were removed from the configuration. They wait for this
   * call only if the configuration has gained or lost a service with `scale`. Their successors may then
   * start on other hosts, where the supervisor cannot see them.
   */
  allowRemoving(): void {
    if (this.#wanted.keepsRemoved) this.#schedule()
    this.#wanted.keepsRemoved = false
  }

  /**
   * Pulls a service's image if the engine lacks it, or if `isAlwaysPulled` is true.
   * @throws EngineError, EngineUnreachableError
   */
  async pullImageOf({ image }: ServiceSpec, isAlwaysPulled = false): Promise<void> {
    if (image !== undefined)
      await pullImage(this.#runtimes.engine, image, isAlwaysPulled, this.#ended.signal)
  }

  /** @throws StateDirError if the name of a service makes a path too long */
  assertPathsValid(services: readonly ServiceSpec[]): void {
    this.#runtimes.assertPathsValid(services)
  }

  /** Returns the services that `setServices` would change. */
  preview(owner: Owner, next: readonly ServiceSpec[]): { name: string; change: 'new' | Difference }[] {
    return this.#wanted.preview(owner, next)
  }

  /**
   * Sets how to drain services. Until then, outdated services that get traffic are not
   * stopped.
   */
  setDrainer(drainer: Drainer): void {
    this.#drainer = drainer
    this.#schedule()
  }

  /**
   * Replaces the running instance of a service, as after a change of its configuration. If it
   * already waits for the disruption budget, it no longer waits.
   */
  restart(name: string): void {
    for (const service of this.#named(name)) service.restart()
  }

  /**
   * Replaces a ready instance that is unhealthy, in the same steps as `restart`. It pulls no newer
   * image, just as a restart after a crash does not. `mayReplace` decides whether the replacement
   * happens now.
   * @returns false if nothing is done now. The caller may ask again
   */
  replace(instanceId: string, cause: ReplaceCause): boolean {
    const service = this.#withInstance(instanceId)
    if (service === undefined || this.#isEnding(service.owner)) return false
    const all = [...this.#services.values()]
    if (!mayReplace(service, cause, all, this.#replaceBackoff, this.#deps.clock.nowMs())) return false
    const { name, pid } = service.status
    const reason = { code: 'being-replaced', cause }
    this.#deps.log.warn({ service: name, pid, reason }, 'a service is unhealthy')
    service.replace(cause)
    return true
  }

  /**
   * True if the instance answers an HTTP request for `ready.http` (default `/`) now, with any status. An
   * open port alone is not enough.
   */
  async answersReadyProbe(instanceId: string): Promise<boolean> {
    const target = this.#withInstance(instanceId)?.readinessTarget
    if (target === undefined) return false
    const options = { timeoutMs: RESPONSE_MS, clock: this.#deps.clock, signal: this.#ended.signal }
    return (await probe({ path: '/', ...target, kind: 'http' }, options)).code !== undefined
  }

  /** Takes a sample of an instance's memory, and replaces the instance if it is near its `mem_limit`. */
  reportMemory(instanceId: string, bytes: number): void {
    const service = this.#withInstance(instanceId)
    const limitBytes = service?.spec.mem_limit
    if (limitBytes !== undefined && service?.addMemorySample({ bytes, limitBytes }) === true)
      this.replace(instanceId, {
        code: 'memory-limit',
        bytes,
        limitBytes,
        lastedMs: lastedMsOf(service.replaced, service.ageMs),
      })
  }

  /** Kills an instance of this size, because the host is nearly out of memory. It is restarted as after a crash. */
  killForMemory(instanceId: string, bytes: number): void {
    this.#withInstance(instanceId)?.kill({ code: 'out-of-memory', bytes })
  }

  /**
   * Starts the command `pre_deploy` of a service. Its output goes into the service's log.
   * @returns undefined if that command still runs, or if the supervisor is ending
   * @throws StateDirError
   */
  runPreDeploy(spec: ServiceSpec): CommandRun | undefined {
    return this.#startCommand(preDeploySpecOf(spec))
  }

  /** Like `runPreDeploy`, but starts a run of a scheduled service. It has no time limit. */
  runScheduled(spec: ServiceSpec): CommandRun | undefined {
    return this.#startCommand(scheduledSpecOf(spec))
  }

  /** Returns the services whose command `pre_deploy` runs, and the scheduled services that run. */
  runningCommands(): string[] {
    return [...this.#commands.keys()].map(serviceOf)
  }

  /**
   * Returns the configuration change that is blocked, if there is one: the new services that have
   * failed, and the outdated services that keep running because of that.
   */
  blockedChange():
    | { readonly outdated: readonly string[]; readonly failed: readonly ServiceStatus[] }
    | undefined {
    const waiting = this.#steps('configuration').filter(step => step.kind === 'wait-for-ready')
    if (waiting.length === 0) return undefined
    const unready = new Set(waiting.flatMap(step => step.unready))
    const failed = this.services().filter(
      service => unready.has(service.name) && service.failure !== undefined,
    )
    return failed.length === 0
      ? undefined
      : { outdated: waiting.map(({ key }) => serviceOf(key)), failed }
  }

  /**
   * Stops services, and resolves when they have ended. They start again after the next call of
   * `setServices`. To cut a running drain short, call `stopServices` again without a `drainer`. That
   * call can also shorten the timeout.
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

  /** Stops services like `stopServices`. Then deletes their files, and ends the supervisor. */
  stop(options: StopOptions = {}): Promise<void> {
    const stopped = this.stopServices(options)
    this.#closing ??= stopped.then(() => this.#close({ remove: true }))
    return this.#closing
  }

  /**
   * Ends the supervisor. The services keep running for the next agent, so `services` still lists them.
   * Other parts end later, and must not act as if the services had ended.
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
   * Resolves when `condition` is true, at the timeout, on abort, or when the supervisor ends.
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

  #named(name: string): Service[] {
    return [...this.#services.values()].filter(({ spec }) => spec.name === name)
  }

  #withInstance(id: string): Service | undefined {
    return [...this.#services.values()].find(({ instanceId }) => instanceId === id)
  }

  #ownedBy(owner: Owner): Service[] {
    return [...this.#services.values()].filter(service => service.owner === owner)
  }

  /** Returns the other instances with the same name: a predecessor, or a successor. */
  #othersOf(service: Service): Service[] {
    return this.#named(service.spec.name).filter(other => other !== service)
  }

  /** True if no service of this owner may start. */
  #isEnding(owner: Owner): boolean {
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
    const added = [...specs].map(([key, spec]) => this.#make(key, spec, owner, hasNewConfig))
    for (const service of added) {
      service.replaced = replaced
      this.#services.set(service.key, service)
    }
    // No service starts before all are adopted, because an adopted one could use the same port.
    await this.#waitForEngine(Promise.all(added.map(({ adopting }) => adopting)))
    const containers = this.#begin(added.filter(({ spec }) => spec.image !== undefined))
    containers.catch((failure: unknown) =>
      this.#deps.log.error({ reason: messageOf(failure) }, 'cannot adopt containers'),
    )
    await this.#begin(added.filter(({ spec }) => spec.image === undefined))
    // The pull of an image can take long, and so can steps.
    const quick = [...this.#services.values()].filter(
      ({ spec }) => (spec.image ?? spec.before) === undefined,
    )
    await Promise.all(quick.map(({ spawning }) => spawning))
  }

  /** Waits a limited time for the adoption of containers. An engine that hangs must not hold up the processes. */
  async #waitForEngine(adopted: Promise<unknown>): Promise<void> {
    const isAdopted = new AbortController()
    const timeout = sleep(this.#deps.clock, ENGINE_MS_MAX, isAdopted.signal).catch(() => undefined)
    await Promise.race([adopted, timeout]).finally(() => isAdopted.abort())
  }

  /** Lets the supervisor take steps for new services, when all of them are adopted. */
  async #begin(added: readonly Service[]): Promise<void> {
    await Promise.all(added.map(({ adopting }) => adopting))
    await this.#removeDuplicates(added)
    for (const { spec } of added) {
      const hasEnded = this.#named(spec.name).every(({ state }) => state === 'stopped')
      if (this.#wanted.takeRecordedReplica(spec.name) && hasEnded) this.removeReplica(spec.name)
    }
    for (const service of added) service.isBusy = false
    this.#reconcile()
  }

  /**
   * Removes stopped instances that have the same name as another added instance. Such pairs exist if an
   * earlier agent ended during a replacement, and had recorded both instances.
   */
  async #removeDuplicates(added: readonly Service[]): Promise<void> {
    for (const service of added) {
      const others = this.#othersOf(service)
      if (service.state !== 'stopped' || !others.some(other => added.includes(other))) continue
      await service.release({ remove: true, startsAgain: true })
      this.#services.delete(service.key)
    }
  }

  #make(key: string, spec: ServiceSpec, owner: Owner, hasNewConfig: boolean): Service {
    const { name } = spec
    const log = this.#deps.log.child({ service: name })
    const deps = { ...this.#deps, log, owner }
    return new Service(key, spec, owner, hasNewConfig, {
      ...deps,
      createRuntime: events => {
        const isWanted = this.#wanted.find(owner, name) !== undefined
        return this.#runtimes.create(key, spec, isWanted, deps, events)
      },
      endFile: new EndFile(this.#runtimes.pathsOf(key).end, log),
      wantedSpec: () => this.#wanted.find(owner, name),
      onOutput: line => this.#output.notify({ spec, owner, line }),
      onChange: status => {
        this.#changes.notify(status)
        this.#schedule()
      },
    })
  }

  #startCommand(spec: ServiceSpec): CommandRun | undefined {
    if (this.#isEnding('configuration') || this.#commands.has(spec.name)) return undefined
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
      for (const step of this.#steps(owner)) this.#perform(step)
    }
    this.#logBlockedChange()
    for (const check of this.#waiters) check()
  }

  #steps(owner: Owner): Step[] {
    if (this.#isEnding(owner)) return []
    const owned = this.#ownedBy(owner).filter(({ isBusy }) => !isBusy)
    const canStopSafely = owner !== 'configuration' || this.#drainer !== undefined
    const keepsRemoved = owner === 'configuration' && this.#wanted.keepsRemoved
    // The services of one application wait for each other, but not for those of another one.
    const wanted = this.#wanted.of(owner)
    const specs = new Map(wanted.map(spec => [spec.name, spec]))
    const groups = groupBy(owned, ({ spec }) => (specs.get(spec.name) ?? spec).application ?? '')
    const wantedBy = groupBy(wanted, ({ application = '' }) => application)
    const writerFor = (spec: ServiceSpec) => replacedWriterOf(spec, this.#ownedBy(owner), specs)
    return [...groups].flatMap(([application, managed]) =>
      nextSteps(wantedBy.get(application) ?? [], managed, canStopSafely, keepsRemoved, writerFor),
    )
  }

  #perform(step: Step): void {
    const service = this.#services.get(step.key)
    if (service === undefined) return
    // A name has two instances at most. So the older one must go if its successor is outdated, too.
    if ((step.kind === 'start-beside' || step.kind === 'stop') && !service.isSurplus)
      for (const other of this.#othersOf(service)) other.hurry()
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
      await service.lookForData(next)
      service.isBusy = false
      this.#schedule()
      if (service.holdsData || !service.status.difference || this.#isEnding(service.owner)) return
    }
    await this.#addWanted(service)
  }

  async #stopWithinBudget(service: Service): Promise<void> {
    if (service.isWaitingForBudget || service.isBusy || this.#withoutImage.has(service)) return
    service.isBusy = true // a second call would end the wait for the disruption budget
    const hasImage = await this.#hasImageForSuccessor(service)
    service.isBusy = false
    this.#schedule()
    if (!hasImage) return
    const drainer = service.wasReady ? this.#drainer : undefined
    const limit = service.replaceCause && AbortSignal.timeout(LEAK_BUDGET_WAIT_MS)
    if (drainer !== undefined) await service.waitForBudget(drainer, limit)
    // While the service waited, the configuration or the agent's own state may have changed.
    const { difference, pid, name } = service.status
    if (difference === undefined || service.state === 'stopping' || this.#isEnding(service.owner))
      return
    this.#deps.log.info(
      { service: name, pid },
      STOP_REASONS[service.isSurplus ? 'surplus' : difference],
    )
    const next = this.#wanted.find(service.owner, name)
    if (mayDrainLong(service, next, this.#othersOf(service))) service.allowLongDrain()
    else if (next !== undefined || service.isSurplus) service.allowTransfers()
    service.stop(drainer)
  }

  /** Pulls the image of the next instance while the old one still runs. @returns false after an error */
  async #hasImageForSuccessor(service: Service): Promise<boolean> {
    const next = this.#wanted.find(service.owner, service.spec.name)
    if (next?.image === undefined || service.state !== 'ready' || !hasNewConfigAfter(service, next))
      return true
    try {
      await this.pullImageOf(next, next.pull_policy === 'always')
      service.successorProblem = undefined
      return true
    } catch (failure) {
      service.successorProblem = messageOf(failure)
      this.#deps.log.warn({ service: next.name, reason: messageOf(failure) }, NO_IMAGE)
      this.#withoutImage.add(service) // meanwhile, other services can be replaced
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
    const startsAgain = next?.image !== undefined && this.#othersOf(service).length === 0
    await service.release({ remove: true, startsAgain })
    this.#services.delete(service.key)
    if (this.#isEnding(service.owner)) return
    await this.#addWanted(service)
    if (service.isSurplus) this.#changes.notify(service.status) // its name and its port are free now
    this.#schedule()
  }

  /** Adds the successor of an outdated service, if a service with its name is still wanted. */
  async #addWanted(outdated: Service): Promise<void> {
    const { owner, spec } = outdated
    const { name } = spec
    const wanted = this.#wanted.find(owner, name)
    if (wanted === undefined || this.#othersOf(outdated).length > 0) return
    const key = this.#services.has(name) ? `${name}${SECOND_SUFFIX}` : name
    const hasNewConfig = hasNewConfigAfter(outdated, wanted)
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
        for (const service of servers) service.checkPort(sockets)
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
    for (const check of this.#waiters) check() // ends all calls of `waitUntil`
    this.#lock.release(options)
  }
}

const STOP_REASONS = {
  changed: 'replacing a service; draining and stopping the old instance',
  surplus: 'a replica is no longer needed here; draining and stopping it',
  gone: 'a service is no longer configured; draining and stopping it',
} as const
