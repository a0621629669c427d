import { type Handlers, NotFoundError, type RequestOf } from '../../cluster/api/index.ts'
import type { OwnDrain } from './responses.ts'
import {
  type Address,
  type Clock,
  formatAddress,
  isLoopback,
  type Log,
  MusterError,
  type Timer,
} from '../../base/tools/index.ts'
import {
  drainAppliesTo,
  createDrainedServerFinder,
  type DrainRecord,
  isServerName,
  toMemberName,
  type NamedServer,
  type Reason,
  STICKY_SESSION_MS,
  type WantedServer,
} from '../pool/index.ts'
import { isPoolName } from '../../cluster/tags/tags.ts'
import type { EventLog } from '../../base/event-log/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import type { Peers } from '../../cluster/peers/index.ts'
import type { SharedState } from '../../cluster/state/index.ts'
import { DrainExpiry } from './drain-expiry.ts'
import { type DrainChange, Drains, type DrainTarget } from './drains.ts'
import {
  type AddressesForDrains,
  summarizeVirtualIpUse,
  findVirtualIpMoveRefusal,
} from './held-addresses.ts'
import { type BalancerForDrains, PoolResponses, type NamedServerStatus } from './pool-responses.ts'
import {
  LEAVE_CALL,
  POOL_CALL,
  SERVICE_CALL,
  type ServiceDrainResponse,
  type ServiceDrainRequest,
  TRANSFERS_CALL,
} from './queries.ts'
import { listRemainingReplicas } from './replaced-first.ts'
import type { ServerCounts } from './sentences.ts'

interface BalancerDrainsDeps {
  readonly clock: Clock
  readonly log: Log
  readonly serf: Pick<Serf, 'members' | 'local'>
  readonly peers: Peers
  readonly state: SharedState
  readonly eventLog?: Pick<EventLog, 'append'>
}

/**
 * Once all of a pool's live servers have been drained for this long, their drains are suspended, which
 * puts the servers back in rotation. The delay gives a new server time to pass its health checks, and
 * HTTP requests can be held in the meantime.
 */
const ALL_DRAINED_MS = 5_000
/**
 * A server in a pool with sticky sessions counts as in use for this long after a request, because a
 * client that is bound to the server may soon send another request.
 */
const STICKY_CLIENTS_MS = 5_000
const REFRESH_MS = 1_000

type ServerUse = Pick<OwnDrain, 'sessions' | 'oldestMs' | 'getsNewClients' | 'hasStickyClients'> &
  Pick<ServiceDrainResponse, 'quietMs' | 'tunnels'>

/** Applies operators' drains on this load balancer, and reports their progress. */
export class BalancerDrains {
  readonly #deps: BalancerDrainsDeps
  readonly #balancer: BalancerForDrains
  readonly #drains: Drains
  readonly #expiry: DrainExpiry
  readonly #poolResponses: PoolResponses
  /** Maps each pool to the clock time since which all its live servers have been drained. */
  #allDrainedSinceMs = new Map<string, number>()
  /**
   * The pools whose drained servers were put back in rotation, because all their live servers are
   * drained.
   */
  #poolsWithSuspendedDrains: ReadonlySet<string> = new Set()
  #timer: Timer | undefined
  #addresses: AddressesForDrains | undefined

  constructor(balancer: BalancerForDrains, deps: BalancerDrainsDeps) {
    this.#balancer = balancer
    this.#deps = deps
    this.#drains = new Drains(deps)
    this.#expiry = new DrainExpiry(this.#drains, deps)
    const isAvailable = (server: NamedServerStatus) => this.#countsTowardMinServers(server)
    this.#poolResponses = new PoolResponses(balancer, isAvailable, deps)
  }

