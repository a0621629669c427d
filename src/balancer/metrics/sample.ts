import { sumOf } from '../../base/tools/index.ts'
import type { AccessRecord, NotableClients } from '../haproxy/index.ts'
import type { RequestFailure } from './failures.ts'

/**
 * This load balancer's traffic since the previous sample. Counts are never negative, even after a
 * reload.
 */
export interface Sample {
  /** The time of the sample, according to `Clock.nowMs`. */
  readonly atMs: number
  readonly wallMs: number
  /**
   * The time since the previous sample. This is normally a second, but longer if HAProxy didn't respond
   * in between.
   */
  readonly spanMs: number
  /** The sample of each pool, by name. A pool that stays idle keeps the same object. */
  readonly pools: ReadonlyMap<string, PoolSample>
  /**
   * The traffic that belongs to no pool: the `refused` connections, and the requests that matched no
   * route, which only appear in the access log.
   */
  readonly noPool: PoolSample
  /**
   * The connections that HAProxy closed immediately, because it was nearly full and their IP address
   * had reached its limit.
   */
  readonly refused: number
  /** The samples of the servers. A server that is missing here was idle, unless `serverSpanMs` is 0. */
  readonly servers: readonly ServerSample[]
  /**
   * The time span that `servers` covers, or 0 if the servers weren't read for this sample. If there are
   * more than 200 servers, they aren't read every second.
   */
  readonly serverSpanMs: number
  /**
   * True if HAProxy was reloaded since the previous sample. In that case, `servers` doesn't include the
   * requests of the old worker process.
   */
  readonly isReloaded: boolean
  readonly backups: readonly BackupServer[]
  /** The requests that ended before their response was complete. Empty if there is no access log. */
  readonly earlyEnds: readonly AccessRecord[]
  /** The responses that didn't fail, with their response times. Undefined if there is no access log. */
  readonly timed: readonly TimedResponse[] | undefined
  /** True if `timed` and the pools' `failures` are based on only part of the access log. */
  readonly isSampled: boolean
  /** The clients that an operator should know about. This is set only in every third sample. */
  readonly clients?: NotableClients | undefined
}

/**
 * The traffic of a pool, summed over all of its backends. In TCP mode, each connection counts as a
 * request.
 */
export interface PoolSample {
  /** The requests that started during the sample. */
  readonly requests: number
  /** The responses that clients received, with any status, whether from a server or from HAProxy. */
  readonly responses: number
  /** The responses with a 5xx status. In TCP mode, the connections that no server accepted. */
  readonly errors: number
  /** The responses with a 4xx status that were delivered to a client. */
  readonly clientErrors: number
  /**
   * The requests that one of the pool's rules refused, such as password protection or maintenance mode.
   * They never reached a server.
   */
  readonly denied: number
  /** The `denied` requests that are also counted in `errors`. */
  readonly deniedErrors: number
  /** The requests whose client disconnected before the response was complete. */
  readonly clientAborts: number
  /**
   * The requests that failed from the client's point of view, because they got an error status, no
   * response or a broken response.
   */
  readonly failed: number
  /** The `failed` requests whose client gave up waiting. */
  readonly abandoned: number
  /**
   * The `failed` requests that one of Muster's default limits kept from reaching a server. Always 0
   * without an access log.
   */
  readonly limited: number
  /**
   * The number of failed requests per client, excluding `limited` requests. Empty if there is no access
   * log.
   */
  readonly failedByClient: ReadonlyMap<string, number>
  /**
   * The status, path and server of the failed requests, most frequent first. They can arrive one sample
   * later than the counts.
   */
  readonly failures: readonly RequestFailure[]
  /** The requests and tunnels that are currently open, including queued requests. */
  readonly open: number
  /**
   * The requests and tunnels that are still open in HAProxy workers from before a reload. This number
   * can be a few seconds old.
   */
  readonly openInOldWorkers: number
  /** The requests that are currently queued because all servers have reached their `maxconn`. */
  readonly queued: number
  /** The requests that are currently waiting because the pool has no server. */
  readonly waiting: number
  /** True if any request had to wait during this sample because the pool had no server. */
  readonly hasWaited: boolean
  /** The number of servers that accept new requests. */
  readonly ready: number
  /**
   * The mean time until a response started, over the last 1,024 requests. 0 if this sample has no
   * requests.
   */
  readonly meanMs: number
}

