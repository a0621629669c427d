import { isIP } from 'node:net'
import { isDeepStrictEqual } from 'node:util'
import {
  backoffMs,
  type Clock,
  formatAddress,
  JobQueue,
  Listeners,
  type Log,
  probe,
  type ProbeResult,
  type ProbeTarget,
  sleep,
} from '../../../base/tools/index.ts'
import {
  createAllowedServerTest,
  type ServerDecisions,
  type DetectionChange,
  diffDetections,
  type DetectionSettings,
  type Detection,
  isServing,
  type MemberStates,
  newServer,
  type ObservedServer,
  poolOf,
  type Reason,
  type Server,
  serverKey,
  ServerTable,
  type WantedServer,
} from '../../pool/index.ts'
import { usesHashBalancing, buildLivenessProbe, buildProbeTarget } from '../config/config.ts'
import type { PoolSettings } from '../config/schema.ts'
import { backendOf, serverLines } from '../file/config-structure.ts'
import type { Observation } from '../plan/change.ts'
import type { ServerLayout } from '../plan/layout.ts'
import { adoptServers, type PreviousAgentState } from './adoption.ts'
import type { ConnectionSample } from './connection-limits.ts'

/** A server's health checks started to fail or started to pass. */
export interface CheckChange {
  readonly pool: string
  readonly server: string
  readonly address: string
  readonly before: 'ready' | 'down'
  readonly after: 'ready' | 'down'
  readonly reason: Reason
}

export interface DecisionDeps {
  readonly clock: Clock
  readonly log: Log
}

type ObservedServers = Pick<Observation, 'servers' | 'loaded'>

const DRAIN_TIMEOUT_MS = 30_000
/**
 * The maximum number of removed servers to remember. They are remembered because HAProxy still has them
 * if it rejects the new configuration file.
 */
const REMOVED_MAX = 4_096

/**
 * Feeds the `ServerTable` the input for its decisions: the members, HAProxy's servers, and the results
 * of probes.
 */
export class Decisions {
  readonly table: ServerTable
  readonly detectionListeners: Listeners<DetectionChange>
  readonly checkListeners: Listeners<CheckChange>
  detections: readonly Detection[] = []
  /** The keys of the servers that a custom template marks with HAProxy's `backup` keyword. */
  readonly backupKeys = new Set<string>()
  /** The number of retries in each pool, since this agent started or HAProxy was last reloaded. */
  readonly retries = new Map<string, number>()
  /** The clock time at which this node first joined the cluster, in milliseconds. */
  joinedAtMs: number | undefined
  /** The pools that are being deployed to, and may therefore have servers from two releases. */
  deployingPools: ReadonlySet<string> = new Set()
  readonly #deps: DecisionDeps
  readonly #prober: Prober
  /**
   * Probes unresponsive and ejected servers for outlier detection, to find out whether they still
   * respond.
   */
  readonly #livenessProber: Prober
  /** Servers that no longer belong to a pool. HAProxy may still have them. */
  readonly #removed = new Map<string, Readonly<Server>>()
  /**
   * Maps `backend/server` to the `ip:port` endpoints that members announce. A server is only listed if
   * the template changed or omitted its port.
   */
  readonly #endpointsByServer = new Map<string, readonly string[]>()
  #layout: ServerLayout
  /** True if something happened that may change the last decision. */
  #isStale = true
  /** True if servers may have entered or left rotation since the last traffic sample. */
  #hasDecidedSinceSample = true
  #isStopped = false
  /** True if HAProxy has servers in rotation, but it is unknown which of them belong to members. */
  #areMembersUnknown = false

