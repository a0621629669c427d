import {
  QUEUE_MAXCONN,
  HIGH_MAXCONN,
  ONLY_QUEUE_CONNECTIONS,
  RETRYABLE_BYTES_MAX,
} from '../config/config.ts'
import {
  poolMarkVariable,
  timedConnectionExpression,
  triedServersExpression,
  UPLOAD_TIMEOUT_MS,
} from './lua.ts'
import { BODY_LENGTH } from './client-protection.ts'
import { NO_AUTOMATIC_SNI_LINES } from './data.ts'

/**
 * The HTTP/2 flow control window, which is how much a client or a server can send per round trip. It
 * allows 335 Mbit/s at a round trip of 50 ms, whereas the 64 kB of HAProxy 2.6 allow only 10 Mbit/s.
 * The window costs HAProxy no memory, because unread data waits in the kernel's socket buffer, as it does
 * with HTTP/1. A larger window would make other streams wait longer behind an upload to a slow server.
 */
const H2_WINDOW_BYTES = 2 * 2 ** 20

/**
 * The maximum number of headers in a request or a response. HAProxy's default is 101. With this many,
 * real headers reach the size limit of 15 kB first.
 */
const HEADERS_MAX = 1_000

const ACCESS_LOG = `{{#if ../settings.accessLog}}
    log global
    option dontlognull
    log-format "{{../settings.accessLog}}"
{{/if}}`

const ROUTE_VARIABLES = `{{#if routes}}
    http-request set-var(txn.muster_site) req.hdr(host),host_only
    http-request set-var(txn.muster_unsafe) int(1) if !{ method GET HEAD OPTIONS } || { req.hdr(upgrade) -m found }
    acl muster.unsafe var(txn.muster_unsafe) -m found
{{/if}}`

/** The rules with which a frontend chooses a request's backend. They need `ROUTE_VARIABLES`. */
const ROUTES = `{{#each routes}}
{{#each hosts}}
    acl {{../id}}.host var(txn.muster_site) -i -m {{match}} {{value}}
{{/each}}
{{#each pathTests}}
    acl {{../id}}.path {{this}}
{{/each}}
    use_backend {{pool}}.unsafe if muster.unsafe {{condition}}
    use_backend {{pool}} if {{condition}}
{{/each}}
{{#if pool}}
    use_backend {{pool}}.unsafe unless METH_GET or { method HEAD OPTIONS }
    use_backend {{pool}}.unsafe if { req.hdr(upgrade) -m found }
    default_backend {{pool}}
{{/if}}`

/**
 * The part that both built-in templates start with: the global settings, the defaults and the HTTP
 * frontends. The notes below apply to the templates as a whole.
 *
 * Retries: HAProxy retries any request whose connection attempt failed. If a server dies without
 * responding, HAProxy only retries GET, HEAD and OPTIONS, and `lua.ts` limits how often. Other methods
 * and tunnels (WebSockets) use a second backend with the same servers, such as `web.unsafe` for the
 * pool `web`. A request is never retried after a timeout or after a response.
 *
 * Logging: HTTP requests are logged to standard output (see `access-log.ts`). Backends have no `log`
 * line, but HAProxy 2.6 to 3.2 still writes server state changes to stderr.
 *
 * Workers: The master process keeps running as root, so that a reload can open ports below 1024. The
 * workers, which handle requests, run as a different user in a chroot, and can only open the sockets
 * inside it.
 *
 * Old workers: A worker from before a reload forwards new requests to the current worker, through a
 * second frontend with the same routes (see `old-workers.ts`).
 *
 * HTTP client: Muster doesn't use the HTTP client that HAProxy provides for Lua scripts. The line
 * `httpclient.ssl.verify none` keeps HAProxy from reading all certificates in `/etc/ssl/certs` for that
 * client, which would take half the CPU time of every start, check and reload.
 *
 * Request queue: The last server of each HTTP pool is a socket that the agent listens on. Requests wait
 * there while no other server is up. Once a server is up again, the queue responds with 425, and
 * HAProxy retries the request on that server.
 * - During a handover, the agent points that socket at the `muster-tarpit` frontend (see
 *   `tarpitLines`).
 * - `non-stick` keeps the queue out of stick tables.
 * - HAProxy can only retry a request that is entirely in its buffer, so it reads small requests
 *   completely before sending them.
 * - A larger request, or one of unknown length, waits inside HAProxy before it is read (`muster_wait`).
 *   If it reaches the queue anyway, because of a reload or a crash, the queue forwards it to a server.
 * - If HAProxy can't retry a request, the client gets a 503 instead of the queue's 425.
 * - `abortonclose` ends the wait when the client disconnects. It is in `defaults` because frontends
 *   need it too.
 * - The `x-muster-queue` header carries the worker's PID, so that the queue can recognize requests from
 *   old workers. The queue forwards these requests itself, because old workers don't know about new
 *   servers.
 * - Clients must not stick to the queue, so the sticky cookie is removed from its responses. HAProxy
 *   can't delete just one of several `set-cookie` headers, so if there are others, it empties the
 *   sticky one instead.
 */
