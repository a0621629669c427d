/** The soak test's clients, which send one request each over HTTPS. */
import { type ClientHttp2Session, connect, constants } from 'node:http2'
import { Agent, request as send } from 'node:https'
import type { Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import { connect as connectTls } from 'node:tls'
import type { Address } from '../../src/base/tools/index.ts'
import { ADDRESS } from '../booted/host.ts'

/** Longer than two of the load balancer's own timeouts, so that a client sees every response. */
const PATIENCE_MS = 70_000
/** Each tab is busy for a moment, and then idles for long enough that a deploy can happen. */
const TABS = { count: 6, busyMs: 3_000 }

export interface Exchange {
  readonly domain: string
  readonly path: string
  /** Makes the request a POST. */
  readonly body: Buffer | undefined
  /** Called with the connection that carries the request, and the event that it emits once it is open. */
  readonly onSocket: (socket: Socket, openEvent: string) => void
}

export interface Client {
  /** @throws if there is no complete response */
  send(exchange: Exchange): Promise<{ status: number; body: string }>
  close(): void
}

/** Sends HTTP/1 requests, and never retries one. With several agents, each acts as a browser's tab. */
export function createHttp1Client(...agents: Agent[]): Client {
  return {
    send: ({ domain, path, body, onSocket }) =>
      new Promise((resolve, reject) => {
        const options = {
          method: body ? 'POST' : 'GET',
          agent: agents[chooseTab() % agents.length],
          headers: { host: domain },
          signal: AbortSignal.timeout(PATIENCE_MS),
        }
        send(`https://${ADDRESS}${path}`, options, response => {
          text(response).then(body => resolve({ status: response.statusCode ?? 0, body }), reject)
        })
          .on('socket', socket => onSocket(socket, 'connect'))
          .on('error', reject)
          .end(body)
      }),
    close: () => agents.forEach(agent => agent.destroy()),
  }
}

export function createIdlingHttp1Client(): Client {
  const timeout = (TABS.count + 1) * TABS.busyMs
  return createHttp1Client(
    ...Array.from({ length: TABS.count }, () => new Agent({ keepAlive: true, timeout })),
  )
}

/**
 * Sends HTTP/2 requests through a proxy, as a browser's tabs do. Like a browser, it sends a request
 * again if the site refuses the stream.
 */
export function createHttp2Client(proxy: Address): Client {
  const tabs = new Map<string, { session: ClientHttp2Session; socket: Socket }>()
  const findTab = (domain: string, tab: number) => {
    const key = `${domain} ${tab}`
    const open = tabs.get(key)
    if (open && !open.session.closed && !open.session.destroyed) return open
    const socket = connectTls(proxy.port, proxy.ip, { servername: domain, ALPNProtocols: ['h2'] })
    const session = connect(`https://${domain}`, { createConnection: () => socket })
    session.on('error', () => undefined) // each stream gets the error too
    tabs.set(key, { session, socket })
    return { session, socket }
  }
  const sendWith = (exchange: Exchange, tab: number, mayRetry: boolean): ReturnType<Client['send']> =>
    new Promise((resolve, reject) => {
      const { domain, path, body, onSocket } = exchange
      const { session, socket } = findTab(domain, tab)
      onSocket(socket, 'secureConnect')
      const headers = {
        ':method': body ? 'POST' : 'GET',
        ':path': path,
        'x-forwarded-for': `203.0.113.${tab}`,
        ...(body && { 'content-length': body.length }),
      }
      const stream = session.request(headers, { signal: AbortSignal.timeout(PATIENCE_MS) })
      let status = 0
      let received = ''
      let failure = new Error('closed without a response')
      stream.setEncoding('utf8')
      stream.on('response', response => (status = Number(response[':status'])))
      stream.on('data', (part: string) => (received += part))
      stream.on('end', () => status > 0 && !stream.rstCode && resolve({ status, body: received }))
      stream.on('error', (error: Error) => (failure = error))
      stream.on('close', () => {
        const isRefused = status === 0 && stream.rstCode === constants.NGHTTP2_REFUSED_STREAM
        if (isRefused && mayRetry) resolve(sendWith(exchange, tab, false))
        else reject(failure)
      })
      stream.end(body)
    })
  return {
    send: exchange => sendWith(exchange, chooseTab(), true),
    close: () => tabs.forEach(({ session }) => session.destroy()),
  }
}

function chooseTab(): number {
  return Math.floor(performance.now() / TABS.busyMs) % TABS.count
}
