import { setMaxListeners } from 'node:events'
import { accessSync, constants, existsSync, mkdirSync } from 'node:fs'
import { join } from 'node:path'
import {
  type Deps,
  type FileLock,
  Listeners,
  messageOf,
  sleep,
  type Timer,
  waitForLock,
  probe,
} from '../../base/index.ts'
import { DockerClient, pullImage } from '../../docker/index.ts'
import { AlreadySupervisedError, StateDirError } from '../errors.ts'
import type { Urgency } from '../patience.ts'
import { isBroken, ReplaceBackoff, type ReplaceCause } from '../replacement.ts'
import type { Runtime, RuntimeDeps, RuntimeEvents } from '../runtime.ts'
import {
  type Owner,
  placeholderSpec,
  RELEASE_SUFFIX,
  releaseSpecOf,
  replicaName,
  replicaNumber,
  replicaSpec,
  type ServiceSpec,
  startsFirst,
} from '../spec.ts'
import { type Difference, differenceFrom, nextSteps, type Step } from '../steps.ts'
import { ContainerRuntime } from './container/container-runtime.ts'
import { EndFile } from './end-file.ts'
import type { ServicePaths } from './process/launch.ts'
import {
  deleteOldLogs,
  logNames,
  type LogPage,
  type LogQuery,
  readLogs,
  serviceOf,
} from '../../logs/index.ts'
import { pathsOf, ProcessRuntime, recordedOwners } from './process/process-runtime.ts'
import { isContainerRunning } from './process/record.ts'
import { ReleaseRun } from './release-run.ts'
import { type Drainer, Service, type ServiceStatus } from './service.ts'
import { HOST_REPLICAS_MAX } from '../../placement/index.ts'

export interface SupervisorConfig {
  /** Directory for records, locks and logs. The next agent must use the same directory. */
  readonly stateDir: string
  /** Directory for the services' FIFOs. */
  readonly runDir: string
  /** The socket of the container engine. Default `/var/run/docker.sock`. */
  readonly dockerSocket?: string
}

type SupervisorDeps = Deps & Pick<RuntimeDeps, 'keptLines'>

const CLEANUP_MS = 3_600_000
const PULL_RETRY_MS = 5_000
const NO_IMAGE = 'the old instance keeps running, because there is no image for a new one; trying again'
/** Maximum wait for the containers that an earlier agent has started. */
const ENGINE_MS_MAX = 5_000
/** Maximum time that an instance near its `mem_limit` waits for a server of another host. */
const LEAK_TURN_MS = 60_000
/** The time in which a process that does not hang answers its `ready` page. */
const ANSWER_MS = 3_000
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
  const message = `another agent uses ${stateDir}; no service was started. Stop that agent first`
  throw new AlreadySupervisedError(message)
}

