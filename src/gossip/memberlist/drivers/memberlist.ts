import {
  type Address,
  assert,
  formatAddress,
  hasCode,
  messageOf,
  sleep,
  TickTimer,
  withTimeout,
} from '../../../base/tools/index.ts'
import type { SwimEffect } from '../swim-types.ts'
import { UnknownKeySenders } from '../unknown-keys.ts'
import type { Keyring } from '../wire/keyring.ts'
import { isUp, type Member, META_BYTES_MAX, understandsCrc } from '../member.ts'
import { encodeMessage, type Ping, type PushPull, type StreamMessage } from '../wire/messages.ts'
import { Swim } from '../swim.ts'
import { isUndecryptable } from '../wire/encryption.ts'
import { PacketRefusedError } from '../wire/packet.ts'
import { resolveJoinTarget } from './addresses.ts'
import { MemberlistTimeoutError, ExchangeError } from './errors.ts'
import { type GossipSockets, openSockets, closeSockets } from './sockets.ts'
import {
  type JoinResult,
  type MemberlistConfig,
  type MemberlistDeps,
  buildSwimConfig,
} from './memberlist-config.ts'
import { PacketSocket } from './packet-socket.ts'
import { exchangeOverTcp, type StreamConfig } from './exchange.ts'
import { type StreamResponse, StreamServer } from './stream-server.ts'

/** Serf's default for `broadcast_timeout`. */
const BROADCAST_TIMEOUT_MS = 5000
/**
 * If the timer for `Swim.tick` fires more than 250 ms late, the process was probably suspended. The
 * tick is then delayed by another 50 ms, so that the packets waiting in the socket are read first.
 */
const LATE_TICKS = { lateAfterMs: 250, delayMs: 50 }
const PING_TIMEOUT_MS = 2_000
/**
 * The number of distinct sequence numbers for pings. Go's memberlist reads a sequence number as an
 * unsigned 32-bit integer.
 */
const PING_SEQUENCE_NUMBER_COUNT = 2 ** 32
/**
 * How many members of a push/pull message are merged before yielding to the event loop. Merging 2,048
 * members in one go took half a second.
 */
const MERGE_BATCH_SIZE = 250
const UNKNOWN_KEY_WARNING =
  'dropped a packet: it is encrypted with a key that this node does not have. All hosts need the same `encrypt` ' +
  'in muster.yaml, or the same keyring file. Run `muster keys -list` to compare the keys. Fix the host that has the wrong key, then restart its agent'

/**
 * The result of a ping over TCP. `refused` means that the host is reachable, but the port is closed or
 * the program that listens on it uses a different key.
 */
export type PingResult = 'answered' | 'refused' | 'silent'

/**
 * Starts a memberlist node, which is the only member of its cluster until it joins others.
 * @throws StartError if the sockets can't be opened, or there is no address to advertise
 */
export async function startMemberlist(
  config: MemberlistConfig,
  deps: MemberlistDeps,
  signal?: AbortSignal,
): Promise<Memberlist> {
  assert(config.meta.length <= META_BYTES_MAX, 'meta has at most 512 bytes')
  signal?.throwIfAborted()
  const sockets = await openSockets(config.bind)
  try {
    signal?.throwIfAborted()
    return new Memberlist(config, deps, sockets)
  } catch (failure) {
    await closeSockets(sockets)
    throw failure
  }
}

/** A running node: connects the state machine `Swim` to sockets and timers. */
export class Memberlist implements AsyncDisposable {
  readonly boundPort: number
  readonly keyring: Keyring | undefined
  readonly #deps: MemberlistDeps
  readonly #tcpTimeoutMs: number
  readonly #sockets: GossipSockets
  readonly #streams: StreamServer
  readonly #packets: PacketSocket
  readonly #streamConfig: StreamConfig
  readonly #swim: Swim
  readonly #stopping = new AbortController()
  /**
   * The pending `updateMeta` calls, by update number. Each value is the function that lets the call
   * return.
   */
  readonly #updateWaiters = new Map<number, () => void>()
  readonly #leaveWaiters = new Set<() => void>()
  readonly #unknownKeySenders = new UnknownKeySenders()
  readonly #tickTimer: TickTimer
  #lastUpdateNumber = 0
  #isPaused = false
  #stopped: Promise<void> | undefined

