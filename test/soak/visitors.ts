import { spawn } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { Agent } from 'node:https'
import type { Socket } from 'node:net'
import { createInterface } from 'node:readline'
import { setTimeout as pause } from 'node:timers/promises'
import { startDelayRelay } from '../../src/sandbox/index.ts'
import {
  type Client,
  createHttp1Client,
  createHttp2Client,
  createIdlingHttp1Client,
} from './clients.ts'
import type { History, Request } from './history.ts'
import { ADDRESS, type Host } from '../booted/host.ts'
import type { Provider } from '../booted/provider.ts'

export const USUAL_RATE = 20
const FORM = Buffer.from('item=1')
const UPLOAD = Buffer.alloc(100_000, 'upload ')

/**
 * Sends HTTPS requests at a steady rate, without waiting for earlier responses. They take turns on new,
 * busy and idling HTTP/1 connections, and on HTTP/2 connections through a proxy that is 50 ms away.
 */
export class Visitors {
  /** Requests per second. */
  rate = USUAL_RATE
  readonly #balancers: readonly Host[]
  readonly #history: History
  readonly #connections = new WeakMap<object, Pick<Request, 'openedMs' | 'balancer'>>()

  readonly #provider: Provider | undefined

  constructor(balancers: readonly Host[], history: History, provider?: Provider) {
    this.#provider = provider
    this.#balancers = balancers
    this.#history = history
  }

  /** Sends requests until the signal aborts, and resolves once all of them have finished. */
  async visit(signal: AbortSignal): Promise<void> {
    const open = new Set<Promise<unknown>>()
    // Watch the ARP table, because the virtual IP can move away and back between two requests.
    const monitor = spawn('ip', ['monitor', 'neigh'], { stdio: ['ignore', 'pipe', 'inherit'] })
    createInterface(monitor.stdout).on('line', line => this.#holder(line))
    await using proxy = await startDelayRelay({ target: { ip: ADDRESS, port: 443 }, roundTripMs: 50 })
    const busy = createHttp1Client(new Agent({ keepAlive: true, timeout: 4_000 }))
    const browser = createHttp2Client(proxy.address)
    const clients = [createHttp1Client(new Agent()), busy, browser, createIdlingHttp1Client(), browser]
    for (let number = 0; !signal.aborted; number++) {
      const client = clients[number % clients.length] as Client
      const asked: Promise<unknown> = this.#ask(number, client).then(() => open.delete(asked))
      open.add(asked)
      await pause(1_000 / this.rate)
    }
    await Promise.all(open)
    monitor.kill()
    for (const client of clients) client.close()
  }

  async #ask(number: number, client: Client): Promise<void> {
    const id = `r${number}`
    const startMs = Date.now()
    const application = number % 3 === 0 ? 'blog' : 'shop'
    const method = number % 4 === 0 ? 'POST' : 'GET'
    const body = method === 'GET' ? undefined : number % 8 === 0 ? UPLOAD : FORM
    let connection = { openedMs: startMs, balancer: this.#holder() }
    const onSocket = (socket: Socket, openEvent: string) => {
      const known = this.#connections.get(socket)
      if (known !== undefined) return void (connection = known)
      socket.setMaxListeners(0).once(openEvent, () => {
        connection = this.#connections.get(socket) ?? { openedMs: startMs, balancer: this.#holder() }
        this.#connections.set(socket, connection)
      })
    }
    const result: Request['result'] = await client
      .send({ domain: `${application}.example.org`, path: `/${id}`, body, onSocket })
      .then(
        response => (response.status === 200 && response.body !== id ? 0 : response.status),
        (error: NodeJS.ErrnoException) => error.code ?? error.message,
      )
    this.#history.requests.push({
      id,
      application,
      method,
      startMs,
      endMs: Date.now(),
      ...connection,
      result,
    })
  }

  /**
   * Returns the load balancer that currently receives the virtual IP's traffic, and records any change.
   */
  #holder(neighbours = readFileSync('/proc/net/arp', 'utf8')): string | undefined {
    const entry = neighbours.split('\n').find(line => line.startsWith(`${ADDRESS} `))
    const balancer =
      this.#provider?.holder ?? this.#balancers.find(({ mac }) => entry?.includes(mac))?.name
    const { moves } = this.#history
    if (balancer !== undefined && balancer !== moves.at(-1)?.balancer)
      moves.push({ atMs: Date.now(), balancer })
    return balancer
  }
}
