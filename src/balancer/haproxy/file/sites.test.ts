// @module-tag system
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { request as httpRequest, type IncomingMessage } from 'node:http'
import { createServer as createHttps, request as httpsRequest } from 'node:https'
import { connect, createServer, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, expect, test } from 'vitest'
import { systemClock } from '../../../base/tools/index.ts'
import { openRuntimeSession } from '../drivers/runtime-socket.ts'
import type { Balancer } from '../balancer.ts'
import type { FrontendSettings, PoolSettings } from '../config/schema.ts'
import type { WantedServer } from '../../pool/index.ts'
import { endAll, endings, freshPort, rig, web } from '../../../../test/support/index.ts'
import { frontendsOf, poolsOf } from '../../../../test/support/balancer-settings.ts'
import { until } from '../../../../test/harness/wait.ts'

afterEach(endAll)

const SITE = '127.0.182.1'

interface Asked {
  readonly host?: string
  readonly path?: string
  readonly method?: string
  readonly headers?: Record<string, string>
}

/** Sends one request on a new connection. */
function ask(
  port: number,
  { host = SITE, path = '/', method = 'GET', headers = {} }: Asked = {},
): Promise<Response> {
  return responseTo(then =>
    httpRequest({ host: SITE, port, path, method, agent: false, headers: { host, ...headers } }, then),
  )
}

interface Response {
  readonly status: number
  readonly body: string
  readonly headers: IncomingMessage['headers']
}

function responseTo(
  send: (then: (response: IncomingMessage) => void) => ReturnType<typeof httpRequest>,
): Promise<Response> {
  return new Promise((resolve, reject) => {
    const sent = send(response => {
      let body = ''
      response.on('data', chunk => (body += chunk))
      response.on('end', () =>
        resolve({ status: response.statusCode ?? 0, body, headers: response.headers }),
      )
    })
    sent.on('error', reject)
    sent.end()
  })
}

/**
 * Starts a load balancer with these frontends and pools, and waits until all of the servers are ready.
 */
async function site(o: {
  readonly frontends: Record<string, FrontendSettings>
  readonly pools: Record<string, PoolSettings>
  readonly servers: readonly WantedServer[]
  readonly proxies?: string[]
}): Promise<{ balancer: Balancer; configPath: string }> {
  const { start, config } = await rig({
    frontends: o.frontends,
    pools: o.pools,
    trusted_proxies: o.proxies ?? [],
    node: { name: 'lb', ip: SITE },
  })
  const balancer = await start()
  balancer.setServers(o.servers)
  await untilReady(balancer, o.servers.length)
  return { balancer, configPath: config.configPath }
}

async function untilReady(balancer: Balancer, count: number): Promise<void> {
  await until(() => readyServers(balancer) === count)
  await balancer.whenIdle()
}

function readyServers(balancer: Balancer): number {
  return balancer
    .status()
    .pools.flatMap(pool => pool.servers)
    .filter(server => server.state === 'ready').length
}

async function serverIn(pool: string, ip: string): Promise<WantedServer> {
  const { server } = await web(ip)
  return { ...server, pool }
}

test('the first route that matches the host and path selects the pool, and without any pool the response is 503', async () => {
  const [api, shop, rest] = await Promise.all([
    serverIn('api', '127.0.182.11'),
    serverIn('shop', '127.0.182.12'),
    serverIn('rest', '127.0.182.13'),
  ])
  const port = freshPort()
  const bare = freshPort()
  const routes = [
    { host: ['www.example.org', '*.example.net'], path: '/api', pool: 'api' },
    { host: ['*.example.org'], pool: 'shop' },
  ]
  const www = { bind: `${SITE}:${port}`, routes, pool: 'rest' }
  const { balancer } = await site({
    frontends: frontendsOf({ www, bare: { bind: `${SITE}:${bare}`, routes } }),
    pools: poolsOf({ api: {}, shop: {}, rest: {} }),
    servers: [api, shop, rest],
  })
  const who = async (host: string, path: string, method = 'GET') =>
    (await ask(port, { host, path, method })).body
  expect(await who('www.example.org', '/api')).toBe(api.ip)
  expect(await who('WWW.Example.ORG:8080', '/api/x?y=/z', 'POST')).toBe(api.ip)
  expect(await who('a.b.example.net', '/api/', 'DELETE')).toBe(api.ip)
  expect(await who('www.example.org', '/apis')).toBe(shop.ip)
  expect(await who('www.example.org', '/x?/api')).toBe(shop.ip)
  expect(await who('example.org', '/')).toBe(rest.ip)
  expect(await who('badexample.org', '/api', 'POST')).toBe(rest.ip)
  expect((await ask(bare, { host: 'example.org' })).status).toBe(503)
  expect(balancer.status()).toMatchObject({ reloads: 0, problem: undefined, missingSettings: [] })
})