const HEAD = `# Written by Muster from its template. Changes made here are lost.
global
    stats socket {{settings.adminSocket}} mode 600 level admin
    stats timeout 30s
    stats maxconn 50
    maxconn {{settings.maxconn}}
{{#if settings.oldWorkerMs}}
    hard-stop-after {{settings.oldWorkerMs}}ms
{{/if}}
    httpclient.ssl.verify none
    tune.http.maxhdr ${HEADERS_MAX}
    tune.h2.initial-window-size ${H2_WINDOW_BYTES}
{{#if settings.accessLog}}
    log stdout len 4096 format raw local0
{{/if}}
{{#each settings.luaLines}}
    {{this}}
{{/each}}
{{#each settings.workerLines}}
    {{this}}
{{/each}}
{{#each extra.global}}
    {{this}}
{{/each}}
{{#if settings.hasStickTables}}
{{#each settings.peersLines}}
{{this}}
{{/each}}
{{/if}}

defaults
    mode http
    option idle-close-on-response
    option abortonclose
{{#each settings.idleLines}}
    {{this}}
{{/each}}
    timeout http-request 10s
    timeout connect 250ms
    timeout server 30s
    timeout queue 5s
    timeout tunnel 1h
    timeout check 500ms
    retries 3
    option redispatch 1
    retry-on conn-failure
{{#unless extra.hasErrorPage}}
    http-error status 503 content-type text/plain string "No server is available.\\n" hdr Retry-After 1
{{/unless}}
{{#each extra.defaults}}
    {{this}}
{{/each}}

{{#each settings.tableLines}}
{{this}}
{{/each}}

{{#each settings.tarpitLines}}
{{this}}
{{/each}}

{{#each settings.ownRequestLines}}
{{this}}
{{/each}}
{{#if settings.statsBind}}
frontend muster-stats
    bind {{settings.statsBind}}
    stats enable
    stats uri /
    stats refresh 5s
{{#each extra.stats}}
    {{this}}
{{/each}}

{{/if}}
{{#each frontends}}
{{#unless tcp}}
frontend {{name}}
    bind {{bind}}
    option forwardfor
${ACCESS_LOG}
{{#each limitLines}}
    {{this}}
{{/each}}
{{#each targetLines}}
    {{this}}
{{/each}}
{{#each forwardedLines}}
    {{this}}
{{/each}}
{{#each ../acme.lines}}
    {{this}}
{{/each}}
{{#each extra}}
    {{this}}
{{/each}}
{{#if redirectToHttps}}
    http-request redirect location https://%[req.hdr(host),host_only]{{httpsPort}}%[capture.req.uri] code 308 unless { req.hdr(x-forwarded-proto) -i https }
{{/if}}
{{#each httpsDomains}}
    acl https.domain {{this}}
{{/each}}
{{#if httpsDomains}}
    http-request redirect location https://%[req.hdr(host),host_only]{{httpsPort}}%[capture.req.uri] code 308 if https.domain !{ req.hdr(x-forwarded-proto) -i https }
{{/if}}
{{#if ../dashboard.rule}}
    {{../dashboard.rule}}
{{/if}}
${ROUTE_VARIABLES}
{{#each oldWorkers.rules}}
    {{this}}
{{/each}}
${ROUTES}

{{#if oldWorkers.sections}}
{{#each oldWorkers.sections}}
{{this}}
{{/each}}
${ACCESS_LOG}
${ROUTE_VARIABLES}
${ROUTES}

{{/if}}
{{/unless}}
{{/each}}
{{#if dashboard.backend}}
{{dashboard.backend}}

{{/if}}
`

