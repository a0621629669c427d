import { formatAddress } from '../../../base/tools/index.ts'
import type { TemplateServer } from '../../pool/index.ts'
import {
  type BalancerConfig,
  buildBindArguments,
  chrootPath,
  DASHBOARD_BACKEND,
  dashboardOrigin,
  dashboardSocketPath,
  computeCheckTimeoutMs,
  queuePath,
  EXTRA_SETTING,
  fnv1a,
  resolveFrontendName,
  formatHttpsPortSuffix,
  buildAcmeBindOptions,
  OWN_REQUESTS,
  computeRetries,
  buildRetryOn,
  socketPaths,
  usesHashBalancing,
} from '../config/config.ts'
import { hasAccessRestrictions } from '../config/protections.ts'
import type { FrontendSettings, PoolSettings } from '../config/schema.ts'
import { ACCESS_LOG_FORMAT } from './access-log.ts'
import { AFFINITY_TABLE_LINES, affinityLines } from './affinity.ts'
import { luaLines, poolMarkVariable, retryLimitLines } from './lua.ts'
import {
  challengeAclTests,
  buildDomainMapRoute,
  redirectAclTests,
  splitRoutesAroundDomainMap,
} from './domain-maps.ts'
import { oldWorkerData } from './old-workers.ts'
import { peersLines } from './peers.ts'
import { protectionLines, rateTableLines, pathVariantAclTests } from './protections.ts'
import { capacityLines, TURN_TABLE_LINES, clientThrottleLines } from './request-limits.ts'
import {
  forwardedHeaderLines,
  idleTimeoutLines,
  connectionLimitLines,
  TABLE_LINES,
  ambiguousRequestLines,
} from './client-protection.ts'

/**
 * A numbered `server` line. `occupant` is the `ip:port` of the server that is assigned to it, or
 * undefined if the slot is free.
 */
interface Slot {
  readonly number: number
  readonly occupant: string | undefined
  /** The `ip:port` that uses the slot now, or that used it last if the slot is free. */
  readonly lastOccupant?: string | undefined
}

export type TemplateData = ReturnType<typeof buildTemplateData>
export type DataCache = Map<string, { readonly key: string; readonly data: unknown }>
type ServerData = ReturnType<typeof serverData>

/** The servers that are hard-coded in a custom template. */
interface StaticServers {
  readonly ids: ReadonlySet<number>
  isTaken(name: string): boolean
  includes(server: TemplateServer): boolean
}

/**
 * Builds the data that is passed to a template. Lists that few templates need are getters, so they are
 * only computed when used.
 * @param maxconn HAProxy's `maxconn`, capped by the open file limit
 * @param staticServers the servers that are hard-coded in the template. They are omitted from `servers`
 *   and `addresses`.
 * @param cache results from earlier calls with the same `config`. An unchanged pool or frontend keeps
 *   its object identity, so that its text doesn't have to be rendered again.
 */
