import { formatAddress } from '../../base/tools/index.ts'
import { OutlierDetection } from './outlier-detection.ts'
import { toMemberName } from './names.ts'
import {
  canSpareUncertainServers,
  decide,
  type DecisionContext,
  FAILURE_DETECTION_MS,
  FAILED_PROBES_MAX,
} from './policy.ts'
import {
  isLastResort,
  isFromServerList,
  isServing,
  newServer,
  type ObservedServer,
  type Server,
  serverKey,
  type WantedServer,
} from './server.ts'

/** Maps each member's name to its state. The state explains why a server is no longer announced. */
export type MemberStates = ReadonlyMap<string, 'alive' | 'failed' | 'left' | 'reaped'>

/** The state of the server lists, such as files, from which a pool gets its servers. */
export interface PoolLists {
  /** True if cluster members can also have servers in the pool. */
  readonly hasCluster: boolean
  /** The name of a list that this agent has not read yet. Undefined if all lists have been read. */
  readonly unread: string | undefined
  /** Maps each list that currently can't be read to the time of its first failed read. */
  readonly failing?: ReadonlyMap<string, number>
}

/** The values of `liveness` that lead to a server's removal, unless its member announces it again. */
const FINAL_LIVENESS: ReadonlySet<string> = new Set(['left', 'withdrawn', 'reaped', 'unlisted'])

/** The result of deciding the state of all servers. */
export interface ServerDecisions {
  /**
   * The servers with their decisions. They are copies, so later changes to the table don't affect them.
   */
  readonly servers: readonly Readonly<Server>[]
  /** Servers that were just removed from the table. HAProxy must put them into maintenance. */
  readonly removed: readonly Readonly<Server>[]
  /**
   * The clock time at which to decide again even if nothing happens, in milliseconds. It is infinite if
   * there is no such time.
   */
  readonly recheckAtMs: number
}

/**
 * Tracks the state of every server, both in the cluster and in HAProxy, and decides which servers are
 * in rotation.
 */
export class ServerTable {
  readonly outlierDetection = new OutlierDetection()
  /**
   * The state of the server lists, for each pool that uses any. All other pools get their servers only
   * from cluster members.
   */
  lists: ReadonlyMap<string, PoolLists> = new Map()
  /** Returns the location at which the user's template marks a server as `disabled`, if it does. */
  disabledAt: ((server: WantedServer) => string | undefined) | undefined
  /**
   * Returns true if the pool's `allow_servers` includes the server. Servers that aren't allowed are
   * never added to the table, and are removed if they are already in it.
   */
  isAllowed: (server: WantedServer) => boolean = () => true
  /**
   * The pools whose servers need a new decision, because the pool has changed or because a decision has
   * to be rechecked later. The set is cleared by each pass that covers all pools.
   */
  readonly changedPools = new Set<string>()
  readonly #probesPlain: (pool: string) => boolean
  readonly #servers = new Map<string, Server>()
  /**
   * The keys of the servers that were already in HAProxy when this agent started, and that no member or
   * server list has announced since.
   */
  readonly #neverClaimedKeys = new Set<string>()
  #adoptedCount = 0
  /**
   * The time, in milliseconds on the monotonic clock, by which providers had announced half of the
   * servers that were already in HAProxy at startup. Until that happens, this agent may be cut off from
   * the rest of the cluster.
   */
  #halfClaimedAtMs: number | undefined

  /**
   * @param probesPlain Returns true if this agent probes the given pool's new `plain` servers, whose
   *   members run HashiCorp's Serf instead of Muster.
   */
  constructor(probesPlain: (pool: string) => boolean) {
    this.#probesPlain = probesPlain
  }

  get(pool: string, endpoint: string): Server | undefined {
    return this.#servers.get(serverKey(pool, endpoint))
  }

  byKey(key: string): Server | undefined {
    return this.#servers.get(key)
  }

