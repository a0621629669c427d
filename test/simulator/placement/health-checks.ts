import type { Peer } from '../../../src/cluster/tags/local-replicas.ts'
import type { FleetPart } from './parts.ts'

/** How long HAProxy's health checks take to mark a server as down (fall) and as up again (rise). */
const FALL_MS = 1_100
const RISE_MS = 500

/**
 * A model of one load balancer's health checks. It checks whole hosts instead of individual servers.
 */
export class HealthChecks {
  readonly #fleet: FleetPart
  readonly #balancer: string
  readonly #hosts = new Map<string, { isDown: boolean; confirmedAtMs: number }>()

  constructor(fleet: FleetPart, balancer: string) {
    this.#fleet = fleet
    this.#balancer = balancer
  }

  /** Checks every host that announces servers. Returns those that are down, but alive in gossip. */
  run(peers: Iterable<Peer>): string[] {
    const { clock, cluster, config } = this.#fleet
    const pooled = config.services.filter(service => service.pool !== undefined)
    const down: string[] = []
    for (const { name, status, locals } of peers) {
      if (!pooled.some(service => (locals.get(service.name)?.serving ?? 0) > 0)) {
        this.#hosts.delete(name)
        continue
      }
      const machine = this.#fleet.machine(name)
      const passes =
        machine.isRunning &&
        pooled.some(service => machine.replicas.serving(service.name) > 0) &&
        cluster.network.connected(this.#balancer, name) &&
        cluster.network.connected(name, this.#balancer)
      const host = this.#hosts.get(name) ?? { isDown: false, confirmedAtMs: clock.nowMs() }
      this.#hosts.set(name, host)
      if (clock.nowMs() - host.confirmedAtMs >= (host.isDown ? RISE_MS : FALL_MS)) host.isDown = !passes
      if (host.isDown === !passes) host.confirmedAtMs = clock.nowMs()
      if (host.isDown && status === 'alive') down.push(name)
    }
    return down
  }
}
