import { formatAddress, groupBy } from '../../../base/tools/index.ts'
import type { TemplateServer } from '../../pool/index.ts'
import {
  type BalancerConfig,
  bindsOf,
  chrootOf,
  DASHBOARD_BACKEND,
  dashboardOrigin,
  dashboardPath,
  checkTimeoutOf,
  queuePath,
  EXTRA,
  fnv1a,
  frontendNameOf,
  httpsPortOf,
  orderedOptions,
  OWN_REQUESTS,
  retriesOf,
  retryOnOf,
  socketPaths,
  hashes,
} from '../config/config.ts'
import { isClosed } from '../config/protections.ts'
import type { FrontendSettings, PoolSettings } from '../config/schema.ts'
import { ACCESS_LOG_FORMAT } from './access-log.ts'
import { AFFINITY_TABLE_LINES, affinityLines } from './affinity.ts'
import { luaLines, markVariable, watchLines } from './lua.ts'
import { challengeTests, mapRoute, redirectTests, splitRoutes } from './name-maps.ts'
import { peersLines } from './peers.ts'
import { protectionLines, rateTableLines, spellingTests } from './protections.ts'
import { roomLines, TURN_TABLE_LINES, turnLines } from './turns.ts'
import { forwardedLines, idleLines, limitLines, TABLE_LINES, targetLines } from './visitors.ts'

/** A numbered `server` line. `occupant` is the `ip:port` that uses it, undefined if none does. */
interface Slot {
  readonly number: number
  readonly occupant: string | undefined
  /** The `ip:port` that uses the slot now, or that used it last if the slot is free. */
  readonly lastOccupant?: string | undefined
}

export type TemplateData = ReturnType<typeof templateData>
export type DataCache = Map<string, { readonly key: string; readonly data: unknown }>
type ServerData = ReturnType<typeof serverData>

/** The servers that a user's template lists itself. */
interface StaticServers {
  readonly ids: ReadonlySet<number>
  isTaken(name: string): boolean
  includes(server: TemplateServer): boolean
}

/**
 * Builds the data that a template can use. Lists that few templates use are getters, so they cost
 * nothing unless they are used.
 * @param maxconn HAProxy's `maxconn`, as far as the descriptor limit allows it
 * @param staticServers the template's fixed servers. They are left out of `servers` and `addresses`
 * @param cache the parts of earlier calls with this `config`. An unchanged pool or frontend stays the same
 * object, so that its text is not rendered again
 */
