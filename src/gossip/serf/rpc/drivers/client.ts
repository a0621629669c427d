import type { Socket } from 'node:net'
import { type Clock, BoundedAsyncQueue, systemClock } from '../../../../base/tools/index.ts'
import { asMap, asText, wire } from '../../../../base/codec/index.ts'
import type { SerfMember } from '../../member.ts'
import type { ReceivedResponse } from '../../effects.ts'
import type { QueryParams } from '../../serf-types.ts'
import type { KeyOperation, KeySummary } from '../../keys/key-requests.ts'
import {
  RpcAuthError,
  RpcClosedError,
  RpcProtocolError,
  RpcRefusedError,
  type RpcTarget,
} from '../errors.ts'
import {
  bool,
  count,
  type Fields,
  keySummary,
  member,
  decodeMembers,
  payload,
  text,
} from '../records.ts'
import type { Reply } from '../reply-reader.ts'
import {
  AUTH_FAILED,
  AUTH_REQUIRED,
  type RequestBody,
  RPC_VERSION,
  type RpcCommand,
} from '../requests.ts'
import { type CallOptions, openSocket, RpcConnection } from './connection.ts'

/** The maximum number of unread records in a subscription. Further records are dropped. */
const FEED_RECORDS_MAX = 4096

interface RpcClientOptions {
  readonly authKey?: string
  /** The total timeout for connecting, the handshake and authentication. */
  readonly timeoutMs: number
  /**
   * The timeout for each response after logging in. Defaults to 60,000 ms, and 0 disables the timeout.
   */
  readonly responseTimeoutMs?: number
  readonly clock?: Clock
}

/**
 * Selects members by RE2 expressions. The agent anchors each expression with `^` and `$`. A missing
 * expression matches everything.
 */
export interface MembersFilter {
  readonly name?: string
  readonly status?: string
  readonly tags?: Readonly<Record<string, string>>
}

const eventFields = wire.record({
  /** For example `member-join`, `user` or `query`. */
  kind: ['Event', text],
  /** Only for member events. */
  members: ['Members', wire.list(member)],
  /** Only for user events and queries. */
  name: ['Name', text],
  payload: ['Payload', payload],
  ltime: ['LTime', count],
  /** Only for queries: identifies the query in `respond`. */
  handle: ['ID', count],
  /** Only for user events. */
  coalesce: ['Coalesce', bool],
})

export type RpcEventRecord = wire.TypeOf<typeof eventFields>

/** Thrown if a key command failed on some nodes. `response` contains the details. */
export class RpcKeyError extends RpcRefusedError {
  readonly response: KeySummary

  constructor(message: string, response: KeySummary) {
    super(message)
    this.response = response
  }
}

/**
 * A stream of events or query responses. It ends when `stop` is called, when its signal is aborted, or
 * at the query's deadline.
 */
export interface RpcSubscription<T> extends AsyncIterable<T> {
  /**
   * Ends the subscription, so that a `for await` loop over it finishes and the agent sends no more
   * events. Can be called twice.
   */
  stop(): Promise<void>
}

/**
 * Connects to the RPC server of a Muster or Serf agent, and authenticates.
 * @throws RpcUnreachableError, RpcTimedOutError, RpcAuthError, RpcProtocolError, or the
 * signal's reason
 */
export async function connectRpc(
  address: RpcTarget,
  { authKey, timeoutMs, responseTimeoutMs = 60_000, clock = systemClock }: RpcClientOptions,
  signal?: AbortSignal,
): Promise<RpcClient> {
  signal?.throwIfAborted()
  const deadlineMs = clock.nowMs() + timeoutMs
  const socket = await openSocket(address, { timeoutMs, clock }, signal)
  const client = new RpcClient(socket, { clock, responseTimeoutMs }, signal)
  try {
    await client.logIn(authKey, Math.max(1, deadlineMs - clock.nowMs()))
    return client
  } catch (failure) {
    client.close()
    throw failure
  }
}