/** Inserts the custom lines from `balancer.extra` into a frontend or a pool. */
const EXTRA_LINES = `
{{#each extra}}
    {{this}}
{{/each}}`

const PROTECTION_LINES = `
{{#each roomLines}}
    {{this}}
{{/each}}
{{#each protectionLines}}
    {{this}}
{{/each}}`

const AFFINITY_LINES = `
{{#each affinityLines}}
    {{this}}
{{/each}}`

/** Settings for both backends of a pool. */
const BACKEND = `
    balance {{balance}}
{{#if hashes}}
    hash-type consistent
{{/if}}
    timeout connect {{timeoutConnectMs}}ms
    timeout server {{timeoutServerMs}}ms
    timeout queue {{timeoutQueueMs}}ms
    retries {{retries}}
{{#if sticky}}
    cookie {{cookieName}} insert indirect nocache httponly dynamic
    dynamic-cookie-key {{cookieKey}}
{{/if}}
{{#if maxconn}}
    default-server maxconn {{maxconn}}
{{/if}}
{{#if serverTls}}
${NO_AUTOMATIC_SNI_LINES.join('\n')}
{{/if}}
{{#if isUnlimitedLeastconn}}
.if version_atleast(3.2)
{{#if settings.slow_start}}
    balance random(2)
{{else}}
    default-server maxconn ${HIGH_MAXCONN}
{{/if}}
.endif
{{/if}}
{{#if settings.slow_start}}
    default-server slowstart {{settings.slow_start}}ms
{{/if}}`

/**
 * The lines for a pool's stick table. Entries identify their server by address (`srvkey addr`), because
 * a server can have a different slot on each load balancer. The pool's backend for POSTs
 * (`NAME.unsafe`) shares the same table.
 */
const STICK_TABLE = `
{{#if stickOn}}
    stick-table type {{stickType}} size 100k expire 30m srvkey addr peers muster
    stick on {{stickOn}}
{{/if}}`

/**
 * Returns the lines for TCP keepalive, which detects hosts that lost their network without waiting for
 * `timeout server`. HAProxy retries such a host's GETs on another server after 3 s, and fails its POSTs
 * with 502 after 4 s. POSTs and WebSockets get one extra probe, because they can't be retried.
 *
 * Keepalive only works on an idle connection. For a connection with unacknowledged data, the `server`
 * lines set `tcp-ut 3s` (HAProxy silently ignores it on `default-server`). TCP pools and the backends
 * for unsafe requests omit `tcp-ut`, because it would also abort a tunnel or an upload if the server
 * read nothing for 3 s while all buffers were full.
 */
const keepaliveLines = (probes: number) => `
    option srvtcpka
    srvtcpka-idle {{#if tcp}}3s{{else}}1s{{/if}}
    srvtcpka-intvl 1s
    srvtcpka-cnt ${probes}`

const CHECKS = `
{{#if checkPath}}
    option httpchk
    http-check send meth GET uri {{checkPath}}{{#if checkHost}} ver HTTP/1.1 hdr Host {{checkHost}}{{/if}}
{{#if checkExpect}}
    http-check expect status {{checkExpect}}
{{/if}}
{{/if}}
    timeout check {{checkTimeoutMs}}ms
    default-server inter {{checkIntervalMs}}ms fastinter {{checkFastMs}}ms downinter {{checkDownMs}}ms fall {{checkFall}} rise {{checkRise}}{{#if checkPort}} port {{checkPort}}{{/if}}
    default-server observe layer4 error-limit 3 on-error mark-down`

