import { poolOf, type Server, toTemplateServer } from '../../pool/index.ts'
import { type BalancerConfig, isProbeAsStrictAsHealthCheck } from '../config/config.ts'
import {
  type LineCache,
  parseStructure,
  type ServerLine,
  type ConfigStructure,
} from '../file/config-structure.ts'
import { type DataCache, buildTemplateData } from '../file/data.ts'
import type { Render } from '../file/template.ts'
import { StaticServers } from './static-servers.ts'

/** A configuration with its compiled template. */
export interface CompiledConfig {
  readonly config: BalancerConfig
  readonly render: Render
}

/**
 * The server that a `server` line in HAProxy's configuration stands for. `free` means an unused slot.
 * `unmanaged` means a fixed server in the user's template that doesn't belong to any member.
 */
export type ServerOnLine = Readonly<Server> | 'free' | 'unmanaged'
export type ServerFinder = (backend: string) => (line: ServerLine) => ServerOnLine

interface RenderedFile {
  /** The cache key: all data that the text depends on, except the configuration. */
  readonly key: string
  readonly text: string
  readonly structure: ConfigStructure
}

type SlotsByPool = ReadonlyMap<string, SlotMap>

/**
 * A configuration together with the position of every server in HAProxy's configuration file. The
 * position is a numbered slot if the template uses `slots`, and otherwise a line with the server's
 * name. Each new configuration gets a new layout, so that `muster plan` can show its effect without
 * applying it.
 */
export class ServerLayout {
  readonly config: BalancerConfig
  readonly usesSlots: boolean
  readonly hasUserTemplate: boolean
  /**
   * True if the agent can tell from HAProxy's configuration file which servers belong to cluster
   * members.
   */
  readonly identifiesMembers: boolean
  readonly hasNoPlaceForMembers: boolean
  readonly render: Render
  /** HAProxy's limit on open file descriptors. */
  readonly #descriptors: number
  readonly #slots: SlotsByPool
  readonly #lineCache: LineCache = new Map()
  readonly #dataCache: DataCache = new Map()
  #lastFile: RenderedFile | undefined
  #checkCount = 0
  #staticServers: StaticServers | undefined

