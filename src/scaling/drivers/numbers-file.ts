import { hasCode, JobQueue, readRegularFile, writeFileAtomic } from '../../base/index.ts'

const FILE_BYTES_MAX = 64 * 1024

/** Stores a number of replicas for each pool, in lines such as `web 5`. */
export class NumbersFile {
  readonly #path: string
  readonly #writes = new JobQueue()

  constructor(path: string) {
    this.#path = path
  }

  /** Returns no numbers if the file is missing. @throws the system's error */
  async read(): Promise<Map<string, number>> {
    const text = await readRegularFile(this.#path, FILE_BYTES_MAX).catch((failure: unknown) => {
      if (hasCode(failure, 'ENOENT')) return ''
      throw failure
    })
    const lines = [...text.matchAll(/^(\S+) (\d{1,4})$/gm)]
    return new Map(lines.map(([, pool = '', number]) => [pool, Number(number)]))
  }

  /** @throws the system's error. Then the file is unchanged */
  write(numbers: ReadonlyMap<string, number>): Promise<void> {
    const text = [...numbers].map(([pool, number]) => `${pool} ${number}\n`).join('')
    return this.#writes.run(() => writeFileAtomic(this.#path, text))
  }
}
