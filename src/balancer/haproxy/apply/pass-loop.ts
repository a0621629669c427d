import {
  backoffMs,
  type Clock,
  JobQueue,
  type Log,
  messageOf,
  type Timer,
} from '../../../base/tools/index.ts'
import type { HaproxyControl } from '../drivers/haproxy-control.ts'
import { RuntimeSocketError } from '../config/errors.ts'
import { FileRepair, isHaproxyNotRunningError } from './file-repair.ts'
import type { Reconciler } from './reconciler.ts'
import type { HaproxyProcess } from '../drivers/supervised-process.ts'

interface PassLoopDeps {
  readonly clock: Clock
  readonly log: Log
  readonly control: HaproxyControl
  readonly reconciler: Reconciler
  readonly haproxyProcess: HaproxyProcess
}

const RETRY_BACKOFF = { minMs: 20, maxMs: 500 }
/**
 * Muster considers HAProxy to be down after this many consecutive failed passes. A normal restart (0.6
 * s) is too short to reach this number.
 */
const FAILURES_UNTIL_DOWN = 5

/**
 * Runs the reconciler's passes, one at a time. If `wake` is called during a pass, another pass follows.
 * After a failed pass, the loop repairs HAProxy's socket or configuration file, and retries with
 * backoff.
 */
export class PassLoop {
  /** The error from the last pass, or undefined if that pass succeeded. */
  lastFailure: unknown
  /**
   * True if HAProxy has been down for longer than a restart takes, in which case its configuration file
   * may be broken.
   */
  isHaproxyDown = false
  readonly #deps: PassLoopDeps
  readonly #abort = new AbortController()
  readonly #fileRepair: FileRepair
  readonly #jobs = new JobQueue()
  #running: Promise<void> | undefined
  #isPassRequested = false
  #timer: Timer | undefined
  /** The number of failed passes in a row. */
  #failureCount = 0

  constructor(deps: PassLoopDeps) {
    this.#deps = deps
    this.#fileRepair = new FileRepair(deps.control, deps.clock, deps.log)
  }

  /** A signal that aborts when the loop stops. */
  get signal(): AbortSignal {
    return this.#abort.signal
  }

  wake(): void {
    if (this.#abort.signal.aborted) return
    this.#isPassRequested = true
    this.#running ??= this.#runPasses()
  }

  /** Resolves once no pass is running or requested, even if the last pass failed. */
  async whenIdle(): Promise<void> {
    while (this.#running !== undefined) await this.#running
  }

  /** Runs a job that must not overlap with a pass, or with another such job. */
  betweenPasses<T>(job: () => Promise<T>): Promise<T> {
    return this.#jobs.run(job)
  }

  /** Stops the loop, and resolves once the current pass and job have finished. */
  async stop(): Promise<void> {
    this.#abort.abort()
    this.#timer?.cancel()
    await this.#running
    await this.betweenPasses(() => Promise.resolve())
  }

  async #runPasses(): Promise<void> {
    this.#timer?.cancel()
    while (this.#isPassRequested && !this.#abort.signal.aborted) {
      this.#isPassRequested = false
      await this.#runPass()
    }
    this.#running = undefined
  }

  async #runPass(): Promise<void> {
    const { clock, reconciler, log } = this.#deps
    try {
      const nextPassAtMs = await this.#jobs.run(() => reconciler.run(this.#abort.signal))
      this.#failureCount = 0
      this.lastFailure = undefined
      this.isHaproxyDown = false
      this.#fileRepair.reset()
      this.#wakeIn(Math.min(reconciler.idlePauseMs(), nextPassAtMs - clock.nowMs()))
    } catch (failure) {
      if (this.#abort.signal.aborted) return
      if (this.#failureCount === 0)
        log.warn({ error: messageOf(failure) }, 'updating HAProxy failed; trying again')
      this.isHaproxyDown =
        isHaproxyNotRunningError(failure) && this.#failureCount >= FAILURES_UNTIL_DOWN
      this.lastFailure = await this.#repairSocketAndConfigFile(failure).catch(
        (repairFailure: unknown) => repairFailure,
      )
      this.#isPassRequested = false // the timer starts the next attempt
      this.#wakeIn(backoffMs(RETRY_BACKOFF, this.#failureCount))
      this.#failureCount++
    }
  }

  /**
   * Recreates HAProxy's master socket if it was deleted, and replaces its configuration file if it is
   * broken.
   * @returns The failure to report.
   */
  async #repairSocketAndConfigFile(failure: unknown): Promise<unknown> {
    const { control, haproxyProcess, log, reconciler } = this.#deps
    if (!(failure instanceof RuntimeSocketError)) return failure
    const pid = await control.recreateMasterSocket()
    if (pid !== undefined)
      log.warn({ pid }, "HAProxy's master socket was deleted; reloading HAProxy to recreate it")
    if (!isHaproxyNotRunningError(failure)) return failure
    const renderFile = () => reconciler.renderFile()
    const refusal = await this.betweenPasses(() =>
      this.#fileRepair.repair(this.isHaproxyDown, renderFile),
    )
    if (refusal === undefined && !this.isHaproxyDown) return failure // HAProxy may just be restarting
    const reason = refusal ?? haproxyProcess.status().reason ?? 'it is starting'
    const message = `HAProxy is not running, so no requests are being served: ${reason}`
    return new RuntimeSocketError(message, { cause: failure })
  }

  #wakeIn(delayMs: number): void {
    this.#timer?.cancel()
    if (!this.#abort.signal.aborted)
      this.#timer = this.#deps.clock.after(Math.max(1, delayMs), () => this.wake())
  }
}
