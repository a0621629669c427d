/**
 * Makes a copy of files that are in use as consistent as they would be after a power loss. The files are
 * copied while their services run. The changes since the start of that copy are then copied separately,
 * the last ones while the writers are frozen (docs/decisions/0074).
 */
import { posix } from 'node:path'
import { Readable } from 'node:stream'
import {
  buildScriptCommand,
  type RunOptions,
  streamInput,
  streamOutput,
} from '../../../base/tools/index.ts'
import { type AppDirectory, runConfined } from './app-directory.ts'
import type { Volumes } from './application-volumes.ts'
import type { TemporaryDirectory } from './snapshots.ts'

/** Files that services may be writing to. */
export interface LiveFiles {
  /** The directories, keyed by their paths in the copy. A volume is the only directory, at `.`. */
  readonly directories: Readonly<Record<string, AppDirectory>>
  /** The paths in the copy to include. Default: everything. */
  readonly paths?: readonly string[]
  /** Freezes the writers while `work` runs, for at most `FREEZE_MS_MAX`. */
  readonly freeze: (work: (signal: AbortSignal) => Promise<unknown>) => Promise<void>
}

export const FREEZE_MS_MAX = 30_000
/** How often the changes are copied without a freeze, in the hope that the remainder gets small enough. */
const ROUNDS_MAX = 3

/** The files change so fast that no freeze within the limit could copy the changes. */
export class TooBusyError extends Error {
  constructor() {
    super(`its files change too fast to be copied in a pause of ${FREEZE_MS_MAX / 1_000} seconds`)
  }
}

export class FileChanges implements AsyncDisposable {
  readonly #files: LiveFiles
  readonly #work: TemporaryDirectory
  readonly #signal: AbortSignal

  private constructor(files: LiveFiles, work: TemporaryDirectory, signal: AbortSignal) {
    this.#files = files
    this.#work = work
    this.#signal = signal
  }

  /** Records the state of the files. Call it before the live copy begins. @throws ProgramError */
  static async begin(volumes: Volumes, files: LiveFiles, signal: AbortSignal): Promise<FileChanges> {
    await using stack = new AsyncDisposableStack()
    const work = stack.use(await volumes.snapshots.createTemporaryDirectory())
    const changes = new FileChanges(files, work, signal)
    await changes.#runScript(['begin'], { input: listSandboxPaths(files) })
    stack.move()
    return changes
  }

  /**
   * Returns true if an existing file was changed, deleted or renamed. New files don't count.
   * @param databases see `SpecialCopies`
   */
  async hasChanged(databases: readonly string[]): Promise<boolean> {
    const list = databases.map(path => `files${path.slice(1)}\0`).join('')
    const input = Readable.from([Buffer.from(list, 'latin1')])
    return (await this.#runScript(['check'], { input })) !== ''
  }

  /**
   * Copies the changes, if there are any. Call it after the live copy. The first round needs no freeze,
   * and is enough if nothing is written during it. Otherwise, it has left little for the freeze to do.
   * @returns true if the live copy needs the archive from `pack`
   * @throws TooBusyError, ProgramError
   */
  async copy(databases: readonly string[]): Promise<boolean> {
    let lastRoundMs = Infinity
    let rounds = 0
    for (; await this.hasChanged(databases); rounds++) {
      if (lastRoundMs < FREEZE_MS_MAX / 2) {
        await this.#files.freeze(signal => this.#runScript(['copy', 'frozen'], { signal }))
        break
      }
      if (rounds === ROUNDS_MAX) throw new TooBusyError()
      const startMs = performance.now()
      await this.#runScript(['copy'])
      lastRoundMs = performance.now() - startMs
    }
    return rounds > 0
  }

  /** Streams the copied changes as an archive for `applyFileChanges`. */
  pack(): AsyncGenerator<Buffer> {
    return streamOutput(io => this.#runScript(['pack'], io))
  }

  [Symbol.asyncDispose](): PromiseLike<void> {
    return this.#work[Symbol.asyncDispose]()
  }

  #runScript(args: readonly string[], options: RunOptions = {}): Promise<string> {
    return runConfined(buildScriptCommand('file-changes.sh', ...args), {
      ...options,
      read: toSandboxMounts(this.#files),
      write: { '/work': this.#work.directory },
      failure: 'cannot copy the files that changed:',
      signal: AbortSignal.any([this.#signal, ...(options.signal ? [options.signal] : [])]),
    })
  }
}

/**
 * Applies an untrusted archive of changes to a live copy.
 * @throws ProgramError
 */
export async function applyFileChanges(
  volumes: Volumes,
  archive: AsyncIterable<Buffer>,
  files: AppDirectory,
  signal: AbortSignal,
): Promise<void> {
  await using work = await volumes.snapshots.createTemporaryDirectory()
  const options = {
    write: { '/files': files, '/work': work.directory },
    failure: 'cannot apply the changes that were made during the copy:',
  }
  const command = buildScriptCommand('file-changes.sh', 'apply')
  await streamInput(archive, io => runConfined(command, { ...options, ...io }), signal)
}

/** Returns the directories keyed by the paths at which a confined program sees them. */
export function toSandboxMounts({ directories }: LiveFiles): Record<string, AppDirectory> {
  return Object.fromEntries(
    Object.entries(directories).map(([path, directory]) => [posix.join('/files', path), directory]),
  )
}

/** Returns the included paths as a confined program sees them from its root, each followed by a NUL. */
export function listSandboxPaths({ paths = ['.'] }: LiveFiles): string {
  return paths.map(path => `${posix.join('files', path)}\0`).join('')
}
