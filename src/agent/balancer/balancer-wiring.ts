import { join } from 'node:path'
import type { ReportProvider } from '../../cluster/api/index.ts'
import {
  componentLog,
  type Deps,
  hasCode,
  hideSecrets,
  Listeners,
  type Scope,
} from '../../base/tools/index.ts'
import { createSentenceLog, type RaisedAlert } from '../../operator/diagnostics/index.ts'
import type {
  Balancer,
  BalancerConfig,
  BalancerStatus,
  PassCause,
  ActivationRequest,
  ChangePreview,
  Receipt,
  ServerStatistics,
  ServerStatus,
} from '../../balancer/haproxy/index.ts'
import type { EventLog } from '../../base/event-log/index.ts'
import { createAllowedServerTest, toMemberName, toNamedServer } from '../../balancer/pool/index.ts'
import { type LabeledServerStatus, LabelRoutes, type RoutePlan } from '../../balancer/routes/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import type { Supervisor } from '../../host/supervisor/index.ts'
import type { AgentConfig, CompleteBalancerSettings } from '../../config/index.ts'
import type { ProviderSettings } from '../../balancer/providers/schema.ts'
import { BalancerDrains, type BalancerForDrains, type Maintenance } from '../../balancer/drain/index.ts'
import {
  computePoolConcurrencies,
  listDeployingPools,
  getLocalReplicas,
  listUnreadyPools,
} from '../../cluster/tags/index.ts'
import type { Peers } from '../../cluster/peers/index.ts'
import type { SharedState } from '../../cluster/state/index.ts'
import type { AllowedMembers } from '../../replicas/scheduler/index.ts'
import type { DockerProvider, Providers } from '../../balancer/providers/index.ts'
import {
  toBalancerConfig,
  type SettingsWithTemplate,
  loadTemplateText,
  writePlaceholderCertificate,
} from './balancer-config.ts'
import type { EventLogWriter } from '../event-log/event-log-writer.ts'
import { AccessLogReader, CountsExchange, Metrics, TrafficStore } from '../../balancer/metrics/index.ts'
import { createHaproxyProcess } from './haproxy-process.ts'
import { ServerDistances } from '../../balancer/distances/index.ts'

interface StartDeps extends Omit<Deps, 'random'> {
  readonly providers: Providers
  readonly serf: Serf
  readonly allowed: AllowedMembers
  readonly peers: Peers
  readonly state: SharedState
  readonly docker: DockerProvider
  readonly maintenance: Maintenance
  readonly supervisor: Supervisor
  readonly eventLogWriter: EventLogWriter
}

interface BalancingDeps extends Omit<Deps, 'random'> {
  readonly providers: Providers
  readonly serf: Serf
  readonly allowed: AllowedMembers
  readonly peers: Peers
  readonly eventLog: EventLog
  readonly balancer: Balancer
  readonly state: SharedState
  readonly countRequests: BalancerForDrains['countRequests']
  readonly longSessions: BalancerForDrains['longSessions']
  readonly serverStatistics: () => Promise<readonly ServerStatistics[]>
  readonly metrics: Metrics
  readonly store: TrafficStore
  readonly distances: ServerDistances
}

const ALERTS_MAX = 20

/**
 * Connects this node's load balancer to the providers that discover servers, the routes from container
 * labels, and the drains that operators request.
 */
export class BalancerWiring implements BalancerForDrains {
  readonly balancer: Balancer
  readonly drains: BalancerDrains
  readonly metrics: Metrics
  readonly counts: CountsExchange
  readonly distances: ServerDistances
  readonly countRequests: BalancerForDrains['countRequests']
  readonly longSessions: BalancerForDrains['longSessions']
  /**
   * Reads the statistics of each server from HAProxy.
   * @throws RuntimeSocketError
   */
  readonly serverStatistics: () => Promise<readonly ServerStatistics[]>
  readonly #settingsChanges: Listeners
  readonly #deps: BalancingDeps
  readonly #config: AgentConfig
  readonly #routes: LabelRoutes<CompleteBalancerSettings>
  #applied: SettingsWithTemplate
  #invalidTagCount = 0
  /**
   * The names of the members that were absent when `removeServersOfAbsentMembers` removed their servers. Such a
   * member is treated as having left, unless it has rejoined the cluster since then.
   */
  #expelled: readonly string[] = []