  /**
   * Starts applying changes to the drains, and responding to other agents' queries.
   * @returns A function that stops both.
   */
  start(): () => void {
    const { peers } = this.#deps
    const stops = [
      this.#drains.onChange(changes => this.#apply(changes)),
      peers.answer(LEAVE_CALL, async server => ({
        poolBelowMinimum: this.#findPoolBelowMinimumWithout({ server }),
      })),
      peers.answer(POOL_CALL, request => this.#poolResponses.answer(this.#toHaproxyAddress(request))),
      peers.answer(SERVICE_CALL, request => this.#reportServiceUse(this.#toHaproxyAddress(request))),
      peers.answer(TRANSFERS_CALL, async request => {
        const address = formatAddress(this.#toHaproxyAddress(request))
        const requests = await this.#balancer.countRequests([address], 'transfers')
        return { transfers: requests.get(address)?.transfers ?? 0 }
      }),
    ]
    this.#scheduleRefresh()
    return () => {
      this.#timer?.cancel()
      for (const stop of stops) stop()
    }
  }

  /** Returns the API handlers that `OperatorDrains` calls. The calls can come from any node. */
  handlers(): Partial<Handlers> {
    return {
      'GET /internal/own-drain': target => this.#reportDrainProgress(target),
      'POST /internal/own-drain': request => this.#admitDrain(request),
    }
  }

  /**
   * Sets the component that manages the virtual IPs, so that operators can drain a load balancer that
   * holds one. That component depends on this class and starts later, so it can't be passed to the
   * constructor.
   */
  setVirtualIps(addresses: AddressesForDrains): void {
    this.#addresses = addresses
  }

  /**
   * Turns off the disruption budget, so that every service may stop immediately. Call this when the
   * load balancer itself is stopping.
   */
  stopEnforcingBudget(): void {
    this.#poolResponses.stopEnforcingBudget()
  }

  /** Returns the active drains, including those of servers that no longer exist. */
  active(): readonly DrainRecord[] {
    return this.#drains.all()
  }

  /**
   * Calls the listener whenever the result of `active()` changes.
   * @returns A function that removes the listener.
   */
  onChange(listener: () => void): () => void {
    return this.#drains.onChange(() => listener())
  }

  /**
   * Returns true if the pool's drained servers were put back in rotation, because the pool has no other
   * live server.
   */
  hasSuspendedDrains(pool: string): boolean {
    return this.#poolsWithSuspendedDrains.has(pool)
  }

  /**
   * Returns all the servers. If an operator's drain is in effect for a server, that server's state is
   * set to `draining`.
   */
  markDrained(servers: readonly WantedServer[]): readonly WantedServer[] {
    this.#updateSuspendedDrains()
    if (this.active().length === 0) return servers
    return servers.map(server => {
      const record = this.#findEffectiveDrain(server)
      return record === undefined
        ? server
        : { ...server, state: 'draining', drain: toDrainReason(record) }
    })
  }

  /** Returns the reason for a server's drain, even if that drain is suspended. */
  reasonFor(server: NamedServer): Reason | undefined {
    const effectiveDrain = this.#findEffectiveDrain(server)
    const record = effectiveDrain ?? this.#drains.listForServer(server)[0]
    if (record === undefined) return undefined
    const isSuspended = effectiveDrain === undefined
    if (isSuspended && this.#hostDrainsReplicasItself(record, server))
      return { code: 'host-drained', by: record.by }
    return {
      ...toDrainReason(record),
      since: new Date(record.atMs).toISOString(),
      ...(isSuspended ? { heldBack: server.pool } : { undo: record.server }),
    }
  }

  /** Returns the drain that takes this server out of rotation, if any. Suspended drains are ignored. */
  #findEffectiveDrain(server: NamedServer): DrainRecord | undefined {
    const isSuspended = this.#poolsWithSuspendedDrains.has(server.pool)
    return this.#drains
      .listForServer(server)
      .find(drain => drain.forced || !(isSuspended || this.#hostDrainsReplicasItself(drain, server)))
  }

  /**
   * Returns true if the drain targets a whole host that has replicas in the server's pool. The load
   * balancer then leaves the server in rotation, because the host drains each replica itself once a
   * replacement is running.
   */
  #hostDrainsReplicasItself(target: DrainTarget, server: NamedServer): boolean {
    return this.#listRemainingReplicas(target, server).length > 0
  }

  #listRemainingReplicas(target: DrainTarget, server: NamedServer) {
    if (target.server !== toMemberName(server)) return []
    return listRemainingReplicas(
      { server: target.server, pool: server.pool },
      this.#deps.serf.members(),
    )
  }

  /**
   * Checks `min_servers` and stores the drain in a single step, so that if two drains arrive at the
   * same time, the check for the second one already accounts for the first.
   */
  async #admitDrain(request: RequestOf<'POST /internal/own-drain'>): Promise<OwnDrain> {
    const { server, pool, by, reason, wait: waitMs, force: forced = false } = request
    if (!isServerName(server) || (pool !== undefined && !isPoolName(pool)))
      throw new NotFoundError('this is not a valid name for a server or pool; nothing was drained')
    const target = { server, pool }
    const current = this.#drains.find(target)
    const isNew = current === undefined || (forced && !current.forced)
    const poolBelowMinimum = forced ? undefined : this.#findPoolBelowMinimumWithout(target)
    if (isNew && poolBelowMinimum === undefined) {
      const atMs = Math.floor(this.#deps.clock.wallMs())
      const deadlineMs = waitMs === undefined ? undefined : atMs + waitMs
      await this.#drains.set({ ...target, by, atMs, deadlineMs, reason, forced })
    }
    return { ...(await this.#reportDrainProgress(target)), poolBelowMinimum }
  }

  async #reportDrainProgress(target: DrainTarget): Promise<OwnDrain> {
    const servers = this.#poolServers().filter(server => drainAppliesTo(target, server))
    const poolBelowMinimum = this.#findPoolBelowMinimumWithout(target)
    const record = this.#drains.find(target)
    const suspendedIn = servers.find(({ pool }) => this.#poolsWithSuspendedDrains.has(pool))?.pool
    const use = this.#readServerUse(servers.map(formatAddress), servers, {
      phase: 'drain',
      withAges: true,
    })
    const { sessions, oldestMs, getsNewClients, hasStickyClients } = await use.catch(assumeStillInUse)
    return {
      servers: servers.length,
      sessions,
      oldestMs,
      getsNewClients,
      hasStickyClients,
      drainedAtMs: record?.atMs,
      suspendedIn: record?.forced === false ? suspendedIn : undefined, // a forced drain is never suspended
      poolBelowMinimum,
      ...this.#reportVirtualIps(target, record === undefined),
    }
  }

  /**
   * Finds a pool that a drain would leave below `min_servers`. A replica doesn't count as lost if
   * another host will replace it before it stops.
   */
  #findPoolBelowMinimumWithout(target: DrainTarget): ServerCounts | undefined {
    return this.#findPoolBelowMinimum(
      server =>
        this.#countsTowardMinServers(server) &&
        drainAppliesTo(target, server) &&
        !this.#listRemainingReplicas(target, server).some(({ hasOtherPlace }) => hasOtherPlace),
    )
  }

  #reportVirtualIps({ server, pool }: DrainTarget, checksMove: boolean): Partial<OwnDrain> {
    if (this.#addresses === undefined || pool !== undefined) return {}
    const isOwn = server === this.#deps.serf.local().name
    return {
      addresses: summarizeVirtualIpUse(this.#addresses.status(), server),
      moveRefusal: isOwn && checksMove ? findVirtualIpMoveRefusal(this.#addresses, server) : undefined,
    }
  }

  /**
   * Reports whether a service that is stopping is still in use.
   * @throws MusterError if HAProxy doesn't respond.
   */
  async #reportServiceUse({
    phase,
    withTunnels,
    ...address
  }: ServiceDrainRequest): Promise<ServiceDrainResponse> {
    const matches = ({ ip, port }: NamedServerStatus) => ip === address.ip && port === address.port
    const servers = this.#poolServers().filter(matches)
    // `matches` doesn't check the server's state, because the service may already be draining.
    const inPools = servers.flatMap(({ pool }) => this.#poolServers(pool))
    const poolBelowMinimum = this.#findPoolBelowMinimum(matches, inPools)
    const { quietMs = STICKY_SESSION_MS, ...use } = await this.#readServerUse(
      [formatAddress(address)],
      servers,
      { phase, withAges: false, withTunnels: withTunnels === true },
    )
    const isSticky = servers.some(({ pool }) => this.#balancer.isSticky(pool))
    // As long as new clients can still arrive, report at least one open session, so that the service is
    // not stopped.
    const sessions = use.getsNewClients ? Math.max(1, use.sessions) : use.sessions
    return {
      sessions,
      hasStickyClients: use.hasStickyClients,
      tunnels: use.getsNewClients ? undefined : use.tunnels,
      poolBelowMinimum,
      quietMs: isSticky ? Math.min(quietMs, STICKY_SESSION_MS) : undefined,
    }
  }

  /**
   * Reports whether HAProxy still uses these servers: their open sessions, and whether they get new or
   * sticky clients.
   */
  async #readServerUse(
    addresses: readonly string[],
    servers: readonly NamedServerStatus[],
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
    // Sticky clients may keep using their server during the `drain` phase, but not during the `out`
    // phase.
    const allowsStickyClients = phase === 'drain'
    const allowedStates = allowsStickyClients ? ['drain', 'maint'] : ['maint']
    const servesStickyClients = (server: NamedServerStatus) => {
      const { isReachable, quietMs } = byAddress.get(formatAddress(server)) ?? {}
      const isInUse = isReachable === true && quietMs !== undefined && quietMs < STICKY_CLIENTS_MS
      return isInUse && this.#balancer.isSticky(server.pool)
    }
    return {
      sessions: usages.reduce((sum, usage) => sum + usage.sessions, 0),
      ...(long && { tunnels: names.reduce((sum, name) => sum + (long.get(name)?.tunnels ?? 0), 0) }),
      oldestMs: ages.length === 0 ? undefined : ages.reduce((a, b) => Math.max(a, b)),
      quietMs: usages[0]?.quietMs, // a stopping service only asks about one address
      getsNewClients:
        usages.some(usage => (allowsStickyClients ? usage.isOpen : usage.isReachable)) ||
        servers.some(({ state }) => !allowedStates.includes(state)),
      hasStickyClients: allowsStickyClients && servers.some(servesStickyClients),
    }
  }

  /**
   * Translates a service's address to the address that HAProxy uses for it. A service identifies itself
   * by its host's IP address, but HAProxy may reach a service on its own host through loopback.
   */
  #toHaproxyAddress<T extends Address & { readonly pool?: string }>(request: T): T {
    const { name, ip } = this.#deps.serf.local()
    if (request.ip !== ip) return request
    const own = this.#poolServers(request.pool).find(
      server => isLoopback(server.ip) && server.port === request.port && toMemberName(server) === name,
    )
    return { ...request, ip: own?.ip ?? ip }
  }

  #poolServers(pool?: string): NamedServerStatus[] {
    const { pools } = this.#balancer.status(pool)
    return pools.flatMap(({ name, servers }) => servers.map(server => ({ ...server, pool: name })))
  }

  /**
   * Returns true if the server counts toward `min_servers`. A server stops counting as soon as its
   * drain is stored, so that the next drain cannot leave too few servers.
   */
  #countsTowardMinServers(server: NamedServerStatus): boolean {
    return server.state === 'ready' && this.#findEffectiveDrain(server) === undefined
  }

  #findPoolBelowMinimum(
    wouldBeDrained: (server: NamedServerStatus) => boolean,
    all = this.#poolServers(),
  ): ServerCounts | undefined {
    for (const [pool, servers] of Map.groupBy(all, server => server.pool)) {
      const drained = servers.filter(wouldBeDrained).length
      if (drained === 0) continue
      const min = this.#balancer.minServers(pool)
      const kept = servers.filter(
        server => this.#countsTowardMinServers(server) && !wouldBeDrained(server),
      ).length
      if (kept < min) return { pool, has: kept + drained, drained, min }
    }
    return undefined
  }

  #apply(changes: readonly DrainChange[]): void {
    for (const change of changes) {
      this.#logChange(change)
      if (change.after !== undefined || change.writer === undefined) continue
      // `muster drain --undo` also lets the servers of a failed member return to rotation once they
      // pass a probe, even if they were never drained.
      for (const server of this.#poolServers())
        if (drainAppliesTo(change.target, server))
          this.#balancer.readmit(server.pool, formatAddress(server))
    }
    this.#balancer.updateServers()
  }

  #logChange({ target: { server, pool }, before, after, writer }: DrainChange): void {
    const { log, eventLog } = this.#deps
    if (before === undefined && after === undefined) return
    const by = after?.by ?? writer ?? 'the size limit of the shared state'
    const what = after === undefined ? `drain undone by ${by}` : `drained by ${by}`
    const reason = after?.reason
    log.info({ server, pool, reason, by }, after ? 'an operator drained a server' : 'a drain ended')
    eventLog?.append({ kind: 'guard', guard: 'drain', what, server, pool, reason })
  }

  /**
   * Suspends the drains in each pool whose live servers have all been drained for `ALL_DRAINED_MS`.
   * @returns True if the set of pools with suspended drains changed.
   */
  #updateSuspendedDrains(): boolean {
    const { clock, log, eventLog } = this.#deps
    const nowMs = clock.nowMs()
    const before = this.#poolsWithSuspendedDrains
    const suspended = new Set<string>()
    const allDrainedSinceMs = new Map<string, number>()
    const allServers = this.active().length === 0 ? [] : this.#poolServers()
    for (const [pool, servers] of Map.groupBy(allServers, server => server.pool)) {
      if (!this.#shouldSuspendDrains(pool, servers)) continue
      const sinceMs = this.#allDrainedSinceMs.get(pool) ?? nowMs
      allDrainedSinceMs.set(pool, sinceMs)
      if (nowMs - sinceMs < ALL_DRAINED_MS) continue
      suspended.add(pool)
      if (before.has(pool)) continue
      const what = 'all live servers in the pool are drained, so they were put back in rotation'
      log.warn({ pool }, what)
      eventLog?.append({ kind: 'guard', guard: 'last server', what, pool })
    }
    this.#allDrainedSinceMs = allDrainedSinceMs
    this.#poolsWithSuspendedDrains = suspended
    return suspended.size !== before.size || [...suspended].some(pool => !before.has(pool))
  }

  #shouldSuspendDrains(pool: string, servers: readonly NamedServerStatus[]): boolean {
    const serversOf = createDrainedServerFinder(servers)
    const drains = this.active().filter(drain =>
      serversOf(drain).some(server => drain.forced || !this.#hostDrainsReplicasItself(drain, server)),
    )
    const drained = new Set(drains.flatMap(serversOf))
    const hasUndrainedServer = servers.some(server => server.state === 'ready' && !drained.has(server))
    const isForced = drains.some(({ forced }) => forced)
    const needsServer = this.#balancer.minServers(pool) > 0
    return drains.length > 0 && !hasUndrainedServer && !isForced && needsServer
  }

  #scheduleRefresh(): void {
    this.#timer = this.#deps.clock.after(REFRESH_MS, () => {
      this.#refresh()
      this.#scheduleRefresh()
    })
  }

  #refresh(): void {
    const serversOf = createDrainedServerFinder(this.active().length === 0 ? [] : this.#poolServers())
    void this.#expiry.removeExpired(target => serversOf(target).length > 0)
    if (this.#updateSuspendedDrains()) this.#balancer.updateServers()
  }
}

function toDrainReason(record: DrainRecord) {
  return { code: 'drained', by: record.by, note: record.reason } as const
}

/**
 * Returns the `ServerUse` to report when HAProxy doesn't respond. To be safe, it assumes that new
 * clients still reach the server.
 */
function assumeStillInUse(failure: unknown): ServerUse {
  if (!(failure instanceof MusterError)) throw failure
  return { sessions: 0, getsNewClients: true, hasStickyClients: false }
}
