import { type IncomingHttpHeaders, request } from 'node:http'
import type { Address } from '../../../base/tools/index.ts'
import { HEADER_BYTES_MAX } from './forward.ts'

/** A GET request that Muster itself sends to a specific server in a pool. */
export interface OwnRequest extends Address {
  readonly pool: string
  readonly host: string
  readonly path: string
  /** If true, the server is told that the client used HTTPS. */
  readonly isHttps: boolean
  readonly cookie?: string
}

export interface OwnResponse {
  readonly status: number
  readonly headers: IncomingHttpHeaders
}

/** A fallback timeout for the request. HAProxy normally responds with 504 long before it expires. */
const RESPONSE_TIMEOUT_MS = 20_000

/**
 * Sends a request through the HAProxy section that `ownRequestLines` generates.
 * @throws a system error if HAProxy doesn't respond
 */
export function sendOwnRequest(socketPath: string, ownRequest: OwnRequest): Promise<OwnResponse> {
  const headers = {
    host: ownRequest.host,
    accept: 'text/html,*/*',
    'user-agent': 'muster-deploy',
    'x-forwarded-host': ownRequest.host,
    'x-forwarded-proto': ownRequest.isHttps ? 'https' : 'http',
    'x-muster-server': [ownRequest.pool, ownRequest.ip, ownRequest.port].join(),
    ...(ownRequest.cookie && { cookie: ownRequest.cookie }),
  }
  const limits = { timeout: RESPONSE_TIMEOUT_MS, maxHeaderSize: HEADER_BYTES_MAX }
  return new Promise((resolve, reject) => {
    const sent = request(
      { socketPath, path: ownRequest.path, headers, agent: false, ...limits },
      response => {
        resolve({ status: response.statusCode ?? 502, headers: response.headers })
        sent.destroy()
      },
    )
    sent.on('timeout', () => sent.destroy(new Error('HAProxy does not answer')))
    sent.on('error', reject)
    sent.end()
  })
}
