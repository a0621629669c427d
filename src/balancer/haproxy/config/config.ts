import type { Address, ProbeTarget } from '../../../base/tools/index.ts'
import type { BalancerSettings, FrontendSettings, PoolSettings } from './schema.ts'
import { BalancerConfigError } from './errors.ts'

/** A load balancer's settings, together with facts about the host on which it runs. */
export interface BalancerConfig extends Omit<BalancerSettings, 'template' | 'config'> {
  /**
   * A built-in template, or the path of a custom one. `source` is the template's text, if it was
   * already read.
   */
  readonly template: 'slots' | 'named' | { readonly path: string; readonly source?: string | undefined }
  /**
   * The key path of each setting that the user set explicitly, such as `['pools', 'web', 'sticky']`.
   */
  readonly writtenSettings?: readonly (readonly string[])[] | undefined
  /** The path of HAProxy's configuration file. */
  readonly configPath: string
  /**
   * The directory for HAProxy's sockets. Its path must be short, because the length of a socket path is
   * limited.
   */
  readonly runDir: string
  readonly node: { readonly name: string; readonly ip: string }
  /**
   * The certificates for `tls.hosts`, and the map for ACME challenges. The agent maintains these files.
   */
  readonly acme?: AcmeFiles | undefined
  /**
   * True if this load balancer shares a virtual IP with others. In that case, hash-based balancing must
   * choose the same server on every load balancer.
   */
  readonly sharesAddress?: boolean | undefined
  /** The setting `dashboard.host`. */
  readonly dashboardHost?: string | undefined
  /**
   * The user that HAProxy's workers run as, in a chroot. Undefined if this agent can't switch users, in
   * which case the workers run as the agent's user. `startBalancer` sets this field.
   */
  readonly workerUser?: WorkerUser | undefined
  /** True if this host can listen on IPv6. `startBalancer` sets this field. */
  readonly hasIpv6?: boolean | undefined
  /**
   * The minimum time between two reloads. Changes within this interval are combined into one reload.
   * Defaults to 1000 ms.
   */
  readonly reloadSpacingMs?: number
}

export interface AcmeFiles {
  /**
   * The path of the fallback certificate, which is served for domains that have no certificate of their
   * own.
   */
  readonly placeholder: string
  /**
   * The path of a `crt-list` with all certificates that Muster has ordered. It matches `ACME_LIST_PATTERN`.
   */
  readonly list: string
  /**
   * The path of an HAProxy map file. Its `thumbprint` key holds the ACME account's thumbprint, which
   * forms the last part of every challenge response.
   */
  readonly accountMap: string
}

/**
 * Matches the path of the `crt-list` of ACME certificates. This distinguishes it from a user's own
 * `crt-list`, which can only be changed by a reload.
 */
export const ACME_LIST_PATTERN = /\/certificates\/ordered\.list$/

/**
 * The name of the setting that holds custom configuration lines. In HAProxy's configuration file, each
 * custom line ends with a comment that starts with this name.
 */
export const EXTRA_SETTING = 'balancer.extra'

/** The IDs of the `haproxy` user and group. */
export interface WorkerUser {
  readonly uid: number
  readonly gid: number
}

/**
 * How many times a failed connection attempt is retried. These retries are safe, because the server
 * never saw the request. A dead server has no connections, so `leastconn` keeps choosing it until three
 * failures take it out of rotation. With 30 retries, a request therefore survives ten servers dying at
 * the same time.
 */
const CONNECT_RETRIES = 30

/**
 * Returns the value for HAProxy's `retries` option, which also counts failed connection attempts.
 * Attempts that actually reach a server have a stricter limit, which the Lua action `muster_watch`
 * enforces.
 */
export function computeRetries({ retries, mode }: PoolSettings): number {
  return CONNECT_RETRIES + (mode === 'tcp' ? 0 : retries.attempts)
}

/** Returns the values of `retry-on` for a backend whose requests may be retried `retriesMax` times. */
export function buildRetryOn({ hold }: PoolSettings, retriesMax: number): string {
  const afterDeath = retriesMax === 0 ? '' : ' empty-response'
  // The request queue responds to a waiting request with 425 once a server is up again, so that HAProxy
  // retries the request on that server.
  const afterWait = hold.time === 0 ? '' : ' 425'
  return `conn-failure${afterDeath}${afterWait}`
}

/**
 * A `maxconn` that is so high that a server never reaches it. The sum for 20,000 servers must stay
 * below `ONLY_QUEUE_CONNECTIONS`.
 *
 * Setting it works around a bug in HAProxy 3.2. Under load, `leastconn` sometimes overlooks a server
 * that another thread is moving, and queues the request. Only servers with a `maxconn` take requests
 * from the queue, so without one, about 1 in 2,000 requests got a 503.
 *
 * A pool with `slowstart` can't use this workaround, because `slowstart` initially lowers any `maxconn`
 * to 1. Such a pool uses the algorithm `random(2)` instead of `leastconn`, which picks the less busy of
 * two random servers.
 */
export const HIGH_MAXCONN = 49_000

