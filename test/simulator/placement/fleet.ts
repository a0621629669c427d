import { assert, type Random } from '../../../src/base/tools/index.ts'
import { toPeer } from '../../../src/cluster/tags/index.ts'
import type { PlacementEffect } from '../../../src/replicas/placement/index.ts'
import type { Peer } from '../../../src/cluster/tags/local-replicas.ts'
import type { SerfMember } from '../../../src/gossip/serf/index.ts'
import { SimulatedCluster } from '../simulated-cluster.ts'
import { sum } from '../statistics.ts'
import type { VirtualClock } from '../virtual-clock.ts'
import { Machine } from './machine.ts'
import type { FleetConfig, FleetPart, MachinePart, Service } from './parts.ts'

/** The machines boot at random times within this period. */
const BOOT_MS = 1_000
/**
 * How long a lost replica still counts when a drain is checked, because the draining host can't know
 * about a very recent crash. It relies on an unresponsive host's announcement after 10 seconds.
 */
const UNKNOWN_LOSS_MS = 15_000

/**
 * The hosts and load balancers of a simulated cluster. The fleet knows the actual state of every
 * replica, and checks each drain against that state.
 */
export class Fleet implements FleetPart {
  readonly config: FleetConfig
  readonly cluster: SimulatedCluster
  readonly clock: VirtualClock
  readonly random: Random
  readonly machines: readonly Machine[]
  readonly hosts: readonly Machine[]
  /** The desired replica count of each pool, which is the same on all load balancers. */
  readonly wanted = new Map<string, number>()
  readonly counts = { starts: 0, stops: 0, moves: 0, drains: 0, tagChanges: 0 }
  /** A description of each drain or planned event that left too few replicas. */
  readonly violations: string[] = []
  onNews: ((line: string) => void) | undefined
  #losses: { readonly host: string; readonly service: string; readonly atMs: number }[] = []
  /** Caches parsed tags, so that up to 50 hosts don't each have to parse every new tag. */
  readonly #peers = new Map<string, Peer>()

  constructor(config: FleetConfig) {
    const { seed, hosts, balancers, hasBalancersOnHosts, loss } = config
    this.config = config
    this.cluster = new SimulatedCluster({ members: 0, seed, loss, serf: true })
    this.clock = this.cluster.clock
    this.random = this.cluster.random
    const length = hasBalancersOnHosts ? hosts : hosts + balancers
    this.machines = Array.from({ length }, (_, i) => {
      const isBalancer = hasBalancersOnHosts ? i < balancers : i >= hosts
      return new Machine(this, `m${i + 1}`, { isHost: i < hosts, isBalancer })
    })
    this.hosts = this.machines.slice(0, hosts)
    for (const { pool, min } of config.services) if (pool !== undefined) this.wanted.set(pool, min)
    for (const machine of this.machines)
      this.clock.after(this.between(0, BOOT_MS), () => machine.boot())
    this.clock.advance(BOOT_MS)
  }

  machine(name: string): Machine {
    const machine = this.machines[Number(name.slice(1)) - 1]
    assert(machine !== undefined, `${name} is a machine`)
    return machine
  }

  /** Returns the service's desired replica count, which this simulation calls N. */
  desiredOf({ pool, min }: Service): number {
    return this.wanted.get(pool ?? '') ?? min
  }

  /** Counts the serving replicas, including those on hosts that are frozen or unreachable. */
  serving(service: string): number {
    return sum(this.hosts.map(host => host.replicas.serving(service)))
  }

  /**
   * Returns true if every service has exactly N replicas, all of them are serving, and none is on a
   * drained or outdated host.
   */
  isExact(): boolean {
    return this.config.services.every(service => {
      const hosts = this.hosts.filter(host => host.replicas.of(service.name).length > 0)
      const all = hosts.flatMap(host => host.replicas.of(service.name))
      return (
        all.length === this.desiredOf(service) &&
        all.every(({ state }) => state === 'serving') &&
        hosts.every(host => !host.isDrained && !host.isOutdated)
      )
    })
  }

  between(min: number, max: number): number {
    return min + this.random.float() * (max - min)
  }

  say(line: string): void {
    this.onNews?.(`${(this.clock.nowMs() / 1_000).toFixed(2).padStart(8)} s  ${line}`)
  }

  peerOf(member: SerfMember): Peer {
    const key = JSON.stringify([member.name, member.status, member.tags])
    const peer = this.#peers.get(key) ?? withCachedVerdicts(toPeer(member))
    this.#peers.set(key, peer)
    return peer
  }

  noteEffect({ name }: MachinePart, effect: Exclude<PlacementEffect, { kind: 'ask' }>): void {
    this.counts[effect.kind === 'start' ? 'starts' : 'stops']++
    if (effect.cause.code === 'rebalance') this.counts.moves++
    this.say(`  ${name} ${effect.kind}s ${effect.service}: ${Object.values(effect.cause).join(' ')}`)
  }

  noteLoss({ name }: MachinePart, service: string): void {
    this.#losses.push({ host: name, service, atMs: this.clock.nowMs() })
  }

  /**
   * Checks that a drain leaves at least N replicas. Because the host may not know yet that N has
   * increased, the host's own desired count applies if it is lower.
   */
  noteDrain(machine: MachinePart, name: string): void {
    this.counts.drains++
    this.#losses = this.#losses.filter(({ atMs }) => atMs > this.clock.nowMs() - UNKNOWN_LOSS_MS)
    const service = this.config.services.find(candidate => candidate.name === name)
    assert(service !== undefined, `${name} is a service`)
    const desired = Math.min(
      this.desiredOf(service),
      machine.agent?.locals.get(name)?.desired ?? Infinity,
    )
    const counted = this.hosts.map(host => {
      const lost = this.#losses.filter(loss => loss.host === host.name && loss.service === name)
      const believed = machine.agent?.believed(host.name, name) ?? 0
      return Math.max(host.replicas.serving(name) + lost.length, believed)
    })
    if (sum(counted) >= desired) return
    const left = this.serving(name)
    this.noteViolation(`a drain on ${machine.name} left ${left} of ${desired} replicas of ${name}`)
  }

  noteViolation(sentence: string): void {
    this.violations.push(sentence)
    this.say(`WRONG: ${sentence}`)
  }
}

/** Caches the results of `isDown`, whose hashing would otherwise take up most of the run time. */
function withCachedVerdicts(peer: Peer): Peer {
  const { balancer } = peer
  if (balancer === undefined) return peer
  const verdicts = new Map<string, boolean>()
  const isDown = (host: string) => {
    const verdict = verdicts.get(host) ?? balancer.isDown(host)
    verdicts.set(host, verdict)
    return verdict
  }
  return { ...peer, balancer: { ...balancer, isDown } }
}
