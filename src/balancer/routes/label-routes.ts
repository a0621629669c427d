import { type Address, formatAddress, groupBy, type Log } from '../../base/tools/index.ts'
import type { BalancerSettings, BalancerStatus } from '../haproxy/index.ts'
import { allowedIn, serverKey, type WantedServer } from '../pool/index.ts'
import { type Admission, admit, claimKey, isAdmitted } from './admission.ts'
import { type LabeledServerStatus, labeledServers, type MemberContainers } from './labeled-servers.ts'
import { findRefusedRoutes } from './refused-routes.ts'
import { LABEL_POOL_PREFIX, type RouteClaim } from './route-group.ts'
import { type AdmissionRefusal, type RouteAlert, routeSentence } from './sentences.ts'

/**
 * Provides the routes that containers ask for. After a change of `claims`, the balancer's settings must
 * be applied again.
 */
export interface RouteSource {
  /** The routes that containers ask for, oldest claim first. */
  readonly claims: readonly RouteClaim[]
  /** Host names that were claimed before. Their requests must not fall through to another pool. */
  readonly formerHosts: readonly string[]
  /** The pools of `muster.yaml` that have ever had a server, or that a member has ever announced. */
  readonly usedPools: readonly string[]
  /** Adds to `formerHosts`. @param hosts the host names of the routes that are admitted now */
  remember(hosts: readonly string[]): void
  /** Adds to `usedPools`. @param pools the pools of `muster.yaml` that have a server or a member now */
  rememberPools(pools: readonly string[]): void
}

interface LabelRoutesDeps {
  readonly log: Log
  /** The name of the member that runs this balancer. */
  readonly self: string
  readonly dashboardHost: string | undefined
  readonly source: RouteSource
  /** Returns the containers with labels on all members, including containers that get no requests. */
  readonly containers: () => readonly MemberContainers[]
}

/** The balancer's settings with the admitted label routes. `LabelRoutes.activate` applies a plan. */
export interface RoutePlan<T extends BalancerSettings> extends Admission<T> {
  /** The settings without label routes. */
  readonly own: T
  /** HAProxy's error message for each claim that it refuses with the settings `own`, by `claimKey`. */
  readonly refusedByHaproxy: ReadonlyMap<string, string>
}

const LOGGED_REFUSALS_MAX = 20

/** Tracks which routes and servers from container labels a balancer has accepted or refused. No I/O. */
export class LabelRoutes<T extends BalancerSettings = BalancerSettings> {
  readonly #deps: LabelRoutesDeps
  #active: RoutePlan<T>
  /**
   * The display names of the old and the new pools, set only while a plan is being applied. HAProxy
   * already has the new pools before its reload has ended.
   */
  #nextTitles: ReadonlyMap<string, string> | undefined
  #refusedServers: AdmissionRefusal[] = []
  /** The admitted servers that labels have announced. */
  #labeled: readonly WantedServer[] = []

  /** @param own the first settings, without label routes */
  constructor(own: T, deps: LabelRoutesDeps) {
    this.#deps = deps
    this.#active = this.#admit(own, new Map())
  }

  get active(): RoutePlan<T> {
    return this.#active
  }

  /** Maps each pool that labels have created to its display name, such as `example.org/api`. */
  titles(): ReadonlyMap<string, string> {
    return this.#nextTitles ?? this.#active.titles
  }

