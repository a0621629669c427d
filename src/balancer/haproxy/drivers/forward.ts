import { type IncomingMessage, request as send, type ServerResponse } from 'node:http'
import { pipeline } from 'node:stream'
import type { Clock, Timer } from '../../../base/tools/index.ts'

interface CompleteRequest {
  readonly request: IncomingMessage
  readonly response: ServerResponse
  readonly body: Buffer
}

export interface ForwardLimits {
  readonly connectMs: number
  /** Maximum time from the connection to the first byte of the response. */
  readonly responseMs: number
}

/**
 * - `done`: the client got the response, or a part of it, or has closed the connection
 * - `unsent`: no byte of the request has reached the server
 * - `lost`: the server closed the connection without a response. It may have executed the request
 * - `late`: the server did not answer in time. It may have executed the request
 */
export type ForwardResult = 'done' | 'unsent' | 'lost' | 'late'

/**
 * An HTTP header that only HAProxy and the `RequestQueue` exchange.
 * - In a request, it contains the pid of HAProxy's worker.
 * - In a response, it makes HAProxy show its own 503 page.
 */
export const WORKER_PID_HEADER = 'x-muster-queue'

/** The size limit of headers. It is more than HAProxy accepts, so that only HAProxy's own limit counts. */
export const HEADER_BYTES_MAX = 65_536

/** Headers that a proxy must not pass on (RFC 9110, section 7.6.1). */
const HOP_BY_HOP = 'connection keep-alive proxy-connection te trailer transfer-encoding upgrade'.split(
  ' ',
)

/** Sends a request to `ip:port` over a new connection, and the response back to the client. */
export function forward(
  { request, response, body }: CompleteRequest,
  address: string,
  limits: ForwardLimits,
  clock: Clock,
): Promise<ForwardResult> {
  return new Promise(resolve => {
    if (response.destroyed) return resolve('done')
    let failure: ForwardResult = 'unsent' // the result if the request fails at this point
    const colon = address.lastIndexOf(':')
    const sent = send({
      host: address.slice(0, colon).replace(/^\[|\]$/g, ''),
      port: Number(address.slice(colon + 1)),
      method: request.method ?? 'GET',
      path: request.url ?? '/',
      headers: requestHeaders(request, body),
      agent: false,
      maxHeaderSize: HEADER_BYTES_MAX,
    })
    const abort = (): void => void sent.destroy()
    let timer: Timer = clock.after(limits.connectMs, abort)
    const finish = (result: ForwardResult): void => {
      timer.cancel()
      response.off('close', abort)
      resolve(result)
    }
    response.on('close', abort)
    sent.on('socket', socket =>
      socket.once('connect', () => {
        failure = 'lost'
        timer.cancel()
        timer = clock.after(limits.responseMs, () => {
          failure = 'late'
          abort()
        })
      }),
    )
    sent.on('response', answer => {
      timer.cancel()
      if (!sendBack(answer, response, () => finish('done'))) abort()
    })
    sent.on('error', () => undefined) // `close` follows
    sent.on('close', () => {
      if (response.destroyed) finish('done')
      else if (!response.headersSent) finish(failure) // otherwise `sendBack` finishes
    })
    sent.end(body)
  })
}

/** @returns false if Node.js refuses a character in the response's headers */
function sendBack(answer: IncomingMessage, response: ServerResponse, onEnd: () => void): boolean {
  const makesHaproxyRetry = answer.statusCode === 425 // the retry would only reach the `RequestQueue` again
  const status = makesHaproxyRetry ? 503 : (answer.statusCode ?? 502)
  const headers = [...endToEnd(answer, []), 'connection', 'close']
  if (makesHaproxyRetry) headers.push('retry-after', '1')
  try {
    response.sendDate = false // the server has sent its own date
    response.writeHead(status, answer.statusMessage ?? '', headers)
  } catch {
    return false
  }
  pipeline(answer, response, onEnd)
  return true
}

function requestHeaders(request: IncomingMessage, body: Buffer): string[] {
  const { 'content-length': length, 'transfer-encoding': encoding } = request.headers
  const hasBody = length !== undefined || encoding !== undefined
  const headers = endToEnd(request, ['content-length', 'expect', WORKER_PID_HEADER])
  if (hasBody) headers.push('content-length', String(body.length))
  return [...headers, 'connection', 'close']
}

/**
 * Returns the headers as a flat list (name, value, name, …), without hop-by-hop and `removed` headers.
 */
function endToEnd({ rawHeaders, headers }: IncomingMessage, removed: readonly string[]): string[] {
  const namedInConnection = (headers.connection ?? '').split(',').map(name => name.trim().toLowerCase())
  // A visitor must not remove what HAProxy has said about him.
  const hopByHop = namedInConnection.filter(name => name !== 'host' && !name.startsWith('x-forwarded-'))
  const dropped = new Set([...HOP_BY_HOP, ...hopByHop, ...removed])
  const kept: string[] = []
  for (let i = 0; i + 1 < rawHeaders.length; i += 2) {
    const name = rawHeaders[i] ?? ''
    if (!dropped.has(name.toLowerCase())) kept.push(name, rawHeaders[i + 1] ?? '')
  }
  return kept
}
