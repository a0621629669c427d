import { type Clock, deferred, type Log, messageOf, type Scope } from '../base/tools/index.ts'
import type { HostConditions } from '../host/announce/index.ts'
import type { Serf } from '../gossip/serf/index.ts'
import type { ServiceReason, Supervisor } from '../host/supervisor/index.ts'
import type { Configuring } from './apply/configuring.ts'
import { otherBalancers } from '../cluster/tags/index.ts'
import type { Components } from './component.ts'
import { type HostServices, budgetWaitMsOf } from './services/services.ts'

interface AgentParts {
  readonly node: string
  readonly configuring: Configuring
  readonly clock: Clock
  readonly log: Log
  /** The maximum time for `stop`, in ms. Undefined if there is no limit. */
  readonly stopTimeoutMs: number | undefined
  readonly serf: Serf
  readonly supervisor: Supervisor
  readonly services: HostServices
  readonly components: Components
  readonly conditions: Pick<HostConditions, 'announceStop'>
}

/** The agent. `stop` also stops its services and HAProxy; `handover` keeps them running. */
export class Agent {
  readonly node: string
  readonly configuring: Configuring
  readonly #parts: AgentParts
  readonly #ended = deferred()
  readonly ended = this.#ended.promise
  #scope: Scope | undefined
  #ending: Promise<void> | undefined
  #isStopRequested = false
  #isLeaving = false
  #isRestarting = false
  #failure: ServiceReason | undefined
  /** Aborted by a second call of `stop`. Then all services are killed. */
  readonly #forceStop = new AbortController()
  readonly forcedStop = this.#forceStop.signal

  constructor(parts: AgentParts) {
    this.#parts = parts
    this.node = parts.node
    this.configuring = parts.configuring
  }

  /**
   * The reason why the main service has failed permanently. Set only if that failure ended the agent.
   */
  get failure(): ServiceReason | undefined {
    return this.#failure
  }

  /** Ends the agent because its main service has failed permanently. */
  endAfter(failure: ServiceReason | undefined): void {
    this.#failure = failure
    void this.stop({ leave: true })
  }

  /**
   * True if a command has asked this node to leave. Then the service manager must not restart the
   * agent.
   */
  get isLeaving(): boolean {
    return this.#isLeaving
  }

  /** True if this process must start a new agent after the current agent has ended. */
  get isRestarting(): boolean {
    return this.#isRestarting && !this.#isStopRequested
  }

  /**
   * Hands over to a new agent in the same process. Does nothing if this agent is already ending or
   * leaving.
   */
  restart(): void {
    if (this.#ending !== undefined || this.#isLeaving) return
    this.#isRestarting = true
    this.handover().catch((failure: unknown) =>
      this.#parts.log.error({ reason: messageOf(failure) }, 'the agent failed to shut down cleanly'),
    )
  }

  /**
   * Takes ownership of the scope with everything that was started for this agent. `#end` releases the
   * scope.
   */
  takeOwnership(scope: Scope): void {
    this.#scope = scope
  }

  /**
   * Drains and stops the services, then leaves the cluster. The agent and HAProxy keep running.
   */
  async leave(): Promise<void> {
    this.#isLeaving = true
    const { components, services } = this.#parts
    const forceStop = this.#forceStop.signal
    await components.prepareToLeave(forceStop)
    const beforeDatabases = () => components.finishWork(forceStop)
    await services.stopAll({ drain: true, forceStop, beforeDatabases })
    await this.#leaveCluster()
  }

  /**
   * Drains and stops the services, leaves the cluster and stops HAProxy. A second call kills the services.
   * @param options.leave if false, the agent neither drains nor leaves, so other members see it as
   *   failed
   */
  stop({ leave }: { readonly leave: boolean }): Promise<void> {
    if (this.#isStopRequested) this.#forceStop.abort()
    this.#isStopRequested = true
    this.#ending ??= this.#end(() => this.#stopInTime({ leave }))
    return this.#ending
  }

  /** Stops the agent after `leave`. If the agent is ending already, only waits for that. */
  async stopAfterLeave(): Promise<void> {
    const hasLeft = this.#parts.serf.state() === 'left' // false if `leave` failed
    this.#ending ??= this.#end(() => this.#stopAll({ leave: !hasLeft }))
    await this.#ending
  }

  /**
   * Ends without leaving the cluster. The next agent on this host adopts services and HAProxy.
   * @param options.restartServices the next agent also restarts the services, one by one
   */
  handover({ restartServices = false } = {}): Promise<void> {
    const { components, supervisor, services } = this.#parts
    this.#ending ??= this.#end(async () => {
      try {
        await components.stop('handover')
      } finally {
        if (restartServices) services.restartAll()
        await supervisor.detach()
      }
    })
    return this.#ending
  }

