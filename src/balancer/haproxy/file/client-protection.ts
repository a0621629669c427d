/**
 * Generates the frontend lines that protect against untrusted clients, by limiting each client's
 * connections and sanitizing request headers.
 */
import {
  type BalancerConfig,
  resolveFrontendName,
  REFUSED_TABLE,
  CLIENTS_TABLE,
} from '../config/config.ts'
import { hasAccessRestrictions } from '../config/protections.ts'
import { type FrontendSettings, PROBE_PATH } from '../config/schema.ts'

/**
 * The sections that declare the stick tables in which each IP address's connections are counted.
 * `gpc0_rate` counts the address's requests that have an `X-Forwarded-For` header, which
 * `muster doctor` uses.
 */
export const TABLE_LINES = [
  `backend ${CLIENTS_TABLE}`,
  '    stick-table type ipv6 size 100k expire 1m store conn_cur,gpc0_rate(1m)',
  `backend ${REFUSED_TABLE}`,
  '    stick-table type integer size 1k store conn_cnt',
]

/**
 * The HAProxy expression that identifies a client: its IPv4 address, or its whole /64 network for IPv6.
 */
export const CLIENT_KEY = 'src,ipmask(32,64)'
/**
 * The HAProxy expression for a request's `Content-Length`. It saturates at 2^63 - 1, whereas
 * `req.hdr_val` would wrap around at 32 bits.
 */
export const BODY_LENGTH = 'req.hdr(content-length),add(0)'
/**
 * The fraction of `maxconn` above which HAProxy limits the connections of each IP address. There is no
 * limit below this fraction, because many users can share one address.
 */
export const NEARLY_FULL = 0.8

/**
 * Returns the lines that limit the connections of each IP address. While HAProxy is nearly full, an
 * address may have at most as many connections as are still free. Refused connections are counted in a
 * stick table, because HAProxy's own counter also includes connections that the operator's rules
 * reject.
 */
export function connectionLimitLines(
  frontend: FrontendSettings,
  config: BalancerConfig,
  maxconn: number,
): string[] {
  // With the PROXY protocol, the client's address is only known in `session` rules, not yet in
  // `connection` rules.
  const rule = `tcp-request ${frontend.accept_proxy ? 'session' : 'connection'}`
  const counts = Object.keys(config.frontends).map((name, index) => {
    const sum = index === 0 ? '' : ',add(sess.muster_used)'
    return `${rule} set-var(sess.muster_used) fe_conn(${resolveFrontendName(name, config)})${sum}`
  })
  const isNearlyFull = `{ var(sess.muster_used) -m int gt ${Math.floor(maxconn * NEARLY_FULL)} }`
  const hasTooMany = `{ sc2_conn_cur,add(sess.muster_used) gt ${maxconn} }`
  const isRefused = `${isNearlyFull} ${hasTooMany}${untrustedCondition(frontend, config)}`
  return [
    ...config.trusted_proxies.map(network => `acl muster.trusted src ${network}`),
    // This rule runs before HAProxy reads the PROXY header, so `src` is still the address of the proxy.
    ...(frontend.accept_proxy ? ['tcp-request connection reject unless muster.trusted'] : []),
    `${rule} track-sc2 ${CLIENT_KEY} table ${CLIENTS_TABLE}`,
    ...counts,
    `${rule} track-sc1 int(0) table ${REFUSED_TABLE} if ${isRefused}`,
    `${rule} reject if ${isRefused}`,
  ]
}

/**
 * Matches a `.` or `..` path segment in any encoding that an application might resolve. Browsers never
 * send such segments.
 */
const DOT_SEGMENT = String.raw`(/|\\|%2f|%5c)(\.|%2e){1,2}(/|\\|%2f|%5c|;|%3b|$)`

/**
 * Matches a valid `Host` header: a domain or an IP address, with an optional port. Other values are
 * refused, because an application might read `evil.test,shop.test` or `shop.test:@evil.test` as a
 * different host than HAProxy does.
 */
const HOST = String.raw`^([A-Za-z0-9_.-]{0,254}|\[[0-9A-Fa-f:.]{2,45}\])(:[0-9]{0,5})?$`

/**
 * Returns the lines that refuse or normalize ambiguous requests, so that routes and the user's rules
 * see the same host and path as the application.
 */
