import type { RequestKind } from '../kinds.ts'

export interface LoadConfig {
  /**
   * The `http://` or `https://` URL to send requests to. Each request carries its ID both as `?id=` and
   * in the `x-ledger-id` header.
   */
  readonly url: string
  /**
   * Requests per second for each kind of request. Only POSTs can prove that no request was executed
   * twice.
   */
  readonly rates?: Readonly<Partial<Record<RequestKind, number>>>
  /**
   * The total number of requests per second, as an alternative to `rates`. It is split into 40 % GETs
   * over new connections, 40 % GETs over keep-alive connections, and 20 % POSTs.
   */
  readonly ratePerSecond?: number
  /** A request fails if it gets no response within this time. Default: 15,000 ms. */
  readonly timeoutMs?: number
  /**
   * The name, in lower case, of the response header that identifies the server. Default:
   * `x-backend-ip`.
   */
  readonly serverHeader?: string
  /**
   * The number of different clients to simulate by varying `X-Forwarded-For`, at most 256. By default,
   * the header isn't sent.
   */
  readonly clients?: number
  /**
   * If true, a response only counts as good if it contains the request's ID. This detects responses
   * that were meant for another client. Default: false.
   */
  readonly echo?: boolean
  /**
   * The maximum number of requests in flight, which limits the use of memory and file descriptors.
   * Requests beyond the limit count as `unsent`. Default: 5,000.
   */
  readonly inFlightMax?: number
  /** The path for WebSockets. Default `/ws`. */
  readonly socketPath?: string
  /**
   * The maximum lifetime of a WebSocket. Each WebSocket stays open for a random time between half of
   * this value and all of it. Default: 10,000 ms.
   */
  readonly socketLifeMs?: number
  /** The name of the run's first act (phase). Default: `start`. */
  readonly act?: string
  /** If true, TLS certificates aren't verified. Default: false. */
  readonly insecure?: boolean
}

export type LoadSettings = Required<LoadConfig>

/** Adds the defaults. Without `rates`, a fifth of the requests are POSTs. */
export function withDefaults(config: LoadConfig): LoadSettings {
  const { ratePerSecond = 0 } = config
  return {
    ratePerSecond,
    rates: { close: ratePerSecond * 0.4, 'keep-alive': ratePerSecond * 0.4, post: ratePerSecond * 0.2 },
    timeoutMs: 15_000,
    serverHeader: 'x-backend-ip',
    clients: 0,
    echo: false,
    inFlightMax: 5000,
    socketPath: '/ws',
    socketLifeMs: 10_000,
    act: 'start',
    insecure: false,
    ...config,
  }
}