  async #end(stopParts: () => Promise<void>): Promise<void> {
    try {
      await stopParts()
    } finally {
      try {
        await this.#scope?.[Symbol.asyncDispose]()
      } finally {
        this.#ended.resolve()
      }
    }
  }

  /**
   * Stops everything within `stopTimeoutMs`, if that limit is set. The drains may take half of this
   * time. After them, the services have a third of it to exit.
   */
  async #stopInTime(options: { readonly leave: boolean }): Promise<void> {
    const { clock, supervisor, stopTimeoutMs: maxMs } = this.#parts
    if (maxMs === undefined) return await this.#stopAll(options)
    const endDrains = () =>
      void supervisor.stopServices({ owner: 'configuration', timeoutMs: maxMs / 3 })
    const drainMsMax = maxMs / 2
    const timers = [
      clock.after(drainMsMax, endDrains),
      clock.after(maxMs * 0.9, () => this.#forceStop.abort()),
    ]
    await this.#stopAll(options, drainMsMax)
    for (const timer of timers) timer.cancel()
  }

  async #stopAll({ leave }: { readonly leave: boolean }, drainMsMax?: number): Promise<void> {
    const { services, supervisor, components, clock, log } = this.#parts
    const { signal } = this.#forceStop
    const sinceMs = clock.nowMs()
    if (leave) this.#parts.conditions.announceStop()
    await this.#withGracePeriod(leave ? budgetWaitMsOf(drainMsMax) : 0, graceOver =>
      components.prepareToLeave(graceOver),
    )
    const beforeDatabases = () => {
      const restMs = sinceMs + (drainMsMax ?? Number.POSITIVE_INFINITY) - clock.nowMs()
      return this.#withGracePeriod(restMs, graceOver => components.finishWork(graceOver))
    }
    await services.stopAll({ drain: leave, forceStop: signal, drainMsMax, sinceMs, beforeDatabases })
    const logFailure = (failure: unknown) =>
      log.warn({ reason: messageOf(failure) }, 'cannot leave the cluster; stopping the agent anyway')
    if (leave) await Promise.race([this.#leaveCluster().catch(logFailure), aborted(signal)])
    await Promise.race([components.stop('stop'), aborted(signal)])
    // If the signal was aborted, HAProxy may still run.
    const kill = () => supervisor.stop({ timeoutMs: 0 })
    signal.addEventListener('abort', () => void kill(), { once: true })
    await (signal.aborted ? kill() : supervisor.stop())
  }

  /**
   * Runs `wait` with the signal `graceOver`, which is aborted after `maxMs` or by a second call of
   * `stop`.
   */
  async #withGracePeriod(
    maxMs: number,
    wait: (graceOver: AbortSignal) => Promise<void>,
  ): Promise<void> {
    const timeout = new AbortController()
    const timer = this.#parts.clock.after(maxMs, () => timeout.abort())
    await wait(AbortSignal.any([this.#forceStop.signal, timeout.signal])).finally(() => timer.cancel())
  }

  /**
   * Leaves the cluster. Also sends the leave message directly to the balancers, because gossip takes
   * longer.
   */
  async #leaveCluster(): Promise<void> {
    const { serf } = this.#parts
    await serf.leave({ directTo: otherBalancers(serf) })
  }
}

function aborted(signal: AbortSignal): Promise<void> {
  return new Promise(resolve => {
    if (signal.aborted) resolve()
    signal.addEventListener('abort', () => resolve(), { once: true })
  })
}
