import { join } from 'node:path'
import { CertificateFiles } from '../../acme/index.ts'
import type { ReportProvider } from '../../api/index.ts'
import {
  componentLog,
  type Deps,
  formatAddress,
  groupBy,
  hasCode,
  hideSecrets,
  Listeners,
  MusterError,
  type Scope,
} from '../../base/index.ts'
import type {
  Balancer,
  BalancerConfig,
  BalancerStatus,
  Cause,
  ServerStatistics,
  HaproxyProcess,
  Order,
  Preview,
  Receipt,
  ServerStatus,
} from '../../haproxy/index.ts'
import type { Journal } from '../../journal/index.ts'
import { poolOf, serverKey, toNamedServer, type WantedServer } from '../../pool/index.ts'
import type { Engine } from '../../serf/index.ts'
import { makeServiceSpec, type Supervisor } from '../../supervisor/index.ts'
import { acmeHosts } from '../certificates/start-certificates.ts'
import type { AgentConfig, BalancerSettings, ProviderSettings } from '../../config/index.ts'
import { BalancerDrains, type BalancerForDrains, DrainsFile } from '../../drain/index.ts'
import { concurrenciesIn, type PeerQueries, unreadyPoolsIn } from '../../cluster/index.ts'
import {
  type Admission,
  admit,
  claimKey,
  type ContainerSite,
  containerSites,
  findRefusedRoutes,
  isAdmitted,
  LABEL_POOL_PREFIX,
  type Providers,
  type RouteClaim,
  type RouteSource,
} from '../../providers/index.ts'
import { copyAccessLog } from './copy-access-log.ts'
import type { JournalWriter } from '../journal/journal-writer.ts'
import { ACCESS_LOG } from '../../logs/index.ts'
import { AccessLogReader, Metrics } from '../../metrics/index.ts'
import { type GuestRefusal, type Warning, logWithSentences, toSentence } from '../../messages/index.ts'

interface StartDeps extends Omit<Deps, 'random'> {
  readonly providers: Providers
  readonly serf: Engine
  readonly peers: PeerQueries
  readonly supervisor: Supervisor
  readonly journalWriter: JournalWriter
}

interface BalancingDeps extends Omit<Deps, 'random'> {
  readonly providers: Providers
  readonly serf: Engine
  readonly peers: PeerQueries
  readonly journal: Journal
  readonly balancer: Balancer
  readonly file: DrainsFile
  readonly countRequests: BalancerForDrains['countRequests']
  readonly longSessions: BalancerForDrains['longSessions']
  readonly serverStatistics: () => Promise<readonly ServerStatistics[]>
  readonly metrics: Metrics
}

/** The balancer's settings, with the text of the user's template. */
export interface SettingsWithTemplate {
  readonly settings: BalancerSettings
  /** The stored text, for a rollback. If it is missing, the template's file is read. */
  readonly template?: string | undefined
}

const REFUSALS_MAX = 20

/** The balancer of this node. Its pools have the servers that its providers give. */
export class Balancing implements BalancerForDrains {
  readonly balancer: Balancer
  readonly drains: BalancerDrains
  readonly metrics: Metrics
  readonly countRequests: BalancerForDrains['countRequests']
  readonly longSessions: BalancerForDrains['longSessions']
  /** @throws RuntimeSocketError */
  readonly serverStatistics: () => Promise<readonly ServerStatistics[]>
  readonly #settingsChanges: Listeners
  readonly #deps: BalancingDeps
  readonly #config: AgentConfig
  /** The settings in force, without the routes of containers. */
  #own: BalancerSettings
  #admission: Admission<BalancerSettings>
  /** Defined during a change, because HAProxy has the new pools before the reload has ended. */
  #nextTitles: ReadonlyMap<string, string> | undefined
  /** HAProxy's words about the routes that it refuses together with `#own`. */
  #refusedRoutes: ReadonlyMap<string, string> = new Map()
  #refusedServers: GuestRefusal[] = []
  /** The admitted servers that labels have announced. */
  #labeled: readonly WantedServer[] = []
  #invalidTagCount = 0

