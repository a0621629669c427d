import { join } from 'node:path'
import { type Deps, makeDirectory, messageOf, type Timer } from '../../../../base/tools/index.ts'
import { copyLog } from '../../copy-log.ts'
import type { LogRecord, SinkStatus } from '../../record.ts'
import type { LogSink } from '../../sink.ts'
import type { HostLogs } from '../host-logs.ts'
import { formatPositions, parsePositions, type Positions } from '../positions.ts'
import { SinkHealth } from '../sink-health.ts'
import { type SinkSpec, sinkReceivesLog } from '../sinks.ts'
import { AllLogs } from './all-logs.ts'
import type { LogFiles } from './log-files.ts'
import { readPosition, savePosition } from './position-file.ts'

const WRITE_MS_MAX = 30_000
/**
 * How long a `SinkCopy` that is being stopped may take to finish sending its current page of records.
 * An unfinished page is sent again later, which can create duplicates. A `SinkCopy` is stopped this way
 * when the sink's settings change, and during a handover.
 */
const PAGE_GRACE_MS = 250
const CANNOT_SAVE =
  'cannot save the log shipping position; shipping continues, but some lines will be sent again after the agent restarts'

/** The time limit for shipping the remaining lines after the services have exited. */
export interface LastLines {
  readonly msMax: number
  /** Shortens the time limit: shipping ends at most `PAGE_GRACE_MS` after this signal aborts. */
  readonly hurry: AbortSignal
}

interface Run {
  /** The settings of the sink, as JSON. */
  readonly settings: string
  readonly sink: LogSink<LogRecord>
  readonly health: SinkHealth
  readonly stop: AbortController
  readonly timeUp: AbortController
  readonly ended: Promise<void>
}

/** Copies logs to one sink. It keeps its positions when the settings of the sink change. */
export class SinkCopy {
  /** The positions that the sink has confirmed. */
  positions: Positions = new Map()
  readonly #sink: Omit<SinkSpec, 'settings' | 'create'>
  readonly #files: LogFiles
  readonly #deps: Deps
  #source: AllLogs | undefined
  #run: Run | undefined
  #unreadableSinceMs: number | undefined
  #canSave = true

  constructor(sink: SinkSpec, files: LogFiles, deps: Deps) {
    this.#sink = sink
    this.#files = files
    this.#deps = { ...deps, log: deps.log.child({ sink: sink.name }) }
  }

  receivesLog(log: string): boolean {
    return sinkReceivesLog(this.#sink, log)
  }

  /**
   * Reads the saved positions. If the sink is new and has none, saves its starting position in each log
   * instead.
   */
  async loadPositions(): Promise<void> {
    const saved = await readPosition(positionPath(this.#files, this.#sink.name))
    if (saved) return void (this.positions = parsePositions(saved))
    await makeDirectory(this.#files.directory, 0o700).catch(() => undefined) // `#savePositions` reports the error.
    const first = this.#files
      .names()
      .filter(log => this.receivesLog(log))
      .flatMap(log => {
        try {
          const position = this.#files.read(log, ({ generation, begin, end }) => ({
            generation,
            offset: this.#sink.skipsOldLines === true ? end : begin,
          }))
          return position === undefined ? [] : [[log, position] as const]
        } catch {
          return [] // `AllLogs` reports the error.
        }
      })
    await this.#savePositions(formatPositions(new Map(first)))
  }

  /**
   * Starts sending. If the sink is already running with different settings, it is restarted with the
   * new ones.
   */
  async start(spec: SinkSpec, host: HostLogs): Promise<void> {
    const settings = JSON.stringify(spec.settings)
    if (this.#run?.settings === settings) return
    const sink = await spec.create(this.#deps)
    await this.stop()
    const { clock, random } = this.#deps
    const health = new SinkHealth(this.#deps)
    const stop = new AbortController()
    const timeUp = new AbortController()
    const ended = copyLog(
      {
        source: (this.#source ??= new AllLogs(this.#files, host, this.#deps, this.#sink)),
        sink,
        after: formatPositions(this.positions),
        savePosition: position => this.#savePositions(position),
        onAttempt: attempt => health.record(attempt),
        random,
        writeMsMax: WRITE_MS_MAX,
        timeUp: timeUp.signal,
      },
      clock,
      stop.signal,
    )
    this.#run = { settings, sink, health, stop, timeUp, ended: ended.finally(() => sink.close?.()) }
  }

  /**
   * Stops copying. If `lastLines` is given, first sends the remaining lines, for at most
   * `lastLines.msMax`. Otherwise, only finishes the page of lines that is being sent.
   */
  async stop(lastLines?: LastLines): Promise<void> {
    if (this.#run === undefined || this.#source === undefined) return
    const { stop, timeUp, ended } = this.#run
    const timers: Timer[] = []
    const endAfter = (ms: number) => timers.push(this.#deps.clock.after(ms, () => timeUp.abort()))
    const hurry = () => endAfter(PAGE_GRACE_MS)
    endAfter(lastLines === undefined || lastLines.hurry.aborted ? PAGE_GRACE_MS : lastLines.msMax)
    lastLines?.hurry.addEventListener('abort', hurry)
    this.#source.isComplete = lastLines !== undefined
    stop.abort()
    await ended
    lastLines?.hurry.removeEventListener('abort', hurry)
    for (const timer of timers) timer.cancel()
  }

  /** Returns the sink's status, or undefined if `start` hasn't run yet. */
  status(): SinkStatus | undefined {
    if (this.#run === undefined || this.#source === undefined) return undefined
    const { sink, health } = this.#run
    const backlog = this.#source.measureBacklog(this.positions)
    const log = this.#source.unreadableLog
    const nowMs = this.#deps.clock.nowMs()
    this.#unreadableSinceMs = log === undefined ? undefined : (this.#unreadableSinceMs ?? nowMs)
    const forMs = Math.round(nowMs - (this.#unreadableSinceMs ?? nowMs))
    const status = { sink: this.#sink.name, target: sink.name, ...backlog, ...health.status() }
    if (log === undefined || status.failure !== undefined) return status
    return { ...status, failure: { problem: `the log ${log} cannot be read`, forMs } }
  }

  /**
   * Saves the position. A failure, such as a full disk, is only logged. If this method threw, the
   * caller would treat the lines that it just sent as failed, and would pause and send them again.
   */
  async #savePositions(position: string): Promise<void> {
    try {
      await savePosition(positionPath(this.#files, this.#sink.name), position)
      this.#canSave = true
    } catch (failure) {
      if (this.#canSave) this.#deps.log.warn({ reason: messageOf(failure) }, CANNOT_SAVE)
      this.#canSave = false
    }
    this.positions = parsePositions(position) // Set last, because this allows the shipped lines to be deleted.
  }
}

export function positionPath(files: LogFiles, sink: string): string {
  return join(files.directory, `${sink}.position`)
}
