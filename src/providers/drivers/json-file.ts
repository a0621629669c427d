import { hasCode, JobQueue, readRegularFile, writeFileAtomic } from '../../base/index.ts'

const FILE_BYTES_MAX = 16 * 2 ** 20

/** Keeps a value for the agent's next start. */
export class JsonFile {
  readonly #path: string
  readonly #writes = new JobQueue()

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
    return this.#writes.run(() => writeFileAtomic(this.#path, JSON.stringify(value)))
  }
}