export function buildTemplateData(
  config: BalancerConfig,
  servers: readonly TemplateServer[],
  slots: ReadonlyMap<string, readonly Slot[]>,
  maxconn: number,
  staticServers?: StaticServers,
  cache: DataCache = new Map(),
) {
  const reuse = <T>(part: string, inputs: readonly unknown[], make: () => T): T => {
    const key = JSON.stringify([maxconn, inputs])
    if (cache.get(part)?.key !== key) cache.set(part, { key, data: make() })
    return cache.get(part)?.data as T
  }
  const inUse = servers.filter(
    ({ pool, targetState }) => targetState !== 'maint' && Object.hasOwn(config.pools, pool),
  )
  const isNotStatic = (server: TemplateServer) => staticServers?.includes(server) !== true
  const byPool = Map.groupBy(servers, server => server.pool)
  const pools = Object.entries(config.pools).map(([name, pool]) => {
    const inPool = byPool.get(name) ?? []
    return reuse(`pool ${name}`, [inPool, slots.get(name)?.map(slot => slot.occupant)], () => ({
      ...poolData(name, config, pool),
      /**
       * Lines that keep a single client or pool from using up HAProxy's capacity. They require
       * `settings.tableLines`.
       */
      roomLines: capacityLines(name, config, maxconn),
      slots: slotsData(slots.get(name) ?? [], inPool, config, pool),
      get servers() {
        return assignServerNamesAndIds(sortServers(inPool.filter(isNotStatic)), staticServers)
      },
    }))
  })
  const challenges = reuse('challenges', [], () => acmeChallengeLines(config))
  const poolsAndFrontends = [...Object.values(config.pools), ...Object.values(config.frontends)]
  return {
    node: { name: config.node.name, ip: config.node.ip },
    frontends: Object.entries(config.frontends).map(([name, frontend]) =>
      reuse(`frontend ${name}`, [], () => frontendData(name, frontend, config, maxconn)),
    ),
    pools,
    /** The same pools by name: `{{#each pool.web.servers}}`. */
    pool: Object.fromEntries(pools.map(pool => [pool.name, pool])),
    get members() {
      const members = uniqueBy(sortServers(inUse), server => server.name)
      return members.map(({ name, host, ip }) => ({ name, host, ip }))
    },
    /**
     * The servers of all pools in one list, for simple templates that predate Muster. `host` is the
     * member's name. If a member has a second server, that server is called `name:port`, because
     * HAProxy needs unique names.
     */
    get addresses() {
      return listAddresses(sortServers(inUse.filter(isNotStatic)), staticServers)
    },
    settings: {
      adminSocket: socketPaths(config).admin,
      masterSocket: socketPaths(config).master,
      maxconn,
      statsBind: config.stats === false ? null : formatAddress(config.stats),
      oldWorkerMs: config.old_workers.max_age,
      /**
       * The chroot directory of HAProxy's workers. Null if they run as the agent's user, without a
       * chroot.
       */
      chroot: config.workerUser === undefined ? null : chrootPath(config),
      workerLines: workerPrivilegeLines(config),
      /** Lines for the `global` section that load the Lua actions used by `watchLines`. */
      luaLines: luaLines(config),
      /** The sections that define the stick tables used by `limitLines` and by the pools' rules. */
      tableLines: [
        ...TABLE_LINES,
        ...TURN_TABLE_LINES,
        ...AFFINITY_TABLE_LINES,
        ...rateTableLines(config),
      ],
      /**
       * Lines for the `defaults` section that set the client timeouts, which are longer if
       * `trusted_proxies` is set.
       */
      idleLines: idleTimeoutLines(config),
      /** The section in which requests wait while the agent restarts. */
      tarpitLines: tarpitLines(config, maxconn),
      /** The section through which a deploy sends test requests directly to a server. */
      ownRequestLines: ownRequestLines(config),
      hasStickTables: pools.some(({ stickOn }) => stickOn !== null),
      /**
       * Lines for the end of the `global` section. They make stick tables that use `peers muster`
       * survive reloads, and share those tables between all load balancers.
       */
      peersLines: peersLines(config),
      /** The `log-format` of the access log, or null if the access log is off. */
      accessLog: config.access_log === false ? null : ACCESS_LOG_FORMAT,
      tcp: poolsAndFrontends.some(({ mode }) => mode === 'tcp'),
    },
    /**
     * Template parts for `tls.hosts`. Put `crt` on a `bind` line, and `lines` in the frontend that
     * listens on port 80.
     */
    acme: {
      crt: challenges.length === 0 ? '' : buildAcmeBindOptions(config),
      lines: challenges,
    },
    /**
     * Template parts for `dashboard.host`. They are empty without that setting. Put `rule` before a
     * frontend's `use_backend` lines.
     */
    dashboard: dashboardData(config),
    extra: {
      global: extraLines(config.extra.global, 'global'),
      defaults: extraLines(config.extra.defaults, 'defaults'),
      stats: extraLines(config.extra.stats, 'stats'),
      /** True if the custom lines for `defaults` define their own response for status 503. */
      hasErrorPage: config.extra.defaults.some(line =>
        /^(?:errorfiles|(?:error\w+|http-error status) 503)\s/.test(line),
      ),
    },
    data: config.data,
  }
}

