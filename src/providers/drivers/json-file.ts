import { hasCode, JobQueue, readRegularFile, writeFileAtomic } from '../../base/index.ts'

const FILE_BYTES_MAX = 16 * 2 ** 20

/** Keeps a value for the agent's next start. */
export class JsonFile {
  readonly #path: string
  readonly #writes = new JobQueue()
  /** The write that has not begun. A newer value replaces its value, so a slow disk piles nothing up. */
  #waiting: { value: unknown; readonly done: Promise<void> } | undefined

  constructor(path: string) {
    this.#path = path
  }

  /** Returns undefined if the file is missing. @throws the system's error, or a SyntaxError */
  async read(): Promise<unknown> {
    try {
      return JSON.parse(await readRegularFile(this.#path, FILE_BYTES_MAX))
    } catch (failure) {
      if (hasCode(failure, 'ENOENT')) return undefined
      throw failure
    }
  }

  /** Resolves when all writes so far have ended. */
  whenWritten(): Promise<void> {
    return this.#writes.run(() => Promise.resolve())
  }

  /** @throws the system's error. Then the file is unchanged */
  write(value: unknown): Promise<void> {
    this.#waiting ??= { value, done: this.#writes.run(() => this.#writeWaiting()) }
    this.#waiting.value = value
    return this.#waiting.done
  }

  async #writeWaiting(): Promise<void> {
    await Promise.resolve() // `write` may not have set `#waiting` yet
    const { value } = this.#waiting ?? {}
    this.#waiting = undefined
    await writeFileAtomic(this.#path, JSON.stringify(value))
  }
}
