import { rmSync } from 'node:fs'
import { constants } from 'node:os'
import {
  type Deps,
  identify,
  isAlive,
  messageOf,
  type ProcessIdentity,
  quoteLine,
  signalProcess,
  sleep,
} from '../../../../base/tools/index.ts'
import {
  checkFailureOf,
  Created,
  type DockerClient,
  EngineError,
  InspectedContainer,
  pullImage,
  runHealthCheck,
} from '../../../../base/docker/index.ts'
import { LaunchError } from '../../errors.ts'
import type { ServiceReason } from '../../reason.ts'
import type {
  FoundInstance,
  Instance,
  RecordedState,
  Runtime,
  RuntimeDeps,
  RuntimeEvents,
} from '../../runtime.ts'
import type { ServiceSpec } from '../../spec.ts'
import type { ServicePaths } from '../process/launch.ts'
import { LogTail } from '../../../logs/index.ts'
import {
  outdatedSpecOf,
  parseRecord,
  type ProcessRecord,
  RecordFile,
  recordOf,
} from '../process/record.ts'
import { ContainerLog } from './container-log.ts'
import { aliasesOf, createOptions, healthTestOf } from './create-options.ts'
import { cgroupOf, watchCgroup } from './cgroup.ts'
import { cgroupParentOf } from './cgroup-parent.ts'
import { makeNetwork } from './networks.ts'

/** The labels that name the agent and the service of a container. */
const AGENT_LABEL = 'muster.agent'
const SERVICE_LABEL = 'muster.service'
/**
 * The label that holds a copy of the `ProcessRecord`. The next agent reads it if this agent is killed
 * before it has saved the record file.
 */
const RECORD_LABEL = 'muster.record'
/**
 * The placeholder for a process that has not started yet, or that the agent cannot see. Its pid is 2,
 * the lowest that `parseRecord` accepts.
 */
const NO_PROCESS: ProcessIdentity = { pid: 2, startTime: '', bootId: '' }

/** After an error of the engine, the next try follows after this time. */
const RETRY_MS = 500
/**
 * The wait after a container's output has ended. The engine needs some milliseconds until it has the
 * exit status.
 */
const END_MS = 20
/** The timeout of a kill. The engine answers when the container has ended. */
const KILL_MS_MAX = 10_000
const HEALTH_PAUSE_MS = 1_000
/** The engine's default for `healthcheck.timeout`. */
const HEALTH_MS_MAX = 30_000

/**
 * Runs one service as a container. The next agent finds the container by its record, or else by its
 * labels. The engine never restarts it by itself.
 */
export class ContainerRuntime implements Runtime {
  readonly #spec: ServiceSpec
  /** The service's name, or `NAME.b` for a second instance. */
  readonly #key: string
  readonly #paths: ServicePaths
  readonly #engine: DockerClient
  readonly #deps: Deps
  readonly #events: RuntimeEvents
  readonly #recordFile: RecordFile
  readonly #output: ContainerLog
  readonly #tail: LogTail
  readonly #released = new AbortController()
  #record: ProcessRecord | undefined
  #id: string | undefined
  /** Resolves when the containers of the last run have been removed. */
  #cleaning: Promise<void> = Promise.resolve()
  #health: { readonly problem: string | undefined; readonly untilMs: number } | undefined

  constructor(
    key: string,
    spec: ServiceSpec,
    paths: ServicePaths,
    engine: DockerClient,
    deps: RuntimeDeps,
    events: RuntimeEvents,
  ) {
    this.#key = key
    this.#spec = spec
    this.#paths = paths
    this.#engine = engine
    this.#deps = deps
    this.#events = events
    this.#recordFile = new RecordFile(paths.record, deps)
    this.#output = new ContainerLog(engine, paths.log, paths.engineTime, deps)
    this.#tail = new LogTail(paths.log, spec.log_max_bytes, deps, line => events.output(line))
  }

