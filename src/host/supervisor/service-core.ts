import type { Random } from '../../base/tools/index.ts'
import { isFinal, isSuccess } from './ends.ts'
import { describeFailure, type ServiceFailure } from './failure.ts'
import { RestartPolicy } from './restart-policy.ts'
import type { ReadyAdvice, ServiceReason } from './reason.ts'
import { readinessOf, saysWhenReady, type ServiceSpec } from './spec.ts'

/** The states of a service. Only a `ready` service should get traffic. */
export type ServiceState =
  | 'stopped'
  | 'starting'
  | 'ready'
  | 'stopping'
  | 'backoff'
  | 'quarantined'
  | 'exited'

/** An action that `ServiceCore` decides on, and `Service` performs. */
export type ServiceEffect =
  | { readonly kind: 'spawn' }
  | { readonly kind: 'probe'; readonly timeoutMs: number }
  | { readonly kind: 'drain' }
  | { readonly kind: 'signal'; readonly signal: NodeJS.Signals; readonly to: 'main' | 'all' }
  | { readonly kind: 'report' }

interface StopOptions {
  /** Takes the service out of traffic first. Default false. */
  readonly drain?: boolean
  /** Time from the stop signal to SIGKILL, instead of `stop.timeout`. 0 kills at once. */
  readonly timeoutMs?: number | undefined
  /** The settings of the stop. Default: those that the service was started with. */
  readonly settings?: ServiceSpec['stop']
  /**
   * True if the instance is known to be hung or failing. A SIGKILL at the timeout is then not reported
   * as a too short `stop.timeout`. Default false.
   */
  readonly mayHang?: boolean
}

/** The first pause between probes. Each pause is a quarter longer than the previous one. */
const PROBE_PAUSE_MS_MIN = 10
const PROBE_PAUSE_MS_MAX = 100
const PROBE_TIMEOUT_MS = 2000
export const READY_TIMEOUT_MS = 60_000
/**
 * If probes get the same wrong response, such as 404, for this time, the problem is marked `isLasting`.
 * Some servers give such responses briefly while they start.
 */
const LASTING_MS = 3_000
/** The same for status 500, which an application may give until it has reached its database. */
const LASTING_ERROR_MS = 10_000
/** Extra time after `stop.drain`: 5 s for the last requests, and 1 s as a reserve. */
const DRAIN_EXTRA_MS = 6_000
/** After a run of this length, earlier restarts are not recent. Kubernetes resets its backoff after the same time. */
const LONG_RUN_MS = 10 * 60_000
/** After this many recent restarts, a service starts at most once a second, whatever its settings say. */
const LOOP = { restarts: 30, periodMsMin: 1_000 }

const REPORT: ServiceEffect = { kind: 'report' }