const IS_LARGE = `{ ${BODY_LENGTH} gt ${RETRYABLE_BYTES_MAX} }`
const HAS_UNKNOWN_LENGTH =
  '{ req.hdr(transfer-encoding) -m found } || ' +
  '{ fc_http_major ge 2 } !{ req.hdr(content-length) -m found } !{ method GET HEAD OPTIONS }'

/**
 * The rules for streams, request bodies and queue order, which apply to both backends of a pool.
 *
 * Streams can be idle for a long time, so they get the same timeout as tunnels. Only newer versions of
 * HAProxy can recognize a stream from its response.
 *
 * HAProxy reads a small body, or the first 15 kB of a large one, before it connects to a server, so
 * that a slow client doesn't tie up one of the application's few workers. gRPC streams have no length,
 * and must not be buffered this way. While HAProxy waits for a body, it responds to
 * `Expect: 100-continue` itself, because `muster_watch` would hold back a 100 from the server.
 *
 * HAProxy sorts its queue by arrival time plus a priority offset. For LIFO order, the offset is -2
 * times the current time, which reverses the order. The time wraps around every 200 s, because HAProxy
 * limits offsets to 524 s.
 */
const REQUEST_RULES = `
    acl muster.stream req.hdr(accept) -i -m beg text/event-stream
{{#if h2}}
    acl muster.stream req.hdr(content-type) -i -m beg application/grpc
    http-response set-var(txn.muster_grpc) res.hdr_val(grpc-status)
{{/if}}
.if version_atleast(3.0)
    http-response set-timeout server be_tunnel_timeout if { res.hdr(content-type) -i -m beg text/event-stream }
.endif
    http-request set-var(txn.muster_upload) int(1) if ${IS_LARGE} || ${HAS_UNKNOWN_LENGTH}
    acl muster.upload var(txn.muster_upload) -m found
    http-request set-timeout server ${UPLOAD_TIMEOUT_MS} if muster.upload { be_server_timeout lt ${UPLOAD_TIMEOUT_MS} }
    http-request set-timeout server be_tunnel_timeout if muster.stream
{{#if h2}}
    http-request wait-for-body time 60s unless muster.upload
    http-request wait-for-body time 60s at-least 1 if muster.upload { req.hdr(expect) -m found }
{{else}}
    http-request wait-for-body time 60s
{{/if}}
{{#each turnLines}}
    {{this}}
{{/each}}
    http-request set-priority-offset date(0,ms),mod(200000),mul(-2) if { date,sub(${poolMarkVariable('lifo')}) -m int lt 0 } { date,sub({{lifoVariable}}) -m int lt 0 }
{{#if settings.error_page}}
    http-error status 503 content-type "text/html; charset=utf-8" file {{settings.error_page}} hdr Retry-After 1 hdr Cache-Control no-store
{{/if}}`

/**
 * The rules for a POST whose response may be a stream, as in a chat with a language model. Before
 * HAProxy 3.0, a timeout can't be changed based on the response. The request therefore gets the long
 * stream timeout up front, and the Lua script `muster_watch` limits the wait for the response headers.
 * Running Lua costs CPU time, so these rules only apply to requests that send or accept JSON.
 */
const STREAMING_POST_RULES = `
{{#if isUnsafeWatched}}
.if version_before(3.0)
    acl muster.json req.hdr(content-type) -i -m sub json
    acl muster.json req.hdr(accept) -i -m sub json
    http-request set-var(txn.muster_length) ${BODY_LENGTH} if muster.json !muster.stream { ${BODY_LENGTH} le ${2 ** 20} }
    http-request set-timeout server be_tunnel_timeout if { var(txn.muster_length) -m found }
.endif
{{/if}}`

/**
 * The rules that mark a request whose entire body is in HAProxy's buffer. `watchLines` can skip Lua for
 * such a request.
 */
