import type { Kind } from '../kinds.ts'

export interface LoadConfig {
  /**
   * An `http://` or `https://` URL. Each request has its id as `?id=` and in the header
   * `x-ledger-id`.
   */
  readonly url: string
  /** Requests per second for each kind. Only POSTs can prove that no request ran twice. */
  readonly rates?: Readonly<Partial<Record<Kind, number>>>
  /**
   * Can be given instead of `rates`: 40 % GETs over new connections, 40 % over kept ones, and 20
   * % POSTs.
   */
  readonly ratePerSecond?: number
  /** A request without a response in this time has failed. Default 15,000 ms. */
  readonly timeoutMs?: number
  /** The response header with the name of the server, in lower case. Default `x-backend-ip`. */
  readonly serverHeader?: string
  /** Acts as a proxy for this many visitors, by `X-Forwarded-For`. At most 256. Default: sends no such header. */
  readonly visitors?: number
  /**
   * A good response must contain the request's id. This finds responses for another client. Default
   * false.
   */
  readonly echo?: boolean
  /**
   * Limits memory and file descriptors. Further requests count as `unsent`. Default
   * 5,000.
   */
  readonly inFlightMax?: number
  /** The path for WebSockets. Default `/ws`. */
  readonly socketPath?: string
  /**
   * The maximum life of a WebSocket. Each one gets a random time of at least half of it. Default
   * 10,000 ms.
   */
  readonly socketLifeMs?: number
  /** The name of the first act. Default `start`. */
  readonly act?: string
  /** Accept any certificate. Default false. */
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
    visitors: 0,
    echo: false,
    inFlightMax: 5000,
    socketPath: '/ws',
    socketLifeMs: 10_000,
    act: 'start',
    insecure: false,
    ...config,
  }
}
