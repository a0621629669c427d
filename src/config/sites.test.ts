import { expect, test } from 'vitest'
import { fakeWorld } from '../../test/support/fake-world.ts'
import { loadConfig } from './load.ts'
import { ConfigError } from './problems.ts'

function load(balancer: string) {
  const yaml = `balancer: ${balancer}\n`
  const config = loadConfig(
    { files: [{ kind: 'file', path: '/etc/m/muster.yaml' }] },
    fakeWorld({ '/etc/m/muster.yaml': yaml }),
  )
  if (config.balancer === undefined) throw new Error('no balancer')
  return config.balancer
}

function complaintAbout(balancer: string): string {
  try {
    load(balancer)
  } catch (error) {
    if (error instanceof ConfigError) return error.message
    throw error
  }
  return 'no complaint'
}

test('a frontend can route two sites by host and path, with certificate paths relative to the configuration file', () => {
  const { frontends, pools } = load(`
  frontends:
    www:
      bind: ":80"
      tls: { bind: ":443", certificates: [site.pem, /etc/ssl/more], min_version: 1.3 }
      redirect_to_https: true
      routes:
        - { host: [WWW.Example.org, "*.example.org"], path: /api/, pool: api }
        - { host: shop.example.org, pool: shop }
`)
  expect(frontends).toEqual({
    www: {
      bind: [':80'],
      pool: null,
      mode: 'http',
      routes: [
        { host: ['www.example.org', '*.example.org'], path: '/api', pool: 'api' },
        { host: ['shop.example.org'], path: null, pool: 'shop' },
      ],
      tls: {
        bind: [':443'],
        certificates: ['/etc/m/site.pem', '/etc/ssl/more'],
        hosts: [],
        min_version: '1.3',
      },
      redirect_to_https: true,
      accept_proxy: false,
    },
  })
  expect(Object.keys(pools)).toEqual(['api', 'shop'])
})

test('by default, a pool holds requests while it has no server, retries safe requests and keeps its last server', () => {
  expect(load('{ pools: { web: {} } }').pools['web']).toMatchObject({
    mode: 'http',
    hold: { time: 10_000, requests: 10_000 },
    retries: {
      attempts: 1,
      unsafe: false,
    },
    check: { http: null, interval: 1000, timeout: 500, fall: 2, rise: 1 },
    slow_start: 0,
    min_servers: 1,
    outliers: true,
  })
  expect(load('{}')).toMatchObject({
    old_workers: { max: 8, max_age: null },
    watch: false,
    drift: 'restore',
  })
})

test('the pool of a TCP frontend also has mode tcp, a server timeout of one hour, and no waiting requests', () => {
  const { pools } = load('{ frontends: { db: { bind: ":5432", pool: pg, mode: tcp } } }')
  expect(pools).toMatchObject({
    pg: { mode: 'tcp', timeouts: { server: 3_600_000 }, hold: { time: 0 } },
  })
})

test('a sticky pool can recognize clients by a cookie, their address or a header', () => {
  const stickyOf = (yaml: string) =>
    load(`{ pools: { web: { sticky: ${yaml} } } }`).pools['web']?.sticky
  expect(stickyOf('cookie')).toEqual({ cookie: 'SRV', key: 'web' })
  expect(stickyOf('{ cookie: A, key: k }')).toEqual({ cookie: 'A', key: 'k' })
  expect(stickyOf('source')).toEqual({ source: true })
  expect(stickyOf('{ header: X-User }')).toEqual({ header: 'X-User' })
})

test("server certificates are verified against a CA file next to the configuration file, or against the host's CAs", () => {
  const tlsOf = (yaml: string) =>
    load(`{ pools: { web: { server_tls: ${yaml} } } }`).pools['web']?.server_tls
  expect(tlsOf('{ verify: required, ca: ca.pem }')).toEqual({ verify: 'required', ca: '/etc/m/ca.pem' })
  expect(tlsOf('{ verify: required, ca: "@system-ca" }')).toEqual({
    verify: 'required',
    ca: '@system-ca',
  })
  expect(tlsOf('{ verify: none }')).toEqual({ verify: 'none' })
})

