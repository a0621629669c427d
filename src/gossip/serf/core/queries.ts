import { type Address, formatAddress, ipFromBytes, type Random } from '../../../base/tools/index.ts'
import { BroadcastQueue, sameBytes } from '../../memberlist/index.ts'
import { type ReceivedQuery, type SerfEffect, warnAboutImplausibleTime, warning } from '../effects.ts'
import type { QueryParams } from '../serf-types.ts'
import { MessageTooLargeError, ResponseRefusedError, SerfStateError } from '../errors.ts'
import { encodeFilters, filtersMatch } from './query-filters.ts'
import { isKeyQuery } from '../keys/key-query.ts'
import { LamportClock, type LTime } from '../lamport.ts'
import type { SerfMember } from '../member.ts'
import type { MemberTable } from './member-table.ts'
import {
  encodeSerfMessage,
  QueryFlag,
  TIMEOUT_NS_MAX,
  type QueryMessage,
  type QueryResponse,
  type Relay,
} from '../messages.ts'
import { encodeVote, NameVote } from './name-vote.ts'
import { LTIMES_REMEMBERED, SeenQueries } from './seen.ts'

export interface QueriesConfig {
  readonly name: string
  readonly gossipIntervalMs: number
  readonly queryBytesMax: number
  readonly queryResponseBytesMax: number
  /** Returns the wall-clock time, from which the highest acceptable Lamport time is derived. */
  readonly wallMs: () => number
}

/**
 * The default timeout is 16 gossip intervals for up to 9 members, 32 for up to 99, and so on.
 */
const QUERY_TIMEOUT_MULT = 16
/**
 * When this node is asked to vote on a name conflict, it waits for this fraction of the query's timeout
 * before it votes. The delay gives memberlist time to notice that one of the two conflicting nodes is
 * dead, for example because its container was replaced.
 */
const VOTE_DELAY_FRACTION = 0.8
/** The maximum delay before this node votes on a name conflict, regardless of the query's timeout. */
const VOTE_DELAY_MS_MAX = 60_000
/** The maximum number of votes that can be waiting to be sent. Further requests to vote are ignored. */
const PLANNED_VOTES_MAX = 64
/**
 * The minimum timeout for the query that asks members to vote on a name conflict, because the voters
 * need time to notice a dead node.
 */
const NAME_VOTE_MS_MIN = 5_000
/**
 * The minimum time for which a query is gossiped. A query with a longer timeout is gossiped until it
 * times out.
 */
const GOSSIP_MS_MIN = 2_000
/**
 * How long to wait before starting another vote on this node's name, if the previous vote was
 * undecided.
 */
const NAME_VOTE_PAUSE_MS = 30_000
/** The lowest version of memberlist's protocol that a member must support to relay messages. */
const RELAY_PROTOCOL_MIN = 5

interface SentQuery {
  readonly id: number
  readonly deadlineMs: number
  readonly acknowledgedBy: Set<string>
  readonly respondedBy: Set<string>
  /**
   * The maximum number of names in each of `acknowledgedBy` and `respondedBy`. A limit is needed
   * because a peer can respond under made-up names.
   */
  readonly responsesMax: number
}

/** A vote that this node is going to cast in a name conflict between two other nodes. */
interface PlannedVote {
  readonly query: ReceivedQuery
  readonly name: string
  readonly dueMs: number
}

/**
 * Sends and receives queries, as Serf 0.10 does. Queries are gossiped, whereas responses go directly to
 * the query's sender.
 */
export class Queries {
  readonly clock: LamportClock
  readonly queue = new BroadcastQueue()
  readonly #config: QueriesConfig
  readonly #members: MemberTable
  readonly #random: Random
  readonly #seen = new SeenQueries()
  readonly #sent = new Map<LTime, SentQuery>()
  /**
   * The lowest Lamport time of a query that is still delivered. Earlier queries were sent before this
   * node restarted.
   */
  #ltimeMin: LTime = 0
  /** The vote in progress, if any, to resolve a conflict with another node that has the same name. */
  #nameVote: NameVote | undefined
  #nextNameVoteMs = Number.NEGATIVE_INFINITY
  #plannedVotes: PlannedVote[] = []

  constructor(config: QueriesConfig, members: MemberTable, random: Random) {
    this.clock = new LamportClock(config.wallMs)
    this.#config = config
    this.#members = members
    this.#random = random
  }

  /**
   * Restores the Lamport clock from Serf's snapshot file. Queries up to this time aren't delivered
   * again.
   */
  restoreClock(ltime: LTime): void {
    if (this.clock.witness(ltime)) this.#ltimeMin = ltime + 1
  }

