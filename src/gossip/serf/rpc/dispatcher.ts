import { type Clock, type Deps, type Log, messageOf } from '../../../base/tools/index.ts'
import type { QueryParams } from '../serf-types.ts'
import type { QueryEvent, SerfEvent } from '../events.ts'
import type { SerfMember } from '../member.ts'
import {
  type EventFilter,
  EventFilterError,
  matchesFilter,
  parseEventFilters,
} from '../event-filter.ts'
import type { RpcBackend, RpcJoinResult, RpcQueryResponses } from './backend.ts'
import { filterMembers } from './member-filter.ts'
import type { KeyOperation } from '../keys/key-requests.ts'
import { formatJoinErrors } from './join-errors.ts'
import { createLogLineFilter } from './log-line-filter.ts'
import {
  coordinateResponse,
  encodeRecord,
  encodeEventRecord,
  keySummary,
  member,
  payload as payloadType,
  type Seq,
} from './records.ts'
import type { RpcRequest } from './requests.ts'
import { encodeResponseHeader } from './session.ts'

/** The limits for a single RPC connection. They are high enough that no real client reaches them. */
const STREAMS_MAX = 64
const SENT_QUERIES_MAX = 64
const RECEIVED_QUERIES_MAX = 4096

export interface Response {
  readonly bytes: Uint8Array
  /**
   * Work that must happen after the response, such as starting a stream. Call it once `bytes` are in
   * the send queue. For `leave`, wait until the bytes have actually been sent.
   */
  readonly followUp?: () => void
}

/**
 * Sends an event, log line or query response to the client. If the client reads too slowly, drops the
 * bytes and returns false.
 */
type Push = (bytes: Uint8Array) => boolean

/** Performs the requests of one RPC connection, without I/O. */
export class RpcDispatcher {
  readonly #backend: RpcBackend
  readonly #clock: Clock
  readonly #log: Log
  readonly #push: Push
  /** The filters of each open stream, keyed by the sequence number of its `stream` request. */
  readonly #streams = new Map<Seq, readonly EventFilter[]>()
  /** The queries that the client can respond to, by handle. */
  readonly #receivedQueries = new Map<Seq, QueryEvent>()
  /**
   * The response feeds of the queries that the client sent. Each feed is kept until its query's
   * deadline.
   */
  readonly #sentQueries = new Set<RpcQueryResponses>()
  #monitorSeq: Seq | undefined
  #removeLogListener: (() => void) | undefined
  #lastHandle = 0
  #droppedCount = 0
  #isEnded = false
  #removeEventListener: (() => void) | undefined

  constructor(backend: RpcBackend, deps: Omit<Deps, 'random'>, push: Push) {
    this.#backend = backend
    this.#clock = deps.clock
    this.#log = deps.log
    this.#push = push
  }

