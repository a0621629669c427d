/** HAProxy templates of the demo and of the proof scenarios. */

/**
 * Returns a template like those that people write by hand when they configure HAProxy from an event
 * handler of HashiCorp's Serf. It has no retry settings, so killing a server loses requests, and
 * `status` shows a warning. Every server that joins causes a reload. `idle-close-on-response` keeps
 * those reloads from closing idle keep-alive connections.
 */
export function handWrittenTemplate(o: { site: string; stats: string; webPort: number }): string {
  return `global
  maxconn 4000

defaults
  mode http
  timeout connect 2s
  timeout client 30s
  timeout server 30s
  option idle-close-on-response

frontend http
  bind ${o.site}
  default_backend web

listen stats
  bind ${o.stats}
  stats enable
  stats uri /

backend web
  balance roundrobin
{{#each addresses}}
  server {{ host }} {{ ip }}:${o.webPort} check
{{/each}}
`
}

/** The lines of docs/reference/load-balancer.md that let requests wait while no server is up. */
const WAIT_FOR_SERVER = `
    retries {{retries}}
    http-request wait-for-body time {{holdMs}}ms if { be_conn_free ge 1000000000 }
    http-request del-header x-muster-queue
    http-request set-header x-muster-queue %pid if { be_conn_free ge 1000000000 }
    http-response return status 503 if { status 425 } { srv_name muster_queue }
    server muster_queue unix@{{queue}} id 99 maxconn 2000000000 backup non-stick`

/**
 * Returns a template like one that a careful user would write. Numbered server slots let members join
 * and leave without a reload. Unsafe requests have a separate backend, so that they aren't retried.
 * Every response has the template's generation in a header, so that a client can tell which template
 * HAProxy is using.
 */
export function carefulTemplate(generation: number): string {
  return `global
    stats socket {{settings.adminSocket}} mode 600 level admin
    maxconn {{settings.maxconn}}
    hard-stop-after 1h

defaults
    mode http
    option idle-close-on-response
    option abortonclose
    timeout client 60s
    timeout http-request 10s
    timeout http-keep-alive 30s
    timeout connect 250ms
    timeout server 30s
    timeout queue 30s
    timeout tunnel 1h
    option redispatch 1

frontend muster-stats
    bind {{settings.statsBind}}
    stats enable
    stats uri /

{{#each frontends}}
frontend {{name}}
    bind {{bind}}
    http-response set-header x-generation ${generation}
    use_backend {{pool}}.unsafe unless METH_GET or { method HEAD OPTIONS }
    use_backend {{pool}}.unsafe if { req.hdr(upgrade) -m found }
    default_backend {{pool}}

{{/each}}
{{#each pools}}
backend {{name}}
    balance leastconn
    retry-on {{retryOn}}${WAIT_FOR_SERVER}
    option httpchk
    http-check send meth GET uri {{checkPath}}
    timeout check {{checkTimeoutMs}}ms
    option srvtcpka
    default-server inter {{checkIntervalMs}}ms fastinter {{checkFastMs}}ms downinter {{checkDownMs}}ms fall 2 rise 1
    default-server observe layer4 error-limit 3 on-error mark-down
{{#each slots}}
    server {{server}} {{address}} id {{id}} tcp-ut 3s check weight {{weight}}{{#if disabled}} disabled{{/if}}
{{/each}}

backend {{name}}.unsafe
    balance leastconn
    retry-on {{retryOnUnsafe}}${WAIT_FOR_SERVER}
    http-reuse always
    default-server pool-max-conn 0
{{#each slots}}
    server {{server}} {{address}} id {{id}} track {{../name}}/{{server}} weight {{weight}}
{{/each}}

{{/each}}
`
}
