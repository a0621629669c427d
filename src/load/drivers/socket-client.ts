import { WebSocket } from 'ws'
import type { BadOutcome } from '../request-log.ts'
import { buildTlsOptions } from './exchange.ts'
import type { LoadSettings } from './load-config.ts'
import { errorOutcome, getHeader, isLocalResourceError, type RequestRecorder } from './recorder.ts'

const ECHO_BYTES_MAX = 64 * 1024
/** The status code for a normal closure, RFC 6455 section 7.4.1. */
const NORMAL_CLOSURE = 1000
/**
 * How long to wait for the server to complete the closing handshake. No echoes are outstanding at that
 * point.
 */
const CLOSING_MS_MAX = 2000

export interface SocketDeps {
  readonly recorder: RequestRecorder
  readonly nowMs: () => number
  /** True between `recordKillStart` and `recordKillEnd` for this server. */
  readonly isBeingKilled: (server: string) => boolean
  readonly onClosed: (client: SocketClient) => void
}

/** A message whose echo has not arrived yet. */
interface PendingMessage {
  readonly sequence: number
  readonly sentAtMs: number
}

/**
 * One WebSocket connection to a server that echoes messages. Opening the connection counts as a
 * request, and so does each message. If the connection breaks, all messages that weren't echoed count
 * as lost. If there are none, the break itself counts as one lost request.
 */
export class SocketClient {
  readonly #socket: WebSocket
  readonly #settings: LoadSettings
  readonly #deps: SocketDeps
  /** The sequence number of the request that opens the connection. */
  readonly #openingSequence: number
  readonly #openedAtMs: number
  readonly #endsAtMs: number
  #pending: PendingMessage[] = []
  /** The ids of the messages whose echo has arrived. */
  readonly #echoed = new Set<string>()
  #state: 'opening' | 'open' | 'ending' | 'closed' = 'opening'
  /**
   * The server's name. Undefined until the connection is open, and empty if the server didn't send its
   * name.
   */
  #server: string | undefined
  /**
   * True if the connection was open when its server was killed, and no message sent after the kill has
   * been echoed yet.
   */
  #atKill = false
  /** When `recordKillEnd` was called for this connection's server. Infinity if no kill has ended yet. */
  #killEndedAtMs = Number.POSITIVE_INFINITY
  /** When this client began to close the connection. */
  #closingAtMs = Number.POSITIVE_INFINITY
  /** True if the connection was opened successfully, even if it has closed since. */
  wasOpened = false