  /**
   * Performs a request and returns its response. If the request fails, the response contains the error.
   * @throws ExpressionRefusedError if the request has an invalid regular expression, in which case the
   *   caller must close the connection
   */
  async perform(request: RpcRequest): Promise<Response> {
    const { seq } = request
    switch (request.command) {
      case 'members':
        return createMembersResponse(seq, this.#backend.members())
      case 'members-filtered':
        return createMembersResponse(seq, filterMembers(this.#backend.members(), request))
      case 'stats':
        return createResponse(seq, '', encodeRecord(this.#backend.stats()))
      case 'join':
        return this.#join(seq, request.addresses, request.replay)
      case 'leave': {
        const response = await runAndRespond(seq, () => this.#backend.leave())
        return { ...response, followUp: () => this.#backend.afterLeave?.() }
      }
      case 'event': {
        const { name, payload, coalesce } = request
        return runAndRespond(seq, () => this.#backend.userEvent(name, payload, coalesce))
      }
      case 'force-leave':
        return runAndRespond(seq, () => this.#backend.forceLeave(request.node, request.prune))
      case 'tags':
        return runAndRespond(seq, () => this.#setTags(request.set, request.remove))
      case 'stream':
        return this.#startStream(seq, request.filters)
      case 'stop':
        this.#stopSubscription(request.startedSeq)
        return createResponse(seq)
      case 'query':
        return this.#query(request)
      case 'respond':
        return runAndRespond(seq, () => this.#respond(request.handle, request.payload))
      case 'monitor':
        return this.#startMonitor(seq, request.level)
      case 'get-coordinate':
        return this.#handleGetCoordinate(seq, request.node)
      case 'list-keys':
        return this.#handleKeyCommand(seq, 'list', '')
      case 'install-key':
        return this.#handleKeyCommand(seq, 'install', request.key)
      case 'use-key':
        return this.#handleKeyCommand(seq, 'use', request.key)
      case 'remove-key':
        return this.#handleKeyCommand(seq, 'remove', request.key)
    }
  }

  /**
   * Ends the connection's event streams, its log stream (`monitor`) and its queries. Safe to call
   * twice.
   */
  end(): void {
    this.#isEnded = true
    this.#removeEventListener?.()
    this.#removeEventListener = undefined
    this.#endMonitor()
    this.#streams.clear()
    this.#receivedQueries.clear()
    for (const query of this.#sentQueries) query.close?.()
    this.#sentQueries.clear()
  }

  #handleGetCoordinate(seq: Seq, node: string): Response {
    const record = coordinateResponse.encode(this.#backend.coordinate(node))
    return createResponse(seq, '', encodeRecord(record))
  }

  async #join(seq: Seq, addresses: readonly string[], replay: boolean): Promise<Response> {
    let result: RpcJoinResult = { contacted: 0, errors: [] }
    const failure = await captureErrorMessage(async () => {
      result = await this.#backend.join(addresses, { ignoreOldEvents: !replay })
    })
    const error = failure || (result.contacted === 0 ? formatJoinErrors(result) : '')
    return createResponse(seq, error, encodeRecord({ Num: result.contacted }))
  }

  #setTags(set: Readonly<Record<string, string>>, remove: readonly string[]): Promise<void> {
    const otherTags = Object.entries(this.#backend.tags()).filter(([name]) => !remove.includes(name))
    return this.#backend.setTags({ ...Object.fromEntries(otherTags), ...set })
  }

  #startStream(seq: Seq, filterText: string): Response {
    const filters = parseFilters(filterText)
    if (filters === undefined) return createResponse(seq, 'Invalid event filter')
    if (this.#streams.has(seq)) return createResponse(seq, 'Stream with given sequence exists')
    if (this.#streams.size >= STREAMS_MAX)
      return createResponse(seq, 'Too many streams on this connection')
    const followUp = () => {
      if (this.#isEnded) return
      this.#streams.set(seq, filters)
      this.#removeEventListener ??= this.#backend.onEvent(event => this.#sendEvent(event))
    }
    return { ...createResponse(seq), followUp }
  }

  /**
   * Stops the stream or monitor that was started by the request with the sequence number `startedSeq`.
   */
  #stopSubscription(startedSeq: Seq): void {
    if (this.#monitorSeq === startedSeq) this.#endMonitor()
    this.#streams.delete(startedSeq)
    if (this.#streams.size > 0) return
    this.#removeEventListener?.()
    this.#removeEventListener = undefined
  }

  #sendEvent(event: SerfEvent): void {
    if (event.kind === 'conflict-lost') return // Serf's streams have no such event
    for (const [seq, filters] of this.#streams) {
      if (!filters.some(filter => matchesFilter(filter, event))) continue
      const handle = event.kind === 'query' ? this.#registerQuery(event) : 0
      this.#pushRecord(seq, encodeEventRecord(event, handle))
    }
  }

  /**
   * Registers a received query, and returns the handle that the client can use to respond until the
   * query's deadline.
   */
  #registerQuery(query: QueryEvent): number {
    const nowMs = this.#clock.nowMs()
    for (const [handle, { deadlineMs }] of this.#receivedQueries)
      if (deadlineMs <= nowMs) this.#receivedQueries.delete(handle)
    this.#lastHandle++
    const canRespond = query.deadlineMs > nowMs && this.#receivedQueries.size < RECEIVED_QUERIES_MAX
    if (canRespond) this.#receivedQueries.set(this.#lastHandle, query)
    return this.#lastHandle
  }

  async #respond(handle: Seq, payload: Uint8Array): Promise<void> {
    const query = this.#receivedQueries.get(handle)
    if (query === undefined || query.deadlineMs <= this.#clock.nowMs())
      throw new Error('No pending queries matching ID')
    try {
      await query.respond(payload)
    } catch (failure) {
      // Keep Serf's wording, which says "key query" for every kind of query.
      throw new Error(`failed to respond to key query: ${messageOf(failure)}`, { cause: failure })
    }
  }

  async #query(request: RpcRequest<'query'>): Promise<Response> {
    const { seq } = request
    if (!isQueryAllowed(request))
      return createResponse(seq, "Queries cannot contain the '_serf_' prefix")
    if (this.#sentQueries.size >= SENT_QUERIES_MAX)
      return createResponse(seq, 'Too many queries on this connection')
    try {
      const responses = await this.#backend.query(request)
      if (this.#isEnded) responses.close?.()
      else this.#sentQueries.add(responses)
      return { ...createResponse(seq), followUp: () => void this.#pushResponses(seq, responses) }
    } catch (failure) {
      return createResponse(seq, messageOf(failure))
    }
  }

  async #pushResponses(seq: Seq, responses: RpcQueryResponses): Promise<void> {
    try {
      for await (const { kind, from, payload } of responses) {
        if (this.#isEnded) break
        const body = kind === 'ack' ? null : payloadType.encode(payload)
        this.#pushRecord(seq, encodeRecord({ From: from, Payload: body, Type: kind }))
      }
    } catch (failure) {
      this.#log.warn({ reason: messageOf(failure) }, "an RPC client's query ended early")
    }
    this.#sentQueries.delete(responses)
    this.#pushRecord(seq, encodeRecord({ From: '', Payload: null, Type: 'done' }))
  }

  async #handleKeyCommand(seq: Seq, operation: KeyOperation, key: string): Promise<Response> {
    const { error, keys, ...summary } = await this.#backend.keys(operation, key)
    const record = keySummary.encode({ ...summary, keys: operation === 'list' ? keys : undefined })
    return createResponse(seq, error, encodeRecord(record))
  }

  /**
   * Handles the `monitor` command, which sends the recent log lines to the client and then each new
   * line.
   * @param level the lowest log level to send
   */
  #startMonitor(seq: Seq, level: string): Response {
    const isWanted = createLogLineFilter(level)
    if (isWanted === undefined) return createResponse(seq, `Unknown log level: ${level.toUpperCase()}`)
    if (this.#monitorSeq !== undefined) return createResponse(seq, 'Monitor already exists')
    this.#monitorSeq = seq
    const sendLine = (line: string) => {
      if (isWanted(line)) this.#pushRecord(seq, encodeRecord({ Log: line }))
    }
    const followUp = () => {
      const { logs } = this.#backend
      if (logs === undefined || this.#isEnded) return
      for (const line of logs.recent()) sendLine(line)
      this.#removeLogListener = logs.onLine(sendLine)
    }
    return { ...createResponse(seq), followUp }
  }

  #endMonitor(): void {
    this.#removeLogListener?.()
    this.#removeLogListener = undefined
    this.#monitorSeq = undefined
  }

  #pushRecord(seq: Seq, record: Uint8Array): void {
    if (this.#isEnded) return
    if (!this.#push(Buffer.concat([encodeResponseHeader(seq, ''), record]))) {
      if (this.#droppedCount++ === 0)
        this.#log.warn({}, 'an RPC client is reading too slowly; dropping its records')
      return
    }
    const dropped = this.#droppedCount
    // Reset the count before logging the warning. If this client is monitoring the log, the warning is
    // sent to it through `#pushRecord`, which would otherwise log the warning again.
    this.#droppedCount = 0
    if (dropped > 0)
      this.#log.warn({ dropped }, 'an RPC client is reading again; some of its records were dropped')
  }
}

function createResponse(seq: Seq, error = '', body: Uint8Array = new Uint8Array(0)): Response {
  return { bytes: Buffer.concat([encodeResponseHeader(seq, error), body]) }
}

function createMembersResponse(seq: Seq, members: readonly SerfMember[]): Response {
  return createResponse(seq, '', encodeRecord({ Members: members.map(member.encode) }))
}

/**
 * Runs `action`, then returns the response for the client. If the action fails, the response contains the
 * error.
 */
async function runAndRespond(seq: Seq, action: () => Promise<void>): Promise<Response> {
  return createResponse(seq, await captureErrorMessage(action))
}

/** Runs `action`, and returns its error message if it fails, or an empty string if it succeeds. */
async function captureErrorMessage(action: () => Promise<void>): Promise<string> {
  try {
    await action()
    return ''
  } catch (failure) {
    return messageOf(failure) || 'unknown error'
  }
}

function parseFilters(text: string): EventFilter[] | undefined {
  try {
    return parseEventFilters(text)
  } catch (failure) {
    if (failure instanceof EventFilterError) return undefined
    throw failure
  }
}

/**
 * Returns true if an RPC client may send this query. Serf's internal queries, whose names start with
 * `_serf_`, are forbidden, except for the ping that `serf reachability` sends.
 */
function isQueryAllowed({ name, payload }: QueryParams): boolean {
  const isPing = name === '_serf_ping' && (payload?.length ?? 0) === 0
  return isPing || !name.startsWith('_serf_')
}
