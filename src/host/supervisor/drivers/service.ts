import {
  type Deps,
  allocateFreePort,
  type ListeningSocket,
  readListeningSockets,
  findListeningPorts,
  messageOf,
  type ProbeTarget,
  type Timer,
} from '../../../base/tools/index.ts'
import { buildAdoptedSpec } from '../adoption.ts'
import { isFinalExit, mayExitWithoutRestart } from '../exit-policy.ts'
import { LaunchError } from '../errors.ts'
import { selectLinesAround } from '../failure.ts'
import { LastOutput } from '../last-output.ts'
import { StopTimes, type StopUrgency } from '../grace-period.ts'
import { MemoryTrend } from '../memory-trend.ts'
import { ProbeExplainer, resolveReadinessTarget } from '../probe-rules.ts'
import type { CheckLimit, ServiceReason } from '../reason.ts'
import { successorHasNewConfig } from '../replace-policy.ts'
import {
  isFailureCause,
  isFarAboveMemoryLimit,
  type MemoryUse,
  findRepeatedMemoryOveruse,
  type ReplaceCause,
} from '../replacement.ts'
import type { Instance, ReleaseOptions, Runtime, RuntimeEvents } from '../runtime.ts'
import { ServiceCore, type ServiceEffect, type ServiceState } from '../service-core.ts'
import {
  toServiceEndpoint,
  type ServiceOwner,
  reportsOwnReadiness,
  type ServiceSpec,
  withFreePorts,
} from '../spec.ts'
import { logNewState } from '../state-log.ts'
import type { Drainer, ServiceStatus } from '../status.ts'
import { type OutdatedReason, findOutdatedReason, type ManagedService } from '../steps.ts'
import type { ExitFile } from './exit-file.ts'
import { PortCheck } from './port-check.ts'
import { checkReadiness, waitForFreePort } from './readiness.ts'

export interface ServiceDeps extends Deps {
  /** Called and awaited before each start, after the instance's port has been assigned. */
  readonly beforeStart?: () => Promise<void> | undefined
  readonly createRuntime: (events: RuntimeEvents) => Runtime
  readonly endFile: ExitFile
  /** Returns the latest spec, or undefined if the service is no longer wanted. */
  readonly wantedSpec: () => ServiceSpec | undefined
  readonly onChange: (status: ServiceStatus) => void
  readonly onOutput: (line: string) => void
}

/**
 * If the service's `finish` command exits with this status, the service isn't restarted. s6 uses the
 * same number.
 */
const GIVE_UP_STATUS = 125

/**
 * Runs one service. It performs the effects that `ServiceCore` requests, and reports the results back
 * to it.
 */
export class Service implements ManagedService {
  readonly key: string
  /**
   * Resolves once an instance that the previous agent left running has been adopted, or none was found.
   */
  readonly adopting: Promise<void>
  readonly owner: ServiceOwner
  spec: ServiceSpec
  hasNewConfig: boolean
  mustRestart = false
  replaceCause: ReplaceCause | undefined
  replaced: ReplaceCause | undefined
  isSurplus = false
  successorProblem: string | undefined
  wasReady = false
  holdsData = false
  /** True until the supervisor knows whether the previous agent left an instance running. */
  isUnknown = true
  /**
   * True while the supervisor is waiting for an operation on the service, such as adopting it, removing
   * it or pulling its image. The supervisor doesn't start or stop a busy service.
   */
  isBusy = true
  /** Resolves when the last start has succeeded or failed. */
  spawning: Promise<void> = Promise.resolve()
  /** Resolves once the previous instance's `finish` command has exited. */
  #finishing: Promise<void> = Promise.resolve()
  #finishAbort = new AbortController()
  #startAbort = new AbortController()
  readonly #deps: ServiceDeps
  readonly #runtime: Runtime
  readonly #output = new LastOutput()
  #core: ServiceCore
  #instance: Instance | undefined
  #isAdopted = false
  #drainer: Drainer | undefined
  /** Set while the service waits for its pool's disruption budget. Aborting it ends the wait. */
  #budgetWait: AbortController | undefined
  readonly #stopTimes = new StopTimes()
  #probeAbort = new AbortController()
  readonly #explainer = new ProbeExplainer(findListeningPorts)
  #checkLimit: CheckLimit | undefined
  #portCheck: PortCheck | undefined
  #memory: MemoryTrend | undefined
  #tooLarge: MemoryUse | undefined
  /**
   * Why the agent killed the instance. It is reported as the reason for the exit instead of the signal.
   */
  #killReason: ServiceReason | undefined
  /**
   * The output up to the moment of the stop signal. Later lines are about the shutdown, and do not
   * explain a failure.
   */
  #linesBeforeSignal: readonly string[] | undefined
  #drainAbort = new AbortController()
  readonly #queue: ServiceEffect[] = []
  #isApplying = false
  /** True once the agent has stopped supervising the service. Its process may still be running. */
  #isReleased = false
  #isReleasing = false
  #since: number
  #lastReport = ''
  #lastState: ServiceState = 'stopped'
  #timer: Timer | undefined