test("a path's protections cannot be bypassed by spelling the path differently", async () => {
  const servers = await Promise.all([
    serverIn('admin', '127.0.182.11'),
    serverIn('login', '127.0.182.12'),
    serverIn('rest', '127.0.182.13'),
  ])
  const port = freshPort()
  const routes = [
    { path: '/a/admin', pool: 'admin' },
    { path: '/login', pool: 'login' },
  ]
  await site({
    frontends: frontendsOf({ www: { bind: `${SITE}:${port}`, routes, pool: 'rest' } }),
    pools: poolsOf({
      admin: { ip_allow_list: ['192.0.2.1'] },
      login: { rate_limit: { average: 1, period: '1h' } },
      rest: {},
    }),
    servers,
  })
  expect((await ask(port, { path: '/login' })).status).toBe(200)
  expect((await ask(port, { path: '/LOGIN' })).status).toBe(429)
  const spellings = String.raw`/a/admin //a//admin/x /a/%61dmin /A/ADMIN /a/admin;x /a\admin /a%2fadmin /a/admin.json /a/admin.html /index.php/a/admin`
  for (const path of spellings.split(' ')) expect((await ask(port, { path })).status, path).toBe(403)
  for (const path of ['/x/../a/admin', '/a/%61dmin/%zz', '//x/a/admin', '//x/login'])
    expect((await ask(port, { path })).status, path).toBe(400)
  for (const path of ['/', '/a', '/a/admins', '/a/admin.css', '/x/a/admin', '/a%20b?c=/../%'])
    expect((await ask(port, { path })).status, path).toBe(200)
})

test("in a queue that never empties, a client's later requests cannot overtake their earlier requests indefinitely", async () => {
  let answered = 0
  const { server } = await web('127.0.182.11', freshPort(), (_, response) =>
    setTimeout(() => response.end(String(answered++)), 20),
  )
  const port = freshPort()
  await site({
    frontends: frontendsOf({ www: { bind: `${SITE}:${port}`, pool: 'web' } }),
    pools: poolsOf({ web: { max_connections: 1 } }),
    servers: [server],
  })
  const overtaken: number[] = []
  const visit = async () => {
    while (answered < 250) {
      const before = answered
      overtaken.push(Number((await ask(port)).body) - before)
    }
  }
  await Promise.all(Array.from({ length: 12 }, visit))
  // At 20 ms each, at most 100 requests fit into the delay of 2 s.
  expect(Math.max(...overtaken)).toBeLessThan(150)
})

function certificateFor(name: string): string {
  const directory = mkdtempSync(join(tmpdir(), 'crt-'))
  endings.push(async () => rmSync(directory, { recursive: true }))
  const [key, crt, both] = ['key', 'crt', 'both.pem'].map(file => join(directory, file)) as [
    string,
    string,
    string,
  ]
  const make = [
    'req',
    '-x509',
    '-newkey',
    'ec',
    '-pkeyopt',
    'ec_paramgen_curve:P-256',
    '-nodes',
    '-subj',
    `/CN=${name}`,
  ]
  execFileSync(
    'openssl',
    [...make, '-addext', `subjectAltName=DNS:${name}`, '-keyout', key, '-out', crt, '-days', '2'],
    {
      stdio: 'ignore',
    },
  )
  writeFileSync(both, readFileSync(crt, 'utf8') + readFileSync(key, 'utf8'))
  return both
}

test('each domain gets its own certificate, and a request without TLS is redirected to HTTPS', async () => {
  const server = await serverIn('web', '127.0.182.14')
  const port = freshPort()
  const secure = freshPort()
  const certificates = [certificateFor('a.example.org'), certificateFor('b.example.org')]
  const tls = { bind: `${SITE}:${secure}`, certificates, min_version: '1.3' as const }
  await site({
    frontends: frontendsOf({
      www: { bind: `${SITE}:${port}`, pool: 'web', tls, redirect_to_https: true },
    }),
    pools: poolsOf({ web: {} }),
    servers: [server],
  })
  const redirected = await ask(port, { host: `b.example.org:${port}`, path: '/x?y=1', method: 'POST' })
  expect(redirected).toMatchObject({
    status: 308,
    headers: { location: `https://b.example.org:${secure}/x?y=1` },
  })
  for (const name of ['a.example.org', 'b.example.org']) {
    let shown: unknown
    const response = await responseTo(then =>
      httpsRequest(
        {
          host: SITE,
          port: secure,
          servername: name,
          agent: false,
          rejectUnauthorized: false,
          headers: { host: name },
        },
        then,
      ).on('socket', socket => {
        const secured = socket as Socket & { getPeerCertificate(): { subject: { CN: string } } }
        secured.on('secureConnect', () => (shown = secured.getPeerCertificate().subject.CN))
      }),
    )
    expect([response.status, response.body, shown]).toEqual([200, server.ip, name])
  }
})

