import { rm } from 'node:fs/promises'
import { type Deps, JobQueue, messageOf } from '../../base/index.ts'
import { type CreateSink, type KeptLines, SINKS, type SinkStatus } from '../../logs/index.ts'
import type { ShipSettings } from '../../logs/schema.ts'
import type { HostLogs, OwnLog } from '../host-logs.ts'
import { offsetIn } from '../positions.ts'
import { LogFiles, OwnLogFile } from './log-files.ts'
import { type LastLines, positionPath, SinkCopy } from './sink-copy.ts'

type SinkName = keyof typeof SINKS

interface Settings {
  readonly ship: ShipSettings
  readonly ship_max_bytes: number
}

const NO_OWN_LOG = "cannot store the agent's own log, so it is not shipped. The other logs are shipped"
const LINES_LEFT =
  'some lines are not shipped. They stay in state_dir, and the next agent that finds them there sends them'

/** Ships all logs of this host. Each sink has a loop of its own, so a slow one does not delay the others. */
export class Shipper {
  readonly #files: LogFiles
  readonly #deps: Deps & { readonly log: OwnLog }
  readonly #copies = new Map<SinkName, SinkCopy>()
  /** The settings of the sinks that run, as JSON. */
  readonly #started = new Map<SinkName, string>()
  readonly #changes = new JobQueue()
  #settings: Settings | undefined
  #host: HostLogs | undefined
  #ownLog: OwnLogFile | undefined
  #isEnded = false

  constructor(stateDir: string, deps: Deps & { readonly log: OwnLog }) {
    this.#files = new LogFiles(stateDir)
    this.#deps = deps
  }

  /** Tells the logs which lines a sink still lacks. It works from `configure` on, also before `start`. */
  readonly keptLines: KeptLines = (path, generation) => {
    if (this.#settings === undefined || this.#copies.size === 0) return undefined
    const log = this.#files.nameOf(path)
    const offsets = [...this.#copies.values()].map(copy =>
      offsetIn(generation, copy.positions.get(log)),
    )
    return {
      from: Math.min(...offsets),
      shippedEnd: Math.max(...offsets),
      bytesMax: this.#settings.ship_max_bytes,
    }
  }

  /** Adds, changes and removes sinks. */
  configure(settings: Settings): Promise<void> {
    this.#settings = settings
    return this.#changes.run(() => this.#update())
  }

  /** Begins to send. */
  start(host: HostLogs): Promise<void> {
    this.#host = host
    return this.#changes.run(() => this.#update())
  }

  status(): SinkStatus[] {
    return [...this.#copies.values()].flatMap(copy => copy.status() ?? [])
  }

  /** @param lastLines undefined: the services go on, and the next agent sends their lines */
  stop(lastLines?: LastLines): Promise<void> {
    this.#isEnded = true
    return this.#changes.run(async () => {
      this.#ownLog?.flush()
      await Promise.all([...this.#copies.values()].map(copy => copy.stop(lastLines)))
      const statuses = lastLines === undefined ? [] : this.status()
      this.#closeOwnLog()
      for (const { sink, behindBytes: bytes, failure } of statuses)
        if (bytes === 0 && failure === undefined) this.#deps.log.info({ sink }, 'all lines are shipped')
        else
          this.#deps.log.warn({ sink, bytes, reason: failure?.problem ?? 'the time is up' }, LINES_LEFT)
    })
  }

  async #update(): Promise<void> {
    const ship = this.#settings?.ship
    if (ship === undefined || this.#isEnded) return
    const names = Object.keys(SINKS) as SinkName[]
    if (names.some(name => ship[name] !== undefined)) this.#openOwnLog()
    for (const name of names) {
      const settings = ship[name]
      if (settings === undefined) await this.#remove(name)
      else await this.#apply(name, settings)
    }
    if (this.#copies.size === 0) this.#closeOwnLog()
  }

  async #apply(name: SinkName, settings: object): Promise<void> {
    let copy = this.#copies.get(name)
    if (copy === undefined) {
      this.#copies.set(name, (copy = new SinkCopy(name, this.#files, this.#deps)))
      await copy.load()
    }
    const json = JSON.stringify(settings)
    if (this.#host === undefined || this.#started.get(name) === json) return
    const create = (await SINKS[name]?.()) as CreateSink<object>
    await copy.stop()
    copy.start(create(settings, this.#deps), this.#host)
    this.#started.set(name, json)
  }

  async #remove(name: SinkName): Promise<void> {
    await this.#copies.get(name)?.stop()
    this.#copies.delete(name)
    this.#started.delete(name)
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
