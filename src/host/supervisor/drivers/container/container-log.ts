import { appendFileSync, readFileSync, writeFileSync } from 'node:fs'
import {
  type Clock,
  type Deps,
  hasCode,
  type Log,
  messageOf,
  sleep,
  TimeShare,
} from '../../../../base/tools/index.ts'
import { type DockerClient, LogDecoder, type LogFrame } from '../../../../base/docker/index.ts'

const TOO_FAST =
  'a container is logging faster than the agent can copy its output; lines that Docker deletes before they are copied will be missing from its log'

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
    const last = this.#readLastTimestamp()
    const query = { follow: 1, stdout: 1, stderr: 1, timestamps: 1, since: toUnixSeconds(last) }
    const options = { query, timeoutMs: 0, signal }
    const response = await this.#docker.stream('GET', `/containers/${id}/logs`, options)
    const decoder = new LogDecoder()
    let hasWarned = false
    for await (const chunk of response as AsyncIterable<Buffer>) {
      // Docker also resends lines that were already copied, so filter them out by timestamp.
      this.#share.runAndChargeTime(() =>
        this.#append(decoder.push(chunk).filter(({ at }) => at > last)),
      )
      const { pauseMs } = this.#share
      if (pauseMs === 0) continue
      if (!hasWarned) this.#log.warn({ path: this.#path }, TOO_FAST)
      hasWarned = true
      await sleep(this.#clock, pauseMs, signal)
    }
  }

  #append(frames: readonly LogFrame[]): void {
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

  #readLastTimestamp(): string {
    try {
      return readFileSync(this.#timePath, 'latin1')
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