function frontendData(
  name: string,
  frontend: FrontendSettings,
  config: BalancerConfig,
  maxconn: number,
) {
  const binds = buildBindArguments(frontend, config)
  const isTcp = frontend.mode === 'tcp'
  const userLines = findExtraLines(config.extra.frontends, name)
  return {
    settings: frontend,
    name: resolveFrontendName(name, config),
    tcp: isTcp,
    /**
     * The text for `bind {{bind}}`. If there are several addresses, it includes an additional `bind`
     * line for each one after the first.
     */
    bind: binds.join('\n    bind '),
    binds,
    pool: frontend.pool,
    extra: extraLines(userLines, `frontends.${name}`),
    /**
     * Lines that keep a single IP address from using up all connections. They require
     * `settings.tableLines`.
     */
    limitLines: connectionLimitLines(frontend, config, maxconn),
    /** Lines that reject or normalize a host or path that other rules could misinterpret. */
    targetLines: ambiguousRequestLines(frontend, config),
    /** Lines that replace the `X-Forwarded-*` headers sent by clients. */
    forwardedLines: forwardedHeaderLines(frontend, config),
    routes: routesData(frontend, config),
    /**
     * The `rules` and `sections` with which a worker from before a reload forwards new requests to the
     * current worker. They require `settings.luaLines`.
     */
    oldWorkers: oldWorkerData(name, userLines ?? [], config),
    tls: frontend.tls !== null || binds.some(bind => / ssl( |$)/.test(bind)),
    redirectToHttps: frontend.redirect_to_https,
    /**
     * ACL tests that match the domains in `tls.hosts`, which are redirected to HTTPS even without
     * `redirectToHttps`.
     */
    httpsDomains: redirectAclTests(frontend, config),
    /** The port suffix for redirects to HTTPS, such as `:8443`. Empty for port 443. */
    httpsPort: formatHttpsPortSuffix(frontend),
    /** The client timeout. In TCP mode, it is the same as the pool's server timeout. */
    timeoutClientMs: isTcp ? (config.pools[frontend.pool ?? '']?.timeouts.server ?? 3_600_000) : 60_000,
  }
}

/**
 * Returns the lines with which HAProxy responds to ACME's HTTP-01 challenge (RFC 8555, section 8.3).
 * The response consists of the token from the path, a dot, and the account's thumbprint.
 *
 * For a wildcard such as `*.shop.test`, HAProxy responds to the challenges for all subdomains.
 * Otherwise, a malicious server in a pool could respond to them and obtain certificates for those
 * subdomains. Challenges for other domains are passed on to the servers, because certbot may be waiting
 * for them there.
 */
function acmeChallengeLines(config: BalancerConfig): string[] {
  const { acme } = config
  const tests = challengeAclTests(config)
  if (acme === undefined || tests.length === 0) return []
  const response = `%[path,field(-1,/)].%[str(thumbprint),map(${acme.accountMap})]`
  return [
    ...tests.map(test => `acl acme.host ${test}`),
    "acl acme.path path -m reg '^/\\.well-known/acme-challenge/[A-Za-z0-9_-]+$'",
    `http-request return status 200 content-type text/plain lf-string "${response}" if acme.host acme.path`,
  ]
}

/**
 * Returns the dashboard's backend, and the rule that routes requests to it. The backend itself
 * redirects plain HTTP to HTTPS, so that a mistake in a template can't make browsers send the
 * dashboard's keys unencrypted.
 */
function dashboardData(config: BalancerConfig) {
  const host = config.dashboardHost
  if (host === undefined) return { rule: '', backend: '' }
  const lines = [
    `backend ${DASHBOARD_BACKEND}`,
    'mode http',
    'timeout connect 1s',
    'timeout server 60s',
    'option http-server-close',
    `http-request redirect location ${dashboardOrigin(host, config)}/ unless { ssl_fc }`,
    'http-request disable-l7-retry', // a dashboard action must not be executed twice
    `server agent unix@${dashboardSocketPath(config)} no-check`,
  ]
  return {
    rule: `use_backend ${DASHBOARD_BACKEND} if { req.hdr(host),host_only -i -m str ${host} }`,
    backend: lines.join('\n    '),
  }
}

function routesData(frontend: FrontendSettings, config: BalancerConfig) {
  const { before, mapped, after } = splitRoutesAroundDomainMap(frontend, config)
  const listed = [...before, ...after].map((route, index) => routeData(route, index, config))
  return mapped.length === 0 ? listed : listed.toSpliced(before.length, 0, buildDomainMapRoute(config))
}

