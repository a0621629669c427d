/**
 * One session with one ZooKeeper server. A failed session is never resumed: the caller opens a new
 * session, and reads all data again.
 */
import { connect, type Socket } from 'node:net'
import { type Clock, formatAge, messageOf, type Timer } from '../../../../base/tools/index.ts'
import {
  type RemoteAddress,
  findUntrustedPeerReason,
  type Credentials,
  describeNetworkError,
  type SecretRecipients,
  type Tls,
  toTlsOptions,
} from '../../../../base/outbound/index.ts'
import { encodeFrame, type JuteField, FrameSplitter, type FrameReader, WireError } from '../codec.ts'

const HANDSHAKE_MS_MAX = 5_000
/**
 * The time limit for any response, including the response to a ping. Together with `PING_MS`, it means
 * that a dead connection is detected within 12 seconds.
 */
const RESPONSE_MS_MAX = 10_000
const PING_MS = 2_000
/** The reserved transaction IDs (xid) of messages that do not belong to a numbered request. */
const XID = { event: -1, ping: -2, auth: -4 }
const OP = { ping: 11, auth: 100, close: -11 }

export interface SessionOptions {
  readonly clock: Clock
  readonly endpoint: RemoteAddress
  readonly tls: Tls
  /** The requested session timeout. The ZooKeeper server may adjust it to its own limits. */
  readonly timeoutMs: number
  /** Called with the path of each watch that fires. */
  readonly onEvent?: ((path: string) => void) | undefined
}

/** A reply to a request. `code` is 0 on success, and ZooKeeper's error code otherwise. */
export interface ZooKeeperReply {
  readonly code: number
  readonly body: FrameReader
}

interface PendingRequest {
  readonly timer: Timer
  readonly take: (reply: ZooKeeperReply) => void
  readonly reject: (failure: Error) => void
}

/** A session with ZooKeeper. Any error ends the session, and has a message meant for the operator. */
export class Session {
  id = 0n
  readonly #options: SessionOptions
  readonly #socket: Socket
  readonly #frames = new FrameSplitter()
  /**
   * The requests that are waiting for a reply, by xid. The handshake has no xid, so its key is
   * undefined.
   */
  readonly #waiting = new Map<number | undefined, PendingRequest>()
  readonly #endListeners: (() => void)[] = []
  #xid = 0
  #pingTimer: Timer | undefined
  #failure: Error | undefined

