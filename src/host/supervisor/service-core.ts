import type { Random } from '../../base/tools/index.ts'
import { isFinalExit, isSuccessfulExit } from './exit-policy.ts'
import { describeFailure, type ServiceFailure } from './failure.ts'
import { RestartPolicy } from './restart-policy.ts'
import type { ReadyAdvice, ServiceReason } from './reason.ts'
import { toProbeTarget, reportsOwnReadiness, type ServiceSpec } from './spec.ts'

/** The states of a service. Only a `ready` service should get traffic. */
export type ServiceState =
  'stopped' | 'starting' | 'ready' | 'stopping' | 'backoff' | 'quarantined' | 'exited'

/** An action that `ServiceCore` decides on, and `Service` performs. */
export type ServiceEffect =
  | { readonly kind: 'spawn' }
  | { readonly kind: 'probe'; readonly timeoutMs: number }
  | { readonly kind: 'drain' }
  | { readonly kind: 'signal'; readonly signal: NodeJS.Signals; readonly to: 'main' | 'all' }
  | { readonly kind: 'report' }

interface StopOptions {
  /** If true, the service is drained before it gets the stop signal. Default: false. */
  readonly drain?: boolean
  /**
   * The time between the stop signal and SIGKILL, overriding `stop.timeout`. With 0, the service is
   * killed immediately.
   */
  readonly timeoutMs?: number | undefined
  /** The `stop` settings to use. Default: the settings with which the service was started. */
  readonly settings?: ServiceSpec['stop']
  /**
   * True if the instance is known to be hung or failing. Such an instance is expected to ignore its
   * stop signal, so having to kill it isn't reported as a sign that `stop.timeout` is too short.
   * Default: false.
   */
  readonly mayHang?: boolean
}

/** The first pause between probes. Each pause is a quarter longer than the previous one. */
const PROBE_PAUSE_MS_MIN = 10
const PROBE_PAUSE_MS_MAX = 100
const PROBE_TIMEOUT_MS = 2000
export const READY_TIMEOUT_MS = 60_000
/**
 * If probes keep getting the same wrong response (such as a 404) for this long, the problem is marked
 * as `isLasting`. The delay is needed because some servers briefly send such responses while they
 * start.
 */
const LASTING_MS = 3_000
/**
 * Like `LASTING_MS`, but for status 500, which an application may return until it has connected to its
 * database.
 */
const LASTING_ERROR_MS = 10_000
/**
 * How much longer than `stop.drain` a drain may take: 5 s for the last requests to finish, plus a
 * margin of 1 s.
 */
const DRAIN_EXTRA_MS = 6_000
/**
 * If an instance ran for this long before it exited, the service's count of recent restarts is reset.
 * Kubernetes resets its backoff after the same time.
 */
const LONG_RUN_MS = 10 * 60_000
/**
 * A service that has recently restarted at least `restarts` times counts as crash-looping. It then
 * starts at most once a second, regardless of its settings.
 */
const CRASH_LOOP = { restarts: 30, periodMsMin: 1_000 }

const REPORT: ServiceEffect = { kind: 'report' }

/**
 * The state machine for one service, without any I/O: starting → ready → stopping → stopped.
 *
 * A service that exits unexpectedly is restarted after a delay (`backoff`), unless it has failed too
 * often (`quarantined`) or its settings forbid a restart (`exited`).
 *
 * A stop has up to three steps: draining, sending the stop signal to the main process, and sending
 * SIGKILL to all processes if the main process doesn't exit in time.
 */
export class ServiceCore {
  readonly #spec: ServiceSpec
  readonly #policy: RestartPolicy
  #state: ServiceState = 'stopped'
  #reason: ServiceReason | undefined
  #failure: ServiceFailure | undefined
  #restarts = 0
  #recentRestarts = 0
  #startedAtMs = 0
  #isRunning = false
  #isDraining = false
  /**
   * True while the service is being stopped because it didn't become ready in time. It is restarted
   * afterwards.
   */
  #missedReadyDeadline = false
  #stopSignal: NodeJS.Signals = 'SIGTERM'
  #stopTo: 'main' | 'all' = 'main'
  #stopTimeoutMs = 0
  #mayHang = false
  /**
   * Holds the `stop-timeout` reason once the service has been sent SIGKILL for not stopping in time. It
   * stays undefined if an operator forced the kill.
   */
  #stopTimeoutReason: ServiceReason | undefined
  #probePauseMs = PROBE_PAUSE_MS_MIN
  #probeAtMs: number | undefined
  /** When a probe first reported the current problem. */
  #problemSinceMs = 0
  #readyByMs: number | undefined
  #signalAtMs: number | undefined
  #killAtMs: number | undefined
  #restartAtMs: number | undefined

