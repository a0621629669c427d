import {
  type Address,
  type Clock,
  formatAddress,
  groupBy,
  isLoopback,
  Listeners,
  type Log,
  messageOf,
  MusterError,
  type Timer,
} from '../base/index.ts'
import {
  appliesTo,
  type DrainRecord,
  DrainRecords,
  memberOf,
  type NamedServer,
  operatorOf,
  type Reason,
  STICKY_SESSION_MS,
  type WantedServer,
} from '../pool/index.ts'
import type { Journal } from '../journal/index.ts'
import type { Engine } from '../serf/index.ts'
import type { DrainsFile } from './drivers/drains-file.ts'
import { otherBalancers, type PeerQueries } from '../cluster/index.ts'
import type { ServerCounts } from '../messages/index.ts'
import { type AddressesForDrains, addressUseOf, findMoveRefusal } from './held-addresses.ts'
import { type BalancerForDrains, PoolAnswers, type PoolServer } from './pool-answers.ts'
import {
  askForRecords,
  type DrainAnswer,
  type DrainTarget,
  LIST_CALL,
  LOOK_CALL,
  pageOf,
  POOL_CALL,
  PUT_CALL,
  SERVICE_CALL,
  type ServiceDrainAnswer,
  type ServiceDrainRequest,
} from './queries.ts'
import { remainingReplicas } from './replaced-first.ts'

interface BalancerDrainsDeps {
  readonly clock: Clock
  readonly log: Log
  readonly serf: Engine
  readonly peers: PeerQueries
  readonly file: DrainsFile
  readonly journal?: Pick<Journal, 'append'>
}

/**
 * When all live servers of a pool have been drained for this long, the pool's drains are
 * suspended. The delay gives a new server time to pass its checks. Meanwhile, HTTP requests can
 * wait.
 */
const ALL_DRAINED_MS = 5_000
/**
 * A sticky pool binds clients to a server. Such a client may send its next request soon, so the
 * server counts as in use for this long after a request.
 */
const STICKY_CLIENTS_MS = 5_000
const REFRESH_MS = 1_000
/** Maximum pause between two requests for the records of the other balancers. */
const SYNC_PAUSE_MS_MAX = 30_000

type ServerUse = Pick<DrainAnswer, 'sessions' | 'oldestMs' | 'getsNewClients' | 'hasStickyClients'> &
  Pick<ServiceDrainAnswer, 'quietMs' | 'tunnels'>

/**
 * Applies operators' drains on this balancer, saves them, and syncs them with other balancers.
 */
export class BalancerDrains {
  readonly #deps: BalancerDrainsDeps
  readonly #balancer: BalancerForDrains
  readonly #records = new DrainRecords()
  readonly #poolAnswers: PoolAnswers
  readonly #changes: Listeners
  /** Pool → clock time since which all its live servers have been drained. */
  readonly #allDrainedSinceMs = new Map<string, number>()
  /** Pools in which drained servers take traffic, because all live servers are drained. */
  #poolsWithSuspendedDrains: ReadonlySet<string> = new Set()
  #syncedBalancerNames = '' // such as `lb-2,lb-3`
  #nextSyncMs = 0
  #syncPauseMs = REFRESH_MS
  #timer: Timer | undefined
  #addresses: AddressesForDrains | undefined

  constructor(balancer: BalancerForDrains, deps: BalancerDrainsDeps) {
    this.#balancer = balancer
    this.#deps = deps
    this.#changes = new Listeners('drains', deps.log)
    const isAvailable = (server: PoolServer) => this.#isAvailable(server)
    this.#poolAnswers = new PoolAnswers(balancer, isAvailable, deps)
  }

  async load(): Promise<void> {
    const { file, log, clock } = this.#deps
    try {
      const { records, unreadable } = await file.read()
      for (const record of records) this.#records.put(record, clock.wallMs())
      if (unreadable > 0)
        log.warn({ unreadable }, 'cannot read some drains on disk; the others are in force')
    } catch (failure) {
      log.warn(
        { reason: messageOf(failure) },
        'cannot read the drains on disk; asking the other balancers',
      )
    }
  }

