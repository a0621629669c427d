import { type Clock, Listeners, type Log, messageOf, type Scope } from '../../base/tools/index.ts'
import {
  toBalancerAnnouncement,
  listHostsWithService,
  listOtherBalancers,
} from '../../cluster/tags/index.ts'
import type { PeerRequests } from '../../cluster/peers/index.ts'
import type { NodeTags } from '../../host/announce/index.ts'
import { AwaitedPools } from '../../balancer/drain/index.ts'
import type { Balancer, BalancerStatus, ServerStatus } from '../../balancer/haproxy/index.ts'
import {
  addRequestTotals,
  type CountsExchange,
  emptyRequestTotals,
  type Metrics,
  NO_REQUESTS,
  type Sample,
  type ServerSample,
  sumAcrossBalancers,
} from '../../balancer/metrics/index.ts'
import type { Serf, SerfMember } from '../../gossip/serf/index.ts'
import type { Demand } from './responses.ts'
import type { Overrides } from './overrides.ts'
import { computePoolCounts, type PoolCounts } from './own-counts.ts'
import { hasTraffic, PoolScaler } from './pool-scaler.ts'
import { withDeployReason } from './rule.ts'
import { type ScaledPool, listScaledPools, type ScaledSettings } from './scaled-pools.ts'
import type { ScalingAlert } from './sentences.ts'

interface ScalingDeps {
  readonly metrics: Pick<Metrics, 'onSample'>
  readonly counts: Pick<CountsExchange, 'loads' | 'refreshFromOtherBalancers' | 'latestFromOthers'>
  readonly clock: Clock
  readonly log: Log
  readonly serf: Pick<Serf, 'members' | 'local' | 'onChange'>
  readonly peers: Pick<PeerRequests, 'askEach'>
  readonly tags: Pick<NodeTags, 'setEntries'>
  readonly overrides: Pick<Overrides, 'get'>
  readonly balancer: Pick<Balancer, 'onRequestQueued' | 'setStartingPools' | 'status'>
  /** Returns the current settings of the load balancer's pools. */
  readonly pools: () => Readonly<Record<string, ScaledSettings>>
  readonly onSettings: (listener: () => void) => () => void
  readonly isDeploying: (service: string) => boolean
}

/**
 * The options for usage requests to other agents. A response that arrives after the timeout would be
 * useless, because the next request is already on its way.
 */
const USAGE_REQUEST_OPTIONS = { timeoutMs: 2_000, purpose: 'scale' } as const

/**
 * Runs the scaling rule on a load balancer, and announces the desired replica counts in the load
 * balancer's record. It also tells the load balancer which pools are waiting for a replica to start.
 * The counts don't change while HAProxy isn't responding.
 */
export class Scaling {
  readonly #deps: ScalingDeps
  readonly #changes: Listeners
  readonly #scalers = new Map<string, PoolScaler>()
  readonly #awaited = new AwaitedPools()
  /** The most recent per-server counters. They are kept here because not every sample includes them. */
  #servers: readonly ServerSample[] = []
  #announcedJson = '[]'

  private constructor(deps: ScalingDeps) {
    this.#deps = deps
    this.#changes = new Listeners('scaling', deps.log)
  }