export function templateData(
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
  const byPool = groupBy(servers, server => server.pool)
  const pools = Object.entries(config.pools).map(([name, pool]) => {
    const inPool = byPool.get(name) ?? []
    return reuse(`pool ${name}`, [inPool, slots.get(name)?.map(slot => slot.occupant)], () => ({
      ...poolData(name, config, pool),
      /** Lines that keep one visitor or one pool from filling HAProxy. They need `settings.tableLines`. */
      roomLines: roomLines(name, config, maxconn),
      slots: slotsData(slots.get(name) ?? [], inPool, config, pool),
      get servers() {
        return namedServers(sorted(inPool.filter(isNotStatic)), staticServers)
      },
    }))
  })
  const challenges = reuse('challenges', [], () => challengeLines(config))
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
      const members = uniqueBy(sorted(inUse), server => server.name)
      return members.map(({ name, host, ip }) => ({ name, host, ip }))
    },
    /**
     * The servers of all pools in one list, for simple templates that were written before Muster. `host`
     * is the member's name. A member's second server gets `name:port`, because HAProxy needs unique
     * names.
     */
    get addresses() {
      return addressesOf(sorted(inUse.filter(isNotStatic)), staticServers)
    },
    settings: {
      adminSocket: socketPaths(config).admin,
      masterSocket: socketPaths(config).master,
      maxconn,
      statsBind: config.stats === false ? null : formatAddress(config.stats),
      oldWorkerMs: config.old_workers.max_age,
      /**
       * The root directory of HAProxy's workers. Null if they run as the agent's user, without a chroot.
       */
      chroot: config.workerUser === undefined ? null : chrootOf(config),
      workerLines: workerLines(config),
      /** Lines for `global`. They load the actions that `watchLines` use. */
      luaLines: luaLines(config),
      /** Sections with the stick tables of `limitLines` and of the lines of pools. */
      tableLines: [
        ...TABLE_LINES,
        ...TURN_TABLE_LINES,
        ...AFFINITY_TABLE_LINES,
        ...rateTableLines(config),
      ],
      /** Lines for `defaults`: the timeouts of clients, which are longer behind `trusted_proxies`. */
      idleLines: idleLines(config),
      /** The section in which requests wait while the agent is replaced. */
      tarpitLines: tarpitLines(config, maxconn),
      /** The section through which a deploy sends its own requests. */
      ownRequestLines: ownRequestLines(config),
      hasStickTables: pools.some(({ stickOn }) => stickOn !== null),
      /** Lines for the end of `global`. Tables with `peers muster` survive reloads, and all balancers share them. */
      peersLines: peersLines(config),
      /** The `log-format` of the access log. Null: there is none. */
      accessLog: config.access_log === false ? null : ACCESS_LOG_FORMAT,
      tcp: poolsAndFrontends.some(({ mode }) => mode === 'tcp'),
    },
    /**
     * Template parts for `tls.hosts`. Put `crt` into a `bind` line, and `lines` into the frontend of
     * port 80.
     */
    acme: {
      crt: challenges.length === 0 ? '' : orderedOptions(config),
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
      /** True if `defaults` has the user's own response for status 503. */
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
  const binds = bindsOf(frontend, config)
  const isTcp = frontend.mode === 'tcp'
  return {
    settings: frontend,
    name: frontendNameOf(name, config),
    tcp: isTcp,
    /**
     * The text for `bind {{bind}}`. With several addresses, it contains a further `bind` line for each.
     */
    bind: binds.join('\n    bind '),
    binds,
    pool: frontend.pool,
    extra: extraLines(linesFor(config.extra.frontends, name), `frontends.${name}`),
    /** Lines that keep one address from using up the connections. They need `settings.tableLines`. */
    limitLines: limitLines(frontend, config, maxconn),
    /** Lines that refuse or correct a host or a path that rules could misread. */
    targetLines: targetLines(frontend, config),
    /** Lines that replace the `X-Forwarded-*` headers of visitors. */
    forwardedLines: forwardedLines(frontend, config),
    routes: routesData(frontend, config),
    tls: frontend.tls !== null || binds.some(bind => / ssl( |$)/.test(bind)),
    redirectToHttps: frontend.redirect_to_https,
    /** Tests for an `acl`: the domains of pools, which are redirected also without `redirectToHttps`. */
    httpsDomains: redirectTests(frontend, config),
    /** The port in a redirect: `:8443`, or empty for 443. */
    httpsPort: httpsPortOf(frontend),
    /** In mode tcp, clients have the same timeout as servers. */
    timeoutClientMs: isTcp ? (config.pools[frontend.pool ?? '']?.timeouts.server ?? 3_600_000) : 60_000,
  }
}

/**
 * Returns the lines by which HAProxy answers ACME's HTTP-01 challenge (RFC 8555, section 8.3). The
 * response is the token from the path, a dot, and the account's thumbprint.
 *
 * For a wildcard such as `*.shop.test`, HAProxy answers the challenges of all names below it. Otherwise
 * any server of a pool could answer them, and get certificates for these names. Challenges for other
 * host names go to the servers, because certbot may be waiting for them.
 */
