import { type Address, ipFromBytes, type Random } from '../../base/tools/index.ts'
import { type QueuedTimer, TimerQueue } from './timer-queue.ts'
import { Awareness } from './awareness.ts'
import { BroadcastQueue } from './broadcast-queue.ts'
import type { SwimEffect, Delegate, SwimConfig } from './swim-types.ts'
import { addressOf, type MemberInfo, isUp, type Member } from './member.ts'
import { type SwimTable, PlainTable } from './swim-table.ts'
import { leaveMessage, Membership, type SwimContext } from './membership.ts'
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
import { Sender } from './sender.ts'
import { incompatibilityError } from './version-check.ts'

/**
 * Encodes and decodes messages. The simulator has its own codec, which passes objects on
 * instead of bytes.
 */
export interface MessageCodec {
  encode(message: PacketMessage): Uint8Array
  /** @throws if the message is invalid. It is then dropped */
  decode(part: Uint8Array): PacketMessage
  /** Returns a shared object with the same fields, to save memory. Default: returns `info`. */
  intern?(info: MemberInfo): MemberInfo
}

export interface SwimDeps {
  readonly random: Random
  readonly delegate: Delegate
  /** Returns the wall clock, which limits the incarnations. */
  readonly wallMs: () => number
  readonly codec?: MessageCodec
  /** Must be empty. Default: a `PlainTable`. */
  readonly table?: SwimTable
}

/** If a timer is late by more than this, the process was suspended, and not just slow. */
const SUSPENDED_MS_MIN = 1000
/** Pings from unknown nodes start at most one push/pull in this time. */
const ASK_INTERVAL_MS_MIN = 1000

/**
 * The protocol of Go's memberlist (SWIM with Lifeguard) without I/O, as a state machine. The
 * same calls with the same random numbers have the same effects.
 *
 * `Swim` has its own clock, which stops while the process is suspended (SIGSTOP, a sleeping
 * host). If a call comes more than a second after the next timer was due, `Swim` assumes a
 * suspension, and the clock advances by one gossip interval at most. So no deadline ends
 * during a suspension, and waiting packets are read before a member becomes suspect.
 */
export class Swim {
  readonly #config: SwimConfig
  readonly #delegate: Delegate
  readonly #random: Random
  readonly #codec: MessageCodec
  readonly #timers = new TimerQueue()
  readonly #table: SwimTable
  readonly #membership: Membership
  readonly #sender: Sender
  readonly #failureDetector: FailureDetector
  readonly #context: SwimContext
  #effects: SwimEffect[] = []
  /**
   * The time of the next gossip round. It always advances by whole gossip intervals, even after an idle
   * period.
   */
  #nextGossipAtMs: number
  #gossipTimer: QueuedTimer | undefined
  /** Time of the last call, by the clock of `Swim`. */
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
    this.#sender = new Sender(this.#context, deps.delegate)
    this.#failureDetector = new FailureDetector(this.#context, this.#membership, this.#sender)
    this.#atMs = nowMs
    this.#nextGossipAtMs = this.#firstDueMs(config.gossipIntervalMs)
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
   * Adds alive members without events and gossip. For simulations that start with a complete
   * cluster.
   */
  addAlive(others: Iterable<Member>, nowMs: number): void {
    this.#membership.addAlive(others, this.#advance(nowMs))
  }

  /** Handles the messages of one packet. Invalid ones are dropped. */
  receive(parts: readonly Uint8Array[], from: Address, nowMs: number): SwimEffect[] {
    const atMs = this.#advance(nowMs)
    for (const part of parts) {
      const message = this.#decode(part)
      if (message !== undefined) this.#handleMessage(message, from, atMs)
    }
    return this.#takeEffects()
  }

  /** Runs all timers that are due. Safe to call early, late or twice. */
  tick(nowMs: number): SwimEffect[] {
    const atMs = this.#advance(nowMs)
    const dueMs = this.#timers.nextMs()
    // A floating-point error can make `atMs` slightly less than `dueMs`, although the timer is
    // due.
    const isDue = dueMs !== undefined && nowMs >= dueMs + this.#suspendedMs
    this.#timers.runDue(isDue ? Math.max(atMs, dueMs) : atMs)
    return this.#takeEffects()
  }

