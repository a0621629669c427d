import type { RequestOf } from '../../cluster/api/index.ts'
import type { Demand, ReplicaUsage } from './responses.ts'
import { DOWN_AFTER_MS, sumOf } from '../../base/tools/index.ts'
import type { LocalReplicas } from '../../cluster/tags/local-replicas.ts'
import { STICKY_SESSION_MS } from '../../balancer/pool/index.ts'
import type { PoolCounts } from './own-counts.ts'
import { type Recommendation, ScalingRule, type PoolSecond } from './rule.ts'
import type { ScaledPool } from './scaled-pools.ts'
import type { ScalingAlert } from './sentences.ts'

/** The maximum age, in seconds, of a host's usage report. */
const USAGE_SECONDS_MAX = 5
/**
 * How often the load balancer asks the hosts for their replicas' usage, in seconds. The responses also
 * contain the service's settings, so it keeps asking while there is no traffic (`quiet`). It asks least
 * often if the pool is also at its `min`, because the settings aren't needed until traffic returns.
 */
const POLL_INTERVAL_SECONDS = { busy: 2, quiet: 30, quietAtMin: 600 }
/** A pool is quiet after this many seconds without traffic. */
const QUIET_SECONDS = 10
/**
 * After this many seconds without traffic, the scaling rule's time windows no longer contain any
 * traffic.
 */
const REST_SECONDS = 30
/**
 * A host counts as busy if its replicas spend at least this fraction of their time waiting for a CPU.
 */
const BUSY_WAIT_SHARE = 0.25

/**
 * Scales one pool on one load balancer, by collecting the reports of the other agents and feeding them
 * to the scaling rule. This class does no I/O.
 */
export class PoolScaler {
  pool: ScaledPool
  readonly #rule = new ScalingRule()
  /** The latest result of the scaling rule. Undefined before the first call of `step`. */
  #recommendation: Recommendation | undefined
  #seconds = 0
  #usedAt = Number.NEGATIVE_INFINITY
  #askedAt = Number.NEGATIVE_INFINITY
  #isCrowded = false
  /** The last response of each host. */
  readonly #usages = new Map<string, { readonly usage: ReplicaUsage; readonly at: number }>()
  /** The members whose replica count `adoptReplicaCounts` has already used as a starting point. */
  #adoptedMembers: ReadonlySet<string> = new Set()
  /**
   * The second in which the pool started to scale up from zero replicas. Reset to undefined as soon as
   * a server is up.
   */
  #wokenAt: number | undefined

  constructor(pool: ScaledPool) {
    this.pool = pool
  }