function challengeLines(config: BalancerConfig): string[] {
  const { acme } = config
  const tests = challengeTests(config)
  if (acme === undefined || tests.length === 0) return []
  const response = `%[path,field(-1,/)].%[str(thumbprint),map(${acme.accountMap})]`
  return [
    ...tests.map(test => `acl acme.host ${test}`),
    "acl acme.path path -m reg '^/\\.well-known/acme-challenge/[A-Za-z0-9_-]+$'",
    `http-request return status 200 content-type text/plain lf-string "${response}" if acme.host acme.path`,
  ]
}

/**
 * Returns the dashboard's backend, and the rule that leads to it. The backend itself redirects plain
 * HTTP to HTTPS. So a mistake in a template cannot make browsers send the dashboard's keys unencrypted.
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
    'http-request disable-l7-retry', // an action must not run twice
    `server agent unix@${dashboardPath(config)} no-check`,
  ]
  return {
    rule: `use_backend ${DASHBOARD_BACKEND} if { req.hdr(host),host_only -i -m str ${host} }`,
    backend: lines.join('\n    '),
  }
}

function routesData(frontend: FrontendSettings, config: BalancerConfig) {
  const { before, mapped, after } = splitRoutes(frontend, config)
  const listed = [...before, ...after].map((route, index) => routeData(route, index, config))
  return mapped.length === 0 ? listed : listed.toSpliced(before.length, 0, mapRoute(config))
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
    /** Unique within its frontend, for the names of ACLs. */
    id,
    hosts: host.map(name =>
      name.startsWith('*.') ? { match: 'end', value: name.slice(1) } : { match: 'str', value: name },
    ),
    /** The lines of the ACL `ID.path`. */
    pathTests: path
      ? [...pathTests(path), ...(isClosed(config.pools[pool]) ? spellingTests(path) : [])]
      : [],
    /** A request must match all these ACLs. */
    condition: acls.join(' '),
    pool,
  }
}

/**
 * Returns the ACL tests for a route's path. The forms that come from Traefik (`/api*` and `/api$`) also
 * match `/%61pi` and `//api`, as they do in Traefik. Otherwise such spellings could bypass a route that
 * protects a path.
 */
function pathTests(path: string): string[] {
  if (!/[*$]$/.test(path)) return [`path -m str ${path}`, `path -m beg ${path}/`]
  const test = `-m ${path.endsWith('*') ? 'beg' : 'str'} ${path.slice(0, -1)}`
  return [`path ${test}`, `path,url_dec,regsub(/+,/,g) ${test}`]
}

/**
 * Returns the frontend that stands in for the request queue between two agents. It answers 425 after a
 * pause, so HAProxy's `retries` last for at least 7.5 s. Without it, HAProxy would use them up at once.
 * The stopping agent returns all its requests together, so the backlog must be large. But a request needs
 * a second connection here. If waiting requests had all of `maxconn`, the tarpit could accept none.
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
 * Returns the section that passes a request of the agent to the server that its header names, in the
 * protocol of that server's pool. Only the agent can open the socket. The request passes no frontend and no
 * backend of visitors. So it needs no route and no password, and it is in no log and in no counter.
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
    hashes: hashes(pool),
    /** HAProxy's variable with the time until which the queue serves the newest request first. */
    lifoVariable: markVariable('lifo', name),
    checkPath: check.http,
    checkHost: check.host,
    checkExpect: check.expect,
    checkPort: check.port,
    checkTimeoutMs: checkTimeoutOf(pool),
    checkFall: check.fall,
    checkRise: check.rise,
    /** The intervals between checks of a server that is up, changing its state, or down. */
    checkIntervalMs: check.interval,
    checkFastMs: Math.min(200, check.interval),
    checkDownMs: Math.min(500, check.interval),
    /** True if a cookie keeps clients on a server. `cookieName` and `cookieKey` are used only then. */
    sticky: sticky?.cookie !== undefined,
    cookieName: sticky?.cookie ?? 'SRV',
    cookieKey: sticky?.key ?? name,
    /** `stickOn` and `stickType`, for a table that keeps clients on their server. */
    ...stickTable(sticky),
    /** Lines that keep a page on its server during a deploy. They need `slots` and `settings.tableLines`. */
    affinityLines: affinityLines(name, pool),
    /** Lines for `basic_auth` and the other protections, and for maintenance. They need `settings.tableLines`. */
    protectionLines: protectionLines(name, pool, config),
    /** Lines that keep one visitor from taking all workers. They need `settings.tableLines` and `settings.luaLines`. */
    turnLines: turnLines(name, pool),
    retries: retriesOf(pool),
    /** The values of `retry-on`, for methods that may be retried and for all others. */
    retryOn: retryOnOf(pool, attempts),
    retryOnUnsafe: retryOnOf(pool, unsafeAttempts),
    /**
     * Lines that limit how often a request is sent: for methods that may be retried, and for all
     * others.
     */
    watchLines: watchLines(name, attempts),
    watchLinesUnsafe: watchLines(name, unsafeAttempts),
    /** True if `watchLinesUnsafe` also watch the first attempt of a request. */
    isUnsafeWatched: unsafeAttempts === 0,
    h2: pool.protocol === 'h2',
    /** The unix socket where requests wait while no server is up. Null if they do not wait. */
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
    /** Options for each `server` line: TLS, HTTP/2, PROXY protocol. Empty, or begins with a space. */
    serverOptions: serverOptions(pool),
    serverTls: pool.server_tls !== null,
    extra: extraLines(linesFor(config.extra.pools, name), `pools.${name}`),
  }
}

