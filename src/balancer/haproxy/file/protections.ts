/**
 * The lines for the protections of one pool, and for its maintenance page (docs/decisions/0065).
 *
 * They are in the pool's backends, so they hold for each route to the pool, and cost other pools nothing. The
 * frontend answers ACME's challenges before. Health checks and `ownRequestLines` pass no rule of a backend.
 * Each refusal is a `deny`, so that HAProxy counts it apart from the responses of servers.
 */
import { createHash } from 'node:crypto'
import { hostOf, parseDuration, PLAIN } from '../../../base/tools/index.ts'
import { poolOf } from '../../pool/index.ts'
import {
  type BalancerConfig,
  httpsPortOf,
  maintenancePath,
  RATE_TABLE,
  RETRYABLE_BYTES_MAX,
} from '../config/config.ts'
import { isClosed, protectionsOf } from '../config/protections.ts'
import type { PoolSettings } from '../config/schema.ts'
import { nameIn, type Structure } from './config-structure.ts'
import { BODY_LENGTH } from './visitors.ts'

/** Maps each pool in maintenance to the message for its visitors, if the operator has given one. */
export type MaintenancePages = ReadonlyMap<string, string | undefined>

/** Returns the lines for both backends of a pool. They belong after `roomLines`, and before all other rules. */
export function protectionLines(name: string, pool: PoolSettings, config: BalancerConfig): string[] {
  if (pool.mode === 'tcp') return []
  const needsScheme = pool.basic_auth !== null || pool.hsts !== null
  return [
    ...(needsScheme ? HTTPS_ACL : []),
    ...(protectionsOf(pool).length > 0 ? [READ_FORM] : []),
    ...hstsLines(pool),
    ...redirectLines(pool, config),
    ...(isClosed(pool) ? twoMeaningsLines(name, config) : []),
    ...allowListLines(pool),
    ...rateLines(name, pool),
    ...passwordLines(name, pool, config),
    ...maintenanceLines(name, pool, config),
    ...bodyLines(pool),
    ...(pool.compress ? COMPRESSION : []),
  ]
}

/**
 * Returns the ACL tests for other spellings of a path, such as `//admin`, `/%61dmin`, `/ADMIN`, `/admin;x`, `/admin.json`,
 * `/index.php/admin` and `//x/admin`. The pool for the other paths may have the same pages, and no protection.
 */
export function spellingTests(path: string): string[] {
  return [FRONT_SCRIPT, AUTHORITY].map(start => spellingTest(start, path))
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

/** Tells whether each backend of the pool has `protectionLines`. A user's template may lack them. */
export function hasProtectionLines(structure: Structure, pool: string): boolean {
  const backends = structure.filter(
    ({ title }) => /^(?:backend|listen) /.test(title) && poolOf(nameIn(title)) === pool,
  )
  const isOwn = (line: string) => line.startsWith(`${SET_MAINTENANCE} str(${pool}),`)
  return backends.length > 0 && backends.every(({ lines }) => lines.some(isOwn))
}

/** Returns the map that `maintenanceLines` read. A message is in Base64, which is safe in a command of HAProxy's socket. */
export function maintenanceMap(pages: MaintenancePages, { pools }: BalancerConfig): string {
  const lines = [...pages].flatMap(([name, message]) => {
    if (!Object.hasOwn(pools, name)) return []
    const html = message?.replace(/[<&]/g, sign => (sign === '<' ? '&lt;' : '&amp;'))
    return `${name} ${html === undefined ? NO_MESSAGE : Buffer.from(html).toString('base64')}\n`
  })
  return lines.join('')
}

/** `forwardedLines` leave `X-Forwarded-Proto` only if a trusted proxy has sent it. */
const HTTPS_ACL = ['acl muster.https ssl_fc', 'acl muster.https req.hdr(x-forwarded-proto) -i https']

/** If HAProxy answers while a client still sends, it resets the stream, and the client may lose the response. */
const READ_FORM = `http-request wait-for-body time 60s if { ${BODY_LENGTH} 1:${RETRYABLE_BYTES_MAX} }`

/** HAProxy leaves a response alone if it is compressed already, or has `Cache-Control: no-transform`. */
const COMPRESSION = [
  'compression algo gzip',
  'compression type text/html text/css text/plain text/xml text/csv text/javascript application/javascript application/json application/xml application/rss+xml application/atom+xml application/wasm image/svg+xml',
]

const FRONT_SCRIPT = String.raw`([/\\]+index[.]php)?`
/** A parser of URLs reads this beginning of a path as a host. */
const AUTHORITY = String.raw`[/\\]{2,}[^/\\]+`
/** The formats of a page. `/admin.css` and `/admin.js` are files of the other pool. */
const FORMAT = '([.](html?|php|json|xml|csv))?'

function spellingTest(start: string, path: string): string {
  const segments = path
    .replace(/[*$]$/, '')
    .replace(/[.+]/g, '[$&]')
    .replaceAll('/', String.raw`[/\\]+`)
  const end = path.endsWith('*') ? '' : FORMAT + (path.endsWith('$') ? '/*$' : String.raw`([/\\;]|$)`)
  return `path,url_dec -i -m reg '^${start}${segments}${end}'`
}

/** `//admin/login` comes to the pool of `/login`. Its server may read `/admin/login`, which has other protections. */
function twoMeaningsLines(name: string, { frontends }: BalancerConfig): string[] {
  const routes = Object.values(frontends).flatMap(frontend => frontend.routes)
  const paths = new Set(routes.flatMap(({ pool, path }) => (pool === name && path ? path : [])))
  return [...paths].map(path => `${deny(400, 'Bad Request')} if { ${spellingTest(AUTHORITY, path)} }`)
}

function deny(status: number, text: string, headers = ''): string {
  return `http-request deny status ${status} content-type text/plain string "${text}\\n" hdr Cache-Control no-store${headers}`
}

function hstsLines({ hsts }: PoolSettings): string[] {
  if (hsts === null) return []
  const ms = parseDuration(hsts) ?? Number.parseInt(hsts, 10) * 86_400_000 // Go's durations have no days
  return [
    'http-request set-var(txn.muster_https) int(1) if muster.https',
    `http-after-response set-header Strict-Transport-Security max-age=${ms / 1_000} if { var(txn.muster_https) -m found }`,
  ]
}

/** The frontend does not redirect these names to HTTPS, so that one redirect is enough. */
function redirectLines({ redirect_from: names, domains }: PoolSettings, config: BalancerConfig) {
  const [target] = domains ?? []
  if (!names?.length || target === undefined) return []
  // Without a certificate, the visitor keeps his scheme and his port.
  const origin = target.startsWith(PLAIN)
    ? `"//${hostOf(target)}%[req.hdr(host),regsub('^[^:]*','')]"`
    : httpsOrigin(hostOf(target), config)
  return [
    ...names.map(name => `acl muster.redirected req.hdr(host),host_only -i -m str ${hostOf(name)}`),
    `http-request redirect prefix ${origin} code 308 if muster.redirected`,
  ]
}

function httpsOrigin(host: string, { frontends }: BalancerConfig): string {
  const secure = Object.values(frontends).filter(({ mode, tls }) => mode === 'http' && tls !== null)
  return `https://${host}${httpsPortOf(secure.find(({ bind }) => bind.length > 0) ?? secure[0])}`
}

function allowListLines({ ip_allow_list: networks }: PoolSettings): string[] {
  if (networks === null) return []
  return [
    ...networks.map(network => `acl muster.allowed src ${network}`),
    `${deny(403, 'Your address is not allowed.')} unless muster.allowed`,
  ]
}

/**
 * Only requests that pass are counted, so a busy visitor still gets the average.
 *
 * HAProxy has only three stick counters, and silently ignores a rule for one that is taken. `src_inc_gpc0` needs
 * none, but counts only by `src`. So `src` is the visitor's /64 network for a moment.
 */
function rateLines(name: string, { rate_limit: limit }: PoolSettings): string[] {
  if (limit === null) return []
  const table = `${RATE_TABLE}${name}`
  const refusal = deny(429, 'Too many requests.', ` hdr Retry-After ${Math.ceil(limit.period / 1_000)}`)
  return [
    `${refusal} if { src,ipmask(32,64),table_gpc0_rate(${table}) ge ${limit.average} }`,
    'http-request set-var(txn.muster_visitor) src',
    'http-request set-src src,ipmask(32,64)',
    `http-request set-var(txn.muster_counted) src_inc_gpc0(${table})`,
    'http-request set-src var(txn.muster_visitor)',
  ]
}

/**
 * The hash is a fast one, because with bcrypt one visitor could use up the CPU of all pools. So it is a secret,
 * too, and `hideSecrets` knows its line. Only the first `Authorization` counts, so a request is one guess.
 */
function passwordLines(name: string, { basic_auth: users }: PoolSettings, config: BalancerConfig) {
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
    `${deny(401, 'A password is needed.', challenge)} unless muster.password`,
    'http-request del-header authorization',
  ]
}