interface StopOptions {
  /** Default: the services of all owners. */
  readonly owner?: Owner
  /** Time from the stop signal to SIGKILL, instead of `stop.timeout`. 0 kills at once. */
  readonly timeoutMs?: number
  /** Default: no drain. */
  readonly drainer?: Drainer | undefined
  /** Maximum time that services in traffic wait for their turn to stop. Default 0. */
  readonly turnMs?: number
  /** Keeps the services running that an earlier agent started. */
  readonly keepAdopted?: boolean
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
  /** The lists of `setServices`. */
  readonly #configured = new Map<Owner, readonly ServiceSpec[]>()
  /** The same lists with replicas in place of their templates. */
  readonly #wanted = new Map<Owner, readonly ServiceSpec[]>()
  /** The names of the wanted replicas of all services with `scale`. */
  readonly #replicas = new Set<string>()
  /** Replicas of an earlier agent. They are adopted if they run, but not started. */
  readonly #recordedReplicas = new Set<string>()
  #keepsRemoved = false
  /** Owners whose services must not start before the next call of `setServices`. */
  readonly #stoppedOwners = new Set<Owner>()
  /** By `Service.key`. */
  readonly #services = new Map<string, Service>()
  /** The commands `release` that run, by the name of their service. */
  readonly #releases = new Map<string, ReleaseRun>()
  readonly #changes: Listeners<ServiceStatus>
  readonly #output: Listeners<{ readonly name: string; readonly owner: Owner; readonly line: string }>
  readonly #configurations: Listeners
  readonly #waiters = new Set<() => void>()
  #drainer: Drainer | undefined
  #isScheduled = false
  /** New services have failed, so the outdated ones keep running. */
  #isChangeBlocked = false
  #closing: Promise<void> | undefined
  #isClosed = false
  #cleanup: Timer | undefined
  readonly #engine: DockerClient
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
    this.#engine = new DockerClient(config.dockerSocket ?? '/var/run/docker.sock')
    this.#changes = new Listeners('services', deps.log)
    this.#configurations = new Listeners('configurations', deps.log)
    this.#output = new Listeners('output', deps.log)
    this.#scheduleCleanup()
  }

  services(): ServiceStatus[] {
    return [...this.#services.values()].map(service => service.status)
  }

  /** Returns the last list of `setServices`. It has the template of a service with `scale`, not the replicas. */
  wanted(owner: Owner): readonly ServiceSpec[] {
    return this.#configured.get(owner) ?? []
  }

  /** @returns a function that removes the listener */
  onChange(listener: (status: ServiceStatus) => void): () => void {
    return this.#changes.add(listener)
  }

  /** Calls the listener after `setServices`, also if no instance changes. @returns a function that removes the listener */
  onConfigured(listener: () => void): () => void {
    return this.#configurations.add(listener)
  }

  /** @returns a function that removes the listener */
  onOutput(owner: Owner, listener: (line: string, service: string) => void): () => void {
    return this.#output.add(output => {
      if (output.owner === owner) listener(output.line, output.name)
    })
  }

  /** Reads what services have written, also earlier instances and services that are gone. */
  readLogs(query: LogQuery): LogPage {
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
    const isFirstCall = !this.#wanted.has(owner)
    // The first call also adopts the unwanted services of an earlier agent, to stop them.
    const keys = isFirstCall ? this.#recordedKeysOf(owner, configured) : []
    if (owner === 'configuration')
      this.#findReplicas(configured, keys.filter(key => !key.endsWith(RELEASE_SUFFIX)).map(serviceOf))
    this.#configured.set(owner, configured)
    const services = this.#updateWanted(owner)
    // New stop settings, limits and registries also apply to running services.
    for (const { name, stop, scale, register } of services)
      for (const service of this.#named(name)) service.spec = { ...service.spec, stop, scale, register }
    this.#stoppedOwners.delete(owner)
    this.#configurations.notify()
    const recorded = keys.filter(key => !key.endsWith(RELEASE_SUFFIX))
    for (const name of keys.filter(key => key.endsWith(RELEASE_SUFFIX)).map(serviceOf))
      this.#addRelease(configured.find(spec => spec.name === name) ?? placeholderSpec(name), 'adopt')
    const unwanted = recorded.map(serviceOf).filter(name => !services.some(spec => spec.name === name))
    const missing = [...services, ...unwanted.map(placeholderSpec)].filter(
      ({ name }) => this.#named(name).length === 0,
    )
    const added = missing.flatMap(spec => {
      const own = recorded.filter(key => serviceOf(key) === spec.name)
      return (own.length > 0 ? own : [spec.name]).map(key => [key, spec] as const)
    })
    await this.#add(new Map(added), owner, !isFirstCall)
  }

  /** Returns the instances of a configured service: `web`, `web-2` … A replica has two while it is replaced. */
  replicasOf(service: string): ServiceStatus[] {
    const all = [...this.#services.values()].filter(({ owner }) => owner === 'configuration')
    return all
      .filter(({ spec }) => replicaNumber(service, spec.name) !== undefined)
      .map(({ status }) => status)
  }

  /**
   * Starts one more replica of a service with `scale`. It needs no registry if the engine has the image.
   * @returns its name. Undefined if there is no such service, or the services have been stopped
   */
  addReplica(service: string): string | undefined {
    const template = this.wanted('configuration').find(
      ({ name, scale }) => name === service && scale !== undefined,
    )
    const isEnding = this.#closing !== undefined || this.#stoppedOwners.has('configuration')
    if (template === undefined || isEnding) return undefined
    const names = Array.from({ length: HOST_REPLICAS_MAX }, (_, index) =>
      replicaName(service, index + 1),
    )
    const name = names.find(free => !this.#replicas.has(free) && this.#named(free).length === 0)
    if (name === undefined) return undefined
    this.#replicas.add(name)
    this.#updateWanted('configuration')
    this.#add(new Map([[name, replicaSpec(template, name)]]), 'configuration', false).catch(
      (failure: unknown) =>
        this.#deps.log.error({ service: name, reason: messageOf(failure) }, 'cannot start a replica'),
    )
    return name
  }

  /** Drains and stops a replica, without a wait for other services of this host. */
  removeReplica(name: string, urgency: Urgency = 'urgent'): void {
    this.#replicas.delete(name)
    this.#updateWanted('configuration')
    for (const service of this.#named(name)) service.markSurplus(urgency)
    this.#schedule()
  }

  /** Limits a service's patient stops to `stop.drain` and `stop.timeout`. */
  hurry(service: string): void {
    for (const replica of this.#services.values())
      if (replicaNumber(service, replica.spec.name) !== undefined) replica.hurry()
  }

  /** Hurries the oldest surplus replicas, until this host has at most `max` replicas that may stay long. */
  hurryAbove(service: string, max: number): void {
    const isOwn = (name: string) => replicaNumber(service, name) !== undefined
    const room = Math.max(0, max - [...this.#replicas].filter(isOwn).length)
    const lingering = [...this.#services.values()]
      .filter(
        ({ spec, isSurplus, status }) =>
          isOwn(spec.name) && isSurplus && status.patience?.aborted === false,
      )
      .sort((a, b) => b.status.since - a.status.since)
    for (const replica of lingering.slice(room)) replica.hurry()
  }

  /**
   * If the configuration gains or loses a service with `scale`, removed services keep running until this
   * call. Their successors may start on other hosts, which the supervisor does not see.
   */
  allowRemoving(): void {
    if (this.#keepsRemoved) this.#schedule()
    this.#keepsRemoved = false
  }

  /** Gets a service's image, unless the engine has it. @throws EngineError, EngineUnreachableError */
  async pullImageOf({ image }: ServiceSpec, isAlwaysPulled = false): Promise<void> {
    if (image !== undefined) await pullImage(this.#engine, image, isAlwaysPulled, this.#ended.signal)
  }

  /** @throws StateDirError if the name of a service makes a path too long */
  assertPathsValid(services: readonly ServiceSpec[]): void {
    for (const { name, release, scale } of services) {
      this.#pathsOf(release === undefined ? name : `${name}${RELEASE_SUFFIX}`)
      if (scale !== undefined) this.#pathsOf(`${replicaName(name, HOST_REPLICAS_MAX)}.2`)
    }
  }

  /** Returns the services that `setServices` would change. */
  preview(owner: Owner, next: readonly ServiceSpec[]): { name: string; change: 'new' | Difference }[] {
    const current = this.wanted(owner)
    const added = next.filter(({ name }) => !current.some(spec => spec.name === name))
    const changed = current.flatMap(spec => {
      const wanted = next.find(({ name }) => name === spec.name)
      const change = differenceFrom(wanted, { spec, mustRestart: false })
      return change === undefined ? [] : [{ name: spec.name, change }]
    })
    return [...added.map(({ name }) => ({ name, change: 'new' as const })), ...changed]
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
   * already waits for its turn to stop, it no longer waits.
   */
  restart(name: string): void {
    for (const service of this.#named(name)) service.restart()
  }

  /**
   * Replaces a ready instance that is not well, in the same steps as `restart`. The successor is what a
   * crash would start. A hung or failing instance waits for no turn, but its replica has a backoff.
   * Replicas near their `mem_limit` take turns, and have no backoff, because a leak does not wait.
   * @returns false if nothing is done now. The caller may ask again
   */
  replace(instanceId: string, cause: ReplaceCause): boolean {
    const service = this.#withInstance(instanceId)
    if (service === undefined || !this.#canReplace(service)) return false
    const { name, pid } = service.status
    const isAllowed = isBroken(cause)
      ? this.#replaceBackoff.take(name, this.#deps.clock.nowMs())
      : !this.#isReplacingReplicaOf(service.spec)
    if (!isAllowed) return false
    const reason = { code: 'being-replaced', cause }
    this.#deps.log.warn({ service: name, pid, reason }, 'a service is not well')
    service.replace(cause)
    return true
  }

  /** True if the instance answers its page `ready.http`, or else `/`, now, with any status. An open port is no answer. */
  async answersReadyProbe(instanceId: string): Promise<boolean> {
    const target = this.#withInstance(instanceId)?.readinessTarget
    if (target === undefined) return false
    const options = { timeoutMs: ANSWER_MS, clock: this.#deps.clock, signal: this.#ended.signal }
    return (await probe({ path: '/', ...target, kind: 'http' }, options)).code !== undefined
  }

  /**
   * Lets an instance keep running with its old settings, until a restart or the next change.
   * Call it directly after `setServices`, without a wait.
   */
  deferChange(name: string): void {
    for (const service of this.#named(name))
      service.deferredSpec = this.#wanted.get(service.owner)?.find(spec => spec.name === name)
  }

  /** Takes a sample of an instance's memory, and replaces the instance if it is near its `mem_limit`. */
  reportMemory(instanceId: string, bytes: number): void {
    const service = this.#withInstance(instanceId)
    const limitBytes = service?.spec.mem_limit
    if (limitBytes !== undefined && service?.addMemorySample({ bytes, limitBytes }) === true)
      this.replace(instanceId, { code: 'memory-limit', bytes, limitBytes, lastedMs: service.lastedMs })
  }

  /**
   * Starts the command `release` of a service. Its output goes into the service's log.
   * @returns undefined if that command still runs, or if the supervisor is ending
   * @throws StateDirError
   */
  runRelease(spec: ServiceSpec): ReleaseRun | undefined {
    const isEnding = this.#closing !== undefined || this.#stoppedOwners.has('configuration')
    return isEnding || this.#releases.has(spec.name) ? undefined : this.#addRelease(spec, 'start')
  }

  /**
   * If new services have failed, returns them and the outdated services that wait for them.
   */
  blockedChange():
    | { readonly outdated: readonly string[]; readonly failed: readonly ServiceStatus[] }
    | undefined {
    const waiting = this.#steps('configuration').filter(step => step.kind === 'wait-for-ready')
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
   * `setServices`. A second call without `drain` ends a running drain, and can shorten the
   * timeout.
   */
  async stopServices(options: StopOptions = {}): Promise<void> {
    const { owner, drainer, turnMs = 0, keepAdopted = false, timeoutMs } = options
    const owners = owner === undefined ? [...this.#wanted.keys()] : [owner]
    for (const stopped of owners) this.#stoppedOwners.add(stopped)
    const owned = [...this.#services.values()].filter(service => owners.includes(service.owner))
    for (const service of owned) service.hurry()
    await Promise.allSettled(owned.map(({ adopting }) => adopting))
    const stopping = owned.filter(({ status }) => !(keepAdopted && status.adopted))
    const releases =
      owners.includes('configuration') && !keepAdopted ? [...this.#releases.values()] : []
    for (const run of releases) run.stop(undefined, timeoutMs)
    await Promise.all(
      stopping.map(async service => {
        if (drainer !== undefined) await service.waitForTurn(drainer, AbortSignal.timeout(turnMs))
        service.stop(drainer, timeoutMs)
      }),
    )
    await this.waitUntil(
      () =>
        stopping.every(({ state }) => state !== 'stopping') && releases.every(run => !run.isRunning),
    )
  }

  /** Stops services like `stopServices`. Then deletes their files, and ends the supervisor. */
  stop(options: StopOptions = {}): Promise<void> {
    const stopped = this.stopServices(options)
    this.#closing ??= stopped.then(() => this.#close({ remove: true }))
    return this.#closing
  }

  /** Ends the supervisor. The services keep running for the next agent. */
  detach(): Promise<void> {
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
    return [...this.#services.values()].find(({ status }) => status.instance?.id === id)
  }

  #canReplace({ owner, state, spec, status, replaceCause }: Service): boolean {
    const isLeaving =
      status.difference === 'gone' || status.isSurplus === true || isBroken(replaceCause)
    const isEnding = this.#closing !== undefined || this.#stoppedOwners.has(owner)
    return state === 'ready' && spec.restart.when !== 'never' && !isLeaving && !isEnding
  }

  /** True from the moment that a replica of this service is replaced, until its successor is ready. */
  #isReplacingReplicaOf({ name, replicaOf = name }: ServiceSpec): boolean {
    return [...this.#services.values()]
      .filter(({ spec }) => (spec.replicaOf ?? spec.name) === replicaOf)
      .some(({ spec, state, replaceCause, replaced, hasNewConfig, isSurplus, status }) => {
        if (isSurplus) return false
        if (state === 'stopping' || state === 'stopped') return !startsFirst(spec) || !status.difference
        if (state === 'ready') return replaceCause !== undefined
        return replaced !== undefined || hasNewConfig
      })
  }

  /** Takes what runs under a replica's name as a replica, so that a change to `scale` restarts nothing. */
  #findReplicas(configured: readonly ServiceSpec[], recorded: readonly string[]): void {
    const templatesIn = (specs: readonly ServiceSpec[]) =>
      specs
        .filter(({ scale }) => scale !== undefined)
        .map(({ name }) => name)
        .sort()
    const templates = templatesIn(configured)
    if (templates.join() !== templatesIn(this.wanted('configuration')).join()) this.#keepsRemoved = true
    const isReplica = (name: string) =>
      templates.some(service => replicaNumber(service, name) !== undefined)
    const running = [...this.#services.values()]
      .filter(({ owner, isSurplus }) => owner === 'configuration' && !isSurplus)
      .map(({ spec }) => spec.name)
    const names = [...this.#replicas, ...running, ...recorded].filter(isReplica)
    this.#replicas.clear()
    for (const name of names) this.#replicas.add(name)
    for (const name of recorded.filter(isReplica)) this.#recordedReplicas.add(name)
  }

  #updateWanted(owner: Owner): ServiceSpec[] {
    const replicasOf = (template: ServiceSpec) =>
      [...this.#replicas]
        .filter(name => replicaNumber(template.name, name) !== undefined)
        .map(name => replicaSpec(template, name))
    const wanted = this.wanted(owner).flatMap(spec =>
      spec.scale === undefined ? spec : replicasOf(spec),
    )
    this.#wanted.set(owner, wanted)
    return wanted
  }

  /** A damaged record names no owner. It belongs to the owner that wants a service of its name. */
  #recordedKeysOf(owner: Owner, wanted: readonly ServiceSpec[]): string[] {
    const isWanted = (key: string) =>
      wanted.some(({ name, scale }) =>
        scale === undefined
          ? name === serviceOf(key)
          : replicaNumber(name, serviceOf(key)) !== undefined,
      )
    return [...recordedOwners(this.#config.stateDir)]
      .filter(([key, recorded]) => (recorded === undefined ? isWanted(key) : recorded === owner))
      .map(([key]) => key)
  }

  /** @param specs by the keys of the new services */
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

  /** An engine that hangs must not hold up the processes. */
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
      if (this.#recordedReplicas.delete(spec.name) && hasEnded) this.removeReplica(spec.name)
    }
    for (const service of added) service.isBusy = false
    this.#reconcile()
  }

  /** An earlier agent may have recorded two instances of a service, of which at least one has ended. */
  async #removeDuplicates(added: readonly Service[]): Promise<void> {
    for (const service of added) {
      const others = this.#named(service.spec.name).filter(other => other !== service)
      if (service.state !== 'stopped' || !others.some(other => added.includes(other))) continue
      await service.release({ remove: true })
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
        const isWanted = this.#wanted.get(owner)?.some(wanted => wanted.name === name) === true
        return this.#runtimeFor(key, spec, isWanted, deps, events)
      },
      endFile: new EndFile(this.#pathsOf(key).end, log),
      wantedSpec: () => this.#wanted.get(owner)?.find(wanted => wanted.name === name),
      onOutput: line => this.#output.notify({ name, owner, line }),
      onChange: status => {
        this.#changes.notify(status)
        this.#schedule()
      },
    })
  }

  #addRelease(service: ServiceSpec, how: 'start' | 'adopt'): ReleaseRun {
    const spec = releaseSpecOf(service)
    const deps = {
      ...this.#deps,
      log: this.#deps.log.child({ service: spec.name }),
      owner: 'configuration',
    }
    const run = new ReleaseRun(spec, how, {
      ...deps,
      createRuntime: events => this.#runtimeFor(spec.name, spec, how === 'start', deps, events),
    })
    this.#releases.set(service.name, run)
    void run.ended.then(() => {
      this.#releases.delete(service.name)
      this.#schedule()
    })
    return run
  }

  /** @param isWanted false if `spec` may say nothing about what runs */
  #runtimeFor(
    key: string,
    spec: ServiceSpec,
    isWanted: boolean,
    deps: RuntimeDeps,
    events: RuntimeEvents,
  ): Runtime {
    const paths = this.#pathsOf(key)
    // What runs may have been started with another configuration.
    const isContainer =
      isContainerRunning(paths.record) ??
      (spec.image !== undefined || (!isWanted && existsSync(paths.engineTime)))
    return isContainer
      ? new ContainerRuntime(key, spec, paths, this.#engine, deps, events)
      : new ProcessRuntime(spec, paths, deps, events)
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
    for (const owner of this.#wanted.keys()) {
      for (const step of this.#steps(owner)) this.#perform(step)
    }
    this.#logBlockedChange()
    for (const check of this.#waiters) check()
  }

  #steps(owner: Owner): Step[] {
    if (this.#closing !== undefined || this.#stoppedOwners.has(owner)) return []
    const owned = [...this.#services.values()].filter(
      service => service.owner === owner && !service.isBusy,
    )
    const canStopSafely = owner !== 'configuration' || this.#drainer !== undefined
    return nextSteps(
      this.#wanted.get(owner) ?? [],
      owned,
      canStopSafely,
      owner === 'configuration' && this.#keepsRemoved,
    )
  }

  #perform(step: Step): void {
    const service = this.#services.get(step.key)
    if (service === undefined) return
    // A name has two instances at most. So the older one must go if its successor is outdated, too.
    if ((step.kind === 'start-beside' || step.kind === 'stop') && !service.isSurplus)
      for (const other of this.#named(service.spec.name)) if (other !== service) other.hurry()
    if (step.kind === 'start') service.start()
    else if (step.kind === 'remove') void this.#remove(service)
    else if (step.kind === 'wait-for-port')
      service.reportWait({ code: 'port-taken', port: step.port, holder: step.holder })
    else if (step.kind === 'start-beside') void this.#addWanted(service)
    else if (step.kind === 'stop') void this.#stopInTurn(service)
  }

  async #stopInTurn(service: Service): Promise<void> {
    if (service.isWaitingForTurn || service.isBusy || this.#withoutImage.has(service)) return
    service.isBusy = true // a second call would end the wait for the turn
    const hasImage = await this.#hasImageForSuccessor(service)
    service.isBusy = false
    this.#schedule()
    if (!hasImage) return
    const drainer = service.wasReady ? this.#drainer : undefined
    const limit = service.replaceCause && AbortSignal.timeout(LEAK_TURN_MS)
    if (drainer !== undefined) await service.waitForTurn(drainer, limit)
    // While the service waited, the configuration or the agent's own state may have changed.
    const { difference, pid, name } = service.status
    if (difference === undefined || this.#stoppedOwners.has(service.owner)) return
    if (service.state === 'stopping' || this.#closing !== undefined) return
    this.#deps.log.info(
      { service: name, pid },
      STOP_REASONS[service.isSurplus ? 'surplus' : difference],
    )
    if (this.#mayDrainLong(service)) service.allowLongDrain()
    service.stop(drainer)
  }

  /** True if only its memory is the reason to stop an instance, and its successor runs beside it. */
  #mayDrainLong(service: Service): boolean {
    const { owner, spec, replaceCause } = service
    const next = this.#wanted.get(owner)?.find(({ name }) => name === spec.name)
    if (next === undefined || isBroken(replaceCause) || hasNewConfigAfter(service, next)) return false
    return this.#named(spec.name).some(other => other !== service && other.state === 'ready')
  }

  /** Pulls the image of the next instance while the old one still runs. @returns false after an error */
  async #hasImageForSuccessor(service: Service): Promise<boolean> {
    const next = this.#wanted.get(service.owner)?.find(({ name }) => name === service.spec.name)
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
    await service.release({ remove: true })
    this.#services.delete(service.key)
    if (this.#closing !== undefined || this.#stoppedOwners.has(service.owner)) return
    await this.#addWanted(service)
    if (service.isSurplus) this.#changes.notify(service.status) // its name and its port are free now
    this.#schedule()
  }

  /** Adds the successor of an outdated service, if a service with its name is still wanted. */
  async #addWanted(outdated: Service): Promise<void> {
    const { owner, spec } = outdated
    const { name } = spec
    const wanted = this.#wanted.get(owner)?.find(candidate => candidate.name === name)
    const hasSuccessor = this.#named(name).some(service => service !== outdated)
    if (wanted === undefined || hasSuccessor) return
    const key = this.#services.has(name) ? `${name}.2` : name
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

  #scheduleCleanup(): void {
    this.#cleanup = this.#deps.clock.after(CLEANUP_MS, () => {
      this.#scheduleCleanup()
      try {
        const specs = [...this.#services.values()].map(({ spec }) => spec)
        const names = new Set(specs.flatMap(({ name, stdoutLog }) => [name, stdoutLog?.name]))
        const { clock, keptLines } = this.#deps
        deleteOldLogs(this.#config.stateDir, name => names.has(name), clock.wallMs(), keptLines)
      } catch (failure) {
        this.#deps.log.warn({ reason: messageOf(failure) }, 'cannot delete the logs of former services')
      }
    })
  }

  #pathsOf(name: string): ServicePaths {
    return pathsOf(name, this.#config.stateDir, this.#config.runDir)
  }

  async #close(options: { readonly remove: boolean }): Promise<void> {
    this.#ended.abort()
    await Promise.all([...this.#services.values()].map(service => service.release(options)))
    await Promise.all([...this.#releases.values()].map(run => run.detach()))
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

/** False if an instance is replaced only because it is not well. Then no newer image is pulled. */
function hasNewConfigAfter({ spec, mustRestart, replaceCause }: Service, next: ServiceSpec): boolean {
  return replaceCause === undefined || differenceFrom(next, { spec, mustRestart }) !== undefined
}

function makeDirectories(config: SupervisorConfig): void {
  for (const path of [config.stateDir, config.runDir]) {
    try {
      mkdirSync(path, { recursive: true, mode: 0o700 })
      accessSync(path, constants.R_OK | constants.W_OK | constants.X_OK)
    } catch (cause) {
      const advice =
        'No service was started. Give this user access to the directory, or choose another one'
      throw new StateDirError(`cannot write to ${path}: ${messageOf(cause)}. ${advice}`, { cause })
    }
  }
}
