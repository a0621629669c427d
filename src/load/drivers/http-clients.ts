import * as http from 'node:http'
import * as https from 'node:https'
import type { Clock } from '../../base/tools/index.ts'
import { isPost, type RequestKind } from '../kinds.ts'
import type { Outcome } from '../request-log.ts'
import type { LoadSettings } from './load-config.ts'
import { errorOutcome, getHeader, isLocalResourceError, type RequestRecorder } from './recorder.ts'

/**
 * How long a keep-alive connection may be idle before it is closed. This is shorter than a proxy's
 * timeout, so that the proxy never closes a connection just as a request is being sent on it.
 */
const IDLE_MS_MAX = 3000
const RESPONSE_BYTES_MAX = 1024 * 1024

/**
 * Sends the requests of all kinds except `websocket`. Failures are recorded, never
 * thrown.
 */
export class HttpClients {
  readonly #settings: LoadSettings
  #url: URL
  #sent = 0
  readonly #isTls: boolean
  readonly #clock: Clock
  readonly #recorder: RequestRecorder
  readonly #keepAliveAgent: http.Agent
  readonly #inFlight = new Set<http.ClientRequest>()
  #posts = 0
  #onIdle: (() => void) | undefined

  constructor(settings: LoadSettings, deps: { clock: Clock; recorder: RequestRecorder }) {
    this.#settings = settings
    this.#url = new URL(settings.url)
    this.#isTls = this.#url.protocol === 'https:'
    this.#clock = deps.clock
    this.#recorder = deps.recorder
    const options = { keepAlive: true, scheduling: 'lifo', timeout: IDLE_MS_MAX } as const
    this.#keepAliveAgent = this.#isTls ? new https.Agent(options) : new http.Agent(options)
  }

  send(kind: Exclude<RequestKind, 'websocket'>): void {
    const isKept = kind === 'post' ? this.#posts++ % 2 === 0 : kind !== 'close'
    const sequence = this.#recorder.start(kind)
    if (this.#inFlight.size < this.#settings.inFlightMax)
      return this.#sendRequest(kind, sequence, isKept)
    this.#recorder.finish(sequence, {
      kind: 'bad',
      error: 'too many in flight',
      mayHaveRun: false,
      isUnsent: true,
    })
  }

  setTargetUrl(url: string): void {
    this.#url = new URL(url)
  }

  /** Waits until no requests are in flight, and then closes the keep-alive connections. */
  async stop(): Promise<void> {
    await new Promise<void>(resolve => {
      this.#onIdle = resolve
      if (this.#inFlight.size === 0) resolve()
    })
    this.#keepAliveAgent.destroy()
  }

  abort(): void {
    for (const request of this.#inFlight) request.destroy(new Error('stopped'))
    this.#keepAliveAgent.destroy()
  }

  #sendRequest(kind: RequestKind, sequence: number, isKeepAlive: boolean): void {
    const id = this.#recorder.idOf(sequence)
    const request = this.#newRequest(isPost(kind) ? 'POST' : 'GET', id, isKeepAlive)
    const connection = () => {
      if (!isKeepAlive) return 'own connection'
      return request.reusedSocket ? 'kept connection' : 'new connection, kept'
    }
    const timeout = this.#clock.after(this.#settings.timeoutMs, () =>
      request.destroy(new Error('no response in time')),
    )
    let isRetried = false
    const finish = (outcome: Outcome) => {
      timeout.cancel()
      if (!isRetried) this.#recorder.finish(sequence, outcome, connection())
    }
    const fail = (failure: Error) => finish(toConnectionErrorOutcome(failure, request))
    this.#inFlight.add(request)
    let hasResponse = false
    request.on('response', response => {
      hasResponse = true
      this.#readResponse(response, id, finish, fail)
    })
    request.on('error', (failure: Error & { code?: string }) => {
      isRetried =
        kind === 'browser' && request.reusedSocket && !hasResponse && failure.code === 'ECONNRESET'
      if (isRetried) this.#sendRequest(kind, sequence, false)
      fail(failure)
    })
    request.on('close', () => {
      finish({ kind: 'bad', error: 'closed without a response', mayHaveRun: true })
      this.#inFlight.delete(request)
      if (this.#inFlight.size === 0) this.#onIdle?.()
    })
    request.end()
  }

  #newRequest(method: 'GET' | 'POST', id: string, isKeepAlive: boolean): http.ClientRequest {
    const { hostname, port, pathname, search } = this.#url
    const { request } = this.#isTls ? https : http
    const { clients: clientCount } = this.#settings
    const forwardedHeader = clientCount > 0 && {
      'x-forwarded-for': `203.0.113.${this.#sent++ % clientCount}`,
    }
    return request({
      host: hostname.replace(/^\[(.*)\]$/, '$1'),
      ...(port === '' ? {} : { port }),
      method,
      path: `${pathname}${search}${search === '' ? '?' : '&'}id=${id}`,
      agent: isKeepAlive ? this.#keepAliveAgent : false,
      headers: {
        'x-ledger-id': id,
        ...(method === 'POST' ? { 'content-length': 0 } : {}),
        ...forwardedHeader,
      },
      ...(this.#isTls && this.#settings.insecure ? { rejectUnauthorized: false } : {}),
    })
  }

  #readResponse(
    response: http.IncomingMessage,
    id: string,
    finish: (outcome: Outcome) => void,
    fail: (failure: Error) => void,
  ): void {
    let body = ''
    response.setEncoding('utf8')
    response.on('data', (text: string) => {
      body += text
      if (body.length > RESPONSE_BYTES_MAX) response.destroy(new Error('the response is too long'))
    })
    response.on('error', fail)
    response.on('end', () => finish(this.#classifyResponse(response, body, id)))
  }

  #classifyResponse(response: http.IncomingMessage, body: string, id: string): Outcome {
    const server = getHeader(response, this.#settings.serverHeader)
    const { statusCode = 0 } = response
    if (statusCode < 200 || statusCode > 399) return errorOutcome(statusCode, server)
    if (this.#settings.echo && !body.includes(id))
      return { kind: 'bad', error: 'response to another request', mayHaveRun: false, server }
    return { kind: 'good', server }
  }
}

/**
 * Converts a connection error to an outcome. If the connection was never established, the request
 * cannot have been executed.
 */
function toConnectionErrorOutcome(
  failure: Error & { code?: string; syscall?: string },
  request: http.ClientRequest,
): Outcome {
  const wasConnected = failure.syscall !== 'connect' && request.socket !== null
  const error = failure.code ?? failure.message
  return { kind: 'bad', error, mayHaveRun: wasConnected, isUnsent: isLocalResourceError(failure) }
}
