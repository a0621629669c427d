import { rm } from 'node:fs/promises'
import * as z from 'zod'
import type { DeployReport } from '../../api/index.ts'
import { hasCode, JobQueue, readRegularFile, writeFileAtomic } from '../../base/index.ts'

type DeployState = Omit<DeployReport, 'events' | 'count'>

const FILE_BYTES_MAX = 16 * 2 ** 20

/** Checks the fields without which the start of the agent would fail. */
const Saved = z.array(
  z.looseObject({
    id: z.string(),
    service: z.string(),
    user: z.string(),
    hosts: z.array(z.looseObject({ node: z.string(), state: z.string() })),
    unchanged: z.array(z.string()),
    error: z.looseObject({ message: z.string() }).optional(),
  }),
)

/** Keeps how far the last deploys have come, so that the next agent can tell. */
export class DeploysFile {
  readonly #path: string
  readonly #writes = new JobQueue()

  constructor(path: string) {
    this.#path = path
  }

  /** @throws if the file is there, but cannot be read or understood */
  async read(): Promise<readonly DeployState[]> {
    try {
      const saved: unknown = Saved.parse(JSON.parse(await readRegularFile(this.#path, FILE_BYTES_MAX)))
      return saved as DeployState[]
    } catch (failure) {
      if (hasCode(failure, 'ENOENT')) return []
      throw failure
    }
  }

  /** @throws the system's error. Then the file is deleted, because its old content would be false */
  write(deploys: readonly DeployState[]): Promise<void> {
    return this.#writes.run(() =>
      writeFileAtomic(this.#path, JSON.stringify(deploys)).catch(async (failure: unknown) => {
        await rm(this.#path, { force: true })
        throw failure
      }),
    )
  }
}
