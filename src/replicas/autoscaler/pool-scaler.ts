import type { RequestOf } from '../../cluster/api/index.ts'
import type { Demand, ReplicaUsage } from './responses.ts'
import { DOWN_AFTER_MS, sumOf } from '../../base/tools/index.ts'
import type { LocalReplicas } from '../../cluster/tags/local-replicas.ts'
import { STICKY_SESSION_MS } from '../../balancer/pool/index.ts'
import type { PoolCounts } from './own-counts.ts'
import { type Recommendation, ScalingRule, type Second } from './rule.ts'
import type { ScaledPool } from './scaled-pools.ts'
import type { ScalingAlert } from './sentences.ts'

/** The maximum age, in seconds, of a host's usage report. */
const USAGE_SECONDS_MAX = 5
/**
 * The seconds between two usage requests to the hosts, with and without traffic. Without traffic, only
 * the hosts' settings are of interest. At its `min`, a pool needs those only when the traffic is back.
 */
const ASK_SECONDS = { busy: 2, quiet: 30, quietAtMin: 600 }
/** A pool is quiet after this many seconds without traffic. */
const QUIET_SECONDS = 10
/** After this many seconds without traffic, the rule's windows have no trace of it. */
const REST_SECONDS = 30
/** A host is busy if its replicas wait for a CPU for this share of their time. */
const BUSY_WAIT_SHARE = 0.25

/**
 * Scales one pool on one balancer: collects what the other agents report, and gives it to the rule.
 * Pure.
 */
export class PoolScaler {
  pool: ScaledPool
  readonly #rule = new ScalingRule()
  /** The latest result of the scaling rule. Undefined before the first call of `step`. */
  #advice: Recommendation | undefined
  #seconds = 0
  #usedAt = Number.NEGATIVE_INFINITY
  #askedAt = Number.NEGATIVE_INFINITY
  #isCrowded = false
  /** The last response of each host. */
  readonly #usages = new Map<string, { readonly usage: ReplicaUsage; readonly at: number }>()
  /** The members whose replica count `takeOver` has already adopted. */
  #known: ReadonlySet<string> = new Set()
  /** The second in which the pool woke up from zero replicas. Undefined as soon as a server is up. */
  #wokenAt: number | undefined

  constructor(pool: ScaledPool) {
    this.pool = pool
  }

  demand(): Demand | undefined {
    return this.#advice && { pool: this.pool.name, service: this.pool.service, ...this.#advice }
  }

  concurrency(): number | undefined {
    return this.#settings().concurrency
  }

  /**
   * True while a pool starts from zero replicas, so that requests should wait for the first replica. A
   * host reports a failed start after three crashes, or after `ready.timeout`. A command or an
   * orchestrator reports no failed starts, so the wait ends after `scale.timeout`.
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

  /** @param holdMs how long a request can wait for a server */
  alerts(holdMs: number): ScalingAlert[] {
    const { name: pool, min, max, conflict } = this.pool
    const hold =
      min === 0 && max > 0 && holdMs === 0 ? ({ code: 'cannot-hold', pool } as const) : undefined
    return [conflict, hold].filter(alert => alert !== undefined)
  }

