import { type Deps, messageOf, type Timer } from '../../../base/tools/index.ts'
import { describeFailure } from '../failure.ts'
import { LastOutput } from '../last-output.ts'
import type { RunEnd, ServiceReason } from '../reason.ts'
import type { Runtime, RuntimeEvents } from '../runtime.ts'
import type { ServiceSpec } from '../spec.ts'

interface CommandRunDeps extends Pick<Deps, 'clock' | 'log'> {
  readonly beforeStart?: () => Promise<void> | undefined
  readonly createRuntime: (events: RuntimeEvents) => Runtime
}

/**
 * One run of a service's `pre_deploy` command, or of a scheduled service. Like a service, the command
 * keeps running if the agent is killed, because interrupting a migration is worse than losing its
 * result.
 */
export class CommandRun {
  /** Resolves once the command has exited and its files have been removed. Never rejects. */
  readonly ended: Promise<RunEnd>
  readonly #spec: ServiceSpec
  readonly #deps: CommandRunDeps
  readonly #runtime: Runtime
  readonly #output = new LastOutput()
  readonly #exit = Promise.withResolvers<ServiceReason>()
  readonly #startAbort = new AbortController()
  readonly #started: Promise<void>
  #lineCount = 0
  #timer: Timer | undefined
  #stopCause: RunEnd | undefined
  #closing: Promise<void> | undefined

  /**
   * Starts or adopts the command.
   * @param spec the result of `buildPreDeploySpec` or `buildScheduledRunSpec`
   * @param how `start` runs the command, while `adopt` only watches a command that the previous agent
   *   started
   */
  constructor(spec: ServiceSpec, how: 'start' | 'adopt', deps: CommandRunDeps) {
    this.#spec = spec
    this.#deps = deps
    this.#runtime = deps.createRuntime({
      ending: () => undefined,
      ended: reason => this.#exit.resolve(reason),
      output: line => {
        this.#output.add(line, spec.secrets)
        this.#lineCount++
      },
    })
    const { pre_deploy_timeout: timeoutMs } = spec
    if (timeoutMs !== undefined)
      this.#timer = deps.clock.after(timeoutMs, () =>
        this.stop({ code: 'run-timeout', timeoutMs, setting: 'pre_deploy_timeout' }),
      )
    this.#started = this.#start(how)
    this.ended = this.#waitForExit()
  }

  get isRunning(): boolean {
    return this.#closing === undefined
  }

  get isStopping(): boolean {
    return this.#stopCause !== undefined
  }

  /**
   * Returns the output lines after the first `seenLineCount` lines, leaving out any that are no longer in
   * memory. The returned `seenLineCount` is the total number of lines so far.
   */
  outputAfter(seenLineCount: number): { readonly lines: readonly string[]; readonly count: number } {
    const { lines } = this.#output
    const first = Math.max(0, lines.length - (this.#lineCount - seenLineCount))
    return { lines: lines.slice(first), count: this.#lineCount }
  }

  /** Sends the service's stop signal, and kills the command after `killAfterMs`. */
  stop(cause: RunEnd = { code: 'run-stopped' }, killAfterMs = this.#spec.stop.timeout): void {
    if (!this.isRunning) return
    this.#stopCause ??= cause
    this.#startAbort.abort()
    this.#timer?.cancel()
    // By default, signal every process, because the command is often a shell whose children do the
    // work. In a container, only the main process can be signaled.
    const to = this.#spec.image === undefined ? (this.#spec.stop.to ?? 'all') : 'main'
    void this.#signal(this.#spec.stop.signal, to)
    this.#timer = this.#deps.clock.after(killAfterMs, () => void this.#signal('SIGKILL', 'all'))
  }

  /** Stops watching the command, but leaves it running so that the next agent can adopt it. */
  async detach(): Promise<void> {
    this.#startAbort.abort()
    await this.#started
    await this.#close({ remove: false })
  }

  async #start(how: 'start' | 'adopt'): Promise<void> {
    try {
      if (how === 'start') {
        if (this.#runtime.prepare)
          await this.#runtime.prepare(this.#spec, true, this.#startAbort.signal)
        await this.#deps.beforeStart?.()
        await this.#runtime.start(this.#spec, this.#startAbort.signal)
      } else if ((await this.#runtime.adoptRunningInstance()) === undefined)
        this.#exit.resolve(this.#runtime.missedEnd ?? { code: 'exited', status: undefined })
      this.#runtime.saveRecord({ wasReady: false, mustRestart: false })
    } catch (failure) {
      this.#exit.resolve({ code: 'not-started', words: messageOf(failure) })
    }
  }

  async #waitForExit(): Promise<RunEnd> {
    const reason = await this.#exit.promise
    await this.#close({ remove: true })
    if (this.#stopCause !== undefined) return this.#stopCause
    if (reason.code === 'exited' && reason.status === 0 && reason.background === undefined)
      return { code: 'run-done' }
    return describeFailure(reason, this.#output.lines).reason
  }

  #close(options: { readonly remove: boolean }): Promise<void> {
    this.#timer?.cancel()
    this.#closing ??= this.#runtime.release(options).catch((failure: unknown) => {
      this.#deps.log.warn({ reason: messageOf(failure) }, "cannot remove a command's files")
    })
    return this.#closing
  }

  async #signal(signal: NodeJS.Signals, to: 'main' | 'all'): Promise<void> {
    await this.#started
    try {
      this.#runtime.signal(signal, to)
    } catch (failure) {
      this.#deps.log.warn({ signal, reason: messageOf(failure) }, 'cannot send a signal to a command')
    }
  }
}
