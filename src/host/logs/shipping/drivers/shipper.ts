import { rm } from 'node:fs/promises'
import { type Deps, JobQueue, messageOf } from '../../../../base/tools/index.ts'
import type { KeptLines } from '../../drivers/log-tail.ts'
import type { SinkStatus } from '../../record.ts'
import type { HostLogs, OwnLog } from '../host-logs.ts'
import { AGENT_LOG, resolveResumeOffset } from '../positions.ts'
import {
  type ShippingSettings,
  SINK_NAMES,
  type SinkSpec,
  listSinks,
  sinkReceivesLog,
} from '../sinks.ts'
import { LogFiles, OwnLogFile } from './log-files.ts'
import { type LastLines, positionPath, SinkCopy } from './sink-copy.ts'

const NO_OWN_LOG =
  "cannot store the agent's own log, so it is not shipped. The other logs are still being shipped"
const LINES_LEFT =
  'some log lines were not shipped. They remain in state_dir, and the next agent that uses this directory will send them'

/**
 * Ships this host's logs to the configured sinks. Each sink runs in its own loop, so that a slow sink
 * doesn't delay the others.
 */
export class Shipper {
  readonly #files: LogFiles
  readonly #deps: Deps & { readonly log: OwnLog }
  readonly #copies = new Map<string, SinkCopy>()
  readonly #changes = new JobQueue()
  #settings: ShippingSettings | undefined
  #host: HostLogs | undefined
  #ownLog: OwnLogFile | undefined
  #isStopped = false

  constructor(stateDir: string, deps: Deps & { readonly log: OwnLog }) {
    this.#files = new LogFiles(stateDir)
    this.#deps = deps
  }

  /**
   * Returns which lines of a log must be kept because a sink has not confirmed them. It works as soon as
   * `configure` has run, even before `start`.
   */
  readonly keptLines: KeptLines = (path, generation) => {
    const log = this.#files.nameOf(path)
    const copies = [...this.#copies.values()].filter(copy => copy.receivesLog(log))
    if (this.#settings === undefined || copies.length === 0) return undefined
    const offsets = copies.map(copy => resolveResumeOffset(generation, copy.positions.get(log)))
    return {
      from: Math.min(...offsets),
      shippedEnd: Math.max(...offsets),
      bytesMax: this.#settings.ship_max_bytes,
    }
  }

  /** Adds, updates and removes sinks to match `settings`. */
  configure(settings: ShippingSettings): Promise<void> {
    this.#settings = settings
    return this.#changes.run(() => this.#updateSinks())
  }

  /** Starts sending logs to the configured sinks. */
  start(host: HostLogs): Promise<void> {
    this.#host = host
    return this.#changes.run(() => this.#updateSinks())
  }

  status(): SinkStatus[] {
    return [...this.#copies.values()].flatMap(copy => copy.status() ?? [])
  }

  /**
   * Stops shipping.
   * @param lastLines the time limit for sending the remaining lines. Omit it if the services keep
   *   running, so that the next agent sends those lines instead
   */
  stop(lastLines?: LastLines): Promise<void> {
    this.#isStopped = true
    return this.#changes.run(async () => {
      this.#ownLog?.flush()
      await Promise.all([...this.#copies.values()].map(copy => copy.stop(lastLines)))
      const statuses = lastLines === undefined ? [] : this.status()
      this.#closeOwnLog()
      for (const { sink, behindBytes: bytes, failure } of statuses)
        if (bytes === 0 && failure === undefined) this.#deps.log.info({ sink }, 'all lines are shipped')
        else this.#deps.log.warn({ sink, bytes, reason: failure?.problem ?? 'timed out' }, LINES_LEFT)
    })
  }

  async #updateSinks(): Promise<void> {
    if (this.#settings === undefined || this.#isStopped) return
    const sinks = listSinks(this.#settings)
    const needsOwnLog = sinks.some(sink => sinkReceivesLog(sink, AGENT_LOG))
    if (needsOwnLog) this.#openOwnLog()
    for (const name of SINK_NAMES) {
      const sink = sinks.find(sink => sink.name === name)
      await (sink === undefined ? this.#removeSink(name) : this.#configureSink(sink))
    }
    if (!needsOwnLog) this.#closeOwnLog()
  }

  async #configureSink(sink: SinkSpec): Promise<void> {
    let copy = this.#copies.get(sink.name)
    if (copy === undefined) {
      this.#copies.set(sink.name, (copy = new SinkCopy(sink, this.#files, this.#deps)))
      await copy.loadPositions()
    }
    if (this.#host !== undefined) await copy.start(sink, this.#host)
  }

  async #removeSink(name: string): Promise<void> {
    await this.#copies.get(name)?.stop()
    this.#copies.delete(name)
    // If shipping hasn't started yet, keep the sink's saved position, because the settings can still
    // change while the agent starts and the sink may come back.
    if (this.#host === undefined) return
    await rm(positionPath(this.#files, name), { force: true }).catch(() => undefined)
  }

  #openOwnLog(): void {
    try {
      this.#ownLog ??= new OwnLogFile(this.#files, this.#deps, this.keptLines)
    } catch (failure) {
      this.#deps.log.warn({ reason: messageOf(failure) }, NO_OWN_LOG)
    }
  }

  #closeOwnLog(): void {
    this.#ownLog?.[Symbol.dispose]()
    this.#ownLog = undefined
  }
}