  async find(): Promise<FoundInstance | undefined> {
    const record = await this.#recordOfRunning()
    const id = record?.containerId
    if (record === undefined || id === undefined) return undefined
    this.#deps.log.info({ container: id.slice(0, 12) }, 'adopted a running container')
    const { ready: wasReady, mustRestart = false, port, published } = record
    const outdatedSpec = outdatedSpecOf(this.#spec, record)
    return { instance: this.#watch(id, record), wasReady, mustRestart, port, published, outdatedSpec }
  }

  async start(spec: ServiceSpec, signal: AbortSignal): Promise<Instance> {
    this.#tail.finish()
    try {
      await pullImage(this.#engine, spec.image ?? '', spec.pull_policy === 'always', signal)
      return await this.#engine.starts.run(() => this.#start(spec, signal))
    } catch (cause) {
      throw new LaunchError(messageOf(cause), { cause })
    }
  }

  async #start(spec: ServiceSpec, signal: AbortSignal): Promise<Instance> {
    signal.throwIfAborted()
    let id: string | undefined
    try {
      await this.#cleaning
      await this.#removeAll()
      for (const network of spec.networks ?? []) await makeNetwork(this.#engine, network)
      const record = recordOf(spec, NO_PROCESS)
      const labels = { ...this.#labels, [RECORD_LABEL]: JSON.stringify(record) }
      // Two instances of a service can run at the same time, so the name has a random end.
      const name = `${spec.name}-${Math.floor(this.#deps.random.float() * 16 ** 6).toString(16)}`
      const created = await this.#engine.ask('POST', '/containers/create', Created, {
        query: { name },
        body: createOptions(spec, labels, await cgroupParentOf(spec, this.#engine)),
      })
      id = created.Id
      for (const network of spec.networks?.slice(1) ?? [])
        await this.#engine.tell('POST', `/networks/${encodeURIComponent(network)}/connect`, {
          body: { Container: id, EndpointConfig: { Aliases: aliasesOf(spec) } },
        })
      this.#output.begin()
      await this.#engine.tell('POST', `/containers/${id}/start`)
      return this.#watch(id, withContainer(record, await this.#inspect(id)))
    } catch (failure) {
      if (id !== undefined) await this.#remove(id)
      throw failure
    }
  }

  async readyProblem(): Promise<string | undefined> {
    const { clock } = this.#deps
    const { healthcheck } = this.#spec
    if (this.#id === undefined || healthcheck === undefined) return 'it does not run'
    if (this.#record?.ready === true) return undefined // an earlier agent has seen the check pass
    if (this.#health !== undefined && clock.nowMs() < this.#health.untilMs) return this.#health.problem
    const { test, timeout = HEALTH_MS_MAX } = healthcheck
    const problem = await this.#runTest(this.#id, healthTestOf(test), timeout).catch(messageOf)
    this.#health = { problem, untilMs: clock.nowMs() + HEALTH_PAUSE_MS }
    return problem
  }

  signal(signal: NodeJS.Signals, to: 'main' | 'all'): boolean {
    if (this.#id === undefined) return false
    void this.#kill(this.#id, to === 'all' ? 'SIGKILL' : signal)
    return true
  }

  /** Does nothing, because a container has no command `finish`. */
  finish(): Promise<undefined> {
    return Promise.resolve(undefined)
  }

  saveRecord({ wasReady, mustRestart }: RecordedState): void {
    if (this.#record === undefined) return
    this.#recordFile.save({ ...this.#record, ready: wasReady, mustRestart })
  }

  async release({ remove }: { readonly remove: boolean }): Promise<void> {
    this.#released.abort()
    await this.#recordFile.close()
    this.#tail.close()
    if (remove)
      for (const path of [this.#paths.record, this.#paths.engineTime]) rmSync(path, { force: true })
  }

  get #labels(): Record<string, string> {
    // Several agents on one host have different directories.
    return { [AGENT_LABEL]: this.#paths.record.replace(/\/[^/]*$/, ''), [SERVICE_LABEL]: this.#key }
  }

  /**
   * Returns the record of this service's running container, if there is one. It asks the engine only if
   * the saved process is not visibly alive, because the engine can hang for a long time.
   */
  async #recordOfRunning(): Promise<ProcessRecord | undefined> {
    const saved = this.#recordFile.read()
    if (saved?.containerId !== undefined && isAlive(saved)) return saved
    try {
      const found = await this.#ownContainers()
      // A run may have ended while no agent ran. The engine still has its output and its exit status.
      const runId = this.#spec.isRun && saved?.containerId
      const running = found.find(({ Id, State }) => State.Running || Id === runId)
      for (const { Id } of found) if (Id !== running?.Id) await this.#remove(Id)
      if (running === undefined) return undefined
      const isSaved = saved?.pid === running.State.Pid
      const record = isSaved ? saved : parseRecord(running.Config.Labels?.[RECORD_LABEL] ?? '')
      return withContainer(record ?? recordOf(this.#spec, NO_PROCESS), running)
    } catch (failure) {
      this.#deps.log.warn({ reason: messageOf(failure) }, 'cannot look for the containers of a service')
      return saved?.startTime === '' ? saved : undefined // an agent in a container never sees the process
    }
  }

  async #ownContainers(): Promise<InspectedContainer[]> {
    const label = Object.entries(this.#labels).map(([name, value]) => `${name}=${value}`)
    const query = { all: 1, filters: JSON.stringify({ label }) }
    const found = await this.#engine.ask('GET', '/containers/json', Created.array(), { query })
    const inspected = await Promise.all(
      found.map(({ Id }) =>
        this.#inspect(Id).catch((failure: unknown) => {
          if (!isMissing(failure)) throw failure
          return undefined // it has just been removed
        }),
      ),
    )
    return inspected.filter(container => container !== undefined)
  }

  #inspect(id: string): Promise<InspectedContainer> {
    return this.#engine.ask('GET', `/containers/${id}/json`, InspectedContainer)
  }

  #watch(id: string, record: ProcessRecord): Instance {
    const { pid, containerIp } = record
    this.#record = record
    this.#id = id
    void this.#reportEnd(id, record)
    return { id, pid, isContainer: true, ...(containerIp !== undefined && { containerIp }) }
  }

  async #reportEnd(id: string, mainProcess: ProcessIdentity): Promise<void> {
    const stopWatching = watchCgroup(mainProcess.pid, () => this.#events.ending())
    const reason = await this.#untilEnded(id, mainProcess)
    stopWatching()
    if (reason !== undefined) this.#onEnd(id, reason)
  }

  #onEnd(id: string, reason: ServiceReason): void {
    if (this.#id !== id) return // `#abandon` has already reported it
    this.#id = undefined
    this.#record = undefined
    this.#health = undefined
    this.#recordFile.save(undefined)
    // Also removes what a killed agent has left.
    this.#cleaning = this.#removeAll().catch(() => undefined)
    this.#tail.finish()
    this.#events.ended(reason)
  }

  /**
   * Copies the output until the container has ended, and returns the reason. An external restart of the
   * container also counts as an end, because its IP address can change.
   * @returns undefined after `release`
   */
  async #untilEnded(id: string, mainProcess: ProcessIdentity): Promise<ServiceReason | undefined> {
    const { signal } = this.#released
    const hasEnded = () => mainProcess.startTime !== '' && !isAlive(mainProcess)
    let isOutputComplete = false // what follows would be the output of the next process
    for (let pauseMs = END_MS; !signal.aborted; pauseMs = RETRY_MS) {
      try {
        // If the engine cannot read the log, it can still tell the end.
        isOutputComplete ||= await this.#output.follow(id, signal).then(hasEnded, () => false)
        if (signal.aborted) break
        const { State } = await this.#inspect(id)
        if (!State.Running) return reasonOf(State)
        if (State.Pid !== mainProcess.pid) return { code: 'exited', status: undefined }
      } catch (failure) {
        if (isMissing(failure)) return { code: 'exited', status: undefined } // somebody has removed it
      }
      // The engine restarts, or has not noted the end yet.
      await sleep(this.#deps.clock, pauseMs, signal).catch(() => undefined)
    }
    return undefined
  }

  /** Sends a signal. It tries until the engine has sent it, or the container has ended. */
  async #kill(id: string, signal: NodeJS.Signals): Promise<void> {
    const { clock, log } = this.#deps
    const untilMs = signal === 'SIGKILL' ? clock.nowMs() + KILL_MS_MAX : Number.POSITIVE_INFINITY
    while (this.#id === id && !this.#released.signal.aborted) {
      try {
        const options = { query: { signal }, timeoutMs: KILL_MS_MAX }
        return await this.#engine.tell('POST', `/containers/${id}/kill`, options)
      } catch (failure) {
        if (failure instanceof EngineError && failure.status < 500) return // it does not run any more
        if (clock.nowMs() >= untilMs) return this.#abandon(id)
        log.warn({ signal, reason: messageOf(failure) }, 'cannot signal a container; trying again')
        await sleep(clock, RETRY_MS)
      }
    }
  }

  /**
   * Gives up on a container that the engine cannot kill: sends SIGKILL to its main process directly, and
   * reports the end. Otherwise the agent could never stop.
   */
  #abandon(id: string): void {
    const fields = { container: id.slice(0, 12) }
    this.#deps.log.error(fields, 'the engine does not answer; killing the main process of a container')
    try {
      if (this.#record !== undefined) signalProcess(this.#record, 'SIGKILL')
    } catch (failure) {
      // The next start of the service removes the container.
      this.#deps.log.error({ ...fields, reason: messageOf(failure) }, 'a container runs on')
    }
    this.#onEnd(id, { code: 'killed', signal: 'SIGKILL' })
  }

  /** @throws EngineUnreachableError */
  async #removeAll(): Promise<void> {
    for (const { Id } of await this.#ownContainers()) await this.#remove(Id)
  }

  async #remove(id: string): Promise<void> {
    await this.#engine
      .tell('DELETE', `/containers/${id}`, { query: { force: 1, v: 1 } })
      .catch((failure: unknown) => {
        if (!isMissing(failure))
          this.#deps.log.warn(
            { reason: messageOf(failure) },
            'cannot remove a container that has ended',
          )
      })
  }

  /** Runs a health check in the container. @returns the problem, or undefined if the check passes */
  async #runTest(id: string, test: readonly string[], timeoutMs: number): Promise<string | undefined> {
    if (test[0] === 'NONE') return undefined
    const signal = AbortSignal.timeout(timeoutMs)
    try {
      const result = await runHealthCheck(this.#engine, id, test, signal)
      if (result.ExitCode === 0) return undefined
      const { cannotRun, lastLine } = checkFailureOf(result)
      return cannotRun
        ? `its health check cannot run: ${quoteLine(lastLine) ?? 'no output'}. Correct the check, or remove it`
        : `its health check ended with status ${result.ExitCode}`
    } catch (failure) {
      if (signal.aborted) return `its health check did not end within ${timeoutMs / 1000} s`
      throw failure
    }
  }
}

/** Adds the id, the main process and the address of a container to its record. */
function withContainer(record: ProcessRecord, container: InspectedContainer): ProcessRecord {
  const { Id, State, NetworkSettings } = container
  const known = { ...record, isContainer: true, containerId: Id }
  // An agent in a container may see another process with this pid, and may have no way to the address.
  const identity = cgroupOf(State.Pid).includes(Id) ? identify(State.Pid) : undefined
  if (identity === undefined) return { ...known, ...NO_PROCESS, pid: State.Pid, containerIp: undefined }
  const addresses = Object.values(NetworkSettings?.Networks ?? {}).map(network => network.IPAddress)
  return {
    ...known,
    ...identity,
    containerIp: [NetworkSettings?.IPAddress, ...addresses].find(Boolean),
  }
}

function isMissing(failure: unknown): boolean {
  return failure instanceof EngineError && failure.status === 404
}

/** Explains why a container has ended. After a signal, a program's exit status is 128 plus the signal's number. */
function reasonOf({ ExitCode, OOMKilled }: InspectedContainer['State']): ServiceReason {
  if (OOMKilled) return { code: 'out-of-memory' }
  const signal = Object.entries(constants.signals).find(([, number]) => 128 + number === ExitCode)?.[0]
  return signal === undefined ? { code: 'exited', status: ExitCode } : { code: 'killed', signal }
}