  constructor(
    key: string,
    spec: ServiceSpec,
    owner: ServiceOwner,
    hasNewConfig: boolean,
    deps: ServiceDeps,
  ) {
    this.key = key
    this.owner = owner
    this.spec = spec
    this.hasNewConfig = hasNewConfig
    this.#deps = deps
    this.#core = new ServiceCore(spec, deps.random)
    this.#since = deps.clock.wallMs()
    this.#runtime = deps.createRuntime({
      ending: () => this.#onExiting(),
      ended: reason => this.#onExit(reason),
      output: line => this.#onOutput(line),
    })
    this.adopting = this.#adopt()
  }

  get state(): ServiceState {
    return this.#core.state
  }

  get instanceId(): string | undefined {
    return this.#instance?.id
  }

  get status(): ServiceStatus {
    const { state, reason, restarts, recentRestarts, failure, failures } = this.#core
    const { owner, spec, isSurplus } = this
    const instance = this.#instance
    return {
      key: this.key,
      name: spec.name,
      owner,
      state,
      instance,
      pid: instance?.pid,
      since: this.#since,
      reason,
      restarts,
      recentRestarts,
      failures,
      isSurplus,
      gracePeriod: this.#stopTimes.gracePeriod,
      transferPeriod: this.#stopTimes.transferPeriod,
      isUnasked: this.#stopTimes.isUnasked,
      adopted: this.#isAdopted,
      wasReady: this.wasReady,
      difference: this.#difference,
      replaceCause: this.replaceCause,
      replaced: this.replaced,
      tooLarge:
        state === 'ready'
          ? (this.#tooLarge ?? findRepeatedMemoryOveruse(this.replaced, this.ageMs))
          : undefined,
      spec,
      endpoint: toServiceEndpoint(spec),
      successorProblem: this.successorProblem,
      lastLines: selectLinesAround(this.#output.lines),
      findLoggedError: this.#output.findLoggedError,
      failure,
      checkLimit: this.#checkLimit,
      foreignListener: this.#portCheck?.foreignListener,
    }
  }

  get #difference(): OutdatedReason | undefined {
    return findOutdatedReason(this.#deps.wantedSpec(), this)
  }

  /**
   * True if the service has exited successfully with its current settings. It then isn't run again,
   * even after a restart of the agent.
   */
  get #isDone(): boolean {
    return this.state === 'exited' && this.#core.failure === undefined && this.#difference === undefined
  }

  /** The time since the last change of `state`. */
  get ageMs(): number {
    return Math.max(0, this.#deps.clock.wallMs() - this.#since)
  }

  get isWaitingForBudget(): boolean {
    return this.#budgetWait !== undefined
  }

  /**
   * Asks the supervisor to replace the instance. A second call ends the wait for the disruption budget.
   */
  restart(): void {
    this.#budgetWait?.abort()
    this.endGracePeriod()
    this.mustRestart = true
    this.#saveRecord()
    this.#deps.onChange(this.status)
  }

  /**
   * The target of the running instance's readiness probe. Undefined if nothing runs, or if the service
   * has no probe.
   */
  get readinessTarget(): ProbeTarget | undefined {
    return this.#instance && resolveReadinessTarget(this.spec, this.#instance)
  }

  /** Asks the supervisor to replace the instance because it is unhealthy. */
  requestReplacement(cause: ReplaceCause): void {
    if (isFailureCause(cause)) this.#budgetWait?.abort()
    this.endGracePeriod()
    this.replaceCause = cause
    this.#saveRecord()
    this.#deps.onChange(this.status)
  }

  /**
   * Records a memory sample. If an instance that is stopping reaches its memory limit, its grace period
   * is cut short.
   * @returns true if the instance should be replaced
   */
  addMemorySample(use: MemoryUse): boolean {
    if (isFarAboveMemoryLimit(this.replaceCause, use)) {
      this.replaceCause = { ...use, code: 'memory-limit', lastedMs: this.replaceCause.lastedMs }
      this.stop(undefined, 0)
      return false
    }
    if (this.state === 'stopping') {
      if (use.bytes >= use.limitBytes) this.endGracePeriod()
      return false
    }
    this.#memory ??= new MemoryTrend(this.#isAdopted)
    const verdict = this.#memory.add({ atMs: this.#nowMs(), bytes: use.bytes }, use.limitBytes)
    const wasTooLarge = this.#tooLarge !== undefined
    this.#tooLarge = verdict === 'too-large' ? use : undefined
    if (verdict === 'too-large' && !wasTooLarge)
      this.#deps.log.error({ reason: { code: 'service-too-large', ...use } }, 'a service is unhealthy')
    return verdict === 'near-limit'
  }

  /**
   * True if the instance is a process that is expected to listen on its port. It is false for a
   * container, because Docker holds a container's ports.
   */
  get needsPort(): boolean {
    const { state, spec } = this
    const isProcess = this.#instance !== undefined && this.#instance.isContainer !== true
    return isProcess && spec.port !== undefined && (state === 'starting' || state === 'ready')
  }

  /** Takes a ready instance out of rotation if another process has taken over its port. */
  handlePortTakeover(sockets: readonly ListeningSocket[]): void {
    if (this.#findPortProblem(sockets, false) !== undefined)
      this.#applyEffects(this.#core.lostPort(this.#nowMs()))
  }

  /** Kills the instance without draining it. This counts as a crash, so the restart policy applies. */
  kill(reason: ServiceReason): void {
    this.#killReason = reason
    this.#signal('SIGKILL', 'all')
  }

  /**
   * Marks this replica as surplus, which means that it is no longer needed. Because the cluster has
   * enough other replicas, this one stops without waiting for its pool's disruption budget.
   */
  markSurplus(urgency: StopUrgency): void {
    const mayWait = !this.mustRestart && this.replaceCause === undefined && !this.isSurplus
    this.#stopTimes.markSurplus(urgency, mayWait)
    this.isSurplus = true
    this.#budgetWait?.abort()
  }

  /**
   * Allows a long drain at the next stop, so that open requests can finish. `endGracePeriod` cuts the drain
   * short.
   */
  allowLongDrain(): void {
    this.#stopTimes.allowLongDrain()
  }

  /**
   * Lets the next stop wait for uploads and downloads, if the instance is healthy. `endGracePeriod` ends the
   * wait.
   */
  allowWaitForTransfers(): void {
    if (this.state === 'ready' && this.replaceCause === undefined)
      this.#stopTimes.allowWaitForTransfers()
  }

  /**
   * Ends the grace period, the extra time that an instance gets when its stop isn't urgent. The drain
   * is then limited to `stop.drain`, counted from the start of the drain. `stop.timeout` is counted
   * from now or, if the instance is still draining, from the end of the drain.
   */
  endGracePeriod(): void {
    if (!this.#stopTimes.endGracePeriod()) return
    this.#core.limitStopTimeout(this.#nowMs(), this.spec.stop.timeout)
    this.#scheduleTick()
  }

  /**
   * Waits until the load balancers can do without this instance. The instance keeps receiving traffic
   * in the meantime. Never rejects.
   */
  async waitForDisruptionBudget(drainer: Drainer, limit?: AbortSignal): Promise<void> {
    this.#budgetWait?.abort()
    if (!this.wasReady || this.state !== 'ready' || isFailureCause(this.replaceCause)) return
    const budgetWait = new AbortController()
    this.#budgetWait = budgetWait
    const signals = limit === undefined ? [budgetWait.signal] : [budgetWait.signal, limit]
    await drainer.waitForBudget(this.status, AbortSignal.any(signals))
    if (this.#budgetWait === budgetWait) this.#budgetWait = undefined
  }

  start(): void {
    this.#finishAbort = new AbortController()
    this.#applyEffects(this.#core.start())
  }

  /**
   * Checks whether the running instance holds data that `next` needs, and stores the result in
   * `holdsData`. If the check fails, the instance is assumed to hold data.
   */
  async checkWhetherInstanceHoldsData(next: ServiceSpec): Promise<void> {
    this.holdsData =
      (await this.#runtime
        .mustStopFirst?.(next, successorHasNewConfig(this, next))
        .catch(() => true)) === true
  }

  /**
   * Reports why a stopped service hasn't been started yet, unless the same reason was already reported.
   */
  reportWaitReason(reason: ServiceReason): void {
    if (this.#core.reason?.code !== reason.code) this.#applyEffects(this.#core.setWaitReason(reason))
  }

  /**
   * Stops the service. With a `drainer`, the service is drained first. To cut that drain short, call
   * `stop` again without a `drainer`. A timeout of 0 also kills the service's `finish` command.
   */
  stop(drainer?: Drainer, timeoutMs?: number): void {
    if (this.#isDone) return
    this.#budgetWait?.abort()
    this.#startAbort.abort()
    if (timeoutMs === 0) this.#finishAbort.abort()
    this.#drainer = drainer
    const cause = this.replaceCause
    const options = {
      drain: drainer !== undefined,
      timeoutMs,
      ...this.#stopTimes.computeStopOptions(this.spec, cause),
    }
    this.#applyEffects(
      this.#core.stop(this.#nowMs(), options, cause && { code: 'being-replaced', cause }),
    )
  }

  /** Stops supervising the service, but leaves its process running. */
  async release(options: ReleaseOptions): Promise<void> {
    this.#isReleasing = true
    this.#startAbort.abort()
    // If a process is just starting, its record must be saved for the next agent.
    await Promise.allSettled([this.adopting, this.spawning, this.#finishing])
    this.#isReleased = true
    this.#timer?.cancel()
    this.#budgetWait?.abort()
    this.#probeAbort.abort()
    this.#drainAbort.abort()
    if (options.remove && !this.#isDone) this.#deps.endFile.save(this.spec, undefined)
    await this.#runtime.release(options)
  }

  async #adopt(): Promise<void> {
    const found = await this.#runtime.adoptRunningInstance().finally(() => (this.isUnknown = false))
    if (found === undefined) return this.#adoptExit()
    const { instance, wasReady, outdatedSpec, port, published, mustRestart } = found
    if (this.spec.hasAutoPort === true) this.spec = { ...this.spec, port }
    this.mustRestart = mustRestart
    const isOutdated = outdatedSpec !== undefined && this.spec.keepWhenChanged !== true
    if (isOutdated) {
      this.spec = buildAdoptedSpec(outdatedSpec, this.#deps.wantedSpec())
      this.#core = new ServiceCore(this.spec, this.#deps.random)
    }
    if (published !== undefined) this.spec = { ...this.spec, published }
    this.#instance = instance
    this.#isAdopted = true
    this.wasReady = wasReady
    this.#applyEffects(this.#core.adopted(this.#nowMs(), wasReady, isOutdated))
  }

  #adoptExit(): void {
    const { missedEnd } = this.#runtime
    const end =
      missedEnd !== undefined && isFinalExit(this.spec.restart, missedEnd)
        ? { reason: missedEnd, at: this.#since }
        : this.#deps.endFile.read(this.spec)
    if (end === undefined) return
    this.#isAdopted = true
    this.#since = end.at
    this.#lastState = 'exited'
    this.#applyEffects(this.#core.exitedPermanently(end.reason))
  }

  /**
   * Updates the `ExitFile`, which tells the next agent that the service has exited. With
   * `restart.when: never`, the file is written while the service is still running, because the service
   * may exit while no agent is running.
   */
  #saveExitFile(): void {
    const { spec, state } = this
    if (!mayExitWithoutRestart(spec.restart)) return
    const isLastRun =
      spec.restart.when === 'never' && this.#instance !== undefined && state !== 'stopping'
    const unknown = isLastRun ? ({ code: 'exited', status: undefined } as const) : undefined
    const reason = state === 'exited' ? this.#core.reason : unknown
    this.#deps.endFile.save(spec, reason && { reason, at: this.#since })
  }

  #applyEffects(effects: readonly ServiceEffect[]): void {
    this.#queue.push(...effects)
    // If this is a nested call from `#performEffect`, the outer loop performs the new effects.
    if (this.#isApplying || this.#isReleased) return
    this.#isApplying = true
    for (let next = this.#queue.shift(); next !== undefined; next = this.#queue.shift())
      this.#performEffect(next)
    this.#isApplying = false
    this.#scheduleTick()
  }

  #performEffect(effect: ServiceEffect): void {
    if (effect.kind === 'report') this.#reportStatusChange()
    else if (effect.kind === 'spawn') this.spawning = this.#spawn()
    else if (effect.kind === 'probe') void this.#probe(effect.timeoutMs)
    else if (effect.kind === 'drain') void this.#runDrain()
    else this.#sendStopSignal(effect.signal, effect.to)
  }

  #scheduleTick(): void {
    this.#timer?.cancel()
    const dueMs = this.#core.nextTickMs()
    if (dueMs === undefined || this.#isReleased) return
    this.#timer = this.#deps.clock.after(dueMs - this.#nowMs(), () =>
      this.#applyEffects(this.#core.tick(this.#nowMs())),
    )
  }

  async #spawn(): Promise<void> {
    this.#isAdopted = false
    this.#startAbort = new AbortController()
    this.#output.clear()
    this.#linesBeforeSignal = undefined
    this.spec = withFreePorts(this.spec, () => allocateFreePort(this.#deps.random))
    try {
      await this.#finishing
      const ports = await this.#runtime.prepare?.(this.spec, this.hasNewConfig, this.#startAbort.signal)
      if (ports !== undefined) this.spec = { ...this.spec, ...ports }
      await this.#deps.beforeStart?.()
      if (this.state === 'quarantined') return
      if (this.state === 'stopping') throw new LaunchError('it was stopped before it started')
      await waitForFreePort(this.spec, this.#deps.clock)
      this.#instance = await this.#runtime.start(this.spec, this.#startAbort.signal)
      this.#applyEffects(this.#core.spawned(this.#nowMs()))
    } catch (failure) {
      if (this.#isReleasing && this.state !== 'stopping') return // The next agent will start the service.
      this.#applyEffects(this.#core.spawnFailed(messageOf(failure), this.#nowMs(), this.#output.lines))
    }
  }

  /** Takes the instance out of rotation as soon as it is known to be exiting. */
  #onExiting(): void {
    this.#instance = undefined
    this.#probeAbort.abort()
    this.#deps.onChange(this.status)
  }

  #onExit(end: ServiceReason): void {
    const reason = this.#killReason ?? end
    this.#killReason = undefined
    this.#instance = undefined
    this.wasReady = false
    this.replaced = undefined
    this.#portCheck = undefined
    this.#memory = undefined
    this.#tooLarge = undefined
    this.#probeAbort.abort()
    this.#probeAbort = new AbortController()
    this.#drainAbort.abort()
    // An outdated service must not be restarted. Tell the state machine to stop first, so that it
    // doesn't treat the exit as a reason to restart the service.
    if (this.#difference !== undefined) this.#applyEffects(this.#core.stop(this.#nowMs()))
    this.#applyEffects(
      this.#core.exited(reason, this.#nowMs(), this.#linesBeforeSignal ?? this.#output.lines),
    )
    this.#finishing = this.#runFinishCommand(reason)
  }

  async #runFinishCommand(reason: ServiceReason): Promise<void> {
    const status = await this.#runtime.runFinishCommand(this.spec, reason, this.#finishAbort.signal)
    if (status === GIVE_UP_STATUS) this.#applyEffects(this.#core.giveUp())
  }

  async #probe(timeoutMs: number): Promise<void> {
    if (reportsOwnReadiness(this.spec)) {
      const probedInstance = this.#instance
      const problem = await this.#runtime.findReadinessProblem()
      if (probedInstance !== this.#instance) return
      this.#applyEffects(
        this.#core.probed(problem ?? this.#findPortProblemAfterProbe(false), this.#nowMs()),
      )
      return
    }
    const target = this.readinessTarget
    const instance = this.#instance
    if (target === undefined || instance === undefined) return
    const { signal } = this.#probeAbort
    const result = await checkReadiness(target, { timeoutMs, clock: this.#deps.clock, signal })
    if (instance !== this.#instance) return
    const { limit } = result
    this.#checkLimit = limit?.code === 'ready-http2' ? { ...limit, pool: this.spec.pool } : limit
    const { problem, advice } = this.#explainer.explain(result, target, instance.pid, this.#nowMs())
    const finalProblem = problem ?? this.#findPortProblemAfterProbe(target.port === this.spec.port)
    this.#applyEffects(this.#core.probed(finalProblem, this.#nowMs(), advice))
  }

  /**
   * Verifies that it was this instance that passed the probe, and not another process on its port.
   * Returns the problem, if there is one.
   */
  #findPortProblemAfterProbe(hasAnswered: boolean): string | undefined {
    return this.needsPort
      ? this.#findPortProblem(readListeningSockets('/proc/net'), hasAnswered)
      : undefined
  }

  #findPortProblem(sockets: readonly ListeningSocket[], hasAnswered: boolean): string | undefined {
    if (this.#instance === undefined) return undefined
    this.#portCheck ??= new PortCheck(this.spec, this.#instance.pid, this.#deps.log)
    return this.#portCheck.findProblem(sockets, { wasReady: this.wasReady, hasAnswered })
  }

  async #runDrain(): Promise<void> {
    this.#drainAbort = new AbortController()
    const { signal } = this.#drainAbort
    try {
      await this.#drainer?.drain(this.status, signal)
    } catch (failure) {
      const fields = { error: messageOf(failure) }
      this.#deps.log.warn(fields, 'draining a service failed; stopping it without a drain')
    }
    if (!signal.aborted) this.#applyEffects(this.#core.drained(this.#nowMs()))
  }

  #sendStopSignal(signal: NodeJS.Signals, to: 'main' | 'all'): void {
    this.#drainAbort.abort()
    if (this.#instance === undefined) return
    this.#linesBeforeSignal ??= [...this.#output.lines]
    const { pid } = this.#instance
    const isTimeout = to === 'all' && signal === 'SIGKILL'
    if (isTimeout) this.#deps.log.warn({ pid }, 'a service did not stop in time; killing it')
    this.#signal(signal, to)
  }

  #signal(signal: NodeJS.Signals, to: 'main' | 'all'): void {
    try {
      this.#runtime.signal(signal, to)
    } catch (failure) {
      this.#deps.log.warn({ signal, error: messageOf(failure) }, 'cannot send a signal to a service')
    }
  }

  #onOutput(line: string): void {
    this.#output.add(line, this.spec.secrets)
    this.#deps.onOutput(line)
  }

  #reportStatusChange(): void {
    const { state, reason } = this.#core
    const report = JSON.stringify([state, this.#instance?.id, reason])
    if (report === this.#lastReport) return
    this.#lastReport = report
    if (state === 'ready') this.wasReady = true
    if (state !== this.#lastState) this.#onNewState(state)
    this.#saveExitFile()
    this.#saveRecord()
    this.#deps.onChange(this.status)
  }

  /**
   * Saves the record for the next agent. A pending replacement is saved as `mustRestart`, so the next
   * agent completes it as a restart.
   */
  #saveRecord(): void {
    const mustRestart = this.mustRestart || this.replaceCause !== undefined
    this.#runtime.saveRecord({ wasReady: this.wasReady, mustRestart })
  }

  #onNewState(state: ServiceState): void {
    this.#since = this.#deps.clock.wallMs()
    this.#lastState = state
    const { spec, hasNewConfig } = this
    const facts = { name: spec.name, pid: this.#instance?.pid, hasNewConfig, nowMs: this.#nowMs() }
    logNewState(this.#core, facts, this.#deps.log)
    if (state === 'ready') this.hasNewConfig = false
  }

  #nowMs(): number {
    return this.#deps.clock.nowMs()
  }
}