/**
 * Returns the user's extra lines for a pool or a frontend. Uses `hasOwn`, because the name can be that
 * of an inherited property, such as `constructor`.
 */
function linesFor(byName: Readonly<Record<string, readonly string[]>>, name: string) {
  return Object.hasOwn(byName, name) ? byName[name] : undefined
}

/** Appends the setting's name to each line as a comment, so that `checkConfig` can name it in errors. */
function extraLines(lines: readonly string[] = [], setting: string): string[] {
  return lines.map(line => `${line} # ${EXTRA}.${setting}`)
}

/**
 * Returns the lines `chroot`, `user` and `group` for HAProxy's workers. Leaves out each line that the
 * user has set in `balancer.extra`.
 */
function workerLines(config: BalancerConfig): string[] {
  if (config.workerUser === undefined) return []
  const isOwn = (keywords: RegExp) => config.extra.global.some(line => keywords.test(line))
  const lines = [
    isOwn(/^chroot\s/) ? '' : `chroot ${chrootOf(config)}`,
    isOwn(/^(?:user|uid)\s/) ? '' : 'user haproxy',
    isOwn(/^(?:group|gid)\s/) ? '' : 'group haproxy',
  ]
  return lines.filter(line => line !== '')
}

function stickTable(sticky: PoolSettings['sticky']) {
  if (sticky?.header !== undefined)
    return { stickOn: `req.hdr(${sticky.header})`, stickType: 'string len 64' }
  return sticky?.source === true
    ? { stickOn: 'src', stickType: 'ipv6' }
    : { stickOn: null, stickType: null }
}

function serverOptions({ server_tls: tls, send_proxy: proxy, protocol }: PoolSettings): string {
  const options: string[] = []
  if (tls !== null) options.push(`ssl verify ${tls.verify}`)
  const ca = tls?.ca?.startsWith('/') ? tls.ca : '@system-ca' // paths are already absolute
  if (tls?.verify === 'required') options.push(`ca-file ${ca}`)
  if (protocol === 'h2') options.push(tls === null ? 'proto h2' : 'alpn h2 check-alpn h2')
  if (proxy !== null) options.push(proxy === 'v2' ? 'send-proxy-v2' : 'send-proxy')
  return options.map(option => ` ${option}`).join('')
}

/** Sorts servers, so that the order in which they joined does not change the file. */
function sorted(servers: readonly TemplateServer[]): TemplateServer[] {
  const key = (server: TemplateServer) => `${server.pool}\0${server.name}\0${formatAddress(server)}`
  return [...servers].sort((a, b) => (key(a) < key(b) ? -1 : 1))
}

