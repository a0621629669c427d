import { assert, type Timer } from '../../../src/base/tools/index.ts'
import { toBalancerAnnouncement } from '../../../src/cluster/tags/index.ts'
import {
  type PlacementEffect,
  type OwnService,
  Placement,
  parseSavedPlacement,
  type PlacementInput,
} from '../../../src/replicas/placement/index.ts'
import {
  emptyLocalReplicas,
  type Peer,
  type LocalReplicas,
} from '../../../src/cluster/tags/local-replicas.ts'
import { type Entries, recordTags } from '../record-tags.ts'
import { BALANCER_ROLE } from '../../../src/cluster/tags/tags.ts'
import type { SimulatedMember } from '../simulated-member.ts'
import type { FleetPart, MachinePart, Service } from './parts.ts'
import { HealthChecks } from './health-checks.ts'

/**
 * Changes that arrive within this time are handled in a single pass. With 1 ms, a run with 50 hosts
 * takes several times as long.
 */
const WAKE_MS = 20
const CHECK_MS = 100
const JOIN_ALONE_MS = 1_000
const JOIN_MS = 30_000
/** An agent notices that it was frozen if the freeze lasted longer than this. */
const SLEEP_MS = 3_000
/**
 * If a member hasn't responded for this long, a drain relies on the member's last announcement. See
 * docs/reference/scaling.md.
 */
const BELIEVED_AFTER_MS = 10_000

/**
 * Stands in for the scheduler. It connects the real `Placement` class to the real gossip code and to a
 * machine's simulated replicas.
 */
export class Agent {
  locals: ReadonlyMap<string, LocalReplicas> = new Map()
  readonly #fleet: FleetPart
  readonly #machine: MachinePart
  readonly #member: SimulatedMember
  readonly #placement: Placement
  readonly #peers = new Map<string, Peer>()
  /** The members that have changed since the last pass. */
  readonly #changed = new Set<string>()
  /** For each host, the time of the first query that it hasn't answered since its last response. */
  readonly #unansweredSinceMs = new Map<string, number>()
  #balancerEntries: Entries | undefined
  #balancer: PlacementInput['balancer']
  #tagsJson = ''
  #timer: Timer | undefined
  #isWoken = false
  #isAlone = false
  #isStopped = false

  constructor(fleet: FleetPart, machine: MachinePart) {
    this.#fleet = fleet
    this.#machine = machine
    this.#member = fleet.cluster.start(machine.name)
    assert(this.#member.serf !== undefined, 'the cluster runs Serf')
    this.#member.serf.onChange = member => {
      this.#changed.add(member)
      this.wake()
    }
    const { disk } = machine
    const nowMs = fleet.clock.nowMs()
    const saved = disk && parseSavedPlacement(JSON.parse(JSON.stringify(disk.saved)), nowMs - disk.atMs)
    this.#placement = new Placement(saved, nowMs)
    if (machine.isBalancer) this.#check(new HealthChecks(fleet, machine.name))
    this.#pass()
    this.#join()
  }

