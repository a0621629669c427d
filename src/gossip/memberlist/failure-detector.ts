import type { Address } from '../../base/tools/index.ts'
import type { QueuedTimer } from './timer-queue.ts'
import {
  addressOf,
  supportsStreamPings,
  type SwimEntry,
  isUp,
  type Member,
  sendsNacks,
} from './member.ts'
import type { Membership, SwimContext } from './membership.ts'
import type { Ack, IndirectPing, Nack, Ping, PacketMessage } from './wire/messages.ts'
import type { PacketSender } from './sender.ts'

/**
 * How long this node remembers members that have failed or left. Go's memberlist forgets them after 30
 * s. A peer with an outdated list can then make them appear alive again during a push/pull (an exchange
 * of member lists). Five minutes is long enough for several push/pulls to correct every peer's list,
 * even with 200 members.
 */
const FORGET_AFTER_MS = 5 * 60_000

interface AckHandler {
  readonly onAck: (payload: Uint8Array | undefined, nowMs: number) => void
  readonly onNack?: () => void
}

interface Probe {
  readonly target: SwimEntry
  /** The target's incarnation when the probe started. */
  readonly incarnation: number
  readonly ping: Ping
  readonly startedAtMs: number
  readonly deadlineMs: number
  /**
   * The timer of the probe's current phase. In the first phase, it is the timeout for a direct ack. In
   * the second phase, which sends indirect pings, it is the deadline of the whole probe.
   */
  timer: QueuedTimer | undefined
  hasAskedOthers: boolean
  hasSendFailed: boolean
  /**
   * The number of members that were asked to ping the target, and that will send a nack if the target
   * doesn't respond.
   */
  nacksExpected: number
  nacks: number
  hasStreamAck: boolean
}

/**
 * When `sendUntilAcked` resends a packet, in milliseconds after the first attempt. In a LAN, 95 % of
 * acks arrive within 30 ms.
 */
const REPEAT_AFTER_MS = [30, 90, 200]
/**
 * The maximum number of pings that can be waiting for an ack. Without a limit, a malicious peer could
 * make this node flood a third node by requesting many indirect pings.
 */
const ACK_HANDLERS_MAX = 4096
/**
 * While this many pings are waiting for an ack, `sendUntilAcked` sends nothing, and its message only
 * spreads by gossip. The limit is needed because a malicious member can announce fake members, which
 * never ack.
 */
const DIRECT_MESSAGES_MAX = 256

/**
 * Detects failed members by probing one member at a time (SWIM §3.1). If the member doesn't ack a ping,
 * this node asks other members to ping it, and also pings it over TCP.
 */
export class FailureDetector {
  readonly #context: SwimContext
  readonly #membership: Membership
  readonly #sender: PacketSender
  readonly #ackHandlers = new Map<number, AckHandler>()
  #seqNo = 0
  #probe: Probe | undefined
  #isNextProbeDue = false

  constructor(context: SwimContext, membership: Membership, sender: PacketSender) {
    this.#context = context
    this.#membership = membership
    this.#sender = sender
  }

