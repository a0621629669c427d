/**
 * Generates the configuration lines for a pool's protections, such as passwords, allow lists and rate
 * limits, and for its maintenance page (docs/decisions/0065).
 *
 * The lines go into the pool's backends, so they apply to every route to the pool and don't slow down
 * other pools. They don't affect ACME challenges, because the frontend responds to those first. Health
 * checks and the agent's own requests (see `ownRequestLines`) also bypass them. Every rejection uses
 * `deny`, so that HAProxy counts it separately from the servers' responses.
 */
import { createHash } from 'node:crypto'
import { hostOf, parseDuration, PLAIN_HTTP_PREFIX } from '../../../base/tools/index.ts'
import { poolOf } from '../../pool/index.ts'
import {
  type BalancerConfig,
  formatHttpsPortSuffix,
  maintenanceMapPath,
  RATE_TABLE,
  RETRYABLE_BYTES_MAX,
} from '../config/config.ts'
import { hasAccessRestrictions, listProtections } from '../config/protections.ts'
import type { PoolSettings } from '../config/schema.ts'
import { sectionName, type ConfigStructure } from './config-structure.ts'
import { BODY_LENGTH } from './client-protection.ts'

/**
 * Maps each pool in maintenance mode to the message that its users see, or to undefined if the operator
 * didn't give one.
 */
export type MaintenancePages = ReadonlyMap<string, string | undefined>

/**
 * Returns the lines that implement maintenance mode and a pool's protections, which are settings such
 * as `basic_auth`, `ip_allow_list` and `rate_limit`. The lines go into both of the pool's backends,
 * after `roomLines` and before all other rules.
 */
export function protectionLines(name: string, pool: PoolSettings, config: BalancerConfig): string[] {
  if (pool.mode === 'tcp') return []
  const needsScheme = pool.basic_auth !== null || pool.hsts !== null
  return [
    ...(needsScheme ? HTTPS_ACL : []),
    ...(listProtections(pool).length > 0 ? [WAIT_FOR_SMALL_BODY] : []),
    ...hstsLines(pool),
    ...redirectLines(pool, config),
    ...(hasAccessRestrictions(pool) ? ambiguousPathLines(name, config) : []),
    ...allowListLines(pool),
    ...rateLimitLines(name, pool),
    ...basicAuthLines(name, pool, config),
    ...maintenanceLines(name, pool, config),
    ...bodySizeLimitLines(pool),
    ...(pool.compress ? COMPRESSION : []),
  ]
}

/**
 * Returns ACL tests that match alternative spellings of a path, such as `//admin`, `/%61dmin`,
 * `/ADMIN`, `/admin;x`, `/admin.json`, `/index.php/admin` and `//x/admin`. Without them, such a request
 * would go to the pool for the remaining paths, which may serve the same pages without protection.
 */
export function pathVariantAclTests(path: string): string[] {
  return [FRONT_SCRIPT, AUTHORITY].map(start => pathVariantAclTest(start, path))
}

/** Returns the sections with the stick tables of `rate_limit`. */
export function rateTableLines({ pools }: BalancerConfig): string[] {
  return Object.entries(pools).flatMap(([name, { rate_limit: limit }]) => {
    if (limit === null) return []
    const ms = Math.round(limit.period)
    const table = `stick-table type ipv6 size 100k expire ${2 * ms}ms store gpc0_rate(${ms}ms)`
    return [`backend ${RATE_TABLE}${name}`, `    ${table}`]
  })
}

/**
 * Returns true if every backend of the pool contains the lines from `protectionLines`, which implement
 * rate limits, passwords, maintenance mode and similar settings. A custom template may lack them.
 */
export function hasProtectionLines(structure: ConfigStructure, pool: string): boolean {
  const backends = structure.filter(
    ({ title }) => /^(?:backend|listen) /.test(title) && poolOf(sectionName(title)) === pool,
  )
  const isMaintenanceLine = (line: string) => line.startsWith(`${SET_MAINTENANCE} str(${pool}),`)
  return backends.length > 0 && backends.every(({ lines }) => lines.some(isMaintenanceLine))
}

/**
 * Returns the contents of the map file that `maintenanceLines` reads. Messages are Base64-encoded, so
 * that they are safe to use in a runtime command.
 */
export function maintenanceMap(pages: MaintenancePages, { pools }: BalancerConfig): string {
  const lines = [...pages].flatMap(([name, message]) => {
    if (!Object.hasOwn(pools, name)) return []
    const html = message?.replace(/[<&]/g, sign => (sign === '<' ? '&lt;' : '&amp;'))
    return `${name} ${html === undefined ? NO_MESSAGE : Buffer.from(html).toString('base64')}\n`
  })
  return lines.join('')
}

/**
 * An ACL that matches requests made over HTTPS. It can rely on `X-Forwarded-Proto`, because
 * `forwardedLines` only keeps a value that a trusted proxy sent.
 */
