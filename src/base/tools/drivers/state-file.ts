import { rm } from 'node:fs/promises'
import { hasCode } from '../errors.ts'
import { JobQueue } from '../job-queue.ts'
import { writeFileAtomic } from './atomic-file.ts'
import { readRegularFile } from './regular-file.ts'

const FILE_BYTES_MAX = 16 * 2 ** 20

/**
 * Keeps one value as JSON for the agent's next start. The file has the mode 0600, and survives a power
 * loss.
 */
export class StateFile<T> {
  readonly #path: string
  readonly #schema: { parse(json: unknown): T }
  readonly #writes = new JobQueue()
  /**
   * The queued write that has not begun yet. A newer value replaces the queued value, so writes do not
   * pile up on a slow disk.
   */
  #waiting: { value: T; readonly done: Promise<void> } | undefined
  #isStale = false

  /** @param schema checks the file's content, and throws if it is wrong. A schema of zod fits */
  constructor(path: string, schema: { parse(json: unknown): T }) {
    this.#path = path
    this.#schema = schema
  }

  /**
   * Reads the saved value. Returns undefined if the file is missing.
   * @throws the system's error, a SyntaxError, or the schema's error
   */
  async read(): Promise<T | undefined> {
    try {
      return this.#schema.parse(JSON.parse(await readRegularFile(this.#path, FILE_BYTES_MAX)))
    } catch (failure) {
      if (hasCode(failure, 'ENOENT')) return undefined
      throw failure
    }
  }

  /**
   * Resolves when this value or a newer one is on the disk.
   * @throws the system's error. Then the file is unchanged
   */
  write(value: T): Promise<void> {
    this.#waiting ??= { value, done: this.#writes.run(() => this.#writeWaiting()) }
    this.#waiting.value = value
    return this.#waiting.done
  }

  /**
   * Deletes the file if the last write has failed. Use it where an old value is worse than none. Never
   * rejects.
   */
  deleteIfStale(): Promise<void> {
    return this.#writes.run(async () => {
      if (this.#isStale) await rm(this.#path, { force: true }).catch(() => undefined)
    })
  }

  /** Deletes the file, if there is one. @throws the system's error */
  delete(): Promise<void> {
    return this.#writes.run(() => rm(this.#path, { force: true }))
  }

  /** Resolves when all writes so far have ended. Never rejects. */
  whenWritten(): Promise<void> {
    return this.#writes.run(() => Promise.resolve())
  }

  async #writeWaiting(): Promise<void> {
    await Promise.resolve() // `write` may not have set `#waiting` yet
    const { value } = this.#waiting ?? {}
    this.#waiting = undefined
    this.#isStale = true
    await writeFileAtomic(this.#path, JSON.stringify(value))
    this.#isStale = false
  }
}