  /**
   * Sends a query to the cluster, and also handles it on this node.
   * @throws MessageTooLargeError if the encoded query is too large, or SerfStateError if this node
   *   isn't in its own member list yet
   */
  send(params: QueryParams, nowMs: number) {
    const self = this.#members.get(this.#config.name)
    if (self === undefined)
      throw new SerfStateError('cannot send a query: this node is not in its own member list')
    const { timeoutMs: requestedMs = 0 } = params // 0 means the default, as in Serf
    const timeoutMs = requestedMs > 0 ? requestedMs : this.#defaultTimeoutMs()
    const message = this.#createMessage(params, self, timeoutMs)
    const bytes = encodeSerfMessage(message)
    const limit = this.#config.queryBytesMax
    if (bytes.length > limit) throw new MessageTooLargeError(`query exceeds limit of ${limit} bytes`)
    this.clock.increment()
    const { ltime, id } = message
    const deadlineMs = nowMs + timeoutMs
    const responsesMax = this.#countReachableMembers() + 16 // some members may have just joined
    const acknowledgedBy = new Set<string>()
    const respondedBy = new Set<string>()
    this.#sent.set(ltime, { id, deadlineMs, acknowledgedBy, respondedBy, responsesMax })
    const effects = this.receive(message, bytes, nowMs)
    if (params.directTo !== undefined)
      effects.push({ kind: 'send-until-acked', nodes: params.directTo, body: bytes })
    return { ltime, id, deadlineMs, effects }
  }

  /** Stops accepting responses to a query that this node sent. */
  closeQuery(ltime: LTime): void {
    this.#sent.delete(ltime)
  }

