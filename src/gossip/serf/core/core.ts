import { type Address, computeLargeClusterDelayMs, type Random } from '../../../base/tools/index.ts'
import { tryDecode } from '../../../base/codec/index.ts'
import {
  BroadcastQueue,
  type Member,
  NAME_LENGTH_MAX,
  retransmitLimit,
} from '../../memberlist/index.ts'
import { type Coordinate, decodePingPayload, encodePingPayload } from './coordinate.ts'
import { Coordinates } from './coordinates.ts'
import { type SerfEffect, warnAboutImplausibleTime, warning } from '../effects.ts'
import type { SerfState } from '../serf-types.ts'
import { LamportClock, type LTime } from '../lamport.ts'
import type { SerfMember } from '../member.ts'
import { type IntentOutcome, MemberTable } from './member-table.ts'
import { decodeSerfMessage, encodeSerfMessage, type Intent, type PushPullState } from '../messages.ts'
import { Queries, type QueriesConfig } from './queries.ts'
import { UserEvents } from './user-events.ts'

export interface SerfCoreConfig extends QueriesConfig {
  /**
   * Determines how often gossip sends each message: `retransmitMult` times the number of digits in the
   * member count. For example, 250 has three digits, so a cluster of 250 members sends a message 3 ×
   * `retransmitMult` times.
   */
  readonly retransmitMult: number
  readonly reconnectIntervalMs: number
  readonly reconnectTimeoutMs: number
  readonly tombstoneTimeoutMs: number
  readonly pruneDelayMs: number
  readonly userEventBytesMax: number
  /**
   * Whether the members vote on which node keeps its name if two nodes have the same name. Defaults to
   * true.
   */
  readonly resolveConflicts?: boolean
  /**
   * The Lamport times that were restored from Serf's snapshot file. Events and queries up to these
   * times aren't delivered again.
   */
  readonly restored?: { readonly clock: LTime; readonly eventClock: LTime; readonly queryClock: LTime }
}

const REAP_INTERVAL_MS = 15_000
const FAILED_MEMBER_PING_INTERVAL_MS = 1_000
const QUEUE_CHECK_INTERVAL_MS = 30_000
const QUEUE_DEPTH_WARNING = 128

/**
 * Serf's protocol as a state machine without I/O, layered on top of memberlist. Its methods return
 * effects, which the driver performs.
 */
export class SerfCore {
  readonly #config: SerfCoreConfig
  readonly #random: Random
  readonly clock: LamportClock
  readonly #members: MemberTable
  /** Join and leave messages to gossip. Serf calls such messages intents. */
  readonly #intents = new BroadcastQueue()
  readonly queries: Queries
  readonly events: UserEvents
  readonly #coordinates: Coordinates
  /** While this is true, the past user events that a peer sends during a join are ignored. */
  ignoresOldEvents = false
  #reapAtMs: number
  #reconnectAtMs: number
  #failedMemberPingAtMs: number
  #failedMemberPingCounter: number
  #queueCheckAtMs: number
  state: SerfState = 'alive'

