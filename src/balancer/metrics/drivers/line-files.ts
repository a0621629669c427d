import { createReadStream } from 'node:fs'
import { appendFile, rename } from 'node:fs/promises'
import { dirname } from 'node:path'
import { createInterface } from 'node:readline'
import { hasCode, JobQueue, makeDirectory } from '../../../base/tools/index.ts'

interface Limits {
  readonly linesMax: number
  readonly bytesMax: number
}

/**
 * Keeps the newest lines in two rotating files. When the current file reaches a limit, it replaces the
 * `.old` file. There is no fsync: a killed agent loses no line, and a power failure loses only the last
 * lines.
 */
export class LineFiles {
  readonly #paths: { readonly new: string; readonly old: string }
  readonly #limits: Limits
  readonly #jobs = new JobQueue()
  /** The size of the new file. Undefined until it has been read. */
  #size: { lines: number; bytes: number } | undefined

  constructor(path: string, limits: Limits) {
    this.#paths = { new: path, old: `${path}.old` }
    this.#limits = limits
  }

  /**
   * Appends a line, and first rotates the files if needed.
   * @throws the system's error. The line is then lost
   */
  append(line: string): Promise<void> {
    return this.#jobs.run(async () => {
      const size = (this.#size ??= await this.#measure())
      if (size.lines >= this.#limits.linesMax || size.bytes >= this.#limits.bytesMax) {
        await rename(this.#paths.new, this.#paths.old).catch(ignoreAbsence)
        Object.assign(size, { lines: 0, bytes: 0 })
      }
      if (size.lines === 0) await makeDirectory(dirname(this.#paths.new), 0o700)
      // The newline comes first, so that half a line from a full disk does not spoil the next one.
      await appendFile(this.#paths.new, `\n${line}`, { mode: 0o600 })
      size.lines++
      size.bytes += Buffer.byteLength(line) + 1
    })
  }

  /**
   * Calls `onLine` for each line that was appended before this call, the oldest first. Does not block
   * the agent's other work.
   * @throws the system's error
   */
  read(onLine: (line: string) => void): Promise<void> {
    return this.#jobs.run(async () => {
      for (const path of [this.#paths.old, this.#paths.new]) await readLines(path, onLine)
    })
  }

  async #measure() {
    const size = { lines: 0, bytes: 0 }
    await readLines(this.#paths.new, line => {
      size.lines++
      size.bytes += Buffer.byteLength(line) + 1
    })
    return size
  }
}

async function readLines(path: string, onLine: (line: string) => void): Promise<void> {
  const input = createReadStream(path)
  try {
    for await (const line of createInterface({ input })) if (line !== '') onLine(line)
  } catch (failure) {
    ignoreAbsence(failure)
  } finally {
    input.destroy()
  }
}

function ignoreAbsence(failure: unknown): void {
  if (!hasCode(failure, 'ENOENT')) throw failure
}