test("a TCP pool forwards bytes, and passes on the client's address with the PROXY protocol", async () => {
  const backend = createServer(socket => {
    let heard = ''
    socket.on('data', chunk => {
      heard += chunk.toString('latin1')
      if (heard.endsWith('hello')) socket.end(`heard ${heard}`)
    })
    socket.on('error', () => undefined)
  })
  const port = freshPort()
  const own = freshPort()
  await new Promise<void>(listening => backend.listen(own, '127.0.182.15', listening))
  endings.push(async () => void backend.close())
  const pg: WantedServer = {
    pool: 'pg',
    name: 'pg-1',
    host: 'pg-1',
    ip: '127.0.182.15',
    port: own,
    weight: 1,
    state: 'ready',
    liveness: 'alive',
  }
  const { configPath } = await site({
    frontends: frontendsOf({
      pg: { bind: `${SITE}:${port}`, pool: 'pg', mode: 'tcp', accept_proxy: true },
    }),
    pools: poolsOf({ pg: { mode: 'tcp', send_proxy: 'v1', sticky: 'source' } }),
    servers: [pg],
    proxies: ['127.0.0.1'],
  })
  const text = readFileSync(configPath, 'utf8')
  expect(text).not.toContain('pg.unsafe')
  expect(text).not.toContain('server muster_queue')
  const heard = await new Promise<string>((resolve, reject) => {
    const socket = connect(port, SITE, () =>
      socket.write('PROXY TCP4 203.0.113.9 203.0.113.1 5555 80\r\nhello'),
    )
    let all = ''
    socket.on('data', chunk => (all += chunk.toString('latin1')))
    socket.on('end', () => resolve(all))
    socket.on('error', reject)
  })
  expect(heard).toBe('heard PROXY TCP4 203.0.113.9 203.0.113.1 5555 80\r\nhello')
})

test("an extra line that sets X-Forwarded-Proto overrides Muster's value, for example behind a CDN", async () => {
  const { server, http } = await web('127.0.182.15')
  http.removeAllListeners('request')
  http.on('request', ({ headers }, response) => response.end(headers['x-forwarded-proto']))
  const port = freshPort()
  const tls = { bind: `${SITE}:${freshPort()}`, certificates: [certificateFor('a.example.org')] }
  const frontends = { www: ['http-request set-header X-Forwarded-Proto https'] }
  const { start } = await rig({
    frontends: frontendsOf({ www: { bind: `${SITE}:${port}`, pool: 'web', tls } }),
    extra: { global: [], defaults: [], stats: [], frontends, pools: {} },
  })
  const balancer = await start()
  balancer.setServers([server])
  await untilReady(balancer, 1)
  expect((await ask(port)).body).toBe('https')
})

test('with server_tls, only servers with a certificate from a trusted CA get requests', async () => {
  const own = certificateFor('web.internal')
  const foreign = certificateFor('web.internal')
  const pem = readFileSync(own)
  const http = createHttps({ cert: pem, key: pem }, (asked, response) =>
    response.end(String(asked.headers['x-forwarded-for'])),
  )
  const port = freshPort()
  await new Promise<void>(listening => http.listen(port, '127.0.182.24', listening))
  endings.push(async () => {
    http.closeAllConnections()
    http.close()
  })
  const member = { name: 'web-1', host: 'web-1', ip: '127.0.182.24', port, weight: 1 } as const
  const server = (pool: string): WantedServer => ({
    ...member,
    pool,
    state: 'ready',
    liveness: 'alive',
  })
  const good = freshPort()
  const bad = freshPort()
  const poolOf = (ca: string) => ({
    server_tls: { verify: 'required' as const, ca },
    hold: { time: '0s' },
  })
  const { balancer } = await site({
    frontends: frontendsOf({
      good: { bind: `${SITE}:${good}`, pool: 'a' },
      bad: { bind: `${SITE}:${bad}`, pool: 'b' },
    }),
    pools: poolsOf({ a: poolOf(own), b: poolOf(foreign) }),
    servers: [server('a')],
  })
  // Don't wait for the second server to be ready, because it fails its first health check and so is
  // ready for a moment at most.
  balancer.setServers([server('a'), server('b')])
  await until(
    () => balancer.status().pools[1]?.servers.some(({ state }) => state !== 'entering') === true,
  )
  await balancer.whenIdle()
  expect(await ask(good)).toMatchObject({ status: 200, body: '127.0.0.1' })
  expect(await ask(bad)).toMatchObject({ status: 503 })
})