/**
 * State machine of one service, without I/O: starting → ready → stopping → stopped. A service
 * that ends by itself is restarted after a pause (`backoff`), but not after too many failures
 * (`quarantined`), or if its settings forbid it (`exited`).
 * A stop has up to three steps: the drain, the stop signal to the main
 * process, and SIGKILL to all processes if the main process does not end in time.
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
  /** True while a service stops because it was not ready in time. Then it is restarted. */
  #missedReadyDeadline = false
  #stopSignal: NodeJS.Signals = 'SIGTERM'
  #stopTo: 'main' | 'all' = 'main'
  #stopTimeoutMs = 0
  #mayHang = false
  /**
   * The reason `stop-timeout`, set when the service gets SIGKILL for not stopping in time. It is not set
   * for a kill that an operator has forced.
   */
  #overdue: ServiceReason | undefined
  #probePauseMs = PROBE_PAUSE_MS_MIN
  #probeAtMs: number | undefined
  /** Time of the first probe that had the current problem. */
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

  /** The last failure, also if the service runs again. */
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
    return this.#state === 'stopped' ? this.#enter('stopped', reason) : []
  }

  /**
   * Adopts an instance that an earlier agent has started.
   * @param wasReady the instance has already been ready, so there is no ready timeout
   * @param isOutdated the instance has an old specification, whose readiness probe is unknown
   */
  adopted(nowMs: number, wasReady: boolean, isOutdated: boolean): ServiceEffect[] {
    this.#isRunning = true
    this.#startedAtMs = nowMs
    if (isOutdated) return this.#enter(wasReady ? 'ready' : 'starting', undefined)
    return [...this.#enter('starting', undefined), ...this.#startProbing(wasReady ? undefined : nowMs)]
  }

  spawned(nowMs: number): ServiceEffect[] {
    this.#isRunning = true
    this.#startedAtMs = nowMs
    if (this.#state === 'stopping') return [REPORT, ...this.#signal(nowMs)] // stopped while starting
    return [REPORT, ...this.#startProbing(nowMs)]
  }

  spawnFailed(message: string, nowMs: number, output: readonly string[] = []): ServiceEffect[] {
    this.#startedAtMs = nowMs // a failed start counts as a run of 0 ms
    return this.exited({ code: 'not-started', words: message }, nowMs, output)
  }

  /**
   * @param problem undefined if the probe succeeded
   * @param advice given if waiting is unlikely to help
   */
  probed(problem: string | undefined, nowMs: number, advice?: ReadyAdvice): ServiceEffect[] {
    if (this.#state !== 'starting' || !this.#isRunning) return []
    if (problem === undefined) return this.#enter('ready', undefined)
    if (this.#failedProbe?.problem !== problem) this.#problemSinceMs = nowMs
    const lastingMs = advice?.code === 'ready-server-error' ? LASTING_ERROR_MS : LASTING_MS
    // Some programs open a port for metrics or a debugger long before their own.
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

  /** Another process has taken the port. The instance is restarted unless it gets ready again in time. */
  lostPort(nowMs: number): ServiceEffect[] {
    if (this.#state !== 'ready') return []
    return [...this.#enter('starting', undefined), ...this.#startProbing(nowMs)]
  }

  /**
   * The main process has ended.
   * @param output the last output of the instance
   */
  exited(reason: ServiceReason, nowMs: number, output: readonly string[] = []): ServiceEffect[] {
    const wasAskedToStop = this.#state === 'stopping' && !this.#missedReadyDeadline
    // If the service was not ready in time, that is the cause, not the signal that ended it.
    const cause = (this.#missedReadyDeadline ? this.#reason : undefined) ?? reason
    this.#isRunning = false
    this.#isDraining = false
    this.#missedReadyDeadline = false
    if (wasAskedToStop) return this.#enter('stopped', this.#overdue ?? reason)
    if (isFinal(this.#spec.restart, cause) || this.#mayBeDone(cause)) return this.ended(cause, output)
    const ranMs = nowMs - this.#startedAtMs
    if (ranMs >= LONG_RUN_MS) this.#recentRestarts = 0
    const delayMs = this.#policy.restartDelayMs(ranMs)
    this.#failure = { ...describeFailure(cause, output), ranMs }
    if (delayMs === undefined) return this.#enter('quarantined', this.#failure.reason)
    const effects = this.#enter('backoff', this.#failure.reason)
    const isLoop = this.#recentRestarts >= LOOP.restarts
    this.#restartAtMs = nowMs + Math.max(delayMs, isLoop ? LOOP.periodMsMin - ranMs : 0)
    return effects
  }

  /** Notes that the service has ended for good, perhaps under an earlier agent. */
  ended(reason: ServiceReason, output: readonly string[] = []): ServiceEffect[] {
    this.#failure = isSuccess(this.#spec.restart, reason) ? undefined : describeFailure(reason, output)
    return this.#enter('exited', this.#failure?.reason ?? reason)
  }

  /** Gives up a service that has ended, so that it is not restarted. */
  giveUp(): ServiceEffect[] {
    if (this.#isRunning || (this.#state !== 'backoff' && this.#state !== 'starting')) return []
    return this.#enter('quarantined', this.#failure?.reason)
  }

  /** Stops the service. A second call without `drain` ends the drain, and can shorten the timeout. */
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
      return this.#enter('stopped', this.#reason) // keeps the failure as the reason
    this.#stopSignal = settings.signal
    this.#stopTo = settings.to ?? 'main'
    this.#stopTimeoutMs = timeoutMs
    this.#mayHang = mayHang
    const report = this.#enter('stopping', reason)
    if (!this.#isRunning) return report // the start is not complete; `spawned` will send the signal
    if (!drain) return [...report, ...this.#signal(nowMs)]
    this.#isDraining = true
    const waitsForSilentBalancers = settings.silent === 'wait'
    const limitMs = waitsForSilentBalancers ? Number.POSITIVE_INFINITY : settings.drain + DRAIN_EXTRA_MS
    this.#signalAtMs = nowMs + limitMs
    this.#killAtMs = this.#signalAtMs + timeoutMs
    // If `report` came first, balancers would see the service as down instead of draining.
    return [{ kind: 'drain' }, ...report]
  }

  /**
   * Shortens a stop in progress, so that SIGKILL comes within `timeoutMs`. That time counts from now.
   * During a drain, it counts from the end of the drain.
   */
  limitStop(nowMs: number, timeoutMs: number): void {
    this.#stopTimeoutMs = Math.min(this.#stopTimeoutMs, timeoutMs)
    if (this.#killAtMs === undefined) return // not started yet, or already killed
    this.#killAtMs = Math.min(this.#killAtMs, (this.#signalAtMs ?? nowMs) + timeoutMs)
  }

  #shortenStop(nowMs: number, timeoutMs: number): ServiceEffect[] {
    this.limitStop(nowMs, timeoutMs)
    return this.drained(nowMs)
  }

  /** Notes that the drain has ended, successfully or not. */
  drained(nowMs: number): ServiceEffect[] {
    return this.#isDraining ? this.#signal(nowMs) : []
  }

  /** Returns the next action that is due, if there is one. Can be called at any time. */
  tick(nowMs: number): ServiceEffect[] {
    if (isDue(this.#signalAtMs, nowMs)) return this.#signal(nowMs)
    if (isDue(this.#killAtMs, nowMs)) {
      this.#killAtMs = undefined
      if (this.#stopTimeoutMs > 0 && !this.#mayHang)
        this.#overdue = { code: 'stop-timeout', timeoutMs: this.#stopTimeoutMs }
      return [{ kind: 'signal', signal: 'SIGKILL', to: 'all' }]
    }
    if (isDue(this.#restartAtMs, nowMs)) {
      this.#restarts++
      this.#recentRestarts++
      return this.#spawn()
    }
    if (isDue(this.#readyByMs, nowMs)) return this.#stopUnready(nowMs)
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
   * True if a job has ended with an unknown exit status, so it may have succeeded. Muster does not
   * restart such a job, and leaves the decision to an operator. Always false for a service with a port,
   * because that is a server and not a job.
   */
  #mayBeDone(reason: ServiceReason): boolean {
    const { restart, port, hasAutoPort, containerPort } = this.#spec
    const isServer = (port ?? containerPort) !== undefined || hasAutoPort === true
    const isLost = reason.code === 'exited' && reason.status === undefined
    return isLost && !isServer && isFinal(restart, { code: 'exited', status: 0 })
  }

  get #failedProbe() {
    return this.#reason?.code === 'probe-failed' ? this.#reason : undefined
  }

  get #readyTimeoutMs(): number {
    return this.#spec.ready.timeout ?? READY_TIMEOUT_MS
  }

  #spawn(): ServiceEffect[] {
    return [...this.#enter('starting', undefined), { kind: 'spawn' }]
  }

  /** @param startMs start of the ready timeout, or undefined if there is no timeout */
  #startProbing(startMs: number | undefined): ServiceEffect[] {
    // With `port: auto`, this specification has no port yet.
    const spec = this.#spec
    const hasProbe = spec.hasAutoPort === true || saysWhenReady(spec) || readinessOf(spec) !== undefined
    if (!hasProbe) return this.#enter('ready', undefined)
    this.#probePauseMs = PROBE_PAUSE_MS_MIN
    this.#readyByMs = startMs === undefined ? undefined : startMs + this.#readyTimeoutMs
    return [{ kind: 'probe', timeoutMs: PROBE_TIMEOUT_MS }]
  }

  #stopUnready(nowMs: number): ServiceEffect[] {
    const { problem, also = { code: 'ready-more-time' } } = this.#failedProbe ?? {}
    const timeoutMs = this.#readyTimeoutMs
    const effects = this.stop(nowMs, {}, { code: 'ready-timeout', timeoutMs, problem, also })
    this.#missedReadyDeadline = true
    return effects
  }

  #signal(nowMs: number): ServiceEffect[] {
    this.#isDraining = false
    this.#signalAtMs = undefined
    // If a drain has already set the time of SIGKILL, the time can only become earlier.
    this.#killAtMs = Math.min(this.#killAtMs ?? Number.POSITIVE_INFINITY, nowMs + this.#stopTimeoutMs)
    return [{ kind: 'signal', signal: this.#stopSignal, to: this.#stopTo }]
  }

  #enter(state: ServiceState, reason: ServiceReason | undefined): ServiceEffect[] {
    this.#state = state
    this.#reason = reason
    this.#overdue = undefined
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
