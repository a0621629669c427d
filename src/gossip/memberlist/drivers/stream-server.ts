import type { Server, Socket } from 'node:net'
import { limitConnections, messageOf, stripIpv4MappedPrefix } from '../../../base/tools/index.ts'
import type { StreamMessage } from '../wire/messages.ts'
import { StreamReader, StreamRefusedError } from '../wire/stream.ts'
import { type StreamConfig, encodeStream } from './exchange.ts'

/**
 * The maximum number of bytes received on all open connections combined. For comparison, a list of
 * 10,000 members takes about 2 MB.
 */
const PENDING_BYTES_MAX = 64 << 20

export interface StreamResponse {
  /** If undefined, the connection is closed without a response. */
  readonly response?: StreamMessage | undefined
  /**
   * Called after the response was sent, so an error in this callback can no longer be reported to the
   * peer.
   */
  readonly afterResponse?: () => void
}

export interface StreamServerConfig extends StreamConfig {
  readonly timeoutMs: number
  readonly isMember: (ip: string) => boolean
  readonly handleMessage: (message: StreamMessage, peerIp: string) => StreamResponse
  /**
   * Called when a connection fails or is refused.
   * @param thrown the original error, if the message couldn't be read
   */
  readonly handleError: (reason: string, peer: string | undefined, thrown?: unknown) => void
}

/**
 * Serves the TCP connections of other members. Each connection carries one message and at most
 * one response.
 */
export class StreamServer {
  readonly #config: StreamServerConfig
  /** The number of bytes received so far on each open connection. */
  readonly #sockets = new Map<Socket, number>()
  #pendingBytes = 0

  constructor(server: Server, config: StreamServerConfig) {
    this.#config = config
    limitConnections(server, config.isMember)
    server.on('connection', socket => this.#accept(socket))
    server.on('error', failure => config.handleError(failure.message, undefined))
  }

  /** Closes all open connections. The caller is responsible for closing the listening server. */
  close(): void {
    for (const socket of this.#sockets.keys()) socket.destroy()
  }

  #accept(socket: Socket): void {
    const { keyring, clock, timeoutMs, handleError } = this.#config
    const reader = new StreamReader({ keyring })
    const peer = getPeerIp(socket)
    this.#sockets.set(socket, 0)
    const deadline = clock.after(timeoutMs, () => socket.destroy())
    socket.on('error', failure => handleError(failure.message, peer))
    socket.on('close', () => {
      deadline.cancel()
      this.#untrackSocket(socket)
    })
    socket.on('data', (chunk: Buffer) => {
      this.#countReceivedBytes(socket, chunk.length)
      if (socket.destroyed) return
      const message = this.#read(reader, chunk, socket)
      if (socket.destroyed) return // the message was invalid
      if (message !== undefined) this.#respond(socket, message)
    })
  }

  /**
   * Counts the bytes received on a connection. If the total across all connections exceeds
   * `PENDING_BYTES_MAX`, the connection that has sent the most is closed, so that a flood doesn't block
   * small messages.
   */
  #countReceivedBytes(socket: Socket, bytes: number): void {
    this.#sockets.set(socket, (this.#sockets.get(socket) ?? 0) + bytes)
    this.#pendingBytes += bytes
    if (this.#pendingBytes <= PENDING_BYTES_MAX) return
    const [largest] = [...this.#sockets].reduce((a, b) => (b[1] > a[1] ? b : a))
    this.#untrackSocket(largest)
    this.#refuse(largest, 'too many bytes pending')
  }

  #untrackSocket(socket: Socket): void {
    this.#pendingBytes -= this.#sockets.get(socket) ?? 0
    this.#sockets.delete(socket)
  }

  #read(reader: StreamReader, chunk: Uint8Array, socket: Socket): StreamMessage | undefined {
    try {
      return reader.push(chunk)
    } catch (thrown) {
      const reason = messageOf(thrown)
      this.#config.handleError(reason, getPeerIp(socket), thrown)
      if (thrown instanceof StreamRefusedError)
        socket.end(encodeStream({ type: 'err', error: reason }, this.#config))
      else socket.destroy()
      return undefined
    }
  }

  /** Handles a message, sends the response if there is one, and closes the connection. */
  #respond(socket: Socket, message: StreamMessage): void {
    const peerIp = getPeerIp(socket) ?? ''
    const { response, afterResponse } = this.#config.handleMessage(message, peerIp)
    try {
      if (response === undefined) socket.end()
      else socket.end(encodeStream(response, this.#config))
    } catch (thrown) {
      this.#refuse(socket, messageOf(thrown))
    }
    afterResponse?.()
  }

  #refuse(socket: Socket, reason: string): void {
    this.#config.handleError(reason, getPeerIp(socket))
    socket.destroy()
  }
}

function getPeerIp({ remoteAddress }: Socket): string | undefined {
  return remoteAddress && stripIpv4MappedPrefix(remoteAddress)
}
