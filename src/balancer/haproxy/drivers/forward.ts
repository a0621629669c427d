import { type IncomingMessage, request as send, type ServerResponse } from 'node:http'
import { pipeline } from 'node:stream'
import type { Clock, Timer } from '../../../base/tools/index.ts'

interface ReceivedRequest {
  readonly request: IncomingMessage
  readonly response: ServerResponse
  /** The part of the body that has been read. Any remainder is streamed from `request`. */
  readonly body: Buffer
}

export interface ForwardLimits {
  readonly connectMs: number
  /** The maximum time between the end of the request and the first byte of the response. */
  readonly responseMs: number
}

/**
 * The outcome of forwarding a request:
 * - `done`: the client received all or part of the response, or closed the connection
 * - `unsent`: no part of the request reached the server
 * - `lost`: the server closed the connection without responding, and may have executed the request
 * - `late`: the server didn't respond in time, and may have executed the request
 */
export type ForwardResult = 'done' | 'unsent' | 'lost' | 'late'

/**
 * An HTTP header that is only used between HAProxy and the `RequestQueue`.
 * - In a request, it contains the PID of the HAProxy worker.
 * - In a response, it makes HAProxy serve its own 503 page.
 */
export const WORKER_PID_HEADER = 'x-muster-queue'

/**
 * The maximum size of the headers. It is larger than what HAProxy accepts, so that only HAProxy's limit
 * has an effect.
 */
export const HEADER_BYTES_MAX = 65_536

/** Headers that a proxy must not pass on (RFC 9110, section 7.6.1). */
const HOP_BY_HOP = 'connection keep-alive proxy-connection te trailer transfer-encoding upgrade'.split(
  ' ',
)

/**
 * Forwards a request to `ip:port` over a new connection, and streams the response back to the client.
 */
export function forward(
  { request, response, body }: ReceivedRequest,
  address: string,
  limits: ForwardLimits,
  clock: Clock,
): Promise<ForwardResult> {
  return new Promise(resolve => {
    if (response.destroyed) return resolve('done')
    let failure: ForwardResult = 'unsent' // the result if the request fails at this point
    const colon = address.lastIndexOf(':')
    const serverRequest = send({
      host: address.slice(0, colon).replace(/^\[|\]$/g, ''),
      port: Number(address.slice(colon + 1)),
      method: request.method ?? 'GET',
      path: request.url ?? '/',
      headers: requestHeaders(request, body),
      agent: false,
      maxHeaderSize: HEADER_BYTES_MAX,
    })
    const abort = (): void => void serverRequest.destroy()
    let timer: Timer = clock.after(limits.connectMs, abort)
    const finish = (result: ForwardResult): void => {
      timer.cancel()
      response.off('close', abort)
      resolve(result)
    }
    response.on('close', abort)
    serverRequest.on('socket', socket =>
      socket.once('connect', () => {
        failure = 'lost'
        timer.cancel()
        // Only read the remainder now, so that the request stays intact if connecting fails.
        serverRequest.write(body)
        request.pipe(serverRequest)
      }),
    )
    serverRequest.on('finish', () => {
      if (response.headersSent) return
      timer = clock.after(limits.responseMs, () => {
        failure = 'late'
        abort()
      })
    })
    serverRequest.on('response', answer => {
      timer.cancel()
      if (!relayResponse(answer, response, () => finish('done'))) abort()
    })
    serverRequest.on('error', () => undefined) // handled by the `close` event that follows
    serverRequest.on('close', () => {
      if (response.destroyed) finish('done')
      else if (!response.headersSent) finish(failure) // once headers are sent, `relayResponse` calls `finish`
    })
  })
}

/**
 * Streams the server's response to the client, and calls `onEnd` when it is done.
 * @returns false if Node.js rejects a character in the response's headers
 */
function relayResponse(
  serverResponse: IncomingMessage,
  response: ServerResponse,
  onEnd: () => void,
): boolean {
  // Replace the server's 425 with a 503. HAProxy would retry the request after a 425, and the retry
  // would only end up in the `RequestQueue` again.
  const makesHaproxyRetry = serverResponse.statusCode === 425
  const status = makesHaproxyRetry ? 503 : (serverResponse.statusCode ?? 502)
  const headers = [...listEndToEndHeaders(serverResponse, []), 'connection', 'close']
  if (makesHaproxyRetry) headers.push('retry-after', '1')
  try {
    response.sendDate = false // the server already sent a `Date` header
    response.writeHead(status, serverResponse.statusMessage ?? '', headers)
  } catch {
    return false
  }
  pipeline(serverResponse, response, onEnd)
  return true
}

function requestHeaders(request: IncomingMessage, body: Buffer): string[] {
  const { 'content-length': length, 'transfer-encoding': encoding } = request.headers
  const hasBody = length !== undefined || encoding !== undefined
  const headers = listEndToEndHeaders(request, ['content-length', 'expect', WORKER_PID_HEADER])
  const totalLength = request.readableEnded ? String(body.length) : length
  if (hasBody && totalLength !== undefined) headers.push('content-length', totalLength)
  else if (hasBody) headers.push('transfer-encoding', 'chunked')
  return [...headers, 'connection', 'close']
}

/**
 * Returns the headers as a flat list (name, value, name, …), without hop-by-hop and `removed` headers.
 */
function listEndToEndHeaders(
  { rawHeaders, headers }: IncomingMessage,
  removed: readonly string[],
): string[] {
  const namedInConnection = (headers.connection ?? '').split(',').map(name => name.trim().toLowerCase())
  // A client must not be able to strip the `Host` header, or the `X-Forwarded-*` headers that HAProxy
  // added, by listing them in `Connection`.
  const hopByHop = namedInConnection.filter(name => name !== 'host' && !name.startsWith('x-forwarded-'))
  const dropped = new Set([...HOP_BY_HOP, ...hopByHop, ...removed])
  const kept: string[] = []
  for (let i = 0; i + 1 < rawHeaders.length; i += 2) {
    const name = rawHeaders[i] ?? ''
    if (!dropped.has(name.toLowerCase())) kept.push(name, rawHeaders[i + 1] ?? '')
  }
  return kept
}
