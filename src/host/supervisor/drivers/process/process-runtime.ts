import type { ChildProcess } from 'node:child_process'
import { existsSync, readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import {
  bootId,
  type Deps,
  identifyProcess,
  isAlive,
  lockFile,
  findLockHolders,
  messageOf,
  type ProcessIdentity,
  readProcessStat,
  JobQueue,
  readRegularFile,
  signalGroup,
  type Timer,
} from '../../../../base/tools/index.ts'
import { needsExitStatus } from '../../exit-policy.ts'
import { StateDirError } from '../../errors.ts'
import type { ServiceReason } from '../../reason.ts'
import type {
  FoundInstance,
  Instance,
  RecordedState,
  Runtime,
  RuntimeDeps,
  RuntimeEvents,
} from '../../runtime.ts'
import type { ServiceOwner, ServiceSpec } from '../../spec.ts'
import { runBeforeSteps } from './before.ts'
import { DeathWatch } from './death-watch.ts'
import { spawnFinishCommand } from './finish.ts'
import { killLeftovers, killLockHolders, computeProcessMark } from './leftovers.ts'
import { interpretShimStatus, consumeExitStatus } from './shim.ts'
import { launch, type ServicePaths, stdoutPath } from './launch.ts'
import { LogTail } from '../../../logs/index.ts'
import { makeRoomForLog } from './ballast.ts'
import {
  findOutdatedSpec,
  type ProcessRecord,
  readRecord,
  RecordFile,
  createProcessRecord,
} from './record.ts'
import { StopSignal } from './stop-signal.ts'

/**
 * The maximum length of a FIFO's path. It is the same limit as for the unix sockets in the same
 * directory.
 */
const PATH_BYTES_MAX = 96
const CHILDREN_POLL_MS = 50
/**
 * The delay between a service's exit and the search for processes that it left behind. The search
 * blocks the agent, so the delay lets the agent tell the load balancers about the exit first.
 */
const LEFTOVERS_WAIT_MS = 100
/**
 * Limits how many services are launched at once. A launch forks several times, and each fork blocks the
 * agent. With 100 launches at once, the agent would be unresponsive for seconds, and other hosts would
 * replace its replicas. HAProxy bypasses this queue.
 */
const launches = new JobQueue(2)
const READY_BYTES_MAX = 2 ** 20
const END_FILE_SUFFIX = '.ended'
const DOCKER_TIME_SUFFIX = '.log.engine-time'

/**
 * Runs one service as a process that outlives the agent. The next agent finds the process through the
 * saved `ProcessRecord`, or through the lock file that the process holds (docs/decisions/0002).
 */
export class ProcessRuntime implements Runtime {
  missedEnd: ServiceReason | undefined
  readonly #spec: ServiceSpec
  readonly #paths: ServicePaths
  readonly #deps: Deps
  readonly #events: RuntimeEvents
  /**
   * Prepares the service's volumes for a start. Throws if the service isn't allowed to start with them.
   */
  readonly #openVolumes: (spec: ServiceSpec) => Promise<void>
  readonly #recordFile: RecordFile
  readonly #tail: LogTail
  readonly #stdoutTail: LogTail | undefined
  #process: ProcessRecord | undefined
  /** The child process. It is set only if this agent started the process. */
  #child: ChildProcess | undefined
  #watch: DeathWatch | undefined
  /**
   * The last stop signal that was sent to the process. After a stop signal, the main process may exit
   * before its children do.
   */
  #stopSignal: StopSignal | undefined
  #childrenTimer: Timer | undefined
  /** True from the exit of the main process until its remaining children have been killed. */
  #mayHaveLeftovers = false
  #isReleased = false

  constructor(
    spec: ServiceSpec,
    paths: ServicePaths,
    deps: RuntimeDeps,
    events: RuntimeEvents,
    openVolumes: (spec: ServiceSpec) => Promise<void>,
  ) {
    this.#openVolumes = openVolumes
    this.#spec = spec
    this.#paths = paths
    this.#deps = deps
    this.#events = events
    this.#recordFile = new RecordFile(paths.record, deps)
    makeRoomForLog(paths.log)
    this.#tail = new LogTail(paths.log, spec.log_max_bytes, deps, line => events.output(line))
    if (spec.stdoutLog === undefined) return
    const { maxBytes } = spec.stdoutLog
    this.#stdoutTail = new LogTail(stdoutPath(spec, paths), maxBytes, deps)
  }

  async adoptRunningInstance(): Promise<FoundInstance | undefined> {
    const record = this.#recordFile.read()
    if (record !== undefined && (isAlive(record) || isAlive(record.shim ?? record)))
      return this.#adopt(record)
    if (record !== undefined)
      this.#deps.log.info({ pid: record.pid }, 'a service exited while the agent was down')
    // If no PID was saved, the previous agent may have been killed just after it started the service, so
    // look for a process that holds the service's lock file. If the saved process has exited, however,
    // a lock holder is only one of its leftover children and must not be adopted. The exception is
    // HAProxy (`keepWhenChanged`), where the lock holder may be a new HAProxy process.
    const mayBeUnrecorded = record === undefined || this.#spec.keepWhenChanged === true
    const holder = mayBeUnrecorded ? await this.#findLockHolder() : undefined
    if (holder !== undefined) return this.#adopt(holder)
    this.#mayHaveLeftovers = this.#spec.keepWhenChanged !== true
    this.missedEnd = record && this.#consumeMissedExitStatus(record)
    // The recorded process is dead, but its children may still use the service's port.
    if (record !== undefined) signalGroup(record, 'SIGKILL')
    this.#killLeftovers()
    const { runningPid } = this.#spec
    const identity = runningPid === undefined ? undefined : identifyProcess(runningPid)
    if (identity === undefined) return undefined
    return this.#adopt({ ...createProcessRecord(this.#spec, identity), ready: true })
  }

  async start(spec: ServiceSpec, signal: AbortSignal): Promise<Instance> {
    this.#tail.readRemainingLines() // An instance that exited while no agent ran may have left a partial line.
    this.#killLeftovers()
    if (spec.mounts?.length) await this.#openVolumes(spec)
    if (spec.before !== undefined)
      await runBeforeSteps(spec, this.#paths, this.#deps.clock, signal).finally(() =>
        this.#tail.readRemainingLines(),
      )
    const start = () => launch(spec, this.#paths, this.#deps.clock)
    const { child, identity, shim } = await (spec.keepWhenChanged ? start() : launches.run(start))
    this.#child = child
    this.#stopSignal = undefined
    this.#process = { ...createProcessRecord(spec, identity), shim }
    child.once('exit', (status, signal) => {
      if (shim !== undefined) this.#onShimExit(identity, status ?? undefined)
      else if (signal === null) this.#onExit({ code: 'exited', status: status ?? undefined })
      else this.#onExit({ code: 'killed', signal })
    })
    return this.#toInstance(identity)
  }

  async findReadinessProblem(): Promise<string | undefined> {
    let text = ''
    try {
      text = await readRegularFile(this.#paths.ready, READY_BYTES_MAX)
    } catch {
      // The file was deleted, or the service wrote too much to it.
    }
    const problem = `nothing was written to file descriptor ${this.#spec.ready.fd}`
    return text.includes('\n') ? undefined : problem
  }

  signal(signal: NodeJS.Signals, to: 'main' | 'all'): boolean {
    if (this.#process === undefined) return false
    // Clear the status file, so that the next agent doesn't mistake this stop for the service finishing
    // by itself.
    if (this.#process.shim !== undefined) consumeExitStatus(this.#paths.status)
    this.#stopSignal = new StopSignal(this.#process, signal, to)
    return this.#stopSignal.send()
  }

  async runFinishCommand(
    spec: ServiceSpec,
    reason: ServiceReason,
    signal: AbortSignal,
  ): Promise<number | undefined> {
    const { finish } = spec
    if (finish === undefined || signal.aborted) return undefined
    const { clock, log } = this.#deps
    try {
      const status = await spawnFinishCommand(spec, finish, reason, this.#paths.log, clock, signal)
      if (status === null) log.warn({ timeoutMs: finish.timeout }, 'the finish command was killed')
      return status ?? undefined
    } catch (failure) {
      log.warn({ error: messageOf(failure) }, "cannot run a service's finish command")
      return undefined
    }
  }

  saveRecord({ wasReady, mustRestart }: RecordedState): void {
    if (this.#process === undefined) return
    this.#recordFile.save({ ...this.#process, ready: wasReady, mustRestart })
  }

  async release({ remove }: { readonly remove: boolean }): Promise<void> {
    this.#isReleased = true
    this.#watch?.close()
    this.#childrenTimer?.cancel()
    this.#child?.removeAllListeners('exit').unref()
    await this.#recordFile.close()
    this.#tail.close() // The log file is kept for `muster logs`.
    this.#stdoutTail?.readRemainingLines() // This log isn't watched, so its last lines have no timestamp yet.
    this.#stdoutTail?.close()
    this.#killLeftovers()
    if (!remove) return
    const { record, fifo, ready, status, lock } = this.#paths
    for (const path of [record, fifo, ready, status, lock]) rmSync(path, { force: true })
  }

  /**
   * Finds the main process by the lock file that it holds. This is needed if the previous agent was
   * killed before it saved the record.
   */
  async #findLockHolder(): Promise<ProcessRecord | undefined> {
    if (!existsSync(this.#paths.lock)) return undefined
    using lock = await lockFile(this.#paths.lock)
    if (lock !== undefined) return undefined // The lock was free, so no process is running.
    const leaders = findLockHolders(this.#paths.lock)
      .flatMap(pid => readProcessStat(pid) ?? [])
      .filter(({ pid, session }) => session === pid)
    const first = leaders.find(({ parent }) => leaders.every(({ pid }) => pid !== parent))
    const child = leaders.find(
      ({ parent }) => needsExitStatus(this.#spec.restart) && parent === first?.pid,
    )
    const [main, shim] = [child ?? first, child && first].map(
      found => found && identifyProcess(found.pid),
    )
    return main && { ...createProcessRecord(this.#spec, main), shim }
  }

  /**
   * Returns how a process exited while no agent was running, if its shim recorded the exit status.
   * Returns undefined if that status is out of date, for example after a reboot.
   */
  #consumeMissedExitStatus(record: ProcessRecord): ServiceReason | undefined {
    const status = consumeExitStatus(this.#paths.status)
    const isCurrent = record.shim?.bootId === bootId() && record.mustRestart !== true
    const isOutdated = this.#spec.isRun !== true && findOutdatedSpec(this.#spec, record) !== undefined
    if (status === undefined || !isCurrent || isOutdated) return undefined
    return interpretShimStatus(status, this.#spec)
  }

  #adopt(record: ProcessRecord): FoundInstance {
    this.#deps.log.info({ pid: record.pid }, 'adopted a running service')
    this.#process = record
    if (record.shim === undefined) this.#watchNonChildProcess(record)
    else {
      const onDeath = () => this.#onShimExit(record, undefined)
      this.#watch = new DeathWatch(record.shim, this.#paths.fifo, this.#deps.clock, onDeath)
    }
    const outdatedSpec = findOutdatedSpec(this.#spec, record)
    const { ready: wasReady, port, mustRestart = false } = record
    return { instance: this.#toInstance(record), wasReady, outdatedSpec, port, mustRestart }
  }

  /**
   * Watches for the exit of a process that isn't this agent's child. Its exit status will be unknown,
   * because only the parent receives it.
   */
  #watchNonChildProcess(identity: ProcessIdentity): void {
    const onDeath = () => this.#onExit({ code: 'exited', status: undefined })
    this.#watch = new DeathWatch(identity, this.#paths.fifo, this.#deps.clock, onDeath)
  }

  /**
   * Handles the exit of the shim, the parent shell that saves the service's exit status.
   * @param shimStatus the shim's exit status, which is a copy of the service's. Undefined if the shim
   *   was killed, or was started by a previous agent
   */
  #onShimExit(identity: ProcessIdentity, shimStatus: number | undefined): void {
    const status = consumeExitStatus(this.#paths.status) ?? shimStatus
    if (isAlive(identity)) this.#watchNonChildProcess(identity)
    else this.#onExit(interpretShimStatus(status, this.#spec, this.#stopSignal !== undefined))
  }

  /**
   * Handles the exit of the main process. During a stop, its children may get the rest of
   * `stop.timeout` to exit. They need that time if the main process is a wrapper such as a shell or
   * `npm start`, because the stop signal kills a wrapper immediately.
   */
  #onExit(reason: ServiceReason): void {
    try {
      if (!this.#isReleased && this.#stopSignal?.signalOrphans(reason) === true) {
        this.#childrenTimer = this.#deps.clock.after(CHILDREN_POLL_MS, () => this.#onExit(reason))
        return
      }
    } catch {
      // `#cleanUpAfterExit` sends a signal again, and logs the error if that fails too.
    }
    this.#cleanUpAfterExit(reason)
  }

  /**
   * Kills the remaining child processes, because they may still be using the port, and then reports the
   * exit.
   */
  #cleanUpAfterExit(reason: ServiceReason): void {
    const exited = this.#process
    if (exited === undefined || this.#isReleased) return
    this.#process = undefined
    this.#child = undefined
    // Don't search for leftover processes of a `keepWhenChanged` service such as HAProxy, because the
    // load balancer code manages those processes itself.
    this.#mayHaveLeftovers = this.#spec.keepWhenChanged !== true
    let cause = reason
    try {
      if (this.#stopSignal === undefined) cause = this.#killBackgroundProcesses(reason)
      signalGroup(exited, 'SIGKILL')
    } catch (failure) {
      const fields = { pid: exited.pid, error: messageOf(failure) }
      this.#deps.log.warn(fields, "cannot kill a service's child processes")
    }
    this.#childrenTimer = this.#deps.clock.after(LEFTOVERS_WAIT_MS, () => this.#killLeftovers())
    this.#recordFile.save(undefined)
    this.#tail.readRemainingLines()
    this.#events.ended(cause)
  }

  /**
   * If the command has exited with status 0, kills any processes that it left in the background, and
   * adds their pids to the reason.
   */
  #killBackgroundProcesses(reason: ServiceReason): ServiceReason {
    if (reason.code !== 'exited' || reason.status !== 0) return reason
    const background = killLockHolders(this.#paths)
    return background.length === 0 ? reason : { ...reason, background }
  }

  /**
   * Kills child processes that have left the process group, as php-fpm's do, because they would keep
   * serving the old version. The search can be slow, so it only runs after the exit has been reported.
   */
  #killLeftovers(): void {
    if (!this.#mayHaveLeftovers) return
    this.#mayHaveLeftovers = false
    this.#childrenTimer?.cancel()
    try {
      killLeftovers(this.#spec, this.#paths)
    } catch (failure) {
      this.#deps.log.warn({ error: messageOf(failure) }, "cannot kill a service's child processes")
    }
  }

  #toInstance({ pid, startTime }: ProcessIdentity): Instance {
    return { id: `${pid}-${startTime}`, pid, mark: computeProcessMark(this.#paths.lock) }
  }
}

/**
 * Returns a map from the key of each recorded service to its owner, including services that have
 * exited. The owner is undefined if the record is damaged.
 */
export function readRecordedOwners(stateDir: string): Map<string, ServiceOwner | undefined> {
  const files = readdirSync(stateDir)
  const keysWith = (suffix: string) =>
    files.filter(file => file.endsWith(suffix)).map(file => file.slice(0, -suffix.length))
  const owners = new Map(
    keysWith('.json').map(key => [key, readRecord(join(stateDir, `${key}.json`))?.owner]),
  )
  // Some services have no record file: those that have exited, and containers whose agent was killed
  // before it could save the record.
  for (const key of [...keysWith(DOCKER_TIME_SUFFIX), ...keysWith(END_FILE_SUFFIX)])
    owners.set(key, owners.get(key) ?? 'configuration')
  return owners
}

/**
 * Returns the paths of all files that belong to the instance with this key.
 * @throws StateDirError if the FIFO's path would be too long
 */
export function buildServicePaths(key: string, stateDir: string, runDir: string): ServicePaths {
  const fifo = join(runDir, `${key}.fifo`)
  if (Buffer.byteLength(fifo) > PATH_BYTES_MAX)
    throw new StateDirError(
      `${fifo} is longer than ${PATH_BYTES_MAX} bytes; choose a shorter run directory`,
    )
  const stem = join(stateDir, key)
  return {
    record: `${stem}.json`,
    lock: `${stem}.lock`,
    stepLock: `${stem}.step-lock`,
    end: `${stem}${END_FILE_SUFFIX}`,
    log: `${stem}.log`,
    fifo,
    ready: join(runDir, `${key}.ready`),
    status: join(runDir, `${key}.status`),
    dockerTime: `${stem}${DOCKER_TIME_SUFFIX}`,
  }
}
