import type { Address, Random, Timer } from '../../src/base/tools/index.ts'
import {
  type MemberChange,
  type Delegate,
  type Member,
  PROFILES,
} from '../../src/gossip/memberlist/index.ts'
import { isMemberEvent, SerfCore, type SerfEffect } from '../../src/gossip/serf/index.ts'
import type { VirtualClock } from './virtual-clock.ts'

/** The memberlist functions that Serf uses. `SimulatedMember` provides them. */
export interface SerfFloor {
  isAwake(): boolean
  greet(node: string, to: Address): void
  /** Does a push/pull with a failed member. */
  reconnect(peer: Address): void
  /** Sends a user message to each node, and repeats it until the node has acked it. */
  tell(nodes: readonly string[], body: Uint8Array): void
  /** Called when Serf has messages to gossip. */
  queued(): void
  /** Sends a user message once. */
  send(to: Address, body: Uint8Array): void
}

const DAY_MS = 86_400_000

/** Runs Serf's core on a simulated member, in place of the driver that a real agent uses. */
export class SimulatedSerf {
  readonly core: SerfCore
  /** How many times each user event was delivered, by event name. */
  readonly delivered = new Map<string, number>()
  /**
   * Called when Serf's view of a member changes. If the member is flapping, this can happen later than
   * the change in memberlist's view.
   */
  onChange: ((member: string) => void) | undefined
  readonly #name: string
  readonly #clock: VirtualClock
  readonly #floor: SerfFloor
  #wake: { atMs: number; timer: Timer } | undefined
  #isStopped = false

  constructor(name: string, clock: VirtualClock, random: Random, floor: SerfFloor) {
    this.#name = name
    this.#clock = clock
    this.#floor = floor
    this.core = new SerfCore({ ...configOf(name), wallMs: () => clock.wallMs() }, random, clock.nowMs())
  }

  /** The delegate that memberlist calls. */
  swimDelegate(): Delegate {
    return {
      ackPayload: () => undefined,
      broadcasts: (overhead, budget) => this.core.takeBroadcasts(overhead, budget),
      queued: () => this.core.queued,
      localState: () => this.core.encodeLocalState(),
    }
  }

  memberChanged(change: MemberChange, member: Member): void {
    this.#perform(this.core.handleMemberChange(change, member, this.#nowMs))
  }

  receive(body: Uint8Array): void {
    this.#perform(this.core.receive(body, this.#nowMs))
  }

  mergeState(state: Uint8Array, join: boolean): void {
    if (state.length > 0) this.#perform(this.core.mergeState(state, join, this.#nowMs))
  }

  conflict(name: string, rival: Address): void {
    this.#perform(this.core.handleNameConflict(name, rival, this.#nowMs))
  }

  joined(): void {
    if (this.core.state === 'alive') this.#perform(this.core.broadcastJoin(this.#nowMs))
  }

  /** @param onTransmitted called once the leave message has been retransmitted often enough */
  leave(onTransmitted: () => void): void {
    const options = { prune: false, directTo: [], onTransmitted }
    this.core.state = 'leaving'
    this.#perform(this.core.broadcastLeave(this.#name, this.#nowMs, options))
  }

  userEvent(name: string): void {
    this.#perform(this.core.events.send(name, new Uint8Array(0), false))
  }

  tick(): void {
    this.#perform(this.core.tick(this.#nowMs))
  }

  stop(): void {
    this.#isStopped = true
    this.#wake?.timer.cancel()
  }

  get #nowMs(): number {
    return this.#clock.nowMs()
  }

  #perform(effects: readonly SerfEffect[]): void {
    for (const effect of effects) this.#performOne(effect)
    if (this.core.queued > 0) this.#floor.queued()
    this.#arm()
  }

  #performOne(effect: SerfEffect): void {
    if (effect.kind === 'send') this.#floor.send(effect.to, effect.body)
    else if (effect.kind === 'send-until-acked') this.#floor.tell(effect.nodes, effect.body)
    else if (effect.kind === 'ping-failed-member') this.#floor.greet(effect.node, effect.to)
    else if (effect.kind === 'join-failed-member') this.#reconnect(effect.address)
    else if (effect.kind === 'member-changed') this.onChange?.(effect.member.name)
    else if (effect.kind === 'event') this.#happened(effect.event)
  }

  #happened(event: Extract<SerfEffect, { kind: 'event' }>['event']): void {
    if (isMemberEvent(event)) for (const { name } of event.members) this.onChange?.(name)
    if (event.kind === 'user') this.delivered.set(event.name, (this.delivered.get(event.name) ?? 0) + 1)
  }

  /** @param address in the format `name/ip:port` */
  #reconnect(address: string): void {
    const [, ip = '', port = ''] = /\/([^/:]+):(\d+)$/.exec(address) ?? []
    this.#floor.reconnect({ ip, port: Number(port) })
  }

  #arm(): void {
    const atMs = this.core.nextTickMs()
    if (this.#isStopped || this.#wake?.atMs === atMs) return
    this.#wake?.timer.cancel()
    const timer = this.#clock.at(atMs, () => {
      this.#wake = undefined
      if (this.#floor.isAwake()) this.tick()
    })
    this.#wake = { atMs, timer }
  }
}

/** Serf's default settings. */
function configOf(name: string) {
  return {
    name,
    retransmitMult: PROFILES.lan.retransmitMult,
    gossipIntervalMs: PROFILES.lan.gossipIntervalMs,
    reconnectIntervalMs: 30_000,
    reconnectTimeoutMs: DAY_MS,
    tombstoneTimeoutMs: DAY_MS,
    pruneDelayMs: 6000,
    userEventBytesMax: 512,
    queryBytesMax: 1024,
    queryResponseBytesMax: 1024,
  }
}