const HTTPS_ACL = ['acl muster.https ssl_fc', 'acl muster.https req.hdr(x-forwarded-proto) -i https']

/**
 * Waits for a small request body before a rule can reject the request. If HAProxy responds while the
 * client is still sending, it resets the stream, and the client may lose the response.
 */
const WAIT_FOR_SMALL_BODY = `http-request wait-for-body time 60s if { ${BODY_LENGTH} 1:${RETRYABLE_BYTES_MAX} }`

/**
 * The lines that enable gzip. HAProxy doesn't compress a response that is already compressed or has
 * `Cache-Control: no-transform`.
 */
const COMPRESSION = [
  'compression algo gzip',
  'compression type text/html text/css text/plain text/xml text/csv text/javascript application/javascript application/json application/xml application/rss+xml application/atom+xml application/wasm image/svg+xml',
]

const FRONT_SCRIPT = String.raw`([/\\]+index[.]php)?`
/** Matches a path prefix such as `//x`, which a URL parser reads as a host name. */
const AUTHORITY = String.raw`[/\\]{2,}[^/\\]+`
/**
 * Matches the optional file extension of a page, so that `/admin.json` counts as another spelling of
 * `/admin`. Assets such as `/admin.css` and `/admin.js` don't match, so they aren't routed to the pool
 * for `/admin`.
 */
const PAGE_EXTENSION = '([.](html?|php|json|xml|csv))?'

function pathVariantAclTest(start: string, path: string): string {
  const segments = path
    .replace(/[*$]$/, '')
    .replace(/[.+]/g, '[$&]')
    .replaceAll('/', String.raw`[/\\]+`)
  const end = path.endsWith('*')
    ? ''
    : PAGE_EXTENSION + (path.endsWith('$') ? '/*$' : String.raw`([/\\;]|$)`)
  return `path,url_dec -i -m reg '^${start}${segments}${end}'`
}

/**
 * Returns the lines that reject ambiguous paths, which an attacker could use to bypass a password or an
 * allow list. For example, `//admin/login` is routed to the pool for `/login`, because a URL parser
 * reads `//admin` as a host name. The server may instead read it as `/admin/login`, and so serve a page
 * that has different access restrictions.
 */
function ambiguousPathLines(name: string, { frontends }: BalancerConfig): string[] {
  const routes = Object.values(frontends).flatMap(frontend => frontend.routes)
  const paths = new Set(routes.flatMap(({ pool, path }) => (pool === name && path ? path : [])))
  return [...paths].map(
    path => `${denyLine(400, 'Bad Request')} if { ${pathVariantAclTest(AUTHORITY, path)} }`,
  )
}

function denyLine(status: number, text: string, headers = ''): string {
  return `http-request deny status ${status} content-type text/plain string "${text}\\n" hdr Cache-Control no-store${headers}`
}

function hstsLines({ hsts }: PoolSettings): string[] {
  if (hsts === null) return []
  // `parseDuration` uses Go's format, which has no unit for days.
  const ms = parseDuration(hsts) ?? Number.parseInt(hsts, 10) * 86_400_000
  return [
    'http-request set-var(txn.muster_https) int(1) if muster.https',
    `http-after-response set-header Strict-Transport-Security max-age=${ms / 1_000} if { var(txn.muster_https) -m found }`,
  ]
}

/**
 * Returns the lines that redirect the `redirect_from` domains to the pool's first domain. The frontend
 * doesn't redirect these domains to HTTPS first, so a single redirect is enough.
 */
function redirectLines({ redirect_from: names, domains }: PoolSettings, config: BalancerConfig) {
  const [target] = domains ?? []
  if (!names?.length || target === undefined) return []
  // If the target domain has no certificate, the redirect keeps the client's scheme and port.
  const origin = target.startsWith(PLAIN_HTTP_PREFIX)
    ? `"//${hostOf(target)}%[req.hdr(host),regsub('^[^:]*','')]"`
    : httpsOrigin(hostOf(target), config)
  return [
    ...names.map(name => `acl muster.redirected req.hdr(host),host_only -i -m str ${hostOf(name)}`),
    `http-request redirect prefix ${origin} code 308 if muster.redirected`,
  ]
}

function httpsOrigin(host: string, { frontends }: BalancerConfig): string {
  const secure = Object.values(frontends).filter(({ mode, tls }) => mode === 'http' && tls !== null)
  return `https://${host}${formatHttpsPortSuffix(secure.find(({ bind }) => bind.length > 0) ?? secure[0])}`
}

function allowListLines({ ip_allow_list: networks }: PoolSettings): string[] {
  if (networks === null) return []
  return [
    ...networks.map(network => `acl muster.allowed src ${network}`),
    `${denyLine(403, 'Your address is not allowed.')} unless muster.allowed`,
  ]
}