  /** Starts the next probe. If a probe is still running, the next one starts when it ends. */
  startProbe(nowMs: number): void {
    if (this.#probe !== undefined) this.#isNextProbeDue = true
    else this.#probeNext(nowMs)
  }

  handleAck(ack: Ack, nowMs: number): void {
    const handler = this.#ackHandlers.get(ack.seqNo)
    if (handler === undefined) return
    this.#ackHandlers.delete(ack.seqNo)
    handler.onAck(ack.payload, nowMs)
  }

  handleNack(nack: Nack): void {
    this.#ackHandlers.get(nack.seqNo)?.onNack?.()
  }

  handleStreamAck(seqNo: number): void {
    if (this.#probe?.ping.seqNo === seqNo) this.#probe.hasStreamAck = true
  }

  /**
   * Handles a failure to send a packet to `node`. If that member is being probed, the indirect pings
   * start immediately.
   */
  handleSendError(node: string, nowMs: number): void {
    const probe = this.#probe
    if (probe === undefined || probe.target.name !== node || probe.hasAskedOthers) return
    probe.hasSendFailed = true
    this.#context.timers.cancel(probe.timer)
    this.#probeIndirectly(probe, nowMs)
  }

  /** Pings `target` on behalf of another member, and reports the result to that member. */
  relayPing(request: IndirectPing, from: Address, target: Address, nowMs: number): void {
    const { seqNo, sourceNode = '' } = request
    const requester = this.#context.table.get(sourceNode)
    const reply = (type: 'ack' | 'nack') =>
      this.#sender.sendWithGossip(from, requester, { type, seqNo })
    this.pingOnce(request.node, target, nowMs, {
      onAck: () => reply('ack'),
      onTimeout: () => {
        if (request.nack) reply('nack')
      },
    })
  }

  /**
   * Sends a message to a member together with a ping, and resends both up to 3 times until the ping is
   * acked.
   * @param createMessage called for each attempt, so that the latest data is sent
   */
  sendUntilAcked(member: Member, createMessage: () => PacketMessage, nowMs: number): void {
    if (this.#ackHandlers.size >= DIRECT_MESSAGES_MAX) return
    const { timers, config } = this.#context
    const ping = this.#createPing(member.name)
    const send = () => this.#sender.sendWithoutGossip(member, [ping, createMessage()])
    const giveUp = () => void this.#ackHandlers.delete(ping.seqNo)
    const repeatTimers = REPEAT_AFTER_MS.map(afterMs => timers.set(nowMs + afterMs, send))
    const lastTimer = timers.set(nowMs + Math.max(...REPEAT_AFTER_MS) + config.probeTimeoutMs, giveUp)
    const onAck = () => [...repeatTimers, lastTimer].forEach(timer => timers.cancel(timer))
    this.#ackHandlers.set(ping.seqNo, { onAck })
    send()
  }

  /** Sends a single ping to a node, even if that node is dead or not in the member list. */
  pingOnce(
    node: string,
    to: Address,
    nowMs: number,
    { onAck, onTimeout }: { onAck?: () => void; onTimeout?: () => void } = {},
  ): void {
    if (this.#ackHandlers.size >= ACK_HANDLERS_MAX) return
    const ping = this.#createPing(node)
    const { timers, config, table } = this.#context
    const timeout = timers.set(nowMs + config.probeTimeoutMs, () => {
      this.#ackHandlers.delete(ping.seqNo)
      onTimeout?.()
    })
    const cancelAndReport = () => {
      timers.cancel(timeout)
      onAck?.()
    }
    this.#ackHandlers.set(ping.seqNo, { onAck: cancelAndReport })
    this.#sender.sendWithGossip(to, table.get(node), ping)
  }

  #probeNext(nowMs: number): void {
    const target = this.#chooseNextTarget(nowMs)
    if (target === undefined) return
    const { config, awareness, timers } = this.#context
    const ping = this.#createPing(target.name)
    const probe: Probe = {
      target,
      incarnation: target.incarnation,
      ping,
      startedAtMs: nowMs,
      deadlineMs: nowMs + awareness.scaleInterval(config.probeIntervalMs),
      timer: undefined,
      hasAskedOthers: false,
      hasSendFailed: false,
      nacksExpected: 0,
      nacks: 0,
      hasStreamAck: false,
    }
    this.#probe = probe
    this.#ackHandlers.set(ping.seqNo, {
      onAck: (payload, atMs) => this.#handleProbeAck(probe, payload, atMs),
      onNack: () => {
        probe.nacks++
      },
    })
    probe.timer = timers.set(nowMs + config.probeTimeoutMs, atMs => this.#probeIndirectly(probe, atMs))
    this.#sendPing(probe)
  }

  /**
   * Returns the member to probe next. A member is probed out of turn if a node at another address
   * claims the same name.
   */
  #chooseNextTarget(nowMs: number): SwimEntry | undefined {
    const { table, conflictingNames } = this.#context
    const isTarget = (member: SwimEntry) => isUp(member) && !this.#membership.isLocal(member)
    for (const name of conflictingNames) {
      conflictingNames.delete(name)
      const member = table.get(name)
      if (member !== undefined && isTarget(member)) return member
    }
    const isReapable = (member: SwimEntry) =>
      !isUp(member) &&
      !this.#membership.isLocal(member) &&
      nowMs - member.stateChangedAtMs > FORGET_AFTER_MS
    return table.nextToProbe(isTarget, isReapable)
  }

  #sendPing({ target, ping }: Probe): void {
    if (target.state === 'alive') return this.#sender.sendWithGossip(addressOf(target), target, ping)
    // Lifeguard's buddy system: tell the target directly that it is suspected, so that it can refute
    // the suspicion immediately.
    const { incarnation, name: node } = target
    const from = this.#membership.local.name
    this.#sender.sendWithoutGossip(target, [ping, { type: 'suspect', incarnation, node, from }])
  }

