import { sumOf } from '../../base/tools/index.ts'
import { PeerLiveness } from './liveness.ts'
import { Pass } from './pass.ts'
import { FlapDetector } from './flap-detector.ts'
import type { SavedPlacement, SavedServicePlacement } from './saved.ts'
import { ServicePlacement, type PassContext } from './service-placement.ts'
import type { PlacementEffect, OwnService, PlacementInput } from './placement-input.ts'
import type { LocalReplicas } from '../../cluster/tags/local-replicas.ts'

/**
 * After booting or resuming from suspension, the host collects gossip for this long before it makes
 * decisions.
 */
const SETTLE_MS = 3_000
const SETTLE_WITHOUT_CONTACT_MS = 12_000
/**
 * How long a newly started agent trusts the saved number of hosts. It needs that number because gossip
 * doesn't tell a new agent about failed members.
 */
const SAVED_HOSTS_MS = 600_000

export interface PlacementDecision {
  readonly effects: PlacementEffect[]
  /**
   * The local replicas to announce, keyed by service name. They must be announced before any `ask`
   * effect is carried out.
   */
  readonly locals: Map<string, LocalReplicas>
  /** The time at which `decide` must be called again, even if nothing changes. */
  readonly nextAtMs: number | undefined
}

/** Decides which replicas this host starts and stops. All times come from a monotonic clock. */
export class Placement {
  readonly #bootedAtMs: number
  readonly #saved: ReadonlyMap<string, SavedServicePlacement>
  readonly #services = new Map<string, ServicePlacement>()
  readonly #liveness = new PeerLiveness()
  readonly #returns = new FlapDetector()
  #knownHosts = new Map<string, number>()
  /**
   * The time at which the initial wait after booting ends. Undefined until this host sees an alive
   * member.
   */
  #settledAtMs: number | undefined
  #wokeAtMs = -Infinity
  #lastAskId = 0