function routeData(
  { host, path, pool }: FrontendSettings['routes'][number],
  index: number,
  config: BalancerConfig,
) {
  const id = `route${index + 1}`
  const acls: string[] = []
  if (host.length > 0) acls.push(`${id}.host`)
  if (path) acls.push(`${id}.path`)
  return {
    /** An ID that is unique within the frontend, and is used to name the route's ACLs. */
    id,
    hosts: host.map(name =>
      name.startsWith('*.') ? { match: 'end', value: name.slice(1) } : { match: 'str', value: name },
    ),
    /** The tests that make up the route's `ID.path` ACL. */
    pathTests: path
      ? [
          ...pathAclTests(path),
          ...(hasAccessRestrictions(config.pools[pool]) ? pathVariantAclTests(path) : []),
        ]
      : [],
    /** The names of the ACLs that a request must all match to take this route. */
    condition: acls.join(' '),
    pool,
  }
}

/**
 * Returns the ACL tests for a route's path. The path forms that come from Traefik (`/api*` and `/api$`)
 * also match `/%61pi` and `//api`, as they do in Traefik. Otherwise, a client could use such a spelling
 * to bypass a route that protects the path.
 */
function pathAclTests(path: string): string[] {
  if (!/[*$]$/.test(path)) return [`path -m str ${path}`, `path -m beg ${path}/`]
  const test = `-m ${path.endsWith('*') ? 'beg' : 'str'} ${path.slice(0, -1)}`
  return [`path ${test}`, `path,url_dec,regsub(/+,/,g) ${test}`]
}

/**
 * Returns the tarpit, a frontend that stands in for the request queue while the agent restarts. It
 * responds with 425 after a delay, so that HAProxy takes at least 7.5 s to use up a request's
 * `retries`.
 *
 * The backlog must be large, because a stopping agent hands all its waiting requests back to HAProxy at
 * once. It is still only half of `maxconn`, because each request needs a second connection to reach the
 * tarpit. If waiting requests took up all of `maxconn`, the tarpit couldn't accept any of them.
 */
function tarpitLines(config: BalancerConfig, maxconn: number): string[] {
  const owner = config.workerUser === undefined ? '' : ' user haproxy'
  return [
    'frontend muster-tarpit',
    `    bind unix@${socketPaths(config).tarpit} mode 600${owner}`,
    `    maxconn ${Math.ceil(maxconn / 10)}`,
    `    backlog ${Math.ceil(maxconn / 2)}`,
    '    mode http',
    '    timeout tarpit 250ms',
    '    http-request set-log-level silent',
    '    http-request tarpit status 425 content-type text/plain string - hdr x-muster-queue 0',
  ]
}

/**
 * Returns the section that forwards the agent's own requests to the server named in a header, using the
 * protocol of that server's pool. Only the agent can open the section's socket. These requests bypass
 * the frontends and backends that clients use, so they need no route or password, and they don't appear
 * in logs or counters.
 */
function ownRequestLines(config: BalancerConfig): string[] {
  const pools = Object.entries(config.pools).filter(
    ([, { domains, mode }]) => domains !== null && mode !== 'tcp',
  )
  if (pools.length === 0) return []
  const lines = [
    `bind unix@${socketPaths(config).ownRequests} mode 600`,
    'mode http',
    'no log',
    'option forwardfor',
    'http-reuse never',
    'retries 0',
    'timeout connect 5s',
    'timeout server 10s',
    'http-request set-src ipv4(127.0.0.1)',
    'http-request set-var(txn.muster_pool) req.hdr(x-muster-server,1)',
    'http-request set-dst req.hdr_ip(x-muster-server,2)',
    'http-request set-dst-port req.hdr_val(x-muster-server,3)',
    'http-request del-header x-muster-server',
    'use-server %[var(txn.muster_pool)] if TRUE',
    ...NO_AUTOMATIC_SNI_LINES,
    ...pools.map(([name, pool]) => `server ${name} 0.0.0.0:0 no-check${serverOptions(pool)}`),
  ]
  return [`listen ${OWN_REQUESTS}`, ...lines.map(line => `    ${line}`), '']
}

