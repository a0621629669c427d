import { spawn } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { Agent, request as send } from 'node:https'
import { createInterface } from 'node:readline'
import { text } from 'node:stream/consumers'
import { setTimeout as pause } from 'node:timers/promises'
import type { History, Request } from './history.ts'
import { ADDRESS, type Host } from '../booted/host.ts'
import type { Provider } from '../booted/provider.ts'

export const USUAL_RATE = 20
/** Longer than two of the load balancer's own timeouts, so that a client sees every response. */
const PATIENCE_MS = 70_000

/** Sends HTTPS requests at a steady rate, without waiting for earlier responses. It never retries. */
export class Visitors {
  /** Requests per second. */
  rate = USUAL_RATE
  readonly #balancers: readonly Host[]
  readonly #history: History
  readonly #agents = { keeping: new Agent({ keepAlive: true, timeout: 4_000 }), closing: new Agent() }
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
    for (let number = 0; !signal.aborted; number++) {
      const asked: Promise<unknown> = this.#ask(number).then(() => open.delete(asked))
      open.add(asked)
      await pause(1_000 / this.rate)
    }
    await Promise.all(open)
    monitor.kill()
    this.#agents.keeping.destroy()
  }

  async #ask(number: number): Promise<void> {
    const id = `r${number}`
    const startMs = Date.now()
    const application = number % 3 === 0 ? 'blog' : 'shop'
    const method = number % 4 === 0 ? 'POST' : 'GET'
    const agent = number % 5 === 0 ? this.#agents.closing : this.#agents.keeping
    let connection = { openedMs: startMs, balancer: this.#holder() }
    const result = await new Promise<Request['result']>(resolve => {
      const fail = (error: NodeJS.ErrnoException) => resolve(error.code ?? error.message)
      const options = {
        method,
        agent,
        headers: { host: `${application}.example.org` },
        signal: AbortSignal.timeout(PATIENCE_MS),
      }
      const request = send(`https://${ADDRESS}/${id}`, options, response => {
        const status = response.statusCode ?? 0
        text(response).then(body => resolve(status === 200 && body !== id ? 0 : status), fail)
      })
      request.on('socket', socket => {
        connection = this.#connections.get(socket) ?? connection
        if (!socket.connecting) return
        socket.once('connect', () => {
          connection = { openedMs: startMs, balancer: this.#holder() }
          this.#connections.set(socket, connection)
        })
      })
      request.on('error', fail).end(method === 'POST' ? 'item=1' : undefined)
    })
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