  constructor(config: MemberlistConfig, deps: MemberlistDeps, sockets: GossipSockets) {
    this.#deps = deps
    this.#sockets = sockets
    this.boundPort = sockets.port
    this.keyring = config.keyring
    const { clock, random, delegate } = deps
    const { keyring, compress = true } = config
    const swimConfig = buildSwimConfig(config, sockets.port)
    this.#tcpTimeoutMs = swimConfig.tcpTimeoutMs
    this.#streamConfig = { keyring, compress, random, clock }
    this.#swim = new Swim(swimConfig, { random, delegate, wallMs: () => clock.wallMs() }, clock.nowMs())
    this.#streams = new StreamServer(sockets.tcp, {
      ...this.#streamConfig,
      timeoutMs: this.#tcpTimeoutMs,
      isMember: ip => this.members().some(member => member.ip === ip && isUp(member)),
      handleMessage: (message, ip) => this.#handleStreamMessage(message, ip),
      handleError: (reason, peer, thrown) => this.#handleStreamError(reason, peer, thrown),
    })
    this.#packets = new PacketSocket(sockets.udp, {
      ...this.#streamConfig,
      handlePacket: (parts, from) => this.#handlePacket(parts, from),
      handleInvalid: (thrown, from) => this.#handleInvalidPacket(thrown, from),
      handleSendError: (failure, node) => this.#handleSendError(failure, node),
    })
    this.#tickTimer = new TickTimer(clock, () => this.#tick(), LATE_TICKS)
    this.#tick()
  }

  get local(): Member {
    return this.#swim.local
  }

  members(): Member[] {
    return [...this.#swim.members()]
  }

  /** Number of alive and suspect members, including this node. */
  aliveCount(): number {
    return this.#swim.aliveCount()
  }

  /** Lifeguard's health score of this node: 0 is healthy, 7 is the worst. */
  healthScore(): number {
    return this.#swim.healthScore
  }

  /**
   * Returns the IP addresses that sent packets with an unknown encryption key in the last ten minutes.
   * `isUntrusted` is true if nothing links the sender to the cluster: this node didn't contact the
   * address itself, and the address doesn't belong to a suspect or dead member.
   */
  unknownKeySenders(): {
    readonly ip: string
    readonly member: string | undefined
    readonly isUntrusted: boolean
  }[] {
    const ips = this.#unknownKeySenders.listRecentIps(this.#deps.clock.nowMs())
    const suspectOrDead = this.members().filter(({ state }) => state === 'suspect' || state === 'dead')
    return ips.map(ip => {
      const isUntrusted =
        !this.#unknownKeySenders.wasAsked(ip) && !suspectOrDead.some(member => member.ip === ip)
      return { ip, member: this.#findMemberNameByIp(ip), isUntrusted }
    })
  }

  /** Joins peers at the addresses `[name/]host[:port]`. Errors are returned, not thrown. */
  async join(
    addresses: readonly string[],
    { signal }: { signal?: AbortSignal } = {},
  ): Promise<JoinResult> {
    const errors: { address: string; error: Error }[] = []
    const answered: Address[] = []
    for (const address of addresses) {
      signal?.throwIfAborted()
      const addError = (thrown: unknown) =>
        void errors.push({
          address,
          error: thrown instanceof Error ? thrown : new Error(messageOf(thrown)),
        })
      const target = await resolveJoinTarget(address, this.boundPort).catch(addError)
      for (const peer of target?.addresses ?? [])
        await this.#pushPull(peer, true, target?.node).then(() => answered.push(peer), addError)
    }
    return { contacted: answered.length, answered, errors }
  }

  /**
   * Announces new metadata, and waits until it has been gossiped the required number of times.
   * @param meta at most 512 bytes
   * @param options.directTo the names of members to send the metadata to directly, so that they get it
   *   within a round trip
   * @throws MemberlistTimeoutError if gossiping takes too long. The metadata continues to spread
   *   anyway.
   */
  async updateMeta(
    meta: Uint8Array,
    options: { directTo?: readonly string[]; timeoutMs?: number } = {},
  ): Promise<void> {
    assert(meta.length <= META_BYTES_MAX, 'meta has at most 512 bytes')
    const { directTo = [], timeoutMs = BROADCAST_TIMEOUT_MS } = options
    const updateNumber = ++this.#lastUpdateNumber
    const { promise, resolve } = Promise.withResolvers<void>()
    this.#updateWaiters.set(updateNumber, resolve)
    this.#performEffects(this.#swim.updateMeta(meta, directTo, updateNumber, this.#deps.clock.nowMs()))
    try {
      await this.#waitForBroadcast(promise, timeoutMs, 'the update was not gossiped in time')
    } finally {
      this.#updateWaiters.delete(updateNumber)
    }
  }

  /**
   * Sends a user message once over UDP, so the message may get lost.
   * @param node the recipient's name, if the recipient is a member
   */
  sendUserMessage(to: Address, body: Uint8Array, node?: string): void {
    const member = node === undefined ? undefined : this.#swim.member(node)
    const crc = member !== undefined && understandsCrc(member)
    this.#packets.send({ to, parts: [encodeMessage({ type: 'user', body })], crc })
  }

  /**
   * Sends a user message to each named member. If a member does not ack, repeats the message
   * after 30, 90 and 200 ms.
   */
  sendUserMessageUntilAcked(names: readonly string[], body: Uint8Array): void {
    this.#performEffects(this.#swim.sendUserMessageUntilAcked(names, body, this.#deps.clock.nowMs()))
  }

  /** Call this when the delegate has a new message to gossip. */
  scheduleGossip(): void {
    this.#swim.scheduleGossip(this.#deps.clock.nowMs())
    this.#tickTimer.schedule(this.#swim.nextTickMs())
  }

  /**
   * Pings a member immediately. If the member has restarted and doesn't know this node yet, the ping
   * prompts it to request this node's member list.
   */
  pingMember(node: string): void {
    this.#performEffects(this.#swim.pingMember(node, this.#deps.clock.nowMs()))
  }

  /** Pings a failed member, and joins it again if it responds. */
  pingFailedMember(node: string, to: Address): void {
    this.#performEffects(this.#swim.pingFailedMember(node, to, this.#deps.clock.nowMs()))
  }

  /**
   * Gossips that this node is leaving. The node keeps responding to other members until `stop` is
   * called.
   * @throws MemberlistTimeoutError if gossiping takes too long
   */
  async leave(timeoutMs: number): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    this.#leaveWaiters.add(resolve)
    this.#performEffects(this.#swim.leave(this.#deps.clock.nowMs()))
    try {
      await this.#waitForBroadcast(promise, timeoutMs, 'the leave message was not gossiped in time')
    } finally {
      this.#leaveWaiters.delete(resolve)
    }
  }

  /**
   * Pings the node with this name over TCP, and waits up to 2 s. The ping's sequence number is random,
   * so that a replayed ack does not match. Never throws.
   */
  async ping(node: string, address: Address): Promise<PingResult> {
    const seqNo = this.#deps.random.below(PING_SEQUENCE_NUMBER_COUNT)
    return this.#pingOverTcp(address, { type: 'ping', seqNo, node }, PING_TIMEOUT_MS)
  }

  /**
   * Pauses or resumes this node. A paused node is silent, as if its process were suspended, except that
   * calls to `ping` still work.
   */
  setPaused(isPaused: boolean): void {
    this.#isPaused = isPaused
    this.#tick()
  }

  /** Closes everything without telling the other members. Can be called twice. */
  stop(): Promise<void> {
    this.#stopped ??= this.#stop()
    return this.#stopped
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop()
  }

  async #stop(): Promise<void> {
    this.#stopping.abort()
    this.#packets.stopSending()
    this.#tickTimer.stop()
    this.#streams.close()
    await closeSockets(this.#sockets)
  }

  /**
   * Exchanges member lists with a peer.
   * @param join true when joining the peer, and false for a routine exchange between existing members
   */
  async #pushPull(peer: Address, join: boolean, node?: string): Promise<void> {
    const address = formatAddress(peer)
    const response = await this.#exchange(peer, this.#swim.createPushPull(join), this.#tcpTimeoutMs)
    if (response.type === 'err') throw new ExchangeError(`${address}: remote error: ${response.error}`)
    if (response.type !== 'pushPull')
      throw new ExchangeError(`${address}: received ${response.type}, expected pushPull`)
    const refusal = await this.#mergeRemoteState(response, join, peer.ip)
    if (refusal !== undefined) throw new ExchangeError(`${address} (${node ?? 'unnamed'}): ${refusal}`)
  }

  /**
   * Merges a peer's member list and Serf state. An unusually long list is merged in batches, so that
   * other work can run in between.
   * @returns the reason why the list was refused, or undefined if it was merged
   */
  async #mergeRemoteState(list: PushPull, join: boolean, peerIp: string): Promise<string | undefined> {
    const { clock, delegate } = this.#deps
    for (let from = 0; from < list.nodes.length || from === 0; from += MERGE_BATCH_SIZE) {
      if (list.nodes.length > MERGE_BATCH_SIZE) await sleep(clock, 0)
      if (this.#stopping.signal.aborted || this.#isPaused) return 'stopped'
      const batch = list.nodes.slice(from, from + MERGE_BATCH_SIZE)
      const { effects, refused } = this.#swim.merge(list, clock.nowMs(), batch)
      this.#performEffects(effects)
      if (refused !== undefined) return refused
    }
    if (list.userState.length > 0) delegate.mergeState(list.userState, join, peerIp)
    return undefined
  }

  #handleStreamMessage(message: StreamMessage, peerIp: string): StreamResponse {
    if (this.#isPaused) return {}
    const { delegate, log } = this.#deps
    switch (message.type) {
      case 'user':
        delegate.userMessage(message.body)
        return {}
      case 'ping':
        return { response: this.#swim.respondToStreamPing(message) }
      case 'pushPull':
        return {
          response: this.#swim.createPushPull(message.join),
          afterResponse: () =>
            void this.#mergeRemoteState(message, message.join, peerIp).then(
              reason => reason && log.warn({ reason }, "refused a peer's member list"),
            ),
        }
      default:
        this.#handleStreamError(`unexpected ${message.type}`, undefined)
        return {}
    }
  }

  #tick(): void {
    if (!this.#isPaused) this.#performEffects(this.#swim.tick(this.#deps.clock.nowMs()))
  }

  #handlePacket(parts: Uint8Array[], from: Address): void {
    if (this.#isPaused) return
    this.#unknownKeySenders.remove(from.ip)
    this.#performEffects(this.#swim.receive(parts, from, this.#deps.clock.nowMs()))
  }

  #handleInvalidPacket(thrown: unknown, from: Address): void {
    if (isUndecryptable(thrown)) return this.#reportUnknownKey(from.ip)
    this.#deps.log.debug({ from: formatAddress(from), reason: messageOf(thrown) }, 'dropped a packet')
  }

  #reportUnknownKey(ip: string, wasAsked = false): void {
    const { clock, log } = this.#deps
    if (this.#unknownKeySenders.add(ip, clock.nowMs(), wasAsked))
      log.warn({ from: ip, member: this.#findMemberNameByIp(ip) }, UNKNOWN_KEY_WARNING)
  }

  #findMemberNameByIp(ip: string): string | undefined {
    return this.members().find(member => member.ip === ip && member !== this.local)?.name
  }

  #performEffects(effects: readonly SwimEffect[]): void {
    for (const effect of effects) this.#performEffect(effect)
    this.#tickTimer.schedule(this.#swim.nextTickMs())
  }

  #performEffect(effect: SwimEffect): void {
    const { delegate, log } = this.#deps
    switch (effect.kind) {
      case 'send':
        return this.#packets.send(effect)
      case 'stream-ping':
        return void this.#sendFallbackPing(effect.to, effect.ping, effect.timeoutMs)
      case 'push-pull':
        return void this.#backgroundPushPull(effect.peer, effect.join, effect.node)
      case 'changed':
        return delegate.changed(effect.change, effect.member)
      case 'user':
        return delegate.userMessage(effect.body)
      case 'conflict':
        return delegate.conflict(effect.existing, effect.other)
      case 'ping-done':
        return delegate.pingDone(effect.member, effect.rttMs, effect.payload)
      case 'announced':
        return this.#updateWaiters.get(effect.updateNumber)?.()
      case 'left':
        return this.#leaveWaiters.forEach(resolve => resolve())
      case 'log':
        return log[effect.level](effect.fields, effect.sentence)
    }
  }

  #handleSendError(failure: unknown, node: string | undefined): void {
    if (this.#stopping.signal.aborted) return
    this.#deps.log.debug({ member: node, reason: messageOf(failure) }, 'could not send a packet')
    if (node !== undefined)
      this.#performEffects(this.#swim.handleSendError(node, this.#deps.clock.nowMs()))
  }

  #handleStreamError(reason: string, peer: string | undefined, thrown?: unknown): void {
    if (isUndecryptable(thrown) && peer !== undefined) return this.#reportUnknownKey(peer)
    this.#deps.log.debug({ from: peer, reason }, 'closed a stream')
  }

  async #exchange(to: Address, message: StreamMessage, timeoutMs: number): Promise<StreamMessage> {
    try {
      return await exchangeOverTcp(to, message, timeoutMs, this.#streamConfig, this.#stopping.signal)
    } catch (thrown) {
      if (isUndecryptable(thrown)) this.#reportUnknownKey(to.ip, true)
      throw thrown
    }
  }

  async #sendFallbackPing(to: Address, ping: Ping, timeoutMs: number): Promise<void> {
    if ((await this.#pingOverTcp(to, ping, timeoutMs)) === 'answered')
      this.#swim.handleStreamAck(ping.seqNo)
  }

  async #pingOverTcp(to: Address, ping: Ping, timeoutMs: number): Promise<PingResult> {
    try {
      const config = { ...this.#streamConfig, compress: false } // compression isn't worth the effort for a ping
      const response = await exchangeOverTcp(to, ping, timeoutMs, config, this.#stopping.signal)
      return response.type === 'ack' && response.seqNo === ping.seqNo ? 'answered' : 'refused'
    } catch (thrown) {
      const fields = { member: ping.node, at: formatAddress(to), reason: messageOf(thrown) }
      this.#deps.log.debug(fields, 'no response to a ping over TCP')
      const { cause } = thrown as Error
      if (isUndecryptable(thrown)) this.#reportUnknownKey(to.ip)
      return hasCode(cause, 'ECONNREFUSED') ||
        cause instanceof PacketRefusedError ||
        isUndecryptable(thrown)
        ? 'refused'
        : 'silent'
    }
  }

  async #backgroundPushPull(peer: Address, join: boolean, node: string | undefined): Promise<void> {
    try {
      await this.#pushPull(peer, join, node)
    } catch (thrown) {
      const fields = { member: node, reason: messageOf(thrown) }
      if (!this.#stopping.signal.aborted)
        this.#deps.log.info(
          fields,
          'push/pull with a member failed; the next attempt will use another member',
        )
    }
  }

  async #waitForBroadcast(promise: Promise<void>, timeoutMs: number, message: string): Promise<void> {
    const { signal } = this.#stopping
    const timeoutError = (why: string) =>
      new MemberlistTimeoutError(why === 'timeout' ? message : `${message}: stopped`)
    await withTimeout(promise, { clock: this.#deps.clock, timeoutMs, signal, timeoutError })
  }
}
