import {
  type Address,
  computeLargeClusterDelayMs,
  type Deps,
  BoundedAsyncQueue,
  formatAddress,
  Listeners,
  messageOf,
  poll,
  sleep,
  TickTimer,
  withTimeout,
} from '../../../base/tools/index.ts'
import type { JoinResult, Memberlist, MemberlistDelegate } from '../../memberlist/index.ts'
import { isMemberEvent } from '../coalesce.ts'
import type { Coordinate } from '../core/coordinate.ts'
import type { SerfCore } from '../core/core.ts'
import type { ReceivedResponse, ReceivedQuery, SerfEffect } from '../effects.ts'
import type { DirectOptions, JoinOptions, QueryParams, SerfState, SerfAlert } from '../serf-types.ts'
import { BroadcastTimeoutError, SerfStateError } from '../errors.ts'
import type { ConflictLostEvent, QueryEvent, SerfEvent } from '../events.ts'
import { type KeyOperation, KeyRequests } from '../keys/key-requests.ts'
import type { LTime } from '../lamport.ts'
import type { SerfMember } from '../member.ts'
import { encodeTags, type Tags } from '../tags.ts'
import { JoinQueue } from './join-queue.ts'
import { handleKeyQuery } from '../keys/drivers/key-responses.ts'
import { rejoin } from './rejoin.ts'
import type { CompleteSerfConfig } from './serf-config.ts'
import type { SnapshotFile } from '../snapshot/drivers/snapshot-file.ts'

/**
 * The maximum number of `untrusted-packets` alerts. The number is limited because a public address
 * receives packets from many port scanners.
 */
const UNTRUSTED_ALERTS_MAX = 3

/** How long `alerts` keeps listing a name conflict after memberlist last reported it. */
const CONFLICT_ALERT_MS = 10 * 60_000
const CONFLICTS_MAX = 32
const KEY_QUERIES_MAX = 64
/**
 * A node that lost a name conflict pings the winner, with a pause of `pauseMs` between pings. It only
 * takes the name back after `unansweredMax` consecutive pings get no response, so that a mere restart
 * of the winner's agent doesn't cost the winner its name.
 */
const RIVAL_PINGS = { pauseMs: 5_000, unansweredMax: 4 }

/**
 * This node's interface to the cluster's members, tags, events and queries. Use `startSerf` to create
 * it.
 */