/** The pool name under which `Sample.noPool` is reported. It is not a valid name for a real pool. */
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
  failedByClient: new Map(),
  failures: [],
  open: 0,
  openInOldWorkers: 0,
  queued: 0,
  waiting: 0,
  hasWaited: false,
  ready: 0,
  meanMs: 0,
}

/**
 * The traffic of one server, summed over all backends of its pool that contain the server's address.
 */
export interface ServerSample {
  readonly pool: string
  /** The server's `ip:port`. */
  readonly address: string
  /** The requests that HAProxy sent to the server (`stot`). */
  readonly requests: number
  /** The responses that started, with any status (`hrsp_*`). In TCP mode, the number of connections. */
  readonly responses: number
  /** The `responses` that had a 5xx status. */
  readonly errors: number
  /**
   * The responses that were invalid, were cut off or timed out (`eresp`). A response that is sent
   * before an upload has finished doesn't count as broken.
   */
  readonly broken: number
  /** The requests that failed because HAProxy couldn't connect to the server (`econ`). */
  readonly connectErrors: number
  /** The requests that HAProxy retried (`wretr`). */
  readonly retries: number
  /** The requests whose client disconnected after they had reached the server (`cli_abrt`). */
  readonly clientAborts: number
  /**
   * How many times the server was marked as down because of failed health checks or connections
   * (`chkdown`).
   */
  readonly downs: number
  /** The requests and tunnels that are currently open (`scur`). */
  readonly open: number
  /**
   * The `open` sessions that aren't waiting for a response: tunnels, responses that have already
   * started, and TCP connections. If more than 500 sessions are open, this number can be a few seconds
   * old.
   */
  readonly long: number
  /** The number of tunnels in HTTP mode, such as WebSockets. They are included in `long`. */
  readonly tunnels: number
  /** The currently queued requests that only this server can handle (`qcur`). */
  readonly queued: number
  /**
   * The mean time until a response started, over the last 1,024 requests regardless of their age
   * (`rtime`).
   */
  readonly meanMs: number
  /**
   * The mean response time in this sample, according to the access log. Undefined if the log has no
   * responses from this server.
   */
  readonly recentMs?: number | undefined
  /**
   * The counts for each HAProxy server that has this address, identified by its backend and server
   * name.
   */
  readonly backends: readonly {
    readonly backend: string
    readonly server: string
    readonly requests: number
    readonly open: number
    readonly long: number
    /** Requests that the client is still sending. They are not counted in `long`. */
    readonly uploads: number
    /** The server's connection limit, or undefined if it has none. */
    readonly maxconn: number | undefined
    /** True if the server is still up, but its last health check timed out. */
    readonly isCheckLate?: boolean
  }[]
}

/** A server that HAProxy uses only while no other server in its pool is up. */
export interface BackupServer {
  readonly pool: string
  readonly name: string
  readonly address: string | undefined
  readonly isUp: boolean
  /** The number of requests that the server responded to during `serverSpanMs`. */
  readonly requests: number
}

/** A response from the access log, with its response time. It stands for `weight` real responses. */
export interface TimedResponse {
  readonly pool: string
  /** The server's `ip:port`. */
  readonly address: string | undefined
  readonly ms: number
  readonly bucket: number
  /** The request's method and path. Set only if the response was slow. */
  readonly slow?: Pick<RequestFailure, 'method' | 'path'> | undefined
  readonly weight: number
}

/** Returns the requests per second of all pools combined. */
export function computeRequestRate({ pools, spanMs }: Pick<Sample, 'pools' | 'spanMs'>): number {
  return perSecond(sumOf([...pools.values()], 'requests'), spanMs)
}

/**
 * Converts a count to a rate per second, rounded to one decimal place. A span shorter than one second
 * counts as a full second, so that a single request in 900 ms isn't shown as 1.1 requests per second.
 */
export function perSecond(count: number, spanMs: number): number {
  return Math.round((count / Math.max(1, spanMs / 1_000)) * 10) / 10
}