  /** Answers queries, and syncs with other balancers. @returns a function that stops both */
  start(): () => void {
    const { serf, peers } = this.#deps
    const stops = [
      peers.answer(LOOK_CALL, target => this.#answerOperator(target)),
      peers.answer(PUT_CALL, record => this.#answerOperator(record, record)),
      peers.answer(LIST_CALL, async from => pageOf(this.#records.all(), from)),
      peers.answer(POOL_CALL, request => this.#poolAnswers.answer(this.#asInHaproxy(request))),
      peers.answer(SERVICE_CALL, request => this.#answerService(this.#asInHaproxy(request))),
      serf.onChange(() => void this.#sync()),
    ]
    void this.#sync()
    this.#scheduleRefresh()
    return () => {
      this.#timer?.cancel()
      for (const stop of stops) stop()
    }
  }

  /** Lets operators drain a balancer that shares addresses. The addresses start later, because they follow the drains. */
  setAddresses(addresses: AddressesForDrains): void {
    this.#addresses = addresses
  }

  /** Services no longer wait for their turn because of this balancer, because it stops. */
  stopTurns(): void {
    this.#poolAnswers.stopTurns()
  }

  /** The drains in force, also of servers that are gone. */
  active(): readonly DrainRecord[] {
    return this.#records.active()
  }

  /** Calls the listener when `active()` changes. @returns a function that removes the listener */
  onChange(listener: () => void): () => void {
    return this.#changes.add(listener)
  }

  /** True if drained servers of the pool take traffic, because it has no other live server. */
  isSuspendedIn(pool: string): boolean {
    return this.#poolsWithSuspendedDrains.has(pool)
  }

  markDrained(servers: readonly WantedServer[]): readonly WantedServer[] {
    if (this.#records.active().length === 0) return servers
    this.#updateSuspendedDrains()
    return servers.map(server => {
      const record = this.#effectiveDrainOf(server)
      return record === undefined ? server : { ...server, state: 'draining', drain: reasonOf(record) }
    })
  }

  /** Explains the drain of a server, also if it is suspended. */
  reasonFor(server: NamedServer): Reason | undefined {
    const effectiveDrain = this.#effectiveDrainOf(server)
    const record = effectiveDrain ?? this.#records.active().find(drain => appliesTo(drain, server))
    if (record === undefined) return undefined
    const isSuspended = effectiveDrain === undefined
    if (isSuspended && this.#isReplacedFirst(record, server))
      return { code: 'emptied', by: operatorOf(record) }
    return {
      ...reasonOf(record),
      since: new Date(record.atMs).toISOString(),
      ...(isSuspended ? { heldBack: server.pool } : { undo: record.server }),
    }
  }

  /** Returns the drain that takes this server out of traffic. Suspended drains do not count. */
  #effectiveDrainOf(server: NamedServer): DrainRecord | undefined {
    const isSuspended = this.#poolsWithSuspendedDrains.has(server.pool)
    return this.#records
      .active()
      .find(
        drain =>
          appliesTo(drain, server) &&
          (drain.forced || !(isSuspended || this.#isReplacedFirst(drain, server))),
      )
  }

  /** True if the drain is for a whole host that has replicas in this pool. The host drains each one when it is replaced. */
  #isReplacedFirst(target: DrainTarget, server: NamedServer): boolean {
    return this.#replicasBehind(target, server).length > 0
  }

  #replicasBehind(target: DrainTarget, server: NamedServer) {
    if (target.server !== memberOf(server)) return []
    return remainingReplicas({ server: target.server, pool: server.pool }, this.#deps.serf.members())
  }

  /** @param toStore a record about `target` */
  async #answerOperator(target: DrainTarget, toStore?: DrainRecord): Promise<DrainAnswer> {
    const servers = this.#poolServers().filter(server => appliesTo(target, server))
    const wouldBeDrained = (server: PoolServer) =>
      this.#isAvailable(server) &&
      appliesTo(target, server) &&
      !(
        toStore?.forced !== true &&
        this.#replicasBehind(target, server).some(({ hasOtherPlace }) => hasOtherPlace)
      )
    const poolBelowMinimum = this.#findPoolBelowMinimum(wouldBeDrained)
    if (toStore !== undefined) await this.#put(toStore, poolBelowMinimum !== undefined)
    const record = this.#records.find(target)
    const suspendedIn = servers.find(({ pool }) => this.#poolsWithSuspendedDrains.has(pool))?.pool
    const use = this.#serverUse(servers.map(formatAddress), servers, { phase: 'drain', withAges: true })
    return {
      servers: servers.length,
      ...(await use.catch(unknownUse)),
      suspendedIn: record?.forced === false ? suspendedIn : undefined, // forced: never suspended
      poolBelowMinimum,
      record,
      ...this.#addressAnswer(target, toStore === undefined),
    }
  }

  #addressAnswer({ server, pool }: DrainTarget, checksMove: boolean): Partial<DrainAnswer> {
    if (this.#addresses === undefined || pool !== undefined) return {}
    const isOwn = server === this.#deps.serf.local().name
    return {
      addresses: addressUseOf(this.#addresses.status(), server),
      moveRefusal: isOwn && checksMove ? findMoveRefusal(this.#addresses, server) : undefined,
    }
  }

  /**
   * Reports whether a stopping service is in use.
   * @throws MusterError if HAProxy does not answer
   */
  async #answerService({
    phase,
    withTunnels,
    ...address
  }: ServiceDrainRequest): Promise<ServiceDrainAnswer> {
    const matches = ({ ip, port }: PoolServer) => ip === address.ip && port === address.port
    const servers = this.#poolServers().filter(matches)
    // `matches` ignores the state, because the service may already be draining.
    const poolBelowMinimum = this.#findPoolBelowMinimum(matches)
    const { quietMs = STICKY_SESSION_MS, ...use } = await this.#serverUse(
      [formatAddress(address)],
      servers,
      { phase, withAges: false, withTunnels: withTunnels === true },
    )
    const isSticky = servers.some(({ pool }) => this.#balancer.isSticky(pool))
    // While new clients can come, 1 request counts as open, so that the service is not stopped.
    const sessions = use.getsNewClients ? Math.max(1, use.sessions) : use.sessions
    return {
      sessions,
      hasStickyClients: use.hasStickyClients,
      tunnels: use.getsNewClients ? undefined : use.tunnels,
      poolBelowMinimum,
      quietMs: isSticky ? Math.min(quietMs, STICKY_SESSION_MS) : undefined,
    }
  }

  /** Sums up how HAProxy uses these addresses and their servers. */
  async #serverUse(
    addresses: readonly string[],
    servers: readonly PoolServer[],
    {
      phase,
      withAges,
      withTunnels,
    }: Pick<ServiceDrainRequest, 'phase' | 'withTunnels'> & { readonly withAges: boolean },
  ): Promise<ServerUse> {
    if (addresses.length === 0) return { sessions: 0, getsNewClients: false, hasStickyClients: false }
    const byAddress = await this.#balancer.countRequests(
      [...new Set(addresses)],
      withAges ? 'ages' : undefined,
    )
    const usages = [...byAddress.values()]
    const ages = usages.flatMap(({ agesMs }) => agesMs)
    const long = withTunnels === true ? await this.#balancer.longSessions() : undefined
    const names = usages.flatMap(usage => [...usage.servers.keys()])
    // Clients of a sticky pool may still use their server in phase `drain`, but not in `out`.
    const allowsStickyClients = phase === 'drain'
    const allowedStates = allowsStickyClients ? ['drain', 'maint'] : ['maint']
    const servesStickyClients = (server: PoolServer) => {
      const { isReachable, quietMs } = byAddress.get(formatAddress(server)) ?? {}
      const isInUse = isReachable === true && quietMs !== undefined && quietMs < STICKY_CLIENTS_MS
      return isInUse && this.#balancer.isSticky(server.pool)
    }
    return {
      sessions: usages.reduce((sum, usage) => sum + usage.sessions, 0),
      ...(long && { tunnels: names.reduce((sum, name) => sum + (long.get(name)?.tunnels ?? 0), 0) }),
      oldestMs: ages.length === 0 ? undefined : ages.reduce((a, b) => Math.max(a, b)),
      quietMs: usages[0]?.quietMs, // a service asks about one address
      getsNewClients:
        usages.some(usage => (allowsStickyClients ? usage.isOpen : usage.isReachable)) ||
        servers.some(({ state }) => !allowedStates.includes(state)),
      hasStickyClients: allowsStickyClients && servers.some(servesStickyClients),
    }
  }

  /** Services name themselves by the address of their host. But HAProxy may reach those of this host on loopback. */
  #asInHaproxy<T extends Address>(request: T): T {
    const { name, ip } = this.#deps.serf.local()
    if (request.ip !== ip) return request
    const own = this.#poolServers().find(
      server => isLoopback(server.ip) && server.port === request.port && memberOf(server) === name,
    )
    return { ...request, ip: own?.ip ?? ip }
  }

  #poolServers(): PoolServer[] {
    const { pools } = this.#balancer.status()
    return pools.flatMap(({ name, servers }) => servers.map(server => ({ ...server, pool: name })))
  }

  /**
   * False as soon as a drain is recorded, so that the next drain cannot leave too few servers.
   */
  #isAvailable(server: PoolServer): boolean {
    return server.state === 'ready' && this.#effectiveDrainOf(server) === undefined
  }

  #findPoolBelowMinimum(wouldBeDrained: (server: PoolServer) => boolean): ServerCounts | undefined {
    for (const [pool, servers] of groupBy(this.#poolServers(), server => server.pool)) {
      const min = this.#balancer.minServers(pool)
      const drained = servers.filter(wouldBeDrained).length
      const kept = servers.filter(server => this.#isAvailable(server) && !wouldBeDrained(server)).length
      if (drained > 0 && kept < min) return { pool, has: kept + drained, drained, min }
    }
    return undefined
  }

  /** Balancers check drains themselves, because any member of the cluster can send one. */
  async #put(record: DrainRecord, leavesTooFewServers: boolean): Promise<void> {
    const isNewDrain = !record.undone && this.#records.find(record)?.atMs !== record.atMs
    if (isNewDrain && leavesTooFewServers && !record.forced) return
    if (!this.#store(record)) return
    for (const server of this.#poolServers())
      if (record.undone && appliesTo(record, server))
        this.#balancer.readmit(server.pool, formatAddress(server))
    await this.#saveAndApply()
  }

  /** @returns true if the record is new */
  #store(record: DrainRecord): boolean {
    const { clock, log, journal } = this.#deps
    if (!this.#records.put(record, clock.wallMs())) return false
    const { server, pool, reason, undone } = record
    const by = operatorOf(record)
    const what = undone ? `drain undone by ${by}` : `drained by ${by}`
    log.info(
      { server, pool, reason, by },
      `an operator ${undone ? 'undoes a drain' : 'drains a server'}`,
    )
    journal?.append({ kind: 'guard', guard: 'drain', what, server, pool, reason })
    return true
  }

  async #saveAndApply(): Promise<void> {
    this.#balancer.updateServers()
    this.#changes.notify()
    const { file, log } = this.#deps
    try {
      await file.write(this.#records.all())
    } catch (failure) {
      log.warn({ reason: messageOf(failure) }, 'cannot write the drains to disk; they stay in force')
    }
  }

  /** @returns true if the list of pools with suspended drains has changed */
  #updateSuspendedDrains(): boolean {
    const { clock, log, journal } = this.#deps
    const nowMs = clock.nowMs()
    const before = this.#poolsWithSuspendedDrains
    const suspended = new Set<string>()
    for (const [pool, servers] of groupBy(this.#poolServers(), server => server.pool)) {
      if (!this.#shouldSuspendDrains(pool, servers)) {
        this.#allDrainedSinceMs.delete(pool)
        continue
      }
      const sinceMs = this.#allDrainedSinceMs.get(pool) ?? nowMs
      this.#allDrainedSinceMs.set(pool, sinceMs)
      if (nowMs - sinceMs < ALL_DRAINED_MS) continue
      suspended.add(pool)
      if (before.has(pool)) continue
      const what = 'all live servers of the pool are drained, so they take traffic again'
      log.warn({ pool }, what)
      journal?.append({ kind: 'guard', guard: 'last server', what, pool })
    }
    this.#poolsWithSuspendedDrains = suspended
    return suspended.size !== before.size || [...suspended].some(pool => !before.has(pool))
  }

  #shouldSuspendDrains(pool: string, servers: readonly PoolServer[]): boolean {
    const drains = this.#records
      .active()
      .filter(drain =>
        servers.some(
          server => appliesTo(drain, server) && (drain.forced || !this.#isReplacedFirst(drain, server)),
        ),
      )
    const isDrained = (server: PoolServer) => drains.some(drain => appliesTo(drain, server))
    const hasUndrainedServer = servers.some(server => server.state === 'ready' && !isDrained(server))
    const isForced = drains.some(({ forced }) => forced)
    const needsServer = this.#balancer.minServers(pool) > 0
    return drains.length > 0 && !hasUndrainedServer && !isForced && needsServer
  }

  #scheduleRefresh(): void {
    this.#timer = this.#deps.clock.after(REFRESH_MS, () => {
      if (this.#records.all().length > 0) this.#refresh()
      void this.#sync()
      this.#scheduleRefresh()
    })
  }

  #refresh(): void {
    const members = new Set(this.#deps.serf.members().map(member => member.name))
    const exists = (record: DrainRecord) =>
      members.has(record.server) || this.#poolServers().some(server => appliesTo(record, server))
    const isAnyDeleted = this.#records.tidy(exists, this.#deps.clock.wallMs())
    const haveSuspensionsChanged = this.#records.active().length > 0 && this.#updateSuspendedDrains()
    if (isAnyDeleted) void this.#saveAndApply()
    else if (haveSuspensionsChanged) this.#balancer.updateServers()
  }

  /**
   * Asks the other balancers for records that this node may have missed: when the list of
   * balancers changes, and then again with growing pauses, because packets can be lost.
   */
  async #sync(): Promise<void> {
    const { clock, serf } = this.#deps
    const balancerNames = otherBalancers(serf).sort().join()
    const hasChanged = balancerNames !== this.#syncedBalancerNames
    if (balancerNames === '' || (!hasChanged && clock.nowMs() < this.#nextSyncMs)) return
    this.#syncedBalancerNames = balancerNames
    this.#syncPauseMs = hasChanged ? REFRESH_MS : Math.min(SYNC_PAUSE_MS_MAX, this.#syncPauseMs * 2)
    this.#nextSyncMs = clock.nowMs() + this.#syncPauseMs
    // Asking fails if gossip has stopped.
    const found = await askForRecords(this.#deps.peers, clock.wallMs()).catch(() => undefined)
    const newRecords = found?.records.all().filter(record => this.#store(record)) ?? []
    if (newRecords.length > 0) await this.#saveAndApply()
  }
}

function reasonOf(record: DrainRecord) {
  return { code: 'drained', by: operatorOf(record), note: record.reason } as const
}

/** Without HAProxy's answer, assumes that new clients still reach the server. */
function unknownUse(failure: unknown): ServerUse {
  if (!(failure instanceof MusterError)) throw failure
  return { sessions: 0, getsNewClients: true, hasStickyClients: false }
}