function poolData(name: string, config: BalancerConfig, pool: PoolSettings) {
  const { check, hold, sticky, timeouts } = pool
  const { attempts } = pool.retries
  const unsafeAttempts = pool.retries.unsafe ? attempts : 0
  return {
    settings: pool,
    name,
    tcp: pool.mode === 'tcp',
    balance: pool.balance,
    /** True if `balance` chooses the server by a hash. */
    hashes: usesHashBalancing(pool),
    /**
     * The name of the HAProxy variable that holds the time until which the queue serves the newest
     * request first.
     */
    lifoVariable: poolMarkVariable('lifo', name),
    checkPath: check.http,
    checkHost: check.host,
    checkExpect: check.expect,
    checkPort: check.port,
    checkTimeoutMs: computeCheckTimeoutMs(pool),
    checkFall: check.fall,
    checkRise: check.rise,
    /**
     * The health check interval for a server that is up. `checkFastMs` applies while a server is
     * changing state, and `checkDownMs` while it is down.
     */
    checkIntervalMs: check.interval,
    checkFastMs: Math.min(200, check.interval),
    checkDownMs: Math.min(500, check.interval),
    /**
     * True if the pool uses cookie-based sticky sessions. `cookieName` and `cookieKey` only apply in
     * that case.
     */
    sticky: sticky?.cookie !== undefined,
    cookieName: sticky?.cookie ?? 'SRV',
    cookieKey: sticky?.key ?? name,
    /**
     * Adds `stickOn` and `stickType`, which configure the stick table for sticky sessions by header or
     * IP address.
     */
    ...chooseStickTableKey(sticky),
    /**
     * Lines that apply during a deploy, and send a web page's requests for scripts and data to the
     * server that served the page. They require `slots` and `settings.tableLines`.
     */
    affinityLines: affinityLines(name, pool),
    /**
     * Lines for `basic_auth` and the other protections, and for maintenance mode. They require
     * `settings.tableLines`.
     */
    protectionLines: protectionLines(name, pool, config),
    /**
     * Lines that keep a single client from occupying all of the application's workers. They require
     * `settings.tableLines` and `settings.luaLines`.
     */
    turnLines: clientThrottleLines(name, pool),
    retries: computeRetries(pool),
    /**
     * The `retry-on` values for methods that may be retried. `retryOnUnsafe` has the values for all
     * other methods.
     */
    retryOn: buildRetryOn(pool, attempts),
    retryOnUnsafe: buildRetryOn(pool, unsafeAttempts),
    /**
     * The lines that limit the number of retries for requests whose method is safe to retry.
     * `watchLinesUnsafe` has the lines for all other methods.
     */
    watchLines: retryLimitLines(name, attempts),
    watchLinesUnsafe: retryLimitLines(name, unsafeAttempts),
    /**
     * True if requests with unsafe methods get no retries. The `watchLinesUnsafe` rules then check the
     * outcome of a request's first attempt too.
     */
    isUnsafeWatched: unsafeAttempts === 0,
    h2: pool.protocol === 'h2',
    /**
     * The path of the Unix socket where requests wait while no server is up. Null if queueing is turned
     * off.
     */
    queue: hold.time === 0 ? null : queuePath(config, name),
    holdMs: hold.time,
    slowStartMs: pool.slow_start || null,
    timeoutConnectMs: timeouts.connect,
    timeoutServerMs: timeouts.server,
    timeoutQueueMs: timeouts.queue,
    maxconn: pool.max_connections,
    /**
     * True for `leastconn` without `maxconn`. With this combination, a request can get stuck in the
     * queue of HAProxy 3.2, so the built-in templates work around it.
     */
    isUnlimitedLeastconn: pool.balance === 'leastconn' && !pool.max_connections,
    /**
     * Options for each `server` line, for TLS, HTTP/2 and the PROXY protocol. The string is either
     * empty or starts with a space.
     */
    serverOptions: serverOptions(pool),
    serverTls: pool.server_tls !== null,
    /** True if the names of the connections for POSTs limit their idle time. */
    hasTimedConnections: pool.reuse_unsafe && serverOptions(pool) === '',
    extra: extraLines(findExtraLines(config.extra.pools, name), `pools.${name}`),
  }
}

/**
 * Returns the user's extra lines for a pool or a frontend. Uses `hasOwn`, because the name can be that
 * of an inherited property, such as `constructor`.
 */
function findExtraLines(byName: Readonly<Record<string, readonly string[]>>, name: string) {
  return Object.hasOwn(byName, name) ? byName[name] : undefined
}

/**
 * Appends the setting's name to each line as a comment, so that `checkConfig` can name it in errors.
 */
function extraLines(lines: readonly string[] = [], setting: string): string[] {
  return lines.map(line => `${line} # ${EXTRA_SETTING}.${setting}`)
}

/**
 * Without a `chroot` line, HAProxy 3.5 moves its workers into an empty directory, where they can't reach
 * the agent's sockets. Older versions fail on `chroot /` unless they run as root.
 */