  /**
   * Returns the servers in the given pools. Here and in the methods below, omitting `pools` selects all
   * pools.
   */
  all(pools?: ReadonlySet<string>): Server[] {
    const all = [...this.#servers.values()]
    return pools === undefined ? all : all.filter(({ wanted }) => pools.has(wanted.pool))
  }

  snapshot(pools?: ReadonlySet<string>): Readonly<Server>[] {
    return this.all(pools).map(server => ({ ...server }))
  }

  /**
   * Returns true if all of a pool's servers are known, because the pool gets its servers only from
   * lists and every list has been read.
   */
  knowsAllServersOfPool(pool: string): boolean {
    const lists = this.lists.get(pool)
    return lists !== undefined && !lists.hasCluster && lists.unread === undefined
  }

  /**
   * Adds a server that the previous agent left in HAProxy or in a file. Its liveness is `unclaimed`
   * until a member or a server list announces it.
   */
  adopt(adopted: Pick<WantedServer, 'pool' | 'name' | 'ip' | 'port' | 'weight'>, nowMs: number): void {
    const wanted: WantedServer = { ...adopted, host: adopted.name, state: 'plain', liveness: 'alive' }
    const server: Server = { ...newServer(wanted, nowMs), liveness: 'unclaimed', isProven: true }
    this.#servers.set(server.key, server)
    if (!this.#neverClaimedKeys.has(server.key)) this.#adoptedCount++
    this.#neverClaimedKeys.add(server.key)
  }

  /**
   * Updates the table with the currently announced servers. If a known server is missing from `wanted`,
   * its member's state in `members` determines the reason.
   */
  update(wanted: readonly WantedServer[], members: MemberStates | undefined, nowMs: number): void {
    const announced = new Map<string, WantedServer>()
    for (const server of wanted) {
      const key = serverKey(server.pool, formatAddress(server))
      announced.set(
        key,
        chooseEndpointOwner(announced.get(key), server, this.#servers.get(key)?.wanted.name),
      )
    }
    for (const [key, server] of announced) this.#applyServerAnnouncement(key, server, nowMs)
    for (const [key, server] of this.#servers)
      if (!announced.has(key)) this.#updateUnannouncedLiveness(server, members, nowMs)
    this.#markPoolsWithReusedAddresses()
    this.#updateNeverClaimedKeys()
    if (2 * this.#neverClaimedKeys.size <= this.#adoptedCount) this.#halfClaimedAtMs ??= nowMs
  }

  /**
   * Updates the table with the state of the servers in HAProxy.
   * @returns The servers that should be in rotation and whose health checks have just started failing
   *   or passing.
   */
  observe(
    find: (server: Server) => ObservedServer | undefined,
    nowMs: number,
    pools?: ReadonlySet<string>,
  ): Server[] {
    const changed: Server[] = []
    const failed: Server[] = []
    const all = this.all(pools)
    const inRotationCounts = countByPool(all, isInRotation)
    for (const server of all) {
      const before = server.observed
      const now = find(server)
      const isDown = now?.isUp === false && now.admin !== 'maint' // `isUp` is always false in maintenance.
      // Skip withdrawn servers, because `#setLiveness` has already called `recordFailure` for them.
      const hasFailed = isDown && isInRotation(server) && server.liveness !== 'withdrawn'
      if (hasFailed && !this.outlierDetection.isBusy(server.key)) failed.push(server)
      const isReady = server.decision.targetState === 'ready' && now?.admin === 'ready'
      if (isReady && before !== undefined && now.isUp !== before.isUp && before.admin !== 'maint') {
        changed.push(server)
        if (isDown && !this.outlierDetection.isBusy(server.key)) server.downs++
      }
      recordObservation(server, now, isDown, nowMs)
    }
    this.#recordFailures(failed, inRotationCounts, nowMs)
    return changed
  }

  decide(
    context: Pick<DecisionContext, 'nowMs' | 'joinedAtMs' | 'drainTimeoutMs'>,
    pools?: ReadonlySet<string>,
  ): ServerDecisions {
    const { nowMs, joinedAtMs, drainTimeoutMs } = context
    if (pools === undefined) this.changedPools.clear()
    const all = this.all(pools)
    const count = (matches: (server: Server) => boolean) => countByPool(all, matches)
    const owners = this.#mapEndpointsToAliveServers()
    const membersWithNewServers = findMembersWithNewServers(all)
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
      server =>
        isServing(server) &&
        !this.#wasDownDuringListOutage(server) &&
        server.wanted.state !== 'draining',
    )
    const sizes = count(server => server.wanted.state !== 'draining')
    const ejectionsLeftByPool = computeEjectionLimits(all)
    const removed: Server[] = []
    let recheckAtMs = Number.POSITIVE_INFINITY
    for (const server of all) {
      const { pool, name } = server.wanted
      const wasServing = isServing(server)
      const owner = owners.get(server.endpoint)
      const mayEject = (ejectionsLeftByPool.get(pool) ?? 0) > 0
      const outlier = this.outlierDetection.outliersOf(pool)?.verdictOf(server.key)
      // A confirmed outlier is put into maintenance, where HAProxy runs no health checks and wouldn't
      // notice an outage. So treat the server as having been down.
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
        isAddressUncertain:
          this.#wasDownDuringListOutage(server) &&
          canSpareUncertainServers(unbroken.get(pool), sizes.get(pool)),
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
      if (decision.reason.code === 'ejected-flapping') addToCount(ejectionsLeftByPool, pool, -1)
      server.drainingSinceMs =
        decision.isLeaving === true ? (server.drainingSinceMs ?? nowMs) : undefined
      recheckAtMs = Math.min(recheckAtMs, decision.recheckAtMs ?? recheckAtMs)
      if (decision.recheckAtMs !== undefined) this.changedPools.add(pool)
      if (decision.isRemoved === true) removed.push(server)
      // Don't count this server as serving when deciding about the remaining servers.
      if (wasServing && decision.targetState !== 'ready') addToCount(serving, pool, -1)
    }
    for (const { key, wanted } of removed) {
      this.#servers.delete(key)
      this.outlierDetection.outliersOf(wanted.pool)?.forget(key)
    }
    this.outlierDetection.setWeights(this.all(pools))
    return { servers: this.snapshot(pools), removed, recheckAtMs }
  }

  /**
   * Returns true if a server needs to be probed, because it hasn't passed a probe yet, its liveness is
   * `failed`, or an operator has readmitted it.
   */
  needsProbe(key: string): boolean {
    const server = this.#servers.get(key)
    return (
      server !== undefined && (!server.isProven || server.liveness === 'failed' || server.isReadmitted)
    )
  }

  /**
   * Records the result of a probe.
   * @returns True if the result may change a decision.
   */
  recordProbe(key: string, isGood: boolean): boolean {
    const server = this.#servers.get(key)
    if (server === undefined) return false
    this.changedPools.add(server.wanted.pool)
    const before = { ...server }
    server.failedProbes = isGood ? 0 : before.failedProbes + 1
    server.isProven ||= isGood
    if (server.isReadmitted) {
      server.isReadmitted = false
      if (isGood && server.decision.isDead === true) clearDeadState(server)
      return true
    }
    return isGood
      ? !before.isProven || before.failedProbes > 0
      : before.failedProbes < FAILED_PROBES_MAX
  }

  /**
   * Lets a failed member's server return to rotation if it passes its next probe. This is called when
   * an operator confirms that the address still belongs to this server, and not to an untrusted host.
   */
  readmit(pool: string, endpoint: string): void {
    const server = this.get(pool, endpoint)
    if (server?.decision.isDead === true) server.isReadmitted = true
  }

  /** Reports the servers that have gone down to the outlier detection. */
  #recordFailures(
    failed: readonly Server[],
    inRotationCounts: ReadonlyMap<string, number>,
    nowMs: number,
  ): void {
    for (const [pool, servers] of Map.groupBy(failed, server => server.wanted.pool)) {
      // If half of a pool goes down at once, the likely cause is the network, not the servers.
      const isNetworkFault =
        servers.length > 1 && servers.length * 2 >= (inRotationCounts.get(pool) ?? 0)
      if (!isNetworkFault)
        for (const { key } of servers) this.outlierDetection.recordFailure(key, nowMs)
    }
  }

  #applyServerAnnouncement(key: string, wanted: WantedServer, nowMs: number): void {
    const server = this.#servers.get(key)
    // An attacker can replay old gossip messages, so a member's servers are added or restored only
    // after the member has responded to a ping.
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
    const isAgentReachable = liveness === 'alive' ? wanted.agent !== 'gone' : wanted.agent === 'answers'
    if (isAgentReachable && server.decision.isDead === true) server.isProven = false
    if (isAgentReachable && (server.liveness === 'failed' || server.decision.isDead === true))
      server.lastDownMs = undefined
    this.#setLiveness(server, liveness, nowMs)
    server.wanted = wanted
  }

  /**
   * Marks a pool as changed if it has a server that is no longer alive, and a live member's server now
   * uses the same address. The live server may be in another pool.
   */
  #markPoolsWithReusedAddresses(): void {
    const owners = this.#mapEndpointsToAliveServers()
    for (const { liveness, endpoint, wanted } of this.#servers.values())
      if (liveness !== 'alive' && owners.has(endpoint)) this.changedPools.add(wanted.pool)
  }

  /** Sets the liveness of a server that is no longer announced, based on the state of its member. */
  #updateUnannouncedLiveness(server: Server, members: MemberStates | undefined, nowMs: number): void {
    if (FINAL_LIVENESS.has(server.liveness)) return
    const { wanted } = server
    if (isFromServerList(wanted) || this.knowsAllServersOfPool(wanted.pool))
      return this.#setLiveness(server, 'unlisted', nowMs)
    const state =
      members?.get(wanted.name) ?? members?.get(toMemberName(wanted)) ?? members?.get(wanted.host)
    this.#setLiveness(server, state === 'alive' ? 'withdrawn' : (state ?? 'unclaimed'), nowMs)
  }

  /** Sets the liveness of a server. Records a failure if the server is withdrawn without a drain. */
  #setLiveness(server: Server, liveness: Server['liveness'], nowMs: number): void {
    const wasReady =
      server.liveness === 'alive' && server.wanted.state === 'ready' && isInRotation(server)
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
      // If more than half of the `#adoptedCount` servers found at startup are still unannounced, this
      // agent may be cut off from the cluster. A server that doesn't belong to a member says nothing
      // about the connection to the cluster, so remove it from the count.
      const belongsToMember =
        server !== undefined && server.liveness !== 'unlisted' && !isFromServerList(server.wanted)
      if (!belongsToMember) this.#adoptedCount--
    }
  }

  /**
   * Returns true if the server's list currently can't be read, and the server was down at some point
   * since the list became unreadable. Muster notices an unreadable list with a delay, so that period is
   * assumed to have started `FAILURE_DETECTION_MS` before the first failed read.
   */
  #wasDownDuringListOutage({ wanted: { pool, source }, lastDownMs }: Server): boolean {
    if (lastDownMs === undefined || source?.list === undefined) return false
    const sinceMs = this.lists.get(pool)?.failing?.get(source.list)
    return sinceMs !== undefined && lastDownMs > sinceMs - FAILURE_DETECTION_MS
  }

  /** Maps the `ip:port` of every server with an alive member to the server's name, across all pools. */
  #mapEndpointsToAliveServers(): Map<string, string> {
    const alive = this.all().filter(
      ({ liveness, wanted }) => liveness === 'alive' && !isFromServerList(wanted),
    )
    return new Map(alive.map(({ endpoint, wanted }) => [endpoint, wanted.name]))
  }
}

