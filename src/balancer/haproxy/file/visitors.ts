/**
 * The lines of a frontend that protect against untrusted visitors. They limit each visitor's
 * connections, and clean up the headers of requests.
 */
import { type BalancerConfig, frontendNameOf, REFUSED_TABLE, VISITORS_TABLE } from '../config/config.ts'
import { isClosed } from '../config/protections.ts'
import type { FrontendSettings } from '../config/schema.ts'

/**
 * The sections with the stick tables that count the connections of each address.
 * `gpc0_rate` counts an address's requests with `X-Forwarded-For`, for `muster doctor`.
 */
export const TABLE_LINES = [
  `backend ${VISITORS_TABLE}`,
  '    stick-table type ipv6 size 100k expire 1m store conn_cur,gpc0_rate(1m)',
  `backend ${REFUSED_TABLE}`,
  '    stick-table type integer size 1k store conn_cnt',
]

/** The expression that identifies a visitor. An IPv6 visitor has a whole /64 network. */
export const VISITOR = 'src,ipmask(32,64)'
/** The expression for a request's `Content-Length`. It stops at 2^63 - 1, while `req.hdr_val` wraps at 32 bits. */
export const BODY_LENGTH = 'req.hdr(content-length),add(0)'
/**
 * The share of `maxconn` above which HAProxy limits the connections of each address. Below it there is
 * no limit, because many users can share one address.
 */
export const NEARLY_FULL = 0.8

/**
 * Returns the lines that limit the connections of each address. While HAProxy is nearly full, one
 * address may have at most as many connections as are still free. A stick table counts the refused ones,
 * because HAProxy's own counter includes those that the operator's rules reject.
 */
export function limitLines(
  frontend: FrontendSettings,
  config: BalancerConfig,
  maxconn: number,
): string[] {
  // With the PROXY protocol, HAProxy knows the visitor's address only in the session.
  const rule = `tcp-request ${frontend.accept_proxy ? 'session' : 'connection'}`
  const counts = Object.keys(config.frontends).map((name, index) => {
    const sum = index === 0 ? '' : ',add(sess.muster_used)'
    return `${rule} set-var(sess.muster_used) fe_conn(${frontendNameOf(name, config)})${sum}`
  })
  const isNearlyFull = `{ var(sess.muster_used) -m int gt ${Math.floor(maxconn * NEARLY_FULL)} }`
  const hasTooMany = `{ sc2_conn_cur,add(sess.muster_used) gt ${maxconn} }`
  const isRefused = `${isNearlyFull} ${hasTooMany}${andUntrusted(frontend, config)}`
  return [
    ...config.trusted_proxies.map(network => `acl muster.trusted src ${network}`),
    // This rule runs before HAProxy reads the PROXY line, so `src` is still its sender.
    ...(frontend.accept_proxy ? ['tcp-request connection reject unless muster.trusted'] : []),
    `${rule} track-sc2 ${VISITOR} table ${VISITORS_TABLE}`,
    ...counts,
    `${rule} track-sc1 int(0) table ${REFUSED_TABLE} if ${isRefused}`,
    `${rule} reject if ${isRefused}`,
  ]
}

/** A `.` or `..` between slashes, in any spelling that an application may resolve. No browser sends one. */
const DOT_SEGMENT = String.raw`(/|\\|%2f|%5c)(\.|%2e){1,2}(/|\\|%2f|%5c|;|%3b|$)`

/**
 * Matches a valid `Host` header: a name or an address, and an optional port. Other values are refused,
 * because applications read `evil.test,shop.test` or `shop.test:@evil.test` as another host.
 */
const HOST = String.raw`^([A-Za-z0-9_.-]{0,254}|\[[0-9A-Fa-f:.]{2,45}\])(:[0-9]{0,5})?$`

/**
 * Returns the lines that make routes and the user's rules see the same host and path as the application.
 */