  /** Starts a vote on this node's name, because the node at `rival` has the same name. */
  startNameVote(rival: Address, nowMs: number): SerfEffect[] {
    if (this.#nameVote !== undefined || nowMs < this.#nextNameVoteMs) return []
    const { name } = this.#config
    const timeoutMs = Math.max(NAME_VOTE_MS_MIN, this.#defaultTimeoutMs())
    const query = { name: '_serf_conflict', payload: Buffer.from(name), timeoutMs }
    const { ltime, effects } = this.send(query, nowMs)
    this.#nameVote = new NameVote(name, ltime)
    const sentence =
      'another node has the same name as this node; asking the other members which node keeps it'
    return [
      warning(sentence, { member: name, at: formatAddress(rival) }),
      { kind: 'ping-rival', rival },
      ...effects,
    ]
  }

  setRivalAlive(): void {
    this.#nameVote?.setRivalAlive()
  }

  /**
   * Handles an incoming query: queues it for further gossip, and delivers it if its filters match this
   * node.
   */
  receive(message: QueryMessage, body: Uint8Array, nowMs: number): SerfEffect[] {
    const { ltime, name } = message
    if (!this.clock.witness(ltime)) return warnAboutImplausibleTime(message.type, ltime)
    if (ltime < this.#ltimeMin) return []
    if (ltime < this.clock.time() - LTIMES_REMEMBERED)
      return [warning('ignored a query that is too old', { name, ltime })]
    if (!this.#seen.add(ltime, message.id)) return []
    // Unlike in HashiCorp's Serf, queued queries expire. Otherwise, the queries for draining fifty
    // services would fill up the gossip packets for minutes.
    this.queue.dropExpired(nowMs)
    const untilMs = nowMs + Math.max(GOSSIP_MS_MIN, message.timeoutNs / 1e6)
    if ((message.flags & QueryFlag.noBroadcast) === 0)
      this.queue.add({ message: body.slice(), untilMs })
    const tags = this.#members.get(this.#config.name)?.tags ?? {}
    if (!filtersMatch(message.filters, this.#config.name, tags)) return []
    const wantsAck = (message.flags & QueryFlag.ack) !== 0
    const ack = wantsAck ? this.#sendResponse(message, new Uint8Array(0), QueryFlag.ack, nowMs) : []
    // Copy `addr` and `payload`, because they are views into the packet's buffer.
    const copy = { ...message, addr: message.addr.slice(), payload: message.payload.slice() }
    const deadlineMs = nowMs + message.timeoutNs / 1e6
    return [...ack, ...this.#deliver({ message: copy, deadlineMs, hasResponded: false }, nowMs)]
  }

  /** Handles an ack or a response to a query that this node sent. */
  receiveResponse(message: QueryResponse, nowMs: number): SerfEffect[] {
    const query = this.#sent.get(message.ltime)
    if (query === undefined || query.id !== message.id || nowMs > query.deadlineMs) return []
    const kind = (message.flags & QueryFlag.ack) === 0 ? 'response' : 'ack'
    const senders = kind === 'ack' ? query.acknowledgedBy : query.respondedBy
    if (senders.has(message.from) || senders.size >= query.responsesMax) return []
    senders.add(message.from)
    if (this.#nameVote?.ltime === message.ltime && kind === 'response')
      this.#nameVote.countResponse(message.payload, this.#members.get(this.#config.name))
    const response = { kind, from: message.from, payload: message.payload.slice() } as const
    return [{ kind: 'query-response', ltime: message.ltime, response }]
  }

  /**
   * Sends this node's response to a query.
   * @throws MessageTooLargeError if the response is too large, or ResponseRefusedError if the query
   *   already got a response or its deadline has passed
   */
  respond(query: ReceivedQuery, payload: Uint8Array, nowMs: number): SerfEffect[] {
    if (!this.responseFits(query.message, payload))
      throw new MessageTooLargeError(
        `response exceeds limit of ${this.#config.queryResponseBytesMax} bytes`,
      )
    if (query.hasResponded) throw new ResponseRefusedError('response already sent')
    if (nowMs > query.deadlineMs) throw new ResponseRefusedError('response is past the deadline')
    query.hasResponded = true
    return this.#sendResponse(query.message, payload, 0, nowMs)
  }

  responseFits(query: QueryMessage, payload: Uint8Array): boolean {
    const bytes = encodeSerfMessage(this.#createResponse(query, payload, 0))
    return bytes.length <= this.#config.queryResponseBytesMax
  }

  /** Unpacks the response in a relay message, and sends it to the node that sent the query. */
  forward(relay: Relay): SerfEffect[] {
    const to = toReplyAddress(relay.destAddr.ip, relay.destAddr.port)
    if (to === undefined || relay.inner.length === 0)
      return [warning('ignored a relay message with an invalid address or an empty payload')]
    return [{ kind: 'send', to, node: relay.destName, body: relay.inner.slice() }]
  }

  /** Sends the votes that are due, and ends this node's queries at their deadlines. */
  tick(nowMs: number): SerfEffect[] {
    const effects: SerfEffect[] = this.#castNameConflictVotes(nowMs)
    for (const [ltime, query] of this.#sent) {
      if (nowMs < query.deadlineMs) continue
      this.#sent.delete(ltime)
      effects.push({ kind: 'query-end', ltime })
      if (this.#nameVote?.ltime === ltime) effects.push(...this.#endNameVote(this.#nameVote, nowMs))
    }
    return effects
  }

  /** Returns when `tick` must be called next. Infinity if nothing is due. */
  nextTickMs(): number {
    const deadlinesMs = Array.from(this.#sent.values(), ({ deadlineMs }) => deadlineMs)
    return Math.min(...deadlinesMs, ...this.#plannedVotes.map(({ dueMs }) => dueMs))
  }

  /**
   * Counts the members that can respond to a query, including this node and members that are leaving.
   */
  #countReachableMembers(): number {
    return Math.max(1, this.#members.count('alive') + this.#members.count('leaving'))
  }

  #defaultTimeoutMs(): number {
    const factor = QUERY_TIMEOUT_MULT * Math.ceil(Math.log10(this.#countReachableMembers() + 1))
    return this.#config.gossipIntervalMs * factor
  }

  #deliver(query: ReceivedQuery, nowMs: number): SerfEffect[] {
    const { name, ltime, payload } = query.message
    if (!name.startsWith('_serf_')) return [{ kind: 'query', query }]
    // An ordinary query's Lamport time is saved in Serf's snapshot file as part of its `query` effect.
    // Internal queries don't emit that effect, so their time must be saved explicitly.
    const saveTime: SerfEffect = { kind: 'save-query-time', ltime }
    if (name === '_serf_ping') return [saveTime]
    if (name === '_serf_conflict') return [saveTime, ...this.#planNameConflictVote(query, nowMs)]
    if (isKeyQuery(name)) return [saveTime, { kind: 'key-query', query }]
    return [saveTime, warning('ignored an unknown internal query', { name, bytes: payload.length })]
  }

  #planNameConflictVote(query: ReceivedQuery, nowMs: number): SerfEffect[] {
    const name = Buffer.from(query.message.payload).toString()
    if (name === this.#config.name) return [] // don't vote in a conflict about this node's own name
    if (this.#plannedVotes.length >= PLANNED_VOTES_MAX)
      return [
        warning('ignored a request to vote on a name conflict, because too many votes are pending', {
          name,
        }),
      ]
    const dueMs = nowMs + Math.min((query.deadlineMs - nowMs) * VOTE_DELAY_FRACTION, VOTE_DELAY_MS_MAX)
    this.#plannedVotes.push({ query, name, dueMs })
    return []
  }

  #castNameConflictVotes(nowMs: number): SerfEffect[] {
    const dueVotes = this.#plannedVotes.filter(({ dueMs }) => dueMs <= nowMs)
    this.#plannedVotes = this.#plannedVotes.filter(({ dueMs }) => dueMs > nowMs)
    return dueVotes.flatMap(({ query, name }) => {
      const payload = encodeVote(this.#members.get(name))
      // `respond` would throw if the vote is too large or too late.
      const canVote = this.responseFits(query.message, payload) && nowMs <= query.deadlineMs
      return canVote ? this.respond(query, payload, nowMs) : []
    })
  }

  #endNameVote(vote: NameVote, nowMs: number): SerfEffect[] {
    this.#nameVote = undefined
    const { undecidedReason } = vote
    if (undecidedReason !== undefined) {
      this.#nextNameVoteMs = nowMs + NAME_VOTE_PAUSE_MS
      return [warning(undecidedReason, { member: this.#config.name })]
    }
    const event = vote.eventIfLost()
    return event === undefined ? [] : [{ kind: 'event', event }]
  }

  #sendResponse(query: QueryMessage, payload: Uint8Array, flags: number, nowMs: number): SerfEffect[] {
    const response = this.#createResponse(query, payload, flags)
    // Handle the response to this node's own query locally, because a node may be unable to reach its
    // own address.
    if (this.#isOwnQuery(query)) return this.receiveResponse(response, nowMs)
    const body = encodeSerfMessage(response)
    const to = toReplyAddress(query.addr, query.port)
    if (to === undefined)
      return [warning('cannot answer a query: its reply address is invalid', { name: query.name })]
    return [{ kind: 'send', to, node: query.sourceNode, body }, ...this.#relayResponse(query, body)]
  }

  #createResponse({ ltime, id }: QueryMessage, payload: Uint8Array, flags: number): QueryResponse {
    return { type: 'queryResponse', ltime, id, from: this.#config.name, flags, payload }
  }

  /**
   * Returns true if this node sent the query. The address is compared as well as the name, because
   * another node may have the same name.
   */
  #isOwnQuery({ sourceNode, addr, port }: QueryMessage): boolean {
    const self = this.#members.get(this.#config.name)
    return sourceNode === self?.name && port === self.port && sameBytes(addr, self.addr)
  }

  /**
   * Sends additional copies of a response through `relayFactor` other members. Does nothing if the
   * cluster doesn't have that many other members.
   */
  #relayResponse(query: QueryMessage, inner: Uint8Array): SerfEffect[] {
    const { addr, port, sourceNode, relayFactor } = query
    if (relayFactor === 0 || this.#members.size <= relayFactor) return []
    const destAddr = { ip: addr, port, zone: '' }
    const body = encodeSerfMessage({ type: 'relay', destAddr, destName: sourceNode, inner })
    if (body.length > this.#config.queryResponseBytesMax)
      return [warning('a response is too large to be relayed; it was sent directly')]
    const relays = this.#chooseRelays(relayFactor)
    return relays.map(({ name, ip, port }) => ({ kind: 'send', to: { ip, port }, node: name, body }))
  }

  /**
   * Picks at most `count` random members that can relay a response. As in HashiCorp's Serf, the number
   * of random draws is limited to 3 times the number of members.
   */
  #chooseRelays(count: number): SerfMember[] {
    const members = this.#members.all()
    const relays = new Set<SerfMember>()
    for (let attempt = 0; attempt < 3 * members.length && relays.size < count; attempt++) {
      const member = members[this.#random.below(members.length)] as SerfMember
      const canRelay = member.status === 'alive' && member.protocolMax >= RELAY_PROTOCOL_MIN
      if (canRelay && member.name !== this.#config.name) relays.add(member)
    }
    return [...relays]
  }

  #createMessage(params: QueryParams, self: SerfMember, timeoutMs: number): QueryMessage {
    return {
      type: 'query',
      ltime: this.clock.time(),
      id: this.#random.below(2 ** 31),
      addr: self.addr,
      port: self.port,
      sourceNode: self.name,
      filters: encodeFilters(params.filters ?? {}),
      flags: params.wantAck === true ? QueryFlag.ack : 0,
      relayFactor: params.relayFactor ?? 0,
      timeoutNs: Math.min(Math.round(timeoutMs * 1e6), TIMEOUT_NS_MAX),
      name: params.name,
      payload: params.payload ?? new Uint8Array(0),
    }
  }
}

function toReplyAddress(addr: Uint8Array, port: number): Address | undefined {
  const ip = ipFromBytes(addr)
  return ip === undefined || port === 0 ? undefined : { ip, port }
}
