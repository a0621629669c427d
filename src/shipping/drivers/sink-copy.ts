import { join } from 'node:path'
import { type Deps, messageOf, type Timer } from '../../base/index.ts'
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
/** The time for a page that is on its way when a sink changes, or at a handover. It would come twice otherwise. */
const PAGE_MS = 250
const CANNOT_SAVE =
  'cannot save how far logs are shipped; shipping continues, but the next agent will send some lines again'

/** The time for the last lines, when the services have ended. */
export interface LastLines {
  readonly msMax: number
  /** Cuts the time to that of one page. */
  readonly hurry: AbortSignal
}

interface Run {
  readonly sink: LogSink<LogRecord>
  readonly health: SinkHealth
  readonly stop: AbortController
  readonly timeUp: AbortController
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
  #unreadableSinceMs: number | undefined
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
    const [stop, timeUp] = [new AbortController(), new AbortController()]
    const ended = copyLog(
      {
        source: (this.#source ??= new AllLogs(this.#files, host, this.#deps)),
        sink: () => sink,
        after: formatPositions(this.positions),
        savePosition: (position = '') => this.#save(position),
        onAttempt: attempt => health.record(attempt),
        random,
        writeMsMax: WRITE_MS_MAX,
        timeUp: timeUp.signal,
      },
      clock,
      stop.signal,
    )
    this.#run = { sink, health, stop, timeUp, ended: ended.finally(() => sink.close?.()) }
  }

  /** Without `lastLines`, it only finishes the page that is on its way. */
  async stop(lastLines?: LastLines): Promise<void> {
    if (this.#run === undefined || this.#source === undefined) return
    const { stop, timeUp, ended } = this.#run
    const timers: Timer[] = []
    const endAfter = (ms: number) => timers.push(this.#deps.clock.after(ms, () => timeUp.abort()))
    const hurry = () => endAfter(PAGE_MS)
    endAfter(lastLines === undefined || lastLines.hurry.aborted ? PAGE_MS : lastLines.msMax)
    lastLines?.hurry.addEventListener('abort', hurry)
    this.#source.isComplete = lastLines !== undefined
    stop.abort()
    await ended
    lastLines?.hurry.removeEventListener('abort', hurry)
    for (const timer of timers) timer.cancel()
  }

  /** Undefined before the start. */
  status(): SinkStatus | undefined {
    if (this.#run === undefined || this.#source === undefined) return undefined
    const { sink, health } = this.#run
    const backlog = this.#source.backlog(this.positions)
    const log = this.#source.unreadableLog
    const nowMs = this.#deps.clock.nowMs()
    this.#unreadableSinceMs = log === undefined ? undefined : (this.#unreadableSinceMs ?? nowMs)
    const forMs = Math.round(nowMs - (this.#unreadableSinceMs ?? nowMs))
    const status = { sink: this.#name, target: sink.name, ...backlog, ...health.status() }
    if (log === undefined || status.failure !== undefined) return status
    return { ...status, failure: { problem: `the log ${log} cannot be read`, forMs } }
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