export function targetLines(frontend: FrontendSettings, { extra, pools }: BalancerConfig): string[] {
  const ownLines = [...Object.values(extra.frontends), ...Object.values(extra.pools)].flat()
  const hasPathRules =
    frontend.routes.some(({ path }) => path !== null) ||
    ownLines.some(line => /\b(?:path|url|base)/.test(line))
  return [
    'http-request deny deny_status 405 if METH_CONNECT',
    `http-request return status 204 hdr Cache-Control no-store hdr Muster-Probe ok if { path_beg ${PROBE_PATH} }`,
    `http-request deny deny_status 400 if !{ req.fhdr(host) -m reg '${HOST}' } { req.fhdr(host) -m found }`,
    // After an upgrade to HTTP/2, the server would get requests that no rule has seen.
    'http-request del-header upgrade if { req.hdr(upgrade) -i -m beg h2 }',
    // `example.org.` is the same name in DNS.
    String.raw`http-request replace-header host '^(.*)\.(:[0-9]*)?$' '\1\2' if { req.fhdr(host) -m end . } || { req.fhdr(host) -m sub .: }`,
    ...(hasPathRules
      ? [`http-request deny deny_status 400 if { path -i -m reg '${DOT_SEGMENT}' }`]
      : []),
    // These routes compare the decoded path. With a broken escape, there is none, and a request would pass them.
    ...(frontend.routes.some(({ path, pool }) => path && (/[*$]$/.test(path) || isClosed(pools[pool])))
      ? ['http-request deny deny_status 400 if { path -m found } !{ path,url_dec -m found }']
      : []),
  ]
}

/**
 * Headers that tell an application the visitor's address, the scheme, the host or the path. The patterns
 * also match `_` and `.` in place of `-`. CGI, WSGI and Rack treat `X_Real_IP` as `X-Real-IP`, and PHP
 * does the same with `X.Real.IP`.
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
 * Returns the lines that replace proxy headers, because a visitor can forge them. The lines remove these
 * headers, and set `X-Forwarded-Proto`, `X-Forwarded-Host` and `X-Request-Id`. Behind trusted proxies,
 * they also set `src` to the visitor's address. `option forwardfor` then writes `src` into
 * `X-Forwarded-For`.
 */
export function forwardedLines(frontend: FrontendSettings, config: BalancerConfig): string[] {
  const binds = [...frontend.bind, ...(frontend.tls?.bind ?? [])]
  const takesIpv4OverIpv6 = binds.some(bind => /^\[?::\]?:\d/.test(bind) && !bind.includes(' v6only'))
  const hops = headerHops(frontend, config)
  return [
    ...(takesIpv4OverIpv6 ? ['http-request set-src src,regsub(^::ffff:,)'] : []),
    `http-request sc-inc-gpc0(2) if { req.hdr(x-forwarded-for) -m found }${andUntrusted(frontend, config)}`,
    // A second proxy, such as nginx in front of PHP, would remove the headers that `Connection` names.
    'http-request del-header connection if { req.hdr(connection) -i -m beg x-forwarded x-request-id host }',
    ...healthCheckLines(frontend, config),
    ...(hops === 0 ? DIRECT_LINES : proxiedLines(hops)),
    'http-request set-header X-Forwarded-Host %[req.fhdr(host)]',
    'http-request add-header X-Request-Id %[var(txn.muster_id)]',
    'http-after-response set-header X-Request-Id %[var(txn.muster_id)] if { var(txn.muster_id) -m found }',
    // For the access log. A user's template may lack `targetLines`, so the name can be any text.
    'http-request set-var(txn.muster_host) req.fhdr(host),host_only,bytes(0,254),url_enc',
  ]
}

/**
 * Matches a valid `X-Request-Id`: UUIDs, Base64 and the ids of the usual CDNs. It allows no space, quote
 * or control character.
 */
const REQUEST_ID = '^[A-Za-z0-9_.:;=+/@|-]{2,128}$'
/** The rule that generates a request's id. Frontend rules run only once, so all retries keep that id. */
const NEW_ID = 'http-request set-var(txn.muster_id) uuid'

const DELETE_HEADERS = `http-request del-header '^(${[...PROXY_HEADERS, ...FORBIDDEN_HEADERS].join('|')})$' -m reg`
const SET_PROTO = 'http-request set-header X-Forwarded-Proto'
const DIRECT_LINES = [NEW_ID, DELETE_HEADERS, `${SET_PROTO} %[ssl_fc,iif(https,http)]`]