  constructor(layout: ServerLayout, deps: DecisionDeps, wake: () => void) {
    this.#layout = layout
    this.#deps = deps
    this.detectionListeners = new Listeners('detections', deps.log)
    this.checkListeners = new Listeners('checks', deps.log)
    this.table = new ServerTable(pool => this.#layout.shouldProbePlainSerfMembers(pool))
    this.table.disabledAt = server => this.#layout.staticServers()?.findDisablingLine(server)
    this.table.isAllowed = createAllowedServerTest(layout.config.pools)
    this.#prober = new Prober(deps, {
      timeoutMs: key => {
        const pool = this.#layout.config.pools[this.table.byKey(key)?.wanted.pool ?? '']
        return Math.max(PROBE_TIMEOUT_MS_MIN, 2 * (pool?.timeouts.connect ?? 0))
      },
      isNeeded: key => this.table.needsProbe(key),
      onResult: (key, { problem }) => {
        // If `#isStale` is already set, a new decision is pending, so there is no need to request
        // another.
        if (!this.table.recordProbe(key, problem === undefined) || this.#isStale) return
        this.#isStale = true
        wake()
      },
    })
    this.#livenessProber = new Prober(deps, {
      timeoutMs: () => LIVENESS_TIMEOUT_MS,
      isNeeded: () => true,
      onResult: (key, { failure, code = 0 }) => {
        const outliers = this.table.outlierDetection.outliersOf(
          this.table.byKey(key)?.wanted.pool ?? '',
        )
        if (failure !== 'late') outliers?.recordProbe(key, code >= 500, deps.clock.nowMs())
        this.#updateLivenessProbes()
      },
    })
  }

  setLayout(layout: ServerLayout): void {
    this.#layout = layout
    this.table.isAllowed = createAllowedServerTest(layout.config.pools)
    this.#isStale = true
  }

  setServers(servers: readonly WantedServer[], members: MemberStates | undefined): void {
    this.table.update(servers, members, this.#deps.clock.nowMs())
    this.#freeStaticServers(servers)
    this.#isStale = true
    this.#updateProbes() // probe now instead of waiting for the next decision
  }

  /**
   * Hands static servers (those with a fixed line in the user's template) back to HAProxy's health
   * checks once their member has left. Such a server is drained while its member is stopping, and
   * adding it to `#removed` ends that drain.
   */
  #freeStaticServers(servers: readonly WantedServer[]): void {
    const staticServers = this.#layout.staticServers()
    if (staticServers === undefined) return
    const hasLeft = ({ liveness }: WantedServer) => liveness === 'left' || liveness === 'reaped'
    const keyOf = (server: WantedServer) => serverKey(server.pool, formatAddress(server))
    const claimed = new Set(servers.filter(server => !hasLeft(server)).map(keyOf))
    for (const wanted of servers.filter(hasLeft)) {
      const key = keyOf(wanted)
      const isInTable = this.table.get(wanted.pool, formatAddress(wanted)) !== undefined
      if (isInTable || claimed.has(key) || !staticServers.includes(wanted)) continue
      this.#removed.set(key, newServer(wanted, this.#deps.clock.nowMs()))
    }
  }

  /**
   * Passes a traffic sample to outlier detection. Pools in which nothing is happening are skipped.
   * @param observed HAProxy's servers, if they have been read since the last sample.
   * @returns True if the detected outliers changed, so that a new decision is needed.
   */
  addSample({ servers }: ConnectionSample, observed: Observation['servers'] | undefined): boolean {
    const { table } = this
    for (const { pool, retries } of servers)
      this.retries.set(pool, (this.retries.get(pool) ?? 0) + retries)
    const traffic = new Map(servers.map(server => [serverKey(server.pool, server.address), server]))
    const busy = servers.filter(
      ({ requests, responses, open, broken }) => requests + responses + open + broken > 0,
    )
    const active = new Set([...busy, ...this.detections].map(({ pool }) => pool))
    const checking = new Set<string>()
    observed?.forEach((server, key) => {
      if (server.isChecking !== true) return
      checking.add(serverKey(poolOf(key), formatAddress(server)))
      active.add(poolOf(key))
    })
    const pools = this.#hasDecidedSinceSample
      ? undefined
      : active.union(table.outlierDetection.unsettledPools)
    this.#hasDecidedSinceSample = false
    const evaluated = table.all(pools)
    const settingsOf = (pool: string) =>
      toOutlierDetectionSettings(this.#layout.config.pools[pool], this.deployingPools.has(pool))
    const nowMs = this.#deps.clock.nowMs()
    table.outlierDetection.evaluateServers(evaluated, { traffic, checking }, settingsOf, nowMs, pools)
    this.#updateLivenessProbes()
    const reports = table.outlierDetection.listDetections(
      this.#layout.filterByConfiguredPools(evaluated),
    )
    const hasChanged = !isDeepStrictEqual(reports, this.detections)
    this.#isStale ||= hasChanged
    if (hasChanged)
      for (const { pool } of [...reports, ...this.detections]) table.changedPools.add(pool)
    return hasChanged
  }

  /**
   * The IP addresses of the servers that are leaving. The next decision needs their session counts from
   * HAProxy's `show stat`.
   */
  get needsStatistics(): ReadonlySet<string> {
    const isLeaving = ({ liveness, drainingSinceMs }: Server) =>
      liveness === 'left' || liveness === 'unlisted' || drainingSinceMs !== undefined
    const leaving = this.table.all().filter(isLeaving)
    return new Set(leaving.map(({ wanted }) => wanted.ip))
  }

  /** True if a new decision is needed, even if HAProxy has not changed. */
  get isDue(): boolean {
    return this.#isStale || this.needsStatistics.size > 0
  }

  /**
   * Updates the server table from HAProxy's servers, and decides which servers should be in rotation.
   * @param pools The pools to decide about. Defaults to all pools.
   * @returns Undefined as long as it is unknown which servers belong to members.
   */
  decide(observed: ObservedServers, pools?: ReadonlySet<string>): ServerDecisions | undefined {
    this.#isStale = false
    this.#observe(observed, pools)
    if (this.#areMembersUnknown) {
      const needsMembers = Object.keys(this.#layout.config.pools).some(
        pool => !this.table.knowsAllServersOfPool(pool),
      )
      if (this.joinedAtMs === undefined && needsMembers) return undefined
      this.#areMembersUnknown = false
      // A server that is already serving needs no probe.
      for (const server of this.table.all()) server.isProven ||= isServing(server)
    }
    return this.decideWithoutObserving(pools)
  }

  decideWithoutObserving(pools?: ReadonlySet<string>): ServerDecisions {
    const { clock, log } = this.#deps
    const times = {
      nowMs: clock.nowMs(),
      joinedAtMs: this.joinedAtMs,
      drainTimeoutMs: DRAIN_TIMEOUT_MS,
    }
    const decided = this.table.decide(times, pools)
    this.#hasDecidedSinceSample = true
    for (const { wanted, decision } of this.#layout.filterByConfiguredPools(decided.removed))
      log.info(
        { pool: wanted.pool, server: wanted.name, reason: decision.reason },
        'server taken out of rotation',
      )
    for (const server of decided.removed) {
      this.#layout.releaseSlot(server)
      if (this.#removed.size < REMOVED_MAX) this.#removed.set(server.key, server)
    }
    this.#layout.assignSlots(decided.servers)
    this.#reportOutlierDetections(this.#layout.filterByConfiguredPools(decided.servers), pools)
    this.#updateProbes()
    // Also return the servers that earlier decisions removed, because HAProxy may still have them.
    return { ...decided, removed: [...this.#removed.values()] }
  }

  /** Forgets the removed servers. Call this once HAProxy no longer has them. */
  forgetRemoved(): void {
    this.#removed.clear()
  }

  /**
   * Returns the `ip:port` endpoints that members announce for a server whose port the template changed
   * or omitted. Returns undefined for other servers, whose address in HAProxy is the announced one.
   * @param server The server's name in HAProxy, such as `web/app-1`.
   */
  findAnnouncedEndpoints(server: string): readonly string[] | undefined {
    return this.#endpointsByServer.get(server)
  }

  /**
   * Returns the reason why a server's last probe failed, or undefined if it passed or the server isn't
   * being probed.
   */
  findProbeProblem(key: string): string | undefined {
    return this.#prober.problemOf(key)
  }

  /**
   * Adopts the previous agent's servers. If it is unknown which servers in HAProxy belong to members,
   * nothing is changed until this node has joined the cluster.
   */
  adoptPreviousServers(previous: PreviousAgentState): void {
    const { loaded, servers, savedServers } = previous
    adoptServers({ table: this.table, layout: this.#layout, nowMs: this.#deps.clock.nowMs() }, previous)
    if (servers === undefined) return
    const staticServers = this.#layout.staticServers()
    const isAnyServing = [...servers].some(
      // Ignore the queue socket, where requests wait for a server. It is recognized by having no IP
      // address.
      ([key, { ip, admin, isUp }]) =>
        isIP(ip) !== 0 && !staticServers?.keys.has(key) && admin === 'ready' && isUp,
    )
    const isAnyAdopted = this.#layout.filterByConfiguredPools(this.table.all()).length > 0
    this.#areMembersUnknown = isAnyServing && savedServers === undefined && !isAnyAdopted
    this.#observe({ servers, loaded })
    // A new server stays in HAProxy's `drain` state until a probe succeeds, so any server in that state
    // may still need a probe.
    for (const server of this.table.all())
      if (server.observed?.admin === 'drain') server.isProven = false
  }

  stop(): void {
    this.#isStopped = true
    for (const prober of [this.#prober, this.#livenessProber]) prober.setTargets(new Map())
  }

  #observe(observed: ObservedServers, pools?: ReadonlySet<string>): void {
    const nowMs = this.#deps.clock.nowMs()
    if (pools === undefined)
      for (const found of [this.#endpointsByServer, this.backupKeys]) found.clear()
    for (const server of this.table.observe(this.#createServerFinder(observed), nowMs, pools))
      if (this.#layout.hasPool(server.wanted.pool)) this.checkListeners.notify(toCheckChange(server))
  }

  /**
   * Returns a function that finds a server in HAProxy. The server's `sessions` include those in the pool's
   * second backend, `<pool>.unsafe`.
   */
  #createServerFinder(observed: ObservedServers): (server: Server) => ObservedServer | undefined {
    const { servers, loaded } = observed
    const lines = serverLines(loaded)
    let search: ((server: Server) => string) | undefined // only created if a server is not in its slot
    return server => {
      const { pool, ip, port } = server.wanted
      const slot = `${pool}/${this.#layout.slotOf(server) ?? ''}`
      const inSlot = this.#layout.hasUserTemplate ? undefined : servers.get(slot)
      const isInSlot = inSlot?.ip === ip && inSlot.port === port && inSlot.admin !== 'maint'
      const key = isInSlot ? slot : (search ??= this.#createHaproxyNameFinder(observed))(server)
      const state = isInSlot ? inSlot : servers.get(key)
      if (lines.get(key)?.backup === true) this.backupKeys.add(server.key)
      if (state?.sessions === undefined) return state
      const unsafe = servers.get(key.replace('/', '.unsafe/'))
      return { ...state, sessions: state.sessions + (unsafe?.sessions ?? 0) }
    }
  }

  /**
   * Returns a function that looks up a server's `backend/server` name by its address, and returns an
   * empty string if there is no match. If a custom template changed or omitted the port, the server is
   * found by its IP address.
   */
  #createHaproxyNameFinder({ servers, loaded }: ObservedServers): (server: Server) => string {
    const lines = serverLines(loaded)
    const backends = new Set(loaded.map(({ title }) => /^(?:backend|listen) (\S+)/.exec(title)?.[1]))
    // Skip servers with `track`, because they only mirror the health check results of other servers.
    const inHaproxy: [string, ObservedServer][] = []
    for (const entry of servers) if (lines.get(entry[0])?.track === undefined) inHaproxy.push(entry)
    const byEndpoint = Map.groupBy(inHaproxy, ([, state]) => formatAddress(state))
    let byName: typeof byEndpoint | undefined // only built if an address is not found
    const findByName = ({ pool, host, ip }: WantedServer) => {
      byName ??= Map.groupBy(
        inHaproxy,
        ([key, state]) => `${key.slice(key.indexOf('/') + 1)} ${state.ip}`,
      )
      const sameName = byName.get(`${host} ${ip}`) ?? []
      return sameName.filter(([, state]) => this.table.get(pool, formatAddress(state)) === undefined)
    }
    const statics = this.#layout.staticServers()
    const withoutPort = Map.groupBy(
      statics === undefined ? [] : inHaproxy.filter(([key]) => lines.get(key)?.ipWithoutPort),
      ([key, { ip }]) => `${statics?.poolOf(backendOf(key))} ${ip}`,
    )
    return ({ endpoint, wanted }) => {
      const { pool } = wanted
      // If this pool has its own backend, skip the backends of other pools, because they may have
      // different health checks.
      const isSearched = (backend: string) => !backends.has(pool) || !this.#layout.hasPool(backend)
      const exact = byEndpoint.get(endpoint)
      const others = withoutPort.get(`${pool} ${wanted.ip}`) ?? (exact ? [] : findByName(wanted))
      for (const [key] of others)
        this.#endpointsByServer.set(key, [...(this.findAnnouncedEndpoints(key) ?? []), endpoint])
      const matches = others.length === 0 ? (exact ?? []) : [...(exact ?? []), ...others]
      const inOwnBackend = matches.filter(([key]) => backendOf(key) === pool)
      const found =
        inOwnBackend.length > 0 ? inOwnBackend : matches.filter(([key]) => isSearched(backendOf(key)))
      // A free slot keeps its last address, so several slots can match. Prefer a slot that is in use.
      const [key = ''] = found.findLast(([, { admin }]) => admin !== 'maint') ?? found.at(-1) ?? []
      return key
    }
  }

  #reportOutlierDetections(servers: readonly Readonly<Server>[], pools?: ReadonlySet<string>): void {
    const isDecided = ({ pool }: Detection) => pools?.has(pool) !== false
    const acting = [
      ...this.detections.filter(detection => !isDecided(detection)),
      ...this.table.outlierDetection.listDetections(servers).filter(isDecided),
    ]
    const changes = diffDetections(this.detections, acting)
    this.detections = acting
    for (const change of changes) {
      const { isActing, ...what } = change
      const sentence = isActing ? 'outlier detection found a fault' : 'a fault in a pool has cleared'
      this.#deps.log.warn({ detector: change.detector, pool: change.pool, what }, sentence)
      this.detectionListeners.notify(change)
    }
  }

  /**
   * Probes new and readmitted servers, as well as the servers of failed members if HAProxy doesn't
   * check them.
   */
  #updateProbes(): void {
    const targets = new Map<string, ProbeTarget[]>()
    for (const server of this.table.all()) {
      const { key, wanted } = server
      const address = chooseProbeAddress(server)
      if (address === undefined || !this.#layout.hasPool(wanted.pool)) continue
      const { ip, port } = address
      const check = buildProbeTarget(this.#layout.config.pools[wanted.pool], ip, port)
      // If the health check uses a different port, also probe the server's own port, because the host's
      // firewall may block that port for this load balancer.
      const needsOwnPort = wanted.state === 'ready' && check.port !== port
      targets.set(key, needsOwnPort ? [check, { kind: 'tcp', ip, port }] : [check])
    }
    this.#prober.setTargets(targets)
  }

  #updateLivenessProbes(): void {
    if (this.#isStopped) return
    const targets = new Map<string, ProbeTarget[]>()
    for (const key of this.table.outlierDetection.listServersToProbe()) {
      const { wanted, observed } = this.table.byKey(key) ?? {}
      const settings = this.#layout.config.pools[wanted?.pool ?? '']
      if (wanted === undefined || settings === undefined) continue
      // Prefer the address that HAProxy uses, because a template can give the server a different port
      // from the one that was announced.
      targets.set(key, [buildLivenessProbe(settings, observed?.port ? observed : wanted)])
    }
    this.#livenessProber.setTargets(targets)
  }
}

/**
 * Returns the address at which the agent should probe a server, or undefined if the server needs no
 * probe.
 */
function chooseProbeAddress(server: Readonly<Server>) {
  const { wanted, observed } = server
  if (server.decision.targetState === 'entering' && !server.isProven) return wanted
  if (server.isReadmitted) return observed?.port ? observed : wanted
  return server.liveness === 'failed' ? server.uncheckedAddress : undefined
}

function toOutlierDetectionSettings(
  settings: PoolSettings | undefined,
  isDeploying: boolean,
): DetectionSettings | undefined {
  if (settings?.outliers !== true) return undefined
  const { mode, check, timeouts, sticky } = settings
  const canClientsChoose = sticky !== null || usesHashBalancing(settings) || isDeploying
  const outliers = { checkMs: check.timeout, serverMs: timeouts.server, canClientsChoose }
  return { outliers: mode === 'http' ? outliers : undefined }
}

function toCheckChange({ wanted, endpoint, observed }: Server): CheckChange {
  const server = { pool: wanted.pool, server: wanted.name, address: endpoint }
  return observed?.isUp === true
    ? { ...server, before: 'down', after: 'ready', reason: { code: 'checks-pass' } }
    : { ...server, before: 'ready', after: 'down', reason: { code: 'checks-fail' } }
}

const PROBE_TIMEOUT_MS_MIN = 1_000
/**
 * The timeout of a probe for outlier detection. It is long because a probe waits behind a busy server's
 * requests, and after a timeout the next probe would start at the back of that queue again.
 */
const LIVENESS_TIMEOUT_MS = 30_000
/**
 * The maximum number of concurrent probes. If thousands run at the same time, most of them time out.
 */
const PROBES_MAX = 256
/** The delay after a successful probe, which is also the limit of the backoff after failed probes. */
const PAUSE_MS = 1_000
/** The delay after the first failed probe. It doubles with each further failure. */
const RETRY_MS_MIN = 50
/**
 * The minimum retry delay grows by this much for each failing server, so that even a flood of bogus
 * servers only causes about 200 retries per second.
 */
const RETRY_SPACING_MS = 5

interface ProbedServer {
  /** The server passes if all these probes pass. */
  readonly probes: readonly ProbeTarget[]
  readonly abort: AbortController
  problem: string | undefined
}

interface ProbeOwner {
  timeoutMs(key: string): number
  /**
   * Returns true if the server still needs a probe. Without this check, servers that have already
   * passed would be probed again every second. With 5,000 new servers, that load would delay the
   * decision to put them in rotation.
   */
  isNeeded(key: string): boolean
  onResult(key: string, result: ProbeResult): void
}

/** Probes servers repeatedly until they are no longer among the targets. */
class Prober {
  readonly #deps: DecisionDeps
  readonly #owner: ProbeOwner
  readonly #servers = new Map<string, ProbedServer>()
  readonly #queue = new JobQueue(PROBES_MAX)
  /** The number of servers that are waiting to retry after a failed probe. */
  #failingCount = 0

  constructor(deps: DecisionDeps, owner: ProbeOwner) {
    this.#deps = deps
    this.#owner = owner
  }

  /** Sets the servers to probe, and stops probing all others. Probes of unchanged targets continue. */
  setTargets(targets: ReadonlyMap<string, readonly ProbeTarget[]>): void {
    for (const [key, { abort, probes }] of this.#servers) {
      if (isDeepStrictEqual(probes, targets.get(key))) continue
      abort.abort()
      this.#servers.delete(key)
    }
    for (const [key, probes] of targets) {
      if (this.#servers.has(key)) continue
      const server: ProbedServer = { probes, abort: new AbortController(), problem: undefined }
      this.#servers.set(key, server)
      void this.#run(key, server)
    }
  }

  problemOf(key: string): string | undefined {
    return this.#servers.get(key)?.problem
  }

  async #run(key: string, server: ProbedServer): Promise<void> {
    const { clock } = this.#deps
    const { signal } = server.abort
    let failures = 0
    while (!signal.aborted) {
      const options = { timeoutMs: this.#owner.timeoutMs(key), clock, signal }
      const result = await this.#queue.run(async () => {
        if (signal.aborted || !this.#owner.isNeeded(key)) return undefined
        const results = await Promise.all(server.probes.map(target => probe(target, options)))
        const failed = results.find(({ problem }) => problem !== undefined)
        // Yield to the event loop. A probe can fail without waiting for any I/O, so a long queue of
        // failing probes would otherwise block all other work.
        if (failed !== undefined) await sleep(clock, 0)
        return failed ?? results[0]
      })
      if (signal.aborted) return
      server.problem = result?.problem
      const isGood = server.problem === undefined
      if (result !== undefined) this.#owner.onResult(key, result)
      failures = isGood ? 0 : failures + 1
      const retryMs = backoffMs({ minMs: RETRY_MS_MIN, maxMs: PAUSE_MS }, failures - 1)
      const pauseMs = isGood ? PAUSE_MS : Math.max(retryMs, ++this.#failingCount * RETRY_SPACING_MS)
      await sleep(clock, pauseMs, signal).catch(() => undefined) // aborted
      if (!isGood) this.#failingCount--
    }
  }
}