  /**
   * @param lifeMs how long the connection accepts messages. After that, it waits for the remaining
   *   echoes and closes.
   */
  constructor(url: string, lifeMs: number, settings: LoadSettings, deps: SocketDeps) {
    this.#settings = settings
    this.#deps = deps
    this.#openingSequence = deps.recorder.start('websocket')
    this.#openedAtMs = deps.nowMs()
    this.#endsAtMs = this.#openedAtMs + lifeMs
    const urlWithId = `${url}${url.includes('?') ? '&' : '?'}id=${deps.recorder.idOf(this.#openingSequence)}`
    this.#socket = new WebSocket(urlWithId, {
      perMessageDeflate: false,
      maxPayload: ECHO_BYTES_MAX,
      handshakeTimeout: settings.timeoutMs,
      ...buildTlsOptions(settings),
    })
    this.#addSocketListeners()
  }

  /** True if `send` may be called. While the connection is still opening, messages are queued. */
  get acceptsMessages(): boolean {
    return this.#state === 'opening' || this.#state === 'open'
  }

  get isOpen(): boolean {
    return this.#state === 'open'
  }

  send(): void {
    const sequence = this.#startMessage()
    if (this.isOpen) this.#socket.send(this.#deps.recorder.idOf(sequence))
  }

  /** Call this before the server is killed. */
  recordKillStart(server: string): void {
    if (this.#server !== server || this.#state === 'closed') return
    this.#atKill = true
    this.#killEndedAtMs = Number.POSITIVE_INFINITY
  }

  recordKillEnd(server: string): void {
    if (this.#server === server) this.#killEndedAtMs = this.#deps.nowMs()
  }

  /** Fails the messages whose echo is overdue, and closes the connection once its lifetime is over. */
  tick(nowMs: number): void {
    const oldestMs = nowMs - this.#settings.timeoutMs
    while (this.#pending[0] !== undefined && this.#pending[0].sentAtMs < oldestMs)
      this.#fail(this.#pending.shift() as PendingMessage, 'no echo in time')
    if (this.#state === 'open' && nowMs >= this.#endsAtMs) this.end()
    this.#closeIfDone() // The last pending echo may have just timed out.
    if (nowMs - this.#closingAtMs > CLOSING_MS_MAX) this.abort()
  }

  /** Stops accepting messages, and closes the connection after the last echo has arrived. */
  end(): void {
    if (this.#state === 'open') this.#state = 'ending'
    this.#closeIfDone()
  }

  abort(): void {
    this.#socket.terminate()
  }

  #addSocketListeners(): void {
    const socket = this.#socket
    const { serverHeader } = this.#settings
    let refusal: BadOutcome | undefined
    let error = 'connection closed'
    let wasConnected = true
    let isUnsent = false
    socket.on('upgrade', response => {
      this.#server = getHeader(response, serverHeader) ?? ''
      this.#atKill = this.#deps.isBeingKilled(this.#server)
    })
    socket.on('open', () => this.#handleOpen())
    socket.on('message', data => this.#handleEcho(String(data as Buffer)))
    socket.on('unexpected-response', (request, response) => {
      refusal = errorOutcome(response.statusCode ?? 0, getHeader(response, serverHeader) ?? '')
      request.destroy(new Error(refusal.error))
    })
    socket.on('error', (failure: Error & { code?: string; syscall?: string }) => {
      error = failure.code ?? failure.message
      wasConnected = failure.syscall !== 'connect'
      isUnsent = isLocalResourceError(failure)
    })
    socket.on('close', code =>
      this.#handleClose(
        refusal ?? { kind: 'bad', error: `${error} (${code})`, mayHaveRun: wasConnected, isUnsent },
      ),
    )
  }

  #handleOpen(): void {
    this.#state = 'open'
    this.wasOpened = true
    this.#deps.recorder.finish(this.#openingSequence, { kind: 'good', server: this.#server })
    for (const { sequence } of this.#pending) this.#socket.send(this.#deps.recorder.idOf(sequence))
  }

  /**
   * Handles the echo of a message. Echoes must arrive in order, so any earlier messages that are still
   * pending count as failed.
   */
  #handleEcho(id: string): void {
    const index = this.#pending.findIndex(({ sequence }) => this.#deps.recorder.idOf(sequence) === id)
    if (index < 0) return this.#handleUnexpectedEcho(id)
    for (const message of this.#pending.splice(0, index))
      this.#fail(message, 'a later message was echoed first')
    const { sequence, sentAtMs } = this.#pending.shift() as PendingMessage
    // If this echoed message was sent after the attempt to kill the server, the connection survived
    // that attempt.
    if (sentAtMs > this.#killEndedAtMs) this.#atKill = false
    this.#echoed.add(id)
    this.#deps.recorder.finish(sequence, { kind: 'good', server: this.#server })
    this.#closeIfDone()
  }

  #handleUnexpectedEcho(id: string): void {
    const sequence = Number(id.slice(id.lastIndexOf('-') + 1))
    if (this.#echoed.has(id)) this.#deps.recorder.recordDoubleEcho(sequence)
    // Abort the connection if the server sent something that isn't one of this run's request IDs. A
    // valid ID is just a late echo, which can be ignored because its message was already recorded as
    // lost.
    else if (!Number.isSafeInteger(sequence) || this.#deps.recorder.idOf(sequence) !== id) this.abort()
  }

  #closeIfDone(): void {
    const isClosing = this.#closingAtMs !== Number.POSITIVE_INFINITY
    if (this.#state !== 'ending' || this.#pending.length > 0 || isClosing) return
    this.#closingAtMs = this.#deps.nowMs()
    this.#socket.close(NORMAL_CLOSURE)
  }

  #handleClose(outcome: BadOutcome): void {
    const isPlanned = this.#state === 'ending' && this.#pending.length === 0
    this.#state = 'closed'
    if (!this.wasOpened) {
      this.#deps.recorder.finish(this.#openingSequence, outcome)
      for (const message of this.#pending.splice(0)) this.#recordBadOutcome(message, outcome, 'opening')
    } else if (!isPlanned) {
      if (this.#pending.length === 0) this.#startMessage()
      const seconds = ((this.#deps.nowMs() - this.#openedAtMs) / 1000).toFixed(1)
      for (const message of this.#pending.splice(0))
        this.#fail(message, `cut after ${seconds} s: ${outcome.error}`)
    }
    this.#deps.onClosed(this)
  }

  #startMessage(): number {
    const sequence = this.#deps.recorder.start('websocket', this.#server, this.#atKill)
    this.#pending.push({ sequence, sentAtMs: this.#deps.nowMs() })
    return sequence
  }

  #fail(message: PendingMessage, error: string): void {
    const outcome = { kind: 'bad', error, mayHaveRun: true, server: this.#server } as const
    this.#recordBadOutcome(message, outcome, 'WebSocket')
  }

  #recordBadOutcome({ sequence }: PendingMessage, outcome: BadOutcome, connection: string): void {
    const { recorder } = this.#deps
    recorder.finish(
      sequence,
      { ...outcome, socketId: recorder.idOf(this.#openingSequence) },
      connection,
    )
  }
}