function addressesOf(
  servers: readonly TemplateServer[],
  staticServers?: StaticServers,
): { host: string; ip: string; port: number }[] {
  const unique = uniqueBy(servers, server => `${server.host} ${formatAddress(server)}`)
  const taken = new Set<string>()
  return unique.map(server => ({
    host: uniqueName(server, taken, staticServers),
    ip: server.ip,
    port: server.port,
  }))
}

/**
 * Returns a unique server name, and adds it to `taken`: the host, or else the host with its port or a
 * hash.
 */
function uniqueName(server: TemplateServer, taken: Set<string>, staticServers?: StaticServers): string {
  const { host, port } = server
  const isTaken = (name: string) => taken.has(name) || staticServers?.isTaken(name) === true
  let name = isTaken(host) ? `${host}:${port}` : host
  if (isTaken(name)) name = `${host}:${fnv1a(formatAddress(server))}`
  while (isTaken(name)) name += '_' // other members can have all these names
  taken.add(name)
  return name
}

function namedServers(servers: readonly TemplateServer[], staticServers?: StaticServers): ServerData[] {
  const taken = new Set(['muster_queue']) // the built-in templates have a server `muster_queue`
  const ids = new Set(staticServers?.ids)
  return servers.map(server => {
    const unique = uniqueName(server, taken, staticServers)
    // Consistent hashing places a server by its id, so the id must not depend on other servers.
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
  const ids = hashes(pool) && config.sharesAddress ? idsByAddress(slots) : undefined
  const firstId = firstSlotId(config, pool)
  const byEndpoint = new Map(servers.map(server => [formatAddress(server), server]))
  return slots.map(({ number, occupant }) => {
    const server = occupant === undefined ? undefined : byEndpoint.get(occupant)
    return serverData(`slot${number}`, ids?.get(number) ?? firstId + number, server ?? freeSlot(number))
  })
}

/** The ids below this number are reserved for slots. No pool has so many. */
const SLOT_IDS = 100_000
/** HAProxy's consistent hashing uses only the lowest 20 bits of an id. */
const HASHED_IDS = 2 ** 20

/**
 * Returns the number at which the server ids of a pool's slots begin.
 *
 * If the pool has a stick table, each balancer gets its own range of ids. Balancers share the table's
 * entries, and each entry has a server's address and id. If that address is gone, HAProxy uses the id.
 * So with the same ids on all balancers, one server would get all clients of a removed server.
 */
function firstSlotId({ node }: BalancerConfig, { sticky }: PoolSettings): number {
  const first = 100 // id 99 belongs to the server where requests wait
  if (stickTable(sticky).stickOn === null) return first
  return first + HASHED_IDS + (fnv1a(node.name) % 20_000) * SLOT_IDS
}

/**
 * Derives the id of each slot from its server's address, so that all balancers hash a request to the
 * same server. Consistent hashing places a server by its id, and each balancer fills its slots in
 * another order. Only a reload can change an id, so a free slot keeps its last id.
 * @returns the ids by slot number, for the slots that have had a server
 */
function idsByAddress(slots: readonly Slot[]): Map<number, number> {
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
function freeSlot(number: number): ServerOrFreeSlot {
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
    /** ` disabled`, or empty. Quicker than an `{{#if}}` on each line. */
    disabledOption: server.targetState === 'maint' ? ' disabled' : '',
    /**
     * The member's name as a comment, such as ` # web-2`. Empty for a free slot. Also empty for a server
     * in maintenance, so that a restarted agent does not adopt it.
     */
    comment: server.name === '' || server.targetState === 'maint' ? '' : ` # ${server.name}`,
  }
}

function uniqueBy<T>(items: readonly T[], keyOf: (item: T) => string): T[] {
  return [...groupBy(items, keyOf).values()].flatMap(group => group.slice(0, 1))
}
