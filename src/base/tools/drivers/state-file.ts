import { rm } from 'node:fs/promises'
import { hasCode } from '../errors.ts'
import { JobQueue } from '../job-queue.ts'
import { writeFileAtomic } from './atomic-file.ts'
import { readRegularFile } from './regular-file.ts'

const FILE_BYTES_MAX = 16 * 2 ** 20

/**
 * Stores one value as a JSON file, so that it survives a restart of the agent or a power loss. The file
 * has mode 0600.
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

  /**
   * Creates a handle for the file, without reading it.
   * @param schema validates the file's content, and throws if it is invalid. A zod schema works here
   */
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
   * Saves a value. Resolves once this value or a newer one is on disk.
   * @throws the system error, in which case the file is unchanged
   */
  write(value: T): Promise<void> {
    this.#waiting ??= { value, done: this.#writes.run(() => this.#writePendingValue()) }
    this.#waiting.value = value
    return this.#waiting.done
  }

  /**
   * Deletes the file if the last write failed. Use this where an outdated value is worse than no value.
   * Never rejects.
   */
  deleteIfStale(): Promise<void> {
    return this.#writes.run(async () => {
      if (this.#isStale) await rm(this.#path, { force: true }).catch(() => undefined)
    })
  }

  /**
   * Deletes the file if it exists.
   * @throws the system error
   */
  delete(): Promise<void> {
    return this.#writes.run(() => rm(this.#path, { force: true }))
  }

  /** Resolves once all the writes queued so far have finished. Never rejects. */
  whenWritten(): Promise<void> {
    return this.#writes.run(() => Promise.resolve())
  }

  async #writePendingValue(): Promise<void> {
    await Promise.resolve() // `write` may not have set `#waiting` yet
    const { value } = this.#waiting ?? {}
    this.#waiting = undefined
    this.#isStale = true
    await writeFileAtomic(this.#path, JSON.stringify(value))
    this.#isStale = false
  }
}
