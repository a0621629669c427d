import { mkdir, readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { messageOf, readRegularFile, writeFileAtomic } from '../../../base/tools/index.ts'
import {
  decodeGeneration,
  encodeGeneration,
  type Generation,
  type Rollback,
} from '../stored-generation.ts'

const ROLLBACK_FILE = 'rollback.json'
const FILE_BYTES_MAX = 4 << 20
const FILES_MAX = 64 // more than `GENERATIONS_KEPT`, because deleting old files can fail

/** The directory with one file for each generation. */
export class GenerationFiles {
  readonly #directory: string

  constructor(directory: string) {
    this.#directory = directory
  }

  /** Reads the rollback, and the generations that this version can read. */
  async read() {
    const names = await readdir(this.#directory).catch((): string[] => [])
    const problems: string[] = []
    const generations: Generation[] = []
    for (const name of names.filter(file => /^\d{1,12}\.json$/.test(file)).slice(0, FILES_MAX)) {
      try {
        const generation = decodeGeneration(await this.#read(name))
        if (generation !== undefined) generations.push(generation)
      } catch (failure) {
        problems.push(messageOf(failure))
      }
    }
    const rollback: unknown = await this.#read(ROLLBACK_FILE)
      .then(JSON.parse)
      .catch(() => undefined)
    return { generations, rollback: isRollback(rollback) ? rollback : undefined, problems }
  }

  /**
   * Writes the file of `generation`, and deletes the files of `outdated`.
   * @throws the system's error
   */
  async replace(outdated: readonly Generation[], generation: Generation): Promise<void> {
    await mkdir(this.#directory, { recursive: true, mode: 0o700 })
    await writeFileAtomic(this.#pathOf(generation), `${encodeGeneration(generation)}\n`)
    for (const old of outdated) await rm(this.#pathOf(old), { force: true })
  }

  /** @throws the system's error */
  async writeRollback(rollback: Rollback | undefined): Promise<void> {
    const path = join(this.#directory, ROLLBACK_FILE)
    if (rollback === undefined) return rm(path, { force: true })
    await mkdir(this.#directory, { recursive: true, mode: 0o700 })
    await writeFileAtomic(path, `${JSON.stringify(rollback)}\n`)
  }

  /**
   * Reads a template file. Returns undefined if the file cannot be read, or if `template` names a
   * built-in template.
   */
  async readTemplate(template: string): Promise<string | undefined> {
    if (!template.startsWith('/')) return undefined
    return await readRegularFile(template, FILE_BYTES_MAX).catch(() => undefined)
  }

  #pathOf({ number }: Generation): string {
    return join(this.#directory, `${number}.json`)
  }

  #read(name: string): Promise<string> {
    return readRegularFile(join(this.#directory, name), FILE_BYTES_MAX)
  }
}

function isRollback(value: unknown): value is Rollback {
  return typeof value === 'object' && value !== null && 'number' in value && 'insteadOf' in value
}