  scheduleGossip(nowMs: number): void {
    this.#advance(nowMs)
    this.#setGossipTimer()
  }

  nextTickMs(): number | undefined {
    const dueMs = this.#timers.nextMs()
    return dueMs === undefined ? undefined : dueMs + this.#suspendedMs
  }

  /**
   * Answers a ping over TCP.
   * @returns undefined if the ping is for a node with another name
   */
  answerStreamPing(ping: Ping): Ack | undefined {
    if (!this.#mustAnswer(ping)) return undefined
    return { type: 'ack', seqNo: ping.seqNo, payload: undefined }
  }

  handleStreamAck(seqNo: number): void {
    this.#failureDetector.handleStreamAck(seqNo)
  }

  handleSendError(node: string, nowMs: number): SwimEffect[] {
    this.#failureDetector.handleSendError(node, this.#advance(nowMs))
    return this.#takeEffects()
  }

  createPushPull(join: boolean): PushPull {
    const nodes = Array.from(this.#table.all(), toPushPullNode)
    return { type: 'pushPull', join, nodes, userState: this.#delegate.localState(join) }
  }

  /**
   * Applies the peer's message of a push/pull.
   * @param part the entries to apply now. The whole list is checked with the first part
   * @returns `refused`: the error if the lists are incompatible. Then nothing was applied
   */
  merge(list: PushPull, nowMs: number, part = list.nodes): { effects: SwimEffect[]; refused?: string } {
    const atMs = this.#advance(nowMs)
    const isFirst = part[0] === list.nodes[0]
    const refused = isFirst ? incompatibilityError(list.nodes, () => this.#table.all()) : undefined
    if (refused !== undefined) return { effects: this.#takeEffects(), refused }
    for (const entry of part) this.#membership.mergeNode(entry, atMs)
    return { effects: this.#takeEffects() }
  }

  /**
   * Announces new metadata. The effect `announced` follows, with `updateNumber`.
   * @param meta at most 512 bytes
   * @param directTo members that get the metadata directly, because gossip can take seconds
   */
  updateMeta(
    meta: Uint8Array,
    directTo: readonly string[],
    updateNumber: number,
    nowMs: number,
  ): SwimEffect[] {
    const atMs = this.#advance(nowMs)
    // The alive message with the new metadata would undo the leave.
    if (this.#membership.isLeaving) return [{ kind: 'announced', updateNumber }]
    this.#membership.setMeta(meta)
    const isAlone = this.#isAlone()
    const done = () => void this.#effects.push({ kind: 'announced', updateNumber })
    this.#membership.announceSelf(atMs, isAlone ? undefined : done)
    if (isAlone) done() // there is nobody to gossip to
    this.#sendUntilAcked(directTo, () => this.#membership.ownAliveMessage(), atMs)
    return this.#takeEffects()
  }

  sendUserUntilAcked(names: readonly string[], body: Uint8Array, nowMs: number): SwimEffect[] {
    this.#sendUntilAcked(names, () => ({ type: 'user', body }), this.#advance(nowMs))
    return this.#takeEffects()
  }

  /**
   * Pings a failed member, and joins it with a push/pull if it answers. The ping comes first, because
   * it is cheaper than a push/pull.
   */
  pingFailedMember(node: string, to: Address, nowMs: number): SwimEffect[] {
    const atMs = this.#advance(nowMs)
    const onAck = () => void this.#effects.push({ kind: 'push-pull', peer: to, join: true, node })
    if (!this.#membership.isLeaving) this.#failureDetector.pingOnce(node, to, atMs, { onAck })
    return this.#takeEffects()
  }

  pingMember(node: string, nowMs: number): SwimEffect[] {
    const atMs = this.#advance(nowMs)
    const member = this.#table.get(node)
    const isOther = member !== undefined && !this.#membership.isLocal(member)
    if (isOther && isUp(member) && !this.#membership.isLeaving)
      this.#failureDetector.pingOnce(node, addressOf(member), atMs)
    return this.#takeEffects()
  }

  /**
   * Gossips that this node leaves, and then emits the effect `left`. The node still answers
   * pings until it stops, but no longer refutes suspicions.
   */
  leave(nowMs: number): SwimEffect[] {
    const atMs = this.#advance(nowMs)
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

  /** Returns the time by the clock of `Swim`, which leaves out suspensions of the process. */
  #advance(nowMs: number): number {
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
  #mustAnswer({ node }: Ping): boolean {
    return node === '' || node === this.local.name
  }

  #handlePing(ping: Ping, from: Address, atMs: number): void {
    if (!this.#mustAnswer(ping)) return
    const prober = ping.sourceNode === undefined ? undefined : this.#table.get(ping.sourceNode)
    const to = replyAddress(ping, from)
    const payload = this.#delegate.ackPayload()
    this.#sender.sendWithGossip(to, prober, { type: 'ack', seqNo: ping.seqNo, payload })
    if (ping.sourceNode === undefined) return
    if (prober === undefined) this.#askForMembers(ping.sourceNode, to, atMs)
    else if (prober.state === 'left') this.#askToRefute(prober)
  }

  /**
   * Tells a member that this node lists it as left, so that the member refutes this. The member has
   * probably restarted with a lower incarnation. Until it refutes, its alive messages look old. Go's
   * memberlist instead waits up to a minute for the member's next push/pull.
   */
  #askToRefute(member: Member): void {
    this.#sender.sendWithoutGossip(member, [leaveMessage(member)])
  }

  /**
   * Starts a push/pull with an unknown peer that has pinged this node. This happens after a restart,
   * when this node has forgotten the members.
   */
  #askForMembers(node: string, peer: Address, atMs: number): void {
    const isTooSoon = atMs - this.#askedForMembersAtMs < ASK_INTERVAL_MS_MIN
    if (node === '' || this.#membership.isLeaving || isTooSoon) return
    this.#askedForMembersAtMs = atMs
    this.#effects.push({ kind: 'push-pull', peer, join: true, node })
  }

  #handleIndirectPing(request: IndirectPing, from: Address, atMs: number): void {
    const ip = ipFromBytes(request.target)
    if (ip === undefined) return
    const target = { ip, port: request.port === 0 ? this.#config.port : request.port }
    this.#failureDetector.relayPing(request, replyAddress(request, from), target, atMs)
  }

  #startTimers(): void {
    const { probeIntervalMs, pushPullIntervalMs } = this.#config
    const probe = (atMs: number) => this.#failureDetector.startProbe(atMs)
    this.#repeat(this.#firstDueMs(probeIntervalMs), () => probeIntervalMs, probe)
    const pushPullMs = () => pushPullIntervalMs * pushPullScale(this.#table.size)
    this.#repeat(this.#firstDueMs(pushPullIntervalMs), pushPullMs, () => this.#pushPull())
  }

  /** Returns a random first time for a timer, so that not all nodes send at the same time. */
  #firstDueMs(intervalMs: number): number {
    return this.#atMs + intervalMs * (1 + this.#random.float())
  }

  #repeat(dueMs: number, intervalMs: () => number, run: (atMs: number) => void): void {
    this.#timers.set(dueMs, atMs => {
      this.#repeat(Math.max(dueMs + intervalMs(), atMs), intervalMs, run)
      run(atMs)
    })
  }

  /**
   * Sets the gossip timer if there is something to send. So an idle agent does not wake up.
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
   * Gossips to random members. Recently dead members are included, so that they can refute their death.
   * Alive members come first, because each message is sent only a few times, and dead members do not
   * pass it on.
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
 * Returns where to send the reply to a ping. Prefers the address in the message, because NAT can have
 * changed `from`.
 */
function replyAddress({ sourceAddr, sourcePort = 0 }: PingSource, from: Address): Address {
  const ip = sourceAddr === undefined ? undefined : ipFromBytes(sourceAddr)
  return ip !== undefined && sourcePort > 0 ? { ip, port: sourcePort } : from
}

/** The factor for the push/pull interval: 1 up to 32 members, 2 up to 64, 3 up to 128. */
export function pushPullScale(members: number): number {
  return members <= 32 ? 1 : Math.ceil(Math.log2(members) - 5) + 1
}

const isAlive = (member: Member) => member.state === 'alive'

function toPushPullNode(member: Member): PushPullNode {
  const { name, addr, port, meta, incarnation, vsn, state } = member
  return { name, addr, port, meta, incarnation, state: MEMBER_STATES.indexOf(state), vsn }
}