  constructor(
    config: AgentConfig,
    own: BalancerSettings,
    admission: Admission<BalancerSettings>,
    deps: BalancingDeps,
  ) {
    this.#config = config
    this.#own = own
    this.#admission = admission
    this.#deps = deps
    this.#settingsChanges = new Listeners('settings', deps.log)
    this.balancer = deps.balancer
    this.metrics = deps.metrics
    this.countRequests = deps.countRequests
    this.longSessions = deps.longSessions
    this.serverStatistics = deps.serverStatistics
    this.drains = new BalancerDrains(this, deps)
  }

  /** Gives the balancer the servers of all providers. @param causes why they may have changed, for the receipt */
  updateServers(causes: readonly Cause[] = []): void {
    const { servers, ring, lists } = this.#deps.providers.list()
    const members = new Map(ring?.members)
    // A server that no member announces can stay for ever, in case the ring is split. An operator knows better.
    for (const { server, pool, forced } of this.drains.active())
      if (forced && pool === undefined && !members.has(server)) members.set(server, 'left')
    this.#invalidTagCount = ring?.invalidTagCount ?? 0
    const concurrencies = concurrenciesIn(this.#deps.serf.members())
    const options = { members, lists, causes, concurrencies, joinedAtMs: ring?.joinedAtMs }
    const admitted = this.#withdrawRefused(servers)
    this.balancer.setServers(this.drains.markDrained(admitted), options)
    this.#rememberUsedPools(admitted)
    this.#labeled = admitted.filter(({ isLabeled, liveness }) => isLabeled && liveness === 'alive')
  }

  /** A member has the tag of its pool also while it has no server. */
  #rememberUsedPools(servers: readonly WantedServer[]): void {
    const { providers, serf } = this.#deps
    const unused = Object.keys(this.#own.pools).filter(
      pool => !providers.routes.usedPools.includes(pool),
    )
    if (unused.length === 0) return
    const used = new Set([
      ...servers.filter(({ liveness }) => liveness === 'alive').map(({ pool }) => pool),
      ...serf.members().flatMap(({ tags }) => unreadyPoolsIn(tags)),
    ])
    providers.routes.rememberPools(unused.filter(pool => used.has(pool)))
  }

