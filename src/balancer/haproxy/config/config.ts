import type { Address, ProbeTarget } from '../../../base/tools/index.ts'
import type { BalancerSettings, FrontendSettings, PoolSettings } from './schema.ts'
import { BalancerConfigError } from './errors.ts'

/** The settings of a balancer, and where it runs. */
export interface BalancerConfig extends Omit<BalancerSettings, 'template' | 'config'> {
  /** A built-in template, or a user's file. `source` is its text, if it was already read. */
  readonly template: 'slots' | 'named' | { readonly path: string; readonly source?: string | undefined }
  /** The file that HAProxy reads. */
  readonly configPath: string
  /** The directory for HAProxy's sockets. It must be short: socket paths have a limit. */
  readonly runDir: string
  readonly node: { readonly name: string; readonly ip: string }
  /** The files that the agent keeps for `tls.hosts`. */
  readonly acme?: AcmeFiles | undefined
  /** True if this balancer shares an address. Then a hash must choose the same server on all balancers. */
  readonly sharesAddress?: boolean | undefined
  /** The setting `dashboard.host`. */
  readonly dashboardHost?: string | undefined
  /**
   * The user that handles requests, and the chroot. Undefined: HAProxy's workers run as the agent's user, because
   * this agent cannot change that. Set by the balancer itself.
   */
  readonly workerUser?: WorkerUser | undefined
  /** True if this host can listen on IPv6. Set by the balancer itself. */
  readonly hasIpv6?: boolean | undefined
  /** Minimum time between two reloads, ms. Changes within it share one reload. Default 1000. */
  readonly reloadSpacingMs?: number
}

export interface AcmeFiles {
  /** Maps each host name to its PEM file. */
  readonly certificates: ReadonlyMap<string, string>
  /** A map file. Its key `thumbprint` has the end of each answer to a challenge. */
  readonly accountMap: string
}

/** Begins the comment on each line of HAProxy's file that is from this setting. */
export const EXTRA = 'balancer.extra'

/** The ids of the user and the group `haproxy`. */
export interface WorkerUser {
  readonly uid: number
  readonly gid: number
}

/**
 * Attempts after a failed connection. The server has seen nothing of the request. HAProxy takes a server out after
 * three failures, and `leastconn` prefers the dead. So this is enough for ten servers that die together.
 */
const CONNECT_RETRIES = 30

/** Returns HAProxy's `retries`. `muster_watch` limits how many of them a server can execute. */
export function retriesOf({ retries, mode }: PoolSettings): number {
  return CONNECT_RETRIES + (mode === 'tcp' ? 0 : retries.attempts)
}

/** Returns the values of `retry-on` for a backend whose requests may be repeated this often. */
export function retryOnOf({ hold }: PoolSettings, repeatsMax: number): string {
  const afterDeath = repeatsMax === 0 ? '' : ' empty-response'
  const afterWait = hold.time === 0 ? '' : ' 425' // the request queue's answer when a server is up again
  return `conn-failure${afterDeath}${afterWait}`
}

/**
 * Under load, `leastconn` of HAProxy 3.2 sometimes overlooks a server that another thread is moving, and queues the
 * request. Only a server with a `maxconn` takes requests from the queue. Without one, about 1 of 2,000 got a 503.
 * The sum for 20,000 servers must stay below `ONLY_QUEUE_CONNECTIONS`.
 *
 * `slowstart` would lower any `maxconn` to 1 at first. So such a pool takes the less busy of two random servers.
 */
export const HIGH_MAXCONN = 49_000

/** The `maxconn` of the queue. HAProxy adds it to `be_conn_free` only while no other server is up. */
export const QUEUE_MAXCONN = 2_000_000_000
export const ONLY_QUEUE_CONNECTIONS = QUEUE_MAXCONN / 2
/** HAProxy can repeat only requests below 15 KiB. This leaves 1 KiB for headers that it adds. */
export const REPEATABLE_BYTES_MAX = 14 * 1024

/**
 * Returns how the agent itself probes a server: with the HTTP request of HAProxy's checks. If
 * the checks have no HTTP request, or use `expect`, HTTP/2, TLS or the PROXY protocol, the agent
 * only connects. Checks of a separate port (`check.port`) use none of these three protocols.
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
 * Returns the request that asks a silent server for a sign of life. An open port is none, because the kernel accepts
 * connections for a process that hangs. A server that expects TLS, HTTP/2 or the PROXY protocol reacts with an error.
 */
export function livenessProbeOf({ check }: PoolSettings, { ip, port }: Address): ProbeTarget {
  const path = (check.port === null ? check.http : null) ?? '/'
  return { kind: 'http', ip, port, path, ...(check.host !== null && { host: check.host }) }
}

/** True if `balance` chooses the server by a hash. */
export function hashes({ balance }: PoolSettings): boolean {
  return /^(?:source|uri|url_param|hdr|hash|rdp-cookie)/.test(balance)
}

/** Returns how long HAProxy waits for the answer to a check. Outlier detection tells a busy server from a hung one. */
export function checkTimeoutOf({ check, mode, outliers }: PoolSettings): number {
  return mode === 'http' && outliers ? Math.max(check.timeout, LATE_CHECK_MS) : check.timeout
}

/** The time limit for a check that waits behind the requests of a busy server. After this time, visitors have left, too. */
const LATE_CHECK_MS = 30_000

/** Returns false if the agent's probe may be less strict than HAProxy's checks. */
export function probesLikeHaproxy(pool: PoolSettings | undefined): boolean {
  return pool === undefined || (pool.check.expect === null && speaksPlainHttp(pool))
}