export class Serf implements AsyncDisposable {
  readonly #config: CompleteSerfConfig
  readonly #deps: Deps
  readonly #core: SerfCore
  readonly #snapshotFile: SnapshotFile | undefined
  readonly #events: Listeners<SerfEvent>
  readonly #changes: Listeners
  /** The responses to this node's running queries, by the Lamport time of the query. */
  readonly #responseFeeds = new Map<LTime, BoundedAsyncQueue<ReceivedResponse>>()
  readonly #keyRequests = new KeyRequests({
    query: params => this.query(params),
    memberCount: () => this.memberlist.aliveCount(),
  })
  /**
   * The end of the promise chain that handles key queries. They are handled one at a time, because each
   * of them may write the keyring file.
   */
  #lastKeyResponse: Promise<void> = Promise.resolve()
  #waitingKeyQueries = 0
  /**
   * Notifies the `onChange` listeners of a postponed change, once the pause between notifications is
   * over.
   */
  readonly #changeTimer: TickTimer
  #changePauseEndMs = Number.NEGATIVE_INFINITY
  readonly #stopping = new AbortController()
  #memberlist: Memberlist | undefined
  #tags: Tags
  #extendMember = (member: SerfMember) => member
  readonly #tickTimer: TickTimer
  /**
   * The joins that are in progress. When the last of them finishes, `SerfCore` stops ignoring old user
   * events.
   */
  readonly #joins = new JoinQueue(() => (this.#core.ignoresOldEvents = false))
  #stopped: Promise<void> | undefined
  /**
   * The confirmed name conflicts, keyed by the name that two nodes use and ordered from oldest to
   * newest. `rival` is the address of the node that isn't in the member list.
   */
  readonly #conflicts = new Map<string, { readonly rival: string; readonly lastSeenMs: number }>()
  /**
   * The names for which `#confirmNameConflict` is currently pinging both addresses, to find out whether the
   * conflict is real.
   */
  readonly #unconfirmedConflicts = new Set<string>()
  /** The address of the other node that claimed this node's name in the latest vote. */
  #rival: Address | undefined
  /**
   * For each member's IP address, when it last sent a push/pull with an implausibly high Lamport time.
   */
  readonly #implausibleClockAtMs = new Map<string, number>()

  constructor(
    config: CompleteSerfConfig,
    deps: Deps,
    core: SerfCore,
    snapshotFile: SnapshotFile | undefined,
  ) {
    this.#config = config
    this.#deps = deps
    this.#core = core
    this.#snapshotFile = snapshotFile
    this.#tags = config.tags
    this.#tickTimer = new TickTimer(deps.clock, () => {
      if (core.state !== 'shutdown') this.#performEffects(core.tick(this.#nowMs()))
    })
    this.#events = new Listeners('events', deps.log)
    this.#changes = new Listeners('changes', deps.log)
    this.#changeTimer = new TickTimer(deps.clock, () => this.#reportChange())
  }

  /** @internal */
  memberlistDelegate(): MemberlistDelegate {
    const core = this.#core
    return {
      ackPayload: () => core.ackPayload(),
      broadcasts: (overhead, budget) => core.takeBroadcasts(overhead, budget),
      queued: () => core.queued,
      localState: () => core.encodeLocalState(),
      userMessage: body => this.#performEffects(core.receive(body, this.#nowMs())),
      mergeState: (state, isJoin, peerIp) => {
        const effects = core.mergeState(state, isJoin, this.#nowMs())
        this.#implausibleClockAtMs.delete(peerIp)
        if (effects[0]?.kind !== 'poisoned-peer') this.#performEffects(effects)
        else if (
          this.members().some(({ ip }) => ip === peerIp) &&
          this.#implausibleClockAtMs.size < CONFLICTS_MAX
        )
          this.#implausibleClockAtMs.set(peerIp, this.#nowMs())
      },
      changed: (change, member) =>
        this.#performEffects(core.handleMemberChange(change, member, this.#nowMs())),
      conflict: (member, rival) => {
        void this.#confirmNameConflict(member.name, member, rival)
        this.#performEffects(core.handleNameConflict(member.name, rival, this.#nowMs()))
      },
      pingDone: (member, rttMs, payload) =>
        this.#performEffects(core.handlePingAck(member.name, rttMs, payload)),
    }
  }

  /**
   * Starts gossiping through `memberlist`, and starts rejoining `peers`, which come from Serf's
   * snapshot file.
   * @internal
   */
  start(memberlist: Memberlist, peers: readonly string[]): void {
    this.#memberlist = memberlist
    this.#scheduleTick()
    this.#snapshotFile?.setClock(this.#core.clock.time())
    const thisNode = {
      join: async (address: string) => (await this.memberlist.join([address])).contacted > 0,
      isAlone: () => this.state() === 'alive' && !this.#core.hasAlivePeer(),
    }
    void rejoin(peers, thisNode, this.#deps, this.#stopping.signal)
  }

  get memberlist(): Memberlist {
    if (this.#memberlist === undefined) throw new SerfStateError('Serf has not started')
    return this.#memberlist
  }

  get boundPort(): number {
    return this.memberlist.boundPort
  }

  state(): SerfState {
    return this.#core.state
  }

  local(): SerfMember {
    const self = this.#core.member(this.#config.name)
    if (self === undefined)
      throw new SerfStateError('this node is not in its own member list; it was pruned')
    return this.#extendMember(self)
  }

  /** All known members in any state, including this node. */
  members(): SerfMember[] {
    return this.#core.members().map(this.#extendMember)
  }

  /**
   * Registers a function that adds a higher layer's data to each member that `members` and `local`
   * return. Only one such function can be registered.
   * @returns a function to call when that data changes, which notifies the `onChange` listeners
   */
  extendMembers(extend: (member: SerfMember) => SerfMember): () => void {
    this.#extendMember = extend
    return () => this.#reportChange()
  }

  tags(): Record<string, string> {
    return { ...this.#tags }
  }

  stats(): Record<string, string> {
    return {
      ...this.#core.stats(),
      health_score: String(this.memberlist.healthScore()),
      encrypted: String(this.memberlist.keyring?.primary !== undefined),
    }
  }

  coordinate(name: string): Coordinate | undefined {
    return this.#core.coordinate(name)
  }

  alerts(): SerfAlert[] {
    const alerts: SerfAlert[] = []
    const { name } = this.#config
    // If the state is `shutdown` although `stop` wasn't called, this node lost the vote on its name.
    const hasLostName = this.state() === 'shutdown' && this.#stopped === undefined
    if (hasLostName) alerts.push({ code: 'name-clash', name, rival: this.#conflicts.get(name)?.rival })
    if (this.state() === 'alive') alerts.push(...this.#listNameConflictAlerts())
    for (const [ip, atMs] of this.#implausibleClockAtMs) {
      const member = this.members().find(other => other.ip === ip && other.status === 'alive')
      if (member === undefined || this.#nowMs() - atMs >= CONFLICT_ALERT_MS)
        this.#implausibleClockAtMs.delete(ip)
      else alerts.push({ code: 'clock-poisoned', member: member.name })
    }
    const senders = this.memberlist.unknownKeySenders()
    for (const { ip, member, isUntrusted } of senders)
      if (!isUntrusted) alerts.push({ code: 'key-mismatch', ip, member })
    for (const { ip } of senders.filter(({ isUntrusted }) => isUntrusted).slice(-UNTRUSTED_ALERTS_MAX))
      alerts.push({ code: 'untrusted-packets', ip })
    return alerts
  }

  /**
   * Pings both addresses that claim a name, and records a conflict only if both respond. A host that
   * has moved also appears with two addresses for a while, but it isn't recorded, because its old
   * address doesn't respond.
   */
  async #confirmNameConflict(name: string, { ip, port }: Address, rival: Address): Promise<void> {
    const memberlist = this.#memberlist
    const unconfirmed = this.#unconfirmedConflicts
    if (memberlist === undefined || unconfirmed.has(name) || unconfirmed.size >= CONFLICTS_MAX) return
    unconfirmed.add(name)
    const addresses = name === this.#config.name ? [rival] : [rival, { ip, port }]
    const results = await Promise.all(addresses.map(address => memberlist.ping(name, address)))
    unconfirmed.delete(name)
    if (results.some(result => result !== 'answered')) return
    this.#conflicts.delete(name) // otherwise `set` would not move the name to the end
    this.#conflicts.set(name, { rival: formatAddress(rival), lastSeenMs: this.#nowMs() })
    const [oldest] = this.#conflicts.keys()
    if (oldest !== undefined && this.#conflicts.size > CONFLICTS_MAX) this.#conflicts.delete(oldest)
  }

  #listNameConflictAlerts(): SerfAlert[] {
    return [...this.#conflicts].flatMap(([name, { rival, lastSeenMs }]) => {
      const member = this.#core.member(name)
      if (member?.status !== 'alive' || this.#nowMs() - lastSeenMs >= CONFLICT_ALERT_MS) return []
      const address = formatAddress(member)
      if (address === rival) return [] // the member has moved, so there is no second node
      return [{ code: 'name-claimed', name, address, rival } as const]
    })
  }

  /**
   * Calls `listener` for each event. If the listener throws, the error is logged.
   * @returns a function that removes the listener
   */
  onEvent(listener: (event: SerfEvent) => void): () => void {
    return this.#events.add(listener)
  }

  /** Calls the listener when `members()` changes. */
  onChange(listener: () => void): () => void {
    return this.#changes.add(listener)
  }

  /**
   * Joins the cluster through the given addresses. Addresses that fail are listed in the result.
   * @param addresses `host`, `host:port` or `name/host:port`
   * @throws SerfStateError if this node is leaving, has left or has stopped
   */
  async join(addresses: readonly string[], options: JoinOptions = {}): Promise<JoinResult> {
    return this.#joins.run(options.ignoreOldEvents ?? false, () => this.#join(addresses, options))
  }

  /**
   * Leaves the cluster gracefully. This node keeps responding to probes until `stop` is called. If a
   * broadcast times out, the leave continues anyway, as in Serf 0.9.7.
   * @throws SerfStateError if a leave is already in progress, or this node has stopped
   */
  async leave({ directTo = [] }: DirectOptions = {}): Promise<void> {
    if (this.#core.state === 'left') return
    if (this.#core.state === 'leaving') throw new SerfStateError('this node is already leaving')
    if (this.#core.state === 'shutdown')
      throw new SerfStateError('this node has stopped, so it cannot leave')
    this.#core.state = 'leaving'
    this.#snapshotFile?.append(this.#snapshotFile.snapshot.recordLeave())
    void this.#snapshotFile?.flush(true) // the process may exit soon
    const { name, broadcastTimeoutMs, leavePropagateDelayMs } = this.#config
    const delayMs = this.#core.hasAlivePeer() ? leavePropagateDelayMs : 0
    // Send Serf's leave message before memberlist's, because the other members would otherwise consider
    // this node failed.
    await this.#runAndLogFailure('timed out announcing that this node is leaving', () =>
      this.#broadcastLeave(name, { prune: false, directTo }),
    )
    await this.#runAndLogFailure('memberlist timed out announcing that this node is leaving', () =>
      this.memberlist.leave(broadcastTimeoutMs),
    )
    await this.#runAndLogFailure(
      'the agent was stopped before it had finished announcing that it is leaving',
      () => sleep(this.#deps.clock, delayMs, this.#stopping.signal),
    )
    if (this.state() === 'leaving') this.#core.state = 'left'
  }

  /**
   * Gossips that a member has left. If the member is alive, it refutes the leave and stays.
   * @throws BroadcastTimeoutError
   */
  async forceLeave(name: string, prune = false): Promise<void> {
    await this.#broadcastLeave(name, { prune, directTo: [] })
  }

  /**
   * Replaces this node's tags, and waits until the new tags have been gossiped.
   * @throws TagsTooLargeError if the tags are too large, in which case nothing changes, or
   *   MemberlistTimeoutError if gossiping takes too long
   */
  async setTags(tags: Tags, { directTo = [] }: DirectOptions = {}): Promise<void> {
    const meta = encodeTags(tags)
    this.#tags = { ...tags }
    if (this.state() === 'shutdown') return // for example, because this node lost a name conflict
    await this.memberlist.updateMeta(meta, { directTo, timeoutMs: this.#config.broadcastTimeoutMs })
  }

  /**
   * Sends a user event to all members, including this node.
   * @throws MessageTooLargeError if the event exceeds the size limit
   */
  async sendUserEvent(name: string, payload: Uint8Array, coalesce = true): Promise<void> {
    this.#performEffects(this.#core.events.send(name, payload, coalesce))
  }

  /**
   * Sends a query to the cluster.
   * @returns a feed of acks and responses, which ends at the query's deadline
   * @throws MessageTooLargeError if the query exceeds the size limit
   */
  async query(params: QueryParams): Promise<BoundedAsyncQueue<ReceivedResponse>> {
    if (this.state() === 'shutdown') throw new SerfStateError('query after shutdown')
    const { ltime, effects } = this.#core.queries.send(params, this.#nowMs())
    // The core accepts only one ack and one response per member, so the queue needs no limit.
    const responses = new BoundedAsyncQueue<ReceivedResponse>(Number.POSITIVE_INFINITY, () => {
      this.#core.queries.closeQuery(ltime)
      this.#responseFeeds.delete(ltime)
    })
    this.#responseFeeds.set(ltime, responses)
    this.#performEffects(effects)
    return responses
  }

  /**
   * Changes or lists the keys of all members. Never rejects.
   * @param key in base64; undefined for `list`
   */
  runKeyOperation(operation: KeyOperation, key?: string): ReturnType<KeyRequests['send']> {
    return this.#keyRequests.send(operation, key)
  }

  /** Stops this node. Without an earlier `leave`, the other members see it as failed. */
  stop(): Promise<void> {
    this.#stopped ??= this.#stop()
    return this.#stopped
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop()
  }

  async #stop(): Promise<void> {
    this.#core.state = 'shutdown'
    this.#stopping.abort()
    this.#tickTimer.stop()
    this.#changeTimer.stop()
    for (const responses of this.#responseFeeds.values()) responses.end()
    await this.#memberlist?.stop()
    await this.#snapshotFile?.close()
  }

  async #join(addresses: readonly string[], options: JoinOptions): Promise<JoinResult> {
    if (this.#core.state !== 'alive')
      throw new SerfStateError('this node has left or stopped, so it cannot join')
    this.#core.ignoresOldEvents = options.ignoreOldEvents ?? false
    const { signal } = options
    const result = await this.memberlist.join(addresses, signal === undefined ? {} : { signal })
    if (result.contacted > 0 && this.state() === 'alive')
      this.#performEffects(this.#core.broadcastJoin(this.#nowMs()))
    return result
  }

  /**
   * Gossips a leave message for the member `name`, and resolves once the message has been sent the
   * required number of times.
   */
  async #broadcastLeave(
    name: string,
    options: { readonly prune: boolean; readonly directTo: readonly string[] },
  ): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    this.#performEffects(
      this.#core.broadcastLeave(name, this.#nowMs(), { ...options, onTransmitted: resolve }),
    )
    await withTimeout(promise, {
      clock: this.#deps.clock,
      timeoutMs: this.#config.broadcastTimeoutMs,
      signal: this.#stopping.signal,
      timeoutError: () => new BroadcastTimeoutError('the removal was not gossiped in time'),
    })
  }

  async #runAndLogFailure(sentence: string, action: () => Promise<void>): Promise<void> {
    try {
      await action()
    } catch (failure) {
      this.#deps.log.warn({ reason: messageOf(failure) }, sentence)
    }
  }

  #nowMs(): number {
    return this.#deps.clock.nowMs()
  }

  #performEffects(effects: readonly SerfEffect[]): void {
    for (const effect of effects) this.#performEffect(effect)
    if (this.#core.queued > 0) this.#memberlist?.scheduleGossip()
    this.#snapshotFile?.setClock(this.#core.clock.time())
    this.#scheduleTick()
  }

  #performEffect(effect: SerfEffect): void {
    switch (effect.kind) {
      case 'event':
        return this.#deliver(effect.event)
      case 'query':
        return this.#deliver(this.#createQueryEvent(effect.query))
      case 'save-query-time':
        return this.#snapshotFile?.append(this.#snapshotFile.snapshot.recordQueryClock(effect.ltime))
      case 'key-query':
        if (this.#waitingKeyQueries >= KEY_QUERIES_MAX) return
        this.#waitingKeyQueries++
        this.#lastKeyResponse = this.#lastKeyResponse
          .then(() => this.#answerKeyQuery(effect.query))
          .then(() => {
            this.#waitingKeyQueries--
          })
        return
      case 'send':
        return this.#memberlist?.sendUserMessage(effect.to, effect.body, effect.node)
      case 'send-until-acked':
        return this.memberlist.sendUserMessageUntilAcked(effect.nodes, effect.body)
      case 'member-changed':
        return this.#reportChange()
      case 'ping-rival':
        return void this.#pingRival(effect.rival)
      case 'join-failed-member':
        return void this.#joinFailedMember(effect.address)
      case 'ping-failed-member':
        return this.memberlist.pingFailedMember(effect.node, effect.to)
      case 'query-response':
        return this.#responseFeeds.get(effect.ltime)?.push(effect.response)
      case 'query-end':
        return this.#responseFeeds.get(effect.ltime)?.end()
      case 'poisoned-peer':
        return // handled in `mergeState`, which knows the peer's address
      case 'warning':
        return this.#deps.log.warn(effect.fields, effect.sentence)
    }
  }

  #deliver(event: SerfEvent): void {
    this.#snapshotFile?.append(this.#snapshotFile.snapshot.recordEvent(event))
    if (event.kind === 'conflict-lost') void this.#pauseUntilNameIsFree(event)
    this.#events.notify(event)
    if (isMemberEvent(event)) this.#reportChange()
  }

  /**
   * Notifies the `onChange` listeners, with a rate limit. Each notification is followed by a pause, and
   * all changes during the pause result in a single notification. The pause lasts as long as the
   * listeners took to run. A very large cluster gets an extra delay, because most listeners only start
   * asynchronous work, whose duration can't be measured here.
   */
  #reportChange(): void {
    const startMs = this.#nowMs()
    if (startMs < this.#changePauseEndMs) return this.#changeTimer.schedule(this.#changePauseEndMs)
    // Start the pause before notifying, because a listener may change this node's tags and so trigger
    // another notification.
    this.#changePauseEndMs = startMs + computeLargeClusterDelayMs(this.members())
    this.#changes.notify()
    this.#changePauseEndMs += 2 * (this.#nowMs() - startMs)
  }

  async #pingRival(rival: Address): Promise<void> {
    this.#rival = rival
    if ((await this.memberlist.ping(this.#config.name, rival)) === 'answered')
      this.#core.queries.setRivalAlive()
  }

  /**
   * Pauses gossip after this node lost the vote on its name, and resumes once the winner stops
   * responding. HashiCorp's Serf shuts down permanently instead, so an attacker who forges votes can
   * take a Serf agent out of the cluster until it is restarted.
   */
  async #pauseUntilNameIsFree({ name, responses, matching }: ConflictLostEvent): Promise<void> {
    const { clock, log } = this.#deps
    const rival = this.#rival
    if (this.state() !== 'alive' || rival === undefined) return
    const sentence =
      'another node won the vote for this name; this node stops gossiping, but its services keep running'
    log.error({ member: name, responses, matching }, sentence)
    this.#core.state = 'shutdown'
    this.memberlist.setPaused(true)
    for (const responseFeed of this.#responseFeeds.values()) responseFeed.end()
    let unanswered = 0
    const isRivalGone = async () => {
      unanswered = (await this.memberlist.ping(name, rival)) === 'answered' ? 0 : unanswered + 1
      return unanswered >= RIVAL_PINGS.unansweredMax
    }
    const { signal } = this.#stopping
    await poll(isRivalGone, { pauseMs: RIVAL_PINGS.pauseMs, clock, signal })
    if (signal.aborted) return
    log.warn(
      { member: name },
      'the other node with the same name is gone; this node is gossiping again',
    )
    this.#conflicts.delete(name)
    this.#core.state = 'alive'
    this.memberlist.setPaused(false)
    this.#performEffects(this.#core.broadcastJoin(this.#nowMs()))
    await this.#runAndLogFailure('could not announce the tags in time', () => this.setTags(this.#tags))
  }

  #createQueryEvent(query: ReceivedQuery): QueryEvent {
    const { name, payload, ltime, id, sourceNode } = query.message
    const respond = async (response: Uint8Array) => this.#respond(query, response)
    return {
      kind: 'query',
      name,
      payload,
      ltime,
      id,
      sourceNode,
      deadlineMs: query.deadlineMs,
      respond,
    }
  }

  #respond(query: ReceivedQuery, payload: Uint8Array): void {
    this.#performEffects(this.#core.queries.respond(query, payload, this.#nowMs()))
  }

  async #answerKeyQuery(query: ReceivedQuery): Promise<void> {
    const fits = (payload: Uint8Array) => this.#core.queries.responseFits(query.message, payload)
    await this.#runAndLogFailure('could not answer a key query', async () =>
      this.#respond(query, await handleKeyQuery(query.message, this.#config, fits)),
    )
  }

  async #joinFailedMember(address: string): Promise<void> {
    await this.#runAndLogFailure('could not reconnect to a failed member', async () => {
      const { contacted } = await this.memberlist.join([address])
      if (contacted > 0) this.#deps.log.info({ address }, 'a failed member is responding again')
    })
  }

  #scheduleTick(): void {
    if (this.#memberlist !== undefined) this.#tickTimer.schedule(this.#core.nextTickMs())
  }
}
