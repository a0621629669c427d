import { readFileSync, rmSync } from 'node:fs'
import { constants } from 'node:os'
import { dirname } from 'node:path'
import {
  type Deps,
  identifyProcess,
  isAlive,
  messageOf,
  describePortHolder,
  type ProcessIdentity,
  quoteLine,
  signalProcess,
  sleep,
} from '../../../../base/tools/index.ts'
import {
  analyzeHealthCheckFailure,
  type DockerClient,
  DockerError,
  inspectContainer,
  type InspectedContainer,
  isDockerNotFound,
  pullImage,
  runHealthCheck,
} from '../../../../base/docker/index.ts'
import {
  hashCredentials,
  parseMount,
  readImageId,
  type VolumeGuard,
  type VolumeUser,
} from '../../../volumes/index.ts'
import { LaunchError } from '../../errors.ts'
import type { ServiceReason } from '../../reason.ts'
import type {
  FoundInstance,
  Instance,
  RecordedState,
  ReleaseOptions,
  Runtime,
  RuntimeDeps,
  RuntimeEvents,
} from '../../runtime.ts'
import { computeSpecHash, type ServiceSpec } from '../../spec.ts'
import type { ServicePaths } from '../process/launch.ts'
import { LogTail } from '../../../logs/index.ts'
import {
  findOutdatedSpec,
  type ProcessRecord,
  RecordFile,
  createProcessRecord,
} from '../process/record.ts'
import { ContainerLog } from './container-log.ts'
import { toDockerHealthTest } from './create-options.ts'
import { readProcessCgroups, watchCgroup } from './cgroup.ts'
import { findContainerIp, parseRecordLabel } from './containers.ts'
import { ensureNetwork } from './networks.ts'
import { toDeclaredPaths, ReplicaContainers } from './replica-containers.ts'
import { findDataInVolumes, classifyLayerFiles } from './container-data.ts'

/**
 * The placeholder for a process that has not started yet, or that the agent cannot see. Its pid is 2,
 * the lowest that `parseRecord` accepts.
 */
const NO_PROCESS: ProcessIdentity = { pid: 2, startTime: '', bootId: '' }

/** The delay before retrying after an error from Docker. */
const RETRY_MS = 500
/**
 * How long to wait after a container's output ends, because Docker needs a few milliseconds to record
 * the exit status.
 */
const EXIT_STATUS_DELAY_MS = 20
/** The timeout of a kill request. Docker only responds once the container has exited. */
const KILL_MS_MAX = 10_000
const HEALTH_PAUSE_MS = 1_000
/** Docker's default for `healthcheck.timeout`. */
const HEALTH_MS_MAX = 30_000

interface ContainerHost {
  readonly docker: DockerClient
  readonly guard: VolumeGuard
  readonly volumeUserOf: (spec: ServiceSpec) => VolumeUser
}

/**
 * Runs one service as a container. After a restart, the agent finds the container through its process
 * record, or failing that, through its labels. Docker never restarts the container by itself.
 */
export class ContainerRuntime implements Runtime {
  readonly #spec: ServiceSpec
  readonly #containers: ReplicaContainers
  readonly #guard: VolumeGuard
  readonly #volumeUserOf: (spec: ServiceSpec) => VolumeUser
  readonly #paths: ServicePaths
  readonly #docker: DockerClient
  readonly #deps: Deps
  readonly #events: RuntimeEvents
  readonly #recordFile: RecordFile
  readonly #output: ContainerLog
  readonly #tail: LogTail
  readonly #released = new AbortController()
  #record: ProcessRecord | undefined
  #id: string | undefined
  /** The stopped container whose files the next start reuses. */
  #previousContainer: InspectedContainer | undefined
  /**
   * True if a stopped container was started again and hasn't become ready since. If this is still true
   * at the next start, a new container is created, because the old one may be unusable, for example due
   * to a stale pid file or a deleted network.
   */
  #hasRestartFailed = false
  /** Resolves when the containers of earlier runs have been removed. */
  #cleaning: Promise<void> = Promise.resolve()
  #health: { readonly problem: string | undefined; readonly untilMs: number } | undefined

