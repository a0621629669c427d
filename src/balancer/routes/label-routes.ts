import { type Address, formatAddress, type Log } from '../../base/tools/index.ts'
import type { BalancerSettings, BalancerStatus } from '../haproxy/index.ts'
import { createAllowedServerTest, serverKey, type WantedServer } from '../pool/index.ts'
import { type Admission, admitClaims, claimKey, isAdmitted } from './admission.ts'
import {
  type LabeledServerStatus,
  listLabeledServerStatuses,
  type MemberContainers,
} from './labeled-servers.ts'
import { findRefusedRoutes } from './refused-routes.ts'
import { LABEL_POOL_PREFIX, type RouteClaim } from './route-group.ts'
import { type AdmissionRefusal, type RouteAlert, routeSentence } from './sentences.ts'

/**
 * Provides the routes that containers ask for. Whenever `claims` changes, the load balancer's settings
 * must be applied again.
 */
export interface RouteSource {
  /** The routes that containers ask for, oldest claim first. */
  readonly claims: readonly RouteClaim[]
  /** Domains that were claimed in the past. Requests for them must not fall through to another pool. */
  readonly formerHosts: readonly string[]
  /**
   * The pools in the agent's configuration that have ever had a server, or that a member has ever
   * announced.
   */
  readonly usedPools: readonly string[]
  /**
   * Adds domains to `formerHosts`.
   * @param hosts the domains of the routes that are currently admitted
   */
  rememberDomains(hosts: readonly string[]): void
  /**
   * Adds pools to `usedPools`.
   * @param pools the pools in the agent's configuration that currently have a server or are announced
   *   by a member
   */
  recordUsedPools(pools: readonly string[]): void
}

interface LabelRoutesDeps {
  readonly log: Log
  /** The name of the member that runs this load balancer. */
  readonly self: string
  readonly dashboardHost: string | undefined
  readonly source: RouteSource
  /** Returns the containers with labels on all members, including containers that get no requests. */
  readonly containers: () => readonly MemberContainers[]
}

/**
 * The load balancer's settings, extended with the admitted routes from labels. `LabelRoutes.activate`
 * applies a plan.
 */
export interface RoutePlan<T extends BalancerSettings> extends Admission<T> {
  /** The settings as they were configured, without any routes from labels. */
  readonly own: T
  /**
   * HAProxy's error message for each claim that HAProxy refuses in combination with the settings in
   * `own`, by `claimKey`.
   */
  readonly refusedByHaproxy: ReadonlyMap<string, string>
}

const LOGGED_REFUSALS_MAX = 20

/**
 * Tracks which routes and servers from container labels a load balancer has accepted or refused. This
 * class does no I/O.
 */
export class LabelRoutes<T extends BalancerSettings = BalancerSettings> {
  readonly #deps: LabelRoutesDeps
  #active: RoutePlan<T>
  /**
   * The display names of both the old and the new pools, set only while a plan is being applied. They
   * are needed because HAProxy already has the new pools before its reload finishes.
   */
  #nextTitles: ReadonlyMap<string, string> | undefined
  #refusedServers: AdmissionRefusal[] = []
  /** The admitted servers that come from container labels. */
  #labeled: readonly WantedServer[] = []

  /** @param own the initial settings, without any routes from labels */
  constructor(own: T, deps: LabelRoutesDeps) {
    this.#deps = deps
    this.#active = this.#admit(own, new Map())
  }

  get active(): RoutePlan<T> {
    return this.#active
  }

  /** Returns the display name, such as `example.org/api`, of each pool that was created from labels. */
  poolTitles(): ReadonlyMap<string, string> {
    return this.#nextTitles ?? this.#active.titles
  }

