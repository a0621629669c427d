/**
 * The schema of the `balancer` section of the agent's configuration. Durations are parsed to
 * milliseconds.
 */
import * as z from 'zod'
import {
  formatSpellingHint,
  HOST,
  isDomainWithPath,
  normalizeDomain,
  PUBLIC_HOST,
} from '../../../base/tools/index.ts'
import {
  address,
  conflict,
  count,
  duration,
  flag,
  line,
  listOf,
  mapOf,
  networks,
  path,
  poolName,
  port,
  secret,
  section,
  settings,
  text,
  orNull,
  unquotedPath,
} from '../../../base/tools/schema.ts'
import { listOrchestrators, from, poolScale } from '../../pool/schema.ts'
import { addDomainRoutes } from './domains.ts'
import { checkProtections, PROTECTION_KEYS, clientLimits } from './protections.ts'
import { SECTIONS } from './sections.ts'

export { PROTECTION_KEYS, clientLimits }

const mode = z.enum(['http', 'tcp'], 'must be http or tcp')

const STATUSES = /^[1-5]\d\d(?:-[1-5]\d\d)?(?:,[1-5]\d\d(?:-[1-5]\d\d)?){0,9}$/
const STATUSES_RULE = 'must be an HTTP status such as 200, or several such as 200-299,301'

