import { connect, type Socket } from 'node:net'
import {
  type Clock,
  type BoundedAsyncQueue,
  messageOf,
  type Timer,
} from '../../../../base/tools/index.ts'
import {
  RpcClosedError,
  RpcProtocolError,
  type RpcTarget,
  RpcTimedOutError,
  RpcUnreachableError,
} from '../errors.ts'
import { encodeRecord, type Fields, type Seq, text } from '../records.ts'
import {
  RESPONSES_WITH_BODY,
  AUTH_REQUIRED,
  encodeRequestBody,
  type RequestBody,
  type RpcCommand,
} from '../requests.ts'
import { type Reply, ReplyReader } from '../reply-reader.ts'

export interface CallOptions {
  /**
   * The time limit for the response. 0 means no limit. Default: `responseTimeoutMs` of the connection.
   */
  readonly timeoutMs?: number
  /** Receives the records that the agent sends after the response. */
  readonly feed?: BoundedAsyncQueue<Fields>
}

/** A request that is still waiting for the agent's response. */
interface Call {
  readonly expectsBody: boolean
  readonly feed: BoundedAsyncQueue<Fields> | undefined
  readonly timer: Timer | undefined
  resolve(response: Reply): void
  reject(failure: Error): void
}

/** Sends requests over one socket. If the socket closes, all open calls and feeds fail. */
export class RpcConnection {
  readonly #socket: Socket
  readonly #clock: Clock
  readonly #responseTimeoutMs: number
  readonly #reader = new ReplyReader((seq, error) => this.#hasBody(seq, error))
  readonly #calls = new Map<Seq, Call>()
  readonly #feeds = new Map<Seq, BoundedAsyncQueue<Fields>>()
  #lastSeq = 0
  #endReason: Error | undefined

  constructor(
    socket: Socket,
    { clock, responseTimeoutMs }: { readonly clock: Clock; readonly responseTimeoutMs: number },
    signal?: AbortSignal,
  ) {
    this.#socket = socket
    this.#clock = clock
    this.#responseTimeoutMs = responseTimeoutMs
    const onAbort = () =>
      this.end(signal?.reason instanceof Error ? signal.reason : new RpcClosedError())
    signal?.addEventListener('abort', onAbort, { once: true })
    socket.on('data', (chunk: Buffer) => this.#receive(chunk))
    socket.on('error', cause => this.end(new RpcClosedError({ cause })))
    socket.on('close', () => {
      signal?.removeEventListener('abort', onAbort)
      this.end(new RpcClosedError())
    })
  }

  get isOpen(): boolean {
    return this.#endReason === undefined
  }

  /**
   * Sends a request and resolves with the agent's reply. If the agent refuses the request, this doesn't
   * throw: the reply contains the error.
   * @throws RpcClosedError, RpcTimedOutError, RpcProtocolError, or the signal's reason
   */
  call<C extends RpcCommand>(
    command: C,
    body: RequestBody<C>,
    options: CallOptions = {},
  ): Promise<Reply> {
    if (this.#endReason !== undefined) return Promise.reject(this.#endReason)
    const seq = ++this.#lastSeq
    const { feed, timeoutMs = this.#responseTimeoutMs } = options
    const bytes = Buffer.concat([
      encodeRecord({ Command: command, Seq: seq }),
      encodeRequestBody(command, body),
    ])
    return new Promise((resolve, reject) => {
      // A timeout closes the whole connection, because a late response couldn't be parsed. A response's
      // header doesn't say whether a body follows, so `#hasBody` looks that up in the pending call,
      // which would be gone after the timeout.
      const onTimeout = () => this.end(new RpcTimedOutError(command, timeoutMs))
      const timer = timeoutMs === 0 ? undefined : this.#clock.after(timeoutMs, onTimeout)
      const expectsBody = RESPONSES_WITH_BODY.has(command)
      this.#calls.set(seq, { expectsBody, feed, timer, resolve, reject })
      this.#socket.write(bytes)
    })
  }

  /**
   * Removes a request's feed. Only call this once the agent has stopped sending records for the
   * request.
   */
  removeFeed(seq: Seq): void {
    this.#feeds.delete(seq)
  }

  /** Closes the socket. Open requests and feeds fail with `reason`. Can be called twice. */
  end(reason: Error): void {
    if (this.#endReason !== undefined) return
    this.#endReason = reason
    this.#socket.destroy()
    for (const call of this.#calls.values()) {
      call.timer?.cancel()
      call.reject(reason)
    }
    this.#calls.clear()
    for (const feed of this.#feeds.values()) feed.end(reason)
    this.#feeds.clear()
  }

  /**
   * Returns true if a response header with this sequence number and error is followed by a body
   * (serf-rpc §5).
   */
  #hasBody(seq: Seq, error: string): boolean {
    const call = this.#calls.get(seq)
    if (call !== undefined) return call.expectsBody && error !== AUTH_REQUIRED
    return this.#feeds.has(seq) && error === '' // a record of a stream, monitor or query
  }

  #receive(chunk: Uint8Array): void {
    try {
      this.#reader.receive(chunk)
      for (let reply = this.#reader.next(); reply !== undefined; reply = this.#reader.next())
        this.#handleReply(reply)
    } catch (cause) {
      this.end(
        new RpcProtocolError(`the agent's response is not a valid RPC message: ${messageOf(cause)}`, {
          cause,
        }),
      )
    }
  }

  /**
   * Passes a reply to the pending call or the feed with the same sequence number. Other replies are
   * ignored, as in Serf's client.
   */
  #handleReply(reply: Reply): void {
    const { seq, error, body } = reply
    const call = this.#calls.get(seq)
    if (call === undefined) {
      if (error === '') this.#feeds.get(seq)?.push(body)
      if (text.decode(body.get('Type')) === 'done') this.removeFeed(seq) // the last record of a query
      return
    }
    this.#calls.delete(seq)
    call.timer?.cancel()
    if (call.feed !== undefined && error === '') this.#feeds.set(seq, call.feed)
    call.resolve(reply)
  }
}

/**
 * Connects to an RPC server at a TCP address or the path of a Unix socket.
 * @throws RpcUnreachableError or the signal's reason
 */
export function openSocket(
  address: RpcTarget,
  { timeoutMs, clock }: { readonly timeoutMs: number; readonly clock: Clock },
  signal: AbortSignal | undefined,
): Promise<Socket> {
  return new Promise((resolve, reject) => {
    const socket =
      typeof address === 'string'
        ? connect(address)
        : connect({ host: address.ip, port: address.port, noDelay: true })
    const finish = () => {
      timer.cancel()
      signal?.removeEventListener('abort', onAbort)
      socket.removeAllListeners('error')
    }
    const fail = (failure: Error) => {
      finish()
      socket.on('error', () => {}).destroy() // an error without a listener would crash the process
      reject(failure)
    }
    const onAbort = () => fail(signal?.reason instanceof Error ? signal.reason : new Error('aborted'))
    const onTimeout = () => {
      const cause = new Error(`the connection attempt timed out after ${timeoutMs} ms`)
      fail(new RpcUnreachableError(address, { cause }))
    }
    const timer = clock.after(timeoutMs, onTimeout)
    signal?.addEventListener('abort', onAbort, { once: true })
    socket.once('connect', () => {
      finish()
      resolve(socket)
    })
    socket.once('error', cause => fail(new RpcUnreachableError(address, { cause })))
  })
}
