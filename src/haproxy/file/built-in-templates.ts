import { ACCESS_LOG_VARIABLE } from './access-log.ts'

/**
 * The two built-in templates, and their common parts.
 *
 * Retries: HAProxy repeats any request after a failed connection. After a timeout, it repeats
 * only GET, HEAD and OPTIONS, which can run twice without harm. Other methods, and tunnels
 * (WebSocket), use a second backend with the same servers: `web.unsafe` for the pool `web`. By
 * default, no request is repeated after a 500 or 503.
 *
 * Log: HTTP requests are logged to the standard output, see `access-log.ts`. Backends have no
 * `log` line. Versions 2.6 to 3.2 still write server changes to stderr.
 *
 * Workers: the master process stays root, so that reloads can open ports below 1024. Workers
 * handle requests, and run as another user in a chroot. They can open only the sockets there.
 *
 * HTTP client: Muster does not use HAProxy's HTTP client, which is for Lua scripts. The line
 * `httpclient.ssl.verify none` keeps HAProxy from reading all certificates in `/etc/ssl/certs`
 * for this client. Reading them would take half of the processor time of each start, check and
 * reload.
 *
 * Door: the last server of each HTTP pool is a socket of the agent, called the door. Requests
 * wait there while no other server is up. When one is up again, the door answers 425, and
 * HAProxy sends the request to that server.
 * - `non-stick` keeps the door out of stick tables.
 * - While only the door is up, HAProxy waits for the whole body of a request, because it can
 *   repeat only requests that are completely in its buffer.
 * - If HAProxy cannot repeat the request, the client gets a 503 instead of the door's 425.
 * - `abortonclose` ends the wait when the client closes the connection. It is in `defaults`,
 *   because frontends need it, too.
 * - `x-muster-door` has the worker's pid, so that the door recognizes requests of old workers.
 *   The door forwards these requests itself, because old workers do not know new servers.
 * - Clients must not stick to the door, so its sticky cookie is removed. HAProxy cannot delete
 *   one of several `set-cookie` headers. If there are others, it empties the sticky one.
 */
const HEAD = `# Written by Muster from its template. Changes made here are lost.
global
    stats socket {{settings.adminSocket}} mode 600 level admin
    stats timeout 30s
    stats maxconn 50
    maxconn {{settings.maxconn}}
    hard-stop-after {{settings.oldWorkerMs}}ms
    httpclient.ssl.verify none
{{#if settings.accessLog}}
.if defined(${ACCESS_LOG_VARIABLE})
    log stdout len 4096 format raw local0
.endif
{{/if}}
{{#each settings.workerLines}}
    {{this}}
{{/each}}
{{#each extra.global}}
    {{this}}
{{/each}}
{{#if settings.peersSocket}}
    localpeer muster

peers muster
    bind unix@{{settings.peersSocket}} mode 600{{#if settings.chroot}} user haproxy{{/if}}
    server muster
{{/if}}

defaults
    mode http
    option idle-close-on-response
    option abortonclose
    timeout client 60s
    timeout http-request 10s
    timeout http-keep-alive 30s
    timeout connect 250ms
    timeout server 30s
    timeout queue 5s
    timeout tunnel 1h
    timeout check 500ms
    retries 3
    option redispatch 1
    retry-on conn-failure empty-response junk-response response-timeout
{{#each extra.defaults}}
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
{{#if ../settings.accessLog}}
.if defined(${ACCESS_LOG_VARIABLE})
    log global
    option dontlognull
    log-format "{{../settings.accessLog}}"
.endif
{{/if}}
{{#if tls}}
    http-request set-header X-Forwarded-Proto %[ssl_fc,iif(https,http)]
{{/if}}
{{#each ../acme.lines}}
    {{this}}
{{/each}}
{{#each extra}}
    {{this}}
{{/each}}
{{#if redirectToHttps}}
    http-request redirect location https://%[req.hdr(host),host_only]{{httpsPort}}%[capture.req.uri] code 308 unless { ssl_fc }
{{/if}}
{{#if ../dashboard.rule}}
    {{../dashboard.rule}}
{{/if}}
{{#if routes}}
    acl repeatable method GET HEAD OPTIONS
    acl tunnel req.hdr(upgrade) -m found
{{/if}}
{{#each routes}}
{{#each hosts}}
    acl {{../id}}.host req.hdr(host),host_only -i -m {{match}} {{value}}
{{/each}}
{{#if path}}
    acl {{id}}.path path -m str {{path}}
    acl {{id}}.path path -m beg {{path}}/
{{/if}}
    use_backend {{pool}}.unsafe if {{condition}} !repeatable or {{condition}} tunnel
    use_backend {{pool}} if {{condition}}
{{/each}}
{{#if pool}}
    use_backend {{pool}}.unsafe unless METH_GET or { method HEAD OPTIONS }
    use_backend {{pool}}.unsafe if { req.hdr(upgrade) -m found }
    default_backend {{pool}}
{{/if}}

{{/unless}}
{{/each}}
{{#if dashboard.backend}}
{{dashboard.backend}}

{{/if}}
`