const SET_MAINTENANCE = 'http-request set-var(txn.muster_maintenance)'
const IS_IN_MAINTENANCE = '{ var(txn.muster_maintenance) -m found }'
const NO_MESSAGE = '-'

/** By the header `Muster-Maintenance`, `muster deploy` and monitors tell this 503 from a failure. */
function maintenanceLines(name: string, { error_page }: PoolSettings, config: BalancerConfig) {
  const respond = (body: string) =>
    `http-request deny status 503 content-type "text/html; charset=utf-8" ${body} hdr Retry-After 60 hdr Cache-Control no-store hdr Muster-Maintenance on`
  const page =
    '<!doctype html><meta name=viewport content=width=device-width><title>Maintenance</title>' +
    '<h1>Down for maintenance</h1><p>%[var(txn.muster_maintenance),b64dec]'
  return [
    `${SET_MAINTENANCE} str(${name}),map(${maintenancePath(config)})`,
    `${READ_FORM} ${IS_IN_MAINTENANCE}`,
    ...(error_page === null
      ? []
      : [
          `${respond(`file ${error_page}`)} if { var(txn.muster_maintenance) -m str -- ${NO_MESSAGE} }`,
        ]),
    `${respond(`lf-string "${page}"`)} if ${IS_IN_MAINTENANCE}`,
  ]
}

/**
 * HAProxy cannot count a body while it passes it on. So a request without a length must fit into the buffer. In
 * HTTP/2, each request can have such a body, also a GET. Only `has_eom` tells that the body is complete. A buffer
 * with room does not, because rules may have deleted large headers.
 */
function bodyLines({ max_request_body: bytesMax }: PoolSettings): string[] {
  if (bytesMax === null) return []
  const tooLarge = deny(413, `The request body must not exceed ${bytesMax} bytes.`)
  const isUnsized = 'muster.streamed !{ req.hdr(content-length) -m found }'
  return [
    `${tooLarge} if { ${BODY_LENGTH} gt ${bytesMax} }`,
    'acl muster.streamed req.hdr(transfer-encoding) -m found',
    'acl muster.streamed fc_http_major ge 2',
    `http-request wait-for-body time 60s if ${isUnsized}`,
    `${tooLarge} if ${isUnsized} { req.body_len gt ${bytesMax} }`,
    `${deny(411, 'A large request needs Content-Length.')} if ${isUnsized} !{ internal.htx.has_eom }`,
  ]
}
