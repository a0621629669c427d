import { type Address, assert, type Random, seededRandom } from '../../src/base/tools/index.ts'
import {
  type MemberChange,
  type Member,
  PROFILES,
  type SwimConfig,
  type ProfileTiming,
} from '../../src/gossip/memberlist/index.ts'
import { encodeTags, type Tags } from '../../src/gossip/serf/index.ts'
import { discordOf, type Expected } from './discord.ts'
import { type NetworkConfig, SimulatedNetwork } from './network.ts'
import { sharedCodec } from './shared-codec.ts'
import { SimulatedMember, type World } from './simulated-member.ts'
import { VirtualClock } from './virtual-clock.ts'

export interface ClusterConfig extends NetworkConfig {
  readonly members: number
  /** The same seed gives the same run. */
  readonly seed: number
  /** Settings that differ from memberlist's LAN profile. */
  readonly timing?: Partial<ProfileTiming>
  /** If true, all members know each other from the start, so none has to join. Defaults to false. */
  readonly formed?: boolean
  /**
   * If true, each member also runs Serf's core, which adds statuses, intents, tags and user events.
   * Defaults to false.
   */
  readonly serf?: boolean
  /**
   * How often a member may try to contact a random failed member, in a cluster without Serf. Defaults
   * to 30 seconds, as in Serf. 0 disables these attempts.
   */
  readonly rejoinIntervalMs?: number
}

const PORT = 7946

/** The maximum number of entries in a push/pull. A cluster of this size wouldn't fit in memory. */
const MEMBERS_MAX = 20_000

/**
 * A cluster that runs the real protocol code on a simulated network. The constructor starts all the
 * members, `m1` to `mN`. They don't know each other yet, unless `formed` is set.
 */
export class SimulatedCluster implements World {
  readonly clock = new VirtualClock()
  readonly network: SimulatedNetwork
  readonly random: Random
  readonly #config: ClusterConfig
  readonly #hosts = new Map<string, SimulatedMember>()
  readonly #byIp = new Map<string, SimulatedMember>()
  /** Members that have announced that they are leaving, but are still running. */
  readonly #leaving = new Set<string>()
  readonly #gone = new Map<string, 'left' | 'failed'>()
  readonly #events: { name: string; audience: WeakSet<SimulatedMember> }[] = []
  readonly #codec = sharedCodec()
  /** The member that was checked last. After a failed check, it is the member whose view is wrong. */
  #doubted = ''
  /** Called for each change in the view of any member. */
  onChange: ((observer: SimulatedMember, change: MemberChange, member: Member) => void) | undefined

  constructor(config: ClusterConfig) {
    this.#config = config
    this.random = seededRandom(config.seed)
    this.network = new SimulatedNetwork(this.clock, this.random, config)
    for (let number = 1; number <= config.members; number++) this.start(`m${number}`)
    if (config.formed === true) this.#form()
    if (config.serf !== true) this.#rejoinForEver()
  }

