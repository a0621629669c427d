import { HOST_REPLICAS_MAX, sumOf } from '../../base/tools/index.ts'
import {
  type PlacementHost,
  toPlacementHost,
  findHostWithAllReplicas,
  computeEvictionRank,
  chooseRebalanceTarget,
  countReplicas,
} from './ranking.ts'
import type { PeerLiveness } from './liveness.ts'
import { computeDesiredReplicas } from './desired.ts'
import { OwnReplicas, type SortedReplicas } from './own-replicas.ts'
import type { Pass } from './pass.ts'
import type { SavedServicePlacement } from './saved.ts'
import { Shortage } from './shortage.ts'
import { Surplus } from './surplus.ts'
import type { PlacementView } from './view.ts'
import {
  type ReplicaCause,
  isSameLocalReplicas,
  type OwnService,
  type PlacementInput,
} from './placement-input.ts'
import {
  emptyLocalReplicas,
  type UnschedulableReason,
  type LocalReplicas,
} from '../../cluster/tags/local-replicas.ts'

/** A replica moves to another host only after its service has had no changes for this long. */
const CALM_MS = 5_000
/**
 * Used instead of `CALM_MS` if one host runs all replicas. It is just long enough for a burst of gossip
 * to finish.
 */
const URGENT_CALM_MS = 300
/**
 * The maximum number of concurrent moves away from a host that runs all replicas. Without a limit, 50
 * moves and their drains after a reboot would take up all of an agent's time.
 */
const URGENT_MOVES_MAX = 3
/**
 * After being out of memory, a host that has room for only one more replica waits this long before it
 * announces that capacity. Otherwise the announcement would flap, because free memory changes all the
 * time.
 */
const MEMORY_CALM_MS = 30_000
/**
 * Other hosts stop counting a host's starting replicas after `startMsMax` plus this time. A host
 * usually reports a failed start itself, but it can't if it hangs.
 */
const START_GRACE_MS = 10_000

/** The inputs that all services of this host share in one pass. */
export interface PassContext {
  readonly world: PlacementInput
  readonly pass: Pass
  readonly liveness: PeerLiveness
  readonly isSettling: boolean
  readonly isUnstable: boolean
}

/** Decides which replicas of one service this host starts and stops. */
export class ServicePlacement {
  readonly #replicas = new OwnReplicas()
  readonly #shortage = new Shortage()
  readonly #surplus = new Surplus()
  /** True if no other host had the service when this agent last ran. */
  readonly #wasAlone: boolean
  #desired: number | undefined
  /**
   * The local replicas that each alive host last announced, and when that announcement last changed.
   */
  #seen = new Map<string, { local: LocalReplicas; sinceMs: number }>()
  #lastChangeAtMs = 0
  #isMoving = false
  #memoryShortage: { atMs: number; replicas: number } | undefined

  constructor(saved: SavedServicePlacement | undefined) {
    this.#desired = saved?.desired
    this.#wasAlone = saved?.hosts === 1
  }

  get desired(): number {
    return this.#desired ?? 0
  }

