import { type Clock, type Random, sleep } from '../../base/tools/index.ts'
import type { LoadSettings } from './load-config.ts'
import type { RequestRecorder } from './recorder.ts'
import { SocketClient, type SocketDeps } from './socket-client.ts'

/** The number of messages per second to send over each WebSocket. */
const MESSAGES_PER_SOCKET = 10
const SOCKETS_MAX = 500
/**
 * How long to wait before reconnecting after a connection could not be opened, so that there isn't a
 * new attempt on every tick. Sending a message can still open a connection sooner.
 */
const RETRY_MS = 200
const STOP_POLL_MS = 20

/**
 * Sends the `websocket` kind of request, distributing the messages round-robin over a fixed number of
 * connections.
 */
export class SocketClients {
  readonly #settings: LoadSettings
  #url: string
  /** How many connections are open at the same time. */
  readonly #connections: number
  readonly #clock: Clock
  readonly #random: Random
  readonly #deps: SocketDeps
  readonly #clients = new Set<SocketClient>()
  /** The names of the servers that are being killed now. */
  readonly #killing: string[] = []
  #sent = 0
  #retryAtMs = Number.NEGATIVE_INFINITY

  constructor(
    messagesPerSecond: number,
    settings: LoadSettings,
    deps: { clock: Clock; random: Random; recorder: RequestRecorder },
  ) {
    this.#settings = settings
    this.#url = this.#toSocketUrl(settings.url)
    this.#connections = Math.min(SOCKETS_MAX, Math.ceil(messagesPerSecond / MESSAGES_PER_SOCKET))
    this.#clock = deps.clock
    this.#random = deps.random
    this.#deps = {
      recorder: deps.recorder,
      nowMs: () => deps.clock.nowMs(),
      isBeingKilled: server => this.#killing.includes(server),
      onClosed: client => this.#remove(client),
    }
  }

  /**
   * Sends one message over the next connection. A connection is opened if there is none, so that a
   * message can only fail because of the site under test.
   */
  send(): void {
    const open = [...this.#clients].filter(client => client.isOpen)
    const usable = open.length > 0 ? open : this.#listUsableClients()
    const client = usable[this.#sent++ % usable.length] ?? this.#open()
    client.send()
  }

  /**
   * Closes the connections that have reached the end of their lifetime, and opens new ones to replace
   * them.
   */
  tick(): void {
    const nowMs = this.#clock.nowMs()
    for (const client of this.#clients) client.tick(nowMs)
    if (nowMs < this.#retryAtMs) return
    for (let count = this.#listUsableClients().length; count < this.#connections; count++) this.#open()
  }

  setTargetUrl(url: string): void {
    this.#url = this.#toSocketUrl(url)
  }

  recordKillStart(server: string): void {
    this.#killing.push(server)
    for (const client of this.#clients) client.recordKillStart(server)
  }

  recordKillEnd(server: string): void {
    const index = this.#killing.indexOf(server)
    if (index >= 0) this.#killing.splice(index, 1)
    for (const client of this.#clients) client.recordKillEnd(server)
  }

  /** Closes each connection after its last echo. Resolves when all are closed. */
  async stop(): Promise<void> {
    while (this.#clients.size > 0) {
      for (const client of this.#clients) {
        client.end()
        client.tick(this.#clock.nowMs())
      }
      await sleep(this.#clock, STOP_POLL_MS)
    }
  }

  abort(): void {
    for (const client of this.#clients) client.abort()
  }

  #toSocketUrl(site: string): string {
    return new URL(this.#settings.socketPath, site).href.replace(/^http/, 'ws')
  }

  #listUsableClients(): SocketClient[] {
    return [...this.#clients].filter(client => client.acceptsMessages)
  }

  #open(): SocketClient {
    const lifeMs = this.#settings.socketLifeMs * (0.5 + 0.5 * this.#random.float())
    const client = new SocketClient(this.#url, lifeMs, this.#settings, this.#deps)
    this.#clients.add(client)
    return client
  }

  #remove(client: SocketClient): void {
    this.#clients.delete(client)
    if (!client.wasOpened) this.#retryAtMs = this.#clock.nowMs() + RETRY_MS
  }
}