  /** Says what is wrong with providers, and which routes and servers are refused, unless `containerSites` has them. */
  warnings(): Warning[] {
    const { providers } = this.#deps
    const told = providers.containers()
    const addresses = new Set(
      told.flatMap(({ containers }) =>
        containers.flatMap(({ sites }) => sites.map(({ address }) => address)),
      ),
    )
    const refusals = [
      ...this.#admission.refusals.filter(
        refusal => !told.some(({ member }) => member === refusal.member),
      ),
      ...this.#refusedServers.filter(
        refusal => !('address' in refusal && addresses.has(refusal.address)),
      ),
    ]
    const weighted = [...groupBy(this.#labeled, ({ pool }) => pool)]
      .filter(([pool]) => this.#own.pools[pool]?.balance === 'leastconn')
      .filter(([, servers]) => new Set(servers.map(({ weight }) => weight).filter(Boolean)).size > 1)
      .map(([pool]) => ({ code: 'weights-need-load', pool }) as const)
    return [...providers.warnings(), ...refusals, ...weighted, ...this.#downInTemplate()].slice(
      0,
      REFUSALS_MAX,
    )
  }

  /** No member reports the servers that only a user's template lists. */
  #downInTemplate(): Warning[] {
    if (['slots', 'named'].includes(this.#own.template)) return []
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

  /** Says for each container with labels, on all hosts, whether it is a server here, or why not. */
  containerSites(): ContainerSite[] {
    const all = this.#deps.providers.containers().filter(({ containers }) => containers.length > 0)
    if (all.length === 0) return []
    const keys = new Set(
      this.balancer
        .status()
        .pools.flatMap(({ name, servers }) =>
          servers.map(server => serverKey(name, formatAddress(server))),
        ),
    )
    const hasServer = (pool: string, address: string) => keys.has(serverKey(pool, address))
    const decided = { admission: this.#admission, refusedServers: this.#refusedServers, hasServer }
    return all.flatMap(ofMember => containerSites(ofMember, decided))
  }

  /** The default pools that answer 404, because they have never been used. */
  unusedPools(): readonly string[] {
    return this.#admission.unusedPools
  }

  #withdrawRefused(servers: readonly WantedServer[]): WantedServer[] {
    const isFrontend = this.balancer.frontendTest()
    this.#refusedServers = []
    return servers.map(server => {
      const { host: member, pool, liveness } = server
      const isLoop = isFrontend(server)
      if (!isLoop && isAdmitted(server, this.#own, this.#admission)) return server
      const who = { member, pool, server: server.name, address: formatAddress(server) }
      // The refusal of a route already names its container.
      if (liveness === 'alive' && (isLoop || !pool.startsWith(LABEL_POOL_PREFIX)))
        this.#refusedServers.push({ code: isLoop ? 'server-is-frontend' : 'pool-closed', ...who })
      return { ...server, liveness: 'withdrawn' }
    })
  }

  /**
   * Returns what a configuration would change, without the secrets in HAProxy's files. Writes a
   * placeholder for each new name of `tls.hosts`, because HAProxy checks that its files exist.
   * @throws the errors of `Balancer.plan`
   */
  async plan(next: SettingsWithTemplate): Promise<Preview> {
    await writePlaceholders(this.#config, next.settings, this.#deps.log)
    const planWith = (refused: ReadonlyMap<string, string>) =>
      this.balancer.plan(this.#configOf(next, this.#admit(next, refused)))
    const known = this.#refusedRoutesFor(next)
    let preview = await planWith(known)
    const refused =
      preview.refusal === undefined ? undefined : await this.#findRefusedRoutes(next, known)
    if (refused !== undefined) preview = await planWith(refused)
    const { before, after } = preview
    return { ...preview, before: hideSecrets(before), after: hideSecrets(after, before) }
  }

  /**
   * Applies a configuration. Reads a template file again unless `next` contains its text. Leaves out the
   * routes of containers that HAProxy refuses.
   * @param access the section `providers`. Default: it stays as it is
   * @returns undefined if nothing had to be done
   * @throws the errors of `Balancer.apply`. Then the previous configuration stays in force
   */
  async apply(
    next: SettingsWithTemplate,
    order: Order,
    access?: ProviderSettings,
  ): Promise<Receipt | undefined> {
    const known = this.#refusedRoutesFor(next)
    try {
      return await this.#applyWithout(known, next, order, access)
    } catch (failure) {
      const isRefused = hasCode(failure, 'BALANCER_CONFIG_REFUSED')
      const refused = isRefused ? await this.#findRefusedRoutes(next, known) : undefined
      if (refused === undefined) throw failure
      return await this.#applyWithout(refused, next, order, access)
    }
  }

  async #applyWithout(
    refused: ReadonlyMap<string, string>,
    next: SettingsWithTemplate,
    order: Order,
    access: ProviderSettings | undefined,
  ) {
    const { balancer, providers, log } = this.#deps
    const admission = this.#admit(next, refused)
    this.#nextTitles = new Map([...this.#admission.titles, ...admission.titles])
    const receipt = await balancer.apply(this.#configOf(next, admission), order).finally(() => {
      this.#nextTitles = undefined
    })
    const logged = this.#admission.refusals.map(toSentence)
    for (const sentence of admission.refusals.slice(0, REFUSALS_MAX).map(toSentence))
      if (!logged.includes(sentence)) log.warn({}, sentence)
    this.#own = next.settings
    this.#admission = admission
    this.#refusedRoutes = refused
    this.#settingsChanges.notify()
    providers.routes.remember(admission.hosts)
    const configured = providers.configure(admission.settings, access)
    this.updateServers() // at once, so that no member enters a new pool that is closed to the ring
    await configured
    this.updateServers()
    return receipt
  }

  /** With other settings, HAProxy may take a route that it has refused. */
  #refusedRoutesFor({ settings }: SettingsWithTemplate): ReadonlyMap<string, string> {
    if (JSON.stringify(settings) !== JSON.stringify(this.#own)) return new Map()
    const keys = new Set(this.#deps.providers.routes.claims.map(claimKey))
    return new Map([...this.#refusedRoutes].filter(([key]) => keys.has(key)))
  }

  /** @returns `known` and the newly found ones. Undefined if no route is the cause of HAProxy's refusal */
  async #findRefusedRoutes(next: SettingsWithTemplate, known: ReadonlyMap<string, string>) {
    const found = await findRefusedRoutes(this.#admit(next, known).admitted, async claims => {
      const config = this.#configOf(next, this.#admit(next, known, claims))
      return (await this.balancer.plan(config)).refusal
    })
    return found.size === 0 ? undefined : new Map([...known, ...found])
  }

  #admit(
    { settings }: SettingsWithTemplate,
    refusedByHaproxy: ReadonlyMap<string, string>,
    claims: readonly RouteClaim[] = this.#deps.providers.routes.claims,
  ) {
    return admit(settings, {
      ...guestsOf(this.#config, this.#deps.providers.routes),
      claims,
      refusedByHaproxy,
    })
  }

  /** The settings in force: those in the files, or those of a rollback. With the routes of containers. */
  settings(): BalancerSettings {
    return this.#admission.settings
  }

  /** The names for people of the pools that labels have made. */
  titles(): ReadonlyMap<string, string> {
    return this.#nextTitles ?? this.#admission.titles
  }

  /** Reports that `settings` may have changed. @returns a function that ends the reports */
  onSettings(listener: () => void): () => void {
    return this.#settingsChanges.add(listener)
  }

  /** The number of members that the pool needs, beside the static servers in traffic. */
  minServers(pool: string): number {
    const min = this.settings().pools[pool]?.min_servers ?? 1 // the default of the schema
    const { pools } = this.balancer.status()
    const staticServers = pools.find(({ name }) => name === pool)?.staticServers ?? []
    return Math.max(0, min - staticServers.filter(({ state }) => state === 'ready').length)
  }

  providers(): ReportProvider[] {
    const isUsed = ({ name, servers }: ReportProvider) =>
      name !== 'docker' || servers > 0 || this.#config.docker.discover
    return this.#deps.providers.reports().filter(isUsed)
  }

  endPause(pool: string, endpoint: string): void {
    this.balancer.endPause(pool, endpoint)
  }

  readmit(pool: string, endpoint: string): void {
    this.balancer.readmit(pool, endpoint)
  }

  async countFailed(pool: string): Promise<number> {
    const sinceLastReading = await this.metrics.countNewFailures(pool)
    return sinceLastReading + (this.metrics.ofPool(pool)?.totals.failed ?? 0)
  }

  isSticky(pool: string): boolean {
    return this.settings().pools[pool]?.sticky != null
  }

  /**
   * Asks HAProxy for the open requests of all servers. Returns undefined if HAProxy does not
   * answer, otherwise a function that gives the number for one server.
   */
  async openRequests(): Promise<((pool: string, address: string) => number) | undefined> {
    const { pools } = this.balancer.status()
    const addresses = pools.flatMap(({ servers }) => servers.map(formatAddress))
    const requests = await this.countRequests(addresses).catch((failure: unknown) => {
      if (failure instanceof MusterError) return undefined
      throw failure
    })
    if (requests === undefined) return undefined
    return (pool, address) => {
      // A template can name this pool's backends freely. So count the requests in all backends
      // except those of other pools.
      const otherPools = pools.map(({ name }) => name).filter(name => name !== pool)
      const counts = [...(requests.get(address)?.servers ?? [])]
      const own = counts.filter(([server]) => !otherPools.includes(poolOf(server)))
      return own.reduce((sum, [, count]) => sum + count, 0)
    }
  }

  /** Returns the status with operators' drains. `refused` also counts members' invalid tags. */
  status(): BalancerStatus {
    const status = this.balancer.status()
    const hasDrains = this.drains.active().length > 0
    const pools = status.pools.map(pool => ({
      ...pool,
      servers: hasDrains
        ? pool.servers.map(server => this.#withDrainReason(pool.name, server))
        : pool.servers,
    }))
    return { ...status, pools, refused: status.refused + this.#invalidTagCount }
  }

  #configOf(next: SettingsWithTemplate, { settings }: Admission<BalancerSettings>): BalancerConfig {
    return balancerConfigOf(this.#config, { ...next, settings }, this.#deps.serf.local().ip)
  }

  #withDrainReason(pool: string, server: ServerStatus): ServerStatus {
    const reason = this.drains.reasonFor({ pool, ...server })
    if (reason === undefined) return server
    // A server in maintenance gets no traffic even when the drain ends. So give both reasons.
    return { ...server, reason: server.state === 'maint' ? { ...server.reason, also: reason } : reason }
  }
}

/**
 * Starts the balancer with the `initial` settings. Loads the module `haproxy` only now, because
 * nodes without a balancer do not need it. @throws the errors of `startBalancer`
 */
export async function startBalancing(
  config: AgentConfig,
  initial: SettingsWithTemplate,
  deps: StartDeps,
  scope: Scope,
  signal?: AbortSignal,
): Promise<Balancing> {
  const haproxy = await import('../../haproxy/index.ts')
  const { clock, serf, supervisor, journalWriter, providers } = deps
  const admission = admit(initial.settings, guestsOf(config, providers.routes))
  const { settings } = admission
  await providers.configure(settings)
  const ip = serf.local().ip
  const log = logWithSentences(componentLog(deps.log, 'balancer'))
  let balancer: Balancer | undefined // undefined when HAProxy prints its first lines
  const print = (line: string) => {
    if (!haproxy.isLuaNoise(line))
      deps.log.info({ service: 'haproxy' }, balancer?.addMemberNames(line) ?? line)
  }
  scope.defer(supervisor.onOutput('balancer', print))
  const haproxyProcess = haproxyProcessOf(supervisor)
  const isLogNew = !supervisor.loggedServices().includes(ACCESS_LOG)
  const balancerConfig = balancerConfigOf(config, { ...initial, settings }, ip)
  const balancerDeps = { clock, log, haproxyProcess }
  balancer = scope.use(await haproxy.startBalancer(balancerConfig, balancerDeps, signal))
  journalWriter.recordMissedChanges(balancer.status())
  scope.defer(balancer.onReceipt(receipt => journalWriter.recordReceipt(receipt)))
  scope.defer(balancer.onCheck(change => journalWriter.recordCheck(change)))
  scope.defer(balancer.onGuard(change => journalWriter.recordGuard(change)))
  const paths = haproxy.socketPaths(balancerConfig)
  const endpointsOf = (server: string) => balancer?.endpointsOf(server)
  const longSessions = () => haproxy.longSessions(paths, clock)
  const balancing = new Balancing(config, initial.settings, admission, {
    clock,
    log,
    serf,
    peers: deps.peers,
    providers,
    balancer,
    journal: journalWriter.journal,
    file: new DrainsFile(join(config.state_dir, 'drains.json')),
    countRequests: haproxy.requestCounter(paths, clock, endpointsOf),
    serverStatistics: () => haproxy.serverStatistics(paths, clock, endpointsOf),
    longSessions,
    metrics: new Metrics({
      clock,
      log,
      balancer,
      accessLog: new AccessLogReader(supervisor, balancer),
      notableVisitors: () => haproxy.notableVisitors(paths, clock),
      serverCounters: () => haproxy.serverCounters(paths, clock, endpointsOf),
      longSessions,
    }),
  })
  scope.defer(
    balancing.metrics.onSample(({ serverSpanMs: spanMs, servers, pools }) => {
      if (spanMs > 0) balancing.balancer.addSample({ spanMs, servers, pools })
    }),
  )
  await balancing.drains.load() // before the first `updateServers`, so drained servers stay drained
  scope.defer(balancing.drains.start())
  scope.defer(providers.onChange(causes => balancing.updateServers(causes)))
  scope.defer(
    balancer.onCheck(({ pool, server, address, after }) => {
      if (after === 'down') providers.doubt(toNamedServer(pool, server, address))
    }),
  )
  const copyDeps = {
    clock,
    log,
    supervisor,
    balancer,
    isLogNew,
    target: () => balancing.settings().access_log,
    syslogFacility: config.log.syslog_facility,
    positionPath: join(config.state_dir, 'access-log.copied'),
  }
  scope.run(stop => copyAccessLog(copyDeps, stop))
  balancing.updateServers()
  return balancing
}

function guestsOf({ node, dashboard }: AgentConfig, { claims, formerHosts, usedPools }: RouteSource) {
  const refusedByHaproxy = new Map<string, string>()
  return {
    self: node.name,
    dashboardHost: dashboard.host,
    claims,
    formerHosts,
    usedPools,
    refusedByHaproxy,
  }
}

/** Room for about half a million requests. */
const ACCESS_LOG_BYTES_MAX = 64 * 2 ** 20

/** Times in ms. 0: no limit for restarts, because no request is answered without HAProxy. */
const RESTART = { min: 20, max: 2_000, stable: 5_000, quarantine_after: 0 }

/** Lets the supervisor run HAProxy like any other service. */
export function haproxyProcessOf(supervisor: Supervisor): HaproxyProcess {
  return {
    start({ name, command, stopSignal, stopTimeoutMs }, pidToAdopt) {
      const haproxy = makeServiceSpec(name, command, {
        stdoutLog: { name: ACCESS_LOG, maxBytes: ACCESS_LOG_BYTES_MAX },
        // HAProxy is no server in a pool, so nothing drains it.
        stop: { signal: stopSignal, timeout: stopTimeoutMs, drain: 0, silent: 'proceed' },
        restart: RESTART,
        keepWhenChanged: true, // a replacement would interrupt the traffic
        ...(pidToAdopt === undefined ? {} : { runningPid: pidToAdopt }),
      })
      return supervisor.setServices('balancer', [haproxy])
    },
    status() {
      const haproxy = supervisor.services().find(({ owner }) => owner === 'balancer')
      const { state = 'stopped', pid, reason } = haproxy ?? {}
      return { state, pid, reason: reason && toSentence(reason) }
    },
    stop: () => supervisor.stopServices({ owner: 'balancer' }),
    onChange: listener =>
      supervisor.onChange(({ owner }) => {
        if (owner === 'balancer') listener()
      }),
  }
}

/** @param ip the address of this node */
export function balancerConfigOf(
  {
    run_dir,
    state_dir,
    node,
    dashboard,
  }: Pick<AgentConfig, 'run_dir' | 'state_dir' | 'node' | 'dashboard'>,
  { settings, template: templateText }: SettingsWithTemplate,
  ip: string,
): BalancerConfig {
  const { template: nameOrPath, config: configPath } = settings
  const isBuiltIn = nameOrPath === 'slots' || nameOrPath === 'named'
  const files = new CertificateFiles(state_dir)
  const certificates = new Map(acmeHosts(settings).map(host => [host, files.pemPath(host)]))
  return {
    ...settings,
    acme: { certificates, accountMap: files.accountMap },
    template: isBuiltIn ? nameOrPath : { path: nameOrPath, source: templateText },
    dashboardHost: dashboard.host,
    configPath,
    runDir: run_dir,
    node: { name: node.name, ip },
  }
}

async function writePlaceholders(
  { state_dir }: AgentConfig,
  settings: BalancerSettings,
  log: Deps['log'],
): Promise<void> {
  const [files, hosts] = [new CertificateFiles(state_dir), acmeHosts(settings)]
  await files.putDamagedAside(hosts, log)
  await files.writePlaceholders(hosts)
}

/**
 * Checks the balancer's template, its addresses and HAProxy before any service is started. Writes
 * the first files that HAProxy needs for this.
 * @throws the errors of `assertStartable`. The message of a `BindError` begins with the setting
 * that contains the address
 */
export async function checkBalancing(config: AgentConfig, deps: Omit<Deps, 'random'>): Promise<void> {
  const { balancer: settings, cluster } = config
  if (settings === undefined) return
  const { assertStartable, BindError } = await import('../../haproxy/index.ts')
  await writePlaceholders(config, settings, deps.log)
  try {
    await assertStartable(balancerConfigOf(config, { settings }, cluster.bind.ip), deps)
  } catch (cause) {
    if (!(cause instanceof BindError)) throw cause
    const setting = settingWithAddress(cause.address, settings)
    throw new BindError(`${setting}: ${cause.message}`, cause.address, { cause })
  }
}

function settingWithAddress(address: string, { frontends, stats, template }: BalancerSettings): string {
  // Parameters can follow the address after a space.
  const contains = (binds: readonly string[] = []) => binds.some(bind => bind.split(' ')[0] === address)
  for (const [name, { bind, tls }] of Object.entries(frontends)) {
    if (contains(bind)) return `balancer.frontends.${name}.bind`
    if (contains(tls?.bind)) return `balancer.frontends.${name}.tls.bind`
  }
  if (stats !== false && formatAddress(stats) === address) return 'balancer.stats'
  return `balancer.template (${template})` // the template can have addresses of its own
}
