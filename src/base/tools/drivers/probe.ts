import { request } from 'node:http'
import { connect } from 'node:net'
import { formatAddress } from '../address.ts'
import type { Clock } from '../clock.ts'

export type ProbeTarget =
  | { readonly kind: 'tcp'; readonly ip: string; readonly port: number }
  | {
      readonly kind: 'http'
      readonly ip: string
      readonly port: number
      readonly path: string
      /** The `Host` header. Default: the address. */
      readonly host?: string
      /** If true, the probe sends `X-Forwarded-Proto: https`, as if the client had used HTTPS. */
      readonly isHttps?: boolean
    }

export interface ProbeOptions {
  /** Time limit for the whole probe. */
  readonly timeoutMs: number
  readonly clock: Clock
  readonly signal?: AbortSignal
  /** Maximum length of `body` in the result. Default 0. */
  readonly bodyCharsMax?: number
}

/**
 * The reasons why a probe can fail. `late` means that no response arrived in time, and `status` means
 * that the HTTP status was outside 200 to 399.
 */
export const PROBE_FAILURES = ['refused', 'late', 'status', 'other'] as const

/** The result of a probe. The probe succeeded if `failure` and `problem` are absent. */
export interface ProbeResult {
  readonly failure?: (typeof PROBE_FAILURES)[number]
  /** A human-readable description of the failure. */
  readonly problem?: string
  /** The HTTP status. */
  readonly code?: number
  /** The beginning of the body. */
  readonly body?: string
  /** The target of a redirect. */
  readonly location?: string
  /** Set if the response was not HTTP/1. */
  readonly protocol?: 'http2' | 'other'
}

/**
 * Probes a server once. Like HAProxy's checks, a TCP probe succeeds if the port opens, and an
 * HTTP probe if the status is 200 to 399. Never throws, and leaves no socket open.
 */
export function probe(target: ProbeTarget, options: ProbeOptions): Promise<ProbeResult> {
  const { timeoutMs, clock, signal, bodyCharsMax = 0 } = options
  return new Promise(resolve => {
    // `finish` can safely use `timer` and `closeSocket`, because no event fires before they are
    // initialized below.
    const finish = (result: ProbeResult) => {
      timer.cancel()
      signal?.removeEventListener('abort', onAbort)
      closeSocket()
      resolve(result)
    }
    const onAbort = () => finish({ failure: 'other', problem: 'aborted' })
    const onTimeout = () => finish({ failure: 'late', problem: `no response within ${timeoutMs} ms` })
    // If this process was busy, the response may have arrived in time but still be unread.
    // `setImmediate` lets Node read it before `onTimeout` runs.
    const timer = clock.after(timeoutMs, () => setImmediate(onTimeout))
    const closeSocket =
      target.kind === 'tcp' ? probeTcp(target, finish) : probeHttp(target, bodyCharsMax, finish)
    if (signal?.aborted) onAbort()
    else signal?.addEventListener('abort', onAbort, { once: true })
  })
}

type OnResult = (result: ProbeResult) => void

function probeTcp(target: ProbeTarget & { kind: 'tcp' }, onResult: OnResult): () => void {
  const socket = connect(target.port, target.ip)
  socket.once('connect', () => onResult({}))
  socket.on('error', error => onResult(toProbeFailure(error, target)))
  return () => socket.destroy()
}

function probeHttp(
  target: ProbeTarget & { kind: 'http' },
  bodyCharsMax: number,
  onResult: OnResult,
): () => void {
  const { ip, port, path } = target
  const headers = {
    host: target.host ?? `${ip}:${port}`,
    connection: 'close',
    ...(target.isHttps === true && { 'x-forwarded-proto': 'https' }),
  }
  const httpRequest = request({ host: ip, port, path, headers, agent: false }, response => {
    const code = response.statusCode ?? 0
    const isGood = code >= 200 && code < 400
    const location = code >= 300 ? response.headers.location : undefined
    const result: ProbeResult = isGood
      ? { code, ...(location !== undefined && { location }) }
      : { code, failure: 'status', problem: `answered ${code}` }
    if (bodyCharsMax === 0) return onResult(result)
    let body = ''
    response.setEncoding('utf8').on('data', (text: string) => {
      body += text
      if (body.length >= bodyCharsMax) onResult({ ...result, body: body.slice(0, bodyCharsMax) })
    })
    response.on('close', () => onResult({ ...result, body }))
  })
  httpRequest.on('error', error => onResult(toProbeFailure(error, target)))
  httpRequest.end()
  return () => httpRequest.destroy()
}

/**
 * The type of the SETTINGS frame. An HTTP/2 server sends it first, on stream 0 (RFC 9113, section 3.4).
 */
const SETTINGS_FRAME = 4

function toProbeFailure(
  error: NodeJS.ErrnoException & { rawPacket?: Buffer },
  target: ProbeTarget,
): ProbeResult {
  const { rawPacket: bytes } = error
  if (error.code === 'HPE_INVALID_CONSTANT' && bytes !== undefined) {
    const isHttp2 = bytes.length >= 9 && bytes[3] === SETTINGS_FRAME && bytes.readUInt32BE(5) === 0
    const problem = isHttp2 ? 'answered in HTTP/2' : 'answered, but not in HTTP'
    return { failure: 'other', problem, protocol: isHttp2 ? 'http2' : 'other' }
  }
  if (error.code !== 'ECONNREFUSED') return { failure: 'other', problem: error.message }
  return { failure: 'refused', problem: `nothing is listening on ${formatAddress(target)} yet` }
}
