import { type Address, ipFromBytes, type Random } from '../../base/tools/index.ts'
import { type QueuedTimer, TimerQueue } from './timer-queue.ts'
import { Awareness } from './awareness.ts'
import { BroadcastQueue } from './broadcast-queue.ts'
import type { SwimEffect, Delegate, SwimConfig } from './swim-types.ts'
import { addressOf, type MemberInfo, isUp, type Member } from './member.ts'
import { type SwimTable, PlainTable } from './swim-table.ts'
import { createLeaveMessage, Membership, type SwimContext } from './membership.ts'
import {
  type Ack,
  decodeMessage,
  encodeMessage,
  type IndirectPing,
  MEMBER_STATES,
  type PacketMessage,
  type Ping,
  type PingSource,
  type PushPull,
  type PushPullNode,
} from './wire/messages.ts'
import { FailureDetector } from './failure-detector.ts'
import { PacketSender } from './sender.ts'
import { findVersionIncompatibility } from './version-check.ts'

/**
 * Encodes and decodes messages. The simulator substitutes a codec that passes message objects through
 * without serializing them.
 */
export interface MessageCodec {
  encode(message: PacketMessage): Uint8Array
  /**
   * Decodes one message of a packet.
   * @throws if the message is invalid, in which case `Swim` drops it
   */
  decode(part: Uint8Array): PacketMessage
  /**
   * Returns an object equal to `info` that may be shared with other nodes, to save memory. By default,
   * `info` itself is used.
   */
  intern?(info: MemberInfo): MemberInfo
}

export interface SwimDeps {
  readonly random: Random
  readonly delegate: Delegate
  /** Returns the wall-clock time, from which the highest acceptable incarnation number is derived. */
  readonly wallMs: () => number
  readonly codec?: MessageCodec
  /** The member table, which must start out empty. Defaults to a `PlainTable`. */
  readonly table?: SwimTable
}

/**
 * If a timer is late by more than this, assume that the process was suspended rather than merely slow.
 */
const SUSPENDED_MS_MIN = 1000
/** The minimum interval between push/pulls that are triggered by pings from unknown nodes. */
const MEMBER_REQUEST_INTERVAL_MS_MIN = 1000

/**
 * The protocol of Go's memberlist (SWIM with Lifeguard) as a state machine without I/O. It is
 * deterministic: the same calls with the same random numbers produce the same effects.
 *
 * `Swim` keeps an internal clock that stops while the process is suspended, for example by SIGSTOP or
 * because the host sleeps. If a call arrives more than a second after the next timer was due, `Swim`
 * assumes a suspension and advances its clock by at most one gossip interval. As a result, no deadline
 * expires during a suspension, and waiting packets are read before any member becomes suspect.
 */
export class Swim {
  readonly #config: SwimConfig
  readonly #delegate: Delegate
  readonly #random: Random
  readonly #codec: MessageCodec
  readonly #timers = new TimerQueue()
  readonly #table: SwimTable
  readonly #membership: Membership
  readonly #sender: PacketSender
  readonly #failureDetector: FailureDetector
  readonly #context: SwimContext
  #effects: SwimEffect[] = []
  /**
   * The time of the next gossip round. It always advances by whole gossip intervals, even after an idle
   * period.
   */
  #nextGossipAtMs: number
  #gossipTimer: QueuedTimer | undefined
  /** The time of the latest call, on the internal clock, which excludes suspensions. */
  #atMs: number
  #suspendedMs = 0
  #askedForMembersAtMs = Number.NEGATIVE_INFINITY

