/** The section `balancer` of `muster.yaml`. Durations are parsed to milliseconds. */
import * as z from 'zod'
import {
  hintFor,
  HOST,
  isDomainWithPath,
  normalDomain,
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
import { orchestratorsIn, from, poolScale } from '../../pool/schema.ts'
import { withDomains } from './domains.ts'
import { checkProtections, PROTECTION_KEYS, visitorLimits } from './protections.ts'
import { SECTIONS } from './sections.ts'

export { PROTECTION_KEYS, visitorLimits }

const mode = z.enum(['http', 'tcp'], 'takes http or tcp')

const STATUSES = /^[1-5]\d\d(?:-[1-5]\d\d)?(?:,[1-5]\d\d(?:-[1-5]\d\d)?){0,9}$/
const STATUSES_RULE = 'takes a status such as 200, or 200-299,301'

const check = section({
  tcp: z
    .literal(true, 'takes true')
    .optional() // no effect: it is the default
    .describe('Default: a server is up when its port is open.'),
  http: orNull(text.regex(/^\/[!$-&(-[\]-~\xa1-\xff]*$/, 'takes a path such as /health')).describe(
    'A path for an HTTP check. A server is up when it answers a GET with 200 to 399.',
  ),
  host: orNull(line.regex(/^[A-Za-z0-9.:[\]-]+$/, 'is not a host name')).describe('The `Host` header.'),
  expect: orNull(
    z
      .union([z.int().min(100).max(599), text], STATUSES_RULE)
      .transform(String)
      .refine(codes => STATUSES.test(codes), STATUSES_RULE),
  ).describe('The good statuses of an HTTP check: `200`, `200-299`, `200,301-302`. Default 200-399.'),
  port: orNull(port).describe("The port to check. Default: the server's own port."),
  interval: duration.prefault('1s').describe('The pause between two checks.'),
  timeout: duration
    .prefault('500ms')
    .describe(
      'A server that answers nothing for this long, and at least for 1 s, is ejected. In mode tcp, or with `outliers: false`: a check that takes longer has failed.',
    ),
  fall: count(100)
    .min(1)
    .default(2)
    .describe('This many failures in a row take a server out of traffic.'),
  rise: count(100).min(1).default(1).describe('This many good checks in a row bring it back.'),
})

const retries = section({
  attempts: count(10)
    .default(1)
    .describe(
      'How often a GET, HEAD or OPTIONS is sent again after its server has died without a response. ' +
        '0: never. Failed connections do not count.',
    ),
  unsafe: flag
    .default(false)
    .describe('Retry POST and all other methods, too. The application must tolerate a request twice.'),
})

const cookieName = text.regex(/^[A-Za-z0-9_-]{1,64}$/, 'is not a cookie name')
const cookieKey = text.regex(/^[A-Za-z0-9_.-]{1,128}$/, 'takes letters, digits, . _ -')
const headerName = text.regex(/^[A-Za-z0-9_-]{1,64}$/, 'is not the name of a header')
/** Identifies a client by its address (`source`), by a header, or else by a cookie. */
type Sticky = Partial<Record<'cookie' | 'key' | 'header', string | undefined>> & { source?: true }
const sticky = z
  .union(
    [
      z
        .enum(['cookie', 'source'])
        .transform(kind => (kind === 'source' ? { source: true as const } : {})), // {}: by a cookie
      settings({
        cookie: cookieName.optional().describe('The name of the cookie. Default SRV.'),
        key: cookieKey
          .optional()
          .describe("The cookie's key, the same on all balancers. Default: the pool's name."),
        header: headerName.optional().describe('The name of a header that identifies the client.'),
      }),
    ],
    'takes cookie, source, or a map with cookie and key, or with header',
  )
  .transform((given): Sticky => given) // one type for all forms

const BALANCE =
  /^(?:leastconn|roundrobin|static-rr|random|first|source|uri|url_param|hdr|hash|rdp-cookie)(?:[ (][A-Za-z0-9_.,() -]*)?$/

/** Hosts get the list in one entry of the shared state. That leaves room for about 50 IPv4 addresses. */
const allowedServers = networks.refine(
  list => list.join().length <= 700,
  'is too long; write networks, such as 10.0.1.0/24',
)

export const domains = listOf(
  'takes a name',
  line
    .overwrite(normalDomain)
    .refine(
      isDomainWithPath,
      'takes shop.example.org, shop.example.org/api, http://shop.example.org for a name without HTTPS, or "*" for all other names',
    ),
)

/** A pool of servers for the same requests. */
const pool = settings({
  domains: orNull(domains).describe(
    'The host names of the pool. Each gets a route in the first frontend, a certificate, and a redirect to HTTPS. ' +
      '`http://NAME` gets only the route. `"*"` makes it the pool for all other names. `NAME/api` takes only that path and those below it. The servers get the whole path.',
  ),
  ...PROTECTION_KEYS,
  client_limits: visitorLimits,
  from: orNull(from).describe(
    'Where the servers come from ([providers.md](../guides/service-discovery.md)). Default: the cluster.',
  ),
  allow_servers: orNull(allowedServers).describe(
    'The addresses or networks that may serve the pool. Only members with such an address count for its replicas and deploys ([keys.md](../guides/keys.md#limit-what-a-member-may-do)). Default: all.',
  ),
  // A member can set another port with the tag `port`.
  port: port
    .default(3000)
    .describe(
      "The application's port on members that run Serf, not Muster, and of listed servers without one.",
    ),
  balance: line
    .regex(
      BALANCE,
      'takes leastconn, roundrobin, static-rr, random, first, source, uri, url_param NAME, hdr(NAME), hash EXPRESSION or rdp-cookie',
    )
    .default('leastconn') // a server that hangs gets the fewest requests
    .describe("HAProxy's `balance`."),
  mode: mode
    .optional()
    .describe('`tcp` if it is not HTTP. Default: the mode of its frontend, else http.'),
  protocol: z
    .enum(['h1', 'h2'], 'takes h1 or h2')
    .default('h1')
    .describe('The HTTP version that the servers speak. `h2` is for gRPC.'),
  check,
  sticky: orNull(sticky).describe(
    'Keep a client on its server: by a `cookie`, by its address (`source`), or by a header of its requests.',
  ),
  send_proxy: orNull(z.enum(['v1', 'v2'], 'takes v1 or v2')).describe(
    "Send the client's address to servers by the PROXY protocol. Default: off.",
  ),
  server_tls: orNull(
    settings({
      verify: z
        .enum(['none', 'required'], 'takes none or required')
        .describe('`none`: trust any certificate.'),
      ca: unquotedPath
        .optional()
        .describe(
          "A PEM file with the trusted CA certificates. Default `@system-ca`: this host's own.",
        ),
    }),
  ).describe('TLS to servers. Default: off.'),
  reuse_unsafe: flag
    .default(false)
    .describe(
      'POSTs share connections to a busy server, which costs less. A POST then fails if the server closes its connection just then, as a recycled worker does ([balancer.md](balancer.md#many-posts)).',
    ),
  retries,
  hold: section({
    time: duration
      .optional()
      .describe(
        'The longest wait, unless a service with data or `min: 0` is starting. `0s`: none. Default 10s, or less if `timeouts.server` is short.',
      ),
    requests: count(10_000)
      .min(1)
      .default(10_000)
      .describe('The maximum number of waiting requests. All pools together use at most 96 MiB.'),
  }).describe('Requests wait while the pool has no live server.'),
  error_page: orNull(unquotedPath).describe(
    'An HTML file of at most 15 kB. Visitors get it with status 503 if no server is available.',
  ),
  slow_start: duration
    .prefault('0s')
    .describe(
      'The time until a new server gets its full share of traffic. From HAProxy 3.2 on, ' +
        '`leastconn` then becomes `random(2)`, unless `max_connections` is set, because it could lose a request.',
    ),
  min_servers: count(10_000)
    .default(1)
    .describe(
      'Operators cannot take servers out of traffic if fewer than this would remain. 0: no limit.',
    ),
  scale: orNull(poolScale).describe(
    'Lets an orchestrator or a command run as many servers as the traffic needs ([scaling.md](../guides/autoscaling.md)).',
  ),
  outliers: flag
    .default(true)
    .describe(
      'Servers that hang or fail while others answer are ejected, and much slower ones get less traffic ([outliers.md](../internals/outliers.md)).',
    ),
  timeouts: section({
    connect: duration.prefault('250ms').describe('The time limit for a connection to a server.'),
    server: duration
      .optional()
      .describe(
        'The longest silence of a server while a request runs. Default 30s, in mode tcp 1h. ' +
          'WebSockets, event streams and gRPC have 1h.',
      ),
    queue: duration
      .optional()
      .describe(
        'How long a request waits for a free server. Default: `timeouts.server`, in mode tcp 5s.',
      ),
  }),
  max_connections: orNull(count(1e6).min(1)).describe(
    "Maximum number of requests that a server works on at one time. Others wait in the queue. WebSockets and responses that have begun do not count. Default: the `scale.concurrency` of the pool's service, else no limit.",
  ),
  slots: count(10_000)
    .min(1)
    .default(20)
    .describe(
      'Places for servers, if the template uses `slots`. If less than a quarter is free (a tenth from 1,000 servers), a reload adds more.',
    ),
})

/** The text after HAProxy's `bind`: an address and its parameters, without a line end. */
const BIND = /^(?:\*|[^\s:"'\\#]+|\[[0-9a-fA-F:.]+\])?:\d{1,5}(?: [A-Za-z0-9_.:@/,=+ -]{1,400})?$/
const binds = listOf(
  'takes an address such as :80',
  line.regex(BIND, 'takes an address such as :80, and parameters such as ssl crt /etc/site.pem'),
)

const publicHost = line
  .regex(
    PUBLIC_HOST,
    'takes a name such as www.example.org or *.example.org, without https:// and in ASCII',
  )
  .transform(name => name.toLowerCase())
/** The limit of `tls.hosts` and `domains` in one frontend. With so many, a reload takes 3 s, and a worker 45 MB. */
const HOSTS_MAX = 1_000

const routeSettings = settings({
  host: listOf(
    'takes a name',
    line.regex(HOST, 'takes www.example.org or *.example.org').transform(name => name.toLowerCase()),
  )
    .prefault([])
    .describe(
      'One or a list. `*.example.org` is all names below example.org. Port and case are ignored. Default: all.',
    ),
  path: orNull(
    line
      .regex(/^\/[A-Za-z0-9_.~%+:@/-]{0,250}[*$]?$/, 'takes the beginning of a path, such as /api')
      .transform(prefix => prefix.replace(/\/+$/, '')),
  ).describe(
    'The beginning of the path, in whole segments: `/api` takes /api and /api/x, not /apis. `/api*` takes /apis, too. `/api$` takes only /api. Default: any.',
  ),
  pool: poolName.describe('Where these requests go.'),
})

const frontend = settings({
  bind: binds
    .prefault([])
    .describe(
      'The address to listen on; one or a list. `:80` is IPv4 and IPv6, `0.0.0.0:80` only IPv4. Needed without `tls`. With `tls.hosts`, the default is `:80`.',
    ),
  pool: orNull(poolName).describe(
    'The pool for requests that fit no route. Without it they get a 503. Needed without `routes` or `tls.hosts`.',
  ),
  mode: mode.optional().describe('`tcp` forwards bytes unchanged. Default: the mode of its pool.'),
  routes: z
    .array(routeSettings, 'takes a list of maps with host, path and pool')
    .max(500, 'takes at most 500 routes')
    .default([])
    .describe('Choose a pool by host and path. The first route that fits is used.'),
  tls: orNull(
    settings({
      hosts: listOf('takes a name', publicHost)
        .prefault([])
        .describe(
          'Muster gets a certificate for each of these names, and renews it ([https.md](../guides/https.md)).',
        ),
      bind: binds.prefault(':443').describe('The address to listen on with TLS; one or a list.'),
      certificates: listOf('takes a path', secret(unquotedPath))
        .prefault([])
        .describe(
          'Your own PEM files with certificate, chain and key, or directories of them. The client gets the certificate ' +
            'for the host name. The first one is for all other names.',
        ),
      min_version: z
        .union([z.literal([1.2, 1.3]), z.literal(['1.2', '1.3'])], 'takes 1.2 or 1.3')
        .transform(String)
        .prefault('1.2')
        .describe('The oldest TLS version.'),
    }),
  ).describe('HAProxy accepts TLS connections and decrypts them.'),
  redirect_to_https: flag
    .default(false)
    .describe('Requests without TLS are redirected (308) to the same URL with TLS.'),
  accept_proxy: flag
    .default(false)
    .describe(
      'Connections begin with the PROXY protocol, version 1 or 2, and come from `trusted_proxies`. Any other connection is closed.',
    ),
})

const COUNTER_IS_TAKEN = 'Muster counts with track-sc1 and track-sc2; write track-sc0'
const LINES_RULE = 'takes a line for HAProxy, a list of lines, or a text of several lines'
/** Lines for a section of HAProxy's file. HAProxy itself checks them. */
const extraLines = z
  .union([text, z.array(text)], LINES_RULE)
  .transform((given, context) => {
    const lines = [given].flat().flatMap(part => part.split(/[\r\n]+/).map(line => line.trim()))
    const header = lines.find(line => SECTIONS.has(line.split(/\s/, 1)[0] ?? ''))
    const message = `"${header}" begins another section; that needs a template of your own (muster template)`
    if (header !== undefined) context.issues.push({ code: 'custom', message, input: given })
    if (lines.some(line => /\btrack-sc[12]\b/.test(line)))
      context.issues.push({ code: 'custom', message: COUNTER_IS_TAKEN, input: given })
    return lines.filter(line => line !== '')
  })
  .prefault([])

/**
 * The keys of the section `balancer` that are about HAProxy. The module `config` adds the keys of other
 * modules.
 */
export const BALANCER_KEYS = {
  template: z
    .union([z.enum(['slots', 'named']), path])
    .default('slots')
    .describe(
      '`slots`, `named`, or the path of your own Handlebars template. With `slots`, or if your ' +
        'template lists servers only with `{{#each slots}}`, members join and leave without a reload.',
    ),
  haproxy: line.optional().describe('The program. Default: `haproxy` in PATH, else /usr/sbin/haproxy.'),
  config: path
    .optional()
    .describe('The file that is written for HAProxy. Default `<state_dir>/haproxy.cfg`.'),
  stats: z
    .union([z.literal(false), address(1936)], 'takes an address such as 127.0.0.1:1936, or false')
    .prefault('127.0.0.1:1936')
    .describe('The address of the statistics page. `false` switches it off.'),
  access_log: z
    .union([z.boolean(), z.literal('syslog'), path], 'takes true, false, syslog or a path')
    .default(true)
    .describe(
      '`true`: one line for each HTTP request, for `muster logs access`. `syslog`, or the path of a file: ' +
        'the agent also writes them there. `false`: none.',
    ),
  max_connections: count(1e8)
    .min(1)
    .optional()
    .describe("HAProxy's `maxconn`. Default: 10000, or less if the descriptor limit is low."),
  trusted_proxies: networks
    .prefault([])
    .describe(
      "The addresses or networks of proxies in front, such as a CDN. Only they can name the visitor's address, the scheme and the request id.",
    ),
  trusted_hops: count(5)
    .min(1)
    .default(1)
    .describe(
      'The number of proxies in a row that a request passes. Each must be in `trusted_proxies`. The sender of the PROXY protocol is one of them.',
    ),
  frontends: mapOf(frontend).optional(),
  // Without settings, as in `web:`, a pool is null.
  pools: mapOf(pool.or(z.null().transform(() => pool.parse({})))).optional(),
  labels: section({
    hosts: orNull(
      listOf(
        'takes a name',
        line
          .refine(
            name => name === '*' || HOST.test(name),
            'takes www.example.org, *.example.org or "*"',
          )
          .transform(name => name.toLowerCase()),
      ),
    ).describe(
      'The host names that containers of all hosts may take, such as `*.apps.example.org`. A name of `tls.hosts` or of a route ' +
        'must be listed itself. Default: containers of this host take any other name, those of other hosts none.',
    ),
    pools: listOf('takes a pool', poolName)
      .prefault([])
      .describe('The pools of this file that containers may enter by the label `muster.pool`.'),
  }).describe('What the labels of containers may ask for ([containers.md](../guides/containers.md)).'),
  extra: section({
    global: extraLines.describe('Lines for the section `global`.'),
    defaults: extraLines.describe('Lines for the section `defaults` of HTTP frontends and pools.'),
    stats: extraLines.describe('Lines for the statistics page, such as `stats auth admin:PASSWORD`.'),
    frontends: mapOf(extraLines)
      .default({})
      .describe('Lines for frontends, by name: `{ http: "http-request deny if { path /admin }" }`.'),
    pools: mapOf(extraLines)
      .default({})
      .describe('Lines for pools, by name. Each line is in both backends of the pool.'),
  }).describe("Your own lines for HAProxy's file: a line, a list, or a text of several lines."),
  plain_pool: poolName
    .optional()
    .describe(
      'The pool of Serf members with `role=backend` and no `pool` tag. Default: `web`, or the first.',
    ),
  old_workers: section({
    max: count(1000)
      .min(1)
      .default(8)
      .describe(
        'The maximum number of those that stay for long. The one with the fewest connections is ended first.',
      ),
    max_age: orNull(duration).describe(
      'The maximum lifetime. Connections that are still open then are closed. Default: no limit.',
    ),
  }).describe('HAProxy processes from before a reload. They end when their last connection ends.'),
  watch: flag
    .default(false)
    .describe('Read `muster.yaml` and the template again when they change, as SIGHUP does.'),
  drift: z
    .enum(['restore', 'adopt'], 'takes restore or adopt')
    .default('restore')
    .describe('`restore`: undo changes that others make to HAProxy or its file. `adopt`: keep them.'),
  data: z.record(text, z.json()).default({}).describe('Your own values for the template, as `data`.'),
}
const balancerSettings = settings(BALANCER_KEYS)

type Given = z.output<typeof balancerSettings>
type Mode = z.output<typeof mode>
type ReportProblem = (path: readonly PropertyKey[], message: string) => void

/** Adds defaults that depend on other settings, and checks combinations of settings. */
export function completeBalancer<All extends Given>(given: All, context: z.RefinementCtx) {
  const report: ReportProblem = (path, message) => void context.issues.push(conflict(path, message))
  const reportIn = (section: string, name: string): ReportProblem => {
    return (path, message) => report([section, name, ...path], message)
  }
  const modes = modesOf(given)
  const pools = given.pools ?? {}
  const [firstPool = DEFAULT_POOL] = Object.keys(pools)
  // An empty list of pools, and pools with `domains`, need no pool for all other requests.
  const isByDomains = Object.values(pools).some(({ domains }) => domains !== null)
  const needsPool = !isByDomains && (given.pools === undefined || Object.keys(pools).length > 0)
  const http = frontend.parse({ bind: ':80', pool: needsPool ? firstPool : undefined })
  const noTls = frontend.parse({ tls: {} }).tls as NonNullable<GivenFrontend['tls']>
  const frontends = withDomains(
    withHttpsDefaults(given.frontends ?? { http }, firstPool),
    pools,
    noTls,
    report,
  )
  // Without `pools`, each pool that a frontend names has default settings.
  const usedNames = new Set(Object.values(frontends).flatMap(poolsOf))
  const names = given.pools === undefined ? [...usedNames] : Object.keys(pools)
  checkAddresses(frontends, report)
  if (given.plain_pool !== undefined) checkName('pool', ['plain_pool'], given.plain_pool, names, report)
  for (const name of given.labels.pools) checkName('pool', ['labels', 'pools'], name, names, report)
  for (const name of given.labels.pools.filter(name => pools[name]?.from?.cluster === false))
    report(
      ['labels', 'pools'],
      `containers can enter pool ${name} only with "cluster: true" in its "from"`,
    )
  for (const name of Object.keys(given.extra.pools))
    checkName('pool', ['extra', 'pools', name], name, names, report)
  for (const name of Object.keys(given.extra.frontends))
    checkName('frontend', ['extra', 'frontends', name], name, Object.keys(frontends), report)
  const frontendEntries = Object.entries(frontends).map(([name, settings]) => {
    if (needsPool && poolsOf(settings).length === 0)
      report(['frontends', name, 'pool'], 'is needed, or "routes"')
    if (settings.accept_proxy && given.trusted_proxies.length === 0)
      report(
        ['frontends', name, 'accept_proxy'],
        'needs the addresses of its senders in balancer.trusted_proxies, or each visitor could choose his address',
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
    hasProxy: given.trusted_proxies.length > 0,
  }
  for (const [name, settings] of poolEntries) checkProtections(settings, front, reportIn('pools', name))
  const completePools = Object.fromEntries(poolEntries)
  // Members can announce a pool named `constructor`. Without a prototype, it is not found here.
  Object.setPrototypeOf(completePools, null)
  const defaultPlainPool = names.includes(DEFAULT_POOL) ? DEFAULT_POOL : (names[0] ?? DEFAULT_POOL)
  return {
    ...(given as Omit<All, 'frontends' | 'pools' | 'plain_pool'>),
    frontends: Object.fromEntries(frontendEntries),
    pools: completePools,
    plain_pool: given.plain_pool ?? defaultPlainPool,
  }
}

export const balancer = balancerSettings.transform(completeBalancer<Given>)

export type BalancerSettings = z.output<typeof balancer>
export type FrontendSettings = BalancerSettings['frontends'][string]
export type PoolSettings = BalancerSettings['pools'][string]

const DEFAULT_POOL = 'web'

/**
 * Finds the mode of each pool. A pool without its own `mode` takes it from the first frontend that uses
 * the pool and has a `mode`.
 */
function modesOf({ pools = {}, frontends = {} }: Given): Map<string, Mode> {
  const modes = new Map<string, Mode>()
  for (const [name, { mode: own }] of Object.entries(pools)) if (own !== undefined) modes.set(name, own)
  for (const given of Object.values(frontends))
    for (const name of poolsOf(given))
      if (given.mode !== undefined && !modes.has(name)) modes.set(name, given.mode)
  return modes
}

type GivenFrontend = z.output<typeof frontend>

/**
 * Gives each frontend with `tls.hosts` a default `bind` (`:80`) and a default pool. Port 80 is needed
 * because the certificate authority validates the host names there.
 */
function withHttpsDefaults(
  frontends: Readonly<Record<string, GivenFrontend>>,
  firstPool: string,
): Record<string, GivenFrontend> {
  const completed = { ...frontends }
  for (const [name, given] of Object.entries(frontends)) {
    if (given.tls === null || given.tls.hosts.length === 0) continue
    const hasPort80 = Object.values(completed).some(({ bind }) =>
      bind.some(address => /:80(?: |$)/.test(address)),
    )
    const bind = given.bind.length > 0 || hasPort80 || given.mode === 'tcp' ? given.bind : [':80']
    completed[name] = { ...given, bind, pool: poolsOf(given).length === 0 ? firstPool : given.pool }
  }
  return completed
}

function poolsOf(given: GivenFrontend): string[] {
  return [given, ...given.routes].flatMap(target => target.pool ?? [])
}

function checkName(
  kind: 'pool' | 'frontend',
  path: PropertyKey[],
  name: string,
  names: readonly string[],
  report: ReportProblem,
): void {
  if (!names.includes(name)) report(path, `there is no ${kind} "${name}"${hintFor(name, names)}`)
}

function checkAddresses(
  frontends: Readonly<Record<string, GivenFrontend>>,
  report: ReportProblem,
): void {
  const owners = new Map<string, string>()
  const reportTaken = (name: string, key: readonly string[], binds: readonly string[]) => {
    for (const bind of binds) {
      const [address = ''] = bind.split(' ')
      const other = owners.get(address)
      if (other !== undefined)
        report(['frontends', name, ...key], `${address} is taken by frontends.${other}`)
      owners.set(address, name)
    }
  }
  for (const [name, { bind, tls }] of Object.entries(frontends)) {
    reportTaken(name, ['bind'], bind)
    reportTaken(name, ['tls', 'bind'], tls?.bind ?? [])
  }
}

/**
 * The path `/`, which matches every request. It is empty here, because the schema removes a trailing
 * slash.
 */
const ROOT = ''

function completeFrontend(
  given: GivenFrontend,
  modes: ReadonlyMap<string, Mode>,
  poolNames: string[],
  report: ReportProblem,
) {
  const { bind, tls, routes, redirect_to_https: redirects } = given
  const pools = poolsOf(given)
  const frontendMode = given.mode ?? modes.get(pools[0] ?? '') ?? 'http'
  if (bind.length + (tls?.bind.length ?? 0) === 0)
    report(['bind'], 'is needed, such as ":80", unless "tls" has one')
  const certificates = (tls?.hosts.length ?? 0) + (tls?.certificates.length ?? 0)
  if (tls !== null && certificates === 0)
    report(['tls'], 'needs "hosts", such as [example.org], or your own "certificates"')
  if (tls !== null && tls.hosts.length > HOSTS_MAX)
    report(
      ['tls', 'hosts'],
      `at most ${HOSTS_MAX} names get a certificate, those in "domains" included. Use a wildcard such as *.example.org, which counts as one`,
    )
  if (redirects && tls === null)
    report(['redirect_to_https'], 'there is no "tls" in this frontend to redirect to')
  if (redirects && bind.length === 0)
    report(['redirect_to_https'], 'there is no "bind" without TLS to redirect from')
  if (given.pool !== null) checkName('pool', ['pool'], given.pool, poolNames, report)
  for (const [index, route] of routes.entries()) {
    const isAnyHost = route.host.length === 0
    if (isAnyHost && route.path === null) report(['routes', index], 'takes a host, a path or both')
    if (isAnyHost && route.path === ROOT)
      report(['routes', index], 'fits every request; write its pool as "pool" of the frontend')
    checkName('pool', ['routes', index, 'pool'], route.pool, poolNames, report)
  }
  for (const name of new Set(pools)) {
    const poolMode = modes.get(name) ?? 'http'
    if (poolMode !== frontendMode)
      report(['mode'], `${frontendMode}, but pool "${name}" has mode ${poolMode}`)
  }
  if (frontendMode === 'tcp') {
    if (given.pool === null) report(['pool'], 'is needed in mode tcp')
    if (routes.length > 0) report(['routes'], 'mode tcp has neither hosts nor paths')
    if (redirects) report(['redirect_to_https'], 'mode tcp cannot redirect')
  }
  const finalRoutes = routes.map(route => ({
    ...route,
    path: route.path === ROOT ? null : route.path,
  }))
  return { ...given, mode: frontendMode, routes: finalRoutes }
}

const HOUR_MS = 3_600_000
const HOLD_MS_MAX = 600_000
/**
 * The minimum gap between `hold.time` and the longer `timeouts.server`. A waiting request must get its
 * response before HAProxy ends it at `timeouts.server`.
 */
const HOLD_SPARE_MS = 500

function completePool(
  name: string,
  given: z.output<typeof pool>,
  poolMode: Mode,
  report: ReportProblem,
) {
  const { sticky, server_tls: tls, hold } = given
  const isTcp = poolMode === 'tcp'
  if (isTcp) checkTcp(given, report)
  checkHealthCheck(given.check, report)
  if (sticky?.header !== undefined && (sticky.cookie ?? sticky.key) !== undefined)
    report(['sticky'], '"header" and "cookie" exclude each other')
  if (tls?.verify === 'none' && tls.ca !== undefined)
    report(['server_tls', 'ca'], 'has no effect with "verify: none"')
  const { scale, max_connections } = given
  if (scale !== null && scale.min < scale.max && (scale.concurrency ?? max_connections) === null)
    report(
      ['scale'],
      'needs "concurrency", because no agent measures these replicas. Write workers × threads of one replica, or about 3 for an event loop',
    )
  const orchestrators = orchestratorsIn(given.from)
  if (scale !== null && scale.command === undefined && orchestrators.length !== 1)
    report(
      ['scale'],
      orchestrators.length === 0
        ? '"command" is missing. Only a pool from swarm, nomad or kubernetes needs none, or one from consul with nomad_job'
        : `needs "command", because the pool has several orchestrators: ${orchestrators.join(', ')}`,
    )
  // Connections to databases or mail servers are often silent for a long time.
  const serverMs = given.timeouts.server ?? (isTcp ? HOUR_MS : 30_000)
  const holdMsMax = isTcp ? 0 : Math.max(0, Math.min(HOLD_MS_MAX, serverMs - HOLD_SPARE_MS))
  if (!isTcp && (hold.time ?? 0) > holdMsMax)
    report(
      ['hold', 'time'],
      `must be at least ${HOLD_SPARE_MS} ms below timeouts.server, and at most 10m`,
    )
  const isCookie = sticky !== null && sticky.header === undefined && sticky.source === undefined
  return {
    ...given,
    mode: poolMode,
    sticky: isCookie ? { cookie: sticky.cookie ?? 'SRV', key: sticky.key ?? name } : sticky,
    hold: { ...hold, time: Math.min(hold.time ?? 10_000, holdMsMax) },
    timeouts: {
      ...given.timeouts,
      server: serverMs,
      queue: given.timeouts.queue ?? (isTcp ? 5_000 : serverMs),
    },
  }
}

/** Reports settings that need HTTP requests. In mode tcp HAProxy sees only connections. */
function checkTcp(given: z.output<typeof pool>, report: ReportProblem): void {
  const { sticky, hold, retries, balance } = given
  if (sticky !== null && sticky.source === undefined) report(['sticky'], 'mode tcp takes source only')
  if ((hold.time ?? 0) > 0) report(['hold'], 'mode tcp has no requests that could wait')
  if (given.protocol !== 'h1') report(['protocol'], 'mode tcp forwards bytes unchanged')
  if (given.error_page !== null) report(['error_page'], 'mode tcp cannot answer with a page')
  if (given.reuse_unsafe) report(['reuse_unsafe'], 'mode tcp cannot share connections')
  if (retries.unsafe) report(['retries', 'unsafe'], 'mode tcp retries connections only')
  if (/^(?:uri|url_param|hdr)/.test(balance)) report(['balance'], 'mode tcp cannot see requests')
}

function checkHealthCheck(
  { tcp, http, host, expect, interval, timeout }: z.output<typeof check>,
  report: ReportProblem,
): void {
  if (tcp !== undefined && http !== null) report(['check'], '"tcp" and "http" exclude each other')
  if (http === null && host !== null) report(['check', 'host'], 'is for a check with "http"')
  if (http === null && expect !== null) report(['check', 'expect'], 'is for a check with "http"')
  if (interval === 0) report(['check', 'interval'], 'must be longer than 0')
  if (timeout === 0) report(['check', 'timeout'], 'must be longer than 0')
}
