import { type Clock, sleep } from '../../base/tools/index.ts'
import { listAliveBalancers } from '../../cluster/tags/index.ts'
import type { PeerQueries } from '../../cluster/peers/index.ts'
import { POOL_CALL, type PoolResponse } from '../../balancer/drain/index.ts'
import type { Replica } from '../placement/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import type { ServiceStatus } from '../../host/supervisor/index.ts'

/**
 * A replica counts as failed after this many short-lived runs in a row, so that another host tries to
 * run it.
 */
const FAILURES_MAX = 3
/**
 * A ready replica counts as failed if it is out of rotation for this long, either because no load
 * balancer has accepted it or because all load balancers report it as down.
 */
const UNREACHABLE_MS = 10_000
/**
 * A new replica counts as in rotation once all load balancers use it. After this much time, one load
 * balancer is enough.
 */
const ALL_BALANCERS_MS = 3_000
const ASK_PAUSE_MS_MIN = 50
const ASK_PAUSE_MS_MAX = 2_000
/**
 * For each other new replica on this host, `pauseMs` is added to the pause between queries, and
 * `patienceMs` is added to `UNREACHABLE_MS`. Otherwise, after a boot, the queries for 100 replicas
 * would keep the load balancers too busy to put any of them into rotation.
 */
const PER_NEW_REPLICA = { pauseMs: 40, patienceMs: 500 }

interface StatesDeps {
  readonly clock: Clock
  readonly serf: Pick<Serf, 'members' | 'local'>
  readonly peers: PeerQueries
  readonly onChange: () => void
  /** The IDs of this host's instances that are waiting to enter rotation, across all services. */
  readonly newInstances: Set<string>
}

/** The facts about a ready instance that the supervisor does not know. */
interface ReadyInstance {
  /** When the instance started waiting to enter rotation. */
  sinceMs: number
  isInRotation: boolean
  downSinceMs?: number | undefined
}

/**
 * Derives the states of one service's replicas for `placement`. A replica only counts as serving once
 * the load balancers use it. Otherwise, replicas that a firewall makes unreachable could replace
 * working replicas.
 */
export class ReplicaStates {
  readonly #deps: StatesDeps
  /** The ready instances, by `Instance.id`. */
  readonly #ready = new Map<string, ReadyInstance>()
  /** The names of the replicas that have been in the `serving` state at some point. */
  readonly #served = new Set<string>()
  /** True if a replica is ready, but counts as failed because the load balancers can't reach it. */
  isUnreachable = false
  /** True if all instances are serving, and none is down. */
  isSteady = false

  /**
   * @param running The instances that were started before the service had `scale`. Those that are ready
   *   are assumed to be in rotation already.
   */
  constructor(deps: StatesDeps, running: readonly ServiceStatus[] = []) {
    this.#deps = deps
    for (const { state, instance } of running)
      if (state === 'ready' && instance !== undefined)
        this.#ready.set(instance.id, { sinceMs: deps.clock.nowMs(), isInRotation: true })
  }

