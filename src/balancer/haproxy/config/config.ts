import type { Address, ProbeTarget } from '../../../base/tools/index.ts'
import type { BalancerSettings, FrontendSettings, PoolSettings } from './schema.ts'
import { BalancerConfigError } from './errors.ts'

/** The settings of a balancer, and where it runs. */
export interface BalancerConfig extends Omit<BalancerSettings, 'template' | 'config'> {
  /** A built-in template, or a user's file. `source` is its text, if it was already read. */
  readonly template: 'slots' | 'named' | { readonly path: string; readonly source?: string | undefined }
  /** The keys of each setting that the user has written, such as `['pools', 'web', 'sticky']`. */
  readonly writtenSettings?: readonly (readonly string[])[] | undefined
  /** The file that HAProxy reads. */
  readonly configPath: string
  /** The directory for HAProxy's sockets. It must be short: socket paths have a limit. */
  readonly runDir: string
  readonly node: { readonly name: string; readonly ip: string }
  /**
   * The certificates for `tls.hosts`, and the map for ACME challenges. The agent maintains these files.
   */
  readonly acme?: AcmeFiles | undefined
  /** True if this balancer shares an address. Then a hash must choose the same server on all balancers. */
  readonly sharesAddress?: boolean | undefined
  /** The setting `dashboard.host`. */
  readonly dashboardHost?: string | undefined
  /**
   * The user that HAProxy's workers run as, in a chroot. Undefined if this agent cannot switch the user.
   * The workers then run as the agent's user. `startBalancer` sets this field.
   */
  readonly workerUser?: WorkerUser | undefined
  /** True if this host can listen on IPv6. `startBalancer` sets this field. */
  readonly hasIpv6?: boolean | undefined
  /** Minimum time between two reloads, ms. Changes within it share one reload. Default 1000. */
  readonly reloadSpacingMs?: number
}

export interface AcmeFiles {
  /** The path of the certificate for all names that have no other one. */
  readonly placeholder: string
  /** The path of a `crt-list` with all certificates that Muster has ordered. It matches `ORDERED_LIST`. */
  readonly list: string
  /**
   * The path of a map file for HAProxy. Its key `thumbprint` has the ACME account's thumbprint, which is
   * the end of each response to a challenge.
   */
  readonly accountMap: string
}

/** Tells the list of the ordered certificates from a user's own `crt-list`, which only a reload changes. */
export const ORDERED_LIST = /\/certificates\/ordered\.list$/

/**
 * The name of the setting for the user's own lines. In HAProxy's file, each of these lines ends in a
 * comment that begins with this name.
 */
export const EXTRA = 'balancer.extra'

/** The ids of the user and the group `haproxy`. */
export interface WorkerUser {
  readonly uid: number
  readonly gid: number
}

/**
 * The number of retries after failed connections. Such retries are safe, because the server has not seen
 * the request. `leastconn` prefers a dead server until HAProxy takes it out, after three failures. So 30
 * retries are enough for ten servers that die together.
 */
const CONNECT_RETRIES = 30

/**
 * Returns the value of HAProxy's `retries`. The Lua action `muster_watch` sets a lower limit for the
 * attempts that reach a server.
 */
export function retriesOf({ retries, mode }: PoolSettings): number {
  return CONNECT_RETRIES + (mode === 'tcp' ? 0 : retries.attempts)
}

/** Returns the values of `retry-on` for a backend whose requests may be retried `retriesMax` times. */
export function retryOnOf({ hold }: PoolSettings, retriesMax: number): string {
  const afterDeath = retriesMax === 0 ? '' : ' empty-response'
  const afterWait = hold.time === 0 ? '' : ' 425' // the request queue's response when a server is up again
  return `conn-failure${afterDeath}${afterWait}`
}