/**
 * Returns the lines for `rate_limit`. Refused requests aren't counted, so a client that sends too many
 * requests is still served at the allowed rate.
 *
 * The usual way to count is `track-sc`, but HAProxy has only three such counters, and silently ignores
 * a rule whose counter is already in use. These lines use `src_inc_gpc0` instead. It can only count by
 * `src`, so for an IPv6 client, `src` is temporarily set to the client's /64 network.
 */
function rateLimitLines(name: string, { rate_limit: limit }: PoolSettings): string[] {
  if (limit === null) return []
  const table = `${RATE_TABLE}${name}`
  const refusal = denyLine(
    429,
    'Too many requests.',
    ` hdr Retry-After ${Math.ceil(limit.period / 1_000)}`,
  )
  return [
    `${refusal} if { src,ipmask(32,64),table_gpc0_rate(${table}) ge ${limit.average} }`,
    'http-request set-var(txn.muster_visitor) src',
    'http-request set-src src,ipmask(32,64)',
    `http-request set-var(txn.muster_counted) src_inc_gpc0(${table})`,
    'http-request set-src var(txn.muster_visitor)',
  ]
}

/**
 * Returns the lines for `basic_auth`. Passwords use a fast hash, because with bcrypt a single client
 * could use up the CPU that all pools share. The hash must therefore be kept secret too, and
 * `hideSecrets` recognizes its line. Only the first `Authorization` header is checked, so each request
 * allows only one guess.
 */
function basicAuthLines(name: string, { basic_auth: users }: PoolSettings, config: BalancerConfig) {
  if (users === null) return []
  const hashes = Object.entries(users).map(([user, password]) => {
    const credentials = Buffer.from(`${user}:${password}`).toString('base64')
    return createHash('sha256').update(`${credentials}@${name}`).digest('hex')
  })
  const challenge = ` hdr WWW-Authenticate 'Basic realm="restricted", charset="UTF-8"'`
  return [
    `http-request redirect prefix ${httpsOrigin('%[req.hdr(host),host_only]', config)} code 308 unless muster.https`,
    `http-request set-var(txn.muster_login) req.fhdr(authorization,1),regsub(^basic.,,i),concat(@${name}),sha2(256),hex,lower`,
    ...hashes.map(hash => `acl muster.password var(txn.muster_login) -m str ${hash}`),
    `${denyLine(401, 'A password is needed.', challenge)} unless muster.password`,
    'http-request del-header authorization',
  ]
}

const SET_MAINTENANCE = 'http-request set-var(txn.muster_maintenance)'
const IS_IN_MAINTENANCE = '{ var(txn.muster_maintenance) -m found }'
const NO_MESSAGE = '-'

/**
 * Returns the lines that serve the maintenance page. The `Muster-Maintenance` header lets
 * `muster deploy` and monitoring tools distinguish this 503 from a failure.
 */
function maintenanceLines(name: string, { error_page }: PoolSettings, config: BalancerConfig) {
  const respond = (body: string) =>
    `http-request deny status 503 content-type "text/html; charset=utf-8" ${body} hdr Retry-After 60 hdr Cache-Control no-store hdr Muster-Maintenance on`
  const page =
    '<!doctype html><meta name=viewport content=width=device-width><title>Maintenance</title>' +
    '<h1>Down for maintenance</h1><p>%[var(txn.muster_maintenance),b64dec]'
  return [
    `${SET_MAINTENANCE} str(${name}),map(${maintenanceMapPath(config)})`,
    `${WAIT_FOR_SMALL_BODY} ${IS_IN_MAINTENANCE}`,
    ...(error_page === null
      ? []
      : [
          `${respond(`file ${error_page}`)} if { var(txn.muster_maintenance) -m str -- ${NO_MESSAGE} }`,
        ]),
    `${respond(`lf-string "${page}"`)} if ${IS_IN_MAINTENANCE}`,
  ]
}

/**
 * Returns the lines for `max_request_body`. HAProxy can't measure a body while it forwards it, so a
 * request without `Content-Length` has to fit into the buffer. In HTTP/2, any request can have a body
 * without `Content-Length`, even a GET. The lines use `has_eom` to test whether the body is complete.
 * Free space in the buffer wouldn't prove that, because earlier rules may have deleted large headers.
 */
function bodySizeLimitLines({ max_request_body: bytesMax }: PoolSettings): string[] {
  if (bytesMax === null) return []
  const tooLarge = denyLine(413, `The request body must not exceed ${bytesMax} bytes.`)
  const isUnsized = 'muster.streamed !{ req.hdr(content-length) -m found }'
  return [
    `${tooLarge} if { ${BODY_LENGTH} gt ${bytesMax} }`,
    'acl muster.streamed req.hdr(transfer-encoding) -m found',
    'acl muster.streamed fc_http_major ge 2',
    `http-request wait-for-body time 60s if ${isUnsized}`,
    `${tooLarge} if ${isUnsized} { req.body_len gt ${bytesMax} }`,
    `${denyLine(411, 'A large request needs Content-Length.')} if ${isUnsized} !{ internal.htx.has_eom }`,
  ]
}