test('two load balancers give a server the same cookie, even if it is in different slots', async () => {
  const servers = await Promise.all([16, 17, 18].map(last => serverIn('web', `127.0.182.${last}`)))
  const cookiesOf = async (order: readonly WantedServer[]) => {
    const port = freshPort()
    const frontends = frontendsOf({ www: { bind: `${SITE}:${port}`, pool: 'web' } })
    const { start } = await rig({
      frontends,
      pools: poolsOf({ web: { sticky: { key: 'k' }, balance: 'roundrobin' } }),
    })
    const balancer = await start()
    for (const [at] of order.entries()) {
      // Add the servers one at a time, so that they fill the slots in this order.
      balancer.setServers(order.slice(0, at + 1))
      await untilReady(balancer, at + 1)
    }
    const cookies = new Map<string, string>()
    for (let nth = 0; nth < 9; nth++) {
      const { body, headers } = await ask(port)
      cookies.set(body, headers['set-cookie']?.[0] ?? '')
    }
    const slots = balancer.status().pools[0]?.servers.map(server => `${server.slot} ${server.ip}`)
    return { cookies: Object.fromEntries(cookies), slots: slots?.toSorted(), port }
  }
  const before = await cookiesOf(servers)
  const other = await cookiesOf(servers.toReversed())
  expect(Object.keys(before.cookies)).toHaveLength(3)
  expect(other.cookies).toEqual(before.cookies)
  expect(other.slots).not.toEqual(before.slots)
  for (const [ip, cookie] of Object.entries(before.cookies)) {
    const headers = { cookie: cookie.split(';')[0] as string }
    expect((await ask(other.port, { headers })).body).toBe(ip)
    expect((await ask(other.port, { headers, method: 'POST' })).body).toBe(ip)
  }
})

/** Returns the number of entries in the current worker's stick table for the pool `web`. */
async function remembered(runDir: string): Promise<number> {
  const session = await openRuntimeSession(join(runDir, 'haproxy.sock'), {
    timeoutMs: 2_000,
    clock: systemClock,
  })
  const table = await session.command('show table web')
  session.close()
  return Number(/used:(\d+)/.exec(table)?.[1])
}

test('clients with the same header stay on their server when another server joins, and after a reload', async () => {
  const servers = await Promise.all([19, 20, 21].map(last => serverIn('web', `127.0.182.${last}`)))
  const port = freshPort()
  const frontends = frontendsOf({ www: { bind: `${SITE}:${port}`, pool: 'web' } })
  const web = { sticky: { header: 'X-User' }, balance: 'roundrobin' }
  const { start, config } = await rig({ frontends, pools: poolsOf({ web }) })
  const balancer = await start()
  balancer.setServers(servers.slice(0, 2))
  await untilReady(balancer, 2)
  const users = Array.from({ length: 12 }, (_, nth) => `user-${nth}`)
  const placeOf = (user: string, method = 'GET') => ask(port, { method, headers: { 'x-user': user } })
  const before = await Promise.all(users.map(async user => (await placeOf(user)).body))
  expect(new Set(before).size).toBe(2)
  balancer.setServers(servers)
  await untilReady(balancer, 3)
  expect(balancer.status().reloads).toBe(0)
  const again = await Promise.all(users.map(async user => (await placeOf(user, 'POST')).body))
  expect(again).toEqual(before)
  // During its first 5 s, a worker doesn't pass its stick table on to the next worker.
  await new Promise(resolve => setTimeout(resolve, 5_500))
  await balancer.apply(
    { ...config, pools: poolsOf({ web: { ...web, timeouts: { queue: '4s' } } }) },
    { actor: 'test', causes: [] },
  )
  await until(() => balancer.status().reloads === 1)
  // Wait until the old worker has passed on its entries.
  await until(async () => (await remembered(config.runDir)) === users.length)
  const after = await Promise.all(users.map(async user => (await placeOf(user)).body))
  expect(after).toEqual(before)
})

test("a new weight in a member's tag changes both backends at once, without a reload", async () => {
  const servers = await Promise.all([22, 23].map(last => serverIn('web', `127.0.182.${last}`)))
  const port = freshPort()
  const frontends = frontendsOf({ www: { bind: `${SITE}:${port}`, pool: 'web' } })
  const { balancer } = await site({
    frontends,
    pools: poolsOf({ web: { balance: 'roundrobin' } }),
    servers,
  })
  balancer.setServers(servers.map((server, at) => ({ ...server, weight: at === 0 ? 5 : 1 })))
  await balancer.whenIdle()
  expect(balancer.status().reloads).toBe(0)
  for (const method of ['GET', 'POST']) {
    const counts = new Map<string, number>()
    for (let nth = 0; nth < 12; nth++) {
      const { body } = await ask(port, { method })
      counts.set(body, (counts.get(body) ?? 0) + 1)
    }
    expect(counts.get('127.0.182.22')).toBe(10)
  }
})