/**
 * A `maxconn` so high that a server never reaches it. The sum for 20,000 servers must stay below
 * `ONLY_QUEUE_CONNECTIONS`.
 *
 * It works around a fault of HAProxy 3.2. Under load, `leastconn` sometimes overlooks a server that
 * another thread is moving, and queues the request. Only a server with a `maxconn` takes requests from
 * the queue. Without a `maxconn`, about 1 of 2,000 requests got a 503.
 *
 * `slowstart` would lower any `maxconn` to 1 at first. So a pool with `slowstart` uses `random(2)`
 * instead, which takes the less busy of two random servers.
 */
export const HIGH_MAXCONN = 49_000

/**
 * The `maxconn` of the backup server `muster_queue`. HAProxy adds it to `be_conn_free` only while no
 * other server is up. So a very high `be_conn_free` shows that only the queue is up.
 */
export const QUEUE_MAXCONN = 2_000_000_000
export const ONLY_QUEUE_CONNECTIONS = QUEUE_MAXCONN / 2
/**
 * The size limit of a request that HAProxy can retry. HAProxy has room for 15 KiB, and 1 KiB is
 * reserved for the headers that HAProxy adds.
 */
export const RETRYABLE_BYTES_MAX = 14 * 1024

/**
 * Returns the probe that the agent itself sends to a server. Normally this is the HTTP request of
 * HAProxy's checks. The agent only opens a TCP connection in these cases:
 * - the checks have no HTTP request, or use `expect`
 * - the pool uses HTTP/2, TLS or the PROXY protocol, and has no separate `check.port`
 */
export function probeTargetOf(pool: PoolSettings | undefined, ip: string, port: number): ProbeTarget {
  const check = pool?.check
  const checkedPort = check?.port ?? port
  const needsHaproxy = check?.port == null && pool !== undefined && !speaksPlainHttp(pool)
  if (check === undefined || check.http === null || needsHaproxy || check.expect !== null)
    return { kind: 'tcp', ip, port: checkedPort }
  const host = check.host === null ? {} : { host: check.host }
  return { kind: 'http', ip, port: checkedPort, path: check.http, ...host }
}

/**
 * Returns the HTTP probe that tests whether a silent server still reacts. A TCP probe is not enough,
 * because the kernel accepts connections even for a process that hangs. A server that expects TLS,
 * HTTP/2 or the PROXY protocol answers with an error, which is a reaction, too.
 */
export function livenessProbeOf({ check }: PoolSettings, { ip, port }: Address): ProbeTarget {
  const path = (check.port === null ? check.http : null) ?? '/'
  return { kind: 'http', ip, port, path, ...(check.host !== null && { host: check.host }) }
}

/** True if `balance` chooses the server by a hash. */
export function hashes({ balance }: PoolSettings): boolean {
  return /^(?:source|uri|url_param|hdr|hash|rdp-cookie)/.test(balance)
}

/**
 * Returns the timeout of HAProxy's checks, ms. With outlier detection it is long, so that a busy server
 * stays up. Outlier detection then finds the servers that really hang.
 */
export function checkTimeoutOf({ check, mode, outliers }: PoolSettings): number {
  return mode === 'http' && outliers ? Math.max(check.timeout, LATE_CHECK_MS) : check.timeout
}

/**
 * The timeout of checks in a pool with outlier detection. It is long, because a check can wait behind
 * the requests of a busy server. It need not be longer, because visitors give up by then.
 */
const LATE_CHECK_MS = 30_000

/** True if the agent's own probe is sure to be as strict as HAProxy's checks. */
export function probesLikeHaproxy(pool: PoolSettings | undefined): boolean {
  return pool === undefined || (pool.check.expect === null && speaksPlainHttp(pool))
}

/** Tells whether the agent itself can send a request to the pool's servers. */
export function speaksPlainHttp({ protocol, server_tls, send_proxy }: PoolSettings): boolean {
  return protocol === 'h1' && server_tls === null && send_proxy === null
}

/**
 * Returns the socket path of a pool's request queue. If the path is too long, a hash replaces the pool's
 * name.
 */