  wake(): void {
    if (this.#isWoken) return
    this.#isWoken = true
    this.#after(WAKE_MS, () => {
      this.#isWoken = false
      this.#pass()
    })
  }

  noteSleep(sleptMs: number): void {
    if (sleptMs > SLEEP_MS) this.#placement.resetAfterAbsence(this.#fleet.clock.nowMs())
    this.wake()
  }

  /**
   * Returns the number of serving replicas that `host` announced, if the host is alive but hasn't
   * responded for `BELIEVED_AFTER_MS`. Otherwise, returns 0.
   */
  believed(host: string, service: string): number {
    const peer = this.#peers.get(host)
    const sinceMs = this.#unansweredSinceMs.get(host) ?? Infinity
    const isBelieved =
      peer?.status === 'alive' && this.#fleet.clock.nowMs() >= sinceMs + BELIEVED_AFTER_MS
    return isBelieved ? (peer.locals.get(service)?.serving ?? 0) : 0
  }

  stop(): void {
    this.#isStopped = true
    this.#timer?.cancel()
    this.#fleet.cluster.stop(this.#machine.name)
  }

  #after(delayMs: number, action: () => void): void {
    this.#machine.after(delayMs, () => this.#isStopped || action())
  }

  #join(): void {
    const { cluster, random } = this.#fleet
    const unknownMembers = cluster.running.filter(
      ({ name }) => name !== this.#machine.name && !this.#peers.has(name),
    )
    const member = unknownMembers[random.below(Math.max(1, unknownMembers.length))]
    if (member !== undefined) this.#member.join(member.address)
    this.#after(this.#peers.size === 0 ? JOIN_ALONE_MS : JOIN_MS, () => this.#join())
  }

  #check(checks: HealthChecks, lastKey = ''): void {
    const down = checks.run(this.#peers.values())
    const key = `${down.join()} ${[...this.#fleet.wanted].join()}`
    if (key !== lastKey) {
      this.#balancerEntries = {
        wanted: Object.fromEntries(this.#fleet.wanted),
        down: Object.fromEntries(down.map(name => [name, true] as const)),
      }
      this.#balancer = toBalancerAnnouncement({
        tags: { role: BALANCER_ROLE, ...recordTags(this.#balancerEntries) },
      })
      this.wake()
    }
    this.#after(CHECK_MS, () => this.#check(checks, key))
  }

  #pass(): void {
    const { clock } = this.#fleet
    this.#readMembers()
    let decision = this.#placement.decide(this.#observe(), clock.nowMs())
    while (decision.effects.map(effect => this.#perform(effect)).includes(true))
      decision = this.#placement.decide(this.#observe(), clock.nowMs())
    this.locals = decision.locals
    this.#announce()
    this.#machine.save(this.#placement)
    this.#timer?.cancel()
    // There are deliberately no periodic passes, because they would hide a missing `nextAtMs`.
    if (decision.nextAtMs !== undefined)
      this.#timer = clock.at(decision.nextAtMs, () =>
        this.#machine.run(() => this.#isStopped || this.#pass()),
      )
  }

  #readMembers(): void {
    for (const name of this.#changed) {
      const member = this.#member.serf?.core.member(name)
      if (member !== undefined && name !== this.#machine.name)
        this.#peers.set(name, this.#fleet.peerOf(member))
    }
    this.#changed.clear()
    const isAlone =
      this.#peers.size > 1 && [...this.#peers.values()].every(({ status }) => status === 'failed')
    if (this.#isAlone && !isAlone) this.#placement.resetAfterAbsence(this.#fleet.clock.nowMs())
    this.#isAlone = isAlone
  }

  #observe(): PlacementInput {
    const { name, isHost } = this.#machine
    return {
      self: name,
      services: isHost ? this.#fleet.config.services.map(service => this.#ownService(service)) : [],
      balancer: this.#balancer,
      peers: [...this.#peers.values()],
      expectsPeers: true,
    }
  }

  #ownService({ name, pool, min, max, perHost }: Service): OwnService {
    const { isDrained, isOutdated } = this.#machine
    const replicas = this.#machine.replicas.of(name)
    const capacity = perHost - replicas.length
    return {
      name,
      pool,
      min,
      max,
      replicas,
      capacity,
      unschedulable: capacity > 0 ? undefined : 'full',
      isDrained,
      isOutdated,
      deploy: 0,
      override: undefined,
      startMsMax: 60_000,
    }
  }

  /** @returns true if the replicas have changed */
  #perform(effect: PlacementEffect): boolean {
    if (effect.kind === 'ask') {
      for (const host of effect.hosts) this.#ask(effect.id, effect.service, host)
      return false
    }
    this.#fleet.noteEffect(this.#machine, effect)
    if (effect.kind === 'start') this.#machine.replicas.start(effect.service)
    else this.#machine.replicas.stop(effect.replica)
    return true
  }

  #ask(id: number, service: string, host: string): void {
    const { cluster, clock, config } = this.#fleet
    const asked = this.#fleet.machine(host)
    if (!this.#unansweredSinceMs.has(host)) this.#unansweredSinceMs.set(host, clock.nowMs())
    const take = (local: LocalReplicas | undefined) => {
      if (this.#isStopped || local === undefined) return
      this.#unansweredSinceMs.delete(host)
      this.#placement.handleResponse(id, host, local, clock.nowMs())
      this.wake()
    }
    if (config.trustsGossip) {
      const local = this.#peers.get(host)?.locals.get(service)
      return this.#after(0, () => take(local && { ...local, marked: 0 }))
    }
    const answer = () => {
      const local = asked.agent?.answer(service)
      cluster.network.packet(host, this.#machine.name, () => this.#machine.run(() => take(local)))
    }
    cluster.network.packet(this.#machine.name, host, () => asked.run(answer))
  }

  answer(service: string): LocalReplicas | undefined {
    if (this.#isWoken) this.#pass()
    return this.locals.get(service) ?? emptyLocalReplicas()
  }

  #announce(): void {
    const entries = { ...this.#balancerEntries, replicas: Object.fromEntries(this.locals) }
    const json = JSON.stringify(entries)
    if (json === this.#tagsJson) return
    this.#tagsJson = json
    this.#fleet.counts.tagChanges++
    const living = [...this.#peers.values()].filter(({ status }) => status === 'alive')
    const directTo = this.#fleet.config.sendsDirectly ? living.map(({ name }) => name) : []
    const tags = { ...(this.#balancerEntries && { role: BALANCER_ROLE }), ...recordTags(entries) }
    this.#fleet.cluster.setTags(this.#machine.name, tags, directTo)
  }
}
