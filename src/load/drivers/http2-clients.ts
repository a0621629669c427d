import { type ClientHttp2Session, type ClientHttp2Stream, connect, constants } from 'node:http2'
import type { Clock } from '../../base/tools/index.ts'
import type { Outcome } from '../request-log.ts'
import {
  buildHeaders,
  buildPath,
  buildTlsOptions,
  chooseTab,
  readResponse,
  UNSENT,
  UPLOAD,
} from './exchange.ts'
import type { LoadSettings } from './load-config.ts'
import { isLocalResourceError, type RequestRecorder } from './recorder.ts'

/**
 * Sends the requests of the kind `http2`. Like a browser, it sends a request a second time if the site
 * refuses the stream, or if a connection that was already open breaks without a response.
 */
export class Http2Clients {
  readonly #settings: LoadSettings
  readonly #clock: Clock
  readonly #recorder: RequestRecorder
  #url: URL
  /** The connection that each tab uses for new requests. */
  readonly #tabs = new Map<number, ClientHttp2Session>()
  readonly #sessions = new Set<ClientHttp2Session>()
  readonly #inFlight = new Set<ClientHttp2Stream>()
  #sent = 0
  #isAborted = false
  #onIdle: (() => void) | undefined

  constructor(settings: LoadSettings, deps: { clock: Clock; recorder: RequestRecorder }) {
    this.#settings = settings
    this.#url = new URL(settings.url)
    this.#clock = deps.clock
    this.#recorder = deps.recorder
  }

  send(): void {
    const sequence = this.#recorder.start('http2')
    if (this.#inFlight.size >= this.#settings.inFlightMax)
      return this.#recorder.finish(sequence, UNSENT)
    const body = this.#sent++ % 2 === 0 ? UPLOAD : undefined
    this.#sendRequest(sequence, chooseTab(this.#clock.nowMs()), body, true)
  }

  setTargetUrl(url: string): void {
    this.#url = new URL(url)
    for (const session of this.#tabs.values()) session.close()
  }

  /** Waits until no requests are in flight, and then closes the connections. */
  async stop(): Promise<void> {
    await new Promise<void>(resolve => {
      this.#onIdle = resolve
      if (this.#inFlight.size === 0) resolve()
    })
    this.abort()
  }

  abort(): void {
    this.#isAborted = true
    for (const session of this.#sessions) session.destroy(new Error('stopped'))
  }

  #getSession(tab: number): ClientHttp2Session {
    const open = this.#tabs.get(tab)
    if (open !== undefined && !open.closed && !open.destroyed) return open
    const session = connect(this.#url.origin, buildTlsOptions(this.#settings))
    // Each stream gets the error too.
    session.on('error', () => undefined).on('close', () => this.#sessions.delete(session))
    this.#sessions.add(session)
    this.#tabs.set(tab, session)
    return session
  }

  /** A retry stays in its tab, because another tab's connection may be closing for the same reason. */
  #sendRequest(sequence: number, tab: number, body: Buffer | undefined, mayRetry: boolean): void {
    const id = this.#recorder.idOf(sequence)
    const session = this.#getSession(tab)
    const wasOpen = !session.connecting
    const stream = session.request({
      ':method': 'POST',
      ':path': buildPath(this.#url, id),
      'content-length': body?.length ?? 0,
      ...buildHeaders(this.#settings, id, sequence),
    })
    const timeout = this.#clock.after(this.#settings.timeoutMs, () =>
      stream.destroy(new Error('no response in time')),
    )
    let hasResponse = false
    let answered: Outcome | undefined
    let failure: (Error & { code?: string }) | undefined
    stream.on('response', headers => {
      hasResponse = true
      const response = { status: Number(headers[':status']), headers, body: stream }
      readResponse(this.#settings, id, response, outcome => {
        // A stream that was reset ends too, but its response is incomplete.
        if (!stream.rstCode) answered = outcome
        stream.close()
      })
    })
    stream.on('error', (error: Error) => {
      failure = error.cause instanceof Error ? error.cause : error
    })
    stream.on('close', () => {
      timeout.cancel()
      const isRefused = stream.rstCode === constants.NGHTTP2_REFUSED_STREAM
      const isRetried =
        mayRetry && !this.#isAborted && !hasResponse && (isRefused || (wasOpen && session.destroyed))
      if (isRetried) this.#sendRequest(sequence, tab, body, false)
      else {
        const broken = {
          kind: 'bad',
          error: describeFailure(failure),
          mayHaveRun: !isRefused && stream.id !== undefined,
          isUnsent: failure !== undefined && isLocalResourceError(failure),
        } as const
        this.#recorder.finish(
          sequence,
          answered ?? broken,
          wasOpen ? 'kept connection' : 'new connection, kept',
        )
      }
      this.#inFlight.delete(stream)
      if (this.#inFlight.size === 0) this.#onIdle?.()
    })
    this.#inFlight.add(stream)
    stream.end(body)
  }
}

/** Node gives every reset stream the same code, and only its message has the reason. */
function describeFailure(failure: (Error & { code?: string }) | undefined): string {
  if (failure === undefined) return 'closed without a response'
  return failure.code === 'ERR_HTTP2_STREAM_ERROR' ? failure.message : (failure.code ?? failure.message)
}
