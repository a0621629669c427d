import { join } from 'node:path'
import { type Deps, messageOf } from '../../base/index.ts'
import {
  copyLog,
  type LogRecord,
  type LogSink,
  readPosition,
  savePosition,
  type SinkStatus,
} from '../../logs/index.ts'
import type { HostLogs } from '../host-logs.ts'
import { formatPositions, parsePositions, type Positions } from '../positions.ts'
import { SinkHealth } from '../sink-health.ts'
import { AllLogs } from './all-logs.ts'
import type { LogFiles } from './log-files.ts'

const WRITE_MS_MAX = 30_000
const CANNOT_SAVE =
  'cannot save how far logs are shipped; shipping continues, but the next agent will send some lines again'

interface Run {
  readonly sink: LogSink<LogRecord>
  readonly health: SinkHealth
  readonly stop: AbortController
  readonly ended: Promise<void>
}

/** Copies all logs to one key of `log.ship`. It keeps its positions when the settings of that key change. */
export class SinkCopy {
  /** The positions that the sink has confirmed. */
  positions: Positions = new Map()
  readonly #name: string
  readonly #files: LogFiles
  readonly #deps: Deps
  #source: AllLogs | undefined
  #run: Run | undefined
  #lastLinesMs = 0
  #canSave = true

  constructor(name: string, files: LogFiles, deps: Deps) {
    this.#name = name
    this.#files = files
    this.#deps = { ...deps, log: deps.log.child({ sink: name }) }
  }

  /** Reads the saved positions. A new sink begins with the oldest line that each log has now. */
  async load(): Promise<void> {
    const saved = await readPosition(positionPath(this.#files, this.#name))
    if (saved) return void (this.positions = parsePositions(saved))
    const oldest = this.#files.names().flatMap(log => {
      try {
        const position = this.#files.read(log, ({ generation, begin }) => ({
          generation,
          offset: begin,
        }))
        return position === undefined ? [] : [[log, position] as const]
      } catch {
        return [] // `AllLogs` reports it
      }
    })
    await this.#save(formatPositions(new Map(oldest)))
  }

  start(sink: LogSink<LogRecord>, host: HostLogs): void {
    const { clock, random } = this.#deps
    const health = new SinkHealth(this.#deps)
    const stop = new AbortController()
    const ended = copyLog(
      {
        source: (this.#source ??= new AllLogs(this.#files, host, this.#deps)),
        sink: () => sink,
        after: formatPositions(this.positions),
        savePosition: (position = '') => this.#save(position),
        onAttempt: attempt => health.record(attempt),
        random,
        writeMsMax: WRITE_MS_MAX,
        lastLinesMs: () => this.#lastLinesMs,
      },
      clock,
      stop.signal,
    )
    this.#run = { sink, health, stop, ended: ended.finally(() => sink.close?.()) }
  }

  /** @param options.isComplete the services have ended, so no line waits for the rest of a stack trace */
  async stop(lastLinesMs: number, { isComplete = false } = {}): Promise<void> {
    this.#lastLinesMs = lastLinesMs
    if (this.#source !== undefined) this.#source.isComplete = isComplete
    this.#run?.stop.abort()
    await this.#run?.ended
  }

  /** Undefined before the start. */
  status(): SinkStatus | undefined {
    if (this.#run === undefined || this.#source === undefined) return undefined
    const { sink, health } = this.#run
    return {
      sink: this.#name,
      target: sink.name,
      ...this.#source.backlog(this.positions),
      ...health.status(),
    }
  }

  async #save(position: string): Promise<void> {
    try {
      await savePosition(positionPath(this.#files, this.#name), position)
      this.#canSave = true
    } catch (failure) {
      if (this.#canSave) this.#deps.log.warn({ reason: messageOf(failure) }, CANNOT_SAVE)
      this.#canSave = false
    }
    this.positions = parsePositions(position) // only now may the lines be deleted
  }
}

export function positionPath(files: LogFiles, sink: string): string {
  return join(files.directory, `${sink}.position`)
}
