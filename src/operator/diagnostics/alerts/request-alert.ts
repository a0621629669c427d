/** The codes and fields of the alerts that this balancer derives from its own requests. */
import type { NotableVisitors } from '../../../balancer/haproxy/index.ts'

/** Why some requests of a pool have failed. */
export interface RequestCause {
  readonly code:
    | LastingCause
    | 'response-broken'
    | 'call-failed'
    | 'request-abandoned'
    | 'error-response'
  readonly pool: string
  /** The affected requests, such as `GET /export`, the most frequent first. */
  readonly requests: readonly string[]
  /** The shortest duration of these requests. */
  readonly tookMs: number
}

/**
 * The causes of failed requests that an operator can fix by a setting or a repair. Each one stays an
 * alert for ten minutes.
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
  /** `failed` of a pool's last `requests` have failed. `isWidespread`: for many visitors. */
  | {
      readonly code: 'requests-fail'
      readonly pool: string
      readonly requests: number
      readonly failed: number
      readonly isWidespread: boolean
      readonly cause?: RequestCause | undefined
    }
  /** In the last ten minutes, HAProxy has refused many requests that were too large, or not HTTP. Its log does not tell which. */
  | { readonly code: 'request-too-large'; readonly refused: number }
  /** All servers of the pool have reached their `maxconn`. */
  | { readonly code: 'requests-queue'; readonly pool: string; readonly queued: number }
  /** HAProxy is nearly `full`, or has `refused` connections for that reason in the last 10 s. */
  | {
      readonly code: 'connections-full'
      readonly full: NotableVisitors['full']
      readonly refused: number
    }
  /** The requests of an address have blocked or flooded a server, or have failed by `client_limits`. */
  | {
      readonly code: 'client-limited'
      readonly address: string
      readonly pool: string
      readonly offence: 'blocked' | 'flooded' | 'refused'
      /** More addresses that are limited. */
      readonly others: readonly string[]
    }
  /** Most requests come with `X-Forwarded-For` from addresses that are not in `trusted_proxies`. */
  | { readonly code: 'unlisted-proxy'; readonly addresses: readonly string[] }