export function ambiguousRequestLines(
  frontend: FrontendSettings,
  { extra, pools }: BalancerConfig,
): string[] {
  const userLines = [...Object.values(extra.frontends), ...Object.values(extra.pools)].flat()
  const hasPathRules =
    frontend.routes.some(({ path }) => path !== null) ||
    userLines.some(line => /\b(?:path|url|base)/.test(line))
  return [
    'http-request deny deny_status 405 if METH_CONNECT',
    `http-request return status 204 hdr Cache-Control no-store hdr Muster-Probe ok if { path_beg ${PROBE_PATH} }`,
    `http-request deny deny_status 400 if !{ req.fhdr(host) -m reg '${HOST}' } { req.fhdr(host) -m found }`,
    // Remove the `Upgrade` header if it asks for HTTP/2, because after the upgrade a malicious client
    // could send requests to the server that bypass all of HAProxy's rules.
    'http-request del-header upgrade if { req.hdr(upgrade) -i -m beg h2 }',
    // Remove a trailing dot from the host, because `example.org.` and `example.org` are the same
    // domain.
    String.raw`http-request replace-header host '^(.*)\.(:[0-9]*)?$' '\1\2' if { req.fhdr(host) -m end . } || { req.fhdr(host) -m sub .: }`,
    ...(hasPathRules
      ? [`http-request deny deny_status 400 if { path -i -m reg '${DOT_SEGMENT}' }`]
      : []),
    // Routes with a Traefik-style path or with access restrictions match against the URL-decoded path.
    // A path with an invalid escape can't be decoded and would bypass those routes, so refuse it.
    ...(frontend.routes.some(
      ({ path, pool }) => path && (/[*$]$/.test(path) || hasAccessRestrictions(pools[pool])),
    )
      ? ['http-request deny deny_status 400 if { path -m found } !{ path,url_dec -m found }']
      : []),
  ]
}

/**
 * Patterns for the headers that tell an application the client's address, the scheme, the host or the
 * path. The patterns also match `_` and `.` in place of `-`, because CGI, WSGI and Rack treat
 * `X_Real_IP` as `X-Real-IP`, and PHP does the same with `X.Real.IP`.
 */
const PROXY_HEADERS = [
  'forwarded(-for)?',
  'x-forwarded(-.*)?',
  '(x-real|x-client|x-cluster-client|client|true-client|cf-connecting|fastly-client)-ip',
  'x-(original|rewrite)-(url|uri|host|forwarded-for)',
  'x-(url-)?scheme',
  'front-end-https',
].map(pattern => pattern.replaceAll('-', '[-_.]'))
/**
 * The headers that are never passed on. CGI turns `Proxy` into `HTTP_PROXY` (httpoxy). `X-Request-Id` is
 * set again by a later rule.
 */
const FORBIDDEN_HEADERS = ['proxy', 'x-muster-queue', 'x[-_.]request[-_.]id']

/**
 * Returns the lines that replace the proxy headers, because a client can forge them. The lines remove
 * these headers, and set `X-Forwarded-Proto`, `X-Forwarded-Host` and `X-Request-Id`. Behind trusted
 * proxies, they also set `src` to the client's address, which `option forwardfor` then writes into
 * `X-Forwarded-For`.
 */
export function forwardedHeaderLines(frontend: FrontendSettings, config: BalancerConfig): string[] {
  const binds = [...frontend.bind, ...(frontend.tls?.bind ?? [])]
  const acceptsIpv4OverIpv6 = binds.some(bind => /^\[?::\]?:\d/.test(bind) && !bind.includes(' v6only'))
  const hops = countProxiesTrustedInHeader(frontend, config)
  return [
    ...(acceptsIpv4OverIpv6 ? ['http-request set-src src,regsub(^::ffff:,)'] : []),
    `http-request sc-inc-gpc0(2) if { req.hdr(x-forwarded-for) -m found }${untrustedCondition(frontend, config)}`,
    // A later proxy, such as nginx in front of PHP, removes every header that is listed in
    // `Connection`. Don't let a client use this to strip the headers that Muster sets.
    'http-request del-header connection if { req.hdr(connection) -i -m beg x-forwarded x-request-id host }',
    ...healthCheckLines(frontend, config),
    ...(hops === 0 ? DIRECT_LINES : trustedProxyLines(hops)),
    'http-request set-header X-Forwarded-Host %[req.fhdr(host)]',
    'http-request add-header X-Request-Id %[var(txn.muster_id)]',
    'http-after-response set-header X-Request-Id %[var(txn.muster_id)] if { var(txn.muster_id) -m found }',
    // Store the host for the access log. It is truncated and URL-encoded because a custom template may
    // omit `ambiguousRequestLines`, in which case the header can contain anything.
    'http-request set-var(txn.muster_host) req.fhdr(host),host_only,bytes(0,254),url_enc',
  ]
}

/**
 * Matches a valid `X-Request-Id`, such as a UUID, a Base64 string or the ID of a common CDN. Spaces,
 * quotes and control characters are not allowed.
 */
const REQUEST_ID = '^[A-Za-z0-9_.:;=+/@|-]{2,128}$'
/**
 * The rule that generates a request's ID. Frontend rules run only once per request, so all retries have
 * the same ID.
 */
const NEW_ID = 'http-request set-var(txn.muster_id) uuid'

const DELETE_HEADERS = `http-request del-header '^(${[...PROXY_HEADERS, ...FORBIDDEN_HEADERS].join('|')})$' -m reg`
const SET_PROTO = 'http-request set-header X-Forwarded-Proto'
const DIRECT_LINES = [NEW_ID, DELETE_HEADERS, `${SET_PROTO} %[ssl_fc,iif(https,http)]`]

