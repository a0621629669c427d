import { sumOf } from '../../base/tools/index.ts'
import type { AccessRecord, NotableVisitors } from '../haproxy/index.ts'
import type { RequestFailure } from './failures.ts'

/** The traffic of this balancer since the last sample. Counts are never negative, also after a reload. */
export interface Sample {
  /** The time by `Clock.nowMs`. */
  readonly atMs: number
  readonly wallMs: number
  /** The time since the last sample: a second, or more if HAProxy has not answered in between. */
  readonly spanMs: number
  /** The sample of each pool, by name. No pool is left out. */
  readonly pools: ReadonlyMap<string, PoolSample>
  /** The requests that fit no route, which only the access log shows, and the `refused` connections. */
  readonly noPool: PoolSample
  /** Connections that HAProxy has closed at once, because it was nearly full and their address had its share. */
  readonly refused: number
  /** The samples of the servers. A server that is missing here was idle, unless `serverSpanMs` is 0. */
  readonly servers: readonly ServerSample[]
  /**
   * The time span that `servers` covers. It is 0 if the servers were not read for this sample. With more
   * than 200 servers, they are not read every second.
   */
  readonly serverSpanMs: number
  /** True if HAProxy was reloaded. `servers` then lacks the requests of the old worker process. */
  readonly isReloaded: boolean
  readonly backups: readonly BackupServer[]
  /** Requests that have ended before their response was complete. Empty without an access log. */
  readonly earlyEnds: readonly AccessRecord[]
  /** The responses that did not fail, with their times. Undefined without an access log. */
  readonly timed: readonly TimedResponse[] | undefined
  /** True if `timed` and the `failures` of pools come from only a part of the log. */
  readonly isSampled: boolean
  /** The visitors that an operator should know about. Set only in every third sample. */
  readonly visitors?: NotableVisitors | undefined
}

/** The sum of all backends of a pool. In mode tcp, a connection counts as a request. */
export interface PoolSample {
  /** Requests that have begun. */
  readonly requests: number
  /** Responses that a client has got, from a server or from HAProxy, with any status. */
  readonly responses: number
  /** Responses with a status 5xx. In mode tcp: connections that no server took. */
  readonly errors: number
  /** Responses with a status 4xx that a client has got. */
  readonly clientErrors: number
  /** Requests that a rule of the pool has refused, such as its password or its maintenance. No server got them. */
  readonly denied: number
  /** The part of `denied` that is in `errors`. */
  readonly deniedErrors: number
  /** Requests whose client has left before the end of the response. */
  readonly clientAborts: number
  /** Requests that have failed for the visitor: with an error status, no response, or a broken response. */
  readonly failed: number
  /** The part of `failed` whose clients have given up. */
  readonly abandoned: number
  /** The part of `failed` that a default limit has kept from the servers. 0 without the access log. */
  readonly limited: number
  /** The other failed requests of each visitor, from the access log. Empty without that log. */
  readonly failedByVisitor: ReadonlyMap<string, number>
  /** Status, path and server of failed requests, the most frequent first. They can come a sample late. */
  readonly failures: readonly RequestFailure[]
  /** Requests and tunnels that are open now, also requests that wait. */
  readonly open: number
  /** Requests and tunnels that are open in workers from before a reload. It can be some seconds old. */
  readonly openInOldWorkers: number
  /** Requests that wait now, because all servers have reached their `maxconn`. */
  readonly queued: number
  /** Requests that wait now, because the pool has no server. */
  readonly waiting: number
  /** True if a request has waited because the pool had no server. */
  readonly hasWaited: boolean
  /** Servers that take new requests. */
  readonly ready: number
  /** The mean time until a response began, over the last 1,024 requests. 0 without a request in this sample. */
  readonly meanMs: number
}

/** The name under which `Sample.noPool` is shown. No pool can have it. */
export const NO_POOL = ''

export const NO_REQUESTS: PoolSample = {
  requests: 0,
  responses: 0,
  errors: 0,
  clientErrors: 0,
  denied: 0,
  deniedErrors: 0,
  clientAborts: 0,
  failed: 0,
  abandoned: 0,
  limited: 0,
  failedByVisitor: new Map(),
  failures: [],
  open: 0,
  openInOldWorkers: 0,
  queued: 0,
  waiting: 0,
  hasWaited: false,
  ready: 0,
  meanMs: 0,
}

/** The traffic of one server: of its address in all backends of its pool. */
export interface ServerSample {
  readonly pool: string
  /** `ip:port` */
  readonly address: string
  /** Requests that HAProxy has sent to the server (`stot`). */
  readonly requests: number
  /** Responses that have begun, with any status (`hrsp_*`). In mode tcp: connections. */
  readonly responses: number
  /** The part of `responses` with a status 5xx. */
  readonly errors: number
  /** Responses that were invalid, broke off or timed out (`eresp`). An early response to an upload is none. */
  readonly broken: number
  /** Requests that have failed because HAProxy could not connect to the server (`econ`). */
  readonly connectErrors: number
  /** Requests that HAProxy has tried again (`wretr`). */
  readonly retries: number
  /** Requests whose client has left after the server got them (`cli_abrt`). */
  readonly clientAborts: number
  /** How often failed checks or failed connections have marked the server as down (`chkdown`). */
  readonly downs: number
  /** Requests and tunnels that are open now (`scur`). */
  readonly open: number
  /**
   * The part of `open` that is not waiting for a response: tunnels, responses that have begun, and
   * connections of mode tcp. With more than 500 open sessions, this number can be some seconds old.
   */
  readonly long: number
  /** The number of tunnels in mode http, such as WebSockets. They are included in `long`. */
  readonly tunnels: number
  /** Requests that wait now, and that only this server can take (`qcur`). */
  readonly queued: number
  /** The mean time until a response began, over the last 1,024 requests, however old they are (`rtime`). */
  readonly meanMs: number
  /** The mean time of the responses in this sample, from the access log. Undefined if the log has none. */
  readonly recentMs?: number | undefined
  /** The servers in HAProxy that have this address, by their names there. */
  readonly backends: readonly {
    readonly backend: string
    readonly server: string
    readonly requests: number
    readonly open: number
    readonly long: number
    /** Requests that the client is still sending. They are not counted in `long`. */
    readonly uploads: number
    /** Undefined without a limit. */
    readonly maxconn: number | undefined
    /** The server is up, but its last health check has timed out. */
    readonly isCheckLate?: boolean
  }[]
}

/** A server that HAProxy uses only while its pool has no other one. */
export interface BackupServer {
  readonly pool: string
  readonly name: string
  readonly address: string | undefined
  readonly isUp: boolean
  /** The requests that it has answered in `serverSpanMs`. */
  readonly requests: number
}

/** A response from the access log, with its time. It represents `weight` real responses. */
export interface TimedResponse {
  readonly pool: string
  /** The server's `ip:port`. */
  readonly address: string | undefined
  readonly ms: number
  readonly bucket: number
  /** The method and the path. Only for a slow response. */
  readonly slow?: Pick<RequestFailure, 'method' | 'path'> | undefined
  readonly weight: number
}

/** Returns the requests per second of all pools together. */
export function rateOf({ pools, spanMs }: Pick<Sample, 'pools' | 'spanMs'>): number {
  return perSecond(sumOf([...pools.values()], 'requests'), spanMs)
}

/**
 * Converts a count to a rate per second, rounded to tenths. A span below one second counts as a full
 * second, so that 1 request is not shown as 1.1.
 */
export function perSecond(count: number, spanMs: number): number {
  return Math.round((count / Math.max(1, spanMs / 1_000)) * 10) / 10
}
