import type { Address, Random, Timer } from '../../src/base/tools/index.ts'
import {
  type MemberChange,
  type SwimEffect,
  encodeMessage,
  type Delegate,
  type Member,
  type PushPull,
  Swim,
  type SwimConfig,
} from '../../src/gossip/memberlist/index.ts'
import type { SimulatedNetwork } from './network.ts'
import type { SharedCodec } from './shared-codec.ts'
import { SimulatedSerf } from './simulated-serf.ts'
import type { VirtualClock } from './virtual-clock.ts'

/** The parts of the simulated cluster that its members use. */
export interface World {
  readonly clock: VirtualClock
  readonly random: Random
  readonly network: SimulatedNetwork
  /** The member that runs at this address. */
  at(address: Address): SimulatedMember | undefined
  /** Called when `observer` sees a change of `member`. */
  changed(observer: SimulatedMember, change: MemberChange, member: Member): void
}

const emptyDelegate: Delegate = {
  ackPayload: () => undefined,
  broadcasts: () => [],
  queued: () => 0,
  localState: () => new Uint8Array(0),
}

/**
 * Serf's `broadcast_timeout`. After this time, a member leaves even if its leave message hasn't been
 * retransmitted often enough.
 */
const LEAVE_TIMEOUT_MS = 5000

/**
 * One member of a simulated cluster. It runs memberlist's core and optionally Serf's core, and replaces
 * the drivers that would connect them to real sockets.
 */
export class SimulatedMember {
  readonly swim: Swim
  /** Undefined if the member runs memberlist alone. */
  readonly serf: SimulatedSerf | undefined
  readonly name: string
  readonly #world: World
  /** Messages that arrived while the member was suspended or slow. */
  readonly #backlog: (() => void)[] = []
  /** Outgoing messages that are held back while the member is slow. */
  readonly #outbox: (() => void)[] = []
  /** The failed members, if Serf isn't running. They stay here after memberlist has reaped them. */
  readonly #failed = new Map<string, Address>()
  #isSuspended = false
  #isSlow = false
  #isStopped = false
  #wake: { readonly atMs: number; readonly timer: Timer } | undefined

  constructor(world: World, config: SwimConfig, codec: SharedCodec, withSerf: boolean) {
    this.name = config.name
    this.#world = world
    const { random, clock } = world
    this.serf = withSerf ? this.#withSerf() : undefined
    const delegate = this.serf?.swimDelegate() ?? emptyDelegate
    this.swim = new Swim(
      config,
      { random, delegate, codec, table: codec.table(random), wallMs: () => clock.wallMs() },
      clock.nowMs(),
    )
    this.#perform(this.swim.tick(clock.nowMs()))
  }

  /** Adds `others` as alive members, as if they had joined long ago. Used for the `formed` option. */
  know(others: readonly Member[]): void {
    this.swim.addAliveMembers(others, this.#nowMs)
    if (this.serf === undefined) return
    for (const member of others) if (member.name !== this.name) this.serf.memberChanged('join', member)
  }

  get address(): Address {
    return { ip: this.swim.local.ip, port: this.swim.local.port }
  }

  sees(name: string): Member['state'] | undefined {
    return this.swim.member(name)?.state
  }

  join(peer: Address): void {
    this.#pushPull(peer, true, () => this.serf?.joined())
  }

  leave(): void {
    if (this.serf === undefined) return this.#perform(this.swim.leave(this.#nowMs))
    const leaveCluster = () => {
      if (!this.#isStopped) this.#perform(this.swim.leave(this.#nowMs))
    }
    this.serf.leave(leaveCluster)
    this.#world.clock.after(LEAVE_TIMEOUT_MS, leaveCluster)
  }

  updateMeta(meta: Uint8Array, tell: readonly string[] = []): void {
    this.#perform(this.swim.updateMeta(meta, tell, 0, this.#nowMs))
  }

  /**
   * Suspends the process for `forMs`, like SIGSTOP. In the meantime, incoming packets are queued and
   * timers have no effect.
   */
  suspend(forMs: number): void {
    this.#isSuspended = true
    this.#world.clock.after(forMs, () => {
      this.#isSuspended = false
      for (const arrive of this.#backlog.splice(0)) arrive()
      this.#perform(this.swim.tick(this.#nowMs))
      this.serf?.tick()
    })
  }

  /**
   * Makes the member slow to process messages, as in the Lifeguard paper's experiments. For `forMs`,
   * all of its incoming and outgoing messages are held back, but its timers keep running. Unlike a
   * suspension, the member can't detect this.
   */
  slow(forMs: number): void {
    this.#isSlow = true
    this.#world.clock.after(forMs, () => {
      this.#isSlow = false
      for (const send of this.#outbox.splice(0)) send()
      for (const arrive of this.#backlog.splice(0)) this.#arrived(arrive)
    })
  }

  stop(): void {
    this.#isStopped = true
    this.#wake?.timer.cancel()
    this.serf?.stop()
  }

  /**
   * Stands in for Serf's reconnect logic in a cluster without Serf. The more members have failed, the
   * more likely this member is to contact one of them.
   */
  rejoin(): void {
    if (this.#failed.size === 0) return
    const failed = [...this.#failed.values()]
    const { random } = this.#world
    if (random.float() > failed.length / Math.max(1, this.swim.aliveCount())) return
    const peer = failed[random.below(failed.length)]
    if (peer !== undefined) this.#pushPull(peer, true)
  }

  get #nowMs(): number {
    return this.#world.clock.nowMs()
  }

  #withSerf(): SimulatedSerf {
    return new SimulatedSerf(this.name, this.#world.clock, this.#world.random, {
      isAwake: () => !this.#isSuspended,
      greet: (node, to) => this.#perform(this.swim.pingFailedMember(node, to, this.#nowMs)),
      reconnect: peer => this.#pushPull(peer, true),
      tell: (nodes, body) =>
        this.#perform(this.swim.sendUserMessageUntilAcked(nodes, body, this.#nowMs)),
      queued: () => {
        this.swim.scheduleGossip(this.#nowMs)
        this.#arm()
      },
      send: (to, body) => this.#sendParts(to, [encodeMessage({ type: 'user', body })]),
    })
  }

  #perform(effects: readonly SwimEffect[]): void {
    for (const effect of effects) this.#performOne(effect)
    this.#arm()
  }

