import { type Clock, messageOf, sleep, type Timer } from '../base/index.ts'
import type { LogSink, LogSource } from './sink.ts'

/** Says which log goes where. */
export interface LogCopy {
  readonly source: LogSource
  /** Asked before each page, because settings can change. While there is no sink, lines are skipped. */
  readonly sink: () => LogSink | undefined
  /** The position at which the copy begins, as `LogSource.read` takes it. */
  readonly after: string | undefined
  /** Keeps the position for the next agent. Called only when the sink has the lines before it. */
  readonly savePosition?: (position: string | undefined) => Promise<void>
  /** Called once for each outage. */
  readonly onFailure: (reason: string, sink: LogSink | undefined) => void
}

const POLL_MS = 250
const RETRY_MS = 5_000
const WRITE_MS_MAX = 10_000
/** A sink that hangs must not delay the end of the agent for longer. */
const LAST_LINES_MS = 1_000

/**
 * Follows a log into a sink: reads a page, writes it, saves the position. After a failure the lines stay
 * in the log, and are sent again. Never rejects.
 * @param stop ends the copy. The remaining lines still get a second
 */
export async function copyLog(copy: LogCopy, clock: Clock, stop: AbortSignal): Promise<void> {
  using deadline = new Deadline(clock, stop)
  let position = copy.after
  let saved = position
  let hasFailed = false
  while (!deadline.isOver) {
    const isLast = stop.aborted
    const sink = copy.sink()
    let pauseMs = POLL_MS
    try {
      const page = sink && copy.source.read(position)
      if (sink && page?.lines.length) await deadline.limit(signal => sink.write(page.lines, signal))
      position = page?.next // a full disk, on which the position cannot be saved, repeats no line
      if (position !== saved) await copy.savePosition?.(position)
      saved = position
      if (page?.more === true) pauseMs = 0
      hasFailed = false
    } catch (failure) {
      if (!hasFailed) copy.onFailure(messageOf(failure), sink)
      hasFailed = true
      pauseMs = RETRY_MS
    }
    if (isLast && pauseMs > 0) return
    // Also a pause of 0 lets the agent do other work.
    await sleep(clock, pauseMs, pauseMs > 0 ? stop : undefined).catch(() => undefined)
  }
}

/** Limits the time of each write, and the time of all writes after the stop. */
class Deadline implements Disposable {
  isOver = false
  readonly #clock: Clock
  readonly #stop: AbortSignal
  #write: AbortController | undefined
  #timer: Timer | undefined

  constructor(clock: Clock, stop: AbortSignal) {
    this.#clock = clock
    this.#stop = stop
    if (stop.aborted) this.#onStop()
    else stop.addEventListener('abort', this.#onStop)
  }

  async limit(write: (signal: AbortSignal) => Promise<unknown>): Promise<void> {
    this.#write = new AbortController()
    const timer = this.#clock.after(WRITE_MS_MAX, () => this.#abortWrite())
    await write(this.#write.signal).finally(() => timer.cancel())
  }

  [Symbol.dispose](): void {
    this.#stop.removeEventListener('abort', this.#onStop)
    this.#timer?.cancel()
  }

  readonly #onStop = () => {
    this.#timer = this.#clock.after(LAST_LINES_MS, () => {
      this.isOver = true
      this.#abortWrite()
    })
  }

  #abortWrite(): void {
    this.#write?.abort(new Error('the lines were not taken in time'))
  }
}
