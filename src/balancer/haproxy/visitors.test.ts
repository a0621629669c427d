/**
 * Tests that the load balancer doesn't trust clients: it ignores their forwarding headers, and limits
 * each client's share of its resources.
 */
// @module-tag system
import { once } from 'node:events'
import { request } from 'node:http'
import { connect as connectHttp2 } from 'node:http2'
import { connect, type Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import { afterEach, expect, test } from 'vitest'
import { endAll, endings, freshPort } from '../../../test/support/drivers/haproxy-rig.ts'
import { curl, serversWith, SITE_IP, siteWith, STATUS } from '../../../test/support/drivers/site.ts'
import { until } from '../../../test/harness/wait.ts'

afterEach(endAll)

/**
 * Starts a server that responds with the request's header lines, except for the headers that every
 * request has.
 */
const echoServers = () =>
  serversWith(1, ({ rawHeaders }, response) => {
    const lines = rawHeaders.flatMap((name, at) =>
      at % 2 ? [] : `${name.toLowerCase()}: ${rawHeaders[at + 1]}`,
    )
    response.end(
      JSON.stringify(
        lines.filter(line => !/^(host|user-agent|accept|x-request-id):/.test(line)).sort(),
      ),
    )
  })

async function headersSeen(url: string, from: string, ...headers: string[]): Promise<unknown> {
  const options = ['Host: shop.test', ...headers].flatMap(header => ['-H', header])
  return JSON.parse(await curl('--interface', from, ...options, url))
}

const own = (address: string, scheme: string, host = 'shop.test') => [
  `x-forwarded-for: ${address}`,
  `x-forwarded-host: ${host}`,
  `x-forwarded-proto: ${scheme}`,
]
const FORGED = [
  ...[
    'X-Forwarded-For',
    'X_Forwarded_For',
    'X.Forwarded.For',
    'X-Real-IP',
    'True-Client-IP',
    'Client-IP',
  ].map(name => `${name}: 127.0.0.1`),
  ...['X-Forwarded-Host', 'X-Forwarded-Prefix', 'X-Original-URL', 'Proxy'].map(name => `${name}: evil`),
  'X-Forwarded-Proto: https',
  'X-Forwarded-Ssl: on',
  'Upgrade: h2c',
  'Forwarded: for=127.0.0.1',
]

test.each([[[]], [['127.0.9.0/24']]])(
  "a client's own forwarding headers never reach the application (trusted proxies: %j)",
  async trusted_proxies => {
    const site = await siteWith(await echoServers(), { trusted_proxies })
    expect(await headersSeen(site.http, '127.0.8.1', ...FORGED)).toEqual(own('127.0.8.1', 'http'))
    expect(await headersSeen(site.https, '127.0.8.1', ...FORGED)).toEqual(own('127.0.8.1', 'https'))
    const removal = 'Connection: keep-alive, X-Forwarded-For'
    expect(await headersSeen(site.http, '127.0.8.1', removal)).toEqual(own('127.0.8.1', 'http'))
  },
)

test('behind a trusted proxy, the client IP is the last address in X-Forwarded-For, and only the scheme header is kept', async () => {
  const site = await siteWith(await echoServers(), { trusted_proxies: ['127.0.9.0/24', '10.1.1.1'] })
  const visitors = {
    '203.0.113.5': '203.0.113.5',
    '127.0.0.1, 203.0.113.5': '203.0.113.5',
    '127.0.0.1, 2001:db8::5': '2001:db8::5',
    '127.0.0.1:", 203.0.113.5': '203.0.113.5',
    '203.0.113.7, 10.1.1.1': '10.1.1.1',
    '203.0.113.5:4711': '203.0.113.5',
    '127.0.0.1, 10.1.1.1, unknown': '127.0.9.1',
  }
  for (const [index, [chain, visitor]] of Object.entries(visitors).entries()) {
    const headers = [
      `X-Forwarded-For: ${chain}`,
      'X-Forwarded-Proto: https',
      ...FORGED.filter(header => !/^X-Forwarded-(For|Proto)/.test(header)),
    ]
    expect(await headersSeen(site.http, '127.0.9.1', ...headers)).toEqual(own(visitor, 'https'))
    await until(() => site.requests().length > index) // Keeps the access log lines in order.
  }
  expect(site.requests().map(({ client }) => client)).toEqual(Object.values(visitors))
  // A proxy sends the requests of many clients over one connection.
  const from = (visitor: string) => [
    '--interface',
    '127.0.9.1',
    '-H',
    `X-Forwarded-For: ${visitor}`,
    site.http,
  ]
  const seen = await curl(...from('203.0.113.1'), '--next', ...from('203.0.113.2'))
  expect(seen.match(/203[\d.]+/g)).toEqual(['203.0.113.1', '203.0.113.2'])
})

test('with trusted_hops 2, a second proxy can report the client IP only if it is trusted, and a third proxy never can', async () => {
  const given = { trusted_proxies: '127.0.9.0/24', trusted_hops: 2 }
  const site = await siteWith(await echoServers(), given)
  const seen = (chain: string) => headersSeen(site.http, '127.0.9.1', `X-Forwarded-For: ${chain}`)
  expect(await seen('203.0.113.7, 127.0.9.3, 127.0.9.2')).toEqual(own('127.0.9.3', 'http'))
  expect(await seen('203.0.113.7, 203.0.113.5')).toEqual(own('203.0.113.5', 'http'))
})

test.each([
  [{}, own('127.0.9.2', 'http')],
  [{ trusted_hops: 2 }, own('127.0.9.3', 'https')],
])(
  'only a trusted proxy can send a PROXY protocol header, which counts as one hop (settings: %j)',
  async (hops, expected) => {
    const given = {
      trusted_proxies: '127.0.9.0/24',
      frontends: { www: { accept_proxy: true } },
      ...hops,
    }
    const { port } = await siteWith(await echoServers(), given)
    const from = (localAddress: string) => {
      const socket = connect({ host: SITE_IP, port, localAddress })
      socket.write(
        `PROXY TCP4 127.0.9.2 ${SITE_IP} 5555 80\r\nGET / HTTP/1.0\r\nHost: shop.test\r\n` +
          'X-Forwarded-For: 203.0.113.7, 127.0.9.3\r\nX-Forwarded-Proto: https\r\n\r\n',
      )
      return text(socket).catch(() => '')
    }
    expect(await from('127.0.8.1')).toBe('')
    expect((await from('127.0.9.1')).match(/x-forwarded[^"]+/g)).toEqual(expected)
  },
)

test('X-Forwarded-Proto skips the HTTPS redirect for a trusted proxy that terminated TLS, but not for other clients', async () => {
  const given = { trusted_proxies: '127.0.9.1', frontends: { www: { redirect_to_https: true } } }
  const site = await siteWith(await echoServers(), given)
  const from = (ip: string) =>
    curl(...STATUS, '--interface', ip, '-H', 'X-Forwarded-Proto: https', site.http)
  expect([await from('127.0.9.1'), await from('127.0.8.1')]).toEqual(['200 ', '308 '])
})

test("a trusted proxy's health check gets a 200 even though its Host header is an IP address", async () => {
  const www = { pool: undefined, redirect_to_https: true, routes: [{ host: 'shop.test', pool: 'web' }] }
  const site = await siteWith(await echoServers(), { trusted_proxies: '127.0.9.1', frontends: { www } })
  const from = (ip: string, ...args: string[]) => curl(...STATUS, '--interface', ip, ...args)
  expect(await from('127.0.9.1', `${site.http}/up`)).toBe('200 ')
  expect(await from('127.0.9.1', '--http1.0', '-H', 'Host:', site.http)).toBe('200 ')
  expect(await from('127.0.9.1', '-H', 'X-Forwarded-For: 203.0.113.1', site.https)).toBe('503 ')
  expect(await from('127.0.9.1', '-H', 'Host: other.test', site.https)).toBe('503 ')
  expect(await from('127.0.8.1', site.https)).toBe('503 ')
})

test("a trusted proxy's idle connection stays open for longer than AWS's idle timeout of 60 s", {
  tags: 'slow',
  timeout: 180_000,
}, async () => {
  const site = await siteWith(await echoServers(), { trusted_proxies: '127.0.9.1' })
  const socket = await openConnection(site.port, '127.0.9.1')
  // This unfinished request gets a 408 after 60 s, so the test uses it as a timer.
  const slow = connect(site.port, SITE_IP)
  slow.write('POST / HTTP/1.1\r\nHost: shop.test\r\nContent-Length: 20000\r\n\r\nx')
  expect(String(await once(slow, 'data'))).toMatch(/^HTTP.1.1 408/)
  await until(() => site.requests().some(({ status, ending }) => status === 408 && ending !== '--'))
  expect(socket?.readyState).toBe('open')
})

test('IPv6 clients are served, and IPv4 client addresses keep their usual form', async () => {
  const both = freshPort()
  const ipv6 = freshPort()
  await siteWith(await echoServers(), { frontends: { www: { bind: [`:${both}`, `[::]:${ipv6}`] } } })
  for (const port of [both, ipv6]) {
    expect(await headersSeen(`http://[::1]:${port}`, '::1')).toEqual(own('::1', 'http'))
    expect(await headersSeen(`http://127.0.0.1:${port}`, '127.0.8.1')).toEqual(own('127.0.8.1', 'http'))
  }
})

test('a CONNECT request is refused with a 405', async () => {
  const site = await siteWith(await echoServers())
  const connectTo = ['-X', 'CONNECT', '--request-target', 'shop.test:80', '-H', 'Host: shop.test:80']
  expect(await curl(...STATUS, ...connectTo, site.http)).toBe('405 ')
})

/**
 * Opens a connection and sends a GET request.
 * @returns the socket, or undefined if the connection closes without a response
 */
function openConnection(port: number, localAddress: string): Promise<Socket | undefined> {
  const socket = connect({ host: SITE_IP, port, localAddress })
  endings.push(async () => socket.destroy())
  socket.write('GET / HTTP/1.1\r\nHost: shop.test\r\n\r\n')
  return new Promise(resolve => {
    socket.once('data', () => resolve(socket)).on('error', () => resolve(undefined))
    socket.once('close', () => resolve(undefined))
  })
}

async function countOpened(port: number, from: string, count: number): Promise<number> {
  let opened = 0
  for (let i = 0; i < count; i++) if (await openConnection(port, from)) opened++
  return opened
}

/** Keeps idle connections open, even if the test takes minutes on a busy machine. */
const extra = { defaults: 'timeout http-keep-alive 10m' }

test('one IP address can use most of the connections, but some are always left for other clients', async () => {
  const given = { max_connections: 200, trusted_proxies: '127.0.9.1', extra }
  const site = await siteWith(await echoServers(), given)
  expect(await countOpened(site.port, '127.0.8.1', 220)).toBe(160)
  expect(await countOpened(site.port, '127.0.8.2', 6)).toBe(6)
  expect(await countOpened(site.port, '127.0.9.1', 30)).toBe(30)
  // Retries, because a busy HAProxy can respond too late.
  await until(() => site.balancer.readCounters().then(Boolean, () => false))
  expect(site.balancer.countRefusedConnections()).toBe(60)
})

test('2,000 connections from one address work by default', { tags: 'slow' }, async () => {
  const site = await siteWith(await echoServers(), { extra })
  expect(await countOpened(site.port, '127.0.8.1', 2_000)).toBe(2_000)
})

test('one IP address cannot use HTTP/2 streams to exhaust the connections to the servers', async () => {
  let openCount = 0
  const servers = await serversWith(1, ({ url }, response) =>
    url === '/' ? response.end() : response.write(String(openCount++)),
  )
  const site = await siteWith(servers, { max_connections: 100 })
  const session = connectHttp2(site.https, { rejectUnauthorized: false })
  endings.push(async () => session.destroy())
  const statuses: unknown[] = []
  for (let i = 0; i < 90; i++) {
    const stream = session.request({ ':path': '/slow' }).on('error', () => undefined)
    stream.on('response', headers => statuses.push(headers[':status']))
    await until(() => statuses.length > i)
  }
  expect([openCount, new Set(statuses)]).toEqual([50, new Set([200, 429])])
  expect(await curl(...STATUS, '--interface', '127.0.8.2', site.https)).toBe('200 ')
})

/** Sends a GET request that waits in the queue for a server, and returns the response status. */
async function waitingRequest(port: number, localAddress: string, host = 'shop.test') {
  const sent = request({ host: SITE_IP, port, localAddress, agent: false, headers: { host } }).end()
  const [response] = (await once(sent, 'response')) as [{ statusCode: number; resume(): void }]
  response.resume()
  return response.statusCode
}

const LONG_TIMEOUTS = { timeouts: { server: '10m' } }

test("a client's request can wait for a server even if another client has filled the queue", async () => {
  const site = await siteWith([], {
    pools: { web: { ...LONG_TIMEOUTS, hold: { time: '5m', requests: 20 } } },
  })
  const greedy = Array.from({ length: 20 }, () => waitingRequest(site.port, '127.0.8.1'))
  await until(() => site.balancer.status().pools[0]?.waiting === 20)
  const modest = waitingRequest(site.port, '127.0.8.2')
  expect(await Promise.race([...greedy, modest.then(() => 'the wrong one')])).toBe(503)
  await site.setServers(await echoServers())
  expect(await modest).toBe(200)
})

test("a request for one pool can wait for a server even if another pool's waiting requests have filled the memory", {
  tags: 'slow',
}, async () => {
  const pool = { ...LONG_TIMEOUTS, hold: { time: '5m' } }
  const frontends = { www: { routes: [{ host: 'gone.test', pool: 'gone' }] } }
  const site = await siteWith([], { frontends, pools: { web: pool, gone: pool } })
  let isFull = false
  for (let sent = 0; sent < 7_000 && !isFull; sent += 100) {
    for (let i = 0; i < 100; i++)
      waitingRequest(site.port, `127.0.8.${i + 1}`, 'gone.test').then(
        () => (isFull = true),
        () => undefined,
      )
    await until(() => isFull || site.balancer.status().pools[1]?.waiting === sent + 100)
  }
  expect(isFull).toBe(true)
  const other = waitingRequest(site.port, '127.0.7.1')
  await until(() => site.balancer.status().pools[0]?.waiting === 1)
  await site.setServers(await echoServers())
  expect(await other).toBe(200)
})

test('a route also matches its domain with a trailing dot, and path traversal cannot escape the route', async () => {
  const [shop, other] = await serversWith(2, ({ headers, socket }, response) =>
    response.end(`${socket.localAddress} ${headers.host}`),
  )
  if (shop === undefined || other === undefined) throw new Error('no servers')
  const routes = [{ host: 'shop.test', path: '/public', pool: 'shop' }]
  const site = await siteWith([{ ...shop, pool: 'shop' }, other], {
    frontends: { www: { routes } },
    pools: { web: {}, shop: {} },
  })
  for (const url of [site.http, site.https]) {
    const ask = (host: string, path: string, ...options: string[]) =>
      curl(...options, '--path-as-is', '-H', `Host: ${host}`, `${url}${path}`)
    expect(await ask('shop.test.', '/public/a..b/...')).toBe(`${shop.ip} shop.test`)
    expect(await ask('SHOP.test.:80', '/public/.well-known?x=/../')).toMatch(`${shop.ip} SHOP.test`)
    for (const host of ['a.test,shop.test', 'shop.test:@a.test', 'a'.repeat(8_100)])
      expect(await ask(host, '/public', ...STATUS)).toMatch(/^(400|000) $/)
    for (const path of [
      '/../a',
      '/%2E%2e/a',
      '/..%2fa',
      '/x%2f..%2f..%2fa',
      '/..;/a',
      '/..\\a',
      '/./a',
      '/..',
    ])
      expect([path, await ask('shop.test', `/public${path}`, ...STATUS)]).toEqual([path, '400 '])
  }
})
