import { appendFileSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import {
  type Clock,
  type Deps,
  hasCode,
  type Log,
  messageOf,
  quoteLine,
  sleep,
  TimeShare,
} from '../../../../base/tools/index.ts'
import {
  type DockerClient,
  DockerError,
  isLogTimestamp,
  LogDecoder,
  type OutputFrame,
} from '../../../../base/docker/index.ts'

const TOO_FAST =
  'a container is logging faster than the agent can copy its output; lines that Docker deletes before they are copied will be missing from its log'
const UNREADABLE =
  "Docker cannot read all of a container's output, so some lines are missing from its log; the container is not affected"
/** More lines than fit into the log files that Docker keeps for a container. */
const TAIL_LINES_MAX = 2 ** 19
/** A time after every line. With this `since`, Docker still decodes the lines, but only sends errors. */
const END_OF_TIME_SECONDS = 2 ** 32
/** The statuses with which Docker says that a container was removed, or is being removed. */
const REMOVED_STATUSES = [404, 409]

/**
 * Appends a container's output to the service's log, where `LogTail` reads it. After a restart of the
 * agent or of Docker, copying resumes after the last line that was appended.
 */
export class ContainerLog {
  readonly #docker: DockerClient
  readonly #path: string
  /** The path of the file that stores Docker's timestamp of the last appended line. */
  readonly #timePath: string
  readonly #clock: Clock
  readonly #log: Log
  readonly #share: TimeShare
  #hasFailed = false
  /** The reason in the last warning about unreadable output, which isn't repeated. */
  #lastReason: string | undefined

  constructor(
    docker: DockerClient,
    path: string,
    timePath: string,
    { clock, log }: Pick<Deps, 'clock' | 'log'>,
  ) {
    this.#docker = docker
    this.#path = path
    this.#timePath = timePath
    this.#clock = clock
    this.#log = log
    this.#share = new TimeShare(clock)
  }

  /**
   * Resets the saved timestamp before a container starts. If `isRestart` is true, copying starts at the
   * current time, because Docker still has the output of the container's earlier runs.
   */
  resetTimestamp(isRestart = false): void {
    const time = isRestart ? new Date(this.#clock.wallMs()).toISOString() : ''
    writeFileSync(this.#timePath, time, { mode: 0o600 })
  }

  /**
   * Copies the container's output until the container or Docker exits. Lines that can't be written, for
   * example because the disk is full, are dropped. Waiting for free space would hide the container's
   * exit, which the agent only notices when this method returns.
   * @throws DockerError, DockerUnreachableError
   */
  async follow(id: string, signal: AbortSignal): Promise<void> {
    try {
      if ((await this.#copy(id, undefined, signal)) === 'complete') return
      // Docker gives up at a line that it can't decode, which a power loss or a full disk leaves behind.
      // `since` doesn't get past that line, because Docker decodes a line to learn its time. `tail` does.
      await this.#copy(id, await this.#countReadableLines(id, signal), signal)
    } catch (failure) {
      if (failure instanceof DockerError && !REMOVED_STATUSES.includes(failure.status))
        this.#warnUnreadable(failure.message)
      throw failure
    }
  }

  /**
   * Copies the new lines until Docker ends its response.
   * @param tail how many of the existing lines Docker reads, counted from the end. Default: all
   * @returns `failed` if the response ended with an error
   */
  async #copy(
    id: string,
    tail: number | undefined,
    signal: AbortSignal,
  ): Promise<'complete' | 'failed'> {
    const last = this.#readLastTimestamp()
    const chunks = await this.#requestLog(id, { follow: 1, since: toUnixSeconds(last), tail }, signal)
    const decoder = new LogDecoder()
    let endsWithError = false
    let hasWarned = false
    for await (const chunk of chunks) {
      this.#share.runAndChargeTime(() => {
        const newFrames: OutputFrame[] = []
        for (const frame of decoder.push(chunk)) {
          endsWithError = frame.kind === 'error'
          if (frame.kind === 'error') this.#warnUnreadable(frame.reason)
          // Docker also resends lines that were already copied, so filter them out by timestamp.
          else if (frame.at > last) newFrames.push(frame)
        }
        this.#append(newFrames)
      })
      const { pauseMs } = this.#share
      if (pauseMs === 0) continue
      if (!hasWarned) this.#log.warn({ path: this.#path }, TOO_FAST)
      hasWarned = true
      await sleep(this.#clock, pauseMs, signal)
    }
    return endsWithError ? 'failed' : 'complete'
  }

  /**
   * Counts the lines after the last one that Docker can't decode. The search starts with few lines,
   * because the damage is usually recent.
   */
  async #countReadableLines(id: string, signal: AbortSignal): Promise<number> {
    let readable = 0
    let unreadable = TAIL_LINES_MAX
    while (unreadable - readable > 1) {
      const tail = Math.min(2 * readable + 1, Math.floor((readable + unreadable) / 2))
      const errors = await this.#requestLog(id, { since: END_OF_TIME_SECONDS, tail }, signal)
      let hasError = false
      for await (const _ of errors) hasError = true
      if (hasError) unreadable = tail
      else readable = tail
    }
    return readable
  }

  #requestLog(
    id: string,
    selection: Readonly<Record<string, number | undefined>>,
    signal: AbortSignal,
  ): Promise<AsyncIterable<Buffer>> {
    const query = { stdout: 1, stderr: 1, timestamps: 1, ...selection }
    return this.#docker.stream('GET', `/containers/${id}/logs`, { query, timeoutMs: 0, signal })
  }

  #warnUnreadable(reason: string): void {
    if (reason !== this.#lastReason)
      this.#log.warn({ path: this.#path, reason: quoteLine(reason) }, UNREADABLE)
    this.#lastReason = reason
  }

  #append(frames: readonly OutputFrame[]): void {
    const newest = frames.at(-1)
    if (newest === undefined) return
    try {
      appendFileSync(this.#path, Buffer.concat(frames.map(({ bytes }) => bytes)), { mode: 0o600 })
      writeFileSync(this.#timePath, newest.at)
      this.#hasFailed = false
    } catch (failure) {
      const fields = { path: this.#path, error: messageOf(failure) }
      if (!this.#hasFailed) this.#log.warn(fields, "cannot write a service's log; its lines are lost")
      this.#hasFailed = true
    }
  }

  /**
   * Returns the saved timestamp, or an empty string if no line was copied yet. If the file contains
   * anything else, its modification time is the best estimate, because it is written with each line.
   */
  #readLastTimestamp(): string {
    try {
      const saved = readFileSync(this.#timePath, 'latin1')
      return saved === '' || isLogTimestamp(saved)
        ? saved
        : statSync(this.#timePath).mtime.toISOString()
    } catch (failure) {
      if (hasCode(failure, 'ENOENT')) return ''
      throw failure
    }
  }
}

/**
 * Converts a line's timestamp to whole Unix seconds for the `since` parameter, because Podman doesn't
 * accept fractions of a second.
 */
function toUnixSeconds(time: string): number | undefined {
  return time === '' ? undefined : Math.floor(Date.parse(time) / 1000)
}