const MARK_BUFFERED_RULES = `
    http-request set-var(txn.muster_read) req.body_len
    http-request set-var(txn.muster_whole) int(1) unless muster.upload || { var(txn.muster_length) -m found } || { ${BODY_LENGTH},sub(txn.muster_read) gt 0 }`

/**
 * A condition that is true while the request queue is the only server that is up. `nbsrv` is tested
 * first because `be_conn_free` is expensive: it iterates over all servers that have a `maxconn`.
 */
const ONLY_QUEUE_IS_UP = `{ nbsrv le 1 } { be_conn_free ge ${ONLY_QUEUE_CONNECTIONS} }`

const WAIT_RULES = `
{{#if queue}}
    http-request lua.muster_wait {{holdMs}} if muster.upload ${ONLY_QUEUE_IS_UP}
    http-request return status 503 default-errorfiles if muster.upload !{ stopping } ${ONLY_QUEUE_IS_UP}
    http-request set-header x-muster-queue %pid if ${ONLY_QUEUE_IS_UP}
    http-response return status 503 default-errorfiles if { srv_name muster_queue } { res.hdr(x-muster-queue) -m found }
{{#if sticky}}
    http-after-response del-header set-cookie if { srv_name muster_queue } { res.fhdr_cnt(set-cookie) eq 1 } { res.fhdr(set-cookie) -m beg {{cookieName}}= }
    http-after-response replace-header set-cookie ^{{cookieName}}=.* %[var(txn.nothing)] if { srv_name muster_queue }
{{/if}}
{{/if}}`

const QUEUE_SERVER = `
{{#if queue}}
    server muster_queue unix@{{queue}} id 99 maxconn ${QUEUE_MAXCONN} backup non-stick
{{/if}}`

/**
 * Lets requests share connections to the servers. HAProxy stops reading a whole HTTP/2 connection while
 * one of its streams waits for a slow client. With `safe`, such a connection only carries the streams
 * of one client at a time.
 */
const REUSE = `
    http-reuse {{#if h2}}safe{{else}}always{{/if}}`

/** A pool with `serverOptions` can't have a timed name, for the reason that `RETRYABLE` gives. */
function unsafeConnectionName(evaluations: number): string {
  const timed = timedConnectionExpression('{{name}}', evaluations)
  return `{{#if hasTimedConnections}}${timed}{{else}}${triedServersExpression('{{name}}', evaluations)}{{/if}}`
}

/**
 * The settings for requests that must not be executed twice. Each request gets a new connection,
 * because an idle connection may be dead if its host is gone or the server is just closing it. With
 * `reuse_unsafe`, idle connections are kept, but for less time than applications keep them
 * (docs/decisions/0012).
 *
 * `option http-server-close` isn't used because it sends `Connection: close`. A server that rejects an
 * upload would then reset the connection, and its response would be lost.
 *
 * HAProxy's `observe` can't mark a dead server as down here, because it has no effect on a server that
 * uses `track`. `triedServersExpression` does that instead. It is used as the connection's name (`sni`
 * or `pool-conn-name`), because that is the only expression that HAProxy evaluates for every attempt.
 * The expression yields no value, so TLS sends no SNI. HAProxy 3 evaluates `sni` twice per attempt.
 */
const UNSAFE = `
    retry-on {{retryOnUnsafe}}
{{#each watchLinesUnsafe}}
    {{this}}
{{/each}}${REUSE}
    default-server {{#if settings.reuse_unsafe}}pool-purge-delay 100ms{{else}}pool-max-conn 0{{/if}}
.if version_before(3.0)
    default-server sni ${unsafeConnectionName(1)}
{{#unless serverTls}}
.elif version_atleast(3.2)
    default-server pool-conn-name ${unsafeConnectionName(1)}
{{/unless}}
.else
    default-server sni ${unsafeConnectionName(2)}
.endif
{{#if stickOn}}
    stick on {{stickOn}} table {{name}}
{{/if}}`

