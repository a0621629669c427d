import { type Random, shuffle } from '../../base/tools/index.ts'
import { type MemberInfo, MemberInfoGetters, type SwimEntry, type MemberState } from './member.ts'
import type { Alive } from './wire/messages.ts'
import type { Suspicion } from './suspicion.ts'

/**
 * The members that this node knows, by name and in probe order (SWIM §4.3: round robin over a
 * shuffled list). The simulator has its own implementation, which needs less memory.
 */
export interface SwimTable {
  /** Number of entries, including this node and the members that are dead or have left. */
  readonly size: number
  get(name: string): SwimEntry | undefined
  all(): IterableIterator<SwimEntry>
  /**
   * Adds a member whose name isn't in the table yet. Its state is `dead` until the caller changes it.
   * The member gets a random position in the probe order, so that the nodes don't all probe it at the
   * same time.
   */
  add(info: MemberInfo, nowMs: number): SwimEntry
  /**
   * Returns the next member to probe. After each round through the table, removes the members for which
   * `isReapable` is true.
   */
  nextToProbe(
    isTarget: (member: SwimEntry) => boolean,
    isReapable: (member: SwimEntry) => boolean,
  ): SwimEntry | undefined
  /**
   * Starts a new round of probes, even if the current round isn't finished, and removes the members for
   * which `isReapable` is true.
   */
  startRound(isReapable: (member: SwimEntry) => boolean): void
  /**
   * Returns up to `count` random members for which `isWanted` is true. It may miss matching members,
   * because it gives up after `3 * size` random draws, as Go's memberlist does.
   */
  randomMembers(count: number, isWanted: (member: SwimEntry) => boolean): SwimEntry[]
}

/**
 * The `SwimTable` that real agents use. Unlike the simulator's table, it stores one object per entry.
 */
export class PlainTable implements SwimTable {
  readonly #byName = new Map<string, SwimEntry>()
  #probeList: SwimEntry[] = []
  #probeIndex = 0
  readonly #random: Random

  constructor(random: Random) {
    this.#random = random
  }

  get size(): number {
    return this.#byName.size
  }

  get(name: string): SwimEntry | undefined {
    return this.#byName.get(name)
  }

  all(): IterableIterator<SwimEntry> {
    return this.#byName.values()
  }

  add(info: MemberInfo, nowMs: number): SwimEntry {
    const member = new PlainEntry(info, nowMs)
    this.#byName.set(member.name, member)
    // Swap the new member with a random one.
    const last = this.#probeList.push(member) - 1
    const index = this.#random.below(last + 1)
    this.#probeList[last] = this.#probeList[index] as SwimEntry
    this.#probeList[index] = member
    return member
  }

  nextToProbe(
    isTarget: (member: SwimEntry) => boolean,
    isReapable: (member: SwimEntry) => boolean,
  ): SwimEntry | undefined {
    // The loop uses `<=` because starting a new round uses up one iteration.
    for (let tries = 0; tries <= this.#probeList.length; tries++) {
      const candidate = this.#probeList[this.#probeIndex++]
      if (candidate === undefined) this.startRound(isReapable)
      else if (isTarget(candidate)) return candidate
    }
    return undefined
  }

  randomMembers(count: number, isWanted: (member: SwimEntry) => boolean): SwimEntry[] {
    const all = this.#probeList
    const isSmall = all.length < 3 * count
    if (isSmall) {
      const shuffled = shuffle([...all], this.#random)
      return shuffled.filter(isWanted).slice(0, count)
    }
    const chosen: SwimEntry[] = []
    for (let draw = 0; draw < 3 * all.length && chosen.length < count; draw++) {
      const member = all[this.#random.below(all.length)] as SwimEntry
      if (!chosen.includes(member) && isWanted(member)) chosen.push(member)
    }
    return chosen
  }

  startRound(isReapable: (member: SwimEntry) => boolean): void {
    for (const member of this.#probeList) if (isReapable(member)) this.#byName.delete(member.name)
    const remaining = this.#probeList.filter(member => this.#byName.has(member.name))
    this.#probeList = shuffle(remaining, this.#random)
    this.#probeIndex = 0
  }
}

class PlainEntry extends MemberInfoGetters implements SwimEntry {
  info: MemberInfo
  incarnation = 0
  state: MemberState = 'dead'
  stateChangedAtMs: number
  suspicion: Suspicion | undefined
  hasFailedLastProbe = false
  conflictingAlive: Alive | undefined

  constructor(info: MemberInfo, nowMs: number) {
    super()
    this.info = info
    this.stateChangedAtMs = nowMs
  }

  setState(state: MemberState, nowMs: number): void {
    this.state = state
    this.stateChangedAtMs = nowMs
  }
}