const NO_CHROOT_LINES = ['.if version_atleast(3.5)', 'chroot /', '.endif']

/**
 * Returns the `chroot`, `user` and `group` lines for HAProxy's workers, except for any that the user
 * already set in `balancer.extra`.
 */
function workerPrivilegeLines(config: BalancerConfig): string[] {
  const isSetByUser = (keywords: RegExp) => config.extra.global.some(line => keywords.test(line))
  if (config.workerUser === undefined) return isSetByUser(/^chroot\s/) ? [] : NO_CHROOT_LINES
  const lines = [
    isSetByUser(/^chroot\s/) ? '' : `chroot ${chrootPath(config)}`,
    isSetByUser(/^(?:user|uid)\s/) ? '' : 'user haproxy',
    isSetByUser(/^(?:group|gid)\s/) ? '' : 'group haproxy',
  ]
  return lines.filter(line => line !== '')
}

function chooseStickTableKey(sticky: PoolSettings['sticky']) {
  if (sticky?.header !== undefined)
    return { stickOn: `req.hdr(${sticky.header})`, stickType: 'string len 64' }
  return sticky?.source === true
    ? { stickOn: 'src', stickType: 'ipv6' }
    : { stickOn: null, stickType: null }
}

/**
 * Since 3.3, HAProxy sends a request's `Host` to a TLS server as the SNI, and then refuses a certificate
 * for any other name. With these lines, all versions only check who signed the server's certificate.
 */
export const NO_AUTOMATIC_SNI_LINES = [
  '.if version_atleast(3.3)',
  '    default-server no-sni-auto no-check-sni-auto',
  '.endif',
]

function serverOptions({ server_tls: tls, send_proxy: proxy, protocol }: PoolSettings): string {
  const options: string[] = []
  if (tls !== null) options.push(`ssl verify ${tls.verify}`)
  const ca = tls?.ca?.startsWith('/') ? tls.ca : '@system-ca' // paths are already absolute
  if (tls?.verify === 'required') options.push(`ca-file ${ca}`)
  if (protocol === 'h2') options.push(tls === null ? 'proto h2' : 'alpn h2 check-alpn h2')
  if (proxy !== null) options.push(proxy === 'v2' ? 'send-proxy-v2' : 'send-proxy')
  return options.map(option => ` ${option}`).join('')
}

/** Sorts servers, so that the generated file doesn't depend on the order in which they joined. */
function sortServers(servers: readonly TemplateServer[]): TemplateServer[] {
  const key = (server: TemplateServer) => `${server.pool}\0${server.name}\0${formatAddress(server)}`
  return [...servers].sort((a, b) => (key(a) < key(b) ? -1 : 1))
}

function listAddresses(
  servers: readonly TemplateServer[],
  staticServers?: StaticServers,
): { host: string; ip: string; port: number }[] {
  const unique = uniqueBy(servers, server => `${server.host} ${formatAddress(server)}`)
  const taken = new Set<string>()
  return unique.map(server => ({
    host: reserveUniqueName(server, taken, staticServers),
    ip: server.ip,
    port: server.port,
  }))
}

/**
 * Chooses a unique name for a server, and adds it to `taken`. The name is the server's host, followed
 * by its port or a hash if the host alone is already taken.
 */
function reserveUniqueName(
  server: TemplateServer,
  taken: Set<string>,
  staticServers?: StaticServers,
): string {
  const { host, port } = server
  const isTaken = (name: string) => taken.has(name) || staticServers?.isTaken(name) === true
  let name = isTaken(host) ? `${host}:${port}` : host
  if (isTaken(name)) name = `${host}:${fnv1a(formatAddress(server))}`
  while (isTaken(name)) name += '_' // other members may already have taken all of these names
  taken.add(name)
  return name
}

function assignServerNamesAndIds(
  servers: readonly TemplateServer[],
  staticServers?: StaticServers,
): ServerData[] {
  const taken = new Set(['muster_queue']) // reserved for the request queue in the built-in templates
  const ids = new Set(staticServers?.ids)
  return servers.map(server => {
    const unique = reserveUniqueName(server, taken, staticServers)
    // Consistent hashing places a server by its ID, so the ID must not depend on the other servers.
    let id = 1_000_000 + (fnv1a(unique) % 1_000_000_000)
    while (ids.has(id)) id++
    ids.add(id)
    return serverData(unique, id, server)
  })
}