/**
 * One connection to an agent. Every method can throw RpcRefusedError (with the agent's own
 * message), RpcAuthError, RpcClosedError, RpcTimedOutError or RpcProtocolError.
 */
export class RpcClient implements Disposable {
  readonly #responseTimeoutMs: number
  readonly #connection: RpcConnection

  /** @param signal closes the connection when it is aborted */
  constructor(
    socket: Socket,
    options: { readonly clock: Clock; readonly responseTimeoutMs: number },
    signal?: AbortSignal,
  ) {
    this.#responseTimeoutMs = options.responseTimeoutMs
    this.#connection = new RpcConnection(socket, options, signal)
  }

  /** Performs the handshake, and authenticates if there is a key. `connectRpc` calls this. */
  async logIn(authKey: string | undefined, timeoutMs: number): Promise<void> {
    await this.#call('handshake', { version: RPC_VERSION }, { timeoutMs })
    if (authKey !== undefined && authKey !== '') await this.#call('auth', { authKey }, { timeoutMs })
  }

  /**
   * Returns the members that match the filter. If an expression in the filter is invalid, the agent
   * closes the connection.
   */
  async members(filter?: MembersFilter): Promise<SerfMember[]> {
    if (filter === undefined) return decodeReplyFields(await this.#call('members', {}), decodeMembers)
    const { name = '', status = '', tags = {} } = filter
    return decodeReplyFields(
      await this.#call('members-filtered', { name, status, tags }),
      decodeMembers,
    )
  }

  /**
   * Tells the agent to join the cluster through `addresses`.
   * @param replay whether the agent should also deliver the peers' past user events
   * @returns the number of addresses that responded
   * @throws RpcRefusedError if no address responded
   */
  async join(addresses: readonly string[], replay = false): Promise<number> {
    const body = await this.#call('join', { addresses, replay })
    return decodeReplyFields(body, fields => count.decode(fields.get('Num')))
  }

  /**
   * Tells the agent to leave the cluster. The agent responds once it has left, and then exits.
   * @param extraMs time to add to the usual response timeout
   */
  async leave(extraMs = 0): Promise<void> {
    await this.#call('leave', {}, { timeoutMs: this.#responseTimeoutMs + extraMs })
  }

  async forceLeave(node: string, prune = false): Promise<void> {
    await this.#call('force-leave', { node, prune })
  }

  async sendUserEvent(name: string, payload: Uint8Array, coalesce = true): Promise<void> {
    await this.#call('event', { name, payload, coalesce })
  }

  /** Sets and removes the given tags on the agent. Its other tags are unchanged. */
  async updateTags(
    set: Readonly<Record<string, string>>,
    remove: readonly string[] = [],
  ): Promise<void> {
    await this.#call('tags', { set, remove })
  }

  /**
   * Returns the agent's statistics by section. For example, `agent.name` is the node's name.
   */
  async stats(): Promise<Record<string, Record<string, string>>> {
    return decodeReplyFields(await this.#call('stats', {}), fields =>
      Object.fromEntries(
        Array.from(fields, ([name, section]) => [name, toStringRecord(asMap(section))]),
      ),
    )
  }

  /** Returns the name that the agent has in the cluster. */
  async agentName(): Promise<string> {
    return (await this.stats())['agent']?.['name'] ?? ''
  }

  /**
   * Lists or changes the encryption keys of all members.
   * @param key the key in base64; omit it for `list`
   * @throws RpcKeyError if any node reported an error or didn't respond
   */
  async runKeyOperation(operation: KeyOperation, key = ''): Promise<KeySummary> {
    const command = operation === 'list' ? 'list-keys' : (`${operation}-key` as const)
    const reply = await this.#connection.call(command, { key }) // error replies also have a summary
    if (isAuthError(reply.error)) throw new RpcAuthError(reply.error)
    const record = decodeReplyFields(reply.body, keySummary.decode)
    const summary = { ...record, keys: record.keys ?? {} }
    if (reply.error !== '') throw new RpcKeyError(reply.error, summary)
    return summary
  }

  /** Responds to a query that was received through an event stream on this connection. */
  async respond(handle: number, payload: Uint8Array): Promise<void> {
    await this.#call('respond', { handle, payload })
  }

  /**
   * Subscribes to the agent's events.
   * @param filters for example `member-join,user:deploy`, or an empty string for all events
   */
  async subscribeToEvents(
    filters = '',
    signal?: AbortSignal,
  ): Promise<RpcSubscription<RpcEventRecord>> {
    return this.#subscribe('stream', { filters }, eventFields.decode, signal)
  }

  /**
   * Sends a query, and returns a stream of its acks and responses, which ends at the query's deadline.
   */
  async query(params: QueryParams, signal?: AbortSignal): Promise<RpcSubscription<ReceivedResponse>> {
    return this.#subscribe('query', params, decodeResponse, signal)
  }

  close(): void {
    this.#connection.end(new RpcClosedError())
  }

  [Symbol.dispose](): void {
    this.close()
  }

  async #call<C extends RpcCommand>(
    command: C,
    body: RequestBody<C>,
    options?: CallOptions,
  ): Promise<Fields> {
    const reply = await this.#connection.call(command, body, options)
    throwIfRefused(reply)
    return reply.body
  }