/**
 * The `maxconn` of `muster_queue`, the `backup` server at which requests wait while a pool has no
 * server. HAProxy only includes this number in a backend's free connections (`be_conn_free`) while no
 * other server is up. A very high `be_conn_free` therefore shows that only the queue is up.
 */
export const QUEUE_MAXCONN = 2_000_000_000
export const ONLY_QUEUE_CONNECTIONS = QUEUE_MAXCONN / 2
/**
 * The size of the largest request that HAProxy can retry. HAProxy's buffer holds 15 KiB, of which 1 KiB
 * is reserved for the headers that HAProxy adds.
 */
export const RETRYABLE_BYTES_MAX = 14 * 1024

/**
 * Builds the probe that the agent itself sends to a server. Normally this is the same HTTP request that
 * HAProxy's health checks use. The agent falls back to a plain TCP connection if:
 * - the health checks have no HTTP request, or use `expect`
 * - the pool uses HTTP/2, TLS or the PROXY protocol, and has no separate `check.port`
 */
export function buildProbeTarget(
  pool: PoolSettings | undefined,
  ip: string,
  port: number,
): ProbeTarget {
  const check = pool?.check
  const checkedPort = check?.port ?? port
  const needsHaproxy = check?.port == null && pool !== undefined && !speaksPlainHttp(pool)
  if (check === undefined || check.http === null || needsHaproxy || check.expect !== null)
    return { kind: 'tcp', ip, port: checkedPort }
  const host = check.host === null ? {} : { host: check.host }
  return { kind: 'http', ip, port: checkedPort, path: check.http, ...host }
}

/**
 * Builds the HTTP probe that tests whether a silent server still responds. A TCP probe isn't enough,
 * because the kernel accepts connections even for a process that hangs. A server that expects TLS,
 * HTTP/2 or the PROXY protocol returns an error, which also counts as a response.
 */
export function buildLivenessProbe({ check }: PoolSettings, { ip, port }: Address): ProbeTarget {
  const path = (check.port === null ? check.http : null) ?? '/'
  return { kind: 'http', ip, port, path, ...(check.host !== null && { host: check.host }) }
}

/** Returns true if the pool's `balance` algorithm chooses servers by a hash. */
export function usesHashBalancing({ balance }: PoolSettings): boolean {
  return /^(?:source|uri|url_param|hdr|hash|rdp-cookie)/.test(balance)
}

/**
 * Returns the timeout for HAProxy's health checks, in milliseconds. If the pool uses outlier detection,
 * the timeout is long so that a busy server stays up, and outlier detection finds the servers that
 * really hang.
 */
export function computeCheckTimeoutMs({ check, mode, outliers }: PoolSettings): number {
  return mode === 'http' && outliers ? Math.max(check.timeout, LATE_CHECK_MS) : check.timeout
}

/**
 * The health check timeout in a pool with outlier detection. It is long because a check can be queued
 * behind the requests of a busy server. A longer timeout wouldn't help, because clients give up by
 * then.
 */
const LATE_CHECK_MS = 30_000

/** Returns true if the agent's own probe is guaranteed to be as strict as HAProxy's health checks. */
export function isProbeAsStrictAsHealthCheck(pool: PoolSettings | undefined): boolean {
  return pool === undefined || (pool.check.expect === null && speaksPlainHttp(pool))
}

/**
 * Returns true if the pool's servers accept HTTP/1 without TLS or the PROXY protocol, so that the agent
 * can send requests to them directly.
 */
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
 * Returns a frontend's name in HAProxy's configuration file. The frontend `web` becomes `web.in` if
 * there is also a pool called `web`, because HAProxy 3.3 rejects duplicate names.
 */
export function resolveFrontendName(name: string, { pools }: Pick<BalancerConfig, 'pools'>): string {
  return Object.hasOwn(pools, name) ? `${name}.in` : name
}

/** The backend for requests to `dashboard.host`. */
export const DASHBOARD_BACKEND = 'muster-dashboard'

/** Returns the path of the socket on which the agent receives requests for `dashboard.host`. */
export function dashboardSocketPath(config: Pick<BalancerConfig, 'runDir'>): string {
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
  return `https://${host}${formatHttpsPortSuffix(frontend)}`
}

/**
 * Returns the port part of the frontend's HTTPS URL, such as `:8443`, or an empty string for port 443.
 */
export function formatHttpsPortSuffix(frontend: FrontendSettings | undefined): string {
  const port = /:(\d+)(?: |$)/.exec(frontend?.tls?.bind[0] ?? '')?.[1] ?? '443'
  return port === '443' ? '' : `:${port}`
}

/** Returns the path of Muster's Lua script for HAProxy. */
export function luaPath({ runDir }: Pick<BalancerConfig, 'runDir'>): string {
  return `${runDir}/haproxy.lua`
}

/** Returns the path of the map file that lists the pools in maintenance mode. */
export function maintenanceMapPath({ runDir }: Pick<BalancerConfig, 'runDir'>): string {
  return `${runDir}/maintenance.map`
}

/** The prefix for the name of a pool's `rate_limit` stick table. The pool's name is appended to it. */
export const RATE_TABLE = 'muster-rate.'

