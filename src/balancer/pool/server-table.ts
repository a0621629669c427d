import { formatAddress, groupBy } from '../../base/tools/index.ts'
import { OutlierDetection } from './outlier-detection.ts'
import { memberOf } from './names.ts'
import { canSpare, decide, type DecisionContext, DETECTION_MS, FAILED_PROBES_MAX } from './policy.ts'
import {
  isLastResort,
  isListed,
  isServing,
  newServer,
  type ObservedServer,
  type Server,
  serverKey,
  type WantedServer,
} from './server.ts'

/** Maps a member's name to its state, which tells why a server is no longer announced. */
export type MemberStates = ReadonlyMap<string, 'alive' | 'failed' | 'left' | 'reaped'>

/** Describes a pool that takes servers from lists, such as a file. */
export interface PoolLists {
  /** True if members of the cluster can have servers in the pool, too. */
  readonly hasCluster: boolean
  /** The name of a list that this agent has not read yet. Undefined if all lists have been read. */
  readonly unread: string | undefined
  /** Maps each list that cannot be read now to the time of its first failure. */
  readonly failing?: ReadonlyMap<string, number>
}

/** The values of `liveness` that lead to a server's removal, unless its member announces it again. */
const FINAL_LIVENESS: ReadonlySet<string> = new Set(['left', 'withdrawn', 'reaped', 'unlisted'])

/** The result of one decision about all servers. */
export interface Decided {
  /** The servers with their decisions. They are copies, which the table does not change later. */
  readonly servers: readonly Readonly<Server>[]
  /** Servers that were just removed from the table. HAProxy must put them into maintenance. */
  readonly removed: readonly Readonly<Server>[]
  /** The time of the next decision even if nothing happens, in ms of the clock. It may be infinite. */
  readonly recheckAtMs: number
}

/** Stores the state of all servers in the cluster and HAProxy, and decides which get traffic. */
export class ServerTable {
  readonly outlierDetection = new OutlierDetection()
  /** The lists of each pool that takes servers from lists. Other pools have only servers of members. */
  lists: ReadonlyMap<string, PoolLists> = new Map()
  /** Finds the line of a user's template that has a server with `disabled`. */
  disabledAt: ((server: WantedServer) => string | undefined) | undefined
  /** Tells whether the pool's `allow_servers` has the server. No other server enters the table, or stays in it. */
  isAllowed: (server: WantedServer) => boolean = () => true
  /** The pools with news since the last decision about all pools, and those whose decision waits for a time. */
  readonly changedPools = new Set<string>()
  readonly #probesPlain: (pool: string) => boolean
  readonly #servers = new Map<string, Server>()
  /** The keys of the servers adopted from a former agent that no member or list has claimed yet. */
  readonly #neverClaimedKeys = new Set<string>()
  #adoptedCount = 0
  /** The time at which half of the adopted servers had been claimed, in ms of the clock. */
  #halfClaimedAtMs: number | undefined

  /** @param probesPlain whether this agent probes new `plain` servers of a pool */
  constructor(probesPlain: (pool: string) => boolean) {
    this.#probesPlain = probesPlain
  }

  get(pool: string, endpoint: string): Server | undefined {
    return this.#servers.get(serverKey(pool, endpoint))
  }

  byKey(key: string): Server | undefined {
    return this.#servers.get(key)
  }

