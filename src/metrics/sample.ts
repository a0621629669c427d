/** The traffic of this balancer since the last sample. Counts are never negative, also after a reload. */
export interface Sample {
  /** The time by `Clock.nowMs`. */
  readonly atMs: number
  /** The time since the last sample: a second, or more if HAProxy has not answered in between. */
  readonly spanMs: number
  /** By name. Has all pools. */
  readonly pools: ReadonlyMap<string, PoolSample>
  /** A server that is left out is idle, unless `serverSpanMs` is 0. */
  readonly servers: readonly ServerSample[]
  /** The time that `servers` covers. 0 if they were not read: beyond 200 servers, only some samples have them. */
  readonly serverSpanMs: number
  /** True if HAProxy has a new worker. `servers` then lacks the requests of the old one. */
  readonly isReloaded: boolean
}

/** The sum of all backends of a pool. In mode tcp, a connection counts as a request. */
export interface PoolSample {
  /** Requests that have begun. */
  readonly requests: number
  /** Requests and tunnels that are open now, also requests that wait. */
  readonly open: number
  /** Requests that wait now, because all servers have reached their `maxconn`. */
  readonly queued: number
}

/** One address in all backends of a pool. */
export interface ServerSample {
  readonly pool: string
  /** `ip:port` */
  readonly address: string
  /** Requests that HAProxy has sent to the server (`stot`). */
  readonly requests: number
  /** Answers that have begun, with any status (`hrsp_*`). In mode tcp: connections. */
  readonly answers: number
  /** The part of `answers` with a status 5xx. */
  readonly errors: number
  /** Answers that were invalid, broke off or timed out (`eresp`). */
  readonly broken: number
  /** Requests that have failed because no connection came about (`econ`). */
  readonly connectErrors: number
  /** Requests that HAProxy has tried again (`wretr`). */
  readonly retries: number
  /** Requests and tunnels that are open now (`scur`). */
  readonly open: number
  /**
   * The part of `open` that waits for no answer: tunnels, answers that have begun, and connections of mode tcp.
   * Beyond 500 open sessions, it can be some seconds old.
   */
  readonly long: number
  /** The part of `long` that are tunnels of mode http, such as WebSockets. */
  readonly tunnels: number
  /** Requests that wait now, and that only this server can take (`qcur`). */
  readonly queued: number
  /** The mean time until an answer began, over the last 1,024 requests, however old they are (`rtime`). */
  readonly meanMs: number
  /** The servers in HAProxy that have this address, by their names there. */
  readonly backends: readonly {
    readonly backend: string
    readonly server: string
    readonly requests: number
    readonly open: number
    readonly long: number
    /** Undefined without a limit. */
    readonly maxconn: number | undefined
  }[]
}