  /**
   * Adds the current label routes to the settings in `own`. Leaves out the routes that HAProxy has
   * refused before. If the settings have changed, these routes are tried again, because HAProxy may now
   * accept them.
   */
  plan(own: T): RoutePlan<T> {
    if (JSON.stringify(own) !== JSON.stringify(this.#active.own)) return this.#admit(own, new Map())
    const keys = new Set(this.#deps.source.claims.map(claimKey))
    return this.#admit(
      own,
      new Map([...this.#active.refusedByHaproxy].filter(([key]) => keys.has(key))),
    )
  }

  /**
   * Finds the routes that make HAProxy refuse a plan, and returns a plan without them.
   * @param refusalOf lets HAProxy check settings, and returns its error message if it refuses them
   * @returns undefined if no route is the cause
   */
  async planWithoutRefused(
    { own, refusedByHaproxy: known }: RoutePlan<T>,
    refusalOf: (settings: T) => Promise<string | undefined>,
  ): Promise<RoutePlan<T> | undefined> {
    const found = await findRefusedRoutes(this.#admit(own, known).admitted, claims =>
      refusalOf(this.#admit(own, known, claims).settings),
    )
    return found.size === 0 ? undefined : this.#admit(own, new Map([...known, ...found]))
  }

  /**
   * Activates a plan, and logs its new refusals.
   * @param apply gives the settings to HAProxy
   * @throws the errors of `apply`. Then the previous plan stays active
   */
  async activate<R>(plan: RoutePlan<T>, apply: (settings: T) => Promise<R>): Promise<R> {
    this.#nextTitles = new Map([...this.#active.titles, ...plan.titles])
    const result = await apply(plan.settings).finally(() => {
      this.#nextTitles = undefined
    })
    const logged = this.#active.refusals.map(routeSentence)
    for (const sentence of plan.refusals.slice(0, LOGGED_REFUSALS_MAX).map(routeSentence))
      if (!logged.includes(sentence)) this.#deps.log.warn({}, sentence)
    this.#active = plan
    this.#deps.source.remember(plan.hosts)
    return result
  }

  /**
   * Returns the servers, and marks each server that is not allowed in its pool as withdrawn. Records the
   * reasons for `alerts`.
   * @param isFrontend returns true if HAProxy itself listens at an address
   */
  admitServers(
    servers: readonly WantedServer[],
    isFrontend: (address: Address) => boolean,
  ): WantedServer[] {
    this.#refusedServers = []
    const admitted = servers.map((server): WantedServer => {
      const { host: member, pool, liveness } = server
      const isLoop = isFrontend(server)
      if (!isLoop && isAdmitted(server, this.#active.own, this.#active)) return server
      const who = { member, pool, server: server.name, address: formatAddress(server) }
      // The refusal of a route already names its container.
      if (liveness === 'alive' && (isLoop || !pool.startsWith(LABEL_POOL_PREFIX)))
        this.#refusedServers.push({ code: isLoop ? 'server-is-frontend' : 'pool-closed', ...who })
      return { ...server, liveness: 'withdrawn' }
    })
    // `ServerTable` keeps these servers out. Here they only get their alert.
    const isAllowed = allowedIn(this.#active.own.pools)
    for (const server of admitted.filter(server => server.liveness === 'alive' && !isAllowed(server))) {
      const { host: member, name, pool, ip } = server
      const address = formatAddress(server)
      this.#refusedServers.push({ code: 'server-not-allowed', member, server: name, pool, ip, address })
    }
    this.#labeled = admitted.filter(({ isLabeled, liveness }) => isLabeled && liveness === 'alive')
    return admitted
  }

  /**
   * Notes the pools of `muster.yaml` that have a server or a member for the first time.
   * @param emptyPools returns the pools that members announce without a server
   */
  rememberUsedPools(servers: readonly WantedServer[], emptyPools: () => readonly string[]): void {
    const { source } = this.#deps
    const unused = Object.keys(this.#active.own.pools).filter(pool => !source.usedPools.includes(pool))
    if (unused.length === 0) return
    const alive = servers.filter(({ liveness }) => liveness === 'alive')
    const used = new Set([...alive.map(({ pool }) => pool), ...emptyPools()])
    source.rememberPools(unused.filter(pool => used.has(pool)))
  }

  /**
   * Returns alerts for weights that have no effect, and for refused routes and servers. Refusals that
   * `labeledServers` already shows are left out.
   */
  alerts(): RouteAlert[] {
    const { own, refusals } = this.#active
    const told = this.#deps.containers()
    const addresses = new Set(
      told.flatMap(({ containers }) =>
        containers.flatMap(({ ports }) => ports.map(({ address }) => address)),
      ),
    )
    const weighted = [...groupBy(this.#labeled, ({ pool }) => pool)]
      .filter(([pool]) => own.pools[pool]?.balance === 'leastconn')
      .filter(([, servers]) => new Set(servers.map(({ weight }) => weight).filter(Boolean)).size > 1)
      .map(([pool]) => ({ code: 'weights-need-load', pool }) as const)
    return [
      ...refusals.filter(refusal => !told.some(({ member }) => member === refusal.member)),
      ...this.#refusedServers.filter(
        refusal => !('address' in refusal && addresses.has(refusal.address)),
      ),
      ...weighted,
    ]
  }

  /** Says for each container with labels, on all hosts, whether it is a server of this balancer, or why not. */
  labeledServers(balancer: { status(): Pick<BalancerStatus, 'pools'> }): LabeledServerStatus[] {
    const all = this.#deps.containers().filter(({ containers }) => containers.length > 0)
    if (all.length === 0) return []
    const { pools } = balancer.status()
    const keys = new Set(
      pools.flatMap(({ name, servers }) =>
        servers.map(server => serverKey(name, formatAddress(server))),
      ),
    )
    const hasServer = (pool: string, address: string) => keys.has(serverKey(pool, address))
    const decided = { admission: this.#active, refusedServers: this.#refusedServers, hasServer }
    return all.flatMap(ofMember => labeledServers(ofMember, decided))
  }

  #admit(
    own: T,
    refusedByHaproxy: ReadonlyMap<string, string>,
    claims = this.#deps.source.claims,
  ): RoutePlan<T> {
    const { self, dashboardHost, source } = this.#deps
    const { formerHosts, usedPools } = source
    const facts = { self, dashboardHost, claims, formerHosts, usedPools, refusedByHaproxy }
    return { ...admit(own, facts), own, refusedByHaproxy }
  }
}