  /**
   * Groups instances into replicas, and returns each replica with its state.
   * @param isDown Returns true if all load balancers report an instance as down while other servers in
   *   its pool work.
   */
  deriveReplicas(
    instances: readonly ServiceStatus[],
    isDown: (instance: ServiceStatus) => boolean,
  ): Replica[] {
    const byName = Map.groupBy(instances, ({ name }) => name)
    const readyIds = instances.flatMap(({ state, instance }) =>
      state === 'ready' ? (instance?.id ?? []) : [],
    )
    for (const id of this.#ready.keys()) if (!readyIds.includes(id)) this.#ready.delete(id)
    for (const name of this.#served) if (!byName.has(name)) this.#served.delete(name)
    this.isUnreachable = false
    this.isSteady = !instances.some(isDown)
    return [...byName].map(([name, ofName]) => {
      const states = ofName.map(status => this.#deriveState(status, isDown))
      this.isSteady &&= states.every(each => each === 'serving')
      const state = STATE_PRECEDENCE.find(candidate => states.includes(candidate)) ?? 'stopping'
      if (state === 'serving') this.#served.add(name)
      return { name, state }
    })
  }

  stop(): void {
    this.#ready.clear()
  }

  #deriveState(status: ServiceStatus, isDown: (instance: ServiceStatus) => boolean): Replica['state'] {
    const { name, state, instance, failure, failures = 0, isSurplus, since, spec } = status
    const { clock } = this.#deps
    if (isSurplus === true) return 'stopping'
    const keepsFailing = failure !== undefined && failures >= FAILURES_MAX
    const hasServed = this.#served.has(name)
    if (state !== 'ready' || instance === undefined) {
      if (keepsFailing || state === 'quarantined' || failure?.reason.code === 'ready-timeout')
        return 'failed'
      return hasServed || failure !== undefined ? 'restarting' : 'starting'
    }
    const ready = this.#ready.get(instance.id) ?? this.#trackReadyInstance(instance.id, status)
    ready.downSinceMs = isDown(status) ? (ready.downSinceMs ?? clock.nowMs()) : undefined
    if (this.#isUnusedForTooLong(ready)) {
      this.isUnreachable = true
      return 'failed'
    }
    // Also check ready replicas for repeated crashes, because a replica that crashes soon after every
    // start is still ready most of the time.
    const hasCrashed = hasServed && failure?.reason.code !== 'not-started'
    if (keepsFailing && hasCrashed && clock.wallMs() - since < spec.restart.stable) return 'failed'
    if (ready.isInRotation) return 'serving'
    return hasServed ? 'restarting' : 'starting'
  }

  /** Returns true if a ready instance has been down, or has not entered rotation, for too long. */
  #isUnusedForTooLong(ready: ReadyInstance): boolean {
    const unusedSinceMs = ready.isInRotation ? ready.downSinceMs : ready.sinceMs
    const limitMs = UNREACHABLE_MS + PER_NEW_REPLICA.patienceMs * this.#otherNewCount
    return unusedSinceMs !== undefined && this.#deps.clock.nowMs() - unusedSinceMs >= limitMs
  }

  #trackReadyInstance(id: string, status: ServiceStatus): ReadyInstance {
    const { clock, serf, newInstances } = this.#deps
    const needsNoResponse =
      status.adopted || status.endpoint === undefined || listAliveBalancers(serf).length === 0
    const ready = { sinceMs: clock.nowMs(), isInRotation: needsNoResponse }
    this.#ready.set(id, ready)
    if (needsNoResponse) return ready
    newInstances.add(id)
    void this.#pollUntilInRotation(id, status, ready).finally(() => newInstances.delete(id))
    return ready
  }

  get #otherNewCount(): number {
    return Math.max(0, this.#deps.newInstances.size - 1)
  }

  async #pollUntilInRotation(id: string, { endpoint, instance }: ServiceStatus, ready: ReadyInstance) {
    const { clock, serf, peers, onChange } = this.#deps
    if (endpoint === undefined) return
    const request = {
      phase: 'in',
      pool: endpoint.pool,
      port: endpoint.port,
      ip: instance?.ip ?? serf.local().ip,
    } as const
    for (let pauseMs = ASK_PAUSE_MS_MIN; ; pauseMs = Math.min(ASK_PAUSE_MS_MAX, pauseMs * 1.5)) {
      await sleep(
        clock,
        Math.min(ASK_PAUSE_MS_MAX, pauseMs + PER_NEW_REPLICA.pauseMs * this.#otherNewCount),
      )
      if (this.#ready.get(id) !== ready) return
      const responses = await peers
        .askBalancers(POOL_CALL, request)
        .catch(() => new Map<string, PoolResponse>())
      const withPool = listAliveBalancers(serf).filter(name => responses.get(name)?.hasPool !== false)
      const using = withPool.filter(name => {
        const { isInTraffic, isDrained, isEjected } = responses.get(name) ?? {}
        return isInTraffic || isDrained || isEjected
      })
      const isLate = clock.nowMs() - ready.sinceMs >= ALL_BALANCERS_MS
      const isConfirmed = using.length === withPool.length || (isLate && using.length > 0)
      // If no load balancer responds, assume that the replica is in rotation, but keep asking until one
      // confirms it.
      const isAssumed = isLate && !withPool.some(name => responses.has(name))
      if (ready.isInRotation && !isAssumed) ready.sinceMs = clock.nowMs()
      ready.isInRotation = isConfirmed || isAssumed
      if (isConfirmed) return onChange()
    }
  }
}

/**
 * The replica states in order of precedence. While a replica is being replaced it has two instances,
 * and the state that comes first here is used.
 */
const STATE_PRECEDENCE: readonly Replica['state'][] = ['serving', 'failed', 'restarting', 'starting']