const check = section({
  tcp: z
    .literal(true, 'must be true')
    .optional() // setting this has no effect, because a TCP check is the default
    .describe("Checks only that the server's port is open. This is the default."),
  http: orNull(text.regex(/^\/[!$-&(-[\]-~\xa1-\xff]*$/, 'must be a path such as /health')).describe(
    'The path for an HTTP [health check](../guides/health-checks.md). A server is healthy if it answers a GET request for this path with a status from 200 to 399.',
  ),
  host: orNull(line.regex(/^[A-Za-z0-9.:[\]-]+$/, 'is not a host name')).describe(
    'The `Host` header that the HTTP health check sends.',
  ),
  expect: orNull(
    z
      .union([z.int().min(100).max(599), text], STATUSES_RULE)
      .transform(String)
      .refine(codes => STATUSES.test(codes), STATUSES_RULE),
  ).describe(
    'The statuses that pass an HTTP health check, such as `200`, `200-299` or `200,301-302`. Default: `200-399`.',
  ),
  port: orNull(port).describe("The port to check. Default: the server's own port."),
  interval: duration.prefault('1s').describe('How often each server is checked.'),
  timeout: duration
    .prefault('500ms')
    .describe(
      "A server is ejected if it doesn't answer any request for this long (at least 1 second). In TCP mode, or with `outliers: false`, this is instead the time after which a health check fails.",
    ),
  fall: count(100)
    .min(1)
    .default(2)
    .describe('The number of consecutive failed health checks that take a server out of rotation.'),
  rise: count(100)
    .min(1)
    .default(1)
    .describe('The number of consecutive successful health checks that put a server back in rotation.'),
})

const retries = section({
  attempts: count(10)
    .default(1)
    .describe(
      "How many times a GET, HEAD or OPTIONS request is retried if its server dies without responding. `0` turns these retries off. Failed attempts to connect don't count toward this limit.",
    ),
  unsafe: flag
    .default(false)
    .describe(
      'Also retries POST and all other methods. Only enable this if your application can safely receive the same request twice.',
    ),
})

const cookieName = text.regex(/^[A-Za-z0-9_-]{1,64}$/, 'must be a valid cookie name')
const cookieKey = text.regex(
  /^[A-Za-z0-9_.-]{1,128}$/,
  'must contain only letters, digits, dots, underscores and hyphens',
)
const headerName = text.regex(/^[A-Za-z0-9_-]{1,64}$/, 'must be a valid header name')
/**
 * How sticky sessions identify a client: by IP address (`source`), by a header, or otherwise by a
 * cookie.
 */
type Sticky = Partial<Record<'cookie' | 'key' | 'header', string | undefined>> & { source?: true }
const sticky = z
  .union(
    [
      z
        .enum(['cookie', 'source'])
        // An empty object means a cookie with default settings.
        .transform(kind => (kind === 'source' ? { source: true as const } : {})),
      settings({
        cookie: cookieName
          .optional()
          .describe('The name of the sticky session cookie. Default: `SRV`.'),
        key: cookieKey
          .optional()
          .describe(
            "The key from which the cookie's value is derived. It must be the same on all load balancers. Default: the pool's name.",
          ),
        header: headerName
          .optional()
          .describe('The name of a request header that identifies the client.'),
      }),
    ],
    'must be "cookie", "source", a map with "cookie" and "key", or a map with "header"',
  )
  .transform((given): Sticky => given) // gives all accepted forms the same type

const BALANCE =
  /^(?:leastconn|roundrobin|static-rr|random|first|source|uri|url_param|hdr|hash|rdp-cookie)(?:[ (][A-Za-z0-9_.,() -]*)?$/

/**
 * The length is limited because the list is sent to other hosts in a single entry of the shared state,
 * which has room for about 50 IPv4 addresses.
 */
const allowedServers = networks.refine(
  list => list.join().length <= 700,
  'is too long; list networks such as 10.0.1.0/24 instead of single addresses',
)

export const domains = listOf(
  'must be a domain',
  line
    .overwrite(normalizeDomain)
    .refine(
      isDomainWithPath,
      'must be a domain such as shop.example.org, shop.example.org/api, http://shop.example.org (without HTTPS), or "*" for all other domains',
    ),
)

/** A pool of servers that can handle the same requests. */
const pool = settings({
  domains: orNull(domains).describe(
    'The domains that this pool serves. Every domain gets a route in the first frontend, a certificate, and a redirect to HTTPS. Write `http://NAME` to get only the route, or `"*"` to serve all domains that no other pool serves. `NAME/api` matches only that path and the paths below it, and the servers still receive the full path.',
  ),
  ...PROTECTION_KEYS,
  client_limits: clientLimits,
  from: orNull(from).describe(
    "The providers that supply the pool's servers (see [Service discovery](../guides/service-discovery.md)). Default: the cluster.",
  ),
  allow_servers: orNull(allowedServers).describe(
    "The IP addresses or networks that may serve this pool. Members with any other address get no requests, and are also ignored for the pool's replicas and deploys (see [Keys](../guides/keys.md#limit-what-a-member-may-do)). Default: all addresses.",
  ),
  // A member can override this port with its `port` tag.
  port: port
    .default(3000)
    .describe(
      "The application's port on members that run Serf instead of Muster, and on servers that a provider lists without a port.",
    ),
  balance: line
    .regex(
      BALANCE,
      'must be leastconn, roundrobin, static-rr, random, first, source, uri, url_param NAME, hdr(NAME), hash EXPRESSION or rdp-cookie',
    )
    .default('leastconn') // open requests pile up on a server that hangs, so it gets few new ones
    .describe("The load balancing algorithm, as in HAProxy's `balance` directive."),
  mode: mode
    .optional()
    .describe(
      "Set this to `tcp` if the servers don't speak HTTP. Default: the mode of the pool's frontend, or else `http`.",
    ),
  protocol: z
    .enum(['h1', 'h2'], 'must be h1 or h2')
    .default('h1')
    .describe('The HTTP version that the servers speak. Use `h2` for gRPC.'),
  check,
  sticky: orNull(sticky).describe(
    'Enables [sticky sessions](../guides/sticky-sessions.md), which keep a client on the same server. Clients are identified by a `cookie`, by their IP address (`source`), or by a request header.',
  ),
  send_proxy: orNull(z.enum(['v1', 'v2'], 'must be v1 or v2')).describe(
    "Sends the client's IP address to the servers with this version of the PROXY protocol. Default: off.",
  ),
  server_tls: orNull(
    settings({
      verify: z
        .enum(['none', 'required'], 'must be none or required')
        .describe("Whether to verify the servers' certificates. `none` accepts any certificate."),
      ca: unquotedPath
        .optional()
        .describe(
          'A PEM file with the CA certificates to trust. Default: `@system-ca`, the CA certificates installed on this host.',
        ),
    }),
  ).describe('Encrypts the connections from the load balancer to the servers with TLS. Default: off.'),
  reuse_unsafe: flag
    .default(false)
    .describe(
      'Lets POST requests reuse connections to a busy server, which is cheaper than opening new ones. However, a POST then fails if the server closes the connection at that moment, for example when it recycles a worker (see [Load balancer rules](load-balancer.md#reusing-connections-for-post-requests)).',
    ),
  retries,
  hold: section({
    time: duration
      .optional()
      .describe(
        'How long a request may wait for a server. Requests can wait longer while a service is starting, if that service has a volume or scales to zero. `0s` turns waiting off. Default: `10s`, or less if `timeouts.server` is short.',
      ),
    requests: count(10_000)
      .min(1)
      .default(10_000)
      .describe(
        'The maximum number of waiting requests. The waiting requests of all pools together use at most 96 MiB of memory.',
      ),
  }).describe('Queues requests while the pool has no live server.'),
  error_page: orNull(unquotedPath).describe(
    'An HTML file of at most 15 kB, which clients receive with status 503 when no server is available.',
  ),
  slow_start: duration
    .prefault('0s')
    .describe(
      'How long it takes a new server to ramp up to its full share of the traffic. On HAProxy 3.2 and later, `leastconn` could lose a request during a slow start, so Muster uses `random(2)` instead unless `max_connections` is set.',
    ),
  min_servers: count(10_000)
    .default(1)
    .describe(
      "The minimum number of servers to keep in rotation. Muster refuses an operator's drain that would leave fewer. `0` means no minimum.",
    ),
  scale: orNull(poolScale).describe(
    "Scales the pool's servers with the traffic, through an orchestrator or a command of your own (see [Autoscaling](../guides/autoscaling.md)).",
  ),
  outliers: flag
    .default(true)
    .describe(
      'Ejects servers that hang or fail while the others work, and sends less traffic to servers that are much slower than the rest (see [Outlier detection](../internals/outliers.md)).',
    ),
  timeouts: section({
    connect: duration
      .prefault('250ms')
      .describe(
        'The timeout for connecting to a server. If you leave it out, it grows with the [distance to the servers](../guides/health-checks.md#distant-servers).',
      ),
    server: duration
      .optional()
      .describe(
        'How long to wait for data from a server during a request. Default: `30s`, or `1h` in TCP mode. For WebSockets, event streams and gRPC calls, the timeout is 1 hour.',
      ),
    queue: duration
      .optional()
      .describe(
        'How long a request may wait for a free server. Default: the same as `timeouts.server`, or `5s` in TCP mode.',
      ),
  }),
  max_connections: orNull(count(1e6).min(1)).describe(
    "The maximum number of requests that one server handles at a time. Further requests wait in the queue. WebSockets, and responses that have already started, don't count. Default: the `scale.concurrency` of the pool's service, or else no limit.",
  ),
  slots: count(10_000)
    .min(1)
    .default(20)
    .describe(
      'The number of server slots to reserve in HAProxy, if the template uses `slots`. When less than a quarter of them are free (or a tenth, with 1,000 servers or more), Muster adds slots by reloading HAProxy.',
    ),
})

/**
 * Matches the arguments of HAProxy's `bind` directive: an address and its parameters, without a line
 * break.
 */
const BIND = /^(?:\*|[^\s:"'\\#]+|\[[0-9a-fA-F:.]+\])?:\d{1,5}(?: [A-Za-z0-9_.:@/,=+ -]{1,400})?$/
const binds = listOf(
  'must be an address such as :80',
  line.regex(
    BIND,
    'must be an address such as :80, optionally followed by parameters such as ssl crt /etc/site.pem',
  ),
)

const publicHost = line
  .regex(PUBLIC_HOST, 'must be a public domain, such as www.example.org or *.example.org')
  .transform(name => name.toLowerCase())
/**
 * The maximum number of domains in one frontend, from `tls.hosts` and `domains` together. At this
 * limit, a reload takes 3 s and a worker uses 45 MB.
 */
const HOSTS_MAX = 1_000

const routeSettings = settings({
  host: listOf(
    'must be a domain',
    line
      .regex(HOST, 'must be a domain such as www.example.org or *.example.org')
      .transform(name => name.toLowerCase()),
  )
    .prefault([])
    .describe(
      'The domain or list of domains to match. `*.example.org` matches all subdomains of example.org. The port and letter case are ignored. Default: all domains.',
    ),
  path: orNull(
    line
      .regex(/^\/[A-Za-z0-9_.~%+:@/-]{0,250}[*$]?$/, 'must be a path prefix such as /api')
      .transform(prefix => prefix.replace(/\/+$/, '')),
  ).describe(
    'The path prefix to match, in whole segments: `/api` matches /api and /api/x, but not /apis. `/api*` also matches /apis, and `/api$` matches only /api. Default: all paths.',
  ),
  pool: poolName.describe('The pool to which matching requests are sent.'),
})

const frontend = settings({
  bind: binds
    .prefault([])
    .describe(
      'The address or list of addresses to listen on. `:80` listens on both IPv4 and IPv6, and `0.0.0.0:80` only on IPv4. Required unless `tls` is set. With `tls.hosts`, the default is `:80`.',
    ),
  pool: orNull(poolName).describe(
    'The pool for requests that match no route. If there is none, these requests get a 503. Required unless `routes` or `tls.hosts` is set.',
  ),
  mode: mode
    .optional()
    .describe(
      "With `tcp`, the frontend forwards bytes unchanged. Default: the mode of the frontend's pool.",
    ),
  routes: z
    .array(routeSettings, 'must be a list of maps with host, path and pool')
    .max(500, 'must have at most 500 routes')
    .default([])
    .describe('Rules that choose a pool by domain and path. The first matching route is used.'),
  tls: orNull(
    settings({
      hosts: listOf('must be a domain', publicHost)
        .prefault([])
        .describe(
          'The domains for which Muster obtains and renews certificates (see [HTTPS and certificates](../guides/https.md)).',
        ),
      bind: binds
        .prefault(':443')
        .describe('The address or list of addresses on which to listen for TLS connections.'),
      certificates: listOf('must be a path', secret(unquotedPath))
        .prefault([])
        .describe(
          'Your own certificates, as PEM files that contain the certificate, its chain and its key, or as directories of such files. A client gets the certificate that matches the requested domain, or the first certificate if none matches.',
        ),
      min_version: z
        .union([z.literal([1.2, 1.3]), z.literal(['1.2', '1.3'])], 'must be 1.2 or 1.3')
        .transform(String)
        .prefault('1.2')
        .describe('The oldest TLS version to accept.'),
    }),
  ).describe('Terminates TLS in HAProxy.'),
  redirect_to_https: flag
    .default(false)
    .describe(
      'Redirects all plain HTTP requests to the same URL with HTTPS, using status 308. The domains in `tls.hosts` are redirected even without this setting.',
    ),
  accept_proxy: flag
    .default(false)
    .describe(
      'Requires every connection to come from `trusted_proxies` and to start with the PROXY protocol (version 1 or 2). All other connections are closed.',
    ),
})

const RESERVED_COUNTER_MESSAGE = 'Muster uses track-sc1 and track-sc2 itself; use track-sc0 instead'
const LINES_RULE = 'must be a line of HAProxy configuration, a list of lines, or a multi-line string'
/** Custom lines for a section of HAProxy's configuration. Their syntax is left for HAProxy to check. */
const extraLines = z
  .union([text, z.array(text)], LINES_RULE)
  .transform((given, context) => {
    const lines = [given].flat().flatMap(part => part.split(/[\r\n]+/).map(line => line.trim()))
    const header = lines.find(line => SECTIONS.has(line.split(/\s/, 1)[0] ?? ''))
    const message = `"${header}" starts another section, which requires a custom template (see muster template)`
    if (header !== undefined) context.issues.push({ code: 'custom', message, input: given })
    if (lines.some(line => /\btrack-sc[12]\b/.test(line)))
      context.issues.push({ code: 'custom', message: RESERVED_COUNTER_MESSAGE, input: given })
    return lines.filter(line => line !== '')
  })
  .prefault([])

/**
 * The HAProxy-related keys of the `balancer` section. The `config` module adds the keys that belong to
 * other modules.
 */
export const BALANCER_KEYS = {
  template: z
    .union([z.enum(['slots', 'named']), path])
    .default('slots')
    .describe(
      "The template for HAProxy's configuration: `slots`, `named`, or the path of your own Handlebars template. Members can join and leave without a reload if you use `slots`, or if your template lists servers only with `{{#each slots}}`.",
    ),
  haproxy: line
    .optional()
    .describe('The HAProxy executable. Default: `haproxy` in the `PATH`, or else `/usr/sbin/haproxy`.'),
  config: path
    .optional()
    .describe("Where Muster writes HAProxy's configuration file. Default: `<state_dir>/haproxy.cfg`."),
  stats: z
    .union([z.literal(false), address(1936)], 'must be false or an address such as 127.0.0.1:1936')
    .default(false)
    .describe(
      "Serves HAProxy's statistics page at this address, such as `127.0.0.1:1936`. Anyone who can connect to the address sees the names and traffic of all pools, unless you set a password in `extra.stats`.",
    ),
  access_log: z
    .union([z.boolean(), z.literal('syslog'), path], 'must be true, false, syslog or a path')
    .default(true)
    .describe(
      'With `true`, Muster logs one line for every HTTP request, which you can read with `muster logs access`. With `syslog` or the path of a file, the agent also writes the lines there. `false` turns the access log off.',
    ),
  max_connections: count(1e8)
    .min(1)
    .optional()
    .describe(
      "The maximum number of concurrent connections (HAProxy's `maxconn`). Default: 10000, or less if the open file limit is low.",
    ),
  trusted_proxies: networks
    .prefault([])
    .describe(
      "The IP addresses or networks of proxies in front of the load balancer, such as a CDN. Only these proxies are trusted to pass on the client's IP address, the scheme and the request ID.",
    ),
  trusted_hops: count(5)
    .min(1)
    .default(1)
    .describe(
      'The number of proxies that a request passes through before it reaches the load balancer, including one that sends the PROXY protocol. All of them must be in `trusted_proxies`.',
    ),
  frontends: mapOf(frontend).optional(),
  // A pool without settings, such as a bare `web:`, is null in YAML.
  pools: mapOf(pool.or(z.null().transform(() => pool.parse({})))).optional(),
  labels: section({
    hosts: orNull(
      listOf(
        'must be a domain',
        line
          .refine(
            name => name === '*' || HOST.test(name),
            'must be a domain such as www.example.org or *.example.org, or "*"',
          )
          .transform(name => name.toLowerCase()),
      ),
    ).describe(
      'The domains that containers on any host may claim with labels, such as `*.apps.example.org`. A domain that is in `tls.hosts` or in a route must be listed explicitly. By default, containers on this host may claim any domain that is not in `tls.hosts` or in a route, and containers on other hosts may claim none.',
    ),
    pools: listOf('must be the name of a pool', poolName)
      .prefault([])
      .describe('The pools in this file that containers may join with the label `muster.pool`.'),
  }).describe(
    'Limits what containers may claim with their labels (see [Docker containers](../guides/containers.md)).',
  ),
  extra: section({
    global: extraLines.describe("Extra lines for HAProxy's `global` section."),
    defaults: extraLines.describe(
      'Extra lines for the `defaults` section that applies to HTTP frontends and pools.',
    ),
    stats: extraLines.describe(
      'Extra lines for the statistics page, such as `stats auth admin:PASSWORD`. They apply only if `stats` is set.',
    ),
    frontends: mapOf(extraLines)
      .default({})
      .describe(
        'Extra lines for frontends, by frontend name. For example: `{ http: "http-request deny if { path /admin }" }`.',
      ),
    pools: mapOf(extraLines)
      .default({})
      .describe(
        "Extra lines for pools, by pool name. Every line is added to both of the pool's HAProxy backends.",
      ),
  }).describe(
    "Your own lines for HAProxy's configuration. Each value is a single line, a list of lines, or a multi-line string.",
  ),
  plain_pool: poolName
    .optional()
    .describe(
      'The pool for Serf members that have the tag `role=backend` but no `pool` tag. Default: `web`, or else the first pool.',
    ),
  old_workers: section({
    max: count(1000)
      .min(1)
      .default(8)
      .describe(
        'How many old HAProxy processes may still be running more than two minutes after they were replaced. If there are more, the process with the fewest connections is stopped first.',
      ),
    max_age: orNull(duration).describe(
      'How long an old HAProxy process may keep running. Any connections that are still open after this time are closed. Default: no limit.',
    ),
  }).describe(
    'Limits for the old HAProxy processes that remain after a reload. Such a process exits when its last connection closes.',
  ),
  watch: flag
    .default(false)
    .describe(
      "Reloads the agent's configuration and the template whenever they change, as SIGHUP does.",
    ),
  drift: z
    .enum(['restore', 'adopt'], 'must be restore or adopt')
    .default('restore')
    .describe(
      'What to do when someone else changes HAProxy or its configuration file: `restore` undoes the change, and `adopt` keeps it.',
    ),
  data: z
    .record(text, z.json())
    .default({})
    .describe('Your own values, which the template can read as `data`.'),
}
const balancerSettings = settings(BALANCER_KEYS)

type ParsedBalancer = z.output<typeof balancerSettings>
type Mode = z.output<typeof mode>
type ReportProblem = (path: readonly PropertyKey[], message: string) => void

/** Adds defaults that depend on other settings, and checks combinations of settings. */
export function completeBalancerSettings<All extends ParsedBalancer>(
  parsed: All,
  context: z.RefinementCtx,
) {
  const report: ReportProblem = (path, message) => void context.issues.push(conflict(path, message))
  const reportIn = (section: string, name: string): ReportProblem => {
    return (path, message) => report([section, name, ...path], message)
  }
  const modes = resolvePoolModes(parsed)
  const pools = parsed.pools ?? {}
  const [firstPool = DEFAULT_POOL] = Object.keys(pools)
  // The frontend needs no default pool if `pools` is explicitly empty, or if pools are chosen by their
  // `domains`.
  const isByDomains = Object.values(pools).some(({ domains }) => domains !== null)
  const needsPool = !isByDomains && (parsed.pools === undefined || Object.keys(pools).length > 0)
  const http = frontend.parse({ bind: ':80', pool: needsPool ? firstPool : undefined })
  const noTls = frontend.parse({ tls: {} }).tls as NonNullable<ParsedFrontend['tls']>
  const frontends = addDomainRoutes(
    withHttpsDefaults(parsed.frontends ?? { http }, firstPool),
    pools,
    noTls,
    report,
  )
  // If `pools` is omitted, every pool that a frontend refers to is created with default settings.
  const usedNames = new Set(Object.values(frontends).flatMap(listFrontendPools))
  const names = parsed.pools === undefined ? [...usedNames] : Object.keys(pools)
  checkDuplicateBinds(frontends, report)
  if (parsed.plain_pool !== undefined)
    checkNameExists('pool', ['plain_pool'], parsed.plain_pool, names, report)
  for (const name of parsed.labels.pools)
    checkNameExists('pool', ['labels', 'pools'], name, names, report)
  for (const name of parsed.labels.pools.filter(name => pools[name]?.from?.cluster === false))
    report(
      ['labels', 'pools'],
      `containers can only join pool ${name} if its "from" setting includes "cluster: true"`,
    )
  for (const name of Object.keys(parsed.extra.pools))
    checkNameExists('pool', ['extra', 'pools', name], name, names, report)
  for (const name of Object.keys(parsed.extra.frontends))
    checkNameExists('frontend', ['extra', 'frontends', name], name, Object.keys(frontends), report)
  const frontendEntries = Object.entries(frontends).map(([name, settings]) => {
    if (needsPool && listFrontendPools(settings).length === 0)
      report(['frontends', name, 'pool'], 'is required unless the frontend has "routes"')
    if (settings.accept_proxy && parsed.trusted_proxies.length === 0)
      report(
        ['frontends', name, 'accept_proxy'],
        'requires the addresses of your proxies in balancer.trusted_proxies, because any client could otherwise fake its IP address',
      )
    return [name, completeFrontend(settings, modes, names, reportIn('frontends', name))] as const
  })
  const poolEntries = names.map(name => {
    const settings = pools[name] ?? pool.parse({})
    return [
      name,
      completePool(name, settings, modes.get(name) ?? 'http', reportIn('pools', name)),
    ] as const
  })
  const front = {
    hasTls: Object.values(frontends).some(
      ({ tls, bind }) => tls !== null || / ssl\b/.test(bind.join()),
    ),
    hasProxy: parsed.trusted_proxies.length > 0,
  }
  for (const [name, settings] of poolEntries) checkProtections(settings, front, reportIn('pools', name))
  const completePools = Object.fromEntries(poolEntries)
  // Remove the prototype, so that looking up a pool that a member announced as `constructor` doesn't
  // find an inherited property.
  Object.setPrototypeOf(completePools, null)
  const defaultPlainPool = names.includes(DEFAULT_POOL) ? DEFAULT_POOL : (names[0] ?? DEFAULT_POOL)
  return {
    ...(parsed as Omit<All, 'frontends' | 'pools' | 'plain_pool'>),
    frontends: Object.fromEntries(frontendEntries),
    pools: completePools,
    plain_pool: parsed.plain_pool ?? defaultPlainPool,
  }
}

export const balancer = balancerSettings.transform(completeBalancerSettings<ParsedBalancer>)

export type BalancerSettings = z.output<typeof balancer>
export type FrontendSettings = BalancerSettings['frontends'][string]
export type PoolSettings = BalancerSettings['pools'][string]

const DEFAULT_POOL = 'web'

/**
 * Determines the mode of each pool. A pool without a `mode` inherits it from the first frontend that
 * uses the pool and sets a `mode`.
 */
function resolvePoolModes({ pools = {}, frontends = {} }: ParsedBalancer): Map<string, Mode> {
  const modes = new Map<string, Mode>()
  for (const [name, { mode: explicitMode }] of Object.entries(pools))
    if (explicitMode !== undefined) modes.set(name, explicitMode)
  for (const given of Object.values(frontends))
    for (const name of listFrontendPools(given))
      if (given.mode !== undefined && !modes.has(name)) modes.set(name, given.mode)
  return modes
}

type ParsedFrontend = z.output<typeof frontend>

/**
 * Gives each frontend with `tls.hosts` a default `bind` (`:80`) and a default pool. Port 80 is needed
 * because the certificate authority connects to it to validate the domains.
 */
function withHttpsDefaults(
  frontends: Readonly<Record<string, ParsedFrontend>>,
  firstPool: string,
): Record<string, ParsedFrontend> {
  const completed = { ...frontends }
  for (const [name, given] of Object.entries(frontends)) {
    if (given.tls === null || given.tls.hosts.length === 0) continue
    const hasPort80 = Object.values(completed).some(({ bind }) =>
      bind.some(address => /:80(?: |$)/.test(address)),
    )
    const bind = given.bind.length > 0 || hasPort80 || given.mode === 'tcp' ? given.bind : [':80']
    completed[name] = {
      ...given,
      bind,
      pool: listFrontendPools(given).length === 0 ? firstPool : given.pool,
    }
  }
  return completed
}

function listFrontendPools(given: ParsedFrontend): string[] {
  return [given, ...given.routes].flatMap(target => target.pool ?? [])
}

function checkNameExists(
  kind: 'pool' | 'frontend',
  path: PropertyKey[],
  name: string,
  names: readonly string[],
  report: ReportProblem,
): void {
  if (!names.includes(name))
    report(path, `there is no ${kind} "${name}"${formatSpellingHint(name, names)}`)
}

function checkDuplicateBinds(
  frontends: Readonly<Record<string, ParsedFrontend>>,
  report: ReportProblem,
): void {
  const owners = new Map<string, string>()
  const reportTaken = (name: string, key: readonly string[], binds: readonly string[]) => {
    for (const bind of binds) {
      const [address = ''] = bind.split(' ')
      const other = owners.get(address)
      if (other !== undefined)
        report(['frontends', name, ...key], `${address} is already used by frontends.${other}`)
      owners.set(address, name)
    }
  }
  for (const [name, { bind, tls }] of Object.entries(frontends)) {
    reportTaken(name, ['bind'], bind)
    reportTaken(name, ['tls', 'bind'], tls?.bind ?? [])
  }
}

/**
 * The path `/`, which matches every request. It appears as an empty string because the schema strips
 * trailing slashes.
 */
const ROOT_PATH = ''

function completeFrontend(
  parsed: ParsedFrontend,
  modes: ReadonlyMap<string, Mode>,
  poolNames: string[],
  report: ReportProblem,
) {
  const { routes, redirect_to_https: redirects } = parsed
  const pools = listFrontendPools(parsed)
  const frontendMode = parsed.mode ?? modes.get(pools[0] ?? '') ?? 'http'
  checkBindAndTls(parsed, report)
  if (parsed.pool !== null) checkNameExists('pool', ['pool'], parsed.pool, poolNames, report)
  checkRoutes(routes, poolNames, report)
  for (const name of new Set(pools)) {
    const poolMode = modes.get(name) ?? 'http'
    if (poolMode !== frontendMode)
      report(['mode'], `is ${frontendMode}, but pool "${name}" has mode ${poolMode}`)
  }
  if (frontendMode === 'tcp') {
    if (parsed.pool === null) report(['pool'], 'is required in TCP mode')
    if (routes.length > 0) report(['routes'], 'requests cannot be routed by host or path in TCP mode')
    if (redirects) report(['redirect_to_https'], 'requests cannot be redirected in TCP mode')
  }
  const finalRoutes = routes.map(route => ({
    ...route,
    path: route.path === ROOT_PATH ? null : route.path,
  }))
  return { ...parsed, mode: frontendMode, routes: finalRoutes }
}

function checkBindAndTls(parsed: ParsedFrontend, report: ReportProblem): void {
  const { bind, tls, redirect_to_https: redirects } = parsed
  if (bind.length + (tls?.bind.length ?? 0) === 0)
    report(['bind'], 'is required unless "tls" has an address; for example, use ":80"')
  const certificates = (tls?.hosts.length ?? 0) + (tls?.certificates.length ?? 0)
  if (tls !== null && certificates === 0)
    report(['tls'], 'needs either "hosts", such as [example.org], or your own "certificates"')
  if (tls !== null && tls.hosts.length > HOSTS_MAX)
    report(
      ['tls', 'hosts'],
      `at most ${HOSTS_MAX} domains can get a certificate, including those in "domains". Use a wildcard such as *.example.org, which counts as one domain`,
    )
  if (redirects && tls === null)
    report(
      ['redirect_to_https'],
      'cannot redirect to HTTPS, because this frontend has no "tls" setting',
    )
  if (redirects && bind.length === 0)
    report(
      ['redirect_to_https'],
      'has nothing to redirect, because this frontend has no "bind" address for plain HTTP',
    )
}

function checkRoutes(
  routes: ParsedFrontend['routes'],
  poolNames: readonly string[],
  report: ReportProblem,
): void {
  for (const [index, route] of routes.entries()) {
    const isAnyHost = route.host.length === 0
    if (isAnyHost && route.path === null) report(['routes', index], 'needs a host, a path or both')
    if (isAnyHost && route.path === ROOT_PATH)
      report(
        ['routes', index],
        'matches every request; remove the route, and set the frontend\'s "pool" instead',
      )
    checkNameExists('pool', ['routes', index, 'pool'], route.pool, poolNames, report)
  }
}

const HOUR_MS = 3_600_000
const HOLD_MS_MAX = 600_000
/**
 * How much shorter `hold.time` must be than `timeouts.server`. A waiting request has to get its
 * response before HAProxy aborts it at `timeouts.server`.
 */
const HOLD_SPARE_MS = 500

function completePool(
  name: string,
  parsed: z.output<typeof pool>,
  poolMode: Mode,
  report: ReportProblem,
) {
  const { sticky, server_tls: tls, hold } = parsed
  const isTcp = poolMode === 'tcp'
  if (isTcp) checkTcpPool(parsed, report)
  checkHealthCheck(parsed.check, report)
  if (sticky?.header !== undefined && (sticky.cookie ?? sticky.key) !== undefined)
    report(['sticky'], '"header" and "cookie" cannot be used together')
  if (tls?.verify === 'none' && tls.ca !== undefined)
    report(['server_tls', 'ca'], 'has no effect with "verify: none"')
  checkPoolScale(parsed, report)
  // The default timeout is long in TCP mode, because connections to databases or mail servers are often
  // idle for a long time.
  const serverMs = parsed.timeouts.server ?? (isTcp ? HOUR_MS : 30_000)
  const holdMsMax = isTcp ? 0 : Math.max(0, Math.min(HOLD_MS_MAX, serverMs - HOLD_SPARE_MS))
  if (!isTcp && (hold.time ?? 0) > holdMsMax)
    report(
      ['hold', 'time'],
      `must be at least ${HOLD_SPARE_MS} ms shorter than timeouts.server, and at most 10m`,
    )
  const isCookie = sticky !== null && sticky.header === undefined && sticky.source === undefined
  return {
    ...parsed,
    mode: poolMode,
    sticky: isCookie ? { cookie: sticky.cookie ?? 'SRV', key: sticky.key ?? name } : sticky,
    hold: { ...hold, time: Math.min(hold.time ?? 10_000, holdMsMax) },
    timeouts: {
      ...parsed.timeouts,
      server: serverMs,
      queue: parsed.timeouts.queue ?? (isTcp ? 5_000 : serverMs),
    },
  }
}

/** Reports settings that only work with HTTP, because HAProxy doesn't parse requests in TCP mode. */
function checkTcpPool(given: z.output<typeof pool>, report: ReportProblem): void {
  const { sticky, hold, retries, balance } = given
  if (sticky !== null && sticky.source === undefined) report(['sticky'], 'must be "source" in TCP mode')
  if ((hold.time ?? 0) > 0) report(['hold'], 'requests cannot be queued in TCP mode')
  if (given.protocol !== 'h1')
    report(['protocol'], 'has no effect in TCP mode, which forwards bytes unchanged')
  if (given.error_page !== null) report(['error_page'], 'an error page cannot be served in TCP mode')
  if (given.reuse_unsafe) report(['reuse_unsafe'], 'connections cannot be reused in TCP mode')
  if (retries.unsafe)
    report(['retries', 'unsafe'], 'in TCP mode, only connection attempts can be retried, not requests')
  if (/^(?:uri|url_param|hdr)/.test(balance))
    report(['balance'], 'this algorithm needs HTTP requests, so it cannot be used in TCP mode')
}

function checkHealthCheck(
  { tcp, http, host, expect, interval, timeout }: z.output<typeof check>,
  report: ReportProblem,
): void {
  if (tcp !== undefined && http !== null) report(['check'], '"tcp" and "http" cannot be used together')
  if (http === null && host !== null)
    report(['check', 'host'], 'only applies to a health check with "http"')
  if (http === null && expect !== null)
    report(['check', 'expect'], 'only applies to a health check with "http"')
  if (interval === 0) report(['check', 'interval'], 'must be longer than 0')
  if (timeout === 0) report(['check', 'timeout'], 'must be longer than 0')
}

function checkPoolScale(parsed: z.output<typeof pool>, report: ReportProblem): void {
  const { scale, max_connections } = parsed
  if (scale !== null && scale.min < scale.max && (scale.concurrency ?? max_connections) === null)
    report(
      ['scale'],
      'needs "concurrency", because Muster cannot measure the load on replicas that it does not run. Set it to the number of requests that one replica can handle at a time: workers × threads, or about 3 for an application with an event loop',
    )
  const orchestrators = listOrchestrators(parsed.from)
  if (scale !== null && scale.command === undefined && orchestrators.length !== 1)
    report(
      ['scale'],
      orchestrators.length === 0
        ? '"command" is missing. You can only omit it if the pool\'s servers come from swarm, nomad or kubernetes, or from consul with nomad_job'
        : `needs "command", because the pool has several orchestrators: ${orchestrators.join(', ')}`,
    )
}

/** How long a client stays limited to a few requests after it blocked or flooded a server. */
export const LIMITED_MINUTES = 10

/**
 * HAProxy responds to this path itself, so that `muster status` can test whether a site is reachable
 * even while its service is asleep.
 */
export const PROBE_PATH = '/.well-known/muster-probe'