  /**
   * @param descriptors HAProxy's limit on open file descriptors.
   * @param before The slots of the previous layout, so that servers keep their slots.
   */
  constructor(config: BalancerConfig, render: Render, descriptors: number, before?: SlotsByPool) {
    this.config = config
    this.usesSlots = render.usesSlots === true
    this.hasUserTemplate = typeof config.template === 'object'
    this.identifiesMembers = this.usesSlots || !this.hasUserTemplate
    this.hasNoPlaceForMembers = render.hasNoPlaceForMembers === true
    this.render = render
    this.#descriptors = descriptors
    const pools = Object.entries(config.pools)
    this.#slots = new Map(
      pools.map(([pool, { slots }]) => [pool, new SlotMap(slots, before?.get(pool))]),
    )
  }

  /** Returns a layout for another configuration. All servers keep their slots. */
  withConfig({ config, render }: CompiledConfig): ServerLayout {
    return new ServerLayout(config, render, this.#descriptors, this.#slots)
  }

  /**
   * Returns true if this agent should probe the pool's new servers itself when their member runs
   * HashiCorp's Serf instead of Muster.
   */
  shouldProbePlainSerfMembers(pool: string): boolean {
    // Without slots, adding a server takes a reload, and the new worker treats the server as up before
    // its first health check.
    const haproxyChecksBeforeTraffic = this.usesSlots
    const isProbeAsStrictAsCheck =
      !this.hasUserTemplate && isProbeAsStrictAsHealthCheck(this.config.pools[pool])
    return !haproxyChecksBeforeTraffic || isProbeAsStrictAsCheck
  }

  /**
   * Returns true if the pool is configured on this load balancer. The cluster may have other pools as
   * well.
   */
  hasPool(pool: string): boolean {
    return this.#slots.has(pool)
  }

  filterByConfiguredPools(servers: readonly Readonly<Server>[]): Readonly<Server>[] {
    return servers.filter(({ wanted }) => this.hasPool(wanted.pool))
  }

  /** Assigns a slot to every server, and adds slots to pools that have few free slots left. */
  assignSlots(servers: readonly Readonly<Server>[]): void {
    if (!this.usesSlots) return
    for (const { wanted, endpoint } of servers)
      this.#slots.get(wanted.pool)?.assign(endpoint, wanted.name)
    for (const slots of this.#slots.values()) slots.growIfNeeded()
  }

  releaseSlot({ wanted, endpoint }: Readonly<Server>): void {
    this.#slots.get(wanted.pool)?.release(endpoint)
  }

  /**
   * Records which server occupies a slot in an already running HAProxy or in its configuration file.
   * @param server The slot's name, for example `slot1`.
   * @param endpoint The server's `ip:port`, or undefined if the slot is free.
   */
  adoptSlot(pool: string, server: string, endpoint: string | undefined): void {
    const number = Number(/^slot(\d{1,5})$/.exec(server)?.[1])
    if (!this.usesSlots || Number.isNaN(number)) return
    if (endpoint === undefined) this.#slots.get(pool)?.growTo(number)
    else this.#slots.get(pool)?.adopt(number, endpoint)
  }

  slotOf({ wanted, endpoint }: Readonly<Server>): string | undefined {
    return this.usesSlots ? this.#slots.get(wanted.pool)?.slotOf(endpoint)?.name : undefined
  }

  /**
   * Returns the name of the member whose server occupies a slot, or occupied it last.
   * @param server The backend and slot, such as `web.unsafe/slot1`.
   * @param address If given, such as `10.0.0.7:3000`, the result is undefined unless the slot's latest
   *   occupant had this address.
   */
  findMemberInSlot(server: string, address?: string): string | undefined {
    const slot = this.#findSlot(server)
    return address === undefined || slot?.lastOccupant === address ? slot?.member : undefined
  }

  /** Returns every name that `findMemberInSlot` may return. */
  listMembersInSlots(): string[] {
    return [...this.#slots.values()].flatMap(({ slots }) => slots.flatMap(({ member }) => member ?? []))
  }

  isFreeSlot(server: string): boolean {
    const slot = this.#findSlot(server)
    return this.usesSlots && slot !== undefined && slot.occupant === undefined
  }

  #findSlot(server: string): Readonly<Slot> | undefined {
    return this.#slots.get(poolOf(server))?.get(server.slice(server.indexOf('/') + 1))
  }

  /**
   * Renders HAProxy's configuration file, or returns the cached result if nothing has changed.
   * @throws TemplateError
   */
  renderFile(servers: readonly Readonly<Server>[]): RenderedFile {
    const inFile = withoutServersAwaitingProbe(this.filterByConfiguredPools(servers))
    const slots = new Map<string, readonly Readonly<Slot>[]>()
    if (this.usesSlots) for (const [pool, map] of this.#slots) slots.set(pool, map.slots)
    const checkCount = this.usesSlots
      ? [...slots.values()].reduce((sum, { length }) => sum + length, 0)
      : inFile.length
    this.#checkCount = checkCount
    const data = inFile.map(toTemplateServer)
    const key = JSON.stringify([checkCount, data, inFile.map(server => this.slotOf(server))])
    if (this.#lastFile?.key === key) return this.#lastFile
    const maxconn = computeMaxconn(this.#descriptors, checkCount, this.config.max_connections)
    const text = this.render(
      buildTemplateData(this.config, data, slots, maxconn, this.staticServers(), this.#dataCache),
    )
    this.#lastFile = { key, text, structure: parseStructure(text, this.#lineCache) }
    return this.#lastFile
  }

  /**
   * Returns the open file limit if it forced a lower `maxconn` in the last rendered configuration, and
   * undefined otherwise.
   */
  findRestrictingFileLimit(): FileLimit | undefined {
    const wanted = this.config.max_connections ?? DEFAULT_MAXCONN
    const allowed = computeMaxconn(this.#descriptors, this.#checkCount, wanted)
    return allowed < wanted ? { filesMax: this.#descriptors, allowed } : undefined
  }

  /**
   * Returns a function that looks up which of `servers` a given line of HAProxy's configuration stands
   * for.
   */
  createServerFinder(servers: readonly Readonly<Server>[]): ServerFinder {
    if (!this.usesSlots)
      return createServerLineMatcher(withoutServersAwaitingProbe(servers), this.staticServers())
    const bySlot = new Map(
      servers.map(server => [this.#slots.get(server.wanted.pool)?.slotOf(server.endpoint), server]),
    )
    return backend => {
      const slots = this.#slots.get(poolOf(backend))
      return line => {
        const slot = slots?.get(line.name)
        if (slot === undefined) return 'unmanaged'
        if (slot.occupant === undefined) return 'free'
        return bySlot.get(slot) ?? 'unmanaged'
      }
    }
  }

  /**
   * Returns the fixed servers that a user's template lists in addition to the members' servers.
   * @returns undefined for a built-in template, and for a template with slots.
   * @throws TemplateError
   */
  staticServers(): StaticServers | undefined {
    if (this.identifiesMembers) return undefined
    return (this.#staticServers ??= new StaticServers(this.render, this.config))
  }
}

/** An open file limit, and the number of connections that it allows. */
export interface FileLimit {
  readonly filesMax: number
  readonly allowed: number
}

/**
 * Health checks use file descriptors, which lowers the possible `maxconn`. Their number is rounded up
 * to a multiple of this value, so that adding a server rarely changes `maxconn`.
 */
const CHECKS_BLOCK = 100
/** The default of `max_connections`. */
const DEFAULT_MAXCONN = 10_000

/**
 * Computes the highest `maxconn`, up to `wanted`, that fits within a file descriptor limit. With a
 * higher value, HAProxy would accept the configuration but fail to start.
 * @param checks The number of servers with a health check in the file, including free slots.
 * @param wanted The configured maximum.
 */
export function computeMaxconn(descriptors: number, checks: number, wanted = DEFAULT_MAXCONN): number {
  // Reserve an estimated 1,000 descriptors for listeners, or 30% if the limit is low.
  const available = descriptors >= 4_096 ? descriptors - 1_000 : descriptors * 0.7
  const forChecks = Math.ceil(checks / CHECKS_BLOCK) * CHECKS_BLOCK // Each health check needs one descriptor.
  const connections = (available - forChecks) / 2.2 // Each connection needs two descriptors, plus a 10% margin.
  return Math.min(wanted, Math.max(50, Math.floor(connections)))
}

/**
 * Returns the servers that belong in HAProxy's configuration file, which excludes those that haven't
 * passed a probe yet.
 */
function withoutServersAwaitingProbe(
  servers: readonly Readonly<Server>[],
): readonly Readonly<Server>[] {
  return servers.filter(({ decision }) => decision.targetState !== 'entering')
}

/**
 * Returns a function that looks up which of `servers` a given line of HAProxy's configuration stands
 * for.
 * - Lines are matched by address first, and then by name. A static line is matched by name only if it
 *   has no IP address.
 * - If the line's backend belongs to a pool that has servers, only that pool is searched. Otherwise all
 *   pools are searched.
 * - If several servers match, the first one is used.
 * - A static line with `disabled` matches no server, so that it stays disabled.
 */
function createServerLineMatcher(
  servers: readonly Readonly<Server>[],
  statics?: StaticServers,
): ServerFinder {
  const anyPool = ''
  const serversByKey = new Map<string, Readonly<Server>>()
  const pools = new Set(servers.map(({ wanted }) => wanted.pool))
  for (const server of servers) {
    const { pool, ip, port, host } = server.wanted
    for (const scope of [pool, anyPool])
      for (const key of [`${scope} address ${ip} ${port}`, `${scope} name ${host}`])
        if (!serversByKey.has(key)) serversByKey.set(key, server)
    // A line without a port covers every port on its host, so it is drained if any server on that host
    // is drained.
    const key = `${pool} host ${ip}`
    if (!serversByKey.has(key) || server.decision.targetState === 'drain') serversByKey.set(key, server)
  }
  return backend => {
    const scope = pools.has(poolOf(backend)) ? poolOf(backend) : anyPool
    return line => {
      const isStatic = statics?.keys.has(line.key) === true
      if (isStatic && line.disabled) return 'unmanaged'
      if (isStatic && line.ipWithoutPort !== undefined)
        return serversByKey.get(`${statics.poolOf(backend)} host ${line.ipWithoutPort}`) ?? 'unmanaged'
      const hasOwnName = line.ip !== undefined && isStatic
      const atIp = isStatic
        ? undefined
        : serversByKey.get(`${statics?.poolOf(backend)} host ${line.ipWithoutPort}`)
      const byName = hasOwnName ? undefined : serversByKey.get(`${scope} name ${line.name}`)
      return (
        serversByKey.get(`${scope} address ${line.ip} ${line.port}`) ?? byName ?? atIp ?? 'unmanaged'
      )
    }
  }
}

/** A numbered `server` line. */
interface Slot {
  readonly number: number
  /** For example `slot1`. */
  readonly name: string
  /** `ip:port` of the server in the slot. Undefined if the slot is free. */
  occupant: string | undefined
  /**
   * The `ip:port` of the server that last had the slot. If that server returns, it gets the same slot,
   * cookie and place in the hash ring.
   */
  lastOccupant: string | undefined
  /** The name of the member whose server is in the slot, or was there last. */
  member: string | undefined
  /**
   * The order in which the pool's slots became free: 1 for the first slot that was freed, 2 for the
   * next, and 0 if this slot was never freed. The free slot with the lowest number is reused first.
   */
  releaseNumber: number
}

/** Slots are added when less than this fraction of a pool's slots is free. */
const FREE_SHARE_MIN = 0.25
/** The number of slots is rounded up to a multiple of this. */
const SLOTS_BLOCK = 20
/** A pool with this many servers gets fewer free slots, because each slot slows down every update. */
const LARGE_POOL = 300
/**
 * A pool with at least this many servers gets the smallest share of free slots. There are still enough
 * free slots for a rollout that starts 25% more servers.
 */
const HUGE_POOL = 1_000
const HUGE_FREE_SHARE_MIN = 0.1

/** The slots of one pool. */
export class SlotMap {
  /** The slots in the order of their numbers, which begin at 1. */
  readonly #slots: Slot[] = []
  readonly #byOccupant = new Map<string, Slot>()
  #releaseCount = 0
  /**
   * True if `assign` found no free slot and had to add slots. Adding slots requires a reload anyway, so
   * `growIfNeeded` then adds the full reserve of free slots as well.
   */
  #hasRunOut = false
  /**
   * A cache of the free slots, which is rebuilt after slots are released or added. Without the cache,
   * filling 5,000 slots takes a second.
   */
  #free:
    | { readonly bestLast: Slot[]; readonly byLastOccupant: Map<string | undefined, Slot> }
    | undefined

  /** @param before The previous slot map. It is copied, so that servers keep their slots. */
  constructor(sizeMin: number = SLOTS_BLOCK, before?: SlotMap) {
    if (before !== undefined) {
      this.#slots.push(...before.#slots.map(slot => ({ ...slot })))
      for (const slot of this.#slots)
        if (slot.occupant !== undefined) this.#byOccupant.set(slot.occupant, slot)
      this.#releaseCount = before.#releaseCount
    }
    this.growTo(sizeMin)
  }

  get slots(): readonly Readonly<Slot>[] {
    return this.#slots
  }

  get freeCount(): number {
    return this.#slots.length - this.#byOccupant.size
  }

  slotOf(endpoint: string): Readonly<Slot> | undefined {
    return this.#byOccupant.get(endpoint)
  }

  /** Returns the slot with the given name, such as `slot1`. */
  get(name: string): Readonly<Slot> | undefined {
    const slot = this.#slots[Number(name.slice('slot'.length)) - 1]
    return slot?.name === name ? slot : undefined
  }

  assign(endpoint: string, member?: string): void {
    let slot = this.#byOccupant.get(endpoint)
    if (slot === undefined) {
      if (this.freeCount === 0) {
        this.growTo(computeSlotCount(this.#byOccupant.size + 1))
        this.#hasRunOut = true
      }
      slot = this.#chooseFreeSlot(endpoint)
      this.#occupy(slot, endpoint)
    }
    slot.member = member
  }

  growTo(size: number): void {
    for (let number = this.#slots.length + 1; number <= size; number++) {
      const free = { occupant: undefined, lastOccupant: undefined, member: undefined, releaseNumber: 0 }
      this.#slots.push({ number, name: `slot${number}`, ...free })
      this.#free = undefined
    }
  }

  /**
   * Records that HAProxy has `endpoint` in the slot with this number. The assignment is ignored if the
   * endpoint already has a slot.
   */
  adopt(number: number, endpoint: string): void {
    this.growTo(number)
    if (!this.#byOccupant.has(endpoint)) this.#occupy(this.#slots[number - 1] as Slot, endpoint)
  }

  release(endpoint: string): void {
    const slot = this.#byOccupant.get(endpoint)
    if (slot === undefined) return
    this.#byOccupant.delete(endpoint)
    slot.occupant = undefined
    slot.releaseNumber = ++this.#releaseCount
    this.#free = undefined
  }

  growIfNeeded(): void {
    const occupied = this.#byOccupant.size
    const shareMin = occupied < HUGE_POOL ? FREE_SHARE_MIN : HUGE_FREE_SHARE_MIN
    if (this.#hasRunOut || this.freeCount < this.#slots.length * shareMin)
      this.growTo(computeSlotCount(occupied))
    this.#hasRunOut = false
  }

  #occupy(slot: Slot, endpoint: string): void {
    if (slot.occupant !== undefined) this.#byOccupant.delete(slot.occupant)
    slot.occupant = endpoint
    slot.lastOccupant = endpoint
    this.#byOccupant.set(endpoint, slot)
  }

  #chooseFreeSlot(endpoint: string): Slot {
    const isFree = (slot: Slot | undefined) => slot?.occupant === undefined
    if (this.#free === undefined) {
      const bestLast = this.#slots
        .filter(isFree)
        .sort((a, b) => a.releaseNumber - b.releaseNumber)
        .reverse()
      this.#free = {
        bestLast,
        byLastOccupant: new Map(bestLast.map(slot => [slot.lastOccupant, slot])),
      }
    }
    const { bestLast, byLastOccupant } = this.#free
    const former = byLastOccupant.get(endpoint)
    if (former !== undefined && isFree(former)) return former
    while (!isFree(bestLast.at(-1))) bestLast.pop()
    return bestLast.at(-1) as Slot
  }
}

/**
 * Computes the number of slots that a pool grows to, which is 1.4 to 3 times the number of occupied
 * slots. The reserve is large because adding slots requires a reload.
 */
function computeSlotCount(occupied: number): number {
  const factor = occupied < LARGE_POOL ? 3 : occupied < HUGE_POOL ? 2 : 1.4
  return Math.ceil((occupied * factor) / SLOTS_BLOCK) * SLOTS_BLOCK
}