  #probeIndirectly(probe: Probe, nowMs: number): void {
    const { table, config, timers } = this.#context
    const { target, ping } = probe
    probe.hasAskedOthers = true
    const isHelper = (member: Member) =>
      member.state === 'alive' && member.name !== target.name && !this.#membership.isLocal(member)
    // Nacks only affect the health score, which stays 0 if `awarenessMaxMultiplier` is 1.
    const usesNacks = config.awarenessMaxMultiplier > 1
    for (const helper of table.randomMembers(config.indirectChecks, isHelper)) {
      const nack = usesNacks && sendsNacks(helper)
      if (nack) probe.nacksExpected++
      const request = { ...ping, target: target.addr, port: target.port, nack }
      this.#sender.sendWithGossip(addressOf(helper), helper, { ...request, type: 'indirectPing' })
    }
    probe.timer = timers.set(probe.deadlineMs, atMs => this.#handleDeadline(probe, atMs))
    if (!supportsStreamPings(target)) return
    const timeoutMs = Math.max(1, probe.deadlineMs - nowMs)
    this.#context.emit({ kind: 'stream-ping', to: addressOf(target), ping, timeoutMs })
  }

  #handleProbeAck(probe: Probe, payload: Uint8Array | undefined, nowMs: number): void {
    this.#context.timers.cancel(probe.timer)
    if (!probe.hasSendFailed) this.#context.awareness.improve()
    this.#membership.confirmAddress(probe.target)
    const rttMs = nowMs - probe.startedAtMs
    // Only a direct ack gives a valid round-trip time. Once indirect pings were sent, the ack may have
    // been relayed by another member.
    if (!probe.hasAskedOthers)
      this.#context.emit({ kind: 'ping-done', member: probe.target, rttMs, payload })
    this.#endProbe(nowMs)
  }

  #handleDeadline(probe: Probe, nowMs: number): void {
    this.#ackHandlers.delete(probe.ping.seqNo)
    const { awareness, log } = this.#context
    const { incarnation, target, nacks, nacksExpected } = probe
    if (probe.hasStreamAck) {
      awareness.improve()
      log('warn', { member: target.name }, 'member answers on TCP but not on UDP; is UDP blocked?')
    } else {
      // The members that we asked to ping the target should each have sent a nack when it didn't
      // respond. Missing nacks suggest a problem with this node's own network, so they worsen its
      // health score.
      awareness.worsen(nacksExpected === 0 ? 1 : Math.max(0, nacksExpected - nacks))
      this.#membership.handleFailedProbe(target, incarnation, nowMs)
    }
    this.#endProbe(nowMs)
  }

  #endProbe(nowMs: number): void {
    this.#probe = undefined
    if (!this.#isNextProbeDue) return
    this.#isNextProbeDue = false
    this.#probeNext(nowMs)
  }

  #createPing(node: string): Ping {
    this.#seqNo = (this.#seqNo + 1) >>> 0
    const { addr: sourceAddr, port: sourcePort, name: sourceNode } = this.#membership.local
    return { type: 'ping', seqNo: this.#seqNo, node, sourceAddr, sourcePort, sourceNode }
  }
}
