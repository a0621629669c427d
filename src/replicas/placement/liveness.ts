/** Detects dead hosts sooner than gossip, which takes at least 7 seconds. */
import type { Pass } from './pass.ts'
import { FlapDetector } from './flap-detector.ts'
import { isSameLocalReplicas, type PlacementInput } from './placement-input.ts'
import type { Peer } from '../../cluster/tags/local-replicas.ts'

/**
 * A host counts as silent after this many unanswered queries. The limit can be low, because a false
 * alarm only starts one extra replica.
 */
const TRIES = 2
const PROBE_TIMEOUT_MS = 150
/** The pause before a host is probed again, whether or not it responded to the previous probe. */
const ASK_AGAIN_MS = 1_000

interface WatchedPeer {
  peer: Peer
  heardAtMs: number
  /**
   * The state of the queries since the host's last sign of life. Undefined while the host is not
   * suspected.
   */
  probe: { tries: number; nextAtMs: number; isSilent: boolean } | undefined
  isLost: boolean
  readonly returns: FlapDetector
}

/**
 * Tracks which peers are silent (they don't respond to probes), lost (silent, and reported as down by
 * the load balancers) or flapping.
 */
export class PeerLiveness {
  readonly #watched = new Map<string, WatchedPeer>()
  #world: PlacementInput | undefined
  #balancers: readonly Pick<Peer, 'name' | 'balancer'>[] = []

  /**
   * Updates the peers from `world`, and starts probing the hosts that a load balancer reports as down.
   */
  update(world: PlacementInput, pass: Pass): void {
    this.#world = world
    if (world.services.length === 0) return this.reset()
    for (const peer of world.peers) this.#updatePeer(peer, pass)
    if (this.#watched.size > world.peers.length)
      for (const name of this.#watched.keys())
        if (!world.peers.some(peer => peer.name === name)) this.#watched.delete(name)
    this.#balancers = [
      { name: world.self, balancer: world.balancer },
      ...world.peers.filter(peer => peer.status === 'alive'),
    ].filter(node => node.balancer !== undefined)
    for (const watched of this.#watched.values()) this.#updateLostState(watched, world, pass)
  }

  /** Starts probing a host or a load balancer, unless it responded within the last `ASK_AGAIN_MS`. */
  suspect(host: string, pass: Pass): void {
    const watched = this.#watched.get(host)
    if (watched === undefined) return
    if (pass.hasReached(watched.heardAtMs + ASK_AGAIN_MS))
      watched.probe ??= { tries: 0, nextAtMs: pass.nowMs, isSilent: false }
  }

  /** Adds the probes that are due to the effects of the pass. */
  addDueProbes(pass: Pass): void {
    const due: Peer[] = []
    for (const { peer, probe } of this.#watched.values()) {
      if (probe === undefined || !pass.hasReached(probe.nextAtMs)) continue
      probe.tries++
      probe.nextAtMs = pass.nowMs + (probe.isSilent ? ASK_AGAIN_MS : PROBE_TIMEOUT_MS)
      pass.wakeAt(probe.nextAtMs)
      due.push(peer)
    }
    for (const [service, peers] of Map.groupBy(due, peer => this.#findSharedService(peer))) {
      const names = peers.map(peer => peer.name)
      // A probe is a request for the peer's local replicas of one service. If the peer is a load
      // balancer that shares no service with this host, any service will do, because the peer still
      // responds, just without replicas.
      pass.askForLocalReplicas(service ?? this.#world?.services[0]?.name ?? '', names)
    }
  }

  recordResponse(host: string, nowMs: number): void {
    const watched = this.#watched.get(host)
    if (watched === undefined) return
    if (watched.isLost) watched.returns.add(nowMs)
    Object.assign(watched, { heardAtMs: nowMs, probe: undefined, isLost: false })
  }

  /**
   * Forgets which peers are silent or lost. That information is unreliable if this host was itself
   * suspended or partitioned from the cluster.
   */
  reset(): void {
    this.#watched.clear()
  }

  isSilent(host: string): boolean {
    return this.#watched.get(host)?.probe?.isSilent === true
  }

  /**
   * Returns true if the host stopped responding while the load balancers reported it as down, and it
   * has shown no sign of life since.
   */
  isLost(host: string): boolean {
    return this.#watched.get(host)?.isLost === true
  }

  /**
   * Returns true if all load balancers report the host's servers as down. Load balancers that don't
   * respond are ignored, and so is the host itself.
   */
  isDown(host: string): boolean {
    const reports = this.#listBalancerReports(host)
    return reports.length > 0 && reports.every(report => report.saysDown)
  }

  isFlapping(host: string, pass: Pass): boolean {
    return this.#watched.get(host)?.returns.isFlapping(pass) === true
  }

  #updatePeer(peer: Peer, pass: Pass): void {
    const watched = this.#watched.get(peer.name)
    if (watched === undefined) {
      const returns = new FlapDetector()
      this.#watched.set(peer.name, {
        peer,
        heardAtMs: -Infinity,
        probe: undefined,
        isLost: false,
        returns,
      })
      return
    }
    const { peer: before, probe, isLost } = watched
    watched.peer = peer
    const isAlive = peer.status === 'alive'
    const hasNews = probe !== undefined && !haveSameLocalReplicas(peer, before)
    const hasBooted = peer !== before && isSettling(peer) && !isSettling(before)
    if (isAlive && (before.status !== 'alive' || (isLost && hasNews) || hasBooted))
      watched.returns.add(pass.nowMs)
    if (!isAlive || hasNews) Object.assign(watched, { probe: undefined, isLost: false })
    else if (probe !== undefined && probe.tries >= TRIES && pass.nowMs >= probe.nextAtMs)
      probe.isSilent = true
  }

  #updateLostState(watched: WatchedPeer, world: PlacementInput, pass: Pass): void {
    const { name, status, locals } = watched.peer
    if (status !== 'alive' || watched.isLost) return
    const hasServers = world.services.some(
      service => service.pool !== undefined && (locals.get(service.name)?.serving ?? 0) > 0,
    )
    const reports = hasServers ? this.#listBalancerReports(name) : []
    if (!reports.some(report => report.saysDown)) return
    this.suspect(name, pass)
    // Also probe the load balancers that don't report the host as down, because they may have failed
    // too.
    for (const report of reports) if (!report.saysDown) this.suspect(report.name, pass)
    watched.isLost = this.isSilent(name) && this.isDown(name)
  }

  #listBalancerReports(host: string): { name: string; saysDown: boolean }[] {
    return this.#balancers
      .filter(({ name }) => name !== host && !this.isSilent(name))
      .map(({ name, balancer }) => ({ name, saysDown: balancer?.isDown(host) === true }))
  }

  #findSharedService(peer: Peer): string | undefined {
    return this.#world?.services.find(service => peer.locals.has(service.name))?.name
  }
}

function isSettling({ locals }: Peer): boolean {
  return [...locals.values()].some(local => local.isSettling)
}

function haveSameLocalReplicas({ locals: a }: Peer, { locals: b }: Peer): boolean {
  return (
    a.size === b.size && [...a].every(([service, local]) => isSameLocalReplicas(local, b.get(service)))
  )
}