export function queuePath({ runDir }: Pick<BalancerConfig, 'runDir'>, pool: string): string {
  const directory = workerSocketDirectory({ runDir })
  const path = `${directory}/queue.${pool}.sock`
  const isShort = Buffer.byteLength(path) <= SOCKET_PATH_BYTES_MAX
  return isShort ? path : `${directory}/queue.${fnv1a(pool).toString(36)}`
}

/**
 * Returns a frontend's name in HAProxy's file. The frontend `web` becomes `web.in` if there is also a
 * pool `web`, because HAProxy 3.3 refuses equal names.
 */
export function frontendNameOf(name: string, { pools }: Pick<BalancerConfig, 'pools'>): string {
  return Object.hasOwn(pools, name) ? `${name}.in` : name
}

/** The backend for requests to `dashboard.host`. */
export const DASHBOARD_BACKEND = 'muster-dashboard'

/** The agent's socket for requests to `dashboard.host`. */
export function dashboardPath(config: Pick<BalancerConfig, 'runDir'>): string {
  return `${workerSocketDirectory(config)}/dashboard.sock`
}

/**
 * Returns the dashboard's origin, for example `https://ops.example.org:8443`. The port comes from the
 * frontend that has `host` in its `tls.hosts`, or else from the first HTTP frontend with TLS.
 */
export function dashboardOrigin(
  host: string,
  { frontends }: Pick<BalancerSettings, 'frontends'>,
): string {
  const secure = Object.values(frontends).filter(({ mode, tls }) => mode === 'http' && tls !== null)
  const frontend = secure.find(({ tls }) => tls?.hosts.includes(host)) ?? secure[0]
  return `https://${host}${httpsPortOf(frontend)}`
}

/** Returns the port for a URL: `:8443`, or nothing for 443. */
export function httpsPortOf(frontend: FrontendSettings | undefined): string {
  const port = /:(\d+)(?: |$)/.exec(frontend?.tls?.bind[0] ?? '')?.[1] ?? '443'
  return port === '443' ? '' : `:${port}`
}

/** Returns the path of Muster's Lua script for HAProxy. */
export function luaPath({ runDir }: Pick<BalancerConfig, 'runDir'>): string {
  return `${runDir}/haproxy.lua`
}

/** Returns the path of the map with the pools in maintenance. */
export function maintenancePath({ runDir }: Pick<BalancerConfig, 'runDir'>): string {
  return `${runDir}/maintenance.map`
}

/** The stick table for a pool's `rate_limit` has this name, followed by that of the pool. */
export const RATE_TABLE = 'muster-rate.'

/** The section of HAProxy's file that takes Muster's own requests. */
export const OWN_REQUESTS = 'muster-own-requests'

/** The stick table with the connections of each visitor's address. */
export const VISITORS_TABLE = 'muster-visitors'
/** The stick table that counts the open requests of each address that shares connections. */
export const STREAMS_TABLE = 'muster-streams'
/** The stick table that counts the unanswered requests of each visitor in each pool. */
export const TURNS_TABLE = 'muster-turns'
/** The stick table of the visitors who have blocked a server. */
export const LIMITED_TABLE = 'muster-limited'
/** The stick table whose only entry counts the connections that Muster's own limit has refused. */
export const REFUSED_TABLE = 'muster-refused'
/** The stick table that leads a page's requests to its server during a deploy. */
export const AFFINITY_TABLE = 'muster-affinity'

/** The root directory of HAProxy's workers. */
export function chrootOf({ runDir }: Pick<BalancerConfig, 'runDir'>): string {
  return `${runDir}/chroot`
}

/**
 * The directory of the sockets that HAProxy's workers connect to. The same path is valid inside and
 * outside the chroot.
 */
export function workerSocketDirectory({ runDir }: Pick<BalancerConfig, 'runDir'>): string {
  return `${runDir}/haproxy`
}

/**
 * The length limit of a socket's path. Linux allows 108 bytes, but HAProxy adds a suffix while it binds.
 */
export const SOCKET_PATH_BYTES_MAX = 96

