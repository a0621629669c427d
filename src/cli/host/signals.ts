import type { Agent } from '../../agent/index.ts'
import { isContainerMainProcess, isUnitRestarting, type Log } from '../../base/tools/index.ts'

/**
 * Handles the process's signals, including those that arrive while the agent is still starting:
 * - SIGTERM and SIGINT make the agent drain, leave the cluster and stop. A second signal stops it
 *   immediately.
 * - SIGUSR2 starts a handover: the agent exits, while the services and HAProxy keep running.
 * - SIGTERM from `systemctl restart` also starts a handover, so that restarting the only load balancer
 *   doesn't interrupt the site. The next agent then restarts the services one by one.
 * - SIGHUP reloads the configuration. If the agent is still starting, the reload waits until it is up.
 *
 * A signal that stops the agent also aborts a startup that is still in progress.
 */
export class Signals {
  /** The process's exit code, which is 1 if the agent didn't shut down cleanly. */
  exitCode = 0
  readonly #log: Log
  readonly #skipsLeaveOnInterrupt: boolean
  readonly #startAborter = new AbortController()
  /**
   * Aborts if a second signal arrives during startup. Services that have already started are then
   * stopped immediately.
   */
  readonly #forceAborter = new AbortController()
  /** Tells `startAgent` about signals that arrive during startup. */
  readonly startupAbort = {
    signal: this.#startAborter.signal,
    forceStop: this.#forceAborter.signal,
    keepsServices: false, // true after SIGUSR2
  }
  /** `#agent` and `#reload` are undefined until the agent is up. */
  #agent: Agent | undefined
  #reload: (() => void) | undefined
  #stopSignalCount = 0
  /** True if the agent should leave the cluster when it stops. */
  #mustLeave = true
  #hasPendingReload = false

  constructor(log: Log, skipsLeaveOnInterrupt: boolean) {
    this.#log = log
    this.#skipsLeaveOnInterrupt = skipsLeaveOnInterrupt
    process
      .on('SIGTERM', name => void this.#handleSigterm(name))
      .on('SIGINT', name => this.#stopAgent(name))
    process.on('SIGUSR2', () => this.#handOver())
    process.on('SIGHUP', () => {
      if (this.#reload === undefined) this.#hasPendingReload = true
      else this.#reload()
    })
    // HashiCorp's Serf prints metrics on SIGUSR1, so its former users may send that signal to Muster.
    // Without a handler, Node would react by opening its debugger to all local users.
    process.on('SIGUSR1', () =>
      log.info({}, 'Muster does not print metrics on SIGUSR1; use muster status instead'),
    )
  }

  /**
   * Connects the signal handlers to the agent, and acts on any signals that arrived during startup.
   * Call this once the agent is up.
   */
  attach(agent: Agent, reload: () => void): void {
    this.#agent = agent
    this.#reload = reload
    const mustStop = this.#startAborter.signal.aborted // a signal arrived during startup
    if (mustStop && this.startupAbort.keepsServices) this.#reportIfShutdownFails(agent.handover())
    else if (mustStop) this.#reportIfShutdownFails(agent.stop({ leave: this.#mustLeave }))
    // Calling `stop` a second time stops the agent immediately.
    if (this.#forceAborter.signal.aborted) this.#reportIfShutdownFails(agent.stop({ leave: false }))
    if (this.#hasPendingReload) reload()
  }

  /**
   * Disconnects the signal handlers from the agent. Call this before starting another agent in the same
   * process.
   */
  detach(): void {
    this.#agent = undefined
    this.#reload = undefined
    this.#hasPendingReload = false
  }

  async #handleSigterm(name: NodeJS.Signals): Promise<void> {
    const agent = this.#agent
    if (agent === undefined || this.#stopSignalCount > 0 || !(await isUnitRestarting()))
      return this.#stopAgent(name)
    this.#log.info(
      {},
      'systemd is restarting the agent; HAProxy keeps running, and the services keep running until the next agent restarts them',
    )
    this.#reportIfShutdownFails(agent.handover({ restartServices: true }))
  }

  #stopAgent(name: NodeJS.Signals): void {
    const isFirst = this.#stopSignalCount++ === 0
    const message = isFirst
      ? 'caught a signal; the agent is draining and will then stop. Send a second signal to stop it immediately'
      : 'caught a second signal; stopping now'
    this.#log.info({ signal: name }, message)
    const skipsLeave = name === 'SIGINT' && this.#skipsLeaveOnInterrupt
    this.#mustLeave = isFirst && !skipsLeave
    if (this.#agent !== undefined)
      return this.#reportIfShutdownFails(this.#agent.stop({ leave: this.#mustLeave }))
    this.#startAborter.abort(new Error(`received ${name} while the agent was starting`))
    if (!isFirst) this.#forceAborter.abort()
  }

  #handOver(): void {
    if (isContainerMainProcess())
      return this.#log.warn(
        {},
        'ignoring SIGUSR2, because a handover would stop the container along with the agent',
      )
    this.#log.info({}, 'caught SIGUSR2; handing over')
    if (this.#agent !== undefined) return this.#reportIfShutdownFails(this.#agent.handover())
    // If SIGTERM or SIGINT has already aborted the startup, the services are being stopped, and it is
    // too late to keep them running.
    if (!this.#startAborter.signal.aborted) this.startupAbort.keepsServices = true
    this.#startAborter.abort(new Error('received SIGUSR2 while the agent was starting'))
  }

  #reportIfShutdownFails(shutdown: Promise<void>): void {
    shutdown.catch((error: unknown) => {
      this.exitCode = 1
      this.#log.error({ error: String(error) }, 'the agent did not shut down cleanly')
    })
  }
}