  /**
   * Adopts each member's replica count as a recent need, so that a balancer that starts removes no
   * replica. Each member is adopted only once. Otherwise balancers would keep each other's counts high
   * for ever.
   * @param numbers the replica counts, by member
   */
  takeOver(numbers: ReadonlyMap<string, number>): void {
    for (const [member, number] of numbers) if (!this.#known.has(member)) this.raiseTo(number)
    this.#known = new Set([...this.#known, ...numbers.keys()])
  }

  /** Forgets the members that the cluster has forgotten. */
  keepMembers(names: ReadonlySet<string>): void {
    this.#known = new Set([...this.#known].filter(name => names.has(name)))
  }

  /**
   * Scales a pool from zero to one replica at once, because a request waits.
   * @returns false if the pool was not at zero, or if its `max` is 0
   */
  wake(): boolean {
    if (this.#advice?.wanted !== 0 || this.pool.max === 0) return false
    this.raiseTo(1)
    this.#advice = { ...this.#advice, reason: { code: 'woken' } } // the request is not counted yet
    this.#wokenAt = this.#seconds
    return true
  }

  hearUsage(byHost: ReadonlyMap<string, ReplicaUsage>): void {
    const { locals } = this.pool
    for (const [host, usage] of byHost) this.#usages.set(host, { usage, at: this.#seconds })
    // While no host lives, the last settings stay.
    for (const host of this.#usages.keys())
      if (locals.size > 0 && !locals.has(host)) this.#usages.delete(host)
  }

  /** Returns the usage request to send to the hosts. Undefined if no request is due. */
  nextQuestion(): RequestOf<'GET /internal/usage'> | undefined {
    const { service } = this.pool
    const isQuiet = this.#usages.size > 0 && this.#seconds - this.#usedAt > QUIET_SECONDS
    const quietSeconds = ASK_SECONDS[this.#advice?.wanted === this.pool.min ? 'quietAtMin' : 'quiet']
    const isDue = this.#seconds - this.#askedAt >= (isQuiet ? quietSeconds : ASK_SECONDS.busy)
    if (service === undefined || !isDue) return undefined
    this.#askedAt = this.#seconds
    return { service, withBacklog: this.#isCrowded && this.concurrency() === undefined }
  }

  /**
   * Call it instead of `step` for a second without traffic and without a deploy.
   * @returns false if the rule must run all the same. It need not for a pool that has long been at its `min`
   */
  skipIdleSecond(ready: number): boolean {
    const { min, max } = this.pool
    const advice = this.#advice
    const isSame =
      advice?.min === min && advice.max === max && advice.wanted === min && advice.ready === ready
    if (!isSame || this.#seconds - Math.max(0, this.#usedAt) <= REST_SECONDS) return false
    this.#seconds++
    this.#rule.age(this.#settings())
    return true
  }

  /**
   * Runs the scaling rule for one second.
   * @param counts the sum of all balancers
   * @param state.ready the number of servers in traffic
   * @param state.running the number of running servers, including those whose checks fail
   */
  step(counts: PoolCounts, state: { ready: number; isDeploying: boolean; running?: number }): void {
    this.#seconds++
    const ready = Math.max(state.ready, state.running ?? 0)
    if (isUsed(counts) || state.isDeploying) this.#usedAt = this.#seconds
    if (counts.inFlight > ready) this.#isCrowded = true
    else if (this.#seconds - this.#askedAt >= ASK_SECONDS.busy) this.#isCrowded = false
    const fresh = [...this.#usages].filter(([, { at }]) => this.#seconds - at <= USAGE_SECONDS_MAX)
    const byHost = new Map(fresh.map(([host, { usage }]) => [host, usage]))
    const { backlog, ...cpus } = cpusOf(byHost, this.pool.locals)
    const second = {
      ...counts,
      arrived: counts.requests,
      failed: counts.lost,
      ...cpus,
      ready,
      queued: counts.queued + backlog,
      isDeploying: state.isDeploying,
    }
    const wasAsleep = this.#advice?.wanted === 0
    this.#advice = this.#rule.step(second, this.#settings())
    if (wasAsleep && this.#advice.wanted > 0) this.#wokenAt = this.#seconds
    if (state.ready > 0 || this.#advice.wanted === 0) this.#wokenAt = undefined
  }

  /** Raises the wanted replicas to this number, as if the traffic had needed so many just now. */
  raiseTo(replicas: number): void {
    const wanted = Math.min(replicas, this.pool.max)
    this.#rule.raiseTo(wanted)
    if (this.#advice !== undefined && wanted > this.#advice.wanted)
      this.#advice = { ...this.#advice, wanted, reason: { code: 'traffic' } }
  }

  /** Merges the settings of the hosts. Where they differ, the value that gives more replicas wins. */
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

export function isUsed({ requests, good, lost, inFlight, tunnels }: PoolCounts): boolean {
  return requests + good + lost + inFlight + tunnels > 0
}

/**
 * Adds up the CPU usage that the hosts report. For the replicas of a host that has not answered, it
 * assumes the average of the measured replicas.
 */
function cpusOf(
  byHost: ReadonlyMap<string, ReplicaUsage>,
  locals: ReadonlyMap<string, LocalReplicas>,
): Pick<Second, 'cpu' | 'cpuWait' | 'areHostsBusy'> & { readonly backlog: number } {
  const responses = [...byHost.values()]
  const [measured, backlog] = [sumOf(responses, 'measured'), sumOf(responses, 'backlog')]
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
