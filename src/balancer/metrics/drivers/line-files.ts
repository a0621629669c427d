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
 * Stores the most recent lines in two rotating files. When the current file reaches a limit, it
 * replaces the `.old` file. There is no fsync, so a power failure can lose the last few lines, but
 * killing the agent loses none.
 */
export class LineFiles {
  readonly #paths: { readonly new: string; readonly old: string }
  readonly #limits: Limits
  readonly #jobs = new JobQueue()
  /** The size of the current file, or undefined until it has been measured. */
  #size: { lines: number; bytes: number } | undefined

  constructor(path: string, limits: Limits) {
    this.#paths = { new: path, old: `${path}.old` }
    this.#limits = limits
  }

  /**
   * Appends a line, rotating the files first if necessary.
   * @throws The file system error if writing fails, in which case the line is lost.
   */
  append(line: string): Promise<void> {
    return this.#jobs.run(async () => {
      const size = (this.#size ??= await this.#measureNewFile())
      if (size.lines >= this.#limits.linesMax || size.bytes >= this.#limits.bytesMax) {
        await rename(this.#paths.new, this.#paths.old).catch(ignoreMissingFile)
        Object.assign(size, { lines: 0, bytes: 0 })
      }
      if (size.lines === 0) await makeDirectory(dirname(this.#paths.new), 0o700)
      // Write the newline first, so that a partial line left by a full disk doesn't corrupt this line.
      await appendFile(this.#paths.new, `\n${line}`, { mode: 0o600 })
      size.lines++
      size.bytes += Buffer.byteLength(line) + 1
    })
  }

  /**
   * Calls `onLine` for each line that was appended before this call, oldest first. The files are
   * streamed, so the agent's other work isn't blocked.
   * @throws The file system error if reading fails.
   */
  read(onLine: (line: string) => void): Promise<void> {
    return this.#jobs.run(async () => {
      for (const path of [this.#paths.old, this.#paths.new]) await readLines(path, onLine)
    })
  }

  async #measureNewFile() {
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
    ignoreMissingFile(failure)
  } finally {
    input.destroy()
  }
}

function ignoreMissingFile(failure: unknown): void {
  if (!hasCode(failure, 'ENOENT')) throw failure
}
