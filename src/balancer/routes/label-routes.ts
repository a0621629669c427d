import { type Address, formatAddress, groupBy, type Log } from '../../base/tools/index.ts'
import type { BalancerSettings, BalancerStatus } from '../haproxy/index.ts'
import { serverKey, type WantedServer } from '../pool/index.ts'
import { type Admission, admit, claimKey, isAdmitted } from './admission.ts'
import { type LabeledServerStatus, labeledServers, type MemberContainers } from './labeled-servers.ts'
import { findRefusedRoutes } from './refused-routes.ts'
import { LABEL_POOL_PREFIX, type RouteClaim } from './route-group.ts'
import { type AdmissionRefusal, type RouteAlert, routeSentence } from './sentences.ts'

/** The routes that containers ask for. Whoever changes `claims` must apply the balancer's settings again. */
export interface RouteSource {
  /** The first claim comes first. */
  readonly claims: readonly RouteClaim[]
  /** Host names that claims have had. Their requests must reach no other pool. */
  readonly formerHosts: readonly string[]
  /** The pools of `muster.yaml` that have ever had a server or a member. */
  readonly usedPools: readonly string[]
  /** @param hosts the names that the balancer has given to claims */
  remember(hosts: readonly string[]): void
  /** @param pools those of `muster.yaml` that have a server or a member now */
  rememberPools(pools: readonly string[]): void
}

interface LabelRoutesDeps {
  readonly log: Log
  /** The name of the balancer's own member. */
  readonly self: string
  readonly dashboardHost: string | undefined
  readonly source: RouteSource
  /** Returns the containers with labels of all members, also those that are no servers. */
  readonly containers: () => readonly MemberContainers[]
}

/** Settings with the label routes that they admit. They are not in force before `LabelRoutes.putInForce`. */
export interface RoutePlan<T extends BalancerSettings> extends Admission<T> {
  /** The settings without label routes. */
  readonly own: T
  /** HAProxy's words about the claims that it refuses together with `own`, by `claimKey`. */
  readonly refusedByHaproxy: ReadonlyMap<string, string>
}

const LOGGED_REFUSALS_MAX = 20

/** The routes and servers that a balancer has taken from the labels of containers, and those that it has refused. No I/O. */
export class LabelRoutes<T extends BalancerSettings = BalancerSettings> {
  readonly #deps: LabelRoutesDeps
  #inForce: RoutePlan<T>
  /** Defined during a change, because HAProxy has the new pools before the reload has ended. */
  #nextTitles: ReadonlyMap<string, string> | undefined
  #refusedServers: AdmissionRefusal[] = []
  /** The admitted servers that labels have announced. */
  #labeled: readonly WantedServer[] = []

  /** @param own the first settings, without label routes */
  constructor(own: T, deps: LabelRoutesDeps) {
    this.#deps = deps
    this.#inForce = this.#admit(own, new Map())
  }

  get inForce(): RoutePlan<T> {
    return this.#inForce
  }

  /** Returns the names for people of the pools that labels have made. */
  titles(): ReadonlyMap<string, string> {
    return this.#nextTitles ?? this.#inForce.titles
  }

  /** Adds the current label routes to settings. With new settings, HAProxy may take a route that it has refused. */
  plan(own: T): RoutePlan<T> {
    if (JSON.stringify(own) !== JSON.stringify(this.#inForce.own)) return this.#admit(own, new Map())
    const keys = new Set(this.#deps.source.claims.map(claimKey))
    return this.#admit(
      own,
      new Map([...this.#inForce.refusedByHaproxy].filter(([key]) => keys.has(key))),
    )
  }

  /**
   * Leaves out the routes because of which HAProxy refuses a plan.
   * @param refusalOf lets HAProxy check settings, and returns its words if it refuses them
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
   * Puts a plan in force, and logs its new refusals.
   * @param apply gives the settings to HAProxy
   * @throws the errors of `apply`. Then the previous plan stays in force
   */
  async putInForce<R>(plan: RoutePlan<T>, apply: (settings: T) => Promise<R>): Promise<R> {
    this.#nextTitles = new Map([...this.#inForce.titles, ...plan.titles])
    const result = await apply(plan.settings).finally(() => {
      this.#nextTitles = undefined
    })
    const logged = this.#inForce.refusals.map(routeSentence)
    for (const sentence of plan.refusals.slice(0, LOGGED_REFUSALS_MAX).map(routeSentence))
      if (!logged.includes(sentence)) this.#deps.log.warn({}, sentence)
    this.#inForce = plan
    this.#deps.source.remember(plan.hosts)
    return result
  }

  /**
   * Marks the servers as withdrawn that must not be in their pool, and notes why.
   * @param isFrontend tells whether HAProxy itself listens at an address
   */
  admitServers(
    servers: readonly WantedServer[],
    isFrontend: (address: Address) => boolean,
  ): WantedServer[] {
    this.#refusedServers = []
    const admitted = servers.map((server): WantedServer => {
      const { host: member, pool, liveness } = server
      const isLoop = isFrontend(server)
      if (!isLoop && isAdmitted(server, this.#inForce.own, this.#inForce)) return server
      const who = { member, pool, server: server.name, address: formatAddress(server) }
      // The refusal of a route already names its container.
      if (liveness === 'alive' && (isLoop || !pool.startsWith(LABEL_POOL_PREFIX)))
        this.#refusedServers.push({ code: isLoop ? 'server-is-frontend' : 'pool-closed', ...who })
      return { ...server, liveness: 'withdrawn' }
    })
    this.#labeled = admitted.filter(({ isLabeled, liveness }) => isLabeled && liveness === 'alive')
    return admitted
  }

  /**
   * Notes the pools of `muster.yaml` that have a server or a member for the first time.
   * @param emptyPools returns the pools that members announce without a server
   */
  rememberUsedPools(servers: readonly WantedServer[], emptyPools: () => readonly string[]): void {
    const { source } = this.#deps
    const unused = Object.keys(this.#inForce.own.pools).filter(pool => !source.usedPools.includes(pool))
    if (unused.length === 0) return
    const alive = servers.filter(({ liveness }) => liveness === 'alive')
    const used = new Set([...alive.map(({ pool }) => pool), ...emptyPools()])
    source.rememberPools(unused.filter(pool => used.has(pool)))
  }

  /** Names the refused routes and servers that `labeledServers` does not have, and weights without effect. */
  alerts(): RouteAlert[] {
    const { own, refusals } = this.#inForce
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
    const decided = { admission: this.#inForce, refusedServers: this.#refusedServers, hasServer }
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
