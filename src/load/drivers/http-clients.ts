import * as http from 'node:http'
import * as https from 'node:https'
import type { Clock } from '../../base/tools/index.ts'
import { isPost, type RequestKind } from '../kinds.ts'
import type { Outcome } from '../request-log.ts'
import {
  buildHeaders,
  buildPath,
  buildTlsOptions,
  chooseTab,
  readResponse,
  TABS,
  UNSENT,
  UPLOAD,
} from './exchange.ts'
import type { LoadSettings } from './load-config.ts'
import { isLocalResourceError, type RequestRecorder } from './recorder.ts'

/**
 * How long a keep-alive connection may be idle before it is closed. This is shorter than a proxy's
 * timeout, so that the proxy never closes a connection just as a request is being sent on it.
 */
const IDLE_MS_MAX = 3000

/**
 * Sends the requests of all kinds that use HTTP/1. Failures are recorded, never thrown.
 */
export class HttpClients {
  readonly #settings: LoadSettings
  #url: URL
  readonly #isTls: boolean
  readonly #clock: Clock
  readonly #recorder: RequestRecorder
  readonly #keepAliveAgent: http.Agent
  /** The connections for uploads. One that its tab doesn't use in its next turn is closed. */
  readonly #tabs: readonly http.Agent[]
  readonly #inFlight = new Set<http.ClientRequest>()
  #posts = 0
  #onIdle: (() => void) | undefined

  constructor(settings: LoadSettings, deps: { clock: Clock; recorder: RequestRecorder }) {
    this.#settings = settings
    this.#url = new URL(settings.url)
    this.#isTls = this.#url.protocol === 'https:'
    this.#clock = deps.clock
    this.#recorder = deps.recorder
    const { Agent } = this.#isTls ? https : http
    this.#keepAliveAgent = new Agent({ keepAlive: true, scheduling: 'lifo', timeout: IDLE_MS_MAX })
    const timeout = (TABS.count + 1) * TABS.busyMs
    this.#tabs = Array.from({ length: TABS.count }, () => new Agent({ keepAlive: true, timeout }))
  }

  send(kind: Exclude<RequestKind, 'http2' | 'websocket'>): void {
    const isKept = kind === 'post' ? this.#posts++ % 2 === 0 : kind !== 'close'
    const sequence = this.#recorder.start(kind)
    if (this.#inFlight.size < this.#settings.inFlightMax)
      return this.#sendRequest(kind, sequence, isKept)
    this.#recorder.finish(sequence, UNSENT)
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
    for (const agent of [this.#keepAliveAgent, ...this.#tabs]) agent.destroy()
  }

  abort(): void {
    for (const request of this.#inFlight) request.destroy(new Error('stopped'))
    for (const agent of [this.#keepAliveAgent, ...this.#tabs]) agent.destroy()
  }

  #sendRequest(kind: RequestKind, sequence: number, isKeepAlive: boolean): void {
    const id = this.#recorder.idOf(sequence)
    const request = this.#newRequest(kind, sequence, isKeepAlive)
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
      const { statusCode: status = 0, headers } = response
      readResponse(this.#settings, id, { status, headers, body: response.on('error', fail) }, finish)
    })
    request.on('error', (failure: Error & { code?: string }) => {
      const isBrowser = kind === 'browser' || kind === 'upload'
      const wasClosed = failure.code === 'ECONNRESET' || failure.code === 'EPIPE'
      isRetried = isBrowser && request.reusedSocket && !hasResponse && wasClosed
      if (isRetried) this.#sendRequest(kind, sequence, false)
      fail(failure)
    })
    request.on('close', () => {
      finish({ kind: 'bad', error: 'closed without a response', mayHaveRun: true })
      this.#inFlight.delete(request)
      if (this.#inFlight.size === 0) this.#onIdle?.()
    })
    request.end(kind === 'upload' ? UPLOAD : undefined)
  }

  #newRequest(kind: RequestKind, sequence: number, isKeepAlive: boolean): http.ClientRequest {
    const { hostname, port } = this.#url
    const { request } = this.#isTls ? https : http
    const id = this.#recorder.idOf(sequence)
    const kept = kind === 'upload' ? this.#tabs[chooseTab(this.#clock.nowMs())] : this.#keepAliveAgent
    return request({
      host: hostname.replace(/^\[(.*)\]$/, '$1'),
      ...(port === '' ? {} : { port }),
      method: isPost(kind) ? 'POST' : 'GET',
      path: buildPath(this.#url, id),
      agent: isKeepAlive ? kept : false,
      headers: {
        ...buildHeaders(this.#settings, id, sequence),
        ...(isPost(kind) && { 'content-length': kind === 'upload' ? UPLOAD.length : 0 }),
      },
      ...(this.#isTls && buildTlsOptions(this.#settings)),
    })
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