  /** @param pools default: all. The same holds for the methods below */
  all(pools?: ReadonlySet<string>): Server[] {
    const all = [...this.#servers.values()]
    return pools === undefined ? all : all.filter(({ wanted }) => pools.has(wanted.pool))
  }

  snapshot(pools?: ReadonlySet<string>): Readonly<Server>[] {
    return this.all(pools).map(server => ({ ...server }))
  }

  /**
   * True if the pool takes servers only from lists, and all lists have been read. So all its servers are
   * known.
   */
  isFullyListed(pool: string): boolean {
    const lists = this.lists.get(pool)
    return lists !== undefined && !lists.hasCluster && lists.unread === undefined
  }

  /** Adopts a server that a former agent has left in HAProxy or in a file. */
  adopt(found: Pick<WantedServer, 'pool' | 'name' | 'ip' | 'port' | 'weight'>, nowMs: number): void {
    const wanted: WantedServer = { ...found, host: found.name, state: 'plain', liveness: 'alive' }
    const server: Server = { ...newServer(wanted, nowMs), liveness: 'unclaimed', isProven: true }
    this.#servers.set(server.key, server)
    if (!this.#neverClaimedKeys.has(server.key)) this.#adoptedCount++
    this.#neverClaimedKeys.add(server.key)
  }

  /**
   * Updates the announced servers. If a known server is missing in `wanted`, its member's state in
   * `members` gives the reason.
   */
  update(wanted: readonly WantedServer[], members: MemberStates | undefined, nowMs: number): void {
    const announced = new Map<string, WantedServer>()
    for (const server of wanted) {
      const key = serverKey(server.pool, formatAddress(server))
      announced.set(key, ownerOf(announced.get(key), server, this.#servers.get(key)?.wanted.name))
    }
    for (const [key, server] of announced) this.#updateAnnounced(key, server, nowMs)
    for (const [key, server] of this.#servers)
      if (!announced.has(key)) this.#updateMissing(server, members, nowMs)
    this.#markTakenAddresses()
    this.#updateNeverClaimedKeys()
    if (2 * this.#neverClaimedKeys.size <= this.#adoptedCount) this.#halfClaimedAtMs ??= nowMs
  }

  /**
   * Updates the table to the state of the servers in HAProxy.
   * @returns servers that should be in traffic, and whose checks have begun to fail or to pass
   */
  observe(
    find: (server: Server) => ObservedServer | undefined,
    nowMs: number,
    pools?: ReadonlySet<string>,
  ): Server[] {
    const changed: Server[] = []
    const failed: Server[] = []
    const all = this.all(pools)
    const inTraffic = countByPool(all, isInTraffic)
    for (const server of all) {
      const before = server.observed
      const now = find(server)
      const isDown = now?.isUp === false && now.admin !== 'maint' // in maintenance, `isUp` is false
      // If a withdrawn server has failed, `#setLiveness` has already called `recordFailure`.
      const hasFailed = isDown && isInTraffic(server) && server.liveness !== 'withdrawn'
      if (hasFailed && !this.outlierDetection.isBusy(server.key)) failed.push(server)
      const isReady = server.decision.targetState === 'ready' && now?.admin === 'ready'
      if (isReady && before !== undefined && now.isUp !== before.isUp && before.admin !== 'maint') {
        changed.push(server)
        if (isDown && !this.outlierDetection.isBusy(server.key)) server.downs++
      }
      server.observed = now
      server.downSinceMs = isDown ? (server.downSinceMs ?? nowMs) : undefined
      // A new server can be down until its first check. That is no break.
      const isBreak =
        before?.isUp === true || server.lastDownMs !== undefined || server.liveness === 'failed'
      if (isDown && server.isProven && isBreak) server.lastDownMs = nowMs
      if (now === undefined) continue
      if (now.admin !== 'maint') server.checksFail = !now.isUp
      server.uncheckedAddress = now.isChecked ? undefined : { ip: now.ip, port: now.port }
      if (isServing(server) && server.wanted.state !== 'ready') server.isProven = true
    }
    for (const [pool, servers] of groupBy(failed, server => server.wanted.pool)) {
      // If half of a pool goes down at once, the likely cause is the network, not the servers.
      const isNetwork = servers.length > 1 && servers.length * 2 >= (inTraffic.get(pool) ?? 0)
      if (!isNetwork) for (const { key } of servers) this.outlierDetection.recordFailure(key, nowMs)
    }
    return changed
  }

  decide(
    context: Pick<DecisionContext, 'nowMs' | 'joinedAtMs' | 'drainTimeoutMs'>,
    pools?: ReadonlySet<string>,
  ): Decided {
    const { nowMs, joinedAtMs, drainTimeoutMs } = context
    if (pools === undefined) this.changedPools.clear()
    const all = this.all(pools)
    const count = (matches: (server: Server) => boolean) => countByPool(all, matches)
    const owners = this.#aliveOwners()
    const membersWithNewServers = membersWithNewServersIn(all)
    const serving = count(isServing)
    const staying = count(
      server =>
        isServing(server) && server.liveness !== 'unlisted' && server.wanted.state !== 'draining',
    )
    const announced = count(server => isServing(server) && server.liveness === 'alive')
    const current = count(
      server => isServing(server) && !isLastResort(server.wanted) && server.wanted.state !== 'draining',
    )
    const unbroken = count(
      server => isServing(server) && !this.#isDoubted(server) && server.wanted.state !== 'draining',
    )
    const sizes = count(server => server.wanted.state !== 'draining')
    const ejectionsLeftByPool = ejectionsMaxOf(all)
    const removed: Server[] = []
    let recheckAtMs = Number.POSITIVE_INFINITY
    for (const server of all) {
      const { pool, name } = server.wanted
      const wasServing = isServing(server)
      const owner = owners.get(server.endpoint)
      const mayEject = (ejectionsLeftByPool.get(pool) ?? 0) > 0
      const outlier = this.outlierDetection.outliersOf(pool)?.verdictOf(server.key)
      // HAProxy does not check a server in maintenance, so it would not see a break.
      if (outlier?.isEjected && outlier.isConfirmed) server.lastDownMs = nowMs
      const decision = decide(server, {
        isRefused: !this.isAllowed(server.wanted),
        outlier,
        probesPlain: this.#probesPlain(pool),
        newOwner: owner === name ? undefined : owner,
        othersServing: (serving.get(pool) ?? 0) - (wasServing ? 1 : 0),
        stayingServing: staying.get(pool) ?? 0,
        announcedServing: announced.get(pool) ?? 0,
        currentServing: current.get(pool) ?? 0,
        unreadList: this.lists.get(pool)?.unread,
        isDoubted: this.#isDoubted(server) && canSpare(unbroken.get(pool), sizes.get(pool)),
        hasSuccessor: membersWithNewServers.has(poolMemberKey(server)),
        wasMemberKnown: !this.#neverClaimedKeys.has(server.key),
        halfClaimedAtMs: this.#halfClaimedAtMs,
        ejectedUntilMs: mayEject ? this.outlierDetection.ejectedUntilMs(server.key, nowMs) : undefined,
        disabledAt: this.disabledAt?.(server.wanted),
        nowMs,
        joinedAtMs,
        drainTimeoutMs,
      })
      server.decision = decision
      if (decision.reason.code === 'ejected-flapping') add(ejectionsLeftByPool, pool, -1)
      server.drainingSinceMs =
        decision.isLeaving === true ? (server.drainingSinceMs ?? nowMs) : undefined
      recheckAtMs = Math.min(recheckAtMs, decision.recheckAtMs ?? recheckAtMs)
      if (decision.recheckAtMs !== undefined) this.changedPools.add(pool)
      if (decision.isRemoved === true) removed.push(server)
      // For the decisions about the next servers, this one no longer counts as serving.
      if (wasServing && decision.targetState !== 'ready') add(serving, pool, -1)
    }
    for (const { key, wanted } of removed) {
      this.#servers.delete(key)
      this.outlierDetection.outliersOf(wanted.pool)?.forget(key)
    }
    this.outlierDetection.setWeights(this.all(pools))
    return { servers: this.snapshot(pools), removed, recheckAtMs }
  }

  /** Tells whether a server needs probes: it has not passed one yet, has failed, or is readmitted. */
  needsProbe(key: string): boolean {
    const server = this.#servers.get(key)
    return (
      server !== undefined && (!server.isProven || server.liveness === 'failed' || server.isReadmitted)
    )
  }

  /** @returns whether the probe's result may change a decision */
  recordProbe(key: string, isGood: boolean): boolean {
    const server = this.#servers.get(key)
    if (server === undefined) return false
    this.changedPools.add(server.wanted.pool)
    const before = { ...server }
    server.failedProbes = isGood ? 0 : before.failedProbes + 1
    server.isProven ||= isGood
    if (server.isReadmitted) {
      server.isReadmitted = false
      if (isGood && server.decision.isDead === true) forgetDeath(server)
      return true
    }
    return isGood
      ? !before.isProven || before.failedProbes > 0
      : before.failedProbes < FAILED_PROBES_MAX
  }

  /**
   * Lets a failed member's server return to traffic if it passes a probe now. An operator has confirmed
   * that the address still belongs to this server, not to an untrusted peer.
   */
  readmit(pool: string, endpoint: string): void {
    const server = this.get(pool, endpoint)
    if (server?.decision.isDead === true) server.isReadmitted = true
  }

  #updateAnnounced(key: string, wanted: WantedServer, nowMs: number): void {
    const server = this.#servers.get(key)
    // Gossip can be a recording. So a member comes, or comes back, only when it has answered a ping.
    const isUnconfirmed = wanted.agent === 'silent' || wanted.agent === 'gone'
    if (server === undefined) {
      if (FINAL_LIVENESS.has(wanted.liveness) || isUnconfirmed || !this.isAllowed(wanted)) return
      this.#servers.set(key, newServer(wanted, nowMs))
      this.changedPools.add(wanted.pool)
      return
    }
    if (!isSameAnnouncement(server.wanted, wanted)) this.changedPools.add(wanted.pool)
    const staysFailed = server.liveness === 'failed' && wanted.liveness === 'alive' && isUnconfirmed
    const liveness = staysFailed ? 'failed' : wanted.liveness
    const isAgentThere = liveness === 'alive' ? wanted.agent !== 'gone' : wanted.agent === 'answers'
    if (isAgentThere && server.decision.isDead === true) server.isProven = false
    if (isAgentThere && (server.liveness === 'failed' || server.decision.isDead === true))
      server.lastDownMs = undefined
    this.#setLiveness(server, liveness, nowMs)
    server.wanted = wanted
  }

  /** A pool also changes if the address of its server now belongs to a server of another pool. */
  #markTakenAddresses(): void {
    const owners = this.#aliveOwners()
    for (const { liveness, endpoint, wanted } of this.#servers.values())
      if (liveness !== 'alive' && owners.has(endpoint)) this.changedPools.add(wanted.pool)
  }

  /** Sets the liveness of a server that is not announced, from the state of its member. */
  #updateMissing(server: Server, members: MemberStates | undefined, nowMs: number): void {
    if (FINAL_LIVENESS.has(server.liveness)) return
    const { wanted } = server
    if (isListed(wanted) || this.isFullyListed(wanted.pool))
      return this.#setLiveness(server, 'unlisted', nowMs)
    const state =
      members?.get(wanted.name) ?? members?.get(memberOf(wanted)) ?? members?.get(wanted.host)
    this.#setLiveness(server, state === 'alive' ? 'withdrawn' : (state ?? 'unclaimed'), nowMs)
  }

  /** Sets the liveness of a server. Records a failure if the server is withdrawn without a drain. */
  #setLiveness(server: Server, liveness: Server['liveness'], nowMs: number): void {
    const wasReady =
      server.liveness === 'alive' && server.wanted.state === 'ready' && isInTraffic(server)
    if (liveness === 'withdrawn' && wasReady) this.outlierDetection.recordFailure(server.key, nowMs)
    if (server.liveness === liveness) return
    this.changedPools.add(server.wanted.pool)
    server.livenessSinceMs = nowMs
    server.liveness = liveness
  }

  #updateNeverClaimedKeys(): void {
    for (const key of this.#neverClaimedKeys) {
      const server = this.#servers.get(key)
      if (server?.liveness === 'unclaimed') continue
      this.#neverClaimedKeys.delete(key)
      // Only the servers of members tell whether the cluster is split.
      const isOfMember =
        server !== undefined && server.liveness !== 'unlisted' && !isListed(server.wanted)
      if (!isOfMember) this.#adoptedCount--
    }
  }

  /**
   * True if the server's list cannot be read now, and the server was down during this outage. The outage
   * counts from `DETECTION_MS` before the first failed read, because Muster notices it late.
   */
  #isDoubted({ wanted: { pool, source }, lastDownMs }: Server): boolean {
    if (lastDownMs === undefined || source?.list === undefined) return false
    const sinceMs = this.lists.get(pool)?.failing?.get(source.list)
    return sinceMs !== undefined && lastDownMs > sinceMs - DETECTION_MS
  }

  /** Maps the `ip:port` of each server of an alive member to the server's name. Covers all pools. */
  #aliveOwners(): Map<string, string> {
    const alive = this.all().filter(({ liveness, wanted }) => liveness === 'alive' && !isListed(wanted))
    return new Map(alive.map(({ endpoint, wanted }) => [endpoint, wanted.name]))
  }
}

