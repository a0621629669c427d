import { isDeepStrictEqual } from 'node:util'
import { type Clock, Listeners, type Log, messageOf, type Scope } from '../base/index.ts'
import { type NodeTags, type Override, overridesIn, overrideTags } from '../cluster/index.ts'
import type { AgentConfig } from '../config/index.ts'
import type { Engine } from '../serf/index.ts'
import { OverridesFile } from './drivers/overrides-file.ts'

/**
 * A stamp that is further ahead of this host's clock is forged, and is ignored. The limit rises with the time,
 * so there is always a higher stamp. 100 years, because a host without a clock starts in 1970.
 */
const AHEAD_SECONDS_MAX = 100 * 365 * 86_400

interface OverridesDeps {
  readonly clock: Clock
  readonly log: Log
  readonly serf: Pick<Engine, 'members' | 'local' | 'onChange'>
  readonly tags: Pick<NodeTags, 'setScaleTags'>
  readonly path: string
}

/**
 * The numbers that operators have set with `muster scale`. Each node reads them from the tags of all members,
 * and the newest record of a name wins. A node keeps a record in its own tags and on its disk if it has `scale`
 * for that name. So a number survives reboots, and reaches hosts that were away.
 */
export class Overrides {
  readonly #deps: OverridesDeps
  readonly #file: OverridesFile
  readonly #changes: Listeners
  #ownNames: ReadonlySet<string>
  /** The records in this node's tags and file. */
  #kept: readonly Override[] = []
  #newest = new Map<string, Override>()
  #written: Promise<void> = Promise.resolve()

  private constructor(ownNames: readonly string[], deps: OverridesDeps) {
    this.#ownNames = new Set(ownNames)
    this.#deps = deps
    this.#file = new OverridesFile(deps.path)
    this.#changes = new Listeners('overrides', deps.log)
  }

  /** Never throws. @param ownNames see `scaledNamesIn` */
  static async start(
    ownNames: readonly string[],
    deps: OverridesDeps,
    scope: Scope,
  ): Promise<Overrides> {
    const overrides = new Overrides(ownNames, deps)
    const saved = await overrides.#file.read().catch((failure: unknown) => {
      deps.log.warn(
        { reason: messageOf(failure) },
        'cannot read the numbers from `muster scale`; this node takes them from other members',
      )
      return []
    })
    overrides.#update(saved.filter(({ name }) => ownNames.includes(name)))
    scope.defer(() => overrides.#written)
    scope.defer(deps.serf.onChange(() => overrides.#update()))
    return overrides
  }

  /** Returns the number that is set by hand for a service, or for a pool with `scale`. */
  get(name: string): number | undefined {
    return this.#newest.get(name)?.number
  }

  /** @returns a function that removes the listener */
  onChange(listener: () => void): () => void {
    return this.#changes.add(listener)
  }

  /** Resolves when the record is on this node's disk, or cannot be written. @param number undefined for `--auto` */
  async set(name: string, number: number | undefined): Promise<void> {
    const stamp = Math.max(this.#nowSeconds(), (this.#newest.get(name)?.stamp ?? 0) + 1)
    this.#update([...this.#kept.filter(kept => kept.name !== name), { name, number, stamp }])
    await this.#written
  }

  /** Drops the records of names that have lost their `scale`. */
  configure(ownNames: readonly string[]): void {
    const lost = [...this.#ownNames].filter(name => !ownNames.includes(name))
    this.#ownNames = new Set(ownNames)
    this.#update(this.#kept.filter(({ name }) => !lost.includes(name)))
  }

  #update(own = this.#kept): void {
    const { serf } = this.#deps
    const self = serf.local().name
    const others = serf.members().filter(({ name }) => name !== self)
    const heard = others.flatMap(({ tags }) => overridesIn(tags))
    const before = this.#newest
    this.#newest = this.#newestOf(own, heard)
    const carried = others.flatMap(({ status, tags }) => (status === 'alive' ? overridesIn(tags) : []))
    // A command on another node stays in its tags until a member has taken the record.
    const isNeeded = (record: Override) =>
      this.#ownNames.has(record.name) ||
      (own.includes(record) && !carried.some(other => isDeepStrictEqual(other, record)))
    this.#keep([...this.#newest.values()].filter(isNeeded))
    const names = [...before.keys(), ...this.#newest.keys()]
    if (names.some(name => before.get(name)?.number !== this.get(name))) this.#changes.notify()
  }

  #newestOf(own: readonly Override[], heard: readonly Override[]): Map<string, Override> {
    const newest = new Map(own.map(record => [record.name, record]))
    const stampMax = this.#nowSeconds() + AHEAD_SECONDS_MAX
    for (const record of heard) {
      const known = newest.get(record.name)
      const isForged = record.stamp > stampMax
      if (!isForged && (known === undefined || isNewer(record, known))) newest.set(record.name, record)
    }
    return newest
  }

  #keep(records: readonly Override[]): void {
    if (isDeepStrictEqual(records, this.#kept)) return
    this.#kept = records
    this.#written = this.#file.write(records).catch((failure: unknown) => {
      this.#deps.log.warn(
        { reason: messageOf(failure) },
        'cannot save the numbers from `muster scale`; they hold as long as one host of the service runs',
      )
    })
    this.#deps.tags.setScaleTags('overrides', overrideTags(records))
  }

  #nowSeconds(): number {
    return Math.floor(this.#deps.clock.wallMs() / 1_000)
  }
}

/** Returns the names of the services and pools that have `scale` on this node. */
export function scaledNamesIn({ services, balancer }: AgentConfig): string[] {
  return [
    ...services.filter(({ scale }) => scale !== undefined).map(({ name }) => name),
    ...Object.entries(balancer?.pools ?? {}).flatMap(([name, { scale }]) => (scale ? name : [])),
  ]
}

/** If two commands have the same second, all nodes take the higher number. */
function isNewer(record: Override, known: Override): boolean {
  if (record.stamp !== known.stamp) return record.stamp > known.stamp
  return (record.number ?? -1) > (known.number ?? -1)
}