function slotsData(
  slots: readonly Slot[],
  servers: readonly TemplateServer[],
  config: BalancerConfig,
  pool: PoolSettings,
): ServerData[] {
  const ids = usesHashBalancing(pool) && config.sharesAddress ? deriveSlotIds(slots) : undefined
  const firstId = firstSlotId(config, pool)
  const byEndpoint = new Map(servers.map(server => [formatAddress(server), server]))
  return slots.map(({ number, occupant }) => {
    const server = occupant === undefined ? undefined : byEndpoint.get(occupant)
    return serverData(
      `slot${number}`,
      ids?.get(number) ?? firstId + number,
      server ?? createFreeSlotServer(number),
    )
  })
}

/** Server IDs below this number are reserved for slots. No pool has that many slots. */
const SLOT_IDS = 100_000
/** HAProxy's consistent hashing uses only the lowest 20 bits of an id. */
const HASHED_IDS = 2 ** 20

/**
 * Returns the number at which the server IDs of a pool's slots start.
 *
 * If the pool has a stick table, each load balancer gets a separate range of IDs. Load balancers share
 * the table's entries, each of which holds a server's address and ID, and HAProxy falls back to the ID
 * if that address no longer exists. If all load balancers used the same IDs, all the clients of a
 * removed server would therefore go to whichever server has that ID on this load balancer.
 */
function firstSlotId({ node }: BalancerConfig, { sticky }: PoolSettings): number {
  const first = 100 // ID 99 belongs to the request queue's server
  if (chooseStickTableKey(sticky).stickOn === null) return first
  return first + HASHED_IDS + (fnv1a(node.name) % 20_000) * SLOT_IDS
}

/**
 * Derives each slot's ID from its server's address, so that all load balancers hash a request to the
 * same server. This is needed because consistent hashing places a server by its ID, and each load
 * balancer fills its slots in a different order. Only a reload can change an ID, so a free slot keeps
 * its last ID.
 * @returns the IDs keyed by slot number, for the slots that have ever had a server
 */
function deriveSlotIds(slots: readonly Slot[]): Map<number, number> {
  const key = (slot: Slot) => `${slot.occupant === undefined ? 'free' : ''} ${slot.lastOccupant}`
  const used = slots.filter(slot => slot.lastOccupant !== undefined)
  const slotsById = new Map<number, number>()
  for (const { number, lastOccupant = '' } of used.sort((a, b) => (key(a) < key(b) ? -1 : 1))) {
    let id = SLOT_IDS + (fnv1a(lastOccupant) % (HASHED_IDS - 2 * SLOT_IDS))
    while (slotsById.has(id)) id++
    slotsById.set(id, number)
  }
  return new Map([...slotsById].map(([id, number]) => [number, id]))
}

/**
 * Returns the placeholder server for a free slot. Each placeholder has its own unused address (RFC
 * 5737), because HAProxy derives sticky cookies from addresses.
 */
function createFreeSlotServer(number: number): ServerOrFreeSlot {
  const ip = `192.0.2.${1 + (number % 250)}`
  const port = 1 + Math.floor(number / 250)
  return { name: '', host: '', ip, port, weight: 1, targetState: 'maint' }
}

type ServerOrFreeSlot = Omit<TemplateServer, 'pool' | 'state'>

function serverData(name: string, id: number, server: ServerOrFreeSlot) {
  return {
    server: name,
    id,
    member: server.name,
    host: server.host,
    ip: server.ip,
    port: server.port,
    address: formatAddress(server),
    weight: server.targetState === 'drain' ? 0 : server.weight,
    disabled: server.targetState === 'maint',
    draining: server.targetState === 'drain',
    /** Either ` disabled` or an empty string. This renders faster than an `{{#if}}` on every line. */
    disabledOption: server.targetState === 'maint' ? ' disabled' : '',
    /**
     * The member's name as a comment, such as ` # web-2`, from which a restarted agent learns the
     * slot's server. Empty for a free slot. Also empty for a server in maintenance, so that a restarted
     * agent treats its slot as free.
     */
    comment: server.name === '' || server.targetState === 'maint' ? '' : ` # ${server.name}`,
  }
}

function uniqueBy<T>(items: readonly T[], keyOf: (item: T) => string): T[] {
  return [...Map.groupBy(items, keyOf).values()].flatMap(group => group.slice(0, 1))
}
