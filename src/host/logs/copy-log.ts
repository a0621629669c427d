import {
  backoffMs,
  type Clock,
  messageOf,
  type Random,
  sleep,
  type Timer,
} from '../../base/tools/index.ts'
import type { LogLine, LogSink, LogSource, RejectedLines, SourcePage } from './sink.ts'

/** The options of `copyLog`: which log is copied to which sink, and how. */
export interface LogCopy<Line extends LogLine = LogLine> {
  readonly source: LogSource<Line>
  readonly sink: LogSink<Line>
  /** The position after which copying starts, in the format that `LogSource.read` accepts. */
  readonly after: string
  /**
   * Saves the position, so that copying can resume there after a restart of the agent. It is called
   * once the sink has confirmed all lines before that position, and must not reject.
   */
  readonly savePosition?: (position: string) => Promise<void>
  /** Called after each attempt to copy a page, even if the page was empty. */
  readonly onAttempt: (attempt: CopyAttempt) => void
  /**
   * Adds jitter to the pauses after failures, so that many hosts do not retry a sink at the same moment.
   */
  readonly random?: Random
  /** The timeout of one write. Default: 10 s. */
  readonly writeMsMax?: number
  /**
   * Aborts when the grace period after the `stop` signal is over. Until then, `copyLog` keeps copying
   * the remaining lines. Without this signal, the grace period is one second.
   */
  readonly timeUp?: AbortSignal
}

export type CopyAttempt =
  | { readonly problem: string }
  | { readonly count: number; readonly rejected: RejectedLines | undefined }

const POLL_MS = 250
const RETRY = { minMs: 500, maxMs: 5_000 }
const WRITE_MS_MAX = 10_000
const LAST_LINES_MS = 1_000
/**
 * How many times a failing sink is tried after the `stop` signal. These attempts take about two
 * seconds.
 */
const LAST_ATTEMPTS = 8

/**
 * Continuously copies a log to a sink by reading a page, writing it and saving the position. After a
 * failure, the same page is sent again while later lines wait in the log. Never rejects.
 * @param stop stops the copying, after a grace period for the remaining lines (see `timeUp`)
 */
export async function copyLog<Line extends LogLine>(
  copy: LogCopy<Line>,
  clock: Clock,
  stop: AbortSignal,
): Promise<void> {
  using deadline = new Deadline(copy, clock, stop)
  const copier = new PageCopier(copy, deadline)
  let lastAttempts = LAST_ATTEMPTS
  while (!deadline.over.aborted) {
    const isLast = stop.aborted
    const outcome = await copier.copyPage()
    if (isLast && (outcome === 'done' || (outcome === 'failed' && --lastAttempts === 0))) return
    const retryMs = isLast ? POLL_MS : computeRetryDelayMs(copier.failures, copy.random)
    // Sleep even if the pause is 0 ms, so that the agent can do other work in between.
    const pauseMs = { more: 0, done: POLL_MS, failed: retryMs }[outcome]
    await sleep(clock, pauseMs, isLast ? deadline.over : stop).catch(() => undefined)
  }
}

function computeRetryDelayMs(failures: number, random: Random | undefined): number {
  return backoffMs(RETRY, failures - 1) * (1 - (random?.float() ?? 0) / 2)
}

class PageCopier<Line extends LogLine> {
  /** The number of failures since the last success. */
  failures = 0
  readonly #copy: LogCopy<Line>
  readonly #deadline: Deadline
  #position: string
  /** The page that has been read, but that the sink hasn't confirmed yet. */
  #page: SourcePage<Line> | undefined

  constructor(copy: LogCopy<Line>, deadline: Deadline) {
    this.#copy = copy
    this.#deadline = deadline
    this.#position = copy.after
  }

  async copyPage(): Promise<'more' | 'done' | 'failed'> {
    const { source, sink, onAttempt, savePosition } = this.#copy
    try {
      const { lines, next, more } = (this.#page ??= await source.read(this.#position))
      const rejected =
        lines.length > 0
          ? await this.#deadline.runWithTimeout(signal => sink.write(lines, signal))
          : undefined
      const wasRepeated = this.failures > 0 // After a retry, the page's `more` flag is out of date.
      this.#page = undefined
      this.failures = 0
      onAttempt({ count: lines.length, rejected: rejected ?? undefined })
      if (next !== this.#position) await savePosition?.(next)
      this.#position = next
      return more || wasRepeated ? 'more' : 'done'
    } catch (failure) {
      this.failures++
      onAttempt({ problem: messageOf(failure) })
      return 'failed'
    }
  }
}

type TimeLimits = Pick<LogCopy, 'writeMsMax' | 'timeUp'>

/** Enforces the timeout of each write, and the grace period for all writes after the `stop` signal. */
class Deadline implements Disposable {
  readonly #over = new AbortController()
  readonly over = this.#over.signal
  readonly #limits: TimeLimits
  readonly #clock: Clock
  readonly #stop: AbortSignal
  #write: AbortController | undefined
  #timer: Timer | undefined

  constructor(limits: TimeLimits, clock: Clock, stop: AbortSignal) {
    this.#limits = limits
    this.#clock = clock
    this.#stop = stop
    limits.timeUp?.addEventListener('abort', this.#end)
    if (stop.aborted) this.#onStop()
    else stop.addEventListener('abort', this.#onStop)
  }

  /**
   * Runs `write`, and aborts its signal after a timeout. If the write ignores the signal, for example
   * because the disk hangs, this call keeps waiting, but at most until the grace period that follows
   * the `stop` signal is over. It then rejects.
   */
  async runWithTimeout<T>(write: (signal: AbortSignal) => Promise<T>): Promise<T> {
    this.over.throwIfAborted()
    const { signal } = (this.#write = new AbortController())
    const timer = this.#clock.after(this.#limits.writeMsMax ?? WRITE_MS_MAX, () => this.#abortWrite())
    let onOver: () => void = () => undefined
    try {
      return await new Promise<T>((resolve, reject) => {
        onOver = () => reject(signal.reason)
        this.over.addEventListener('abort', onOver)
        write(signal).then(resolve, reject)
      })
    } finally {
      timer.cancel()
      this.over.removeEventListener('abort', onOver)
    }
  }

  [Symbol.dispose](): void {
    this.#stop.removeEventListener('abort', this.#onStop)
    this.#limits.timeUp?.removeEventListener('abort', this.#end)
    this.#timer?.cancel()
  }

  readonly #onStop = () => {
    if (this.#limits.timeUp === undefined) this.#timer = this.#clock.after(LAST_LINES_MS, this.#end)
  }

  readonly #end = () => {
    this.#abortWrite()
    this.#over.abort(createTimeoutError())
  }

  #abortWrite(): void {
    this.#write?.abort(createTimeoutError())
  }
}

function createTimeoutError(): Error {
  return new Error('the log lines were not accepted in time')
}