/**
 * Returns the header rules for a balancer behind trusted proxies. Many proxies pass on the headers that the
 * visitor has sent, so only the address, the scheme and the request id count. The visitor is the last address in
 * `X-Forwarded-For`. With more `hops`, the one before it counts if that address is a trusted proxy, too. A visitor
 * can have an address in a trusted network, so the list alone does not tell where his forged entries end.
 */
function proxiedLines(hops: number): string[] {
  const lines = [
    // After a visitor's quote, HAProxy would not see the comma before the address that the proxy has added.
    String.raw`http-request replace-header x-forwarded-for '^.*"(.*)' 'unknown\1'`,
    // A test of the header itself would pass if only one of several is valid.
    'http-request set-var(txn.muster_id) req.fhdr(x-request-id) if muster.trusted',
    `${NEW_ID} unless { var(txn.muster_id) -m reg '${REQUEST_ID}' }`,
    'http-request set-var(txn.muster_proto) ssl_fc,iif(https,http)',
    ...['http', 'https'].map(
      scheme =>
        `http-request set-var(txn.muster_proto) str(${scheme}) if muster.trusted { req.hdr(x-forwarded-proto) -i ${scheme} }`,
    ),
  ]
  let condition = 'muster.trusted' // tests the `src` that the line before has set
  for (let hop = 1; hop <= hops; hop++) {
    const address = `req.hdr_ip(x-forwarded-for,-${hop})`
    lines.push(`http-request set-src ${address} if ${condition}`)
    condition += ` { ${address} -m found }`
  }
  return [...lines, DELETE_HEADERS, `${SET_PROTO} %[var(txn.muster_proto)]`]
}

/**
 * Returns the line that answers the health check of a trusted proxy, if no pool would. Such a check has an
 * address as its `Host`, and no visitor. The response is about the balancer, because one application that is down must
 * not take it away from the others.
 */
function healthCheckLines({ pool, routes }: FrontendSettings, config: BalancerConfig): string[] {
  const takesAddress = ({ host }: FrontendSettings['routes'][number]) =>
    host.length === 0 || host.some(name => new RegExp(ADDRESS).test(name))
  if (config.trusted_proxies.length === 0 || pool !== null || routes.some(takesAddress)) return []
  const isCheck = `muster.trusted !{ req.hdr(x-forwarded-for) -m found }`
  const hasNoName = [`{ req.hdr(host) -m reg '${ADDRESS}' }`, '!{ req.hdr(host) -m len 1: }']
  return [
    `http-request return status 200 content-type text/plain string "ok\\n" if ${hasNoName.map(test => `${isCheck} ${test}`).join(' || ')}`,
  ]
}

/** Matches a `Host` that is an IP address. */
const ADDRESS = String.raw`^([0-9.]+(:|$)|\[)`

/**
 * Returns the lines for `defaults` that keep idle connections open for longer than a proxy does. Otherwise the proxy
 * can send a POST just when HAProxy closes the connection. AWS keeps connections for 60 s, Google for 600 s, and
 * Cloudflare for 900 s. `timeout client` also ends an idle HTTP/1 connection.
 */
export function idleLines({ trusted_proxies }: BalancerConfig): string[] {
  const [client, idle] = trusted_proxies.length === 0 ? ['60s', '30s'] : ['920s', '920s']
  return [`timeout client ${client}`, `timeout http-keep-alive ${idle}`]
}

/** Counts the proxies that may name the visitor by a header. The sender of a PROXY line has named him already. */
function headerHops({ accept_proxy }: FrontendSettings, config: BalancerConfig): number {
  return config.trusted_proxies.length === 0 ? 0 : config.trusted_hops - Number(accept_proxy)
}

function andUntrusted(frontend: FrontendSettings, config: BalancerConfig): string {
  return headerHops(frontend, config) === 0 ? '' : ' !muster.trusted'
}

/** HAProxy answers this path itself. So `muster status` can try the way to a service that sleeps. */
export const PROBE_PATH = '/.well-known/muster-probe'