  /**
   * Returns a plan that adds the current routes from labels to the settings in `own`. Routes that
   * HAProxy refused earlier are left out, unless the settings have changed, because HAProxy may accept
   * them with the new settings.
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
   * @param validateWithHaproxy has HAProxy validate the settings, and returns HAProxy's error message if it
   *   refuses them
   * @returns undefined if the refusal isn't caused by a route
   */
  async planWithoutRefused(
    { own, refusedByHaproxy: known }: RoutePlan<T>,
    validateWithHaproxy: (settings: T) => Promise<string | undefined>,
  ): Promise<RoutePlan<T> | undefined> {
    const found = await findRefusedRoutes(this.#admit(own, known).admitted, claims =>
      validateWithHaproxy(this.#admit(own, known, claims).settings),
    )
    return found.size === 0 ? undefined : this.#admit(own, new Map([...known, ...found]))
  }

  /**
   * Activates a plan, and logs any refusals that are new.
   * @param apply passes the settings to HAProxy
   * @throws whatever `apply` throws, in which case the previous plan stays active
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
    this.#deps.source.rememberDomains(plan.hosts)
    return result
  }

  /**
   * Returns the given servers, with each server that isn't allowed in its pool marked as withdrawn. The
   * reasons are recorded for `alerts`.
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
      // If the server's pool comes from labels, the server was refused because its route was refused.
      // That refusal already names the container, so don't report the server as well.
      if (liveness === 'alive' && (isLoop || !pool.startsWith(LABEL_POOL_PREFIX)))
        this.#refusedServers.push({ code: isLoop ? 'server-is-frontend' : 'pool-closed', ...who })
      return { ...server, liveness: 'withdrawn' }
    })
    // Servers that `allow_servers` excludes are kept out of their pool by `ServerTable`. Here we only
    // record an alert for them.
    const isAllowed = createAllowedServerTest(this.#active.own.pools)
    for (const server of admitted.filter(server => server.liveness === 'alive' && !isAllowed(server))) {
      const { host: member, name, pool, ip } = server
      const address = formatAddress(server)
      this.#refusedServers.push({ code: 'server-not-allowed', member, server: name, pool, ip, address })
    }
    this.#labeled = admitted.filter(({ isLabeled, liveness }) => isLabeled && liveness === 'alive')
    return admitted
  }

  /**
   * Remembers which pools in the agent's configuration have ever been used. A pool counts as used once
   * it has a server, or once a member announces it.
   * @param emptyPools returns the pools that members announce without a server
   */
  rememberUsedPools(servers: readonly WantedServer[], emptyPools: () => readonly string[]): void {
    const { source } = this.#deps
    const unused = Object.keys(this.#active.own.pools).filter(pool => !source.usedPools.includes(pool))
    if (unused.length === 0) return
    const alive = servers.filter(({ liveness }) => liveness === 'alive')
    const used = new Set([...alive.map(({ pool }) => pool), ...emptyPools()])
    source.recordUsedPools(unused.filter(pool => used.has(pool)))
  }

  /**
   * Returns alerts for weights that have no effect, and for refused routes and servers. Refusals that
   * `listServerStatuses` already shows are left out.
   */
  alerts(): RouteAlert[] {
    const { own, refusals } = this.#active
    const reported = this.#deps.containers()
    const addresses = new Set(
      reported.flatMap(({ containers }) =>
        containers.flatMap(({ ports }) => ports.map(({ address }) => address)),
      ),
    )
    const weighted = [...Map.groupBy(this.#labeled, ({ pool }) => pool)]
      .filter(([pool]) => own.pools[pool]?.balance === 'leastconn')
      .filter(([, servers]) => new Set(servers.map(({ weight }) => weight).filter(Boolean)).size > 1)
      .map(([pool]) => ({ code: 'weights-need-load', pool }) as const)
    return [
      ...refusals.filter(refusal => !reported.some(({ member }) => member === refusal.member)),
      ...this.#refusedServers.filter(
        refusal => !('address' in refusal && addresses.has(refusal.address)),
      ),
      ...weighted,
    ]
  }

  /**
   * Returns the status of every labeled container on every host: whether it is a server of this load
   * balancer, and if not, why.
   */
  listServerStatuses(balancer: { status(): Pick<BalancerStatus, 'pools'> }): LabeledServerStatus[] {
    const all = this.#deps.containers().filter(({ containers }) => containers.length > 0)
    if (all.length === 0) return []
    const { pools } = balancer.status()
    const keys = new Set(
      pools.flatMap(({ name, servers }) =>
        servers.map(server => serverKey(name, formatAddress(server))),
      ),
    )
    const hasServer = (pool: string, address: string) => keys.has(serverKey(pool, address))
    const decisions = { admission: this.#active, refusedServers: this.#refusedServers, hasServer }
    return all.flatMap(ofMember => listLabeledServerStatuses(ofMember, decisions))
  }

  #admit(
    own: T,
    refusedByHaproxy: ReadonlyMap<string, string>,
    claims = this.#deps.source.claims,
  ): RoutePlan<T> {
    const { self, dashboardHost, source } = this.#deps
    const { formerHosts, usedPools } = source
    const facts = { self, dashboardHost, claims, formerHosts, usedPools, refusedByHaproxy }
    return { ...admitClaims(own, facts), own, refusedByHaproxy }
  }
}
