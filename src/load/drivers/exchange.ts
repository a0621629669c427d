/** The parts of a request and its response that are the same in HTTP/1 and HTTP/2. */
import type { IncomingHttpHeaders } from 'node:http'
import type { Readable } from 'node:stream'
import { createSecureContext, type SecureContext } from 'node:tls'
import type { Outcome } from '../request-log.ts'
import type { LoadSettings } from './load-config.ts'
import { errorOutcome, getHeader } from './recorder.ts'

/** Too large for a proxy to keep in its buffer, so that it can't send the request a second time. */
export const UPLOAD = Buffer.alloc(32 * 1024, 'upload ')
export const UNSENT: Outcome = {
  kind: 'bad',
  error: 'too many in flight',
  mayHaveRun: false,
  isUnsent: true,
}

const RESPONSE_BYTES_MAX = 1024 * 1024
/**
 * Like the tabs of a browser, each of these connections is busy for a moment and then idle for several
 * seconds. That is long enough for a reload and a change of servers to happen in between.
 */
export const TABS = { count: 6, busyMs: 1_000 }

export function chooseTab(nowMs: number): number {
  return Math.floor(nowMs / TABS.busyMs) % TABS.count
}

let secureContext: SecureContext | undefined

/**
 * Returns options that make a TLS connection cheap, so that the load generator keeps up: all connections
 * share one context, and don't offer the post-quantum key exchange, whose keys are slow to generate.
 */
export function buildTlsOptions({ insecure }: LoadSettings) {
  secureContext ??= createSecureContext({ ecdhCurve: 'X25519:P-256:P-384:P-521' })
  return { rejectUnauthorized: !insecure, secureContext }
}

export function buildPath({ pathname, search }: URL, id: string): string {
  return `${pathname}${search}${search === '' ? '?' : '&'}id=${id}`
}

export function buildHeaders({ clients }: LoadSettings, id: string, sequence: number) {
  return {
    'x-ledger-id': id,
    ...(clients > 0 && { 'x-forwarded-for': `203.0.113.${sequence % clients}` }),
  }
}

/** Reads a response's body, and calls `finish` once it is complete. The caller handles errors. */
export function readResponse(
  settings: LoadSettings,
  id: string,
  response: { readonly status: number; readonly headers: IncomingHttpHeaders; readonly body: Readable },
  finish: (outcome: Outcome) => void,
): void {
  const { status, body } = response
  const server = getHeader(response, settings.serverHeader)
  let text = ''
  body.setEncoding('utf8')
  body.on('data', (part: string) => {
    text += part
    if (text.length > RESPONSE_BYTES_MAX) body.destroy(new Error('the response is too long'))
  })
  body.on('end', () => {
    if (status < 200 || status > 399) finish(errorOutcome(status, server))
    else if (settings.echo && !text.includes(id))
      finish({ kind: 'bad', error: 'response to another request', mayHaveRun: false, server })
    else finish({ kind: 'good', server })
  })
}