/** @throws BalancerConfigError if `runDir` is too long, or has a character HAProxy refuses */
export function assertRunDir({ runDir }: BalancerConfig): void {
  const { peers } = socketPaths({ runDir }) // the longest path
  if (Buffer.byteLength(peers) > SOCKET_PATH_BYTES_MAX)
    throw new BalancerConfigError(`run_dir: ${peers} is longer than ${SOCKET_PATH_BYTES_MAX} bytes`)
  if (!/^[A-Za-z0-9_./@+:-]+$/.test(runDir))
    throw new BalancerConfigError(
      'run_dir: on a load balancer, the path may contain only letters, digits and the characters "_./@+:-"',
    )
}

/** Returns the paths of HAProxy's sockets. HAProxy creates `peers` only if a pool has a stick table. */
export function socketPaths({ runDir }: Pick<BalancerConfig, 'runDir'>) {
  return {
    admin: `${runDir}/haproxy.sock`,
    master: `${runDir}/haproxy-master.sock`,
    peers: `${workerSocketDirectory({ runDir })}/haproxy-peers.sock`,
    tarpit: `${workerSocketDirectory({ runDir })}/tarpit.sock`,
    ownRequests: `${runDir}/haproxy-own.sock`,
  }
}

/** Returns the text after each `bind` of a frontend: an address and its parameters. */
export function bindsOf(frontend: FrontendSettings, config: BalancerConfig): readonly string[] {
  const { bind, tls, mode, accept_proxy } = frontend
  const proxy = accept_proxy ? ' accept-proxy' : ''
  const alpn = mode === 'tcp' ? '' : ' alpn h2,http/1.1'
  const ordered = tls?.hosts.length ? orderedOptions(config) : ''
  const crt = `${(tls?.certificates ?? []).map(path => ` crt ${path}`).join('')}${ordered}`
  const secure = ` ssl${crt}${alpn} ssl-min-ver TLSv${tls?.min_version ?? '1.2'}`
  return [
    ...bind.map(address => `${address}${proxy}`),
    ...(tls?.bind ?? []).map(address => `${withParameters(address, secure)}${proxy}`),
  ].flatMap(line => {
    const [ipv6] = ipv6BindsOf(line, config)
    if (ipv6 === undefined) return [line]
    // HAProxy loads the certificates once for each line, and needs 1.5 s for 500.
    return ordered !== '' && line.includes(ordered) ? [`${line.split(' ')[0]},${ipv6}`] : [line, ipv6]
  })
}

/**
 * Returns the IPv6 counterpart of a `bind`: `[::]:80 v6only` for `:80`. Returns none if the user has
 * already configured an IPv6 address with that port.
 */
function ipv6BindsOf(bind: string, { hasIpv6, frontends }: BalancerConfig): string[] {
  const [, port, parameters = ''] = /^\*?:(\d+)( .*)?$/.exec(bind) ?? []
  if (port === undefined || hasIpv6 !== true) return []
  const written = Object.values(frontends).flatMap(({ bind, tls }) => [...bind, ...(tls?.bind ?? [])])
  const isTaken = written.some(other => new RegExp(`^\\[.*\\]:${port}(?: |$)`).test(other))
  return isTaken ? [] : [`[::]:${port} v6only${parameters}`]
}

/** Returns the parameters of a `bind` line for the certificates that Muster orders. */
export function orderedOptions({ acme }: BalancerConfig): string {
  return acme === undefined ? '' : ` crt ${acme.placeholder} crt-list ${acme.list}`
}

/**
 * Inserts parameters into a `bind` line, before the user's parameters. If a parameter then appears
 * twice, HAProxy uses the user's value.
 */
function withParameters(bind: string, parameters: string): string {
  const [address = '', ...own] = bind.split(' ')
  return [`${address}${parameters}`, ...own].join(' ')
}

/** Returns a 32-bit hash. Do not use it for security. */
export function fnv1a(text: string): number {
  let hash = 0x811c9dc5
  for (const byte of Buffer.from(text)) hash = Math.imul(hash ^ byte, 0x01000193)
  return hash >>> 0
}