  constructor(
    key: string,
    spec: ServiceSpec,
    paths: ServicePaths,
    { docker: engine, guard, volumeUserOf }: ContainerHost,
    deps: RuntimeDeps,
    events: RuntimeEvents,
  ) {
    this.#containers = new ReplicaContainers(engine, dirname(paths.record), key, deps)
    this.#guard = guard
    this.#volumeUserOf = volumeUserOf
    this.#spec = spec
    this.#paths = paths
    this.#docker = engine
    this.#deps = deps
    this.#events = events
    this.#recordFile = new RecordFile(paths.record, deps)
    this.#output = new ContainerLog(engine, paths.log, paths.dockerTime, deps)
    this.#tail = new LogTail(paths.log, spec.log_max_bytes, deps, line => events.output(line))
  }

  async adoptRunningInstance(): Promise<FoundInstance | undefined> {
    const record = await this.#findRunningContainerRecord()
    const id = record?.containerId
    if (record === undefined || id === undefined) return undefined
    this.#deps.log.info({ container: id.slice(0, 12) }, 'adopted a running container')
    const { ready: wasReady, mustRestart = false, port, published } = record
    const outdatedSpec = findOutdatedSpec(this.#spec, record)
    return { instance: this.#watch(id, record), wasReady, mustRestart, port, published, outdatedSpec }
  }

  async prepare(spec: ServiceSpec, hasNewConfig: boolean, signal: AbortSignal) {
    await this.#cleaning
    const containers = this.#containers
    let all = await containers.list(spec)
    // A container is still running if someone else started it, or if Docker was unavailable when it
    // should have been stopped.
    for (const { Id } of all.filter(each => each.State.Running && containers.isOwn(each))) {
      await this.#docker.execute('POST', `/containers/${Id}/stop`)
      all = await containers.list(spec)
    }
    let former = containers.findReusableContainer(spec, all)
    // Don't pull just to restart a container after a crash or a reboot, so that a failing registry
    // can't keep the service down.
    if (former === undefined || hasNewConfig || this.#hasRestartFailed) {
      const image = await this.#pull(spec, hasNewConfig, signal)
      if (hasNewConfig && former?.Image !== image) former = undefined
    }
    this.#previousContainer = former
    // The firewall has to know the networks before the container starts.
    for (const network of spec.networks ?? []) await ensureNetwork(this.#docker, network)
    const { port = spec.port, published } = (former && parseRecordLabel(former)) ?? {}
    const ports = [port ?? [], (published ?? []).map(({ outside }) => outside)].flat()
    const areFree = () =>
      ports.every(each => describePortHolder({ ip: spec.ip, port: each }) === undefined)
    return former && !this.#hasRestartFailed && areFree() ? { port, published } : undefined
  }

  async start(requestedSpec: ServiceSpec, signal: AbortSignal): Promise<Instance> {
    this.#tail.readRemainingLines()
    const record = createProcessRecord(requestedSpec, NO_PROCESS)
    try {
      const taggedImageId = await readImageId(this.#docker, requestedSpec.image ?? '')
      const id = await this.#chooseImage(requestedSpec, this.#previousContainer?.Image ?? taggedImageId)
      if (this.#previousContainer?.Image !== id) this.#previousContainer = undefined
      // If the image's tag no longer points to the chosen image, for example because a newer one was
      // pulled, refer to the chosen image by its ID.
      const spec = id === taggedImageId ? requestedSpec : { ...requestedSpec, image: id }
      const instance = await this.#guard.startServiceIfSafe(this.#volumeUserOf(requestedSpec), () =>
        this.#docker.starts.run(() => this.#start(spec, record, signal)),
      )
      void this.#recordVolumeUse(requestedSpec, instance.containerId)
      return instance
    } catch (cause) {
      throw new LaunchError(messageOf(cause), { cause })
    }
  }

  async #start(spec: ServiceSpec, record: ProcessRecord, signal: AbortSignal): Promise<Instance> {
    signal.throwIfAborted()
    const former = this.#previousContainer
    try {
      const id = await this.#containers.reuseOrCreateContainer(
        spec,
        record,
        former,
        this.#hasRestartFailed,
      )
      this.#hasRestartFailed = id === former?.Id
      this.#output.resetTimestamp(id === former?.Id)
      await this.#docker.execute('POST', `/containers/${id}/start`)
      const instance = this.#watch(id, withContainer(record, await inspectContainer(this.#docker, id)))
      this.#cleaning = this.#containers.removeStoppedContainers(spec, id, former?.Id)
      return instance
    } catch (failure) {
      await this.#containers.removeStoppedContainers(spec)
      throw failure
    }
  }

  async mustStopFirst(next: ServiceSpec, hasNewConfig: boolean): Promise<boolean> {
    if (this.#id === undefined) return false
    const container = await inspectContainer(this.#docker, this.#id)
    const named = toDeclaredPaths(next)
    if ((await findDataInVolumes(container, named)).length > 0) return true
    return (
      parseRecordLabel(container)?.specHash === computeSpecHash(next) &&
      (await classifyLayerFiles(this.#docker, container, named)).data.length > 0 &&
      (!hasNewConfig || (await this.#pull(next, true, this.#released.signal)) === container.Image)
    )
  }

  async findReadinessProblem(): Promise<string | undefined> {
    const { clock } = this.#deps
    const { healthcheck } = this.#spec
    if (this.#id === undefined || healthcheck === undefined) return 'the container is not running'
    if (this.#record?.ready === true) return undefined // The previous agent already saw the check pass.
    if (this.#health !== undefined && clock.nowMs() < this.#health.untilMs) return this.#health.problem
    const { test, timeout = HEALTH_MS_MAX } = healthcheck
    const problem = await this.#runHealthTest(this.#id, toDockerHealthTest(test), timeout).catch(
      messageOf,
    )
    this.#health = { problem, untilMs: clock.nowMs() + HEALTH_PAUSE_MS }
    return problem
  }

  signal(signal: NodeJS.Signals, to: 'main' | 'all'): boolean {
    if (this.#id === undefined) return false
    void this.#kill(this.#id, to === 'all' ? 'SIGKILL' : signal)
    return true
  }

  /** Does nothing, because containers don't support the `finish` command. */
  runFinishCommand(): Promise<undefined> {
    return Promise.resolve(undefined)
  }

  saveRecord({ wasReady, mustRestart }: RecordedState): void {
    if (wasReady) {
      const { mounts, volumes } = this.#volumeUserOf(this.#spec)
      for (const { volume } of mounts) volumes?.markServed(volume)
    }
    if (this.#record === undefined) return
    this.#recordFile.save({ ...this.#record, ready: wasReady, mustRestart })
    if (wasReady) this.#hasRestartFailed = false
    if (wasReady && this.#record.specHash === computeSpecHash(this.#spec))
      void this.#recordVolumeUse(this.#spec, this.#record.containerId)
  }

  async release({ remove, startsAgain }: ReleaseOptions): Promise<void> {
    this.#released.abort()
    await this.#recordFile.close()
    this.#tail.close()
    if (remove && !startsAgain) await this.#containers.removeStoppedContainers(this.#spec)
    if (remove)
      for (const path of [this.#paths.record, this.#paths.dockerTime]) rmSync(path, { force: true })
  }

  /** Pulls the service's image if necessary, and returns the ID of the image to run. */
  async #pull(spec: ServiceSpec, hasNewConfig: boolean, signal: AbortSignal): Promise<string> {
    await pullImage(
      this.#docker,
      spec.image ?? '',
      hasNewConfig && spec.pull_policy === 'always',
      signal,
    )
    return await this.#chooseImage(spec, await readImageId(this.#docker, spec.image ?? ''))
  }

  async #chooseImage(spec: ServiceSpec, id: string | undefined): Promise<string> {
    const { image: name = '', isDatabase } = spec
    if (id === undefined) throw new Error(`Docker doesn't have the image ${name}`)
    return isDatabase ? await this.#guard.chooseImage(this.#volumeUserOf(spec), { name, id }) : id
  }

  /**
   * Records that a container is using the application's volumes, and for a database, which image it
   * runs. Never rejects, because a full disk must not stop a database.
   */
  async #recordVolumeUse(spec: ServiceSpec, containerId = ''): Promise<void> {
    if (spec.application === undefined || !spec.mounts?.length) return
    try {
      const { Image: id } = await inspectContainer(this.#docker, containerId)
      const image = spec.isDatabase ? { name: spec.image ?? '', id } : undefined
      await this.#guard.recordRunningService(
        this.#volumeUserOf(spec),
        image,
        hashCredentials(spec, readSecrets(spec)),
      )
    } catch (failure) {
      this.#deps.log.warn({ reason: messageOf(failure) }, 'cannot record which image uses a volume')
    }
  }

  /**
   * Returns the record of this service's running container, if there is one. Docker is only queried if
   * the saved process can't be confirmed to be alive, because Docker can hang for a long time.
   */
  async #findRunningContainerRecord(): Promise<ProcessRecord | undefined> {
    const saved = this.#recordFile.read()
    if (saved?.containerId !== undefined && isAlive(saved)) return saved
    try {
      const found = (await this.#containers.list(this.#spec)).filter(each =>
        this.#containers.isOwn(each),
      )
      // A scheduled run may have exited while no agent was running. Docker still has its output and
      // exit status.
      const runId = this.#spec.isRun && saved?.containerId
      const running = found.find(({ Id, State }) => State.Running || Id === runId)
      if (running === undefined) return undefined
      const isSaved = saved?.pid === running.State.Pid
      const record = isSaved ? saved : parseRecordLabel(running)
      return withContainer(record ?? createProcessRecord(this.#spec, NO_PROCESS), running)
    } catch (failure) {
      this.#deps.log.warn({ reason: messageOf(failure) }, "cannot list a service's containers")
      // An empty `startTime` means that the agent can't see the container's process, for example
      // because the agent itself runs in a container. Only Docker could tell whether that process is
      // still running, and the request to Docker has just failed, so assume that it is.
      return saved?.startTime === '' ? saved : undefined
    }
  }

  #watch(id: string, record: ProcessRecord): Instance {
    const { pid, containerIp } = record
    this.#record = record
    this.#id = id
    void this.#reportExit(id, record)
    return {
      id: `${id}-${pid}`,
      pid,
      isContainer: true,
      containerId: id,
      ...(containerIp !== undefined && { containerIp }),
    }
  }

  async #reportExit(id: string, mainProcess: ProcessRecord): Promise<void> {
    const stopWatching = watchCgroup(mainProcess.pid, () => this.#events.ending())
    const reason = await this.#waitForExit(id, mainProcess)
    stopWatching()
    // `#signalDirectly` may already have reported the exit.
    if (reason !== undefined && this.#record === mainProcess) this.#onExit(reason)
  }

  #onExit(reason: ServiceReason): void {
    this.#id = undefined
    this.#record = undefined
    this.#health = undefined
    this.#recordFile.save(undefined)
    this.#tail.readRemainingLines()
    this.#events.ended(reason)
  }

  /**
   * Copies the container's output until the container exits, and returns the reason for the exit. A
   * restart by someone else also counts as an exit, because the container's IP address can change.
   * @returns undefined if `release` is called first
   */
  async #waitForExit(id: string, mainProcess: ProcessIdentity): Promise<ServiceReason | undefined> {
    const { signal } = this.#released
    const hasExited = () => mainProcess.startTime !== '' && !isAlive(mainProcess)
    let isOutputComplete = false // Once true, any further output would belong to a later process.
    for (let pauseMs = EXIT_STATUS_DELAY_MS; !signal.aborted; pauseMs = RETRY_MS) {
      try {
        // Ignore errors, because Docker can still report the exit even if it can't read the log.
        isOutputComplete ||= await this.#output.follow(id, signal).then(hasExited, () => false)
        if (signal.aborted) break
        const { State } = await inspectContainer(this.#docker, id)
        if (!State.Running) return toExitReason(State)
        if (State.Pid !== mainProcess.pid) return { code: 'exited', status: undefined }
      } catch (failure) {
        if (isDockerNotFound(failure)) return { code: 'exited', status: undefined } // Someone removed the container.
      }
      // Docker is restarting, or hasn't registered the exit yet.
      await sleep(this.#deps.clock, pauseMs, signal).catch(() => undefined)
    }
    return undefined
  }

  /**
   * Sends a signal to the container through Docker. If Docker keeps failing for `KILL_MS_MAX`, signals
   * the container's main process directly.
   */
  async #kill(id: string, signal: NodeJS.Signals): Promise<void> {
    const { clock, log } = this.#deps
    const untilMs = clock.nowMs() + KILL_MS_MAX
    const record = this.#record
    while (this.#record === record && !this.#released.signal.aborted) {
      try {
        const options = { query: { signal }, timeoutMs: KILL_MS_MAX }
        return await this.#docker.execute('POST', `/containers/${id}/kill`, options)
      } catch (failure) {
        // The container is no longer running.
        if (failure instanceof DockerError && failure.status < 500) return
        if (this.#record !== record) return
        if (clock.nowMs() >= untilMs) return this.#signalDirectly(id, signal)
        log.warn({ signal, reason: messageOf(failure) }, 'cannot signal a container; trying again')
        await sleep(clock, RETRY_MS)
      }
    }
  }

  /**
   * Signals the container's main process without going through Docker. After SIGKILL, this also reports
   * the exit, because Docker can't and the agent would otherwise never finish stopping.
   */
  #signalDirectly(id: string, signal: NodeJS.Signals): void {
    const fields = { container: id.slice(0, 12), signal }
    this.#deps.log.error(
      fields,
      "Docker is not responding; sending the signal directly to the container's main process",
    )
    try {
      if (this.#record !== undefined) signalProcess(this.#record, signal)
    } catch (failure) {
      // The container will be stopped the next time the service starts.
      this.#deps.log.error(
        { ...fields, reason: messageOf(failure) },
        'cannot stop a container; it is still running',
      )
    }
    if (signal === 'SIGKILL') this.#onExit({ code: 'killed', signal: 'SIGKILL' })
  }

  /**
   * Runs a health check in the container. Returns a description of the problem, or undefined if the
   * check passes.
   */
  async #runHealthTest(
    id: string,
    test: readonly string[],
    timeoutMs: number,
  ): Promise<string | undefined> {
    if (test[0] === 'NONE') return undefined
    const signal = AbortSignal.timeout(timeoutMs)
    try {
      const result = await runHealthCheck(this.#docker, id, test, signal)
      if (result.ExitCode === 0) return undefined
      const { cannotRun, lastLine } = analyzeHealthCheckFailure(result)
      return cannotRun
        ? `its health check cannot run: ${quoteLine(lastLine) ?? 'no output'}. Fix or remove the check`
        : `its health check exited with status ${result.ExitCode}`
    } catch (failure) {
      if (signal.aborted) return `its health check did not finish within ${timeoutMs / 1000} s`
      throw failure
    }
  }
}

/**
 * Reads the secret files that are mounted into an application's container. Returns their contents,
 * keyed by their path inside the container.
 */
function readSecrets({ volumes = [], applicationFolder }: ServiceSpec): Record<string, string> {
  const mounts = volumes
    .map(parseMount)
    .filter(({ volume }) => volume.startsWith(`${applicationFolder}/secrets/`))
  return Object.fromEntries(mounts.map(({ volume, target }) => [target, readFileSync(volume, 'utf8')]))
}

/** Returns a copy of `record` with the container's ID, main process and IP address added. */
function withContainer(record: ProcessRecord, container: InspectedContainer): ProcessRecord {
  const { Id, State } = container
  const baseRecord = { ...record, isContainer: true, containerId: Id }
  // If the agent itself runs in a container, this pid may belong to a different process, and the
  // container's IP address may be unreachable.
  const identity = readProcessCgroups(State.Pid).includes(Id) ? identifyProcess(State.Pid) : undefined
  if (identity === undefined)
    return { ...baseRecord, ...NO_PROCESS, pid: State.Pid, containerIp: undefined }
  return { ...baseRecord, ...identity, containerIp: findContainerIp(container) }
}

/**
 * Converts a container's final state to the reason for its exit. An exit status of 128 plus a signal
 * number means that the program was killed by that signal.
 */
function toExitReason({ ExitCode, OOMKilled }: InspectedContainer['State']): ServiceReason {
  if (OOMKilled) return { code: 'out-of-memory' }
  const signal = Object.entries(constants.signals).find(([, number]) => 128 + number === ExitCode)?.[0]
  return signal === undefined ? { code: 'exited', status: ExitCode } : { code: 'killed', signal }
}