/**
 * Returns the header rules for a load balancer behind trusted proxies. Only the address, the scheme and
 * the request ID are accepted from a proxy, because many proxies pass on whatever headers the client
 * sent.
 *
 * The client's address is the last entry in `X-Forwarded-For`. If that entry is itself a trusted proxy,
 * the entry before it is used, up to `hops` entries from the end. The `hops` limit is needed because a
 * client can be inside a trusted network, so the addresses alone don't show which entries the client
 * forged.
 */
function trustedProxyLines(hops: number): string[] {
  const lines = [
    // In `X-Forwarded-For`, replace everything up to the last double quote. HAProxy doesn't split a
    // header at commas inside quotes, so a malicious client could otherwise send an unclosed quote to
    // hide its real address, which the proxy appends after a comma.
    String.raw`http-request replace-header x-forwarded-for '^.*"(.*)' 'unknown\1'`,
    // Copy the ID into a variable before validating it. A test on the header itself would pass if any
    // one of several such headers were valid.
    'http-request set-var(txn.muster_id) req.fhdr(x-request-id) if muster.trusted',
    `${NEW_ID} unless { var(txn.muster_id) -m reg '${REQUEST_ID}' }`,
    'http-request set-var(txn.muster_proto) ssl_fc,iif(https,http)',
    ...['http', 'https'].map(
      scheme =>
        `http-request set-var(txn.muster_proto) str(${scheme}) if muster.trusted { req.hdr(x-forwarded-proto) -i ${scheme} }`,
    ),
  ]
  let condition = 'muster.trusted' // Each rule tests the `src` that the previous rule set.
  for (let hop = 1; hop <= hops; hop++) {
    const address = `req.hdr_ip(x-forwarded-for,-${hop})`
    lines.push(`http-request set-src ${address} if ${condition}`)
    condition += ` { ${address} -m found }`
  }
  return [...lines, DELETE_HEADERS, `${SET_PROTO} %[var(txn.muster_proto)]`]
}

/**
 * Returns the line with which HAProxy itself responds to a trusted proxy's health check. There is no
 * such line if the frontend would route that request to a pool. A health check is recognized by a
 * `Host` that is an IP address or missing, and by having no `X-Forwarded-For`. The response doesn't
 * depend on any pool's health, because one failed application must not make the proxy stop using the
 * load balancer for the other applications.
 */
function healthCheckLines({ pool, routes }: FrontendSettings, config: BalancerConfig): string[] {
  const matchesIpAddress = ({ host }: FrontendSettings['routes'][number]) =>
    host.length === 0 || host.some(name => new RegExp(ADDRESS).test(name))
  if (config.trusted_proxies.length === 0 || pool !== null || routes.some(matchesIpAddress)) return []
  const isCheck = `muster.trusted !{ req.hdr(x-forwarded-for) -m found }`
  const hasNoDomain = [`{ req.hdr(host) -m reg '${ADDRESS}' }`, '!{ req.hdr(host) -m len 1: }']
  return [
    `http-request return status 200 content-type text/plain string "ok\\n" if ${hasNoDomain.map(test => `${isCheck} ${test}`).join(' || ')}`,
  ]
}

/** Matches a `Host` that is an IP address. */
const ADDRESS = String.raw`^([0-9.]+(:|$)|\[)`

/**
 * Returns the timeout lines for the `defaults` section. Behind a trusted proxy, HAProxy keeps idle
 * connections open for longer than the proxy does, because otherwise the proxy could send a POST just
 * as HAProxy closes the connection. AWS keeps connections for 60 s, Google for 600 s, and Cloudflare
 * for 900 s. `timeout client` is raised too, because it also closes idle HTTP/1 connections.
 */
export function idleTimeoutLines({ trusted_proxies }: BalancerConfig): string[] {
  const [client, idle] = trusted_proxies.length === 0 ? ['60s', '30s'] : ['920s', '920s']
  return [`timeout client ${client}`, `timeout http-keep-alive ${idle}`]
}

/**
 * Returns the number of proxies that are trusted to report the client's address in a header. A proxy
 * that uses the PROXY protocol isn't counted, because it has already reported the address that way.
 */
function countProxiesTrustedInHeader(
  { accept_proxy }: FrontendSettings,
  config: BalancerConfig,
): number {
  return config.trusted_proxies.length === 0 ? 0 : config.trusted_hops - Number(accept_proxy)
}

/**
 * Returns the suffix that restricts an HAProxy condition to senders that aren't trusted proxies. It is
 * empty if no proxy is trusted to send headers.
 */
function untrustedCondition(frontend: FrontendSettings, config: BalancerConfig): string {
  return countProxiesTrustedInHeader(frontend, config) === 0 ? '' : ' !muster.trusted'
}
