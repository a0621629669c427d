import {
  closeSync,
  mkdirSync,
  openSync,
  readFileSync,
  statSync,
  writeFileSync,
  writeSync,
} from 'node:fs'
import { basename, join } from 'node:path'
import { type Deps, hasCode, type Random } from '../../../../base/tools/index.ts'
import { LogReader } from '../../drivers/log-reader.ts'
import { type KeptLines, LogTail } from '../../drivers/log-tail.ts'
import { listLogNames } from '../../drivers/logs.ts'
import type { OwnLog } from '../host-logs.ts'
import { AGENT_LOG } from '../positions.ts'
import { formatAgentLogLine } from '../records.ts'

const OWN_LOG_BYTES_MAX = 4 * 2 ** 20

/** Finds the logs in the state directory. */
export class LogFiles {
  /** The directory that holds the sinks' saved positions and the agent's own log. */
  readonly directory: string
  readonly #stateDir: string

  constructor(stateDir: string) {
    this.#stateDir = stateDir
    this.directory = join(stateDir, 'shipping')
  }

  names(): string[] {
    try {
      return [...listLogNames(join(this.#stateDir, 'services')), AGENT_LOG]
    } catch (failure) {
      if (hasCode(failure, 'ENOENT')) return [AGENT_LOG] // The directory doesn't exist yet on the first start.
      throw failure
    }
  }

  pathOf(log: string): string {
    return `${log === AGENT_LOG ? this.directory : `${this.#stateDir}/services`}/${log}.log`
  }

  nameOf(path: string): string {
    return basename(path, '.log')
  }

  /**
   * Returns a log's size and change time, or undefined on any error. The error is left for `read` to
   * report.
   */
  stat(log: string): { readonly size: number; readonly ctimeMs: number } | undefined {
    try {
      return statSync(this.pathOf(log))
    } catch {
      return undefined
    }
  }

  /**
   * Opens a log, calls `use` with its reader, and closes the log again.
   * @returns the result of `use`, or undefined if the log was just deleted or has no timestamps yet
   * @throws any other file system error
   */
  read<T>(log: string, use: (reader: LogReader) => T): T | undefined {
    try {
      using reader = new LogReader(this.pathOf(log))
      return reader.generation === '' ? undefined : use(reader)
    } catch (failure) {
      if (hasCode(failure, 'ENOENT')) return undefined
      throw failure
    }
  }

  /**
   * Returns the generation of the event log: a random id that changes when the event log is created
   * again. The id is stored in the event log's directory, so that both are deleted together.
   * @returns undefined if the id cannot be saved now
   */
  ensureEventLogGeneration(random: Random): string | undefined {
    const path = join(this.#stateDir, 'event-log', 'generation')
    try {
      const saved = readFileSync(path, { encoding: 'latin1', flag: 'a+' })
      if (/^\w{14}$/.test(saved)) return saved
      const generation = Buffer.from(random.bytes(7)).toString('hex')
      writeFileSync(path, generation)
      return generation
    } catch {
      return undefined
    }
  }
}

/** Writes the agent's own log to a file, so that it can be shipped like a service's log. */
export class OwnLogFile implements Disposable {
  readonly #fd: number
  readonly #tail: LogTail
  readonly #stopListening: (() => void) | undefined

  /**
   * Opens the file and starts copying the agent's log lines to it.
   * @throws a file system error if the file can't be opened
   */
  constructor(files: LogFiles, { clock, log }: Deps & { readonly log: OwnLog }, keptLines: KeptLines) {
    const path = files.pathOf(AGENT_LOG)
    mkdirSync(files.directory, { recursive: true, mode: 0o700 })
    this.#tail = new LogTail(path, OWN_LOG_BYTES_MAX, { clock, log, keptLines })
    this.#fd = openSync(path, 'a')
    this.#stopListening = log.onOwnLine?.(line => {
      try {
        writeSync(this.#fd, formatAgentLogLine(line))
      } catch {
        // The disk is full. Don't log a warning, because it would end up here again. The line is still
        // on standard error.
      }
    })
  }

  /** Makes the newest lines visible to readers immediately. */
  flush(): void {
    this.#tail.readRemainingLines()
  }

  [Symbol.dispose](): void {
    this.#stopListening?.()
    this.#tail.close()
    closeSync(this.#fd)
  }
}