/** Tells whether the agent itself can send a request to the pool's servers. */
export function speaksPlainHttp({ protocol, server_tls, send_proxy }: PoolSettings): boolean {
  return protocol === 'h1' && server_tls === null && send_proxy === null
}

/** Returns the path of a pool's queue. If it is too long, a hash replaces the pool's name. */
export function queuePath({ runDir }: Pick<BalancerConfig, 'runDir'>, pool: string): string {
  const directory = workerSocketDirectory({ runDir })
  const path = `${directory}/queue.${pool}.sock`
  const isShort = Buffer.byteLength(path) <= SOCKET_PATH_BYTES_MAX
  return isShort ? path : `${directory}/queue.${fnv1a(pool).toString(36)}`
}

/** Returns for example `web.in` if there is also a pool `web`. HAProxy 3.3 refuses equal names. */
export function frontendNameOf(name: string, { pools }: Pick<BalancerConfig, 'pools'>): string {
  return Object.hasOwn(pools, name) ? `${name}.in` : name
}

/** The backend for requests to `dashboard.host`. */
export const DASHBOARD_BACKEND = 'muster-dashboard'

/** The agent's socket for requests to `dashboard.host`. */
export function dashboardPath(config: Pick<BalancerConfig, 'runDir'>): string {
  return `${workerSocketDirectory(config)}/dashboard.sock`
}

/** Returns for example `https://ops.example.org:8443`. The port is that of the first frontend with TLS. */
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

/** The file with Muster's actions for HAProxy. */
export function luaPath({ runDir }: Pick<BalancerConfig, 'runDir'>): string {
  return `${runDir}/haproxy.lua`
}

/** The stick table with the connections of each visitor's address. */
export const VISITORS_TABLE = 'muster-visitors'
/** The stick table that counts the HTTP/2 streams of each address. */
export const STREAMS_TABLE = 'muster-streams'

/** The root directory of HAProxy's workers. */
export function chrootOf({ runDir }: Pick<BalancerConfig, 'runDir'>): string {
  return `${runDir}/chroot`
}

/**
 * The directory of the sockets that HAProxy's workers connect to. It has this path inside the
 * chroot, too.
 */
export function workerSocketDirectory({ runDir }: Pick<BalancerConfig, 'runDir'>): string {
  return `${runDir}/haproxy`
}

/** Linux allows 108 bytes. HAProxy adds a suffix while it binds. */
export const SOCKET_PATH_BYTES_MAX = 96

/** @throws BalancerConfigError if `runDir` is too long, or has a character HAProxy refuses */
export function assertRunDir({ runDir }: BalancerConfig): void {
  const { peers } = socketPaths({ runDir }) // the longest path
  if (Buffer.byteLength(peers) > SOCKET_PATH_BYTES_MAX)
    throw new BalancerConfigError(`run_dir: ${peers} is longer than ${SOCKET_PATH_BYTES_MAX} bytes`)
  if (!/^[A-Za-z0-9_./@+:-]+$/.test(runDir))
    throw new BalancerConfigError('run_dir: takes only A-Z a-z 0-9 _ . / @ + : - on a balancer')
}

/** HAProxy creates `peers` only if a pool has a stick table. */
export function socketPaths({ runDir }: Pick<BalancerConfig, 'runDir'>) {
  return {
    admin: `${runDir}/haproxy.sock`,
    master: `${runDir}/haproxy-master.sock`,
    peers: `${workerSocketDirectory({ runDir })}/haproxy-peers.sock`,
  }
}

/** Returns the text after each `bind` of a frontend: an address and its parameters. */
export function bindsOf(frontend: FrontendSettings, config: BalancerConfig): readonly string[] {
  const { acme } = config
  const { bind, tls, mode, accept_proxy } = frontend
  const proxy = accept_proxy ? ' accept-proxy' : ''
  const alpn = mode === 'tcp' ? '' : ' alpn h2,http/1.1'
  const ordered = (tls?.hosts ?? []).flatMap(host => acme?.certificates.get(host) ?? [])
  const crt = crtOptions([...(tls?.certificates ?? []), ...ordered])
  const secure = ` ssl${crt}${alpn} ssl-min-ver TLSv${tls?.min_version ?? '1.2'}`
  return [
    ...bind.map(address => `${address}${proxy}`),
    ...(tls?.bind ?? []).map(address => `${withParameters(address, secure)}${proxy}`),
  ].flatMap(line => [line, ...ipv6BindsOf(line, config)])
}

/** Returns `[::]:80 v6only` for `:80`, unless the user has written an IPv6 address with that port. */
function ipv6BindsOf(bind: string, { hasIpv6, frontends }: BalancerConfig): string[] {
  const [, port, parameters = ''] = /^\*?:(\d+)( .*)?$/.exec(bind) ?? []
  if (port === undefined || hasIpv6 !== true) return []
  const written = Object.values(frontends).flatMap(({ bind, tls }) => [...bind, ...(tls?.bind ?? [])])
  const isTaken = written.some(other => new RegExp(`^\\[.*\\]:${port}(?: |$)`).test(other))
  return isTaken ? [] : [`[::]:${port} v6only${parameters}`]
}

/** Returns ` crt PATH` for each path, for a `bind` line. */
export function crtOptions(paths: readonly string[]): string {
  return paths.map(path => ` crt ${path}`).join('')
}

/** Adds parameters before the user's own. If both set the same one, HAProxy uses the user's. */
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