/** Returns the `poolMemberKey` of each server that will soon be in rotation. */
function findMembersWithNewServers(servers: readonly Server[]): Set<string> {
  const isNew = (server: Server) =>
    !isServing(server) && server.liveness === 'alive' && server.wanted.state !== 'draining'
  return new Set(servers.filter(isNew).map(poolMemberKey))
}

/**
 * Computes how many flapping servers may be ejected at once in each pool: a third of the pool, but at
 * least one.
 */
function computeEjectionLimits(servers: readonly Server[]): Map<string, number> {
  const sizes = [...countByPool(servers, () => true)]
  return new Map(sizes.map(([pool, size]) => [pool, Math.max(1, Math.floor(size / 3))]))
}

function countByPool(servers: readonly Server[], matches: (server: Server) => boolean) {
  const counts = new Map<string, number>()
  for (const server of servers) if (matches(server)) addToCount(counts, server.wanted.pool, 1)
  return counts
}

/**
 * Chooses between two members that announce the same endpoint. If only one of them is alive, it wins.
 * Otherwise the previous owner wins, or else `first`.
 */
function chooseEndpointOwner(
  first: WantedServer | undefined,
  second: WantedServer,
  previousOwner: string | undefined,
): WantedServer {
  if (first === undefined) return second
  if (first.liveness === 'alive' && second.liveness !== 'alive') return first
  if (first.liveness !== 'alive' && second.liveness === 'alive') return second
  return previousOwner === second.name ? second : first
}