/** The user's own lines for a frontend or a pool. */
const EXTRA_LINES = `
{{#each extra}}
    {{this}}
{{/each}}`

/** Settings for both backends of a pool. */
const BACKEND = `
    balance {{balance}}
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
{{#if maxqueue}}
    default-server maxqueue {{maxqueue}}
{{/if}}
{{#if settings.slow_start}}
    default-server slowstart {{settings.slow_start}}ms
{{/if}}`

/** A pool's two backends can share a stick table, because their servers have the same names. */
const STICK_TABLE = `
{{#if stickOn}}
    stick-table type {{stickType}} size 100k expire 30m peers muster
    stick on {{stickOn}}
{{/if}}`

/**
 * Health checks, and TCP keepalive to find hosts that have lost their network. If a host does
 * not answer keepalives for 3 s, HAProxy does not wait for `timeout server`, but repeats the
 * host's requests on another server.
 *
 * `tcp-ut 3s` does the same if the host does not confirm data for 3 s. It is on the server
 * lines, because HAProxy silently ignores it on `default-server`. It would also end a tunnel
 * or an upload if the server reads nothing for 3 s while all buffers are full. So TCP pools and
 * the backends for unsafe requests do not have it.
 */
const CHECKS = `
{{#if checkPath}}
    option httpchk
    http-check send meth GET uri {{checkPath}}{{#if checkHost}} ver HTTP/1.1 hdr Host {{checkHost}}{{/if}}
{{#if checkExpect}}
    http-check expect status {{checkExpect}}
{{/if}}
{{/if}}
    timeout check {{checkTimeoutMs}}ms
    option srvtcpka
    srvtcpka-idle {{#if tcp}}3s{{else}}1s{{/if}}
    srvtcpka-intvl 1s
    srvtcpka-cnt 2
    default-server inter {{checkIntervalMs}}ms fastinter {{checkFastMs}}ms downinter {{checkDownMs}}ms fall {{checkFall}} rise {{checkRise}}{{#if checkPort}} port {{checkPort}}{{/if}}
    default-server observe layer4 error-limit 3 on-error mark-down`

/** The `maxconn` of the door, a backup server where requests wait while no other server is up. */
const DOOR_MAXCONN = 2_000_000_000
/** HAProxy adds the door's `maxconn` to `be_conn_free` only while no other server is up. */
const ONLY_DOOR_IS_UP = `{ be_conn_free ge ${DOOR_MAXCONN / 2} }`