  static start(deps: ScalingDeps, scope: Scope): Scaling {
    const scaling = new Scaling(deps)
    const logFailure = (failure: unknown) =>
      deps.log.error({ reason: messageOf(failure) }, 'autoscaling failed')
    scope.defer(() => scaling.#scalers.clear())
    scope.defer(deps.metrics.onSample(sample => void scaling.#processSample(sample).catch(logFailure)))
    scope.defer(deps.serf.onChange(() => scaling.#updateScalers()))
    scope.defer(deps.onSettings(() => scaling.#updateScalers()))
    scope.defer(
      deps.balancer.onRequestQueued(pool => {
        if (scaling.#scalers.get(pool)?.scaleUpFromZero() === true) scaling.#announceDesiredReplicas()
      }),
    )
    scaling.#updateScalers()
    return scaling
  }

  /**
   * Returns the replica demand of each pool that has its own `scale`, or that has a service with `min`
   * below `max`. The list is empty until HAProxy has responded for the first time.
   */
  demands(): readonly Demand[] {
    return [...this.#scalers.values()]
      .flatMap(scaler => scaler.demand() ?? [])
      .map(demand =>
        this.#deps.isDeploying(demand.service ?? demand.pool) ? withDeployReason(demand) : demand,
      )
  }

  /**
   * Calls the listener when the result of `demands` changes, unless only the measured metrics changed.
   * @returns a function that removes the listener
   */
  onChange(listener: () => void): () => void {
    return this.#changes.add(listener)
  }

  /**
   * Keeps at least this many replicas of a pool for the `down_after` period, as if the traffic had just
   * needed them. Use it so that replicas that are already running aren't stopped right away.
   */
  raiseReplicasTo(pool: string, replicas: number): void {
    this.#scalers.get(pool)?.raiseReplicasTo(replicas)
    this.#announceDesiredReplicas()
  }

  alerts(): ScalingAlert[] {
    if (this.#scalers.size === 0) return []
    const { pools } = this.#deps.balancer.status()
    return pools.flatMap(({ name, holdMs }) => this.#scalers.get(name)?.alerts(holdMs) ?? [])
  }

  #updateScalers(): void {
    const members = this.#deps.serf.members()
    const pools = listScaledPools(this.#deps.pools(), members)
    for (const [name, { pool: before }] of this.#scalers)
      if (!pools.some(pool => pool.name === name && pool.service === before.service))
        this.#scalers.delete(name)
    for (const pool of pools) {
      const scaler = this.#scalers.get(pool.name) ?? new PoolScaler(pool)
      this.#scalers.set(pool.name, scaler)
      scaler.pool = pool
      scaler.forgetMembersExcept(new Set(members.map(({ name }) => name)))
      scaler.adoptReplicaCounts(this.#readAnnouncedCounts(pool, members))
    }
    this.#announceDesiredReplicas()
  }

  /**
   * Returns the replica counts that the pool's hosts and the other load balancers announce, keyed by
   * member name. While the count is set with `muster scale`, the hosts' counts are treated as 0,
   * because they say nothing about the traffic.
   */
  #readAnnouncedCounts(pool: ScaledPool, members: readonly SerfMember[]): Map<string, number> {
    const self = this.#deps.serf.local().name
    const isSetManually = this.#isSetManually(pool)
    // A host that has just booted still has an old replica count, so only use its count if no other
    // host has a current one.
    const settled = [...pool.locals].filter(([, { isSettling }]) => !isSettling)
    const locals = settled.length > 0 ? settled : [...pool.locals]
    const numbers = new Map(locals.map(([host, { desired }]) => [host, isSetManually ? 0 : desired]))
    for (const member of members) {
      const { name, status } = member
      const wanted =
        status === 'alive' && name !== self
          ? toBalancerAnnouncement(member)?.wanted.get(pool.name)
          : undefined
      if (wanted !== undefined) numbers.set(name, Math.max(wanted, numbers.get(name) ?? 0))
    }
    return numbers
  }

  #isSetManually({ name, service }: ScaledPool): boolean {
    return this.#deps.overrides.get(service ?? name) !== undefined
  }

  async #processSample({ pools, servers, spanMs, serverSpanMs }: Sample): Promise<void> {
    const { balancer, counts, serf } = this.#deps
    if (serverSpanMs > 0) this.#servers = servers
    const serversOf = Map.groupBy(this.#servers, ({ pool }) => pool)
    const localCounts = new Map<string, PoolCounts>()
    for (const [name, scaler] of this.#scalers) {
      const options = { spanMs, concurrency: scaler.concurrency() }
      localCounts.set(
        name,
        computePoolCounts(pools.get(name) ?? NO_REQUESTS, serversOf.get(name) ?? [], options),
      )
    }
    counts.loads = localCounts
    if (localCounts.size === 0) return this.#markStartingPools()
    await counts.refreshFromOtherBalancers(false, 'scale')
    if (this.#scalers.size === 0) return // the agent stopped in the meantime
    let statuses: BalancerStatus['pools'] | undefined
    const allowed = listOtherBalancers(serf)
    const others = sumAcrossBalancers(
      [...counts.latestFromOthers()].map(([name, heard]) =>
        allowed.includes(name) && typeof heard === 'object' ? heard.second : undefined,
      ),
    )
    for (const [name, scaler] of this.#scalers) {
      const ours = localCounts.get(name)
      const theirs = others.get(name)
      const ready = pools.get(name)?.ready ?? 0
      const isDeploying = this.#deps.isDeploying(scaler.pool.service ?? name)
      const isIdle =
        !isDeploying && ![ours, theirs].some(each => each && (hasTraffic(each) || each.queued > 0))
      if (!isIdle || !scaler.skipIdleSecond(ready))
        scaler.step(
          addRequestTotals({ ...emptyRequestTotals(), ...ours }, theirs ?? emptyRequestTotals()),
          {
            ready,
            isDeploying,
            running: countRunningServers(
              (statuses ??= balancer.status().pools).find(pool => pool.name === name)?.servers ?? [],
            ),
          },
        )
      this.#askHostsForUsage(scaler)
    }
    this.#announceDesiredReplicas()
  }

  #askHostsForUsage(scaler: PoolScaler): void {
    const request = scaler.nextUsageRequest()
    if (request === undefined) return
    const { serf, peers } = this.#deps
    void peers.askEach(listHostsWithService(serf, request.service), 'GET /internal/usage', request, {
      ...USAGE_REQUEST_OPTIONS,
      onResponse: (host, usage) => scaler.recordUsage(new Map([[host, usage]])),
    })
  }

  #markStartingPools(): void {
    const { balancer, clock, pools, serf } = this.#deps
    const waking = [...this.#scalers].flatMap(([pool, scaler]) => (scaler.isStarting() ? pool : []))
    const awaited = this.#awaited.update(Object.keys(pools()), serf.members(), clock.nowMs())
    balancer.setStartingPools([...waking, ...awaited])
  }

  #announceDesiredReplicas(): void {
    this.#markStartingPools()
    const demands = this.demands()
    const json = JSON.stringify(
      demands.map(({ pool, service, min, max, wanted, reason, alerts }) => [
        pool,
        service,
        min,
        max,
        wanted,
        reason.code,
        alerts,
      ]),
    )
    if (json === this.#announcedJson) return
    this.#announcedJson = json
    this.#deps.tags.setEntries('wanted', new Map(demands.map(({ pool, wanted }) => [pool, wanted])))
    this.#changes.notify()
  }
}

/**
 * Counts the running servers, including live servers whose health checks fail. During an overload,
 * health checks can fail merely because the server's connection backlog overflows.
 */
function countRunningServers(servers: readonly ServerStatus[]): number {
  const isOverloaded = ({ liveness, reason }: ServerStatus) =>
    liveness === 'alive' && (reason.also?.code === 'checks-fail' || reason.code === 'ejected-flapping')
  return servers.filter(server => server.state === 'ready' || isOverloaded(server)).length
}