/** Returns true if two announcements agree on the fields that affect where traffic goes. */
function isSameAnnouncement(a: WantedServer, b: WantedServer): boolean {
  return (
    a.state === b.state &&
    a.weight === b.weight &&
    a.agent === b.agent &&
    isLastResort(a) === isLastResort(b)
  )
}

function clearDeadState(server: Server): void {
  server.decision = { targetState: 'maint', reason: server.decision.reason }
  server.lastDownMs = undefined
  server.checksFail = false // Otherwise the server would start as down, which would count as another outage.
}

/** Returns true if the server currently gets requests and the latest decision keeps it `ready`. */
function isInRotation(server: Server): boolean {
  return isServing(server) && server.decision.targetState === 'ready'
}

function poolMemberKey({ wanted }: Server): string {
  // Use `host`, which is the member's name, because `name` can include a port.
  return `${wanted.pool} ${wanted.host}`
}

function addToCount(counts: Map<string, number>, key: string, change: number): void {
  counts.set(key, (counts.get(key) ?? 0) + change)
}

/** Stores what HAProxy reports about a server, and updates the server's history of outages. */
function recordObservation(
  server: Server,
  now: ObservedServer | undefined,
  isDown: boolean,
  nowMs: number,
): void {
  const before = server.observed
  server.observed = now
  server.downSinceMs = isDown ? (server.downSinceMs ?? nowMs) : undefined
  // A new server can be down until its first health check, which doesn't count as an outage.
  const isOutage =
    before?.isUp === true || server.lastDownMs !== undefined || server.liveness === 'failed'
  if (isDown && server.isProven && isOutage) server.lastDownMs = nowMs
  if (now === undefined) return
  if (now.admin !== 'maint') server.checksFail = !now.isUp
  server.uncheckedAddress = now.isChecked ? undefined : { ip: now.ip, port: now.port }
  if (isServing(server) && server.wanted.state !== 'ready') server.isProven = true
}