/** Returns the `poolMemberKey` of each server that will take traffic soon. */
function membersWithNewServersIn(servers: readonly Server[]): Set<string> {
  const isNew = (server: Server) =>
    !isServing(server) && server.liveness === 'alive' && server.wanted.state !== 'draining'
  return new Set(servers.filter(isNew).map(poolMemberKey))
}

/** Returns how many flapping servers of each pool may be ejected at once: a third, at least one. */
function ejectionsMaxOf(servers: readonly Server[]): Map<string, number> {
  const sizes = [...countByPool(servers, () => true)]
  return new Map(sizes.map(([pool, size]) => [pool, Math.max(1, Math.floor(size / 3))]))
}

function countByPool(servers: readonly Server[], matches: (server: Server) => boolean) {
  const counts = new Map<string, number>()
  for (const server of servers) if (matches(server)) add(counts, server.wanted.pool, 1)
  return counts
}

/**
 * Chooses between two members that announce the same endpoint: the alive one if only one is
 * alive, else the previous owner, else the first.
 */
function ownerOf(
  first: WantedServer | undefined,
  second: WantedServer,
  previousOwner: string | undefined,
): WantedServer {
  if (first === undefined) return second
  if (first.liveness === 'alive' && second.liveness !== 'alive') return first
  if (first.liveness !== 'alive' && second.liveness === 'alive') return second
  return previousOwner === second.name ? second : first
}

/** Compares the fields that move traffic. */
function isSameAnnouncement(a: WantedServer, b: WantedServer): boolean {
  return (
    a.state === b.state &&
    a.weight === b.weight &&
    a.agent === b.agent &&
    isLastResort(a) === isLastResort(b)
  )
}

function forgetDeath(server: Server): void {
  server.decision = { targetState: 'maint', reason: server.decision.reason }
  server.lastDownMs = undefined
  server.checksFail = false // otherwise it would begin as down, which is the next break
}

function isInTraffic(server: Server): boolean {
  return isServing(server) && server.decision.targetState === 'ready'
}

function poolMemberKey({ wanted }: Server): string {
  return `${wanted.pool} ${wanted.host}` // `host` is the member's name, `name` can contain a port
}

function add(counts: Map<string, number>, key: string, change: number): void {
  counts.set(key, (counts.get(key) ?? 0) + change)
}