  /**
   * Sends a request, and returns the records that follow its response as a stream.
   * @param decoder returns undefined for a record that only marks the end
   */
  async #subscribe<T, C extends RpcCommand>(
    command: C,
    body: RequestBody<C>,
    decoder: (record: Fields) => T | undefined,
    signal?: AbortSignal,
  ): Promise<RpcSubscription<T>> {
    signal?.throwIfAborted()
    const connection = this.#connection
    const onAbort = () => feed.end()
    const feed = new BoundedAsyncQueue<Fields>(FEED_RECORDS_MAX, () =>
      signal?.removeEventListener('abort', onAbort),
    )
    const reply = await connection.call(command, body, { feed })
    throwIfRefused(reply)
    if (signal?.aborted === true) onAbort()
    signal?.addEventListener('abort', onAbort, { once: true })
    let mustStop = command !== 'query' // a query ends by itself
    return {
      async stop() {
        feed.close()
        if (!mustStop || !connection.isOpen) return
        mustStop = false
        await connection.call('stop', { startedSeq: reply.seq })
        connection.removeFeed(reply.seq)
      },
      async *[Symbol.asyncIterator]() {
        for await (const record of feed) {
          const item = decodeReplyFields(record, decoder)
          if (item === undefined) return
          yield item
        }
      },
    }
  }
}

function isAuthError(error: string): boolean {
  return error === AUTH_REQUIRED || error === AUTH_FAILED
}

function throwIfRefused({ error }: Reply): void {
  if (isAuthError(error)) throw new RpcAuthError(error)
  if (error !== '') throw new RpcRefusedError(error)
}

/**
 * Decodes a record from the agent with `decoder`.
 * @throws RpcProtocolError if the record doesn't have the expected form
 */
function decodeReplyFields<T>(fields: Fields, decoder: (fields: Fields) => T): T {
  try {
    return decoder(fields)
  } catch (cause) {
    throw new RpcProtocolError("the agent's response does not match the command", { cause })
  }
}

function toStringRecord(section: Fields): Record<string, string> {
  return Object.fromEntries(Array.from(section, ([key, value]) => [key, asText(value)]))
}

const responseFields = wire.record({
  from: ['From', text],
  type: ['Type', text],
  payload: ['Payload', payload],
})

/** Returns undefined for the last record of a query, which has no sender (serf-rpc §4.11). */
function decodeResponse(fields: Fields): ReceivedResponse | undefined {
  const { from, type, payload } = responseFields.decode(fields)
  return from === '' ? undefined : { kind: type === 'ack' ? 'ack' : 'response', from, payload }
}