/**
 * The name of the section in HAProxy's configuration that receives the requests Muster itself sends.
 */
export const OWN_REQUESTS = 'muster-own-requests'

/** The stick table that counts the connections from each client address. */
export const CLIENTS_TABLE = 'muster-visitors'
/**
 * The stick table that counts the open requests of each client address. It only counts requests that
 * may share a connection with others, as with HTTP/2 or behind a trusted proxy.
 */
export const STREAMS_TABLE = 'muster-streams'
/**
 * The stick table that counts, for each client and pool, the requests that are still waiting for a
 * response.
 */
export const TURNS_TABLE = 'muster-turns'
/** The stick table that lists the clients that have blocked a server. */
export const LIMITED_TABLE = 'muster-limited'
/**
 * The stick table that counts, in a single entry, the connections that were refused because of Muster's
 * own connection limit.
 */
export const REFUSED_TABLE = 'muster-refused'
/**
 * The stick table that is used during a deploy to send a web page's requests for scripts and data to
 * the server that served the page.
 */
export const AFFINITY_TABLE = 'muster-affinity'

/** Returns the directory that HAProxy's workers use as their chroot. */
export function chrootPath({ runDir }: Pick<BalancerConfig, 'runDir'>): string {
  return `${runDir}/chroot`
}

/**
 * Returns the directory of the sockets that HAProxy's workers connect to. The same path is valid both
 * inside and outside the chroot.
 */
export function workerSocketDirectory({ runDir }: Pick<BalancerConfig, 'runDir'>): string {
  return `${runDir}/haproxy`
}

/**
 * The maximum length of a socket path. Linux allows 108 bytes, but HAProxy temporarily adds a suffix
 * while it binds the socket.
 */
export const SOCKET_PATH_BYTES_MAX = 96

/**
 * Asserts that HAProxy can create its sockets in `runDir`.
 * @throws BalancerConfigError if `runDir` is too long, or contains a character that HAProxy rejects
 */
export function assertRunDirUsableForSockets({ runDir }: BalancerConfig): void {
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

/**
 * Returns the arguments of each of a frontend's `bind` lines: an address, followed by its parameters.
 */
export function buildBindArguments(
  frontend: FrontendSettings,
  config: BalancerConfig,
): readonly string[] {
  const { bind, tls, mode, accept_proxy } = frontend
  const proxy = accept_proxy ? ' accept-proxy' : ''
  const alpn = mode === 'tcp' ? '' : ' alpn h2,http/1.1'
  const acmeOptions = tls?.hosts.length ? buildAcmeBindOptions(config) : ''
  const crt = `${(tls?.certificates ?? []).map(path => ` crt ${path}`).join('')}${acmeOptions}`
  const secure = ` ssl${crt}${alpn} ssl-min-ver TLSv${tls?.min_version ?? '1.2'}`
  return [
    ...bind.map(address => `${address}${proxy}`),
    ...(tls?.bind ?? []).map(address => `${withParameters(address, secure)}${proxy}`),
  ].flatMap(line => {
    const [ipv6] = buildIpv6Binds(line, config)
    if (ipv6 === undefined) return [line]
    // Put both addresses on one line, because HAProxy loads the certificates once per `bind` line,
    // which takes 1.5 s for 500 certificates.
    return acmeOptions !== '' && line.includes(acmeOptions)
      ? [`${line.split(' ')[0]},${ipv6}`]
      : [line, ipv6]
  })
}

/**
 * Returns the IPv6 counterpart of a `bind` line, such as `[::]:80 v6only` for `:80`. The result is
 * empty if the user already configured an IPv6 address with that port.
 */
function buildIpv6Binds(bind: string, { hasIpv6, frontends }: BalancerConfig): string[] {
  const [, port, parameters = ''] = /^\*?:(\d+)( .*)?$/.exec(bind) ?? []
  if (port === undefined || hasIpv6 !== true) return []
  const configuredBinds = Object.values(frontends).flatMap(({ bind, tls }) => [
    ...bind,
    ...(tls?.bind ?? []),
  ])
  const isTaken = configuredBinds.some(other => new RegExp(`^\\[.*\\]:${port}(?: |$)`).test(other))
  return isTaken ? [] : [`[::]:${port} v6only${parameters}`]
}

/** Returns the `bind` parameters that load the certificates Muster obtains through ACME. */
export function buildAcmeBindOptions({ acme }: BalancerConfig): string {
  return acme === undefined ? '' : ` crt ${acme.placeholder} crt-list ${acme.list}`
}

/**
 * Inserts parameters into a `bind` line, before the user's parameters. If a parameter then appears
 * twice, HAProxy uses the user's value.
 */
function withParameters(bind: string, parameters: string): string {
  const [address = '', ...userParameters] = bind.split(' ')
  return [`${address}${parameters}`, ...userParameters].join(' ')
}

/** Returns a 32-bit hash. Do not use it for security. */
export function fnv1a(text: string): number {
  let hash = 0x811c9dc5
  for (const byte of Buffer.from(text)) hash = Math.imul(hash ^ byte, 0x01000193)
  return hash >>> 0
}