  constructor(
    config: AgentConfig,
    initial: SettingsWithTemplate,
    routes: LabelRoutes<CompleteBalancerSettings>,
    deps: BalancingDeps,
  ) {
    this.#config = config
    this.#applied = initial
    this.#routes = routes
    this.#deps = deps
    this.#settingsChanges = new Listeners('settings', deps.log)
    this.balancer = deps.balancer
    this.metrics = deps.metrics
    this.distances = deps.distances
    this.counts = new CountsExchange({
      ...deps,
      wantsAccessLog: () => this.settings().access_log !== false,
    })
    this.countRequests = deps.countRequests
    this.longSessions = deps.longSessions
    this.serverStatistics = deps.serverStatistics
    this.drains = new BalancerDrains(this, { ...deps, serf: deps.allowed })
  }

  /**
   * The settings that were applied last, without the routes from container labels. Includes the
   * template's contents as they were at that time.
   */
  get applied(): SettingsWithTemplate {
    return this.#applied
  }

  /**
   * Passes the current servers of all providers to the load balancer.
   * @param causes Why the servers may have changed. The causes are recorded in the receipt.
   */
  updateServers(causes: readonly PassCause[] = []): void {
    const { servers, cluster, lists } = this.#deps.providers.list()
    const members = new Map(cluster?.members)
    // If a server's member isn't in the member list, the server may normally stay in its pool
    // indefinitely, because the member could be behind a network partition. However, if an operator has
    // force-drained the server, or `removeServersOfAbsentMembers` has removed it, treat the member as having
    // left.
    const forced = this.drains.active().filter(({ pool, forced }) => forced && pool === undefined)
    for (const name of [...forced.map(({ server }) => server), ...this.#expelled])
      if (!members.has(name)) members.set(name, 'left')
    this.#invalidTagCount = cluster?.invalidTagCount ?? 0
    const concurrencies = computePoolConcurrencies(this.#deps.allowed.members())
    const deployingPools = listDeployingPools(this.#deps.allowed.members())
    const options = {
      members,
      lists,
      causes,
      concurrencies,
      deployingPools,
      joinedAtMs: cluster?.joinedAtMs,
    }
    const admitted = this.#routes.admitServers(servers, this.balancer.createFrontendMatcher())
    this.balancer.setServers(this.drains.markDrained(admitted), options)
    const { pools } = this.settings()
    const isAllowed = createAllowedServerTest(pools)
    this.distances.setServers(
      admitted.filter(
        server => server.liveness !== 'withdrawn' && server.pool in pools && isAllowed(server),
      ),
    )
    this.#routes.rememberUsedPools(admitted, () =>
      this.#deps.serf.members().flatMap(member => listUnreadyPools(member)),
    )
  }

  /**
   * Takes servers out of rotation if their members aren't currently in the cluster, even if that leaves
   * a pool without servers.
   */
  removeServersOfAbsentMembers(): void {
    const present = new Set(this.#deps.serf.members().map(({ name }) => name))
    const servers = this.balancer.status().pools.flatMap(pool => pool.servers)
    this.#expelled = servers.map(toMemberName).filter(name => !present.has(name))
    this.updateServers()
  }

  /**
   * Returns alerts about the open file limit, providers, label routes, and the servers listed in a
   * user's template.
   */
  alerts(): RaisedAlert[] {
    const all = [
      ...this.#fileLimitAlerts(),
      ...this.#deps.providers.alerts(),
      ...this.#routes.alerts(),
      ...this.#disallowedHostAlerts(),
      ...this.#templateServerAlerts(),
    ]
    return all.slice(0, ALERTS_MAX)
  }

  #fileLimitAlerts(): RaisedAlert[] {
    const wanted = this.settings().max_connections
    const limit = this.balancer.restrictingFileLimit()
    return wanted === undefined || limit === undefined ? [] : [{ code: 'open-files', wanted, ...limit }]
  }

  /**
   * Returns an alert for each host that could run a service with `scale`, but whose address isn't
   * allowed in the service's pool. The usual alert about a refused server doesn't cover this case,
   * because such a host may never start a replica, and so never announces a server.
   */
  #disallowedHostAlerts(): RaisedAlert[] {
    const { serf } = this.#deps
    const isAllowed = createAllowedServerTest(this.settings().pools)
    const others = serf
      .members()
      .filter(({ name, status }) => status === 'alive' && name !== serf.local().name)
    return others.flatMap(({ name, ip, ...member }) =>
      [...getLocalReplicas(member).values()].flatMap(({ pool, serving }) =>
        pool === undefined || serving > 0 || isAllowed({ pool, ip })
          ? []
          : { code: 'server-not-allowed', member: name, server: name, pool, ip },
      ),
    )
  }

  /**
   * Returns an alert for each server that is down and is listed only in a user's template. These
   * servers need their own alert, because no member reports their state.
   */
  #templateServerAlerts(): RaisedAlert[] {
    if (['slots', 'named'].includes(this.settings().template)) return []
    return this.balancer.status().pools.flatMap(({ name: pool, staticServers }) =>
      staticServers
        .filter(({ state }) => state === 'down')
        .map(({ name: server, address }) => ({
          code: 'template-server-down',
          pool,
          server,
          address,
        })),
    )
  }

  /**
   * Returns the status of every labeled container in the cluster: whether this load balancer uses it as
   * a server, and if not, why.
   */
  labeledServers(): LabeledServerStatus[] {
    return this.#routes.listServerStatuses(this.balancer)
  }

  /**
   * Returns the frontends' default pools that have never been used, for example because all sites come
   * from container labels. Requests to these pools get a 404 response.
   */
  unusedPools(): readonly string[] {
    return this.#routes.active.unusedPools
  }

  /**
   * Returns what applying `next` would change, with any secrets in HAProxy's configuration masked. As a
   * side effect, writes the placeholder certificate.
   * @throws any error of `Balancer.plan`
   */
  async plan(next: SettingsWithTemplate): Promise<ChangePreview> {
    await writePlaceholderCertificate(this.#config, next.settings, this.#deps.log)
    const plan = this.#routes.plan(next.settings)
    let preview = await this.#previewChange(next, plan.settings)
    const reduced =
      preview.refusal === undefined ? undefined : await this.#planWithoutRefusedRoutes(next, plan)
    if (reduced !== undefined) preview = await this.#previewChange(next, reduced.settings)
    const { before, after } = preview
    // Mask the secrets lazily, because masking is slow with many pools and a deploy only reads
    // `refusal`.
    return {
      ...preview,
      get before() {
        return hideSecrets(before)
      },
      get after() {
        return hideSecrets(after, before)
      },
    }
  }

  /**
   * Applies new settings to the load balancer. The template file is read again unless `requested` includes
   * its contents. If HAProxy rejects some routes from container labels, the settings are applied
   * without those routes.
   * @param providerSettings The new `providers` section, or undefined to keep the current one.
   * @returns the receipt, or undefined if nothing had to change.
   * @throws any error of `Balancer.apply`, in which case the previous configuration stays active.
   */
  async apply(
    requested: SettingsWithTemplate,
    order: ActivationRequest,
    providerSettings?: ProviderSettings,
  ): Promise<Receipt | undefined> {
    const { balancer, providers } = this.#deps
    const next = await loadTemplateText(requested)
    const activate = (plan: RoutePlan<CompleteBalancerSettings>) =>
      this.#routes.activate(plan, settings => balancer.apply(this.#buildConfig(next, settings), order))
    const plan = this.#routes.plan(next.settings)
    const receipt = await activate(plan).catch(async (failure: unknown) => {
      const isRefused = hasCode(failure, 'BALANCER_CONFIG_REFUSED')
      const reduced = isRefused ? await this.#planWithoutRefusedRoutes(next, plan) : undefined
      if (reduced === undefined) throw failure
      return await activate(reduced)
    })
    this.#applied = next
    this.#settingsChanges.notify()
    const configured = providers.configure(this.settings(), providerSettings)
    // Update the servers immediately, without waiting until the providers are configured. Otherwise, a
    // member's server could be added in the meantime to a new pool that excludes cluster members.
    this.updateServers()
    await configured
    this.updateServers()
    return receipt
  }

  #planWithoutRefusedRoutes(next: SettingsWithTemplate, plan: RoutePlan<CompleteBalancerSettings>) {
    return this.#routes.planWithoutRefused(
      plan,
      async settings => (await this.#previewChange(next, settings)).refusal,
    )
  }

  #previewChange(
    next: SettingsWithTemplate,
    settings: CompleteBalancerSettings,
  ): Promise<ChangePreview> {
    return this.balancer.plan(this.#buildConfig(next, settings))
  }

  /** Returns the active settings, including the label routes. */
  settings(): CompleteBalancerSettings {
    return this.#routes.active.settings
  }

  /** Returns the display names of the pools that were created from container labels. */
  poolTitles(): ReadonlyMap<string, string> {
    return this.#routes.poolTitles()
  }

  /**
   * Calls the listener whenever `settings()` may have changed.
   * @returns a function that removes the listener
   */
  onSettingsChange(listener: () => void): () => void {
    return this.#settingsChanges.add(listener)
  }

  /**
   * Returns how many discovered servers the pool needs, which is `min_servers` minus the number of
   * static servers that are ready.
   */
  minServers(pool: string): number {
    const min = this.settings().pools[pool]?.min_servers ?? 1 // 1 is the schema's default
    const { pools } = this.balancer.status(pool)
    const staticServers = pools.find(({ name }) => name === pool)?.staticServers ?? []
    return Math.max(0, min - staticServers.filter(({ state }) => state === 'ready').length)
  }

  providers(): ReportProvider[] {
    const isUsed = ({ name, servers }: ReportProvider) =>
      name !== 'docker' || servers > 0 || this.#config.docker.discover
    return this.#deps.providers.reports().filter(isUsed)
  }

  endEjection(pool: string, endpoint: string): void {
    this.balancer.endEjection(pool, endpoint)
  }

  readmit(pool: string, endpoint: string): void {
    this.balancer.readmit(pool, endpoint)
  }

  async countFailedRequests(pool: string): Promise<number> {
    const sinceLastSample = await this.metrics.countNewFailures(pool)
    return sinceLastSample + (this.metrics.poolSeries(pool)?.totals.failed ?? 0)
  }

  isSticky(pool: string): boolean {
    return this.settings().pools[pool]?.sticky != null
  }

  /**
   * Returns the load balancer's status. A server that an operator has drained shows the drain as its
   * reason, and the `refused` count includes members' invalid tags.
   */
  status(onlyPool?: string): BalancerStatus {
    const status = this.balancer.status(onlyPool)
    const hasDrains = this.drains.active().length > 0
    const pools = status.pools.map(pool => ({
      ...pool,
      servers: hasDrains
        ? pool.servers.map(server => this.#withDrainReason(pool.name, server))
        : pool.servers,
    }))
    // Update `status` in place, because copying it would evaluate the `missingSettings` getter, which
    // few callers need.
    return Object.assign(status, { pools, refused: status.refused + this.#invalidTagCount })
  }

  #buildConfig(next: SettingsWithTemplate, settings: CompleteBalancerSettings): BalancerConfig {
    const fitted = { ...next, settings: this.distances.fit(settings) }
    return toBalancerConfig(this.#config, fitted, this.#deps.serf.local().ip)
  }

  #withDrainReason(pool: string, server: ServerStatus): ServerStatus {
    const reason = this.drains.reasonFor({ pool, ...server })
    if (reason === undefined) return server
    // Report both reasons, because a server in maintenance stays out of rotation even after the drain
    // ends.
    return { ...server, reason: server.state === 'maint' ? { ...server.reason, also: reason } : reason }
  }
}

/**
 * Starts the load balancer with the `initial` settings. The `haproxy` module is imported lazily,
 * because nodes without a load balancer don't need it.
 * @throws any error of `startBalancer`
 */
export async function startBalancing(
  config: AgentConfig,
  initial: SettingsWithTemplate,
  deps: StartDeps,
  scope: Scope,
  signal?: AbortSignal,
): Promise<BalancerWiring> {
  const haproxy = await import('../../balancer/haproxy/index.ts')
  const { clock, serf, supervisor, eventLogWriter, providers, docker } = deps
  const log = createSentenceLog(componentLog(deps.log, 'balancer'))
  const routes = new LabelRoutes(initial.settings, {
    log,
    self: config.node.name,
    dashboardHost: config.dashboard.host,
    source: docker.routes,
    containers: () => docker.containers(),
  })
  const { settings } = routes.active
  await providers.configure(settings)
  const ip = serf.local().ip
  let balancer: Balancer | undefined // still undefined when HAProxy prints its first lines
  const print = (line: string) => {
    if (!haproxy.isLuaNoise(line))
      deps.log.info({ service: 'haproxy' }, balancer?.addMemberNames(line) ?? line)
  }
  scope.defer(supervisor.onOutput('balancer', print))
  const haproxyProcess = createHaproxyProcess(supervisor)
  const distancesPath = join(config.run_dir, 'distances.json')
  const distances = scope.use(await ServerDistances.open(distancesPath, { clock, log }))
  const balancerConfig = toBalancerConfig(config, { ...initial, settings: distances.fit(settings) }, ip)
  const balancerDeps = { clock, log, haproxyProcess, maintenance: deps.maintenance.pages() }
  balancer = scope.use(await haproxy.startBalancer(balancerConfig, balancerDeps, signal))
  eventLogWriter.recordMissedChanges(balancer.status())
  scope.defer(balancer.onReceipt(receipt => eventLogWriter.recordReceipt(receipt)))
  scope.defer(balancer.onHealthChange(change => eventLogWriter.recordHealthChange(change)))
  scope.defer(balancer.onDetectionChange(change => eventLogWriter.recordOutlierChange(change)))
  const paths = haproxy.socketPaths(balancerConfig)
  const endpointsOf = (server: string) => balancer?.findAnnouncedEndpoints(server)
  const longSessions = () => haproxy.readLongSessions(paths, clock)
  const balancing = new BalancerWiring(config, initial, routes, {
    clock,
    log,
    serf,
    allowed: deps.allowed,
    peers: deps.peers,
    providers,
    balancer,
    eventLog: eventLogWriter.eventLog,
    state: deps.state,
    countRequests: haproxy.createRequestCounter(paths, clock, endpointsOf),
    serverStatistics: () =>
      haproxy.readServerStatistics(paths, clock, endpointsOf, slot => balancer.isFreeSlot(slot)),
    longSessions,
    distances,
    store: scope.use(new TrafficStore(join(config.state_dir, 'traffic'), { clock, log })),
    metrics: new Metrics({
      clock,
      log,
      balancer,
      accessLog: new AccessLogReader(supervisor, balancer),
      notableClients: () => haproxy.readNotableClients(paths, clock, balancer?.restrictingFileLimit()),
      serverCounters: (before, backends) =>
        haproxy.readServerCounters(paths, clock, endpointsOf, before, backends),
      longSessions,
    }),
  })
  scope.defer(
    balancing.metrics.onSample(({ serverSpanMs: spanMs, servers, pools }) => {
      balancing.balancer.watchServerCounts(pools)
      if (spanMs > 0) balancing.balancer.addTrafficSample({ spanMs, servers, pools })
    }),
  )
  scope.defer(balancing.drains.start())
  deps.maintenance.keepBalancerUpdated(balancer, scope)
  scope.defer(providers.onChange(causes => balancing.updateServers(causes)))
  scope.defer(
    balancer.onHealthChange(({ pool, server, address, after }) => {
      if (after !== 'down') return
      const named = toNamedServer(pool, server, address)
      providers.onChecksFailing(named)
      distances.measure(named.ip)
    }),
  )
  balancing.updateServers()
  return balancing
}