  constructor(config: SwimConfig, deps: SwimDeps, nowMs: number) {
    this.#config = config
    this.#delegate = deps.delegate
    this.#random = deps.random
    this.#codec = deps.codec ?? { encode: encodeMessage, decode: decodeMessage }
    this.#table = deps.table ?? new PlainTable(deps.random)
    this.#context = {
      config,
      table: this.#table,
      queue: new BroadcastQueue(),
      awareness: new Awareness(config.awarenessMaxMultiplier),
      timers: this.#timers,
      conflictingNames: new Set(),
      wallMs: deps.wallMs,
      encode: message => this.#codec.encode(message),
      intern: info => this.#codec.intern?.(info) ?? info,
      emit: effect => void this.#effects.push(effect),
      log: (level, fields, sentence) =>
        void this.#effects.push({ kind: 'log', level, fields, sentence }),
    }
    this.#membership = new Membership(this.#context, nowMs)
    this.#sender = new PacketSender(this.#context, deps.delegate)
    this.#failureDetector = new FailureDetector(this.#context, this.#membership, this.#sender)
    this.#atMs = nowMs
    this.#nextGossipAtMs = this.#chooseFirstDueMs(config.gossipIntervalMs)
    this.#startTimers()
    this.#setGossipTimer()
  }

  get local(): Member {
    return this.#membership.local
  }

  get healthScore(): number {
    return this.#context.awareness.score
  }

  member(name: string): Member | undefined {
    return this.#table.get(name)
  }

  members(): IterableIterator<Member> {
    return this.#table.all()
  }

  aliveCount(): number {
    let count = 0
    for (const member of this.#table.all()) if (isUp(member)) count++
    return count
  }

  /**
   * Adds members as alive, without emitting events or gossiping. This is for simulations that start
   * with a complete cluster.
   */
  addAliveMembers(others: Iterable<Member>, nowMs: number): void {
    this.#membership.addAliveMembers(others, this.#advanceClock(nowMs))
  }

  /** Handles the messages of one packet, and drops any that are invalid. */
  receive(parts: readonly Uint8Array[], from: Address, nowMs: number): SwimEffect[] {
    const atMs = this.#advanceClock(nowMs)
    for (const part of parts) {
      const message = this.#decode(part)
      if (message !== undefined) this.#handleMessage(message, from, atMs)
    }
    return this.#takeEffects()
  }

  /** Runs all timers that are due. Safe to call early, late or twice. */
  tick(nowMs: number): SwimEffect[] {
    const atMs = this.#advanceClock(nowMs)
    const dueMs = this.#timers.nextDueMs()
    // A floating-point error can make `atMs` slightly less than `dueMs`, although the timer is
    // due.
    const isDue = dueMs !== undefined && nowMs >= dueMs + this.#suspendedMs
    this.#timers.runDue(isDue ? Math.max(atMs, dueMs) : atMs)
    return this.#takeEffects()
  }

  scheduleGossip(nowMs: number): void {
    this.#advanceClock(nowMs)
    this.#setGossipTimer()
  }

  nextTickMs(): number | undefined {
    const dueMs = this.#timers.nextDueMs()
    return dueMs === undefined ? undefined : dueMs + this.#suspendedMs
  }

  /**
   * Returns the ack for a ping that arrived over TCP, or undefined if the ping is addressed to another
   * node.
   */
  respondToStreamPing(ping: Ping): Ack | undefined {
    if (!this.#isPingForThisNode(ping)) return undefined
    return { type: 'ack', seqNo: ping.seqNo, payload: undefined }
  }

  handleStreamAck(seqNo: number): void {
    this.#failureDetector.handleStreamAck(seqNo)
  }

  handleSendError(node: string, nowMs: number): SwimEffect[] {
    this.#failureDetector.handleSendError(node, this.#advanceClock(nowMs))
    return this.#takeEffects()
  }

  createPushPull(join: boolean): PushPull {
    const nodes = Array.from(this.#table.all(), toPushPullNode)
    return { type: 'pushPull', join, nodes, userState: this.#delegate.localState(join) }
  }

  /**
   * Merges the member list from a peer's push/pull message. A long list can be merged in batches, with
   * one call for each batch.
   * @param part the batch of entries to apply in this call. The call for the first batch also checks
   *   the protocol versions of the whole list.
   * @returns the effects. If the peer's members and this node's members use incompatible protocol
   *   versions, `refused` contains the reason and nothing was applied.
   */
  merge(list: PushPull, nowMs: number, part = list.nodes): { effects: SwimEffect[]; refused?: string } {
    const atMs = this.#advanceClock(nowMs)
    const isFirst = part[0] === list.nodes[0]
    const refused = isFirst
      ? findVersionIncompatibility(list.nodes, () => this.#table.all())
      : undefined
    if (refused !== undefined) return { effects: this.#takeEffects(), refused }
    for (const entry of part) this.#membership.mergeNode(entry, atMs)
    return { effects: this.#takeEffects() }
  }

  /**
   * Announces new metadata. When that is done, an `announced` effect with `updateNumber` is emitted.
   * @param meta at most 512 bytes
   * @param directTo the names of members to send the metadata to directly, because gossip can take
   *   seconds
   */
  updateMeta(
    meta: Uint8Array,
    directTo: readonly string[],
    updateNumber: number,
    nowMs: number,
  ): SwimEffect[] {
    const atMs = this.#advanceClock(nowMs)
    // Don't announce metadata while leaving, because the alive message that carries it would undo the
    // leave.
    if (this.#membership.isLeaving) return [{ kind: 'announced', updateNumber }]
    this.#membership.setMeta(meta)
    const isAlone = this.#isAlone()
    const done = () => void this.#effects.push({ kind: 'announced', updateNumber })
    this.#membership.announceSelf(atMs, isAlone ? undefined : done)
    if (isAlone) done() // there is nobody to gossip to
    this.#sendUntilAcked(directTo, () => this.#membership.createOwnAliveMessage(), atMs)
    return this.#takeEffects()
  }

  sendUserMessageUntilAcked(names: readonly string[], body: Uint8Array, nowMs: number): SwimEffect[] {
    this.#sendUntilAcked(names, () => ({ type: 'user', body }), this.#advanceClock(nowMs))
    return this.#takeEffects()
  }

  /**
   * Pings a failed member, and joins it with a push/pull if it responds. The ping comes first because
   * it is cheaper than a push/pull.
   */
  pingFailedMember(node: string, to: Address, nowMs: number): SwimEffect[] {
    const atMs = this.#advanceClock(nowMs)
    const onAck = () => void this.#effects.push({ kind: 'push-pull', peer: to, join: true, node })
    if (!this.#membership.isLeaving) this.#failureDetector.pingOnce(node, to, atMs, { onAck })
    return this.#takeEffects()
  }

  pingMember(node: string, nowMs: number): SwimEffect[] {
    const atMs = this.#advanceClock(nowMs)
    const member = this.#table.get(node)
    const isOther = member !== undefined && !this.#membership.isLocal(member)
    if (isOther && isUp(member) && !this.#membership.isLeaving)
      this.#failureDetector.pingOnce(node, addressOf(member), atMs)
    return this.#takeEffects()
  }

  /**
   * Gossips that this node is leaving, and then emits the `left` effect. The node keeps responding to
   * pings until it stops, but no longer refutes suspicions.
   */
  leave(nowMs: number): SwimEffect[] {
    const atMs = this.#advanceClock(nowMs)
    const isAlone = this.#isAlone()
    this.#membership.leave(atMs)
    if (isAlone) this.#effects.push({ kind: 'left' })
    return this.#takeEffects()
  }

  #sendUntilAcked(names: readonly string[], create: () => PacketMessage, atMs: number): void {
    for (const name of names) {
      const member = this.#table.get(name)
      if (member?.state === 'alive' && !this.#membership.isLocal(member))
        this.#failureDetector.sendUntilAcked(member, create, atMs)
    }
  }

  #isAlone(): boolean {
    for (const member of this.#table.all())
      if (!this.#membership.isLocal(member) && isUp(member)) return false
    return true
  }

  #takeEffects(): SwimEffect[] {
    this.#setGossipTimer() // there may be new messages to gossip
    const effects = this.#effects
    this.#effects = []
    return effects
  }

  /**
   * Advances the internal clock to `nowMs` and returns its time, which excludes the periods in which
   * the process was suspended.
   */
  #advanceClock(nowMs: number): number {
    const dueMs = this.nextTickMs()
    if (dueMs !== undefined && nowMs - dueMs > SUSPENDED_MS_MIN) {
      const lastCallMs = this.#atMs + this.#suspendedMs
      const suspendedAtMs = Math.min(dueMs, lastCallMs + this.#config.gossipIntervalMs)
      this.#suspendedMs += nowMs - suspendedAtMs
      const lateMs = Math.round(nowMs - dueMs)
      this.#context.log('warn', { lateMs }, 'the process was suspended; extending all deadlines')
    }
    this.#atMs = nowMs - this.#suspendedMs
    return this.#atMs
  }

  #decode(part: Uint8Array): PacketMessage | undefined {
    try {
      return this.#codec.decode(part)
    } catch {
      return undefined
    }
  }

  #handleMessage(message: PacketMessage, from: Address, atMs: number): void {
    switch (message.type) {
      case 'ping':
        return this.#handlePing(message, from, atMs)
      case 'indirectPing':
        return this.#handleIndirectPing(message, from, atMs)
      case 'ack':
        return this.#failureDetector.handleAck(message, atMs)
      case 'nack':
        return this.#failureDetector.handleNack(message)
      case 'alive':
        return this.#membership.handleAlive(message, atMs)
      case 'suspect':
        return this.#membership.handleSuspect(message, atMs)
      case 'dead':
        return this.#membership.handleDead(message, atMs)
      case 'user':
        return void this.#effects.push({ kind: 'user', body: message.body })
    }
  }

  /** True if a ping is meant for this node. A ping without a name is meant for any node. */
  #isPingForThisNode({ node }: Ping): boolean {
    return node === '' || node === this.local.name
  }

  #handlePing(ping: Ping, from: Address, atMs: number): void {
    if (!this.#isPingForThisNode(ping)) return
    const prober = ping.sourceNode === undefined ? undefined : this.#table.get(ping.sourceNode)
    const to = chooseReplyAddress(ping, from)
    const payload = this.#delegate.ackPayload()
    this.#sender.sendWithGossip(to, prober, { type: 'ack', seqNo: ping.seqNo, payload })
    if (ping.sourceNode === undefined) return
    if (prober === undefined) this.#askForMembers(ping.sourceNode, to, atMs)
    else if (prober.state === 'left') this.#askToRefute(prober)
  }

  /**
   * Called when a member that is marked as left pings this node. The member has probably restarted with
   * a lower incarnation number, so its alive messages are ignored as stale. Sending it its own leave
   * message prompts it to refute that message with a higher number. Go's memberlist instead waits up to
   * a minute for the member's next push/pull.
   */
  #askToRefute(member: Member): void {
    this.#sender.sendWithoutGossip(member, [createLeaveMessage(member)])
  }

  /**
   * Starts a push/pull with an unknown peer that pinged this node. This happens after this node has
   * restarted and forgotten the other members.
   */
  #askForMembers(node: string, peer: Address, atMs: number): void {
    const isTooSoon = atMs - this.#askedForMembersAtMs < MEMBER_REQUEST_INTERVAL_MS_MIN
    if (node === '' || this.#membership.isLeaving || isTooSoon) return
    this.#askedForMembersAtMs = atMs
    this.#effects.push({ kind: 'push-pull', peer, join: true, node })
  }

  #handleIndirectPing(request: IndirectPing, from: Address, atMs: number): void {
    const ip = ipFromBytes(request.target)
    if (ip === undefined) return
    const target = { ip, port: request.port === 0 ? this.#config.port : request.port }
    this.#failureDetector.relayPing(request, chooseReplyAddress(request, from), target, atMs)
  }

  #startTimers(): void {
    const { probeIntervalMs, pushPullIntervalMs } = this.#config
    const probe = (atMs: number) => this.#failureDetector.startProbe(atMs)
    this.#repeat(this.#chooseFirstDueMs(probeIntervalMs), () => probeIntervalMs, probe)
    const pushPullMs = () => pushPullIntervalMs * computePushPullScale(this.#table.size)
    this.#repeat(this.#chooseFirstDueMs(pushPullIntervalMs), pushPullMs, () => this.#pushPull())
  }

  /**
   * Returns a random time for the first run of a periodic timer, so that the nodes don't all send at
   * the same time.
   */
  #chooseFirstDueMs(intervalMs: number): number {
    return this.#atMs + intervalMs * (1 + this.#random.float())
  }

  #repeat(dueMs: number, intervalMs: () => number, run: (atMs: number) => void): void {
    this.#timers.set(dueMs, atMs => {
      this.#repeat(Math.max(dueMs + intervalMs(), atMs), intervalMs, run)
      run(atMs)
    })
  }

  /**
   * Sets the gossip timer, but only if there is something to send, so that an idle agent doesn't wake
   * up.
   */
  #setGossipTimer(): void {
    const isIdle = this.#context.queue.size === 0 && this.#delegate.queued() === 0
    if (this.#gossipTimer !== undefined || isIdle) return
    const { gossipIntervalMs } = this.#config
    const lateMs = Math.max(0, this.#atMs - this.#nextGossipAtMs)
    this.#nextGossipAtMs += Math.ceil(lateMs / gossipIntervalMs) * gossipIntervalMs
    this.#gossipTimer = this.#timers.set(this.#nextGossipAtMs, atMs => {
      this.#gossipTimer = undefined
      this.#nextGossipAtMs += gossipIntervalMs
      this.#gossip(atMs)
    })
  }

  /**
   * Gossips to random members. Members that died recently are included, so that they can refute their
   * death. Alive members are served first, because each message is only sent a few times and dead
   * members don't pass it on.
   */
  #gossip(atMs: number): void {
    const { gossipNodes, gossipToTheDeadMs } = this.#config
    const getsGossip = (member: Member) =>
      !this.#membership.isLocal(member) &&
      (isUp(member) || (member.state === 'dead' && atMs - member.stateChangedAtMs <= gossipToTheDeadMs))
    const chosen = this.#table.randomMembers(gossipNodes, getsGossip)
    const aliveFirst = [...chosen.filter(isAlive), ...chosen.filter(member => !isAlive(member))]
    for (const member of aliveFirst) if (!this.#sender.sendGossip(member)) return // no gossip is left
  }

  #pushPull(): void {
    if (this.#membership.isLeaving) return
    const isPeer = (member: Member) => isAlive(member) && !this.#membership.isLocal(member)
    const [peer] = this.#table.randomMembers(1, isPeer)
    if (peer !== undefined)
      this.#effects.push({ kind: 'push-pull', peer: addressOf(peer), join: false, node: peer.name })
  }
}

/**
 * Returns the address to which a ping's ack should be sent. The address in the message is preferred,
 * because NAT may have rewritten `from`.
 */
function chooseReplyAddress({ sourceAddr, sourcePort = 0 }: PingSource, from: Address): Address {
  const ip = sourceAddr === undefined ? undefined : ipFromBytes(sourceAddr)
  return ip !== undefined && sourcePort > 0 ? { ip, port: sourcePort } : from
}

/**
 * Returns the factor by which the push/pull interval grows with the cluster: 1 for up to 32 members, 2
 * for up to 64, 3 for up to 128, and so on.
 */
export function computePushPullScale(members: number): number {
  return members <= 32 ? 1 : Math.ceil(Math.log2(members) - 5) + 1
}

const isAlive = (member: Member) => member.state === 'alive'

function toPushPullNode(member: Member): PushPullNode {
  const { name, addr, port, meta, incarnation, vsn, state } = member
  return { name, addr, port, meta, incarnation, state: MEMBER_STATES.indexOf(state), vsn }
}