  /** Recomputes `desired`, the number of replicas that the cluster should run. */
  updateDesired(own: OwnService, { world, isSettling }: PassContext): void {
    const living = world.peers.filter(peer => peer.status === 'alive')
    const last = this.#desired ?? own.replicas.filter(replica => replica.state !== 'stopping').length
    this.#desired = computeDesiredReplicas({
      override: own.override,
      locals: [
        { min: own.min, max: own.max, pool: own.pool, desired: last, isSettling },
        ...living.map(peer => peer.locals.get(own.name)).filter(local => local !== undefined),
      ],
      balancers: [world, ...living].map(node => node.balancer).filter(view => view !== undefined),
    })
  }

  /**
   * Adds the service's due starts, stops and queries to the effects of the pass, and returns the local
   * replicas to announce.
   * @param startsMax The maximum number of starts. It is only finite if this host can't reach most
   *   other hosts.
   */
  decide(own: OwnService, situation: PassContext, startsMax: number): LocalReplicas {
    const replicas = this.#replicas.classifyReplicas(own, situation.pass)
    const local = this.#buildLocalReplicas(own, replicas, situation, startsMax)
    const view = this.#buildView(own, local, situation)
    const { pass } = view
    // Announce the local replicas as they will be after this pass's starts and stops. Otherwise, a
    // replica that is about to be drained would be announced as serving normally, and other hosts could
    // rely on it when they drain their own.
    const next = { ...local }
    const start = (count: number, cause: ReplicaCause) => {
      for (let i = 0; i < Math.min(count, own.capacity, startsMax); i++) {
        pass.effects.push({ kind: 'start', service: own.name, cause })
        next.starting = Math.min(next.starting + 1, HOST_REPLICAS_MAX)
      }
    }
    const countHere = () => next.serving + next.starting + next.failed
    const stop = (use: 'serving' | 'starting' | 'failed', count: number, cause: ReplicaCause) => {
      const stopsMax = own.keepsOne ? countHere() - 1 : count
      for (const replica of replicas[use].slice(0, Math.max(0, Math.min(count, stopsMax)))) {
        pass.effects.push({ kind: 'stop', service: own.name, replica, cause })
        next[use]--
      }
    }

    // If this is the service's only host, it doesn't need to wait for gossip after a reboot.
    const isAlone = this.#wasAlone && view.hosts.length === 1 && local.serving === 0
    if (!situation.isSettling || isAlone)
      start(this.#shortage.countDueStarts(view), this.#shortage.determineCause(view))
    if (own.keepsOne && countHere() === 0) start(1, { code: 'deploy' })
    if (situation.isSettling) return next

    this.#isMoving &&= local.starting > 0 && computeEvictionRank(local) === 0
    // If more replicas are starting than the cluster needs, they race: once enough of them are ready,
    // the rest are stopped.
    const startsNeeded = Math.max(0, countMissingReplicas(view) + Number(this.#isMoving))
    // Don't stop a replica that a deploy is replacing. Once that replica serves again, any surplus is
    // drained as usual.
    const isReplacing = own.isDeploying && own.replicas.some(({ state }) => state === 'restarting')
    if (!isReplacing) stop('starting', local.starting - startsNeeded, { code: 'not-needed' })
    stop('failed', countFailedReplicasToStop(view), { code: 'starts-fail' })
    stop('serving', this.#surplus.countDueDrains(view), chooseDrainCause(view))

    const receiver = chooseRebalanceTarget(own.name, view.hosts, view.desired)
    if (receiver === view.self.name && this.#mayMoveReplicaHere(view, situation.world)) {
      this.#isMoving = true
      start(1, { code: 'rebalance' })
    }
    // Veto a move of a replica to a host that is flapping (repeatedly failing and recovering). That
    // host may not refuse the move itself: if it has lost its saved state, it doesn't know that it is
    // flapping.
    const vetoesMove =
      local.vetoesMove ||
      (receiver !== undefined &&
        findHostWithAllReplicas(view.hosts) === undefined &&
        view.liveness.isFlapping(receiver, pass))
    return { ...next, marked: this.#surplus.marked, vetoesMove }
  }

  handleResponse(id: number, host: string, local: LocalReplicas): void {
    if (this.#seen.has(host)) this.#surplus.handleResponse(id, host, local)
  }

  resetAfterAbsence(): void {
    this.#shortage.reset()
    this.#surplus.reset()
    this.#seen.clear()
  }

  #buildLocalReplicas(
    own: OwnService,
    replicas: SortedReplicas,
    situation: PassContext,
    startsMax: number,
  ): LocalReplicas {
    const { min, max, pool, isDrained, isOutdated, took = 0 } = own
    const countOf = (names: readonly string[]) => Math.min(names.length, HOST_REPLICAS_MAX)
    const unschedulable = this.#findUnschedulableReason(own, replicas, situation.pass, startsMax)
    return emptyLocalReplicas({
      min,
      max,
      pool,
      desired: this.desired,
      serving: countOf(replicas.serving),
      starting: countOf(replicas.starting),
      failed: countOf(replicas.failed),
      capacity: unschedulable === undefined && own.capacity > 0 ? 1 : 0,
      unschedulable,
      isDrained,
      isOutdated,
      took,
      vetoesMove: own.isDeploying === true,
      isSettling: situation.isSettling,
      isUnstable: situation.isUnstable || replicas.isOnProbation,
    })
  }

  #findUnschedulableReason(
    own: OwnService,
    replicas: SortedReplicas,
    pass: Pass,
    startsMax: number,
  ): UnschedulableReason | undefined {
    const isShortOfMemory = this.#isShortOfMemory(own, pass)
    if (replicas.failed.length > 0) return 'starts-fail'
    if (isShortOfMemory) return 'no-memory'
    if (own.capacity <= 0) return own.unschedulable
    if (startsMax <= 0) return 'hosts-missing'
    return replicas.isBarred ? 'starts-fail' : undefined
  }

  #isShortOfMemory({ capacity, unschedulable, replicas }: OwnService, pass: Pass): boolean {
    if (capacity <= 0 && unschedulable === 'no-memory') {
      this.#memoryShortage = { atMs: Infinity, replicas: replicas.length }
      return true
    }
    const shortage = this.#memoryShortage
    if (shortage === undefined) return false
    shortage.atMs = Math.min(shortage.atMs, pass.nowMs)
    if (
      capacity !== 1 ||
      replicas.length !== shortage.replicas ||
      pass.hasReached(shortage.atMs + MEMORY_CALM_MS)
    )
      this.#memoryShortage = undefined
    return this.#memoryShortage !== undefined
  }

  #buildView(
    own: OwnService,
    ownLocal: LocalReplicas,
    { world, pass, liveness }: PassContext,
  ): PlacementView {
    const otherServices = world.services.filter(service => service !== own)
    const otherLoad = sumOf(
      otherServices,
      ({ replicas }) => replicas.filter(({ state }) => state === 'serving').length,
    )
    const self = { name: world.self, local: ownLocal, otherLoad }
    const announced: PlacementHost[] = [self]
    for (const peer of world.peers) {
      const host = peer.status === 'alive' ? toPlacementHost(own.name, peer) : undefined
      // For a worker, wait until gossip declares the host failed, because running a second copy of a
      // worker can do harm.
      const isLost = own.pool !== undefined && liveness.isLost(peer.name)
      if (host !== undefined && !isLost) announced.push(host)
    }
    this.#recordAnnouncements(announced, pass.nowMs)
    const hosts = announced.map(host => {
      if (host === self || host.local.starting === 0) return host
      const sinceMs = this.#seen.get(host.name)?.sinceMs ?? pass.nowMs
      const isStuck = pass.hasReached(sinceMs + own.startMsMax + START_GRACE_MS)
      return isStuck ? { ...host, local: { ...host.local, starting: 0, capacity: 0 } } : host
    })
    return { service: own.name, desired: this.desired, self, hosts, liveness, pass }
  }

  #recordAnnouncements(hosts: readonly PlacementHost[], nowMs: number): void {
    for (const { name, local } of hosts) {
      const last = this.#seen.get(name)
      if (last !== undefined && isSameLocalReplicas(local, last.local)) {
        last.local = local
        continue
      }
      this.#seen.set(name, { local, sinceMs: nowMs })
      this.#lastChangeAtMs = nowMs
    }
    if (this.#seen.size === hosts.length) return
    for (const [name, { local }] of this.#seen) {
      if (hosts.some(host => host.name === name)) continue
      this.#seen.delete(name)
      this.#lastChangeAtMs = nowMs
      if (local.serving > 0) this.#shortage.recordLostHost(name)
    }
  }

  /**
   * Returns true if a replica may move to this host now, to even out the distribution.
   * - A worker never moves automatically, because stopping it could abort a job.
   * - No replica moves here while this host is starting a replica of any service. If a single host runs
   *   all replicas, up to `URGENT_MOVES_MAX` may start at once.
   */
  #mayMoveReplicaHere({ hosts, self, pass }: PlacementView, world: PlacementInput): boolean {
    const isVetoed = hosts.some(
      host => host.local.vetoesMove && (host === self || !host.local.isUnstable),
    )
    if (isVetoed || self.local.pool === undefined) return false
    const starting =
      pass.effects.filter(effect => effect.kind === 'start').length +
      sumOf(
        world.services,
        ({ replicas }) => replicas.filter(({ state }) => state === 'starting').length,
      )
    return findHostWithAllReplicas(hosts) === undefined
      ? starting === 0 && pass.hasReached(this.#lastChangeAtMs + CALM_MS)
      : starting < URGENT_MOVES_MAX && pass.hasReached(this.#lastChangeAtMs + URGENT_CALM_MS)
  }
}

/**
 * Returns how many more replicas the cluster needs, from this host's point of view. Serving replicas
 * count as available unless their host has a higher eviction rank than this host. Starting replicas
 * only count if their host has a lower rank, so this host's own starting replicas never count.
 */
function countMissingReplicas({ hosts, self, desired }: PlacementView): number {
  const rank = computeEvictionRank(self.local)
  const better = hosts.filter(host => computeEvictionRank(host.local) < rank)
  const noWorse = hosts.filter(host => computeEvictionRank(host.local) <= rank)
  return desired - countReplicas(noWorse, 'serving') - countReplicas(better, 'starting')
}

/**
 * Returns how many failed replicas this host should stop. A failed replica normally stays until its
 * replacement is serving, because the supervisor keeps restarting it, and it may still serve requests
 * between crashes. If the replacement fails too, both are stopped before another replica starts, so
 * that failed replicas don't pile up.
 */
function countFailedReplicasToStop(view: PlacementView): number {
  const { hosts, self } = view
  if (self.local.failed === 0) return 0
  const open = countMissingReplicas(view)
  const equal = hosts.filter(
    host => computeEvictionRank(host.local) === computeEvictionRank(self.local),
  )
  return Math.min(
    countReplicas(equal, 'failed') - open,
    self.local.failed - (open - countReplicas(equal, 'starting')),
  )
}

function chooseDrainCause({ self: { name, local }, desired }: PlacementView): ReplicaCause {
  if (computeEvictionRank(local) === 0) return { code: 'too-many', desired }
  return { code: local.isDrained ? 'host-drained' : 'host-outdated', host: name }
}