  constructor(spec: ServiceSpec, random: Random) {
    this.#spec = spec
    this.#policy = new RestartPolicy(spec.restart, random)
  }

  get state(): ServiceState {
    return this.#state
  }

  get reason(): ServiceReason | undefined {
    return this.#reason
  }

  /** The most recent failure, which is kept even after the service is running again. */
  get failure(): ServiceFailure | undefined {
    return this.#failure
  }

  get restarts(): number {
    return this.#restarts
  }

  get recentRestarts(): number {
    return this.#recentRestarts
  }

  get failures(): number {
    return this.#policy.failures
  }

  start(): ServiceEffect[] {
    if (this.#state !== 'stopped') return []
    this.#policy.reset()
    return this.#spawn()
  }

  /** Sets the reason why a stopped service is not started yet. */
  setWaitReason(reason: ServiceReason): ServiceEffect[] {
    return this.#state === 'stopped' ? this.#enterState('stopped', reason) : []
  }

  /**
   * Adopts an instance that a previous agent started.
   * @param wasReady true if the instance has been ready before, in which case the readiness timeout
   *   doesn't apply
   * @param isOutdated true if the instance was started with an old spec, whose readiness probe is
   *   unknown
   */
  adopted(nowMs: number, wasReady: boolean, isOutdated: boolean): ServiceEffect[] {
    this.#isRunning = true
    this.#startedAtMs = nowMs
    if (isOutdated) return this.#enterState(wasReady ? 'ready' : 'starting', undefined)
    return [
      ...this.#enterState('starting', undefined),
      ...this.#startProbing(wasReady ? undefined : nowMs),
    ]
  }

  spawned(nowMs: number): ServiceEffect[] {
    this.#isRunning = true
    this.#startedAtMs = nowMs
    // The service was asked to stop while it was starting.
    if (this.#state === 'stopping') return [REPORT, ...this.#sendStopSignal(nowMs)]
    return [REPORT, ...this.#startProbing(nowMs)]
  }

  spawnFailed(message: string, nowMs: number, output: readonly string[] = []): ServiceEffect[] {
    this.#startedAtMs = nowMs // A failed start counts as a run of 0 ms.
    return this.exited({ code: 'not-started', words: message }, nowMs, output)
  }

  /**
   * Handles the result of a readiness probe.
   * @param problem why the probe failed, or undefined if it succeeded
   * @param advice which setting to change, if waiting is unlikely to fix the problem
   */
  probed(problem: string | undefined, nowMs: number, advice?: ReadyAdvice): ServiceEffect[] {
    if (this.#state !== 'starting' || !this.#isRunning) return []
    if (problem === undefined) return this.#enterState('ready', undefined)
    if (this.#failedProbe?.problem !== problem) this.#problemSinceMs = nowMs
    const lastingMs = advice?.code === 'ready-server-error' ? LASTING_ERROR_MS : LASTING_MS
    // `isLasting` tells commands to stop waiting for the service. Don't set it if the process listens
    // only on other ports, because some programs open a metrics or debugger port long before their main
    // port.
    const isLasting =
      advice?.code !== 'ready-other-port' &&
      this.#spec.ready.timeout === undefined &&
      nowMs - this.#problemSinceMs >= lastingMs
    const more = advice && { also: advice, ...(isLasting && { isLasting }) }
    this.#reason = { code: 'probe-failed', problem, ...more }
    this.#probeAtMs = nowMs + this.#probePauseMs
    this.#probePauseMs = Math.min(PROBE_PAUSE_MS_MAX, this.#probePauseMs * 1.25)
    return []
  }

  /**
   * Called when another process has taken the service's port. The instance is restarted unless it
   * becomes ready again in time.
   */
  lostPort(nowMs: number): ServiceEffect[] {
    if (this.#state !== 'ready') return []
    return [...this.#enterState('starting', undefined), ...this.#startProbing(nowMs)]
  }

  /**
   * Handles the exit of the main process, and decides whether to restart the service.
   * @param output the most recent output of the instance
   */
  exited(reason: ServiceReason, nowMs: number, output: readonly string[] = []): ServiceEffect[] {
    const wasAskedToStop = this.#state === 'stopping' && !this.#missedReadyDeadline
    // If the service was stopped for not becoming ready in time, report that as the cause rather than
    // the signal that terminated it.
    const cause = (this.#missedReadyDeadline ? this.#reason : undefined) ?? reason
    this.#isRunning = false
    this.#isDraining = false
    this.#missedReadyDeadline = false
    if (wasAskedToStop) return this.#enterState('stopped', this.#stopTimeoutReason ?? reason)
    if (isFinalExit(this.#spec.restart, cause) || this.#jobMayHaveSucceeded(cause))
      return this.exitedPermanently(cause, output)
    const ranMs = nowMs - this.#startedAtMs
    if (ranMs >= LONG_RUN_MS) this.#recentRestarts = 0
    const delayMs = this.#policy.recordExitAndGetDelayMs(ranMs)
    this.#failure = { ...describeFailure(cause, output), ranMs }
    if (delayMs === undefined) return this.#enterState('quarantined', this.#failure.reason)
    const effects = this.#enterState('backoff', this.#failure.reason)
    const isLoop = this.#recentRestarts >= CRASH_LOOP.restarts
    this.#restartAtMs = nowMs + Math.max(delayMs, isLoop ? CRASH_LOOP.periodMsMin - ranMs : 0)
    return effects
  }

  /**
   * Records that the service has exited and won't be restarted. The exit may have happened under a
   * previous agent.
   */
  exitedPermanently(reason: ServiceReason, output: readonly string[] = []): ServiceEffect[] {
    this.#failure = isSuccessfulExit(this.#spec.restart, reason)
      ? undefined
      : describeFailure(reason, output)
    return this.#enterState('exited', this.#failure?.reason ?? reason)
  }

  /** Quarantines a service that has exited, so that it isn't restarted. */
  giveUp(): ServiceEffect[] {
    if (this.#isRunning || (this.#state !== 'backoff' && this.#state !== 'starting')) return []
    return this.#enterState('quarantined', this.#failure?.reason)
  }

  /**
   * Stops the service. If the service is already stopping, a call without `drain` ends the drain and
   * can shorten the timeout.
   */
  stop(
    nowMs: number,
    {
      drain = false,
      settings = this.#spec.stop,
      timeoutMs = settings.timeout,
      mayHang = false,
    }: StopOptions = {},
    reason: ServiceReason = { code: 'asked-to-stop' },
  ): ServiceEffect[] {
    this.#missedReadyDeadline = false
    if (this.#state === 'stopping') return drain ? [] : this.#shortenStop(nowMs, timeoutMs)
    if (this.#state === 'stopped') return []
    if (this.#state === 'backoff' || this.#state === 'quarantined' || this.#state === 'exited')
      return this.#enterState('stopped', this.#reason) // Keep the failure as the reason.
    this.#stopSignal = settings.signal
    this.#stopTo = settings.to ?? 'main'
    this.#stopTimeoutMs = timeoutMs
    this.#mayHang = mayHang
    const report = this.#enterState('stopping', reason)
    if (!this.#isRunning) return report // The start hasn't finished yet, so `spawned` will send the signal.
    if (!drain) return [...report, ...this.#sendStopSignal(nowMs)]
    this.#isDraining = true
    const waitsForSilentBalancers = settings.silent === 'wait'
    const limitMs = waitsForSilentBalancers ? Number.POSITIVE_INFINITY : settings.drain + DRAIN_EXTRA_MS
    this.#signalAtMs = nowMs + limitMs
    this.#killAtMs = this.#signalAtMs + timeoutMs
    // Drain before reporting the new state. Otherwise, load balancers would see the service as down
    // instead of draining.
    return [{ kind: 'drain' }, ...report]
  }

  /**
   * Shortens a stop in progress, so that SIGKILL is sent within `timeoutMs`. The time counts from now
   * or, during a drain, from the end of the drain.
   */
  limitStopTimeout(nowMs: number, timeoutMs: number): void {
    this.#stopTimeoutMs = Math.min(this.#stopTimeoutMs, timeoutMs)
    if (this.#killAtMs === undefined) return // The instance hasn't started yet, or was already killed.
    this.#killAtMs = Math.min(this.#killAtMs, (this.#signalAtMs ?? nowMs) + timeoutMs)
  }

  #shortenStop(nowMs: number, timeoutMs: number): ServiceEffect[] {
    this.limitStopTimeout(nowMs, timeoutMs)
    return this.drained(nowMs)
  }

  /** Handles the end of the drain, whether or not it succeeded, by sending the stop signal. */
  drained(nowMs: number): ServiceEffect[] {
    return this.#isDraining ? this.#sendStopSignal(nowMs) : []
  }

  /** Returns the next action that is due, if there is one. Can be called at any time. */
  tick(nowMs: number): ServiceEffect[] {
    if (isDue(this.#signalAtMs, nowMs)) return this.#sendStopSignal(nowMs)
    if (isDue(this.#killAtMs, nowMs)) {
      this.#killAtMs = undefined
      if (this.#stopTimeoutMs > 0 && !this.#mayHang)
        this.#stopTimeoutReason = { code: 'stop-timeout', timeoutMs: this.#stopTimeoutMs }
      return [{ kind: 'signal', signal: 'SIGKILL', to: 'all' }]
    }
    if (isDue(this.#restartAtMs, nowMs)) {
      this.#restarts++
      this.#recentRestarts++
      return this.#spawn()
    }
    if (isDue(this.#readyByMs, nowMs)) return this.#stopAfterReadyTimeout(nowMs)
    if (!isDue(this.#probeAtMs, nowMs)) return []
    this.#probeAtMs = undefined
    return [{ kind: 'probe', timeoutMs: PROBE_TIMEOUT_MS }]
  }

  nextTickMs(): number | undefined {
    const times = [
      this.#signalAtMs,
      this.#killAtMs,
      this.#restartAtMs,
      this.#readyByMs,
      this.#probeAtMs,
    ]
    const due = times.filter(atMs => atMs !== undefined)
    return due.length === 0 ? undefined : Math.min(...due)
  }

  /**
   * Returns true if a service that is meant to run to completion exited with an unknown status. It may
   * have succeeded, so Muster leaves it to an operator to decide whether to run it again. This never
   * applies to a service with a port, because such a service is a server.
   */
  #jobMayHaveSucceeded(reason: ServiceReason): boolean {
    const { restart, port, hasAutoPort, containerPort } = this.#spec
    const isServer = (port ?? containerPort) !== undefined || hasAutoPort === true
    const isLost = reason.code === 'exited' && reason.status === undefined
    return isLost && !isServer && isFinalExit(restart, { code: 'exited', status: 0 })
  }

  get #failedProbe() {
    return this.#reason?.code === 'probe-failed' ? this.#reason : undefined
  }

  get #readyTimeoutMs(): number {
    return this.#spec.ready.timeout ?? READY_TIMEOUT_MS
  }

  #spawn(): ServiceEffect[] {
    return [...this.#enterState('starting', undefined), { kind: 'spawn' }]
  }

  /**
   * Starts readiness probes, or marks the service as ready if it has no probe.
   * @param startMs when the readiness timeout begins, or undefined if there is no timeout
   */
  #startProbing(startMs: number | undefined): ServiceEffect[] {
    // A service with `port: auto` is always probed, although this spec doesn't contain its port yet.
    const spec = this.#spec
    const hasProbe =
      spec.hasAutoPort === true || reportsOwnReadiness(spec) || toProbeTarget(spec) !== undefined
    if (!hasProbe) return this.#enterState('ready', undefined)
    this.#probePauseMs = PROBE_PAUSE_MS_MIN
    this.#readyByMs = startMs === undefined ? undefined : startMs + this.#readyTimeoutMs
    return [{ kind: 'probe', timeoutMs: PROBE_TIMEOUT_MS }]
  }

  #stopAfterReadyTimeout(nowMs: number): ServiceEffect[] {
    const { problem, also = { code: 'ready-more-time' } } = this.#failedProbe ?? {}
    const timeoutMs = this.#readyTimeoutMs
    const effects = this.stop(nowMs, {}, { code: 'ready-timeout', timeoutMs, problem, also })
    this.#missedReadyDeadline = true
    return effects
  }

  #sendStopSignal(nowMs: number): ServiceEffect[] {
    this.#isDraining = false
    this.#signalAtMs = undefined
    // If a drain has already scheduled SIGKILL, never postpone it.
    this.#killAtMs = Math.min(this.#killAtMs ?? Number.POSITIVE_INFINITY, nowMs + this.#stopTimeoutMs)
    return [{ kind: 'signal', signal: this.#stopSignal, to: this.#stopTo }]
  }

  #enterState(state: ServiceState, reason: ServiceReason | undefined): ServiceEffect[] {
    this.#state = state
    this.#reason = reason
    this.#stopTimeoutReason = undefined
    this.#probeAtMs = undefined
    this.#readyByMs = undefined
    this.#signalAtMs = undefined
    this.#killAtMs = undefined
    this.#restartAtMs = undefined
    return [REPORT]
  }
}

function isDue(atMs: number | undefined, nowMs: number): boolean {
  return atMs !== undefined && atMs <= nowMs
}
