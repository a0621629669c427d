/**
 * The codes and fields of the alerts that this load balancer derives from the requests that it handles.
 */
import type { NotableClients } from '../../../balancer/haproxy/index.ts'

/** The reason why some requests to a pool failed. */
export interface RequestCause {
  readonly code:
    | LastingCause
    | 'response-broken'
    | 'call-failed'
    | 'request-abandoned'
    | 'error-response'
  readonly pool: string
  /** The affected requests, such as `GET /export`, with the most frequent first. */
  readonly requests: readonly string[]
  /** The shortest duration of these requests. */
  readonly tookMs: number
}

/**
 * The causes of failed requests that an operator can fix by changing a setting or making a repair. The
 * alert for such a cause stays active for ten minutes.
 */
export const LASTING_CAUSES = [
  'request-crashes',
  'request-timed-out',
  'upload-timed-out',
  'response-timed-out',
  'response-refused',
] as const
type LastingCause = (typeof LASTING_CAUSES)[number]

export type RequestAlert =
  | (RequestCause & { readonly code: LastingCause })
  /**
   * Of the pool's most recent `requests` requests, `failed` have failed. `isWidespread` is true if many
   * clients were affected. `all-requests-fail` is the same alert for a pool that had no good response
   * in the last 5 minutes.
   */
  | {
      readonly code: 'requests-fail' | 'all-requests-fail'
      readonly pool: string
      readonly requests: number
      readonly failed: number
      readonly isWidespread: boolean
      readonly cause?: RequestCause | undefined
    }
  /**
   * In the last ten minutes, HAProxy rejected many requests that were either too large or not HTTP. Its
   * log doesn't distinguish the two.
   */
  | { readonly code: 'request-too-large'; readonly refused: number }
  /** All servers of the pool have reached their `maxconn`. */
  | { readonly code: 'requests-queue'; readonly pool: string; readonly queued: number }
  /**
   * HAProxy is close to its connection limit (`full`), or it refused connections in the last 10 s
   * because of that limit (`refused`).
   */
  | {
      readonly code: 'connections-full'
      readonly full: NotableClients['full']
      readonly refused: number
    }
  /**
   * Requests from one client address have blocked or flooded a server, or were refused because of
   * `client_limits`.
   */
  | {
      readonly code: 'client-limited'
      readonly address: string
      readonly pool: string
      readonly offence: 'blocked' | 'flooded' | 'refused'
      /** The other client addresses that are being limited. */
      readonly others: readonly string[]
    }
  /** Most requests come with `X-Forwarded-For` from addresses that are not in `trusted_proxies`. */
  | { readonly code: 'unlisted-proxy'; readonly addresses: readonly string[] }
