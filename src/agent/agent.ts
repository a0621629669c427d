import { type Clock, type Log, messageOf, type Scope } from '../base/tools/index.ts'
import type { HostConditions } from '../host/announce/index.ts'
import type { Serf } from '../gossip/serf/index.ts'
import type { ServiceReason, Supervisor } from '../host/supervisor/index.ts'
import type { ConfigManager } from './apply/config-manager.ts'
import { listOtherBalancers } from '../cluster/tags/index.ts'
import type { Components } from './component.ts'
import { type HostServices, computeDisruptionBudgetWaitMs } from './services/services.ts'

interface AgentParts {
  readonly node: string
  readonly configuring: ConfigManager
  readonly clock: Clock
  readonly log: Log
  /** The time limit for `stop`, in milliseconds, or undefined if there is no limit. */
  readonly stopTimeoutMs: number | undefined
  readonly serf: Serf
  readonly supervisor: Supervisor
  readonly services: HostServices
  readonly components: Components
  readonly conditions: Pick<HostConditions, 'announceStop'>
}

/**
 * A running agent, which can shut down in two ways. `stop` also stops the services and HAProxy, whereas
 * `handover` leaves them running for the next agent.
 */
export class Agent {
  readonly node: string
  readonly configuring: ConfigManager
  readonly #parts: AgentParts
  readonly #ended = Promise.withResolvers<void>()
  readonly ended = this.#ended.promise
  #scope: Scope | undefined
  #shutdown: Promise<void> | undefined
  #isStopRequested = false
  #isLeaving = false
  #isRestarting = false
  #failure: ServiceReason | undefined
  /**
   * Aborts when `stop` is called a second time or is about to exceed its time limit. All services are
   * then killed.
   */
  readonly #forceStop = new AbortController()
  readonly forcedStop = this.#forceStop.signal

  constructor(parts: AgentParts) {
    this.#parts = parts
    this.node = parts.node
    this.configuring = parts.configuring
  }

  /**
   * If the agent stopped because its main service failed permanently, this is the reason for that
   * failure. Otherwise it is undefined.
   */
  get failure(): ServiceReason | undefined {
    return this.#failure
  }

  /** Stops the agent because its main service has failed permanently. */
  stopAfterFailure(failure: ServiceReason | undefined): void {
    this.#failure = failure
    void this.stop({ leave: true })
  }

  /**
   * True if a command has asked this node to leave the cluster. In that case, the service manager must
   * not restart the agent.
   */
  get isLeaving(): boolean {
    return this.#isLeaving
  }

  /** True if this process must start a new agent once the current agent has shut down. */
  get isRestarting(): boolean {
    return this.#isRestarting && !this.#isStopRequested
  }

  /**
   * Hands over to a new agent in the same process. Does nothing if this agent is already shutting down
   * or leaving the cluster.
   */
  restart(): void {
    if (this.#shutdown !== undefined || this.#isLeaving) return
    this.#isRestarting = true
    this.handover().catch((failure: unknown) =>
      this.#parts.log.error({ reason: messageOf(failure) }, 'the agent failed to shut down cleanly'),
    )
  }

  /**
   * Takes ownership of the scope that holds all of the agent's resources, so that they are released
   * when the agent shuts down.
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
   * Drains and stops the services, leaves the cluster and stops HAProxy. A second call kills the
   * services.
   * @param options.leave If false, the agent neither drains the services nor leaves the cluster, so the
   *   other members consider it failed.
   */
  stop({ leave }: { readonly leave: boolean }): Promise<void> {
    if (this.#isStopRequested) this.#forceStop.abort()
    this.#isStopRequested = true
    this.#shutdown ??= this.#shutDown(() => this.#stopWithinTimeout({ leave }))
    return this.#shutdown
  }

  /**
   * Stops the agent after a call to `leave`. If the agent is already shutting down, waits for the
   * shutdown to finish.
   */
  async stopAfterLeave(): Promise<void> {
    const hasLeft = this.#parts.serf.state() === 'left' // false if `leave` failed
    this.#shutdown ??= this.#shutDown(() => this.#stopAll({ leave: !hasLeft }))
    await this.#shutdown
  }

  /**
   * Shuts the agent down without leaving the cluster. The services and HAProxy keep running, and the
   * next agent on this host adopts them.
   * @param options.restartServices If true, the next agent restarts the services one by one.
   */
  handover({ restartServices = false } = {}): Promise<void> {
    const { components, supervisor, services } = this.#parts
    this.#shutdown ??= this.#shutDown(async () => {
      try {
        await components.stop('handover')
      } finally {
        if (restartServices) services.restartAll()
        await supervisor.detach()
      }
    })
    return this.#shutdown
  }

  async #shutDown(stopParts: () => Promise<void>): Promise<void> {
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
   * Stops everything within `stopTimeoutMs`, if that limit is set. Draining may take half of that time,
   * and the services then have a third of it to exit. Anything that is still running at 90% of the
   * limit is killed.
   */
  async #stopWithinTimeout(options: { readonly leave: boolean }): Promise<void> {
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
    await this.#withGracePeriod(leave ? computeDisruptionBudgetWaitMs(drainMsMax) : 0, graceOver =>
      components.prepareToLeave(graceOver),
    )
    const beforeDatabases = () => {
      const remainingMs = sinceMs + (drainMsMax ?? Number.POSITIVE_INFINITY) - clock.nowMs()
      return this.#withGracePeriod(remainingMs, graceOver => components.finishWork(graceOver))
    }
    await services.stopAll({ drain: leave, forceStop: signal, drainMsMax, sinceMs, beforeDatabases })
    const logFailure = (failure: unknown) =>
      log.warn({ reason: messageOf(failure) }, 'cannot leave the cluster; stopping the agent anyway')
    if (leave) await Promise.race([this.#leaveCluster().catch(logFailure), waitForAbort(signal)])
    await Promise.race([components.stop('stop'), waitForAbort(signal)])
    // Stop the supervisor last. After a forced stop, HAProxy may still be running and has to be killed.
    const kill = () => supervisor.stop({ timeoutMs: 0 })
    signal.addEventListener('abort', () => void kill(), { once: true })
    await (signal.aborted ? kill() : supervisor.stop())
  }

  /** Calls `wait` with a signal that aborts after `maxMs`, or earlier if the stop is forced. */
  async #withGracePeriod(
    maxMs: number,
    wait: (graceOver: AbortSignal) => Promise<void>,
  ): Promise<void> {
    const timeout = new AbortController()
    const timer = this.#parts.clock.after(maxMs, () => timeout.abort())
    await wait(AbortSignal.any([this.#forceStop.signal, timeout.signal])).finally(() => timer.cancel())
  }

  /**
   * Leaves the cluster. The leave message is also sent directly to the load balancers, because gossip
   * would take longer to reach them.
   */
  async #leaveCluster(): Promise<void> {
    const { serf } = this.#parts
    await serf.leave({ directTo: listOtherBalancers(serf) })
  }
}

function waitForAbort(signal: AbortSignal): Promise<void> {
  return new Promise(resolve => {
    if (signal.aborted) resolve()
    signal.addEventListener('abort', () => resolve(), { once: true })
  })
}