test('the error for a setting of the wrong type says what is expected, and default settings cause no errors', () => {
  expect(complaintAbout('{ frontends: { a: { bind: 80, pool: w } } }')).toContain(
    'balancer.frontends.a.bind: must be an address such as :80, or a list of them, not 80',
  )
  expect(complaintAbout('{ frontends: { a: { bind: ":80" } } }')).not.toContain('plain_pool')
})

test.each([
  ['{ frontends: { a: { pool: web } } }', 'frontends.a.bind: is required'],
  [
    '{ frontends: { a: { bind: ":80" } } }',
    'frontends.a.pool: is required unless the frontend has "routes"',
  ],
  [
    '{ frontends: { a: { bind: ":80", routes: [{ pool: web }] } } }',
    'routes.0: needs a host, a path or both',
  ],
  [
    '{ frontends: { a: { bind: ":80", routes: [{ path: /, pool: web }] } } }',
    'routes.0: matches every request',
  ],
  ['{ frontends: { a: { bind: ":80", routes: [{ hots: x, pool: web }] } } }', 'did you mean "host"?'],
  [
    '{ frontends: { a: { bind: ":80", routes: [{ host: "a b", pool: web }] } } }',
    'must be a domain such as www.example.org or *.example.org, not "a b"',
  ],
  [
    '{ frontends: { a: { bind: ":80", routes: [{ path: "/a b", pool: web }] } } }',
    'must be a path prefix',
  ],
  [
    '{ frontends: { a: { bind: ":80", pool: web, routes: [{ path: /a, pool: wbe }] } }, pools: { web: } }',
    '"web"?',
  ],
  [
    '{ frontends: { a: { bind: ":80", pool: web, redirect_to_https: true } } }',
    'this frontend has no "tls"',
  ],
  [
    '{ frontends: { a: { bind: ":80", pool: web, tls: { bind: ":80", certificates: c } } } }',
    ':80 is already used by frontends.a',
  ],
  [
    '{ frontends: { a: { bind: ":80", pool: web, tls: { bind: ":81", certificates: "a b" } } } }',
    'must be a path that contains only letters',
  ],
  [
    '{ frontends: { a: { bind: ":80", pool: w, mode: tcp } }, pools: { w: { mode: http } } }',
    'pool "w" has mode http',
  ],
  [
    '{ frontends: { a: { bind: ":80", pool: w } }, pools: { w: { mode: tcp, sticky: cookie } } }',
    'must be "source"',
  ],
  ['{ pools: { w: { scale: { min: 1, max: 2, command: x } } } }', 'needs "concurrency"'],
  ['{ pools: { w: { mode: tcp, hold: { time: 3s } } } }', 'cannot be queued'],
  ['{ pools: { w: { balance: roundrobbin } } }', 'must be leastconn, roundrobin, '],
  ['{ pools: { w: { mode: tcp, balance: "hdr(x)" } } }', 'needs HTTP requests'],
  [
    '{ pools: { w: { hold: { time: 30s } } } }',
    'hold.time: must be at least 500 ms shorter than timeouts.server',
  ],
  [
    '{ pools: { w: { sticky: { header: X, cookie: Y } } } }',
    '"header" and "cookie" cannot be used together',
  ],
  ['{ pools: { w: { check: { expect: "20" } } } }', 'must be an HTTP status such as 200'],
  ['{ pools: { w: { check: { expect: 200 } } } }', 'only applies to a health check with "http"'],
  [
    '{ frontends: { www: { bind: ":80", pool: web, accept_proxy: true } } }',
    'balancer.trusted_proxies',
  ],
  ['{ trusted_proxies: [cdn.example.org] }', 'must be an address or a network'],
  ['{ extra: { defaults: "http-request track-sc2 src" } }', 'use track-sc0'],
  ['{ pools: { w: { server_tls: { verify: none, ca: x } } } }', 'has no effect with "verify: none"'],
])('the agent refuses the invalid settings %s', (balancer, words) => {
  expect(complaintAbout(balancer)).toContain(words)
})

