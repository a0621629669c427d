import { hasCode, JobQueue, readRegularFile, writeFileAtomic } from '../../base/index.ts'
import { formatOverrides, type Override, parseOverrides } from '../../cluster/index.ts'

const FILE_BYTES_MAX = 64 * 1024

/** Stores the numbers from `muster scale` for the agent's next start, in the form of their tag. */
export class OverridesFile {
  readonly #path: string
  readonly #writes = new JobQueue()

  constructor(path: string) {
    this.#path = path
  }

  /** Returns no records if the file is missing. @throws the system's error */
  async read(): Promise<Override[]> {
    try {
      return parseOverrides((await readRegularFile(this.#path, FILE_BYTES_MAX)).trim())
    } catch (failure) {
      if (hasCode(failure, 'ENOENT')) return []
      throw failure
    }
  }

  /** @throws the system's error. Then the file is unchanged */
  write(overrides: readonly Override[]): Promise<void> {
    return this.#writes.run(() => writeFileAtomic(this.#path, `${formatOverrides(overrides)}\n`))
  }
}