  /** The members whose process is running, including those that have announced they are leaving. */
  get running(): readonly SimulatedMember[] {
    return [...this.#hosts.values()]
  }

  /** The names of members that have stopped. */
  get gone(): readonly string[] {
    return [...this.#gone.keys()]
  }

  has(name: string): boolean {
    return this.#hosts.has(name)
  }

  member(name: string): SimulatedMember {
    const found = this.#hosts.get(name)
    assert(found !== undefined, `${name} is running`)
    return found
  }

  /** Starts or restarts a member. A restarted member keeps its address, but loses its state. */
  start(name: string): SimulatedMember {
    const number = Number(name.slice(1))
    const addr = Uint8Array.of(10, number >> 16, (number >> 8) & 0xff, number & 0xff)
    const config: SwimConfig = {
      ...PROFILES.lan,
      ...this.#config.timing,
      name,
      addr,
      port: PORT,
      meta: encodeTags({}),
      vsn: [1, 5, 2, 2, 5, 5],
      packetOverheadBytes: 0,
      membersMax: MEMBERS_MAX,
    }
    this.stop(name)
    this.#gone.delete(name)
    const member = new SimulatedMember(this, config, this.#codec, this.#config.serf ?? false)
    this.#hosts.set(name, member)
    this.#byIp.set(member.swim.local.ip, member)
    return member
  }

  /** Stops a member's process. The member counts as failed, unless `leave` was called first. */
  stop(name: string): void {
    const member = this.#hosts.get(name)
    if (member === undefined) return
    member.stop()
    this.#hosts.delete(name)
    this.#byIp.delete(member.swim.local.ip)
    this.#gone.set(name, this.#leaving.delete(name) ? 'left' : 'failed')
  }

  /** Makes a member announce that it is leaving. Its process keeps running. */
  leave(name: string): void {
    this.#leaving.add(name)
    this.member(name).leave()
  }

  /** @param tell the members that are sent the new tags directly, without waiting for gossip */
  setTags(name: string, tags: Tags, tell: readonly string[] = []): void {
    this.member(name).updateMeta(encodeTags(tags), tell)
  }

  /**
   * Sends a Serf user event. `discord` checks that the event reaches every member that is running now.
   */
  userEvent(from: string): void {
    const name = `event-${this.#events.length + 1}`
    this.#events.push({ name, audience: new WeakSet(this.running) })
    this.member(from).serf?.userEvent(name)
  }

  changed(observer: SimulatedMember, change: MemberChange, member: Member): void {
    this.onChange?.(observer, change, member)
  }

  /** Makes all other members join `m1`, at random times within `withinMs`. */
  joinAll(withinMs = 2000): void {
    const first = this.member('m1').address
    for (const member of this.running) {
      if (member.name !== 'm1')
        this.clock.after(this.random.float() * withinMs, () => member.join(first))
    }
  }

  at(address: Address): SimulatedMember | undefined {
    return address.port === PORT ? this.#byIp.get(address.ip) : undefined
  }

  /** Returns true if every member's view is correct. See `discordOf` for the rules. */
  converged = (): boolean => this.discord() === undefined

  /** Describes the first incorrect view, or returns undefined if all views are correct. */
  discord(): string | undefined {
    const expected = this.#expected()
    const { present } = expected
    // Start with the member whose view was wrong last time. When only a few members are behind, this
    // avoids most of the checks.
    const first = present.findIndex(({ name }) => name === this.#doubted)
    const observers = first < 0 ? present : [...present.slice(first), ...present.slice(0, first)]
    for (const observer of observers) {
      this.#doubted = observer.name
      const found = discordOf(observer, expected)
      if (found !== undefined) return found
    }
    return undefined
  }

  /**
   * Runs until `done` returns true, which is checked every `stepMs`.
   * @returns the time it took; undefined if it took longer than `withinMs`
   */
  runUntil(done: () => boolean, withinMs: number, stepMs = 100): number | undefined {
    const startedAtMs = this.clock.nowMs()
    while (!done()) {
      if (this.clock.nowMs() - startedAtMs >= withinMs) return undefined
      this.clock.advance(stepMs)
    }
    return this.clock.nowMs() - startedAtMs
  }

  #form(): void {
    // Copy each member's record once, rather than once for each of up to ten thousand views.
    const everybody = this.running.map(({ swim: { local } }) => {
      const { name, addr, ip, port, meta, vsn, incarnation, state, stateChangedAtMs } = local
      return { name, addr, ip, port, meta, vsn, incarnation, state, stateChangedAtMs }
    })
    for (const member of this.running) member.know(everybody)
  }

  #expected(): Expected {
    const events = this.#config.serf === true ? this.#events : []
    return {
      present: this.running.filter(({ name }) => !this.#leaving.has(name)),
      gone: this.#gone,
      events,
    }
  }

  #rejoinForEver(): void {
    const intervalMs = this.#config.rejoinIntervalMs ?? 30_000
    if (intervalMs === 0) return
    this.clock.after(intervalMs, () => {
      for (const member of this.running) {
        // Spread the attempts over the interval, because real processes start at different times.
        this.clock.after(this.random.float() * intervalMs, () => member.rejoin())
      }
      this.#rejoinForEver()
    })
  }
}