  private constructor(options: SessionOptions, socket: Socket) {
    this.#options = options
    this.#socket = socket.setNoDelay()
    socket.on('data', (chunk: Buffer) => this.#receive(chunk))
    socket.on('error', failure => this.#handleSocketError(failure))
    socket.on('close', () => this.#handleSocketError({ code: 'ECONNRESET' }))
  }

  /** Opens the socket to the ZooKeeper server. Call `start` next to perform the handshake. */
  static async connect(options: SessionOptions): Promise<Session> {
    const { socket, usesTls } = options.endpoint
    const address = 'socketPath' in socket ? { path: socket.socketPath, port: 0 } : socket
    if (!usesTls) return new Session(options, connect(address))
    const tls = await import('node:tls')
    try {
      return new Session(options, tls.connect({ ...address, ...toTlsOptions(options) }))
    } catch (failure) {
      throw new Error(`the TLS files cannot be used: ${messageOf(failure)}`, { cause: failure })
    }
  }

  get isOpen(): boolean {
    return this.#failure === undefined
  }

  /**
   * Performs the handshake. It sends 0 as the last seen transaction ID (zxid), because a server that
   * has lost its data would refuse a higher one.
   */
  async start(): Promise<void> {
    const hello = [0, 0n, this.#options.timeoutMs, 0n, Buffer.alloc(16), false]
    const timeoutMs = await this.#send(undefined, hello, HANDSHAKE_MS_MAX, ({ body }) => {
      const version = body.readInt()
      const timeoutMs = body.readInt()
      const id = body.readLong()
      if (version !== 0 || timeoutMs <= 0 || id === 0n) throw new WireError('no session')
      this.id = id
      return timeoutMs
    })
    this.#pingAfter(Math.min(PING_MS, Math.max(100, timeoutMs / 3)))
  }

  /**
   * Sends the credentials. ZooKeeper accepts any password: a wrong password just grants no permissions.
   * @returns the code of the reply
   */
  async logIn({ user, password }: Credentials, secretRecipients: SecretRecipients): Promise<number> {
    const { usesTls } = this.#options.endpoint
    const problem = usesTls ? undefined : await findUntrustedPeerReason(this.#socket, secretRecipients)
    if (problem !== undefined) this.#end(problem)
    const fields = [XID.auth, OP.auth, 0, 'digest', `${user}:${password}`]
    return await this.#send(XID.auth, fields, RESPONSE_MS_MAX, ({ code }) => code)
  }

  /**
   * Sends a request and waits for the reply.
   * @param read converts the reply into the result. It may only throw `WireError`.
   */
  sendRequest<T>(
    op: number,
    fields: readonly JuteField[],
    read: (reply: ZooKeeperReply) => T,
  ): Promise<T> {
    this.#xid = (this.#xid % 0x7fff_ffff) + 1
    return this.#send(this.#xid, [this.#xid, op, ...fields], RESPONSE_MS_MAX, read)
  }

  /** Registers a listener that is called when the session ends. */
  onEnd(listener: () => void): void {
    this.#endListeners.push(listener)
  }

  /** Tells the server to end the session, and closes the connection without waiting for a reply. */
  close(): void {
    if (this.isOpen && this.id !== 0n) this.#socket.write(encodeFrame([0, OP.close]))
    this.disconnect()
  }

  /** Closes the connection, but not the session. The ephemeral nodes stay until the session expires. */
  disconnect(): void {
    this.#end('is no longer used')
  }

  #send<T>(
    xid: number | undefined,
    fields: readonly JuteField[],
    limitMs: number,
    read: (reply: ZooKeeperReply) => T,
  ) {
    if (this.#failure !== undefined) return Promise.reject(this.#failure)
    const { promise, resolve, reject } = Promise.withResolvers<T>()
    const late = () => this.#end(`did not answer within ${formatAge(limitMs)}`)
    const timer = this.#options.clock.after(limitMs, late)
    this.#waiting.set(xid, { timer, take: reply => resolve(read(reply)), reject })
    this.#socket.write(encodeFrame(fields))
    return promise
  }

  #pingAfter(delayMs: number): void {
    if (!this.isOpen) return
    this.#pingTimer = this.#options.clock.after(delayMs, () => {
      this.#send(XID.ping, [XID.ping, OP.ping], RESPONSE_MS_MAX, () => undefined).then(
        () => this.#pingAfter(delayMs),
        () => undefined, // the session has ended, and its next request reports why
      )
    })
  }

  #receive(chunk: Buffer): void {
    try {
      for (const frame of this.#frames.push(chunk)) this.#handleFrame(frame)
    } catch (failure) {
      const hint = this.id === 0n ? '; it may be a different program, or require TLS' : ''
      this.#end(`sent a response that Muster cannot read (${messageOf(failure)})${hint}`)
    }
  }

  #handleFrame(body: FrameReader): void {
    const [xid, , code] =
      this.id === 0n ? [undefined, 0n, 0] : [body.readInt(), body.readLong(), body.readInt()]
    if (xid === XID.event) {
      body.readInt() // the event type
      body.readInt() // the connection state
      const path = body.readString() // the path follows the event's type and state
      this.#options.onEvent?.(path)
      return
    }
    const waiting = this.#waiting.get(xid)
    if (waiting === undefined) throw new WireError('a response without a request')
    waiting.take({ code, body })
    waiting.timer.cancel()
    this.#waiting.delete(xid)
  }

  /**
   * Ends the session after a socket error. If the error happened during the handshake, the message
   * lists the likely causes, because a server that refuses a session just closes the connection without
   * giving a reason.
   */
  #handleSocketError(failure: unknown): void {
    const isRefused =
      this.id === 0n && /^(ECONNRESET|EPIPE)$/.test((failure as { code?: string }).code ?? '')
    const tls = this.#options.endpoint.usesTls ? 'not support TLS, require cert_file' : 'require TLS'
    const hint = `; it may have no leader, ${tls}, or have reached maxClientCnxns`
    this.#end(describeNetworkError(failure) + (isRefused ? hint : ''))
  }

  #end(problem: string): void {
    if (this.#failure !== undefined) return
    this.#failure = new Error(`${this.#options.endpoint.name} ${problem}`)
    this.#pingTimer?.cancel()
    this.#socket.destroy()
    for (const { timer, reject } of this.#waiting.values()) {
      timer.cancel()
      reject(this.#failure)
    }
    this.#waiting.clear()
    for (const listener of this.#endListeners) listener()
  }
}