  demand(): Demand | undefined {
    return (
      this.#recommendation && {
        pool: this.pool.name,
        service: this.pool.service,
        ...this.#recommendation,
      }
    )
  }

  concurrency(): number | undefined {
    return this.#settings().concurrency
  }

  /**
   * Returns true while a pool is starting from zero replicas, which means that requests should wait for
   * the first replica.
   *
   * The wait ends when a host reports a failed start, which it does after three crashes or after
   * `ready.timeout`. A scale command or an orchestrator doesn't report failed starts, so in that case
   * the wait ends after `scale.timeout`.
   */
  isStarting(): boolean {
    const { min, settings, locals } = this.pool
    if (settings.scale !== null)
      return (
        this.#wokenAt !== undefined && (this.#seconds - this.#wokenAt) * 1_000 < settings.scale.timeout
      )
    const all = [...locals.values()]
    return min === 0 && sumOf(all, 'starting') > 0 && sumOf(all, 'failed') === 0
  }

  /**
   * Returns alerts about problems with the pool's scaling settings.
   * @param holdMs how long a request can wait for a server
   */
  alerts(holdMs: number): ScalingAlert[] {
    const { name: pool, min, max, conflict } = this.pool
    const hold =
      min === 0 && max > 0 && holdMs === 0 ? ({ code: 'cannot-hold', pool } as const) : undefined
    return [conflict, hold].filter(alert => alert !== undefined)
  }

  /**
   * Raises this load balancer's desired count to the count that each member announces, as if the
   * traffic had recently needed that many replicas. This keeps a newly started load balancer from
   * removing replicas. Each member's count is only used once, because the load balancers would
   * otherwise keep each other's counts high forever.
   * @param numbers the replica counts, keyed by member name
   */
  adoptReplicaCounts(numbers: ReadonlyMap<string, number>): void {
    for (const [member, number] of numbers)
      if (!this.#adoptedMembers.has(member)) this.raiseReplicasTo(number)
    this.#adoptedMembers = new Set([...this.#adoptedMembers, ...numbers.keys()])
  }

  /** Forgets the members that aren't in `names`, because they are no longer in the cluster. */
  forgetMembersExcept(names: ReadonlySet<string>): void {
    this.#adoptedMembers = new Set([...this.#adoptedMembers].filter(name => names.has(name)))
  }

  /**
   * Immediately scales a pool from zero to one replica, because a request is waiting.
   * @returns false if the pool wasn't at zero, or if its `max` is 0
   */
  scaleUpFromZero(): boolean {
    if (this.#recommendation?.wanted !== 0 || this.pool.max === 0) return false
    this.raiseReplicasTo(1)
    // The waiting request hasn't been counted as traffic yet.
    this.#recommendation = { ...this.#recommendation, reason: { code: 'woken' } }
    this.#wokenAt = this.#seconds
    return true
  }

  recordUsage(byHost: ReadonlyMap<string, ReplicaUsage>): void {
    const { locals } = this.pool
    for (const [host, usage] of byHost) this.#usages.set(host, { usage, at: this.#seconds })
    // Drop the reports of hosts that are gone. If no host is alive, keep the reports so that the last
    // known settings still apply.
    for (const host of this.#usages.keys())
      if (locals.size > 0 && !locals.has(host)) this.#usages.delete(host)
  }

  /** Returns the usage request to send to the hosts. Undefined if no request is due. */
  nextUsageRequest(): RequestOf<'GET /internal/usage'> | undefined {
    const { service } = this.pool
    const isQuiet = this.#usages.size > 0 && this.#seconds - this.#usedAt > QUIET_SECONDS
    const quietSeconds =
      POLL_INTERVAL_SECONDS[this.#recommendation?.wanted === this.pool.min ? 'quietAtMin' : 'quiet']
    const isDue = this.#seconds - this.#askedAt >= (isQuiet ? quietSeconds : POLL_INTERVAL_SECONDS.busy)
    if (service === undefined || !isDue) return undefined
    this.#askedAt = this.#seconds
    return { service, withBacklog: this.#isCrowded && this.concurrency() === undefined }
  }

  /**
   * Call this instead of `step` for a second in which there was no traffic and no deploy. It skips the
   * scaling rule if the pool is at its `min` and has been idle for a long time.
   * @returns false if the second can't be skipped, in which case the caller must call `step`
   */
  skipIdleSecond(ready: number): boolean {
    const { min, max } = this.pool
    const advice = this.#recommendation
    const isSame =
      advice?.min === min && advice.max === max && advice.wanted === min && advice.ready === ready
    if (!isSame || this.#seconds - Math.max(0, this.#usedAt) <= REST_SECONDS) return false
    this.#seconds++
    this.#rule.skipIdleSecond(this.#settings())
    return true
  }

  /**
   * Runs the scaling rule for one second.
   * @param counts the counts of all load balancers, added together
   * @param state.ready the number of servers in rotation
   * @param state.running the number of running servers, including those whose health checks fail
   */
  step(counts: PoolCounts, state: { ready: number; isDeploying: boolean; running?: number }): void {
    this.#seconds++
    const ready = Math.max(state.ready, state.running ?? 0)
    if (hasTraffic(counts) || state.isDeploying) this.#usedAt = this.#seconds
    if (counts.inFlight > ready) this.#isCrowded = true
    else if (this.#seconds - this.#askedAt >= POLL_INTERVAL_SECONDS.busy) this.#isCrowded = false
    const fresh = [...this.#usages].filter(([, { at }]) => this.#seconds - at <= USAGE_SECONDS_MAX)
    const byHost = new Map(fresh.map(([host, { usage }]) => [host, usage]))
    const { backlog, ...cpus } = sumCpuUsage(byHost, this.pool.locals)
    const second = {
      ...counts,
      arrived: counts.requests,
      failed: counts.lost,
      ...cpus,
      ready,
      queued: counts.queued + backlog,
      isDeploying: state.isDeploying,
    }
    const wasAsleep = this.#recommendation?.wanted === 0
    this.#recommendation = this.#rule.step(second, this.#settings())
    if (wasAsleep && this.#recommendation.wanted > 0) this.#wokenAt = this.#seconds
    if (state.ready > 0 || this.#recommendation.wanted === 0) this.#wokenAt = undefined
  }

  /**
   * Raises the desired replica count to at least `replicas`, as if the traffic had just needed that
   * many.
   */
  raiseReplicasTo(replicas: number): void {
    const wanted = Math.min(replicas, this.pool.max)
    this.#rule.raiseReplicasTo(wanted)
    if (this.#recommendation !== undefined && wanted > this.#recommendation.wanted)
      this.#recommendation = { ...this.#recommendation, wanted, reason: { code: 'traffic' } }
  }

  /**
   * Merges the scaling settings of the hosts. Where they differ, the value that results in more
   * replicas wins.
   */
  #settings() {
    const { min, max, settings } = this.pool
    const responses = [...this.#usages.values()].map(({ usage }) => usage)
    const downAfterMs =
      responses.length > 0 ? Math.max(...responses.map(usage => usage.downAfterMs)) : DOWN_AFTER_MS
    const [concurrency] = responses.flatMap(usage => usage.concurrency ?? []).sort((a, b) => a - b)
    return {
      min,
      max,
      downAfterMs: settings.scale?.down_after ?? downAfterMs,
      sleepAfterMs: settings.sticky === null ? 0 : STICKY_SESSION_MS,
      concurrency: settings.scale?.concurrency ?? concurrency ?? settings.max_connections ?? undefined,
    }
  }
}

export function hasTraffic({ requests, good, lost, inFlight, tunnels }: PoolCounts): boolean {
  return requests + good + lost + inFlight + tunnels > 0
}

/**
 * Adds up the CPU usage that the hosts report. The replicas of a host that didn't respond are assumed
 * to have the average usage of the measured replicas.
 */
function sumCpuUsage(
  byHost: ReadonlyMap<string, ReplicaUsage>,
  locals: ReadonlyMap<string, LocalReplicas>,
): Pick<PoolSecond, 'cpu' | 'cpuWait' | 'areHostsBusy'> & { readonly backlog: number } {
  const responses = [...byHost.values()]
  const measured = sumOf(responses, 'measured')
  const backlog = sumOf(responses, 'backlog')
  if (measured === 0) return { cpu: undefined, backlog }
  const silent = [...locals].flatMap(([host, local]) => (byHost.has(host) ? [] : local))
  const factor = 1 + sumOf(silent, 'serving') / measured
  const isBusy = (host: string) => {
    const { measured = 0, cpuWait = 0 } = byHost.get(host) ?? {}
    return measured > 0 && cpuWait >= BUSY_WAIT_SHARE * measured
  }
  const withCapacity = [...locals].flatMap(([host, { capacity }]) => (capacity > 0 ? host : []))
  const areHostsBusy = withCapacity.length > 0 && withCapacity.every(isBusy)
  return {
    cpu: factor * sumOf(responses, 'cpu'),
    cpuWait: factor * sumOf(responses, 'cpuWait'),
    areHostsBusy,
    backlog,
  }
}