  #performOne(effect: SwimEffect): void {
    switch (effect.kind) {
      case 'send':
        return this.#sendParts(effect.to, effect.parts)
      case 'push-pull':
        return this.#pushPull(effect.peer, effect.join)
      case 'stream-ping':
        return this.#streamPing(effect)
      case 'changed':
        return this.#changed(effect)
      case 'user':
        return this.serf?.receive(effect.body)
      case 'conflict':
        return this.serf?.conflict(effect.existing.name, effect.other)
    }
  }

  #changed({ change, member }: Extract<SwimEffect, { kind: 'changed' }>): void {
    const { name, ip, port, state } = member
    this.#world.changed(this, change, member)
    if (this.serf !== undefined) this.serf.memberChanged(change, member)
    else if (state === 'dead') this.#failed.set(name, { ip, port })
    else this.#failed.delete(name)
  }

  #sendParts(to: Address, parts: readonly Uint8Array[]): void {
    const from = this.address
    this.#toPeer('packet', to, peer => peer.#perform(peer.swim.receive(parts, from, peer.#nowMs)))
  }

  /** @param done called once this member has merged the peer's member list */
  #pushPull(to: Address, join: boolean, done?: () => void): void {
    const list = this.swim.createPushPull(join)
    this.#toPeer('stream', to, peer => {
      const response = peer.swim.createPushPull(join)
      peer.#toPeer('stream', this.address, asker => {
        asker.#merge(response)
        if (asker === this) done?.()
      })
      peer.#merge(list)
    })
  }

  #merge(list: PushPull): void {
    const { effects, refused } = this.swim.merge(list, this.#nowMs)
    this.#perform(effects)
    if (refused === undefined) this.serf?.mergeState(list.userState, list.join)
  }

  #streamPing({ to, ping }: Extract<SwimEffect, { kind: 'stream-ping' }>): void {
    this.#toPeer('stream', to, peer => {
      if (peer.swim.respondToStreamPing(ping) === undefined) return
      peer.#toPeer('stream', this.address, asker => asker.swim.handleStreamAck(ping.seqNo))
    })
  }

  #toPeer(how: 'packet' | 'stream', to: Address, arrive: (peer: SimulatedMember) => void): void {
    if (this.#isSlow) return void this.#outbox.push(() => this.#toPeer(how, to, arrive))
    const peer = this.#world.at(to)
    if (peer === undefined || this.#isStopped) return
    this.#world.network[how](this.name, peer.name, () => peer.#arrived(() => arrive(peer)))
  }

  #arrived(handle: () => void): void {
    if (this.#isStopped) return
    if (this.#isSuspended || this.#isSlow) this.#backlog.push(handle)
    else handle()
  }

  #arm(): void {
    const dueMs = this.swim.nextTickMs()
    if (dueMs === undefined || this.#isStopped || this.#wake?.atMs === dueMs) return
    this.#wake?.timer.cancel()
    const timer = this.#world.clock.at(dueMs, () => {
      if (!this.#isSuspended) this.#perform(this.swim.tick(this.#nowMs))
    })
    this.#wake = { atMs: dueMs, timer }
  }
}
