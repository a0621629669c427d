import { type ChildProcess, spawn } from 'node:child_process'
import { type Clock, messageOf } from '../../base/index.ts'
import { messageText } from './log.ts'

/**
 * Maps pino's levels to syslog's severities, as Serf does: DEBUG becomes info, INFO becomes
 * notice.
 */
const SEVERITIES: Readonly<Record<number, number>> = { 10: 7, 20: 6, 30: 5, 40: 4, 50: 3, 60: 3 }
/** Serf's tag, so that existing rules on syslog servers still match. */
const TAG = 'serf'
/** Minimum time between two starts of `logger`. */
const RESTART_MS = 10_000
/** Maximum number of bytes that wait for `logger`. Further lines are dropped. */
const BUFFER_BYTES_MAX = 1 << 20
/** How long `logger` may take to end. */
const CLOSE_MS = 1_000

/**
 * Writes lines to the host's syslog. Uses the command `logger` (util-linux), because Node
 * has no unix datagram sockets. `logger` runs as long as the agent, and is restarted if it
 * ends.
 */
export class Syslog {
  /** Called only for the first failure. */
  onFailure: (reason: string) => void = () => undefined
  readonly #facility: number
  readonly #clock: Clock
  #logger: ChildProcess | undefined
  #startedAtMs = Number.NEGATIVE_INFINITY
  #hasFailed = false

  /** @param facility the number of the syslog facility, 0 to 23 */
  constructor(facility: number, deps: { readonly clock: Clock }) {
    this.#facility = facility
    this.#clock = deps.clock
  }

  /** Writes a record of the log. Never throws. */
  write(level: number, record: string): void {
    const stdin = this.#runningLogger()?.stdin
    if (stdin == null || stdin.destroyed) return
    if (stdin.writableLength > BUFFER_BYTES_MAX)
      return this.#reportFailure('logger is too slow: more than 1 MiB is waiting')
    const severity = SEVERITIES[level] ?? 5 // notice
    stdin.write(`<${8 * this.#facility + severity}>${messageText(record)}\n`)
  }

  /** Writes the remaining lines. Waits at most a second, because `logger` may hang. */
  async close(): Promise<void> {
    const logger = this.#logger
    if (logger === undefined) return
    logger.removeAllListeners('exit') // its end is now expected
    await new Promise<void>(resolve => {
      const timer = this.#clock.after(CLOSE_MS, resolve)
      logger.once('close', () => {
        timer.cancel()
        resolve()
      })
      logger.stdin?.end()
    })
    logger.stdin?.destroy()
  }

  /** Returns `logger`. Starts it if it does not run, but not twice within RESTART_MS. */
  #runningLogger(): ChildProcess | undefined {
    if (this.#logger !== undefined) return this.#logger
    const nowMs = this.#clock.nowMs()
    if (nowMs - this.#startedAtMs < RESTART_MS) return undefined
    this.#startedAtMs = nowMs
    try {
      this.#logger = this.#start()
    } catch (failure) {
      this.#reportFailure(messageOf(failure)) // other errors come as events
    }
    return this.#logger
  }

  #start(): ChildProcess {
    const argv = ['--prio-prefix', '--tag', TAG, `--id=${process.pid}`]
    // With `detached`, Ctrl-C does not end `logger`. It ends when its input ends.
    const logger: ChildProcess = spawn('logger', argv, {
      stdio: ['pipe', 'ignore', 'ignore'],
      detached: true,
    })
    logger.on('error', failure => this.#handleEnd(logger, failure.message))
    logger.on('exit', (code, signal) => this.#handleEnd(logger, `logger ended with ${code ?? signal}`))
    // Writing fails when `logger` has ended. The listeners above report that.
    logger.stdin?.on('error', () => undefined)
    logger.unref()
    return logger
  }

  #handleEnd(logger: ChildProcess, reason: string): void {
    if (this.#logger !== logger) return
    this.#logger = undefined
    this.#reportFailure(reason)
  }

  #reportFailure(reason: string): void {
    if (this.#hasFailed) return
    this.#hasFailed = true
    this.onFailure(reason)
  }
}