const WAIT_RULES = `
{{#if door}}
    http-request wait-for-body time {{holdMs}}ms if ${ONLY_DOOR_IS_UP}
    http-request del-header x-muster-door
    http-request set-header x-muster-door %pid if ${ONLY_DOOR_IS_UP}
    http-response return status 503 hdr Retry-After 1 content-type text/plain string "No server is available.\\n" if { status 425 } { srv_name door }
{{#if sticky}}
    http-after-response del-header set-cookie if { srv_name door } { res.fhdr_cnt(set-cookie) eq 1 } { res.fhdr(set-cookie) -m beg {{cookieName}}= }
    http-after-response replace-header set-cookie ^{{cookieName}}=.* %[var(txn.nothing)] if { srv_name door }
{{/if}}
{{/if}}`

const DOOR_SERVER = `
{{#if door}}
    server door unix@{{door}} id 99 maxconn ${DOOR_MAXCONN} backup non-stick
{{/if}}`

/**
 * Settings for requests that must not run twice. Each request gets a new connection, because an
 * idle one may be dead: its host is gone, or the server closes it (Node.js does after 5 s). With
 * TLS, new connections are expensive, so they are reused for a second (docs/decisions/0012).
 */
const UNSAFE = `
{{#if retryOnUnsafe}}
    retry-on {{retryOnUnsafe}}
{{/if}}
{{#if serverTls}}
    http-reuse aggressive
    default-server pool-purge-delay 1s
{{else}}
    option http-server-close
    http-reuse never
{{/if}}
{{#if stickOn}}
    stick on {{stickOn}} table {{name}}
{{/if}}`

/**
 * HAProxy reuses an idle connection only for an attempt with the same connection name. The first
 * attempt of each request has the name 0. Each later one has another multiple of the request's
 * random number (`muster_own`), so it gets a new connection.
 */
const CONNECTION_NAME = 'var(txn.muster_try,-1),add(1),set-var(txn.muster_try),mul(txn.muster_own)'

/**
 * Settings for requests that may be repeated. Only the first attempt can use an idle connection.
 * Otherwise, all attempts could fail within 4 ms when a dying server closes its connections.
 *
 * HAProxy 3.2 takes the connection name from `pool-conn-name`, older versions from `sni`, which
 * has no other effect without TLS. With TLS or the PROXY protocol (`serverOptions`), attempts
 * have no name, because HAProxy would also write it into the TLS handshake or the PROXY header.
 */
const REPEATABLE = `
{{#if retryOn}}
    retry-on {{retryOn}}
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
    timeout client {{timeoutClientMs}}ms${EXTRA_LINES}
    default_backend {{pool}}

{{/if}}
{{/each}}`

/** Server lines end in a comment with the member's name, which a restarted agent reads. */
function templateOf(list: 'slots' | 'servers'): string {
  const options = '{{../serverOptions}} check weight {{weight}}{{disabledOption}}{{comment}}'
  return `${HEAD}{{#each pools}}
{{#unless tcp}}
backend {{name}}${BACKEND}${REPEATABLE}${STICK_TABLE}${CHECKS}${WAIT_RULES}${EXTRA_LINES}
{{#each ${list}}}
    server {{server}} {{address}} id {{id}} tcp-ut 3s${options}
{{/each}}${DOOR_SERVER}

backend {{name}}.unsafe${BACKEND}${UNSAFE}${WAIT_RULES}${EXTRA_LINES}
{{#each ${list}}}
    server {{server}} {{address}} id {{id}}{{../serverOptions}} track {{../name}}/{{server}} weight {{weight}}
{{/each}}${DOOR_SERVER}

{{/unless}}
{{/each}}
{{#if settings.tcp}}${TCP_FRONTENDS}
{{#each pools}}
{{#if tcp}}
backend {{name}}${BACKEND}${STICK_TABLE}${CHECKS}${EXTRA_LINES}
{{#each ${list}}}
    server {{server}} {{address}} id {{id}}${options}
{{/each}}

{{/if}}
{{/each}}
{{/if}}
`
}

export const BUILT_IN_TEMPLATES = {
  /** Numbered servers. Members take them without a reload. */
  slots: templateOf('slots'),
  /** Each server has the name of its member. A join or leave needs a reload. */
  named: templateOf('servers'),
}