test('extra HAProxy lines can be one line, a list or a multi-line string, and cannot start another section', () => {
  const { extra } = load(`
  frontends: { www: { bind: ":80", pool: web } }
  extra:
    global: log 127.0.0.1 local0
    defaults: [option httplog, option dontlognull]
    pools:
      web: |
        # slow reports
        timeout server 5m
`)
  expect(extra).toEqual({
    global: ['log 127.0.0.1 local0'],
    defaults: ['option httplog', 'option dontlognull'],
    stats: [],
    frontends: {},
    pools: { web: ['# slow reports', 'timeout server 5m'] },
  })
  const complaint = complaintAbout('{ extra: { global: ["maxconn 5", "frontend x"] } }')
  expect(complaint).toContain('balancer.extra.global: "frontend x" starts another section')
  expect(complaintAbout('{ extra: { pools: { wbe: "timeout server 5m" } } }')).toContain(
    'balancer.extra.pools.wbe: there is no pool "wbe"; did you mean "web"?',
  )
  expect(complaintAbout('{ extra: { frontends: { https: x } } }')).toContain(
    'there is no frontend "https"; did you mean "http"?',
  )
})

test('tls.hosts is all that a frontend needs', () => {
  const { frontends } = load('{ frontends: { http: { tls: { hosts: [Example.org] } } } }')
  expect(frontends['http']).toMatchObject({
    bind: [':80'],
    pool: 'web',
    tls: { bind: [':443'], hosts: ['example.org'] },
  })
  const two = load(
    '{ frontends: { plain: { bind: ":80", pool: web }, https: { tls: { hosts: a.org } } } }',
  )
  expect(two.frontends['https']?.bind).toEqual([])
})

test('a domain for which no certificate authority would issue a certificate is refused', () => {
  const complaint = (hosts: unknown) =>
    complaintAbout(JSON.stringify({ frontends: { http: { tls: { hosts } } } }))
  for (const host of [
    'ftp://a.org',
    'localhost',
    '10.0.0.1',
    'a_b.org',
    '../a.org',
    'a.org b.org',
    'a.*.org',
    'ü ü.org',
  ])
    expect(complaint([host]), host).toContain('must be a public domain')
  expect(complaint(['*.a.org'])).toContain('*.a.org needs acme.dns_hook')
  expect(complaint(Array.from({ length: 1_001 }, (_, index) => `a${index}.org`))).toContain(
    'at most 1000 domains',
  )
})

test('routes from domains are ordered by longest path first, and a specific domain comes before a path on all domains', () => {
  const { frontends } = load(`
  pools:
    any: { domains: "*/api" }
    web: { domains: Shop.example.org }
    api: { domains: shop.example.org/api/ }
    next: { domains: shop.example.org/api/V2 }
`)
  expect(frontends['http']).toMatchObject({
    tls: { hosts: ['shop.example.org'] },
    routes: [
      { host: ['shop.example.org'], path: '/api/V2', pool: 'next' },
      { host: ['shop.example.org'], path: '/api', pool: 'api' },
      { host: ['shop.example.org'], path: null, pool: 'web' },
      { host: [], path: '/api', pool: 'any' },
    ],
  })
})

test.each([
  ['a.example.org/api', 'a.example.org/api/', 'a.example.org/api is already routed to pool a'],
  ['a.example.org', 'http://a.example.org/api', 'is listed both with and without http://'],
  ['a.example.org', 'a.example.org/../api', 'such as shop.example.org, shop.example.org/api'],
  ['a.example.org', 'a.example.org/a b', 'such as shop.example.org, shop.example.org/api'],
])('the domains %s and %s are refused', (first, second, complaint) => {
  expect(
    complaintAbout(`{ pools: { a: { domains: "${first}" }, b: { domains: "${second}" } } }`),
  ).toContain(complaint)
})