  constructor(saved: SavedPlacement | undefined, nowMs: number) {
    this.#bootedAtMs = nowMs
    this.#saved = new Map(saved?.services.map(service => [service.name, service]))
    for (const [name, service] of this.#saved) this.#services.set(name, new ServicePlacement(service))
    // A host counts as flapping if it often returns after being down. Count a restart of the agent as
    // such a return (0 ms ago), but not the agent's very first start.
    const returnsMsAgo = saved === undefined ? [] : [...saved.returnsMsAgo, 0]
    for (const msAgo of returnsMsAgo) this.#returns.add(nowMs - msAgo)
  }

  /**
   * Decides which replicas to start or stop. Call it whenever the cluster changes, after `handleResponse`, at
   * `nextAtMs`, and again after starting or stopping a replica.
   */
  decide(world: PlacementInput, nowMs: number): PlacementDecision {
    const pass = new Pass(nowMs, () => ++this.#lastAskId)
    const isSettling = this.#isSettling(world, pass)
    const isUnstable = this.#returns.isFlapping(pass)
    const situation = { world, pass, liveness: this.#liveness, isSettling, isUnstable }
    this.#liveness.update(world, pass)
    this.#knownHosts = new Map(
      world.services.map(({ name }) => [name, this.#countHosts(name, situation)]),
    )
    for (const name of this.#services.keys())
      if (!this.#knownHosts.has(name)) this.#services.delete(name)
    for (const own of world.services) this.#getOrAddService(own).updateDesired(own, situation)
    const locals = new Map(
      world.services.map(own => [
        own.name,
        this.#getOrAddService(own).decide(own, situation, this.#computeStartLimit(own, situation)),
      ]),
    )
    this.#liveness.addDueProbes(pass)
    return { effects: pass.effects, locals, nextAtMs: pass.nextAtMs }
  }

  /** Receives a host's response to the `ask` effect with this id. */
  handleResponse(id: number, host: string, local: LocalReplicas, nowMs: number): void {
    this.#liveness.recordResponse(host, nowMs)
    for (const service of this.#services.values()) service.handleResponse(id, host, local)
  }

  /**
   * Discards state that may be stale. Call it after this agent was suspended or partitioned from the
   * cluster.
   */
  resetAfterAbsence(nowMs: number): void {
    this.#returns.add(nowMs)
    this.#wokeAtMs = nowMs
    this.#liveness.reset()
    for (const service of this.#services.values()) service.resetAfterAbsence()
  }

  toSaved(nowMs: number): SavedPlacement {
    const services = [...this.#services].map(([name, { desired }]) => ({
      name,
      desired,
      hosts: this.#knownHosts.get(name) ?? this.#saved.get(name)?.hosts ?? 0,
    }))
    return { returnsMsAgo: this.#returns.listRecentAgesMs(nowMs), services }
  }

  #getOrAddService({ name }: OwnService): ServicePlacement {
    const service = this.#services.get(name) ?? new ServicePlacement(undefined)
    this.#services.set(name, service)
    return service
  }

  #isSettling({ expectsPeers, peers }: PlacementInput, pass: Pass): boolean {
    if (!expectsPeers) {
      this.#settledAtMs = pass.nowMs
      return false
    }
    const aloneAtMs = this.#bootedAtMs + SETTLE_WITHOUT_CONTACT_MS
    if (pass.nowMs < aloneAtMs && peers.some(peer => peer.status === 'alive'))
      this.#settledAtMs ??= pass.nowMs + SETTLE_MS
    return !pass.hasReached(Math.max(this.#settledAtMs ?? aloneAtMs, this.#wokeAtMs + SETTLE_MS))
  }

  /** Counts the hosts that have a service, including this host and failed hosts. */
  #countHosts(service: string, { world, pass }: PassContext): number {
    const members = world.peers.filter(peer => peer.locals.has(service))
    const left = members.filter(peer => peer.status === 'left').length
    const saved = this.#saved.get(service)?.hosts ?? 0
    const trustsSavedCount =
      saved > 1 + members.length && !pass.hasReached(this.#bootedAtMs + SAVED_HOSTS_MS)
    return (trustsSavedCount ? saved : 1 + members.length) - left
  }

  /**
   * Returns how many replicas of the service this host may start. Normally there is no limit. However,
   * a host that can't reach most other hosts is probably on the minority side of a network partition.
   * It may then run at most twice its usual number of replicas, and services without any replica have
   * priority.
   */
  #computeStartLimit(own: OwnService, { world, pass }: PassContext): number {
    const knownHostsOf = ({ name }: OwnService) => this.#knownHosts.get(name) ?? 1
    const living = world.peers.filter(peer => peer.status === 'alive')
    const livingHosts = 1 + living.filter(peer => peer.locals.has(own.name)).length
    if (2 * livingHosts >= knownHostsOf(own) || isBalancerInSamePartition(own, world)) return Infinity

    const usual = sumOf(
      world.services,
      service => this.#getOrAddService(service).desired / knownHostsOf(service),
    )
    const countOf = ({ name, replicas }: OwnService) =>
      replicas.filter(replica => replica.state !== 'stopping').length +
      pass.effects.filter(effect => effect.kind === 'start' && effect.service === name).length
    const free = 2 * Math.ceil(usual) - sumOf(world.services, countOf)
    const servicesWithoutReplicas = world.services.filter(
      service =>
        service.capacity > 0 &&
        this.#getOrAddService(service).desired > 0 &&
        countOf(service) + sumOf(living, peer => peer.locals.get(service.name)?.serving ?? 0) === 0,
    )
    return servicesWithoutReplicas.includes(own)
      ? Math.min(free, 1)
      : free - servicesWithoutReplicas.length
  }
}

/**
 * Returns true if a load balancer is on this host's side of a network partition, and so needs this
 * host's replicas. That is the case if this host can reach a load balancer, or if this host is itself a
 * load balancer and considers one of the unreachable hosts to be down.
 */
function isBalancerInSamePartition({ pool }: OwnService, { peers, balancer }: PlacementInput): boolean {
  if (pool === undefined) return false
  return peers.some(peer =>
    peer.status === 'alive' ? peer.balancer !== undefined : balancer?.isDown(peer.name) === true,
  )
}