/**
 * An expression that forces each retry onto a new connection. It computes a connection name for every
 * attempt, and HAProxy only reuses an idle connection that has the same name. The name is 0 for a
 * request's first attempt, and R, 2R, 3R and so on for its retries, where R is a random number that is
 * chosen per request (`muster_own`).
 */
const CONNECTION_NAME = 'var(txn.muster_try,-1),add(1),set-var(txn.muster_try),mul(txn.muster_own)'

/**
 * The settings for requests that may be retried. Only the first attempt may use an idle connection,
 * because otherwise all attempts could fail within 4 ms while a dying server closes its connections.
 *
 * To enforce this, each attempt gets a `CONNECTION_NAME`. HAProxy 3.2 reads the name from
 * `pool-conn-name`, while older versions read it from `sni`, which has no other effect without TLS.
 * Pools with `serverOptions`, such as TLS, get no connection name, because HAProxy would also write it
 * into the TLS handshake or the PROXY header.
 */
const RETRYABLE = `
    retry-on {{retryOn}}
{{#each watchLines}}
    {{this}}
{{/each}}
{{#if settings.retries.attempts}}${REUSE}
{{/if}}
{{#unless serverOptions}}
    http-request set-var(txn.muster_own) rand
.if version_atleast(3.2)
    default-server pool-conn-name ${CONNECTION_NAME}
.else
    default-server sni ${CONNECTION_NAME}
.endif
{{/unless}}`

const TCP_FRONTENDS = `
defaults tcp
    mode tcp
    timeout client 1h
    timeout connect 250ms
    timeout server 1h
    timeout queue 5s
    timeout check 500ms
    retries 3
    option redispatch 1

{{#each frontends}}
{{#if tcp}}
frontend {{name}}
    bind {{bind}}
    timeout client {{timeoutClientMs}}ms
{{#each limitLines}}
    {{this}}
{{/each}}${EXTRA_LINES}
    default_backend {{pool}}

{{/if}}
{{/each}}`

/**
 * Builds a built-in template. Each server line ends with a comment containing the member's name, which
 * the agent reads back after a restart.
 */
function buildTemplate(list: 'slots' | 'servers'): string {
  const options = '{{../serverOptions}} check weight {{weight}}{{disabledOption}}{{comment}}'
  const affinity = list === 'slots' ? AFFINITY_LINES : ''
  return `${HEAD}{{#each pools}}
{{#unless tcp}}
backend {{name}}${PROTECTION_LINES}${BACKEND}${RETRYABLE}${STICK_TABLE}${CHECKS}${keepaliveLines(2)}${REQUEST_RULES}${WAIT_RULES}${affinity}${EXTRA_LINES}
{{#each ${list}}}
    server {{server}} {{address}} id {{id}} tcp-ut 3s${options}
{{/each}}${QUEUE_SERVER}

backend {{name}}.unsafe${PROTECTION_LINES}${BACKEND}${UNSAFE}${keepaliveLines(3)}${REQUEST_RULES}${STREAMING_POST_RULES}${MARK_BUFFERED_RULES}${WAIT_RULES}${affinity}${EXTRA_LINES}
{{#each ${list}}}
    server {{server}} {{address}} id {{id}}{{../serverOptions}} track {{../name}}/{{server}} weight {{weight}}
{{/each}}${QUEUE_SERVER}

{{/unless}}
{{/each}}
{{#if settings.tcp}}${TCP_FRONTENDS}
{{#each pools}}
{{#if tcp}}
backend {{name}}${BACKEND}${STICK_TABLE}${CHECKS}${keepaliveLines(2)}${EXTRA_LINES}
{{#each ${list}}}
    server {{server}} {{address}} id {{id}}${options}
{{/each}}

{{/if}}
{{/each}}
{{/if}}
`
}

export const BUILT_IN_TEMPLATES = {
  /** The servers are numbered slots. A member's server takes a free slot without a reload. */
  slots: buildTemplate('slots'),
  /**
   * Each server is named after its member, so HAProxy has to be reloaded whenever a member joins or
   * leaves.
   */
  named: buildTemplate('servers'),
}