  constructor(config: SerfCoreConfig, random: Random, nowMs: number) {
    this.clock = new LamportClock(config.wallMs)
    this.#config = config
    this.#random = random
    this.#coordinates = new Coordinates(random)
    const onRemove = (name: string) => this.#coordinates.forget(name)
    this.#members = new MemberTable(config.name, config, onRemove)
    this.queries = new Queries(config, this.#members, random)
    this.events = new UserEvents(config.userEventBytesMax, config.wallMs)
    if (config.restored !== undefined) {
      this.clock.witness(config.restored.clock)
      this.events.restoreClock(config.restored.eventClock)
      this.queries.restoreClock(config.restored.queryClock)
    }
    this.#reapAtMs = nowMs + REAP_INTERVAL_MS
    this.#reconnectAtMs = nowMs + config.reconnectIntervalMs
    this.#failedMemberPingAtMs = nowMs + FAILED_MEMBER_PING_INTERVAL_MS
    this.#failedMemberPingCounter = random.below(1000) // so that not all nodes ping the same member
    this.#queueCheckAtMs = nowMs + QUEUE_CHECK_INTERVAL_MS
  }

  members(): SerfMember[] {
    return this.#members.all()
  }

  member(name: string): SerfMember | undefined {
    return this.#members.get(name)
  }

  hasAlivePeer(): boolean {
    return this.#members.hasAlivePeer()
  }

  /** Returns statistics for `serf info`. */
  stats(): Record<string, string> {
    return {
      members: String(this.#members.size),
      failed: String(this.#members.count('failed')),
      left: String(this.#members.count('left')),
      member_time: String(this.clock.time()),
      event_time: String(this.events.clock.time()),
      query_time: String(this.queries.clock.time()),
      intent_queue: String(this.#intents.size),
      event_queue: String(this.events.queue.size),
      query_queue: String(this.queries.queue.size),
      coordinate_resets: String(this.#coordinates.resets),
    }
  }

  /**
   * Returns the network coordinate of a member or of this node. Undefined if the member was never
   * pinged.
   */
  coordinate(name: string): Coordinate | undefined {
    return name === this.#config.name ? this.#coordinates.own : this.#coordinates.get(name)
  }

  // Called by memberlist

  handleMemberChange(change: 'join' | 'leave' | 'update', member: Member, nowMs: number): SerfEffect[] {
    const effects = this.#members.apply(change, member, nowMs)
    // If a leave message arrived before this node knew the member, the message may be outdated. Give
    // the member a chance to refute it.
    return change === 'join' ? [...effects, ...this.#askMemberToConfirmLeave(member.name)] : effects
  }

  /** Returns the payload of this node's acks: its coordinate. */
  ackPayload(): Uint8Array {
    return encodePingPayload(this.#coordinates.own)
  }

  /** Updates the network coordinates from the ack of a direct ping. */
  handlePingAck(name: string, rttMs: number, payload: Uint8Array | undefined): SerfEffect[] {
    if (payload === undefined || payload.length === 0) return []
    // Don't store the coordinate of an unknown member, because nothing would ever delete it.
    if (this.#members.get(name) === undefined) return []
    const other = tryDecode(() => decodePingPayload(payload))
    if (other !== undefined && this.#coordinates.observe(name, other, rttMs / 1000)) return []
    const fields = { member: name, rttMs, bytes: payload.length }
    return [warning("ignored a member's invalid coordinate or round trip time", fields)]
  }

  /** Handles a Serf message from another node. */
  receive(body: Uint8Array, nowMs: number): SerfEffect[] {
    if (body.length === 0) return []
    const message = tryDecode(() => decodeSerfMessage(body))
    if (message === undefined)
      return [warning('ignored a malformed message', { type: body[0], bytes: body.length })]
    switch (message.type) {
      case 'join':
      case 'leave':
        return this.#receiveIntent(message, body, nowMs)
      case 'userEvent':
        return this.events.receive(message, body)
      case 'query':
        return this.queries.receive(message, body, nowMs)
      case 'queryResponse':
        return this.queries.receiveResponse(message, nowMs)
      case 'relay':
        return this.queries.forward(message)
      default:
        return [warning('ignored an unexpected type of message', { type: message.type })]
    }
  }

  /** The number of messages that gossip still has to send. */
  get queued(): number {
    return this.#intents.size + this.queries.queue.size + this.events.queue.size
  }

  /** Returns messages for the next packet: first intents, then queries, then user events. */
  takeBroadcasts(overheadPerMessage: number, budgetBytes: number): Uint8Array[] {
    const limit = retransmitLimit(this.#config.retransmitMult, this.#members.size)
    const packet: Uint8Array[] = []
    let bytesLeft = budgetBytes
    for (const queue of [this.#intents, this.queries.queue, this.events.queue]) {
      const messages = queue.takeForPacket(overheadPerMessage, bytesLeft, limit)
      for (const message of messages) bytesLeft -= message.length + overheadPerMessage
      packet.push(...messages)
    }
    return packet
  }

  /** Encodes this node's Serf state for a push/pull. */
  encodeLocalState(): Uint8Array {
    const members = this.members()
    return encodeSerfMessage({
      type: 'pushPull',
      ltime: this.clock.time(),
      eventLTime: this.events.clock.time(),
      queryLTime: this.queries.clock.time(),
      leftMembers: members.filter(member => member.status === 'left').map(member => member.name),
      // Omit members that are leaving, because the receiver treats each entry as a join. HashiCorp's
      // Serf includes them, with the result that some peers see a leaving member as alive and later as
      // failed.
      statusLTimes: new Map(
        members.flatMap(({ name, status, statusLTime }) =>
          status === 'leaving' ? [] : [[name, statusLTime]],
        ),
      ),
      events: this.events.recent(),
    })
  }

  /**
   * Merges the Serf state that a peer sent in a push/pull.
   * @param isJoin true if this node or the peer is joining the cluster
   */
  mergeState(bytes: Uint8Array, isJoin: boolean, nowMs: number): SerfEffect[] {
    const state = tryDecode(() => decodeSerfMessage(bytes))
    if (state?.type !== 'pushPull')
      return [warning('ignored a malformed push/pull state', { bytes: bytes.length })]
    // The peer sends the Lamport times that its next messages will have, whereas `witness` expects the
    // time of a message that was already sent, so subtract 1.
    const areWitnessed = [
      this.clock.witness(state.ltime - 1),
      this.events.clock.witness(state.eventLTime - 1),
      this.queries.clock.witness(state.queryLTime - 1),
    ]
    if (areWitnessed.includes(false)) return [{ kind: 'poisoned-peer' }]
    const effects = this.#mergeIntents(state, nowMs)
    if (isJoin && this.ignoresOldEvents) this.events.ignoreBefore(state.eventLTime)
    return [...effects, ...this.events.merge(state.events)]
  }

  /**
   * Handles a name conflict, in which the node at the address `rival` uses the same name as this node
   * or another member.
   */
  handleNameConflict(name: string, rival: Address, nowMs: number): SerfEffect[] {
    if (name !== this.#config.name)
      return [warning('two addresses are using the same member name', { member: name })]
    if (this.#config.resolveConflicts === false) {
      const sentence =
        'another node has the same name as this node; no vote is held, because conflict resolution is disabled'
      return [warning(sentence, { member: name })]
    }
    return this.state === 'alive' ? this.queries.startNameVote(rival, nowMs) : []
  }

  // Called by the driver for operations of this node

  /** Gossips that this node has joined. */
  broadcastJoin(nowMs: number): SerfEffect[] {
    const message = { type: 'join', ltime: this.clock.time(), node: this.#config.name } as const
    this.clock.increment()
    const { effects } = this.#members.applyJoinIntent(message.node, message.ltime, nowMs)
    this.#intents.add({ message: encodeSerfMessage(message) })
    return effects
  }

  /**
   * Gossips that a node is leaving, either voluntarily or by force. Before this node itself leaves, set
   * `state` to `leaving`, or the node will refute its own leave message.
   * @param options.directTo the names of members that also get the message directly
   * @param options.onTransmitted called once the message has been gossiped the required number of times
   */
  broadcastLeave(
    node: string,
    nowMs: number,
    options: { prune: boolean; directTo: readonly string[]; onTransmitted: () => void },
  ): SerfEffect[] {
    const { prune, directTo, onTransmitted } = options
    const ltime = this.clock.time()
    this.clock.increment()
    if (this.#mustRefuteLeave(node, ltime)) {
      onTransmitted()
      return this.broadcastJoin(nowMs)
    }
    const body = encodeSerfMessage({ type: 'leave', ltime, node, prune })
    // Check for an alive peer before calling `applyLeaveIntent`, which may mark the only peer as leaving.
    // That peer must still get the message, so that it can refute it.
    const hasPeer = this.hasAlivePeer()
    const { effects } = this.#members.applyLeaveIntent(node, ltime, prune, nowMs)
    if (hasPeer) this.#intents.add({ message: body, done: onTransmitted })
    else onTransmitted()
    if (directTo.length === 0) return effects
    return [...effects, { kind: 'send-until-acked', nodes: directTo, body }]
  }

  /** Runs the periodic tasks and timeouts that are due. It is safe to call at any time. */
  tick(nowMs: number): SerfEffect[] {
    const effects = [...this.#members.tick(nowMs), ...this.queries.tick(nowMs)]
    if (nowMs >= this.#reapAtMs) {
      this.#reapAtMs = nowMs + REAP_INTERVAL_MS
      effects.push(...this.#members.reap(nowMs))
      // A member that is marked as leaving may never have received the leave message about itself, so
      // give it a chance to refute the message.
      effects.push(...this.members().flatMap(({ name }) => this.#askMemberToConfirmLeave(name)))
    }
    if (nowMs >= this.#reconnectAtMs) {
      this.#reconnectAtMs = nowMs + this.#config.reconnectIntervalMs
      if (this.state === 'alive') effects.push(...this.#members.rejoinFailedMember(this.#random))
    }
    if (nowMs >= this.#failedMemberPingAtMs && this.#shouldPingFailedMembers()) {
      this.#failedMemberPingAtMs =
        nowMs + FAILED_MEMBER_PING_INTERVAL_MS + computeLargeClusterDelayMs(this.#members.all())
      effects.push(...this.#members.pingFailedMember(this.#failedMemberPingCounter++))
    }
    if (nowMs >= this.#queueCheckAtMs) {
      this.#queueCheckAtMs = nowMs + QUEUE_CHECK_INTERVAL_MS
      effects.push(...this.#warnAboutLongQueues())
    }
    return effects
  }

  nextTickMs(): number {
    const pingAtMs = this.#shouldPingFailedMembers()
      ? this.#failedMemberPingAtMs
      : Number.POSITIVE_INFINITY
    const periodicTaskAtMs = Math.min(this.#reapAtMs, this.#reconnectAtMs, this.#queueCheckAtMs)
    return Math.min(periodicTaskAtMs, pingAtMs, this.#members.nextTickMs(), this.queries.nextTickMs())
  }

  #shouldPingFailedMembers(): boolean {
    return this.state === 'alive' && this.#members.hasFailedMember()
  }

  /**
   * Applies the member list in a peer's push/pull, by treating each entry as a join or leave message
   * from that member.
   */
  #mergeIntents(state: PushPullState, nowMs: number): SerfEffect[] {
    const effects: SerfEffect[] = []
    const leftMembers = new Set(state.leftMembers)
    for (const node of leftMembers) {
      // `statusLTimes` may still contain the time of the member's join. Add 1, because a leave is only
      // accepted if it is later than the join.
      const ltime = (state.statusLTimes.get(node) ?? 0) + 1
      const outcome = this.#applyIntent({ type: 'leave', ltime, node, prune: false }, nowMs)
      effects.push(...outcome.effects)
      if (outcome.isAccepted) effects.push(...this.#askMemberToConfirmLeave(node))
    }
    for (const [node, ltime] of state.statusLTimes) {
      if (leftMembers.has(node)) continue
      effects.push(...this.#applyIntent({ type: 'join', ltime, node }, nowMs).effects)
    }
    return effects
  }

  /**
   * If this node has marked the member as leaving, sends the member a leave message about itself, so
   * that it can refute the message if it isn't really leaving. HashiCorp's Serf lacks this step, so
   * there a member can stay marked as leaving forever.
   */
  #askMemberToConfirmLeave(node: string): SerfEffect[] {
    const member = this.#members.get(node)
    if (member?.status !== 'leaving' || node === this.#config.name) return []
    const body = encodeSerfMessage({ type: 'leave', ltime: member.statusLTime, node, prune: false })
    return [{ kind: 'send-until-acked', nodes: [node], body }]
  }

  #receiveIntent(message: Intent, body: Uint8Array, nowMs: number): SerfEffect[] {
    const outcome = this.#applyIntent(message, nowMs)
    if (outcome.isAccepted) this.#intents.add({ message: body.slice() })
    return outcome.effects
  }

  #applyIntent(message: Intent, nowMs: number): IntentOutcome {
    const { node, ltime } = message
    if (node.length > NAME_LENGTH_MAX) return { effects: [], isAccepted: false }
    if (!this.clock.witness(ltime))
      return { effects: warnAboutImplausibleTime(message.type, ltime), isAccepted: false }
    if (message.type === 'join') return this.#members.applyJoinIntent(node, ltime, nowMs)
    if (!this.#mustRefuteLeave(node, ltime))
      return this.#members.applyLeaveIntent(node, ltime, message.prune, nowMs)
    return { effects: this.broadcastJoin(nowMs), isAccepted: false }
  }

  /**
   * Returns true if a leave message falsely claims that this node is leaving. Unlike HashiCorp's Serf,
   * Muster also refutes a leave message with the same Lamport time as this node's join, because such a
   * message could make other members show this node as `leaving`.
   */
  #mustRefuteLeave(node: string, ltime: LTime): boolean {
    const self = this.#members.get(this.#config.name)
    return self?.name === node && this.state === 'alive' && ltime >= self.statusLTime
  }

  #warnAboutLongQueues(): SerfEffect[] {
    const queues = { intent: this.#intents, query: this.queries.queue, event: this.events.queue }
    return Object.entries(queues).flatMap(([name, queue]) => {
      const depth = queue.size
      if (depth < QUEUE_DEPTH_WARNING) return []
      return [warning('many messages are waiting to be gossiped', { queue: name, depth })]
    })
  }
}
